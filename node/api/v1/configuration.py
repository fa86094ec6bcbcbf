"""/v1/plan and /v1/apply: make the cluster match configuration files."""

from functools import partial

import msgspec
from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.field_limits import check_fields
from node.api.http.http_types import Reply, Request, json_response
from node.api.http.names import require_valid_contact
from node.api.http.problem_details import Problem
from node.api.http.routes import ALLOW_EMPTY, Route
from node.api.v1.bulk import propose_plan, require_permitted, try_plan
from node.api.v1.dnssec import SignBody, require_few_names, sign
from node.api_types.builders.dnssec import describe_queued_zones
from node.api_types.plans import (
    AppliedPlan,
    TriedPlan,
)
from node.health.service import host_names, service_problem
from node.state.all_kinds import read_command
from node.state.apply.signing import find_queued_zones
from node.state.changes import plan as wire
from node.state.changes.plan import (
    NOTHING_TO_KEEP,
    NOTHING_TO_KEEP_HINT,
    DesiredSigning,
    DesiredState,
    Plan,
    PlanBuilder,
    TooManyDifferences,
    make_plan,
)
from node.state.changes.plan_difference import PlanDifference
from node.state.changes.staging import split_steps
from node.state.machine import bad_name
from node.state.model.command import Purpose, PutZone
from node.state.model.command_types import (
    Target,
)
from node.state.model.settings_types import ClusterSettings
from node.state.model.zone_settings import with_name_servers, zone_settings
from node.state.state import State
from node.util.cancellation import raise_if_cancelled, until_cancelled
from node.util.field_types import DURATION_MS_MAX
from node.zone.dnssec.key_algorithms import BY_NUMBER
from node.zone.name import Name, format_name
from node.zone.rrset import CDNSKEY, CDS, DNSKEY, SOA

DESIRED_BYTES_MAX = 32 * 1024 * 1024
"""The limit is enough for a file with 100,000 records. Its differences must fit into one log entry."""


@Route(
    "POST",
    "/v1/plan",
    "read",
    returns=TriedPlan,
    query=(ALLOW_EMPTY,),
    body_bytes_max=DESIRED_BYTES_MAX,
    makes_entry=False,
    accepts_zone_scopes=True,
)
def post_plan(context: ApiContext, request: Request) -> Response:
    """Compare the cluster with a configuration file, as qdns plan sends it."""
    plan_request = _read(request)
    state = context.state()
    plan = _plan(context, request, plan_request, state)
    if plan.steps:
        _require_applicable(context, request, plan)
    return json_response(try_plan(plan, state, request, context, Purpose("apply")), state.index)


@Route(
    "POST",
    "/v1/apply",
    "read",
    returns=AppliedPlan,
    query=(ALLOW_EMPTY,),
    body_bytes_max=DESIRED_BYTES_MAX,
    accepts_zone_scopes=True,
)
def post_apply(context: ApiContext, request: Request) -> Reply:
    """Apply a configuration file, as qdns apply sends it; needs the scopes of all changes."""
    plan_request = _read(request)
    state = context.state()
    plan = _plan(context, request, plan_request, state)
    return propose_plan(plan, plan_request.plan, state, request.identity, Purpose("apply"))


def _require_applicable(context: ApiContext, request: Request, plan: Plan) -> None:
    """Refuse a plan that this client may not apply. One that only reads plans for somebody else, and is told so."""
    name = request.identity.name
    if not request.identity.may_write:
        request.warnings.append(f"{name} may only read, so this plan does not tell which token may apply it")
        return
    state = context.state().whole
    staging, last = split_steps(state, plan.steps, "trial")
    for command in until_cancelled((*staging, last)):
        require_permitted(command, state, request, context)


def _plan(context: ApiContext, request: Request, plan_request: wire.PlanRequest, state: State) -> Plan:
    """Compare the file with the State. Raises ``Problem``."""
    if plan_request.cluster != context.cluster_name:
        request.other_cluster = plan_request.cluster
    for zone in until_cancelled(plan_request.desired.zones):
        if all(rrset.type != SOA for rrset in zone.rrsets):  # else the contact is record data, which may be odd
            require_valid_contact(state, zone.zone, zone.settings.contact)
    desired = _with_default_servers(context, state, plan_request.desired)
    plan_signing = partial(_plan_signing, context, request)
    try:
        plan = make_plan(
            state, desired, prune=plan_request.prune, pause=raise_if_cancelled, finish=plan_signing
        )
    except TooManyDifferences as error:
        hint = "apply the zones in several runs without --prune, or import large ones: qdns zone import"
        raise Problem("too_large", str(error), hint) from None
    # If "qdns export > all.toml" fails, the shell still leaves an empty file.
    if not plan_request.desired.has_dns_data and "removed" in (row.change for row in plan.differences):
        raise Problem("invalid", f"the file {NOTHING_TO_KEEP}", NOTHING_TO_KEEP_HINT)
    # A plan has milliseconds, which no reader of durations has seen. The log limits all but this one.
    for kind, key, spec in map(read_command, plan_request.desired.objects):
        is_unbounded = isinstance(spec, Target) and not 0 <= spec.min_interval_ms <= DURATION_MS_MAX
        if is_unbounded and spec != kind.find(state, key):
            raise Problem("invalid", f"min_interval of the push target {key} must be between 0 and a year")
    return plan


