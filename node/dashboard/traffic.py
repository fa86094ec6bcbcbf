"""The Traffic pages of the cluster, a zone and a service."""

from typing import Any

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Request
from node.api.http.names import named_zone
from node.api.http.problem_details import Problem
from node.api.http.query_params import read_name_pattern
from node.api.traffic import RANGES_S, Traffic, ask_nodes, visible_zones
from node.api.v1.services import find_service
from node.api.v1.stats import query_rows, top_rows
from node.api_types.stats import TopRow
from node.dashboard.layout import page, render_page
from node.stats.database import Topic
from node.stats.reader import TrafficQuestion
from node.util.shell import quote_word
from node.zone.name import Name, format_name

ROWS_SHOWN = 10
QUERIES_SHOWN = 12
_NAME_TABLES: dict[str, tuple[Topic, str]] = {"Top names": ("name", ""), "Top clients": ("client", "")}
_ZONE_TABLES: dict[str, tuple[Topic, str]] = _NAME_TABLES | {
    "Names that do not exist (NXDOMAIN)": ("name", "NXDOMAIN"),
    "Record types": ("type", ""),
}
_CLUSTER_TABLES: dict[str, tuple[Topic, str]] = _ZONE_TABLES | {"Top zones": ("zone", "")}


def read_range(request: Request, default: str = "1h") -> str:
    """Read ``?range=``, a key of ``RANGES_S``. Raises ``Problem``."""
    chosen = request.query.get("range", default)
    if chosen not in RANGES_S:
        raise Problem("bad_request", f"range={chosen[:40]} is none of {', '.join(RANGES_S)}")
    return chosen


def format_rate(rate: float | None) -> str:
    """Write queries per second: ``1,284`` or ``0.25``."""
    if rate is None:
        return "No data"
    return f"{rate:,.0f}" if rate >= 10 else f"{rate:.2g}"


def summarize(traffic: Traffic) -> dict[str, Any]:
    """Return the values for the macros of traffic_parts.html.j2."""
    rcodes = traffic.by_rcode()
    starts_s = traffic.question.starts_s
    series = {"All queries": traffic.rates()}
    if rcodes["NXDOMAIN"]:
        series["NXDOMAIN"] = traffic.rates("NXDOMAIN")
    return {
        "series": series,
        "step_s": starts_s.step,
        "end_ms": starts_s[-1] * 1000,
        "total": rcodes.total(),
        "rcodes": rcodes,
        "rate": format_rate(traffic.latest_rate()),
        "missing": traffic.missing,
    }


async def _show(
    context: ApiContext, request: Request, zone: Name | None, service: str = "", **values: Any
) -> Response:
    state = context.state()
    chosen = read_range(request)
    name = service or read_name_pattern(request).removesuffix(".")
    tables = _CLUSTER_TABLES if zone is None else _ZONE_TABLES
    if name:  # the clients of a name are kept only by zone
        tables = {"Top names": ("name", "")} if zone is None else _NAME_TABLES
    question = TrafficQuestion(
        context.cluster.now_ms() // 1000,
        span_s=RANGES_S[chosen],
        zones=visible_zones(state, zone),
        name=name,
        tops=tuple(tables.values()),
        limit=10 * ROWS_SHOWN,  # the tenth of the cluster need not be among the first ten of a node
        after={} if name else None,
    )
    traffic = await ask_nodes(context, question)
    tops: list[tuple[str, str, list[TopRow]]] = [
        (title, topic, top_rows(traffic, position, ROWS_SHOWN))
        for position, (title, (topic, _)) in enumerate(tables.items())
    ]
    if zone is None or name:
        tops.append(("Nodes", "node", [TopRow(*item) for item in traffic.by_node().most_common()]))
    if name and not set(name) & set("*?"):
        del tops[0]  # it would list the one name
    command = f"qdns stats --since {chosen}"
    if zone is not None:
        command += f" --zone {quote_word(format_name(zone))}"
    if name:
        command += f" --name {quote_word(name)}"
    return render_page(
        "traffic.html.j2",
        context,
        request,
        command=command,
        range=chosen,
        pattern=name,
        path=request.path,
        has_zones=bool(context.state().zones),
        traffic=summarize(traffic),
        tops=tops,
        recent=query_rows(traffic)[::-1][:QUERIES_SHOWN],
        **values,
    )


@page("/traffic", accepts_zone_scopes=True)
async def get_traffic(context: ApiContext, request: Request) -> Response:
    """Show the traffic of all zones that the client may see."""
    return await _show(context, request, None, part="traffic")


@page("/zones/{zone}/traffic", accepts_zone_scopes=True)
async def get_zone_traffic(context: ApiContext, request: Request) -> Response:
    """Show the traffic of a zone."""
    zone = named_zone(context.state(), request.values["zone"]).name
    return await _show(context, request, zone, part="zones", tab="traffic", zone_name=format_name(zone))


@page("/services/{fqdn}/traffic", accepts_zone_scopes=True)
async def get_service_traffic(context: ApiContext, request: Request) -> Response:
    """Show the traffic of a service."""
    service = find_service(context.state(), request.values["fqdn"]).service
    fqdn = format_name(service.fqdn)
    return await _show(context, request, service.zone, fqdn, part="services", tab="traffic", fqdn=fqdn)
