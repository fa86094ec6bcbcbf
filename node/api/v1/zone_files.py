"""Whole zones as zone files."""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, islice
from uuid import uuid4

import msgspec
from msgspec import UNSET, Struct, UnsetType
from starlette.responses import Response

from node.api.auth.authorization import missing_scope
from node.api.context import ApiContext
from node.api.http.cancellation import raise_if_cancelled
from node.api.http.http_types import (
    Compute,
    Download,
    Identity,
    Parameter,
    Request,
    compute_if_large,
    json_response,
)
from node.api.http.names import default_ttl, named_zone, new_zone_settings, read_name
from node.api.http.problem_details import Problem, invalid_body, refusal_problem
from node.api.http.query_params import read_flag
from node.api.http.routes import FLAG, Route
from node.api.v1.bulk import try_commands
from node.api.v1.imported_keys import without_signatures
from node.health.selection import SERVICE_TYPES
from node.responses.field_types import Index
from node.state.apply.quotas import find_excess, limits_of, zone_size, zone_usage
from node.state.apply.signing import find_own_rrset, is_kept, own_rrsets
from node.state.auto_hints import iter_hint_findings
from node.state.changes.staging import PART_BYTES, PART_CHANGES, change_bytes, change_weight, stage_changes
from node.state.model.command import ChangeZone, Command, CommitImport, PutZone, StageImport, ZoneSettings
from node.state.model.command_types import Change, DeleteRRset, PutRRset
from node.state.model.token_scopes import Need, includes_in_zone
from node.state.shares import client_of
from node.state.state import (
    Accepted,
    Refused,
    State,
    ZoneSigning,
    is_alias,
    is_served,
    is_service,
    is_signed_elsewhere,
)
from node.zone.check import FINDINGS_MAX, check_zone, iter_signing_findings
from node.zone.diff import RRsetDifference, iter_diff_lines, zone_differences
from node.zone.dnssec.signatures import Finding
from node.zone.files.zone_file import DROPPED_HINT, BadZoneFile, ZoneFileContents, iter_lines, open_text, parse
from node.zone.files.zone_file_outline import HEADER_CHARACTERS, find_cloudflare_zone
from node.zone.lease import SUBTREE, LeaseKey
from node.zone.name import Name, iter_ancestors, plain
from node.zone.rrset import AAAA, ALIAS, GENERATED_TYPES, RRSIG, SOA, A, RRset, served_rrset, type_to_text
from node.zone.serial import is_newer
from node.zone.zone import Replacement, Zone, free_gradually, with_served_rrsets

FILE_BYTES_MAX = 256 * 1024 * 1024
DIFF_LINES_MAX = 1_000
FINDINGS_SHOWN_MAX = 100
SIGNATURES_MAX = 1_000
"""Maximum number of signatures that are verified before an import; ``qdns zone check FILE`` verifies all."""
SINGLE_ENTRY_CHANGES_MAX = 2_000
"""A smaller import is one ordinary change, with history; a larger one is staged."""

_UNSIGNED = "warning: the zone is signed now and the file is not; while the parent zone has a DS record, resolvers reject it"

TRIED_CHANGES_MAX = 100_000
"""A preview runs an import of up to this number of RRsets on a copy of the State. Freeing a larger copy would stop all threads."""

_UNTRIED = f"warning: more than {TRIED_CHANGES_MAX} RRsets change, too many to try in advance; the import may still be refused"


class ImportReport(Struct):
    """The changes of a zone file, or of a dry run."""

    zone: str
    is_new: bool
    base_serial: int | None
    records: int
    rrsets_added: int
    rrsets_changed: int
    rrsets_removed: int
    diff: list[str]
    diff_is_cut: bool
    findings: list[str]
    service_diff: list[str] | UnsetType = UNSET
    """Of several zone files: the changes of services, client classes and their records."""
    shadowed: list[str] | UnsetType = UNSET
    """Of several zone files: name and type of each RRset that is left out, because a service has its name."""
    conflicts: list[str] | UnsetType = UNSET
    """Of several zone files: the serial, services, overrides and client classes in the cluster that do not go with the zone."""
    index: Index | UnsetType = UNSET
    serial: int | UnsetType | None = UNSET
    changed: bool | UnsetType = UNSET


