"""Turns the zones of a source into the files that ``qdns import`` sends, with their losses and notes."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace

from node.api_types.imports import ImportReport
from node.cli.errors import usage
from node.cli.output import Json
from node.cli.zone_files import FILE_BYTES_MAX
from node.health.service import Service, service_problem
from node.imports.name_servers import with_nameservers
from node.migrate.sources.providers import is_private_soa, is_provider_server
from node.migrate.sources.source import RESTRICTED, SIGNED, Loss, Skipped, SourceZone
from node.util import validation
from node.util.text import pluralize
from node.zone.files.zone_file import (
    BadZoneFile,
    ProblemKind,
    ZoneFileContents,
    ZoneFilePosition,
    ZoneFileProblem,
    format_zone_file,
    parse,
)
from node.zone.files.zone_file_outline import iter_included_files, outline
from node.zone.name import BadName, Name, format_name, from_text, is_wildcard, to_text
from node.zone.rrset import DS, NS, RRSIG, SIGNING_STATE, SOA, RRset, rrsets_at, type_from_text, type_to_text

PROBLEMS_MAX = 100_000
"""After this number of invalid records, the rest of a zone is not read."""
RECORD_CHARACTERS_MAX = 100
_OUTSIDE_GUESSED_ZONE = "records are outside the zone that the file is named for: confirm the zone with --zone"
_GUESSED = "the name of the zone is taken from the name of its file; --zone sets another"
_UNREAD = "a file that was not read may have records or make zones private: check what it says"
NO_NAMESERVERS = (
    "the source has no name servers, which a new zone needs: "
    "set them with --ns, unless the cluster has default ones"
)
_PROVIDER_SERVERS = (
    "the NS or SOA record names a provider's server: before you switch, import with the cluster's name servers, "
    "--ns NAME --ns NAME"
)
_SIGNING_STATE = "BIND's signing state records (TYPE65534) are skipped"
_BAD_SERVICE = "the name needs a kind of service that the cluster does not support"
_SHADOWED = "a manually created service answers for this name: delete it, or accept that it stays"


@dataclass(slots=True)
class Preview:
    """What was read, and what the cluster would change."""

    files: dict[str, str] = field(default_factory=dict)
    """The zone files to send, by zone."""
    sources: dict[str, SourceZone] = field(default_factory=dict)
    """The zones as they were read, without their invalid services."""
    skipped: list[Skipped] = field(default_factory=list)
    notes: dict[str, list[str]] = field(default_factory=dict)
    """For each note, the zones or records that it applies to. Notes change no answers."""
    losses: dict[str, list[Loss]] = field(default_factory=dict)
    """What cannot be imported exactly, by zone."""
    refused: list[str] = field(default_factory=list)
    """The zones that are not imported because of their losses."""
    rows: list[ImportReport] = field(default_factory=list)
    harms: list[str] = field(default_factory=list)
    """What the import of these rows would harm in the cluster."""
    commands: list[str] = field(default_factory=list)
    """The commands that load the networks of locations."""
    missing_maps: list[str] = field(default_factory=list)
    """The maps of ``commands`` that the cluster lacks, or has without one of their classes."""
    with_cluster_servers: set[str] = field(default_factory=set)
    """The zones in which the cluster replaces a provider's name servers with its own."""

    def zone_file(self, zone: str) -> Json:
        """Return the fields of a zone's ``ZoneFile``."""
        fields = {"zone": zone, "file": self.files[zone], **_routing_of(self.sources[zone])}
        return fields | {"replace_nameservers": zone in self.with_cluster_servers}

    def add_note(self, subject: str, text: str) -> None:
        subjects = self.notes.setdefault(text, [])
        if subject not in subjects[-1:]:
            subjects.append(subject)

    def refuse_zones_with_losses(self) -> None:
        self.refused += [zone for zone in self.files if zone in self.losses]
        self.files = {zone: text for zone, text in self.files.items() if zone not in self.losses}
        self.rows = [row for row in self.rows if row.zone not in self.losses]


def read_zones(
    zones: Iterable[SourceZone | Skipped],
    nameservers: tuple[str, ...],
    before_generate: Callable[[int], None] = lambda _records: None,
) -> Preview:
    """Read all zones; ``before_generate`` is as for ``parse``. Raises ``Failure`` if they are too large together."""
    preview = Preview()
    size = 0
    places: dict[str, str] = {}
    for zone in zones:
        if isinstance(zone, Skipped):
            preview.skipped.append(zone)
            continue
        try:
            apex = from_text(zone.name)
        except BadName as error:
            preview.skipped.append(Skipped(zone.name, f"it is not a name: {error}"))
            continue

        name = format_name(apex)
        zone = _without_invalid_services(zone)  # noqa: PLW2901
        text = _convert(zone, apex, nameservers, preview, before_generate)
        place = zone.place or next(iter(zone.line_places), name)

        if name not in places:
            places[name] = place
            preview.sources[name] = zone
            if text is not None:
                preview.files[name] = text
                size += len(text)
        elif text != preview.files.get(name) or _routing_of(zone) != _routing_of(preview.sources[name]):
            # One of them may be an old copy, and nothing says which.
            preview.files.pop(name, None)
            preview.skipped.append(Skipped(name, f"{places[name]} and {place} differ: import one of them"))

        if size > FILE_BYTES_MAX:
            raise usage(
                f"the zones have more than {FILE_BYTES_MAX >> 20} MiB", "import some of them: --zone ZONE"
            )

    # One loss for all files, or the list would have zones times files lines.
    if unread := [skipped for skipped in preview.skipped if skipped.is_unread]:
        more = f" (and {pluralize(len(unread) - 1, 'more file')})" if unread[1:] else ""
        for name in preview.files:
            preview.losses.setdefault(name, []).append(Loss(_UNREAD, unread[0].name, unread[0].reason + more))
    if not preview.files:
        preview.skipped = [
            replace(skipped, is_error=skipped.is_error or skipped.is_unread) for skipped in preview.skipped
        ]
    return preview


