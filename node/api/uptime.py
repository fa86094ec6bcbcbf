"""Asks all voters for their history of uptime, and takes each day of a name from the one that watched it longest.

So a node that was down or replaced leaves no gap, and time in which no node ran is unknown.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, timedelta
from typing import Annotated
from urllib.parse import urlencode

import msgspec

from node.api.context import ApiContext
from node.api_types.stats import MissingNode
from node.api_types.uptime import UptimeRow
from node.cluster.peers import ROW_BYTES_MAX
from node.probe.history import DAYS, DaySeconds, has_uptime
from node.state.name_health import has_check
from node.state.publishers import get_publisher
from node.state.state import State, ZoneView
from node.state.zone_lifetimes import zone_lifetime
from node.util.cancellation import until_cancelled
from node.zone.name import Name, format_name

NODE_PATH = "/v1/uptime/node"
_NAMES_MAX = 1000
"""Names in one answer to another node, which waits only for two seconds."""
_BYTES_MAX = ROW_BYTES_MAX - 16_384
"""This leaves room for the name that crosses the limit."""

_Seconds = Annotated[int, msgspec.Meta(ge=0)]


class NodeUptime(msgspec.Struct):
    """What one node has seen of some names. The ALIAS records of a service mostly share one of the ``series``."""

    name: str
    series: list[tuple[tuple[_Seconds, _Seconds, _Seconds], ...]]
    """Each has the ``DaySeconds`` of all days that were asked for."""
    names: dict[str, int]
    """The position in ``series`` of each name."""
    next: str = ""
    """The first name that did not fit."""


@dataclass(slots=True)
class PeerHistories:
    """The days that the other voters have seen, by name, and the voters that did not answer."""

    series: dict[str, list[Sequence[DaySeconds]]] = field(default_factory=dict)
    missing: list[MissingNode] = field(default_factory=list)


def format_day(day: int) -> str:
    """Return a day since 1970 as a date."""
    return (date(1970, 1, 1) + timedelta(days=day)).isoformat()


def report_own_days(context: ApiContext, names: Iterable[Name], days: range) -> NodeUptime:
    """Return the days of as many of these names as fit into an answer to another node."""
    positions: dict[tuple[DaySeconds, ...], int] = {}
    listed: dict[str, int] = {}
    size = 0
    for fqdn in until_cancelled(names):
        name = format_name(fqdn)
        if size > _BYTES_MAX or len(listed) == _NAMES_MAX:
            return NodeUptime(context.node, list(positions), listed, next=name)
        series = context.prober.history.read_days(fqdn, days)
        if series not in positions:
            positions[series] = len(positions)
            size += len(msgspec.json.encode(series)) + 1
        listed[name] = positions[series]
        size += len(msgspec.json.encode({name: listed[name]}))
    return NodeUptime(context.node, list(positions), listed)


async def ask_voters(context: ApiContext, state: State, names: Sequence[Name], days: range) -> PeerHistories:
    """Return what the other voters have seen of these names, which are in canonical order."""
    histories = PeerHistories()
    if not names:
        return histories

    query = {
        "first_day": days[0],
        "last_day": days[-1],
        "first": format_name(names[0]),
        "last": format_name(names[-1]),
    }
    zones = {get_publisher(state, fqdn).zone for fqdn in names}
    if len(zones) == 1:
        query["zone"] = format_name(zones.pop())
    voters = sorted(set(state.voter_names) - {context.node})
    errors = await asyncio.gather(*(_ask_voter(context, voter, query, days, histories) for voter in voters))
    # The reasons name internal addresses.
    histories.missing += (
        MissingNode(voter, "it did not report" if context.has_zone_view else error)
        for voter, error in zip(voters, errors, strict=True)
        if error
    )
    return histories


async def _ask_voter(
    context: ApiContext, voter: str, query: Mapping[str, object], days: range, histories: PeerHistories
) -> str:
    """Add all parts of a voter's answer to ``histories``. Return why some are missing, or an empty text."""
    asked = set()
    while query["first"] not in asked:
        asked.add(query["first"])
        answer = await context.peers.ask_node(voter, f"{NODE_PATH}?{urlencode(query)}")
        if answer.row is None:
            return answer.error
        report = _read_report(answer.row, days)
        if report is None:
            break
        for name, position in report.names.items():
            histories.series.setdefault(name, []).append(report.series[position])
        if not report.next:
            return ""
        query = {**query, "first": report.next}
    return "its answer cannot be read; it may run another version"


def _read_report(row: Mapping[str, object], days: range) -> NodeUptime | None:
    try:
        report = msgspec.convert(row, NodeUptime)
    except msgspec.ValidationError:
        return None
    has_all_days = all(len(series) == len(days) for series in report.series)
    has_all_series = all(0 <= position < len(report.series) for position in report.names.values())
    return report if has_all_days and has_all_series else None


def build_rows(
    context: ApiContext, state: State, names: Iterable[Name], days: range, peers: PeerHistories
) -> list[UptimeRow]:
    """Return the uptime of these names from the history of this node and from those of the others."""
    now_s = context.cluster.now_ms() // 1000
    length_s = min(now_s, days.stop * DAYS.step_s) - days.start * DAYS.step_s
    rows = []
    for fqdn in until_cancelled(names):
        name = format_name(fqdn)
        publisher = get_publisher(state, fqdn)
        zone = publisher.zone
        all_series = {context.prober.history.read_days(fqdn, days), *map(tuple, peers.series.get(name, ()))}
        best = [max(views, key=_rank_day) for views in zip(*all_series, strict=True)]
        if isinstance(state, ZoneView):  # an earlier zone of this name may have belonged to another client
            created_day = zone_lifetime(state, zone).created_ms // 1000 // DAYS.step_s
            best = best[max(0, created_day - days.start) :]
        served_s, down_s, maintenance_s = map(sum, zip((0, 0, 0), *best, strict=True))
        unknown_s = max(0, length_s - served_s - down_s - maintenance_s)
        percent = _percent(served_s, down_s, is_checked=has_check(state, publisher))
        rows.append(UptimeRow(name, format_name(zone), percent, served_s, down_s, maintenance_s, unknown_s))
    return rows


def _rank_day(seconds: DaySeconds) -> tuple[int, int, int]:
    """Of nodes that watched equally long, the one with the worse result counts, whichever node is asked."""
    _, down_s, maintenance_s = seconds
    return sum(seconds), down_s, maintenance_s


def _percent(served_s: int, down_s: int, *, is_checked: bool) -> float | None:
    """It is rounded down to three decimals, so that only a time without outages has 100%."""
    if not has_uptime(served_s, down_s, is_checked=is_checked):
        return None
    return 100_000 * served_s // (served_s + down_s) / 1000
