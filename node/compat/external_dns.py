"""The webhook provider of Kubernetes' external-dns, version 1.

external-dns sends all changes in one request and repeats it until it succeeds. So ``adjust_rrsets`` takes out
beforehand what would be refused: one wrong Ingress must not block the others. Its "endpoints" are RRsets. It deletes
each of its RRsets that the adjusted list lacks, and it exits after any status from 400 to 499.

The protocol has no warnings, and external-dns shows only the status of an error. So ``_report`` tells the
operator what is left out.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

import msgspec
import structlog
from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Reply, Request
from node.api.http.json_encoding import encode
from node.api.http.names import closest_zone, read_name, read_rdatas, read_type
from node.api.http.problem_details import Problem, problem_response
from node.api.http.request_body import Body, read_model
from node.api.http.routes import Route
from node.api.v1.bulk import try_write
from node.compat.powerdns.contents import record_content
from node.compat.powerdns.handlers import no_content
from node.compat.powerdns.rows import Row
from node.state.apply.aliases import read_alias
from node.state.apply.signing import find_own_rrset, own_rrset, own_rrsets
from node.state.model.command import ENTRY_BYTES_MAX, BatchCommand, ChangeZone
from node.state.model.command_types import AddRdatas, PutRRset, RemoveRdatas
from node.state.model.token_scopes import Need, allows
from node.state.state import Refused, State
from node.state.zone_defaults import default_ttl
from node.state.zone_queries import is_read_only
from node.util.cancellation import until_cancelled
from node.util.faults import Fault, faults
from node.util.text import one_line
from node.zone.name import ROOT, Name, format_name
from node.zone.rrset import (
    AAAA,
    ALIAS,
    CNAME,
    RDATAS_MAX,
    TTL_MAX,
    A,
    RRset,
    make_rrset,
    type_to_text,
    with_rdatas,
)
from node.zone.zone import Zone

MEDIA_TYPE = "application/external.dns.webhook+json;version=1"
_WRITE = "records:write"
_WITHOUT_FINAL_DOT = frozenset(map(read_type, ("ALIAS", "CNAME", "MX", "NS", "PTR")))
_TYPES = _WITHOUT_FINAL_DOT | frozenset(map(read_type, ("A", "AAAA", "TXT", "SRV", "NAPTR")))
_ADDRESS_TYPES = (A, AAAA, CNAME, ALIAS)
_Change = AddRdatas | PutRRset | RemoveRdatas
_PROBLEM_S = 600.0
"""Seconds for which the status shows an ignored record. By default, external-dns asks again every minute."""
_PROBLEM_CHARACTERS_MAX = 500
_TRIALS_MAX = 200
"""Limit for the search for the refused changes of a request. One among 1,000 takes about 20 trials."""
logger = structlog.get_logger()


class WebhookProperty(Body, forbid_unknown_fields=False):
    """An annotation for a provider, such as ``alias`` or ``aws/weight``."""

    name: str = ""


class WebhookRRset(Body, forbid_unknown_fields=False):
    """An RRset; TTL 0 stands for the present or default one."""

    name: str = msgspec.field(default="", name="dnsName")
    type: str = msgspec.field(default="", name="recordType")
    ttl: int = msgspec.field(default=0, name="recordTTL")
    targets: list[str] | None = None
    labels: dict[str, str] | None = None
    """Labels are not stored, because external-dns keeps them in its ownership records."""
    set_identifier: str = msgspec.field(default="", name="setIdentifier")
    properties: list[WebhookProperty] | None = msgspec.field(default=None, name="providerSpecific")

    @property
    def owned_name(self) -> str:
        """The name for which this is an ownership record; empty for other records."""
        return (self.labels or {}).get("ownedRecord", "")


class WebhookChanges(Body, rename="camel"):
    """Changes to any zones.

    Unknown keys are refused, because changes from releases that spell the key ``Create`` would otherwise be
    lost.
    """

    create: list[WebhookRRset] | None = None
    update_old: list[WebhookRRset] | None = None
    update_new: list[WebhookRRset] | None = None
    delete: list[WebhookRRset] | None = None


@dataclass
class _Group:
    """Changes of one name and of its ownership records, which are made together or not at all."""

    name: str
    changes: list[tuple[Name, _Change]] = field(default_factory=list)
    """Each change with its zone."""
    may_mark: list[bool] = field(default_factory=list)
    """For each new ownership record, whether the client may write it. external-dns 0.17 sends two."""


def _route(method: str, path: str, *, accepts_zone_scopes: bool = False) -> Route:
    bytes_max = ENTRY_BYTES_MAX if method == "POST" else None
    return Route(
        method,
        f"/external-dns{path}",
        _WRITE,
        documented=False,
        body_bytes_max=bytes_max,
        render_problem=_render_problem,
        accepts_zone_scopes=accepts_zone_scopes,
    )


def _render_problem(problem: Problem, _state: State) -> Response:
    """Answer with status 503, so that external-dns plans again. Only an unusable token is a reason to exit."""
    if problem.status < 500 and problem.code not in ("unauthorized", "forbidden"):
        logger.warning("external_dns.refused", detail=problem.detail)
        problem = Problem("busy", problem.detail, problem.hint)
    return problem_response(problem)


@_route("GET", "", accepts_zone_scopes=True)
def negotiate(_context: ApiContext, _request: Request) -> Response:
    """Return an empty domain filter: external-dns asks only at its start, and would miss new zones."""
    return Response(b"{}", media_type=MEDIA_TYPE)


@_route("GET", "/records", accepts_zone_scopes=True)
def list_rrsets(context: ApiContext, request: Request) -> Reply:
    """List the RRsets that the client may change."""
    state = context.state()

    def encoded_rows() -> Iterator[bytes]:
        for zone in state.zones.values():
            for rrset in until_cancelled(zone.iter_rrsets()):
                if (
                    closest_zone(state, rrset.name) is zone
                    and not _why_not_writable(state, request, zone, rrset.name, rrset.type)
                    and own_rrset(state, zone.name, rrset) is not None
                ):
                    yield encode(_row(rrset))

    return _list_response(encoded_rows())


@_route("POST", "/adjustendpoints", accepts_zone_scopes=True)
def adjust_rrsets(context: ApiContext, request: Request) -> Response:
    """Return the desired RRsets as they will be listed. Wrong ones stay as they are, so that a typo deletes nothing."""
    state = context.state()
    accepted: list[tuple[RRset, WebhookRRset]] = []
    kept: dict[tuple[Name, int], tuple[RRset, WebhookRRset]] = {}
    problems: dict[Name, list[str]] = defaultdict(list)
    given = [] if request.body.strip() == b"null" else read_model(list[WebhookRRset], request)
    for desired in until_cancelled(given):
        apex = ROOT
        replaced: list[RRset] = []
        try:
            name = read_name(desired.name)
            zone = closest_zone(state, name)
            if zone is None:  # the domain filter is empty, so the names of other providers arrive, too
                continue
            apex = zone.name
            replaced = _find_replaced(state, request, zone, name, read_type(desired.type))
            _require_writable(state, request, desired)
            accepted.append((_read_rrset(state, zone, desired), desired))
            if desired.properties:
                names = ", ".join(annotation.name for annotation in desired.properties)
                problems[apex].append(
                    f"{format_name(name)}: it is written without the unsupported properties {names}"
                )
        except Problem as problem:
            problems[apex].append(f"{desired.name[:255]}: {problem.detail}")
            kept |= {(rrset.name, rrset.type): (rrset, desired) for rrset in replaced}
    for rrset, _ in accepted:  # otherwise external-dns might prefer the old RRset to that of a correct Ingress
        kept.pop((rrset.name, rrset.type), None)
    _report(problems)
    return _list_response(
        encode(_row(rrset) | {"labels": desired.labels or {}})
        for rrset, desired in until_cancelled((*kept.values(), *accepted))
    )


def _find_replaced(state: State, request: Request, zone: Zone, name: Name, type_: int) -> list[RRset]:
    """Return the client's present RRsets whose place one of this name and type would take."""
    rivals = {A: (CNAME, ALIAS), AAAA: (CNAME, ALIAS), CNAME: _ADDRESS_TYPES, ALIAS: _ADDRESS_TYPES}
    return [
        rrset
        for rrset in own_rrsets(state, zone, name)
        if rrset.type in (type_, *rivals.get(type_, ()))
        and not _why_not_writable(state, request, zone, name, rrset.type)
    ]


