"""/v1/stats: the traffic of all nodes, added up."""

from typing import cast

import msgspec
from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http import names
from node.api.http.http_types import Parameter, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.query_params import read_count, read_limit, read_name_pattern
from node.api.http.routes import LIMIT, Route, name_parameter
from node.api.traffic import NODE_PATH, Traffic, ask_nodes, read_own_report, visible_zones
from node.api_types.stats import QueryRow, RecentQueries, Statistics, TopRow
from node.api_types.times import format_time
from node.stats.database import Topic
from node.stats.reader import TrafficQuestion
from node.stats.samples import DAY_S, RCODES
from node.util.text import is_whole_number
from node.zone.rrset import type_to_text

GROUPS = ("name", "zone", "client", "class", "type", "rcode", "node")
_FILTERS = (
    Parameter("zone", {"type": "string"}, "only queries in this zone"),
    name_parameter("queries"),
    Parameter("rcode", {"enum": list(RCODES)}, "only responses with this code"),
    LIMIT,
)


def _read_filters(context: ApiContext, request: Request) -> TrafficQuestion:
    state = context.state()
    zone_text = request.query.get("zone")
    zone = None if zone_text is None else names.named_zone(state, zone_text).name
    return TrafficQuestion(
        context.cluster.now_ms() // 1000,
        zones=visible_zones(state, zone),
        name=read_name_pattern(request).removesuffix("."),
        rcode=request.query.get("rcode", ""),
    )


def top_rows(traffic: Traffic, position: int, limit: int) -> list[TopRow]:
    """Return the most frequent keys for one of the question's ``tops``."""
    is_type = traffic.question.tops[position][0] == "type"
    return [
        TopRow(type_to_text(int(key)) if is_type else key, queries)
        for key, queries in traffic.top(position).most_common(limit)
    ]


@Route(
    "GET",
    "/v1/stats",
    "read",
    returns=Statistics,
    query=(
        Parameter("by", {"enum": list(GROUPS)}, "what to group the queries by; default: name"),
        Parameter("since_s", {"type": "integer", "minimum": 1, "maximum": 30 * DAY_S}, "period; default: 3600"),
        *_FILTERS,
    ),
    accepts_zone_scopes=True,
)
async def get_stats(context: ApiContext, request: Request) -> Response:
    """Show the query rate and the most frequent names, zones or clients."""
    group = request.query.get("by", "name")
    limit = read_limit(request, 20)
    question = _read_filters(context, request)
    if question.name and group in ("zone", "class", "type"):
        raise Problem("bad_request", f"queries of a name cannot be grouped by {group}", "group them by client")
    if question.name and group == "client" and question.zones is None:
        raise Problem(
            "bad_request", "grouping the queries of a name by client requires its zone", "name the zone too"
        )
    tops = () if group in ("rcode", "node") else ((cast("Topic", group), question.rcode),)
    span_s = read_count(request, "since_s", 3_600)
    traffic = await ask_nodes(context, msgspec.structs.replace(question, span_s=span_s, tops=tops))
    if tops:
        items = top_rows(traffic, 0, limit)
    else:
        totals = traffic.by_node() if group == "node" else traffic.by_rcode()
        items = [TopRow(key, queries) for key, queries in totals.most_common(limit)]
    starts_s = traffic.question.starts_s
    statistics = Statistics(
        since=format_time(starts_s.start * 1000),
        queries=traffic.by_rcode().total(),
        items=items,
        is_estimate=bool(question.name) or group not in ("zone", "rcode", "node"),
        step_s=starts_s.step,
        rates=traffic.rates(),
        missing=traffic.missing,
    )
    return json_response(statistics, context.state().index)


def query_rows(traffic: Traffic) -> list[QueryRow]:
    """Return the samples of all nodes, oldest first."""
    rows = [
        QueryRow(
            time=format_time(int(sample.time_s * 1000)),
            node=report.name,
            name=sample.name,
            type=type_to_text(sample.type),
            rcode=sample.rcode,
            client=sample.network,
            class_name=sample.client_class,
            protocol=sample.protocol,
            weight=sample.weight,
        )
        for report in traffic.reports
        for sample in report.samples
    ]
    return sorted(rows, key=lambda row: row.time or "")


@Route(
    "GET",
    "/v1/stats/recent",
    "read",
    returns=RecentQueries,
    query=(*_FILTERS, Parameter("after", {"type": "string"}, "the value of `next` from the previous response")),
    accepts_zone_scopes=True,
)
async def get_recent_queries(context: ApiContext, request: Request) -> Response:
    """Show the latest sampled queries."""
    after = {}
    for position in request.query.get("after", "").split():
        node, _, number = position.rpartition(":")
        if not is_whole_number(number):
            raise Problem("bad_request", "after is not a value of next from an earlier response")
        after[node] = int(number)
    limit = read_limit(request)
    traffic = await ask_nodes(
        context, msgspec.structs.replace(_read_filters(context, request), after=after, limit=limit)
    )
    rows = query_rows(traffic)
    has_gap = any(report.skipped_samples for report in traffic.reports) or (bool(after) and len(rows) > limit)
    after = after | {report.name: report.last_sample for report in traffic.reports if not report.error}
    next_text = " ".join(f"{node}:{number}" for node, number in after.items())
    return json_response(
        RecentQueries(rows[-limit:], next_text, has_gap, traffic.missing), context.state().index
    )


@Route("GET", NODE_PATH, "read", documented=False, answers_early=True)
async def get_own_report(context: ApiContext, request: Request) -> Response:
    """Answer another node's question about the traffic of this one."""
    try:
        question = msgspec.json.decode(request.query.get("question", ""), type=TrafficQuestion)
    except msgspec.DecodeError as error:
        raise Problem("bad_request", f"the question is invalid: {error}", "read /v1/stats") from None
    report = await read_own_report(context, question)
    return Response(msgspec.json.encode(report), media_type="application/json")