@dataclass(frozen=True, slots=True)
class ImportPlan:
    """The difference between a zone and a zone file."""

    zone: Name
    create: ZoneSettings | None
    """The settings of the zone if it does not exist yet."""
    base_serial: int | None
    """The serial of the zone that was compared; None for a new zone."""
    serial: int | None
    """The serial in the file."""
    differences: list[RRsetDifference]
    records: int
    findings: tuple[str, ...]
    signing: ZoneSigning | None = None
    """How the cluster signs the zone."""
    shadowed: tuple[RRset, ...] = ()
    """The RRsets of the file that are left out, because services have their names."""
    keeps_serial: bool = False
    """Whether ``commit`` gives the zone the file's serial, whatever its policy."""

    def row(self, lines_max: int = DIFF_LINES_MAX) -> ImportReport:
        """Show what would change."""
        lines = list(islice(iter_diff_lines(self.differences, self.zone, lines_max + 1), lines_max + 1))
        return ImportReport(
            zone=plain(self.zone),
            is_new=self.create is not None,
            base_serial=self.base_serial,
            records=self.records,
            rrsets_added=sum(difference.before is None for difference in self.differences),
            rrsets_changed=sum(
                difference.before is not None and difference.after is not None
                for difference in self.differences
            ),
            rrsets_removed=sum(difference.after is None for difference in self.differences),
            diff=lines[:lines_max],
            diff_is_cut=len(lines) > lines_max,
            findings=list(self.findings),
        )

    def as_untried(self) -> "ImportPlan":
        """Return the plan with a finding that its commands were not run."""
        return replace(self, findings=(_UNTRIED, *self.findings))

    def at_once(self, changes_max: int) -> Command | None:
        """Return one command for all changes, or None if it would be too large."""
        changes = [_change(difference) for difference in self.differences]
        weight = sum(map(self._weight, self.differences))
        if weight > changes_max or sum(map(change_bytes, changes)) > PART_BYTES:
            return None
        if self.create is None:
            return ChangeZone(self.zone, tuple(changes), if_serial=self.base_serial, serial=self.serial)
        rrsets = tuple(difference.after for difference in self.differences if difference.after is not None)
        return PutZone(self.zone, self.create, rrsets, if_index=0)

    def _weight(self, difference: RRsetDifference) -> int:
        """Return the ``change_weight`` of the larger version: to remove records is work, too."""
        return max(
            change_weight(PutRRset(rrset), self.zone, self.signing)
            for rrset in (difference.before, difference.after)
            if rrset is not None
        )

    def parts(self, import_id: str) -> Iterator[StageImport]:
        """Return the commands that stage the changes."""
        changes = map(_change, self.differences)
        return stage_changes(
            import_id,
            self.zone,
            changes,
            self.base_serial,
            self.create,
            self.signing,
        )

    def commit(self, import_id: str, parts: int) -> CommitImport:
        """Return the command that applies the staged changes."""
        return CommitImport(self.zone, import_id, parts, self.serial, self.keeps_serial)


class GeneratedRecords:
    """Counts the records that $GENERATE makes in one request, before they are made."""

    def __init__(self, state: State, identity: Identity) -> None:
        self._state, self._identity = state, identity
        self._by_zone: Counter[Name] = Counter()
        self._total = 0

    def add(self, zone: Name, records: int) -> None:
        """Count one $GENERATE. Raises ``Problem`` beyond the quota of the zone or of the client."""
        self._by_zone[zone] += records
        self._total += records
        _require_quota(self._state, zone, self._by_zone[zone])
        client = client_of(self._identity.name)
        allowed = limits_of(self._state, "client", client)["generated_records"]
        if self._identity.has_quota and self._total > allowed:
            detail = f"$GENERATE would make {self._total:,} records, but the quota of {client} is {allowed:,}"
            hint = f"qdns quota set --client {client} --generated-records NUMBER"
            raise Problem("forbidden", f"{detail}; an administrator can raise it", hint)


def _require_quota(state: State, zone: Name, records: int) -> None:
    """Refuse a file with too many records before any of it goes into the log. Raises ``Problem``."""
    excess = find_excess(state, zone, zone_size(state.zones.get(zone)), {"records": records})
    if excess is not None:
        raise Problem("forbidden", excess.detail, excess.hint)


