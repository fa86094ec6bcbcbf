"""The command ``qdns import``."""

import json
import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from node.cli import terminal
from node.cli.errors import ExitCode, Failure, usage
from node.cli.main import Command
from node.cli.options import client_options, reason_option, yes_option
from node.cli.output import Column, Json, Progress
from node.cli.session import Session
from node.cli.times import grouped
from node.cli.zone_files import DIFF_SHOWN_MAX, FILE_BYTES_MAX
from node.util.text import pluralize

if TYPE_CHECKING:
    from node.cli.sources.source import Loss, Skipped, SourceZone
    from node.zone.name import Name
    from node.zone.rrset import RRset
    from node.zone.zone_file import ZoneFileContents, ZoneFilePosition, ZoneFileProblem

PROBLEMS_MAX = 100_000
"""After this number of invalid records, the rest of a zone is not read."""
ZONES_SHOWN_MAX = 20
"""With more zones than this, the table leaves out the unchanged ones."""
NAMES_SHOWN_MAX = 3
RECORD_CHARACTERS_MAX = 100
_OUTSIDE_GUESSED_ZONE = "records are outside the zone that the file is named for: confirm the zone with --zone"
_NO_NAMESERVERS = "the source has no name servers, which a new zone needs: set them with --ns"
_PROVIDER_SERVERS = (
    "the NS or SOA record names a provider's server: before you switch, import with the cluster's name servers, "
    "--ns NAME --ns NAME"
)
_SIGNING_STATE = "BIND's records of its signing state (TYPE65534) are left out"
_FIREWALLS = "the voters now run the health checks: admit their addresses in the firewalls of the endpoints"
_UNVERIFIED = "health checks accept any certificate, as the old ones did (verify = false)"
_LOAD_MAPS = "until you load the networks of the locations, all clients get the addresses of all sites:"
_BAD_SERVICE = "the name needs a service that the cluster cannot have"
_SHADOWED = "a service that no import created answers for this name: delete it, or accept that it stays"
_CONFLICT = "the zone conflicts with what the cluster has: resolve the conflict, or accept it"
_FULL_NAME = re.compile(r"(?<= )\S+\.(?=[ :,]|$)")
_EXAMPLE = """\
qdns import /etc/bind/named.conf --dry-run
qdns import ./zones --ns ns1.example.net --ns ns2.example.net
qdns import http://192.0.2.53:8081 --key api-key
qdns import 192.0.2.53 --zone example.org --key transfer.key"""


@dataclass(slots=True)
class _Preview:
    """What was read, and what the cluster would change."""

    files: dict[str, str] = field(default_factory=dict)
    """The zone files to send, by zone."""
    sources: "dict[str, SourceZone]" = field(default_factory=dict)
    """The zones as they were read, without their invalid services."""
    skipped: "list[Skipped]" = field(default_factory=list)
    notes: dict[str, list[str]] = field(default_factory=dict)
    """For each note, the zones or records that it applies to. Notes change no answers."""
    losses: "dict[str, list[Loss]]" = field(default_factory=dict)
    """What cannot be taken over exactly, by zone."""
    refused: list[str] = field(default_factory=list)
    """The zones that are not imported because of their losses."""
    rows: list[Json] = field(default_factory=list)
    commands: list[str] = field(default_factory=list)
    """The commands that load the networks of locations."""

    def add_note(self, subject: str, text: str) -> None:
        subjects = self.notes.setdefault(text, [])
        if subject not in subjects[-1:]:
            subjects.append(subject)

    def refuse_zones_with_losses(self) -> None:
        self.refused += [zone for zone in self.files if zone in self.losses]
        self.files = {zone: text for zone, text in self.files.items() if zone not in self.losses}
        self.rows = [row for row in self.rows if row["zone"] not in self.losses]