def _routing_of(zone: SourceZone) -> Json:
    return {"services": [service.table for service in zone.services], "classes": zone.classes}


def _without_invalid_services(zone: SourceZone) -> SourceZone:
    """Turn the services that the cluster would refuse into losses."""
    valid = []
    losses = list(zone.losses)
    for service in zone.services:
        if problem := _service_problem(service.table | {"zone": zone.name}):
            losses.append(Loss(_BAD_SERVICE, service.place, f"{service.table.get('fqdn')}: {problem}"))
        else:
            valid.append(service)
    return replace(zone, services=tuple(valid), losses=tuple(losses))


def _service_problem(table: Json) -> str | None:

    faults = validation.DocumentErrors()
    service = validation.read(Service, table, faults)
    if faults or service is None:
        return f"{'.'.join(map(str, faults[0].path))} {faults[0].message}".strip()
    return service_problem(service)


def _parse(
    zone: SourceZone, apex: Name, before_generate: Callable[[int], None] = lambda _records: None
) -> tuple[ZoneFileContents | None, Sequence[ZoneFileProblem]]:
    """Return the valid records, and all errors and warnings.

    The records are None if the errors are not limited to individual records.
    """
    try:
        contents = parse(
            zone.text,
            apex,
            zone.default_ttl,
            dialect=zone.dialect,
            file=zone.place,
            include=zone.include,
            problems_max=PROBLEMS_MAX,
            before_generate=before_generate,
        )
    except BadZoneFile as bad:
        return bad.others, bad.problems if bad.others is None else (*bad.problems, *bad.others.warnings)
    return contents, contents.warnings


def _convert(
    zone: SourceZone,
    apex: Name,
    nameservers: tuple[str, ...],
    preview: Preview,
    before_generate: Callable[[int], None],
) -> str | None:
    """Return the zone file to send, None if the zone cannot be read. Adds its losses and notes to the preview."""
    name = format_name(apex)
    contents, problems = _parse(zone, apex, before_generate)
    if zone.needs_soa and not (outline(zone.text).has_soa or any(iter_included_files(zone.text))):
        # Its lines are not listed as losses: it may be any file, also one with secrets.
        preview.skipped.append(Skipped(name, _describe_missing_soa(zone)))
        return None

    servers = _nameservers_of(contents.rrsets if contents else (), apex)
    lines = [] if zone.place or zone.line_places else zone.text.split("\n")
    losses = [*zone.losses, *_sort_out_problems(problems, zone, servers, lines, preview)]
    rrsets, further_losses = _check_rrsets(contents, apex, zone, lines) if contents else ([], [])
    losses += further_losses
    if losses:
        preview.losses.setdefault(name, []).extend(losses)

    if reason := _why_skipped(zone, contents, rrsets):
        preview.skipped.append(Skipped(name, reason))
        return None

    # Name servers that are not the provider's were put into its export on purpose.
    if zone.is_provider_export and not nameservers and (not servers or any(map(is_provider_server, servers))):
        preview.with_cluster_servers.add(name)
        notes: list[str] = []
    else:
        rrsets, notes = _adapt_apex(rrsets, apex, nameservers)

    if zone.is_name_guessed:
        notes.append(_GUESSED)
    for note in (*notes, *zone.notes):
        preview.add_note(name, note)
    return format_zone_file(rrsets, apex, contents.default_ttl if contents else None)


def _sort_out_problems(
    problems: Iterable[ZoneFileProblem],
    zone: SourceZone,
    servers: list[bytes],
    lines: list[str],
    preview: Preview,
) -> list[Loss]:
    """Return the problems that are losses, and add the others to the preview as notes."""
    losses = []
    for problem in problems:
        place = _place_of(problem.place, zone, lines)
        # Such a file is from a server that reads unquoted text in the same way.
        is_read_alike = problem.kind is ProblemKind.UNQUOTED_TEXT and zone.needs_soa

        # Records outside the zone suggest a wrong guess. Addresses of name servers do not: many programs export them.
        if problem.kind is ProblemKind.OUTSIDE and zone.is_name_guessed and problem.name not in servers:
            losses.append(Loss(_OUTSIDE_GUESSED_ZONE, place, problem.describe()))
        elif problem.kind.is_loss and not is_read_alike:
            losses.append(Loss(str(problem.kind), place, problem.describe()))
        else:
            preview.add_note(place, str(problem.kind))
    return losses


