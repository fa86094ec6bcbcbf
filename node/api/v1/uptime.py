"""/v1/uptime."""

import msgspec
from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Compute, Parameter, Reply, Request, json_response
from node.api.http.names import read_name
from node.api.http.problem_details import Problem
from node.api.http.query_params import page_of_names, read_count, read_limit, read_period
from node.api.http.routes import LIMIT, Route
from node.api.uptime import NODE_PATH, ask_voters, build_rows, format_day, report_own_days
from node.api.v1.event_filters import read_zone
from node.api_types.times import DAY_MS
from node.api_types.uptime import UptimePage
from node.probe.history import DAYS
from node.state.publishers import find_publisher, iter_publishers
from node.state.state import State
from node.zone.name import Name, format_name, from_text, sort_key
from node.zone.zone import sort_names

DEFAULT_DAYS = 30
_DAY_OR_TIME = {"type": "string", "examples": ["2026-11-01"]}


@Route(
    "GET",
    "/v1/uptime",
    "read",
    returns=UptimePage,
    query=(
        Parameter("name", {"type": "string", "examples": ["www.example.org"]}, "only this service or ALIAS"),
        Parameter("zone", {"type": "string", "examples": ["example.org"]}, "only the names of this zone"),
        Parameter(
            "since",
            _DAY_OR_TIME,
            f"the first day, or a time in it; by default, the report has {DEFAULT_DAYS} days",
        ),
        Parameter(
            "until", _DAY_OR_TIME, "the last day, or the time at which the period ends; by default today"
        ),
        LIMIT,
        Parameter("after", {"type": "string"}, "the value of `next` from the previous page"),
    ),
    accepts_zone_scopes=True,
)
def get_uptime(context: ApiContext, request: Request) -> Reply:
    """Report the uptime of services and ALIAS records, for whole UTC days among the last 90."""
    state = context.state()
    days = read_days(request, context.cluster.now_ms())
    names, cursor = page_of_names(select_names(state, request), request, read_limit(request))

    async def respond() -> Compute:
        peers = await ask_voters(context, state, names, days)

        def show() -> Response:
            rows = build_rows(context, state, names, days, peers)
            page = UptimePage(rows, cursor, format_day(days[0]), format_day(days[-1]), peers.missing)
            return json_response(page, state.index)

        return Compute(show)

    return respond()


def read_days(request: Request, now_ms: int) -> range:
    """Return the days since 1970 UTC that ``since`` and ``until`` touch, and that are kept. Raises ``Problem``."""
    since_ms, until_ms = read_period(request, is_date_whole=True)
    today = now_ms // DAY_MS
    oldest = today - DAYS.slots + 1
    # A period that ends at midnight has nothing of the day that begins then.
    last = min(today, (max(until_ms, since_ms + 1) - 1) // DAY_MS)
    first = since_ms // DAY_MS if request.query.get("since") else last - DEFAULT_DAYS + 1
    if last < oldest or first > today:
        kept = f"{format_day(oldest)} to {format_day(today)}"
        raise Problem(
            "bad_request",
            f"the period is outside of the {DAYS.slots} days of uptime",
            f"ask for days from {kept}",
        )
    return range(max(first, oldest), last + 1)


def select_names(state: State, request: Request) -> list[Name]:
    """Return the services and ALIAS records that ``name`` and ``zone`` select. Raises ``Problem``."""
    zone = read_zone(state, request)
    apex = None if zone is None else from_text(zone)
    if "name" not in request.query:
        return [fqdn for fqdn, publisher in iter_publishers(state) if apex in (None, publisher.zone)]

    fqdn = read_name(request.query["name"])
    publisher = find_publisher(state, fqdn)
    if publisher is None:
        raise Problem("not_found", f"there is no service or ALIAS {format_name(fqdn)}", "qdns service uptime")
    return [fqdn] if apex in (None, publisher.zone) else []


@Route("GET", NODE_PATH, "read", documented=False)
def get_own_days(context: ApiContext, request: Request) -> Response:
    """Answer another node's question about the names from ``first`` to ``last``."""
    first_day = read_count(request, "first_day", 0)
    last_day = read_count(request, "last_day", first_day, first_day, first_day + DAYS.slots - 1)
    first = sort_key(read_name(request.query.get("first", ".")))
    last = sort_key(read_name(request.query.get("last", ".")))
    apex = read_name(request.query["zone"]) if "zone" in request.query else None
    names = sort_names(
        fqdn
        for fqdn, publisher in iter_publishers(context.state())
        if apex in (None, publisher.zone) and first <= sort_key(fqdn) <= last
    )
    report = report_own_days(context, names, range(first_day, last_day + 1))
    return Response(msgspec.json.encode(report), media_type="application/json")