def plan_file(
    state: State, apex: Name, file: bytes, generated: GeneratedRecords, *, shows_lines: bool = True
) -> ImportPlan:
    """Read a zone file and compare it with the zone. Raises ``Problem`` with every bad line.

    Without ``shows_lines`` the findings do not name lines.
    """
    if find_cloudflare_zone(open_text(file).read(HEADER_CHARACTERS)) is not None:
        detail = "the file is a Cloudflare export, whose TTLs and comments have special meanings"
        raise Problem("invalid", detail, "qdns import FILE")
    try:
        contents = parse(
            open_text(file),
            apex,
            default_ttl(state, apex),
            pause=_pause,
            before_generate=partial(generated.add, apex),
        )
    except BadZoneFile as bad:
        raise invalid_body([(str(problem.place), problem.text) for problem in bad.problems]) from None
    if contents.dropped:
        raise invalid_body(
            [(str(record.place), f"{record.text}; {DROPPED_HINT}") for record in contents.dropped]
        )
    if not contents.rrsets:
        raise Problem("invalid", "the file contains no records")
    rrsets = contents.rrsets
    key_warnings: list[str] = []
    if apex in state.signing:
        rrsets, key_warnings = without_signatures(state, apex, rrsets)
    _require_quota(state, apex, sum(len(rrset.rdatas) for rrset in rrsets if rrset.type not in GENERATED_TYPES))
    findings = _findings(contents, rrsets, apex, is_signed_here=apex in state.signing, shows_lines=shows_lines)
    free_gradually(contents.places, _pause)
    return _plan(state, apex, rrsets, (*key_warnings, *findings))


def _findings(
    contents: ZoneFileContents,
    rrsets: tuple[RRset, ...],
    apex: Name,
    *,
    is_signed_here: bool,
    shows_lines: bool,
) -> tuple[str, ...]:
    """Return the warnings of the parser, then the problems of the zone."""
    texts = [f"warning: {warning}" for warning in contents.warnings]
    now_s = int(time.time())
    checked = check_zone(rrsets, apex, _pause, now_s=now_s, signatures_max=SIGNATURES_MAX)
    if (apex, SOA) not in contents.places:  # unlike for a check of the file, this is no error
        checked = [finding for finding in checked if (finding.name, finding.type) != (apex, SOA)]
        texts.append("warning: the source has no SOA record, so the cluster keeps or writes one")
    if is_signed_here:
        checked += iter_signing_findings(rrsets, apex)
    for finding in checked[:FINDINGS_SHOWN_MAX]:
        place = contents.places.get((finding.name, finding.type)) if shows_lines else None
        texts.append(str(finding) if place is None else f"{finding} ({place})")
    return tuple(texts)


def _plan(state: State, apex: Name, rrsets: tuple[RRset, ...], findings: tuple[str, ...]) -> ImportPlan:
    zone = state.zones.get(apex)
    soa = next((rrset for rrset in rrsets if rrset.type == SOA and rrset.name == apex), None)
    # An SOA record ends with five 32-bit numbers, of which the serial is the first (RFC 1035 section 3.3.13).
    serial = int.from_bytes(soa.rdatas[0][-20:-16], "big") if soa is not None else None
    create = None if zone is not None else new_zone_settings(rrsets, apex)
    is_signed = any(rrset.type == RRSIG and rrset.name == apex for rrset in rrsets)
    is_left_alone = _unmanaged_filter(state, apex, is_signed=is_signed)
    present = Zone(apex, 0) if zone is None else _with_own_records(state, zone)
    kept = [] if zone is None or is_signed else _kept_rrsets(state, zone, rrsets)
    differences = zone_differences(present, [*rrsets, *kept], is_left_alone, _pause, is_signed=is_signed)
    if zone is not None and differences:
        _require_newer(state, zone, serial, is_signed=is_signed)
        if is_signed_elsewhere(state, zone) and not is_signed:
            findings = (_UNSIGNED, *findings)
    shadowed = tuple(rrset for rrset in rrsets if rrset.type in SERVICE_TYPES and is_service(state, rrset.name))
    findings = (*map(describe_shadowed, shadowed[:FINDINGS_SHOWN_MAX]), *findings)
    records = sum(len(rrset.rdatas) for rrset in rrsets)
    base_serial = None if zone is None else zone.serial
    return ImportPlan(
        apex,
        create,
        base_serial,
        serial,
        differences,
        records,
        findings,
        state.signing.get(apex),
        shadowed,
    )


