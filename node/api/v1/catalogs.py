"""/v1/catalogs, /v1/secondaries."""

from collections.abc import Iterator, Sequence

import msgspec
from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Parameter, Request, json_response
from node.api.http.names import named_zone
from node.api.http.query_params import list_response, page_of_names, read_limit
from node.api.http.routes import Route
from node.api.v1.kinds import Status, add_routes
from node.api_types.field_types import Row
from node.api_types.secondaries import CatalogStatus, SecondaryLag
from node.state.apply.catalogs import CATALOG, members_of
from node.state.state import State
from node.zone.name import Name, format_name


def _iter_statuses(_context: ApiContext, state: State, keys: Sequence[Name]) -> Iterator[CatalogStatus]:
    """Yield the members and the serial of each catalog."""
    for name in keys:
        members = sorted(map(format_name, members_of(state, name)))
        yield CatalogStatus(members, state.zones[name].serial)


CATALOGS = add_routes(CATALOG, status=Status(CatalogStatus, _iter_statuses))


@Route(
    "GET",
    "/v1/secondaries",
    "read",
    returns=list[SecondaryLag],
    query=(Parameter("zone", {"type": "string"}, "only this zone"),),
)
async def list_secondaries(context: ApiContext, request: Request) -> Response:
    """Ask the secondaries for their serials; limit counts zones."""
    return json_response(list_response(request, *await survey_page(context, request)), context.state().index)


async def survey_page(context: ApiContext, request: Request) -> tuple[list[Row], str | None]:
    """Return the secondaries of some zones, and where the next page starts. Raises ``Problem``."""
    state = context.state()
    zone_name = request.query.get("zone")
    zones = [named_zone(state, zone_name).name] if zone_name else state.zones
    names, after = page_of_names(zones, request, read_limit(request, 100))
    lags_by_zone = await context.dns.monitor.survey(names)
    if len(lags_by_zone) < len(names):
        _, after = page_of_names(names, request, len(lags_by_zone))
    rows: list[Row] = []
    for lags in lags_by_zone.values():
        rows += map(msgspec.structs.asdict, lags)
    return rows, after