def _report(problems: dict[Name, list[str]]) -> None:
    """Log what was left out of each zone, and show it in the status. Names without a zone are under the root."""
    for apex, texts in problems.items():
        first = one_line(texts[0], _PROBLEM_CHARACTERS_MAX)
        logger.warning("external_dns.ignored", count=len(texts), first=first)
        if apex != ROOT:
            more = f" (and {len(texts) - 1} more)" if len(texts) > 1 else ""
            text = f"ignored a part of a request from external-dns: {first}{more}"
            subject = format_name(apex)
            # A note, because a mistake in one client's Ingress must not make the cluster degraded.
            faults.begin(Fault("external_dns_ignored", "note", text, subject), subject, for_s=_PROBLEM_S)


@_route("POST", "/records", accepts_zone_scopes=True)
def change_rrsets(context: ApiContext, request: Request) -> Proposal | Response:
    """Apply the changes in one log entry, without those that are forbidden or would be refused.

    ``adjust_rrsets`` cannot foresee all of these. external-dns adds its ownership records later, and their names may be
    outside the zone or the token's scope. Whether it deletes a record that is in the way depends on its settings.
    """
    problems: dict[Name, list[str]] = defaultdict(list)
    groups = _read_groups(context.state(), request, problems)
    accepted = _without_refused(context, request, groups, problems)
    _report(problems)
    if not groups:
        return Response(status_code=204)
    # If nothing is left, the cluster has the last word, because a trial does not look up host names.
    return Proposal(_make_batch(accepted or groups), no_content, _refuse)


