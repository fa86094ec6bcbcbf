"""/v1/records: change records in all zones at once."""

from ipaddress import ip_address

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Identity, Reply, Request, json_response
from node.api.http.names import read_pattern, read_rdatas, read_type
from node.api.http.problem_details import Problem, invalid_body
from node.api.http.request_body import read_model
from node.api.http.routes import Route
from node.api.v1.bulk import propose_plan, try_plan
from node.api.v1.models import RecordsBody
from node.api.v1.search import SearchQuery
from node.api.v1.selectors import SPLIT_HINT, select_zones
from node.api_types.plans import AppliedPlan, TriedPlan
from node.health.service import canonical_address
from node.state.apply.zone_import import IMPORTS_MAX
from node.state.changes.left_matches import HasOldAddress
from node.state.changes.plan import Plan, TooManyDifferences
from node.state.changes.record_changes import plan_change
from node.state.changes.record_selection import DataChange, RecordSelection
from node.state.model.token_scopes import Need, allows
from node.state.state import State
from node.util.cancellation import raise_if_cancelled
from node.zone.name import ROOT, Name
from node.zone.rrset import AAAA, TEXT_TYPES, A, RRset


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
    plan = plan_records(state, read_model(RecordsBody, request), request.identity)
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
    return propose_plan(plan_records(state, body, request.identity), body.plan, state, request.identity)


def plan_records(state: State, body: RecordsBody, identity: Identity | None = None) -> Plan:
    """Plan the change. Raises ``Problem``.

    In a zone that only a pattern selects, records that ``identity`` may not change are listed, and stay.
    """
    selectors = [*body.zones, body.zone] if body.zone else body.zones
    zones = select_zones(state, selectors)
    type_ = read_type(body.type) if body.type else _type_of(body.data)
    if body.word and type_ not in TEXT_TYPES:
        raise invalid_body([("/word", "only TXT records have words")])

    def data_in(apex: Name) -> DataChange:
        if body.word:
            return DataChange(body.data.encode(), body.new_data.encode(), is_word=True)
        old, new = (
            read_rdatas(type_, [text], apex, f"/{key}")[0] if type_ and text else None
            for key, text in (("data", body.data), ("new_data", body.new_data))
        )
        return DataChange(old, new)

    def why_skipped(apex: Name, rrset: RRset) -> str | None:
        # Without any right to write records, all would be skipped, and "no changes" would pass for success.
        if identity is None or not identity.has_scope("records:write"):
            return None
        need = Need("records:write", apex, rrset.name, rrset.type)
        if zones.get(apex, True) or allows(identity.scopes, need):
            return None
        return f"you lack the scope {need}"

    selection = RecordSelection(zones or None, read_pattern(body.name), type_)
    has_old_address = _search_address(data_in(ROOT)) if type_ in (A, AAAA) else None
    try:
        plan = plan_change(
            state, selection, data_in, body.new_ttl, raise_if_cancelled, why_skipped, has_old_address
        )
    except TooManyDifferences as error:
        raise Problem("too_large", str(error), "select fewer records: add a zone or a name") from None
    if len(plan.steps) > IMPORTS_MAX:  # each zone of a large change is staged like an import
        raise Problem(
            "too_large",
            f"at most {IMPORTS_MAX:,} zones can change at once, not {len(plan.steps):,}",
            SPLIT_HINT,
        )
    return plan


def _search_address(data: DataChange) -> HasOldAddress | None:
    """Return the test by which ``qdns find`` finds the replaced address; None if only a TTL changes."""
    if data.old is None or data.new is None:
        return None
    old = SearchQuery(str(ip_address(data.old)))
    new = SearchQuery(str(ip_address(data.new)))
    return lambda rrset, rdata: old.has_address(rrset, rdata) and not new.has_address(rrset, rdata)


def _type_of(data: str) -> int | None:
    """Return the type of records with an address. Raises ``Problem`` for other data."""
    if not data:
        return None
    try:
        return AAAA if ":" in canonical_address(data) else A
    except ValueError:
        raise invalid_body([("/type", "enter the type of the data, such as CNAME")]) from None