def describe_shadowed(rrset: RRset) -> str:
    """Return the finding for an RRset of a file whose name belongs to a service."""
    return str(Finding("warning", rrset.name, rrset.type, "is left out: a service answers for this name"))


def _kept_rrsets(state: State, zone: Zone, given: tuple[RRset, ...]) -> list[RRset]:
    """Return the RRsets that the file lacks and the cluster needs for its signed zones."""
    kept = [rrset for rrset in zone.iter_rrsets() if is_kept(state, zone.name, rrset)] if state.signing else []
    places = {(rrset.name, rrset.type) for rrset in given} if kept else set()
    return [rrset for rrset in kept if (rrset.name, rrset.type) not in places]


def _with_own_records(state: State, zone: Zone) -> Zone:
    """Return the zone without the keys that the cluster signs it with, and without the addresses of ALIAS records."""
    signing = state.signing.get(zone.name)
    types = () if signing is None else signing.own_records(zone.name)
    own = [Replacement(zone.name, type_, find_own_rrset(state, zone, zone.name, type_)) for type_ in types]
    for name in zone.aliases:
        own += [Replacement(name, type_, None) for type_ in (A, AAAA) if is_alias(state, name)]
    return with_served_rrsets(zone, own) if own else zone


def _require_newer(state: State, zone: Zone, serial: int | None, *, is_signed: bool) -> None:
    """Refuse changes without a newer serial in a zone that keeps the serials of its files. Raises ``Problem``."""
    keeps_serial = is_signed or state.serial_policies.get(zone.name) == "keep"
    if not keeps_serial or (serial is not None and is_newer(serial, zone.serial)):
        return
    why = "its signature covers it" if is_signed else "this zone keeps the serials of its files"
    raise Problem(
        "invalid",
        f"the file's serial {serial} is not newer than {zone.serial}, and {why}",
        f"raise the serial in the file's SOA{' and sign the zone again' if is_signed else ''}",
    )


def _unmanaged_filter(state: State, apex: Name, *, is_signed: bool) -> Callable[[Name, int], bool]:
    """Return a filter for the RRsets that stay: those of services and signatures, and leased ones unless the file is signed."""
    leased = {(key.name, key.type) for key in state.leases if key.zone == apex and key.type != SUBTREE}
    has_leases = bool(state.leases) and not is_signed
    is_signed_here = apex in state.signing

    def is_left_alone(name: Name, type_: int) -> bool:
        if (is_signed_here and type_ in GENERATED_TYPES) or (
            type_ in SERVICE_TYPES and is_service(state, name)
        ):
            return True
        if not has_leases:
            return False
        if (name, type_) in leased:
            return True
        # A directory of the etcd API with a lease covers all names below it.
        leases = (state.leases.get(LeaseKey(apex, above)) for above in iter_ancestors(name))
        return any(lease is not None and lease.ttl_s > 0 for lease in leases)

    return is_left_alone


def _change(difference: RRsetDifference) -> Change:
    if difference.after is not None:
        return PutRRset(difference.after)
    name, type_ = difference.place
    return DeleteRRset(name, type_)


ZONE_FILE_TYPE = "text/dns"
"""RFC 4027."""
SMALL_FILE_BYTES = 64 * 1024
IMPORT_WAIT_S = 20.0
"""A small file waits up to this many seconds while others are read; a large one would wait with all its memory."""
ATTEMPTS_MAX = 3
"""An import is planned again if the zone changed meanwhile, unless the client sent ``if_serial``."""
_PAUSE_S = 0.0005
_SERVICES_COMMENT = (
    b"; Services are written as their present records, without health checks, standbys or weights.\n"
)