def _read_groups(state: State, request: Request, problems: dict[Name, list[str]]) -> list[_Group]:
    """Return the changes that the client may make, and add the others to ``problems``. Raises ``Problem``."""
    body = read_model(WebhookChanges, request)
    groups: dict[tuple[str, bool], _Group] = {}
    # ``update_old`` is not needed: ``update_new`` replaces the whole RRset.
    for change, rrsets in ((RemoveRdatas, body.delete), (PutRRset, body.update_new), (AddRdatas, body.create)):
        for given in until_cancelled(rrsets or ()):
            name = given.owned_name or given.name
            # A deletion may make room for a creation, so it stays with it. An update depends on neither.
            group = groups.setdefault((name, change is PutRRset), _Group(name))
            try:
                zone = _require_writable(state, request, given)
            except Problem as problem:
                is_writable = False
                apex, text = _describe_omission(state, given, problem.detail)
                problems[apex].append(text)
            else:
                is_writable = True
                group.changes.append((zone.name, change(_read_rrset(state, zone, given))))
            if given.owned_name and change is AddRdatas:
                group.may_mark.append(is_writable)
    # external-dns never changes or deletes a name without an ownership record, so its address would get out of date.
    return [group for group in groups.values() if group.changes and (any(group.may_mark) or not group.may_mark)]


