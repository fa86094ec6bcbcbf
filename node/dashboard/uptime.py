"""The uptime report of services and ALIAS records, and its download."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from urllib.parse import urlencode

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Compute, Download, Reply, Request
from node.api.http.problem_details import Problem
from node.api.http.query_params import read_count
from node.api.uptime import PeerHistories, ask_voters, build_rows, format_day
from node.api.v1.uptime import read_days, select_names
from node.api_types.times import DAY_MS
from node.dashboard.layout import page, render_page
from node.probe.history import DAYS
from node.state.state import State
from node.util.csv_text import csv_line
from node.util.text import format_duration, has_any
from node.zone.name import Name, format_name, search_spellings
from node.zone.zone import sort_names

PAGE_SIZE = 50
_CSV_TITLES = ("name", "uptime", "served", "down", "maintenance", "unknown", "zone", "first_day", "last_day")
"""Those of ``qdns service uptime -o csv``."""


@page("/uptime", accepts_zone_scopes=True)
def get_report(context: ApiContext, request: Request) -> Reply:
    """Show a page of the names that match a filter, with their uptime on the chosen days."""
    state = context.state()
    today = context.cluster.now_ms() // DAY_MS
    render = partial(
        render_page,
        "uptime.html.j2",
        context,
        request,
        part="services",
        oldest_day=format_day(today - DAYS.slots + 1),
        today=format_day(today),
    )
    try:
        days = read_days(request, context.cluster.now_ms())
    except Problem as problem:  # the form stays, so that the dates can be corrected
        typed = {key: request.query.get(key, "") for key in ("since", "until")}
        return render(command="qdns service uptime", period=typed, error=problem)

    names = _find_names(state, request)
    number = max(1, min(read_count(request, "page", 1), -(-len(names) // PAGE_SIZE)))
    shown = names[(number - 1) * PAGE_SIZE : number * PAGE_SIZE]
    period = {"since": format_day(days[0]), "until": format_day(days[-1])}
    filters = {key: request.query[key] for key in ("q", "zone") if request.query.get(key)} | period

    def show(peers: PeerHistories) -> Response:
        rows = build_rows(context, state, shown, days, peers)
        return render(
            error=None,
            command=f"qdns service uptime --since {period['since']} --until {period['until']}",
            rows=[(row, fqdn in state.services) for row, fqdn in zip(rows, shown, strict=True)],
            missing=peers.missing,
            total=len(names),
            number=number,
            size=PAGE_SIZE,
            period=period,
            filters=urlencode(filters),
            duration=format_duration,
        )

    async def respond() -> Compute:
        peers = await ask_voters(context, state, shown, days)
        return Compute(lambda: show(peers))

    return respond()


@page("/uptime.csv", accepts_zone_scopes=True)
def get_csv(context: ApiContext, request: Request) -> Reply:
    """Download the report with all its names."""
    state = context.state()
    days = read_days(request, context.cluster.now_ms())
    names = _find_names(state, request)
    first_day = format_day(days[0])
    last_day = format_day(days[-1])

    def iter_lines(peers: PeerHistories) -> Iterator[bytes]:
        lines = [csv_line(_CSV_TITLES)]
        for row in build_rows(context, state, names, days, peers):
            seconds = (row.served_s, row.down_s, row.maintenance_s, row.unknown_s)
            lines.append(csv_line((row.name, row.uptime, *seconds, row.zone, first_day, last_day)))
        yield "".join(f"{line}\n" for line in lines).encode()

    async def respond() -> Download:
        peers = await ask_voters(context, state, names, days)
        file_name = f"uptime-{first_day}-{last_day}.csv"
        return Download(lambda: iter_lines(peers), "text/csv; charset=utf-8", file_name, state.index)

    return respond()


def _find_names(state: State, request: Request) -> list[Name]:
    """Return the names that have all words of the filter, in canonical order. Raises ``Problem``."""
    filled = {key: value for key, value in request.query.items() if value}
    words = {search_spellings(word) for word in request.query.get("q", "").split()}
    names = select_names(state, replace(request, query=filled))
    return list(sort_names(fqdn for fqdn in names if all(has_any(format_name(fqdn), word) for word in words)))