@Route(
    "GET",
    "/v1/zones/{zone}/file",
    "read",
    query=(
        Parameter(
            "flatten",
            FLAG,
            "true: write the current addresses of an ALIAS and of automatic hints, and the ALIAS as a comment",
        ),
    ),
)
def get_file(context: ApiContext, request: Request) -> Download:
    """Show a zone as a zone file."""
    state = context.state()
    zone = named_zone(state, request.values["zone"])
    is_flat = read_flag(request, "flatten")

    def pieces() -> Iterator[bytes]:
        rrsets = _iter_ordered(context, state, zone)
        for line in iter_lines(_flatten(state, zone, rrsets) if is_flat else rrsets, zone.name):
            yield line.encode()
        if zone_usage(state, zone.name)["services"]:
            yield _SERVICES_COMMENT

    file_name = f"{plain(zone.name) if len(zone.name) > 1 else 'root'}.zone"
    return Download(pieces, ZONE_FILE_TYPE, file_name, state.index, request.identity.name)


def _iter_ordered(context: ApiContext, state: State, zone: Zone) -> Iterator[RRset]:
    soa = zone.get(zone.name, SOA)
    if soa is not None:
        yield soa
    for name in context.order.after(zone, None):
        for rrset in own_rrsets(state, zone, name):
            if rrset != soa:
                yield rrset


def _flatten(state: State, zone: Zone, rrsets: Iterator[RRset]) -> Iterator[RRset]:
    """Disable each ALIAS, which makes it a comment, and add its addresses. Fill in automatic hints."""
    for rrset in rrsets:
        if rrset.type != ALIAS:
            yield served_rrset(rrset)
            continue
        yield msgspec.structs.replace(rrset, disabled=True)
        if is_alias(state, rrset.name):
            yield from filter(None, (zone.get(rrset.name, type_) for type_ in (A, AAAA)))


class FindingRow(Struct):
    """A problem of a zone."""

    level: str
    name: str
    type: str | None
    text: str


class ZoneCheck(Struct):
    """Problems of a zone."""

    items: list[FindingRow]
    serial: int


@Route("GET", "/v1/zones/{zone}/check", "read", returns=ZoneCheck)
def get_check(context: ApiContext, request: Request) -> Response | Compute:
    """Check a zone."""
    state = context.state()
    zone = named_zone(state, request.values["zone"])
    return compute_if_large(
        zone.rrset_count,
        lambda: json_response(ZoneCheck(items=finding_rows(state, zone), serial=zone.serial), state.index),
    )


def finding_rows(state: State, zone: Zone) -> list[FindingRow]:
    """Check all records of a zone, and show what is wrong."""
    if not is_served(state, zone.name):
        return []
    findings = check_zone(zone.iter_rrsets(), zone.name, _pause, now_s=int(time.time()))
    findings += islice(iter_hint_findings(state, zone), FINDINGS_MAX)
    if zone.name in state.signing:
        findings += iter_signing_findings(zone.iter_rrsets(), zone.name)
    findings += islice(_iter_empty_aliases(state, zone), FINDINGS_SHOWN_MAX)
    return [
        FindingRow(
            level=finding.level,
            name=plain(finding.name),
            type=type_to_text(finding.type) if finding.type else None,
            text=finding.text,
        )
        for finding in findings
    ]


def _iter_empty_aliases(state: State, zone: Zone) -> Iterator[Finding]:
    for name in sorted(zone.aliases):
        if not is_alias(state, name):
            yield Finding(
                "warning", name, ALIAS, "has no effect in a secondary zone: let the primary send addresses"
            )
        elif zone.get(name, A) is None and zone.get(name, AAAA) is None:
            yield Finding("warning", name, ALIAS, "its target has no address now")


def require_zone_scope(request: Request) -> None:
    """Refuse a file for a zone in which the client may change nothing. Raises ``Problem``."""
    require_any_scope(request.identity, read_name(request.values["zone"]))


def require_any_scope(identity: Identity, apex: Name) -> None:
    """Refuse a client that may change nothing in a zone. Raises ``Problem``."""
    if not includes_in_zone(identity.scopes, "records:write", apex):
        raise missing_scope(identity, Need("records:write", apex))