def _without_refused(
    context: ApiContext, request: Request, groups: list[_Group], problems: dict[Name, list[str]]
) -> list[_Group]:
    """Return the groups that a copy of the State accepts, and add the others to ``problems``.

    All groups are tried together first, and then each half of what is refused.
    """
    state = context.state().whole
    accepted: list[_Group] = []
    pending = [groups] if groups else []
    trial_count = 0
    while pending:
        part = pending.pop()
        trial_count += 1
        try:
            state = try_write(state, _make_batch(part), request, context)
        except Problem as problem:
            if len(part) > 1 and trial_count < _TRIALS_MAX:
                pending += part[len(part) // 2 :], part[: len(part) // 2]
                continue
            for group in part:
                apex, _ = group.changes[0]
                problems[apex].append(f"{group.name[:255]}: {problem.detail}")
        else:
            accepted += part
    return accepted


def _make_batch(groups: list[_Group]) -> BatchCommand:
    by_zone: dict[Name, list[_Change]] = defaultdict(list)
    for group in groups:
        for zone, change in group.changes:
            by_zone[zone].append(change)
    return BatchCommand(tuple(ChangeZone(zone, tuple(changes)) for zone, changes in by_zone.items()))


def _describe_omission(state: State, given: WebhookRRset, reason: str) -> tuple[Name, str]:
    """Return the zone that a change concerns, or the root, and a text that says why the change is left out."""
    text = f"{given.name[:255]}: {reason}"
    owned = given.owned_name
    if owned:
        advice = "use --txt-prefix='%{record_type}-owner.'"
        text = f"{owned[:255]}: its ownership record cannot be written ({advice}): {text}"
    try:
        zone = closest_zone(state, read_name(owned or given.name))
    except Problem:
        zone = None
    return zone.name if zone else ROOT, text


def _refuse(refused: Refused, _state: State) -> Problem:
    """Return status 503, after which external-dns plans again. It exits after 4xx, and never shows the reason."""
    logger.warning("external_dns.refused", detail=refused.detail)
    return Problem("not_ready", refused.detail, refused.hint)


def _require_writable(state: State, request: Request, given: WebhookRRset) -> Zone:
    """Return the zone in which the client may change an RRset. Raises ``Problem``."""
    name = read_name(given.name)
    zone = closest_zone(state, name)
    if zone is None:
        raise Problem("not_found", "it is in none of the zones")
    if reason := _why_not_writable(state, request, zone, name, read_type(given.type)):
        raise Problem("forbidden", reason)
    return zone


def _why_not_writable(state: State, request: Request, zone: Zone, name: Name, type_: int) -> str | None:
    """Return why the client may not change an RRset of this zone, or None if it may."""
    if type_ not in _TYPES:
        return "the webhook does not support its record type"
    if name in state.services and type_ in _ADDRESS_TYPES:
        return "it is a service, whose addresses follow their health checks"
    if is_read_only(state, zone):
        return "its zone is read-only"
    if not allows(request.identity.scopes, Need(_WRITE, zone.name, name, type_)):
        return "the token may not change it"
    return None


def _read_rrset(state: State, zone: Zone, given: WebhookRRset) -> RRset:
    """Parse an RRset, and keep the stored attributes that external-dns does not know. Raises ``Problem``."""
    # Route 53 has several sets of a name, for weights and failover. Without its identifier, the set of a standby
    # or one with weight 0 would get all visitors.
    if given.set_identifier:
        raise Problem(
            "invalid",
            "setIdentifier is not supported; "
            "give each set its own name, and make these names the endpoints of a service",
        )
    if len(given.targets or ()) > RDATAS_MAX:
        raise Problem("invalid", f"a record can have at most {RDATAS_MAX} targets")
    name = read_name(given.name)
    type_ = read_type(given.type)
    rdatas = read_rdatas(type_, given.targets or (), ROOT, "/targets")
    if not rdatas or not 0 <= given.ttl <= TTL_MAX:
        raise Problem("invalid", f"a record needs a target and a TTL of at most {TTL_MAX}")
    if type_ == CNAME:  # external-dns deletes its addresses when it adds a CNAME
        has_others = any(other.type not in _ADDRESS_TYPES for other in own_rrsets(state, zone, name))
        if has_others or len(set(rdatas)) > 1:
            raise Problem("invalid", "a CNAME must be the only record of its name")
    if type_ == ALIAS and len(set(rdatas)) > 1:
        raise Problem("invalid", "an ALIAS has only one target")
    if type_ == ALIAS and read_alias(zone.name, make_rrset(name, type_, 0, rdatas)) is None:
        raise Problem("invalid", "the target of an ALIAS must be a host name")
    present = find_own_rrset(state, zone, name, type_)
    if present is None:
        return make_rrset(name, type_, given.ttl or default_ttl(state, zone.name), rdatas)
    return with_rdatas(present, rdatas, given.ttl or present.ttl)


def _row(rrset: RRset) -> Row:
    targets = [record_content(rrset.type, rdata) for rdata in rrset.rdatas]
    if rrset.type in _WITHOUT_FINAL_DOT:
        # The root keeps its dot, as in the null MX record "0 .".
        targets = [target if target.split()[-1] == "." else target.removesuffix(".") for target in targets]
    type_ = type_to_text(rrset.type)
    return {"dnsName": format_name(rrset.name), "recordType": type_, "recordTTL": rrset.ttl, "targets": targets}


def _list_response(rows: Iterable[bytes]) -> Response:
    return Response(b"[%s]" % b",".join(rows), media_type=MEDIA_TYPE)