@click.command("import", cls=Command, example=_EXAMPLE)
@click.argument("source")
@click.option("--zone", "zones", multiple=True, metavar="ZONE", help="Import only this zone; repeatable.")
@click.option(
    "--ns", "nameservers", multiple=True, metavar="NAME", help="New name server of all zones; repeatable."
)
@click.option("--view", metavar="NAME", help="View of named.conf.")
@click.option(
    "--root",
    type=click.Path(path_type=Path, file_okay=False, exists=True),
    metavar="FOLDER",
    help="Folder that stands for / in named.conf, or in which octoDNS runs.",
)
@click.option(
    "--key", type=click.Path(path_type=Path), metavar="FILE", help="TSIG key, or API key of PowerDNS."
)
@click.option(
    "--health-checks", type=click.Path(path_type=Path), metavar="FILE", help="Health checks of Route 53."
)
@click.option("--accept-loss", is_flag=True, help="Also import zones that cannot be taken over exactly.")
@click.option("--dry-run", is_flag=True, help="Only show the changes; exit code 12 if there are any.")
@yes_option
@reason_option
@client_options
def import_(
    session: Session,
    source: str,
    zones: tuple[str, ...],
    nameservers: tuple[str, ...],
    view: str | None,
    root: Path | None,
    key: Path | None,
    health_checks: Path | None,
    accept_loss: bool,
    dry_run: bool,
    yes: bool,
    reason: str,
) -> int:
    """Import the zones of another DNS server.

    SOURCE is a folder with zone files, one zone file, named.conf, knot.conf, nsd.conf, the folder of gdnsd, the URL of PowerDNS's API, its SQLite database or an SQL
    dump, an export of Cloudflare or Route 53, a backup of Technitium, a zone or configuration of octoDNS, a file of tinydns, or the address of a
    server that allows zone transfers. Without --zone, such a server is asked for the zones that the cluster has.

    Shows the changes of each zone and asks for confirmation. Then all zones take effect at once. Zones that are not in the
    source stay.

    A zone is refused if the cluster would answer differently than the old server; each such record is listed. Exit code 3
    if a zone is refused or cannot be read, also with --dry-run. The other zones are imported all the same.
    Exit code 10 if the zones are imported, but the target of an alias could not be looked up.
    """
    from node.cli.sources.detect import read_source
    from node.cli.sources.route53_checks import read_health_checks
    from node.cli.sources.source import SourceOptions, plain_name
    from node.cli.sources.transfer import read_address

    _check_nameservers(nameservers)
    zone_names = tuple(map(plain_name, zones))
    if not zone_names and read_address(source) and not Path(source).exists():
        zone_names = tuple(
            row["zone"] or "." for row in session.client.items("/v1/zones") if row["kind"] == "primary"
        )
    checks = {} if health_checks is None else read_health_checks(health_checks)
    preview = _read(read_source(source, SourceOptions(root, view, zone_names, key, checks)), nameservers)
    if (
        health_checks
        and preview.sources
        and not any(zone.reads_health_checks for zone in preview.sources.values())
    ):
        raise usage("--health-checks is only for zones of Route 53", "remove the option")
    _add_missing_zones(preview, zones)
    if not preview.files and not preview.skipped:
        raise usage(f"{source} has no zones", "for a server, name them: --zone ZONE")
    _compare(session, preview, accept_loss=accept_loss)
    _add_routing_advice(session, preview)
    _show(session, preview)
    changed = [row for row in preview.rows if _change(row) != "unchanged"]
    missing: list[Json] = []
    if preview.rows and not dry_run:
        if changed and not yes:
            _confirm(len(changed))
        missing = _commit(session, preview, len(changed), reason)
    _raise_if_incomplete(preview)
    _raise_if_lookups_failed(missing)
    return ExitCode.DIFFERENT if dry_run and changed else ExitCode.DONE


def _check_nameservers(nameservers: tuple[str, ...]) -> None:
    from node.zone.name import BadName, from_text

    for name in nameservers:
        try:
            from_text(name)
        except BadName as error:
            raise usage(f"--ns {name} is not a name: {error}") from None


def _add_missing_zones(preview: _Preview, zones: tuple[str, ...]) -> None:
    """Report the zones of --zone that the source does not have, or that are skipped."""
    from node.cli.sources.source import Skipped, plain_name

    wanted = set(map(plain_name, zones))
    preview.skipped = [
        replace(skipped, is_error=True) if plain_name(skipped.name) in wanted else skipped
        for skipped in preview.skipped
    ]
    present = {plain_name(name) for name in (*preview.files, *(skipped.name for skipped in preview.skipped))}
    for zone in zones:
        if plain_name(zone) not in present:
            preview.skipped.append(Skipped(zone, "it is not in the source"))