@Route(
    "PUT",
    "/v1/zones/{zone}/file",
    "records:write",
    returns=ImportReport,
    query=(
        Parameter("dry_run", FLAG, "true: only return what would change"),
        Parameter("if_serial", {"type": "integer", "minimum": 0}, "refuse if the zone has another serial"),
    ),
    before_body=require_zone_scope,
    body_bytes_max=FILE_BYTES_MAX,
)
async def put_file(context: ApiContext, request: Request) -> Response:
    """Replace a zone with a zone file.

    Records of services and leased records stay.
    """
    apex, if_serial = read_name(request.values["zone"]), request.query.get("if_serial")
    async with import_slot(context, request):
        for attempt in range(ATTEMPTS_MAX):
            state = context.state()
            plan = await asyncio.to_thread(
                plan_file, state, apex, request.body, GeneratedRecords(state, request.identity)
            )
            if if_serial is not None and plan.base_serial != int(if_serial):
                now = "does not exist" if plan.base_serial is None else f"has serial {plan.base_serial}"
                raise Problem(
                    "precondition",
                    f"{plain(apex)} {now}, not {if_serial}",
                    "check the current version, then try again",
                )
            if read_flag(request, "dry_run"):
                plan = await asyncio.to_thread(try_import, plan, request, context)
                row = await asyncio.to_thread(plan.row)
                await release_plan(plan)
                return json_response(row, state.index)
            result = await _apply_plan(context, request, plan)
            is_outdated = isinstance(result, Refused) and result.code == "precondition"
            if not is_outdated or if_serial is not None or attempt == ATTEMPTS_MAX - 1:
                response = await asyncio.to_thread(_import_response, plan, result)
                await release_plan(plan)
                return response
    raise AssertionError("the last attempt returns")


@asynccontextmanager
async def import_slot(context: ApiContext, request: Request) -> AsyncIterator[None]:
    """Wait until the node can read the zone files of a request. Raises ``Problem``."""
    wait_s = IMPORT_WAIT_S if len(request.body) <= SMALL_FILE_BYTES else 0.0
    async with context.imports.acquire(request.identity.name, wait_s) as has_slot:
        if not has_slot:
            raise Problem("busy", "other zone files are being read", "try again")
        yield


def try_import(plan: ImportPlan, request: Request, context: ApiContext) -> ImportPlan:
    """Run an import on a copy of the State, or add a finding if it is too large. Raises ``Problem`` as the import would."""
    if len(plan.differences) > TRIED_CHANGES_MAX:
        return plan.as_untried()
    if plan.differences or plan.create:
        try_commands(_iter_commands(context, plan), request, context)
    return plan


def _iter_commands(context: ApiContext, plan: ImportPlan) -> Iterator[Command]:
    """Yield one command for all changes, or parts and the command with which they take effect."""
    is_signed_here = plan.zone in context.state().signing
    command = plan.at_once(PART_CHANGES if is_signed_here else SINGLE_ENTRY_CHANGES_MAX)
    if command is not None:
        yield command
        return
    import_id, parts = uuid4().hex, 0
    for part in plan.parts(import_id):
        yield part
        parts += 1
    yield plan.commit(import_id, parts)


async def release_plan(plan: ImportPlan) -> None:
    """Free the changes of a plan outside the event loop, which they would stop for seconds."""
    await asyncio.to_thread(free_gradually, plan.differences, _pause)


async def _apply_plan(context: ApiContext, request: Request, plan: ImportPlan) -> Accepted | Refused:
    """Propose the changes in one entry, or in parts that take effect with the last one. Raises ``Problem``."""
    commands = _iter_commands(context, plan)
    first = await asyncio.to_thread(next, commands)  # it looks at all changes
    for command in chain([first], commands):
        result = await request.submit(request, command)
        if isinstance(result, Refused):
            break
    return result


def _import_response(plan: ImportPlan, result: Accepted | Refused) -> Response:
    if isinstance(result, Refused):
        raise refusal_problem(result)
    report = plan.row()
    report.index, report.serial = result.index, result.serial
    report.changed = bool(plan.differences or plan.create)
    return json_response(report, headers={"Qdns-Index": str(result.index)})


def _pause() -> None:
    """Let other threads run; end when the client has disconnected."""
    raise_if_cancelled()
    # Imports run outside the worker pools, where the call above neither sleeps nor raises.
    time.sleep(_PAUSE_S)