def _read(request: Request) -> wire.PlanRequest:
    """Read the request of ``qdns plan``. Raises ``Problem``."""
    try:
        plan_request = wire.decode(request.body, raise_if_cancelled)
    except wire.BadPlanRequest as error:
        raise Problem("invalid", f"the body cannot be used: {error}") from None
    for command in (*plan_request.desired.zones, *plan_request.desired.services):
        invalid_name = bad_name(command)
        if invalid_name is not None:
            raise Problem("invalid", f"{invalid_name[:20].hex()} is not a name in its canonical form")
    # The log validates all services, but their host names are looked up before that.
    for service in until_cancelled(plan_request.desired.services):
        check_fields(msgspec.to_builtins(service, builtin_types=(bytes,)))
        if host_names(service) and (problem := service_problem(service)):
            raise Problem("invalid", f"{format_name(service.fqdn)}: {problem}")
    return plan_request


def _with_default_servers(context: ApiContext, state: State, desired: DesiredState) -> DesiredState:
    """Give each zone without name servers those that it has, or else the default ones. Raises ``Problem``."""
    specs = (spec for _, _, spec in map(read_command, desired.objects))
    source = next((spec.nameservers_from for spec in specs if isinstance(spec, ClusterSettings)), None)
    # The file may choose another default in this same change.
    given = {zone.zone: zone.settings.nameservers for zone in desired.zones}

    def find_servers(apex: Name) -> tuple[Name, ...]:
        present = state.zones.get(apex)
        return given.get(apex) or (() if present is None else zone_settings(present).nameservers)

    def complete(zone: PutZone) -> PutZone:
        servers = find_servers(zone.zone) or (source and find_servers(source))
        servers = servers or context.default_name_servers(zone.zone)
        if not servers:
            name = format_name(zone.zone)
            hint = (
                f'add to its table: nameservers = ["ns1.{name}"]; or qdns settings set --nameservers-from ZONE'
            )
            raise Problem(
                "invalid", f"the zone {name} has no name servers, and there are no default ones", hint
            )
        return with_name_servers(zone, servers)

    return msgspec.structs.replace(desired, zones=tuple(map(complete, until_cancelled(desired.zones))))


def _plan_signing(context: ApiContext, request: Request, builder: PlanBuilder) -> None:
    """Sign the zones that the file wants signed. The digest has no key, as each plan makes new ones."""
    unsigned: list[DesiredSigning] = []
    for wanted in builder.desired.signed:
        zone = builder.state.zones.get(wanted.zone)
        if zone is None or not (zone.is_signed or wanted.zone in builder.state.signing):
            unsigned.append(wanted)
        elif difference := _describe_other_signing(builder.state, wanted):
            request.warnings.append(f"dnssec has no effect on {format_name(wanted.zone)}, which {difference}")
    if queued := find_queued_zones(builder.state, (wanted.zone for wanted in builder.desired.signed)):
        request.warnings.append(f"{describe_queued_zones(queued)}; see qdns dnssec status")
    if not unsigned:
        return
    _require_no_keys(builder.desired, {wanted.zone for wanted in unsigned})
    sizes = _count_names(builder.state, builder.desired)
    hint = "apply the files before that zone first, without --prune, and go on in the same way"
    require_few_names(builder.state, {wanted.zone: sizes[wanted.zone] for wanted in unsigned}, hint)
    for wanted in unsigned:
        text = f"{wanted.algorithm}, {'NSEC3' if wanted.nsec3 else 'NSEC'}"
        builder.append(PlanDifference("added", "dnssec", format_name(wanted.zone), text))
        builder.steps.append(sign(context, wanted.zone, SignBody(wanted.nsec3, wanted.algorithm)))


def _require_no_keys(desired: DesiredState, zones: set[Name]) -> None:
    """Raise ``Problem`` if the file lists keys for one of these zones: the start of the signing would delete them."""
    for zone in desired.zones:
        if zone.zone in zones and any(
            rrset.name == zone.zone and rrset.type in (DNSKEY, CDS, CDNSKEY) for rrset in zone.rrsets
        ):
            detail = (
                f"{format_name(zone.zone)} has dnssec, but its records have keys, which signing would delete"
            )
            raise Problem("invalid", detail, "leave out either dnssec or the DNSKEY, CDS and CDNSKEY records")


def _count_names(state: State, desired: DesiredState) -> dict[Name, int]:
    """Return about how many names each zone of the file will have."""
    names = {zone.zone: {zone.zone, *(rrset.name for rrset in zone.rrsets)} for zone in desired.zones}
    for service in desired.services:
        names.get(service.zone, set()).add(service.fqdn)
    kept = (zone.zone for zone in desired.zones if not zone.rrsets and zone.zone in state.zones)
    return {apex: len(own) for apex, own in names.items()} | {
        apex: len(state.zones[apex].nodes) for apex in kept
    }


def _describe_other_signing(state: State, wanted: DesiredSigning) -> str:
    """Return how a signed zone differs from the file. A change needs the registrar, so no file makes one."""
    signing = state.signing.get(wanted.zone)
    if signing is None:
        return "is signed elsewhere"
    if signing.step in ("withdraw-ds", "unsign"):
        return "is being unsigned; a later apply signs it again unless you remove that key"
    if wanted.nsec3 and not signing.nsec3:
        return "is already signed without NSEC3"
    algorithm = BY_NUMBER[signing.keys[-1].algorithm].name
    # "dnssec = true" stands for the default algorithm, but asks for none.
    return f"is already signed with {algorithm}" if wanted.algorithm not in ("p256", algorithm) else ""