def _raise_if_lookups_failed(missing: list[Json]) -> None:
    names = {row["fqdn"] for row in missing if row["is_failure"]}
    if names:
        raise Failure(
            f"the zones are imported, but lookups failed for {pluralize(len(names), 'name')}: do not switch yet",
            ExitCode.DEGRADED,
            hint="the nodes keep trying; check qdns status and [checks] resolvers, then repeat the import",
        )


def _raise_if_incomplete(preview: _Preview) -> None:
    unread = sum(skipped.is_error for skipped in preview.skipped)
    reasons, hint = [], ""
    if preview.refused:
        reasons.append(f"{pluralize(len(preview.refused), 'zone')} cannot be taken over exactly")
        hint = "correct the listed records in the source, or import the zones as they are: --accept-loss"
    if unread:
        reasons.append(f"{pluralize(unread, 'zone or file', 'zones or files')} cannot be imported")
    if reasons:
        raise Failure(", and ".join(reasons), ExitCode.CONFIG, hint=hint)


def _read(zones: "Iterable[SourceZone | Skipped]", nameservers: tuple[str, ...]) -> _Preview:
    """Read all zones. Raises ``Failure`` if they are too large together."""
    from node.cli.sources.source import Skipped
    from node.zone.name import BadName, from_text, plain

    preview, size = _Preview(), 0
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
        name = plain(apex)
        zone = _without_invalid_services(zone)  # noqa: PLW2901
        text = _convert(zone, apex, nameservers, preview)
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
    return preview


def _routing_of(zone: "SourceZone") -> Json:
    services = [service.table for service in zone.services]
    return {"services": services, "classes": zone.classes, "class_files": zone.class_files}


def _without_invalid_services(zone: "SourceZone") -> "SourceZone":
    """Turn the services that the cluster would refuse into losses."""
    from node.cli.sources.source import Loss

    valid, losses = [], list(zone.losses)
    for service in zone.services:
        if problem := _service_problem(service.table | {"zone": zone.name}):
            losses.append(Loss(_BAD_SERVICE, service.place, f"{service.table.get('fqdn')}: {problem}"))
        else:
            valid.append(service)
    return replace(zone, services=tuple(valid), losses=tuple(losses))


def _service_problem(table: Json) -> str | None:
    from node.health.service import Service, service_problem
    from node.util import validation

    faults = validation.Faults()
    service = validation.read(Service, table, faults)
    if faults or service is None:
        return f"{'.'.join(map(str, faults[0].path))} {faults[0].message}".strip()
    return service_problem(service)


def _parse(zone: "SourceZone", apex: "Name") -> "tuple[ZoneFileContents | None, Sequence[ZoneFileProblem]]":
    """Return the valid records, None if the errors affect more than single ones, and all errors and warnings."""
    from node.zone.zone_file import BadZoneFile, parse

    try:
        contents = parse(
            zone.text,
            apex,
            zone.default_ttl,
            dialect=zone.dialect,
            file=zone.place,
            include=zone.include,
            problems_max=PROBLEMS_MAX,
        )
    except BadZoneFile as bad:
        return bad.others, bad.problems if bad.others is None else (*bad.problems, *bad.others.warnings)
    return contents, contents.warnings