def _why_skipped(zone: SourceZone, contents: ZoneFileContents | None, rrsets: list[RRset]) -> str:
    """Return why a zone with these valid RRsets is not imported; an empty text if it is."""
    if contents is None:
        return "its errors are not limited to individual records"
    if zone.needs_soa and not any(rrset.type == SOA for rrset in rrsets):
        return _describe_missing_soa(zone)
    if not rrsets and not zone.services:  # with --ns, it would replace all records of the zone
        return "it has no records"
    return ""


def _describe_missing_soa(zone: SourceZone) -> str:
    return f"{zone.place or 'it'} has no SOA record"


def _adapt_apex(rrsets: list[RRset], apex: Name, nameservers: tuple[str, ...]) -> tuple[list[RRset], list[str]]:
    """Return the RRsets with the new name servers and without BIND's signing state, and notes."""
    notes = []
    at_apex = rrsets_at(rrsets, apex)
    if any(rrset.type == RRSIG for rrset in rrsets):
        # The signed NSEC record lists the signing state, so it must stay until the cluster signs the zone.
        notes.append(SIGNED)
    elif SIGNING_STATE in at_apex:
        rrsets = [rrset for rrset in rrsets if rrset is not at_apex[SIGNING_STATE]]
        notes.append(_SIGNING_STATE)
    if nameservers:
        return list(with_nameservers(rrsets, apex, [*map(from_text, nameservers)])), notes
    if NS not in at_apex:
        notes.append(NO_NAMESERVERS)
    elif any(
        is_provider_server(rdata) for type_ in at_apex.keys() & {NS, SOA} for rdata in at_apex[type_].rdatas
    ):
        notes.append(_PROVIDER_SERVERS)
    return rrsets, notes


def _iter_invalid_delegations(rrsets: Sequence[RRset], apex: Name) -> Iterator[tuple[RRset, str]]:
    """Yield the NS and DS records that a zone cannot have, each with its kind of loss."""
    delegations = {rrset.name for rrset in rrsets if rrset.type == NS and not rrset.disabled} - {apex}
    for rrset in rrsets:
        if rrset.type in (NS, DS) and rrset.name != apex and is_wildcard(rrset.name):
            yield rrset, "a wildcard cannot be a delegation"
        elif rrset.type == DS and rrset.name not in delegations and (rrset.name == apex or not rrset.disabled):
            yield rrset, "a DS record belongs in the parent zone, beside the NS records"


def _check_rrsets(
    contents: ZoneFileContents, apex: Name, zone: SourceZone, lines: list[str]
) -> tuple[list[RRset], list[Loss]]:
    """Return the RRsets that can be stored, and the losses that the parser does not know."""
    rrsets = {(rrset.name, rrset.type): rrset for rrset in contents.rrsets}
    losses = []
    for rrset, kind in _iter_invalid_delegations(contents.rrsets, apex):
        del rrsets[rrset.name, rrset.type]
        place = _place_of(contents.places[rrset.name, rrset.type], zone, lines)
        losses.append(Loss(kind, place, f"{to_text(rrset.name)} {type_to_text(rrset.type)}"))
    if (apex, SOA) in rrsets and is_private_soa(rrsets[apex, SOA].rdatas[0]):
        place = _place_of(contents.places[apex, SOA], zone, lines)
        losses.append(Loss(RESTRICTED, place, "the SOA record belongs to a private zone"))
    return [*rrsets.values()], losses


def _nameservers_of(rrsets: Iterable[RRset], apex: Name) -> list[bytes]:

    return [name.lower() for rrset in rrsets if (rrset.name, rrset.type) == (apex, NS) for name in rrset.rdatas]


def _place_of(position: ZoneFilePosition, zone: SourceZone, lines: list[str]) -> str:
    """Return where a line of the text is in the source, or the record if the source has no positions."""
    if zone.line_places:
        return zone.line_places[position.line - 1]
    if zone.place:
        return str(position)
    return lines[position.line - 1][:RECORD_CHARACTERS_MAX]


def add_shadowed(preview: Preview, name: str, shadowed: list[str]) -> None:
    """Add a loss for each RRset that a service replaces. This is rare, so the zone is read again for the positions."""
    zone = preview.sources[name]
    contents, _ = _parse(zone, from_text(name))
    lines = zone.text.split("\n")
    for subject in shadowed:
        owner, type_ = subject.rsplit(maxsplit=1)
        position = contents.places.get((from_text(owner), type_from_text(type_))) if contents else None
        place = zone.place if position is None else _place_of(position, zone, lines)
        preview.losses.setdefault(name, []).append(Loss(_SHADOWED, place, subject))
