"""/v1/records: change records in all zones at once."""

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Reply, Request, json_response
from node.api.http.names import named_zone, read_pattern, read_rdatas, read_type
from node.api.http.problem_details import Problem, invalid_body
from node.api.http.request_body import read_model
from node.api.http.routes import Route
from node.api.v1.bulk import propose_plan, try_plan
from node.api.v1.models import RecordsBody
from node.api_types.plans import AppliedPlan, TriedPlan
from node.health.service import canonical_address
from node.state.changes.plan import Plan, TooManyDifferences
from node.state.changes.record_changes import RecordSelection, plan_change
from node.state.state import State
from node.util.cancellation import raise_if_cancelled
from node.zone.name import ROOT
from node.zone.rrset import AAAA, TEXT_TYPES, A


@Route(
    "POST",
    "/v1/records/plan",
    "read",
    RecordsBody,
    returns=TriedPlan,
    makes_entry=False,
    accepts_zone_scopes=True,
)
def post_records_plan(context: ApiContext, request: Request) -> Response:
    """Show what a change of many records would do."""
    state = context.state()
    plan = plan_records(state, read_model(RecordsBody, request))
    return json_response(try_plan(plan, state, request, context), state.index)


@Route(
    "POST",
    "/v1/records/apply",
    "records:write",
    RecordsBody,
    returns=AppliedPlan,
    accepts_zone_scopes=True,
)
def post_records_apply(context: ApiContext, request: Request) -> Reply:
    """Change up to 10,000 RRsets at once."""
    body = read_model(RecordsBody, request)
    state = context.state()
    return propose_plan(plan_records(state, body), body.plan, state, request.identity)


def plan_records(state: State, body: RecordsBody) -> Plan:
    """Plan the change. Raises ``Problem``."""
    try:
        zone = named_zone(state, body.zone).name if body.zone else None
        type_ = read_type(body.type) if body.type else _type_of(body.data)
        # Without an origin, names need their final dot. Texts would need quotes, unlike those of ``record set``.
        origin = ROOT if type_ in TEXT_TYPES else zone
        old, new = (
            read_rdatas(type_, [text], origin, f"/{key}")[0] if type_ and text else None
            for key, text in (("data", body.data), ("new_data", body.new_data))
        )
        pattern = read_pattern(body.name)
        # With empty variables, "$HOST.$ZONE" is a dot. It must not become the empty pattern, which matches all names.
        selection = RecordSelection(zone, pattern.removesuffix(".") or pattern, type_, old)
        return plan_change(state, selection, new, body.new_ttl, raise_if_cancelled)
    except TooManyDifferences as error:
        raise Problem("too_large", str(error), "select fewer records: add a zone or a name") from None


def _type_of(data: str) -> int | None:
    """Return the type of records with an address. Raises ``Problem`` for other data."""
    if not data:
        return None
    try:
        return AAAA if ":" in canonical_address(data) else A
    except ValueError:
        raise invalid_body([("/type", "enter the type of the data, such as CNAME")]) from None