def _convert(zone: "SourceZone", apex: "Name", nameservers: tuple[str, ...], preview: _Preview) -> str | None:
    """Return the zone file to send, None if the zone cannot be read. Adds its losses and notes to the preview."""
    from node.cli.sources.source import Loss, Skipped
    from node.zone.name import plain
    from node.zone.rrset import SOA
    from node.zone.zone_file import ProblemKind, format_zone_file
    from node.zone.zone_file_outline import iter_included_files, outline

    name = plain(apex)
    contents, problems = _parse(zone, apex)
    if zone.needs_soa and not (outline(zone.text).has_soa or any(iter_included_files(zone.text))):
        # Its lines are not listed as losses: it may be any file, also one with secrets.
        preview.skipped.append(Skipped(name, f"{zone.place or 'it'} has no SOA record"))
        return None
    losses = list(zone.losses)
    servers = _nameservers_of(contents.rrsets if contents else (), apex)
    lines = [] if zone.place or zone.line_places else zone.text.split("\n")
    for problem in problems:
        place = _place_of(problem.place, zone, lines)
        # Records outside the zone suggest a wrong guess. Addresses of name servers do not: many programs export them.
        if problem.kind is ProblemKind.OUTSIDE and zone.is_name_guessed and problem.name not in servers:
            losses.append(Loss(_OUTSIDE_GUESSED_ZONE, place, problem.describe()))
        elif problem.kind.is_loss:
            losses.append(Loss(str(problem.kind), place, problem.describe()))
        else:
            preview.add_note(place, str(problem.kind))
    rrsets, further_losses = _check_rrsets(contents, apex, zone, lines) if contents else ([], [])
    losses += further_losses
    if losses:
        preview.losses.setdefault(name, []).extend(losses)
    if contents is None:
        preview.skipped.append(Skipped(name, "its errors affect more than single records"))
        return None
    if zone.needs_soa and not any(rrset.type == SOA for rrset in rrsets):
        preview.skipped.append(Skipped(name, f"{zone.place or 'it'} has no SOA record"))
        return None
    if not rrsets and not zone.services:  # with --ns, it would replace all records of the zone
        preview.skipped.append(Skipped(name, "it has no records"))
        return None
    rrsets, notes = _adapt_apex(rrsets, apex, nameservers)
    for note in (*notes, *zone.notes):
        preview.add_note(name, note)
    return format_zone_file(rrsets, apex)


def _adapt_apex(
    rrsets: "list[RRset]", apex: "Name", nameservers: tuple[str, ...]
) -> "tuple[list[RRset], list[str]]":
    """Return the RRsets with the new name servers and without BIND's signing state, and notes."""
    from node.cli.sources.providers import is_provider_server
    from node.cli.sources.source import SIGNED
    from node.zone.rrset import NS, RRSIG, SIGNING_STATE, SOA

    notes = []
    at_apex = {rrset.type: rrset for rrset in rrsets if rrset.name == apex}
    if any(rrset.type == RRSIG for rrset in rrsets):
        # The signed NSEC record lists the signing state, so it must stay until the cluster signs the zone.
        notes.append(SIGNED)
    elif SIGNING_STATE in at_apex:
        rrsets = [rrset for rrset in rrsets if rrset is not at_apex[SIGNING_STATE]]
        notes.append(_SIGNING_STATE)
    if nameservers:
        return list(_with_nameservers(rrsets, apex, nameservers)), notes
    if NS not in at_apex:
        notes.append(_NO_NAMESERVERS)
    elif any(
        is_provider_server(rdata) for type_ in at_apex.keys() & {NS, SOA} for rdata in at_apex[type_].rdatas
    ):
        notes.append(_PROVIDER_SERVERS)
    return rrsets, notes


def _iter_invalid_delegations(rrsets: "Sequence[RRset]", apex: "Name") -> "Iterator[tuple[RRset, str]]":
    """Yield the NS and DS records that a zone cannot have, each with its kind of loss."""
    from node.zone.name import is_wildcard
    from node.zone.rrset import DS, NS

    delegations = {rrset.name for rrset in rrsets if rrset.type == NS and not rrset.disabled} - {apex}
    for rrset in rrsets:
        if rrset.type in (NS, DS) and rrset.name != apex and is_wildcard(rrset.name):
            yield rrset, "a wildcard cannot be a delegation"
        elif rrset.type == DS and rrset.name not in delegations and (rrset.name == apex or not rrset.disabled):
            yield rrset, "a DS record belongs in the parent zone, beside the NS records"


def _check_rrsets(
    contents: "ZoneFileContents", apex: "Name", zone: "SourceZone", lines: list[str]
) -> "tuple[list[RRset], list[Loss]]":
    """Return the RRsets that can be stored, and the losses that the parser does not know."""
    from node.cli.sources.providers import is_private_soa
    from node.cli.sources.source import RESTRICTED, Loss
    from node.zone.name import to_text
    from node.zone.rrset import SOA, type_to_text

    rrsets = {(rrset.name, rrset.type): rrset for rrset in contents.rrsets}
    losses = []
    for rrset, kind in _iter_invalid_delegations(contents.rrsets, apex):
        del rrsets[rrset.name, rrset.type]
        place = _place_of(contents.places[rrset.name, rrset.type], zone, lines)
        losses.append(Loss(kind, place, f"{to_text(rrset.name)} {type_to_text(rrset.type)}"))
    if (apex, SOA) in rrsets and is_private_soa(rrsets[apex, SOA].rdatas[0]):
        place = _place_of(contents.places[apex, SOA], zone, lines)
        losses.append(Loss(RESTRICTED, place, "the SOA record is that of a private zone"))
    return [*rrsets.values()], losses


def _nameservers_of(rrsets: "Iterable[RRset]", apex: "Name") -> list[bytes]:
    from node.zone.rrset import NS

    return [name.lower() for rrset in rrsets if (rrset.name, rrset.type) == (apex, NS) for name in rrset.rdatas]


def _place_of(position: "ZoneFilePosition", zone: "SourceZone", lines: list[str]) -> str:
    """Return where a line of the text is in the source, or the record if the source has no positions."""
    if zone.line_places:
        return zone.line_places[position.line - 1]
    if zone.place:
        return str(position)
    return lines[position.line - 1][:RECORD_CHARACTERS_MAX]


def _with_nameservers(
    rrsets: "Iterable[RRset]", apex: "Name", nameservers: tuple[str, ...]
) -> "Iterator[RRset]":
    """Replace the zone's NS records and the primary server in its SOA record."""
    from node.zone.name import from_text
    from node.zone.rrset import NS, SOA, make_rrset

    names: list[bytes] = [from_text(name) for name in nameservers]
    ttl = 86_400
    for rrset in rrsets:
        if rrset.name != apex or rrset.type not in (NS, SOA):
            yield rrset
        elif rrset.type == SOA:
            # The data begins with the name of the primary server: labels after their lengths, up to a zero.
            rdata = rrset.rdatas[0]
            end = 0
            while rdata[end]:
                end += 1 + rdata[end]
            yield make_rrset(apex, SOA, rrset.ttl, [names[0] + rdata[end + 1 :]])
        else:
            ttl = rrset.ttl
    yield make_rrset(apex, NS, ttl, names)


def _compare(session: Session, preview: _Preview, *, accept_loss: bool) -> None:
    """Add what the cluster would change, and leave out the zones that are refused."""
    from node.cli.sources.source import Skipped

    if not accept_loss:
        preview.refuse_zones_with_losses()
    while preview.files:
        zone_count = len(preview.files)
        reply = _send(session, preview, {"dry_run": "true"}, "", None)
        preview.rows = reply["zones"]
        for zone, reason in reply["refused"].items():
            preview.skipped.append(Skipped(zone, reason))
        preview.files = {row["zone"]: preview.files[row["zone"]] for row in preview.rows}
        if not accept_loss:
            _add_conflicts(preview)
            preview.refuse_zones_with_losses()
        # A zone that is left out keeps its present services and class records. The classes of the others may now
        # conflict with these, so they are compared again.
        if len(preview.files) == zone_count or not any(preview.sources[zone].classes for zone in preview.files):
            break
    if accept_loss:
        _add_conflicts(preview)
    _add_findings(session, preview)


def _add_conflicts(preview: _Preview) -> None:
    from node.cli.sources.source import Loss

    for row in preview.rows:
        if row["shadowed"]:
            _add_shadowed(preview, row["zone"], row["shadowed"])
        for conflict in row["conflicts"]:
            preview.losses.setdefault(row["zone"], []).append(Loss(_CONFLICT, "the cluster", conflict))


def _add_findings(session: Session, preview: _Preview) -> None:
    from node.cli.sources.source import SIGNED, plain_name

    for row in preview.rows:
        for finding in row["findings"]:
            # Without its names, a finding is a kind: "warning: CNAME: NAME does not exist". Its owner is listed behind it.
            subject = next(iter(_FULL_NAME.findall(finding)), row["zone"])
            kind = _FULL_NAME.sub("NAME", finding.replace(f": {subject} ", ": ", 1))
            preview.add_note(subject.removesuffix(".") or ".", kind)
    if preview.rows and SIGNED in preview.notes:
        moved = {row["zone"] for row in session.client.items("/v1/dnssec")}
        signed = [zone for zone in preview.notes.pop(SIGNED) if plain_name(zone) not in moved]
        if signed:  # first, because it matters most
            preview.notes = {SIGNED: signed} | preview.notes


def _add_routing_advice(session: Session, preview: _Preview) -> None:
    """Add what the operator must do for the services of the zones that are imported."""
    from node.cli.sources import geography

    class_names: set[str] = set()
    for row in preview.rows:
        zone = preview.sources[row["zone"]]
        class_names.update(table["name"] for table in zone.classes)
        for service in zone.services:
            check = service.table["healthcheck"]
            if check != "none":
                preview.add_note(service.table["fqdn"], _FIREWALLS)
            if isinstance(check, dict) and check.get("verify") is False:
                preview.add_note(service.table["fqdn"], _UNVERIFIED)
    if geography.ELSEWHERE in class_names:
        # The commands replace the maps, which must still have the locations of earlier imports.
        for row in session.client.items("/v1/classes"):
            if geography.ELSEWHERE in row["sites"]:
                class_names.add(row["name"])
        preview.commands = list(geography.iter_load_commands(class_names))


def _add_shadowed(preview: _Preview, name: str, shadowed: list[str]) -> None:
    """Add a loss for each RRset that a service replaces. This is rare, so the zone is read again for the positions."""
    from node.cli.sources.source import Loss
    from node.zone.name import from_text
    from node.zone.rrset import type_from_text

    zone = preview.sources[name]
    contents, _ = _parse(zone, from_text(name))
    lines = zone.text.split("\n")
    for subject in shadowed:
        owner, type_ = subject.rsplit(maxsplit=1)
        position = contents.places.get((from_text(owner), type_from_text(type_))) if contents else None
        place = zone.place if position is None else _place_of(position, zone, lines)
        preview.losses.setdefault(name, []).append(Loss(_SHADOWED, place, subject))


def _commit(session: Session, preview: _Preview, changed_count: int, reason: str) -> list[Json]:
    """Import the zones of the preview, and return the names that lack addresses. Raises ``Failure``."""
    conditions = {}
    for row in preview.rows:
        zone = preview.sources[row["zone"]]
        # With host names, a repeated import reports those without addresses. With classes, the zone would
        # otherwise count as another user of them, and so as a conflict.
        is_always_sent = zone.services or zone.classes or " IN ALIAS " in preview.files[row["zone"]]
        if is_always_sent or _change(row) != "unchanged":
            # The node refuses the import if a zone has changed since the preview, or has a new conflict.
            accepted = row["conflicts"] + row["shadowed"]
            conditions[row["zone"]] = {"if_serial": row["base_serial"], "accepted_conflicts": accepted}
    if not conditions:
        return []
    reply = _send(session, preview, {}, reason, conditions)
    if reply["changed"] and session.out.is_for_people:
        session.out.line(f"imported {pluralize(changed_count, 'zone')}   index {reply['index']}")
    missing: list[Json] = reply["missing_addresses"]
    if missing:
        lines = "".join(f"\n  {row['fqdn']}: {row['text']}" for row in missing)
        session.warnings.append(f"these names lack addresses; compare them with the old server:{lines}")
    return missing


def _send(
    session: Session,
    preview: _Preview,
    params: dict[str, str],
    reason: str,
    conditions: dict[str, Json] | None,
) -> Json:
    """Send the zone files; with ``conditions`` only those zones, each with these fields. Raises ``Failure``."""
    lines = []
    for zone, text in preview.files.items():
        row: Json = {"zone": zone, "file": text, **_routing_of(preview.sources[zone])}
        if conditions is not None:
            if zone not in conditions:
                continue
            row |= conditions[zone]
        lines.append(json.dumps(row, ensure_ascii=False).encode() + b"\n")
    content = b"".join(lines)
    _, stream = terminal.standard_streams()
    progress = Progress("comparing" if conditions is None else "importing", stream)
    try:
        return session.client.upload(
            "/v1/zone-files", content, "application/jsonl", params=params, reason=reason, sent=progress.add
        )
    finally:
        progress.end()


def _change(row: Json) -> str:
    if row["is_new"]:
        return "new"
    changes = sum(row[f"rrsets_{what}"] for what in ("added", "changed", "removed"))
    return "changed" if changes or row["service_diff"] else "unchanged"


def _details(row: Json) -> str:
    if _change(row) != "changed":
        return ""
    counts = (f"{row[f'rrsets_{what}']} {what}" for what in ("added", "changed", "removed"))
    return f"RRsets: {', '.join(counts)}"


COLUMNS = (
    Column("ZONE", "zone"),
    Column("CHANGE", _change),
    Column("RECORDS", "records", right=True),
    Column("DETAILS", _details),
)


def _show(session: Session, preview: _Preview) -> None:
    """Print the changes of each zone, what is not taken over, and totals."""
    out, skipped = session.out, preview.skipped
    if not out.is_for_people:
        out.document(_document(preview))
        return
    rows = [row for row in preview.rows if len(preview.rows) <= ZONES_SHOWN_MAX or _change(row) != "unchanged"]
    if rows:
        out.table(rows, COLUMNS)
    lines = []
    for row in preview.rows:
        lines += [f"{row['zone']}: {line}" for line in (*row["service_diff"], *row["diff"])]
    for line in lines[:DIFF_SHOWN_MAX]:
        out.line(f"  {line}")
    if len(lines) > DIFF_SHOWN_MAX:
        out.line(f"  ... {len(lines) - DIFF_SHOWN_MAX} more: -o json")
    by_reason: dict[str, list[str]] = {}
    for zone in skipped:
        sign = "!" if zone.is_error else "-"
        by_reason.setdefault(f"{sign} skipped: {zone.reason}", []).append(zone.name)
    for text, names in sorted(by_reason.items()):
        out.line(f"{text}: {_listed(names)}")
    for text, subjects in preview.notes.items():
        out.line(f"# {text}: {_listed(subjects)}")
    if preview.commands:
        out.line(f"# {_LOAD_MAPS}")
        for command in preview.commands:
            out.line(f"    {command}")
    _show_losses(session, preview)
    changes = [_change(row) for row in preview.rows]
    counts = [f"{changes.count(what)} {what}" for what in ("new", "changed", "unchanged") if what in changes]
    records = sum(row["records"] for row in preview.rows)
    if preview.refused:
        counts.append(f"{len(preview.refused)} refused")
    if skipped:
        counts.append(f"{len(skipped)} skipped")
    out.line(f"{pluralize(len(changes), 'zone')}: {', '.join(counts) or 'none'}; {grouped(records)} records")


def _show_losses(session: Session, preview: _Preview) -> None:
    """Print all losses, grouped by kind, and the zones that are refused for them."""
    by_kind: dict[str, list[str]] = {}
    for zone, losses in preview.losses.items():
        for loss in losses:
            by_kind.setdefault(loss.kind, []).append(f"{zone}: {loss.place}: {loss.detail}")
    for kind, lines in by_kind.items():
        session.out.line(f"! loss: {kind}")
        for line in lines:
            session.out.line(f"    {line}")
    if preview.refused:
        session.out.line(f"! refused: {', '.join(preview.refused)}")


def _document(preview: _Preview) -> Json:
    skipped = [
        {"name": zone.name, "reason": zone.reason, "is_error": zone.is_error} for zone in preview.skipped
    ]
    losses = []
    for zone, zone_losses in preview.losses.items():
        losses += [{"zone": zone, **asdict(loss)} for loss in zone_losses]
    return {
        "zones": preview.rows,
        "refused": preview.refused,
        "losses": losses,
        "skipped": skipped,
        "notes": preview.notes,
        "commands": preview.commands,
    }


def _listed(names: list[str]) -> str:
    more = len(names) - NAMES_SHOWN_MAX
    return ", ".join(names[:NAMES_SHOWN_MAX]) + (f" and {more} more" if more > 0 else "")


def _confirm(count: int) -> None:
    if not sys.stdin.isatty():
        raise usage("nothing was imported: confirmation needs a terminal", "add --yes, or --dry-run")
    if not click.confirm(f"Import {pluralize(count, 'zone')}?", err=True, default=False):
        raise usage("nothing was imported")
