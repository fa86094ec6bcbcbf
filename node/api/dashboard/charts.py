"""Uptime, timelines and SVG charts."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain

from node.api.v1.rows import DAY_MS
from node.state.state import EndpointState, Event, State, events_since_ms, newest_events
from node.zone.name import Name, to_text

WIDTH, HEIGHT = 640, 160
LEFT, RIGHT, TOP, BOTTOM = 64, 8, 8, 24
_STEPS = (1, 2, 5)
_GRID_LINES = 4
_AXIS_UNIT_CHARACTERS_MAX = 3
"""Longer units do not fit beside the numbers of the axis."""


@dataclass(frozen=True, slots=True)
class Line:
    """One node's line."""

    node: str
    number: int
    """Position among the nodes, from 0; selects the color."""
    path: str
    """SVG path data; empty without values."""
    text: str
    """Description in words."""


@dataclass(frozen=True, slots=True)
class Chart:
    """Lines, and the labels of both axes with their positions."""

    lines: tuple[Line, ...]
    rows: tuple[tuple[float, str], ...]
    columns: tuple[tuple[float, str], ...]


def chart(series: Mapping[str, Sequence[int | None]], step_s: int, unit_word: str = "ms") -> Chart:
    """Return a chart of values by node, oldest first, one every ``step_s`` seconds."""
    highest = max((value for value in chain.from_iterable(series.values()) if value is not None), default=0)
    unit = _unit(highest)
    top = unit * _GRID_LINES
    count = max((len(values) for values in series.values()), default=1)
    axis = f" {unit_word}" if len(unit_word) <= _AXIS_UNIT_CHARACTERS_MAX else ""
    rows = tuple((_y(line * unit, top), f"{line * unit}{axis}") for line in range(_GRID_LINES + 1))
    return Chart(
        tuple(
            Line(node, number, _path(values, top), _text(values, unit_word))
            for number, (node, values) in enumerate(series.items())
        ),
        rows,
        tuple((_x(position, count), label) for position, label in _columns(count, step_s)),
    )


def _unit(highest: int) -> int:
    """Return the smallest round distance of grid lines that fits the highest value."""
    power = 1
    while True:
        for step in _STEPS:
            if step * power * _GRID_LINES >= highest:
                return step * power
        power *= 10


def _columns(count: int, step_s: int) -> list[tuple[int, str]]:
    """Return positions on the time axis, with labels."""
    columns = []
    for quarter in range(5):
        position = round((count - 1) * quarter / 4)
        back_s = (count - 1 - position) * step_s
        if not back_s:
            label = "now"
        elif back_s < 7200:
            label = f"-{round(back_s / 60)} min"
        else:
            label = f"-{back_s // 3600} h"
        columns.append((position, label))
    return columns


def _path(values: Sequence[int | None], top: int) -> str:
    """Return the path; a single value between gaps becomes a short dash."""
    parts, is_drawn = [], False
    for position, value in enumerate(values):
        if value is None:
            is_drawn = False
            continue
        x, y = _x(position, len(values)), _y(value, top)
        parts.append(f"L{x:.1f} {y:.1f}" if is_drawn else f"M{x:.1f} {y:.1f}h1")
        is_drawn = True
    return "".join(parts)


def _text(values: Sequence[int | None], unit_word: str) -> str:
    measured = [value for value in values if value is not None]
    if not measured:
        return "nothing measured"
    if min(measured) == max(measured):
        return f"{measured[-1]} {unit_word} throughout"
    return f"{measured[-1]} {unit_word} at last, {min(measured)} to {max(measured)} {unit_word}"


def _x(position: int, count: int) -> float:
    return round(LEFT + (WIDTH - LEFT - RIGHT) * position / max(1, count - 1), 1)


def _y(value: int, top: int) -> float:
    return round(HEIGHT - BOTTOM - (HEIGHT - TOP - BOTTOM) * value / top, 1)


SPANS_MS = {"24 h": DAY_MS, "7 d": 7 * DAY_MS, "30 d": 30 * DAY_MS}


@dataclass(frozen=True, slots=True)
class Uptime:
    """Share of time in which an endpoint was up."""

    percent: float | None
    """None without a verdict in that time."""
    known_ms: int
    """Part of the span with a known verdict."""


def uptime(
    state: State, fqdn: Name, addressed_endpoint: tuple[str, EndpointState], now_ms: int, span_ms: int
) -> Uptime:
    """Return the uptime of an endpoint in the span before now, from the events in the State."""
    address, endpoint = addressed_endpoint
    oldest_ms = events_since_ms(state)
    begins_ms = max(now_ms - span_ms, now_ms if oldest_ms is None else oldest_ms)
    # Go back from now: each event ends a period with ``verdict``, and tells the verdict before it.
    up_ms, decided_ms, until_ms, verdict = 0, 0, now_ms, str(endpoint.verdict)
    for event in _changes(state, to_text(fqdn), address):
        # The clocks of nodes differ, so a time is clamped to keep the periods in order.
        at_ms = min(max(event.at_ms, begins_ms), until_ms)
        up_ms += (until_ms - at_ms) * (verdict == "up")
        decided_ms += (until_ms - at_ms) * (verdict != "undecided")
        until_ms, verdict = at_ms, event.data["before"]
        if event.at_ms <= begins_ms:
            break
    up_ms += (until_ms - begins_ms) * (verdict == "up")
    decided_ms += (until_ms - begins_ms) * (verdict != "undecided")
    return Uptime(100 * up_ms / decided_ms if decided_ms > 0 else None, max(0, decided_ms))


def _changes(state: State, service: str, address: str) -> Iterable[Event]:
    """Yield an endpoint's changes of verdict, newest first."""
    for event in newest_events(state):
        if (
            event.kind == "verdict.changed"
            and event.data["service"] == service
            and event.data["endpoint"] == address
        ):
            yield event


TIMELINE_MINUTES = 60
MINUTE_MS = 60_000
_WORST = {"down": 2, "up": 1, "undecided": 0}


def verdict_timelines(state: State, now_ms: int, fqdns: Iterable[Name]) -> dict[tuple[Name, str], list[str]]:
    """Return the worst verdict of each minute of the last hour, oldest first, for each endpoint of some services."""
    changes = _recent_changes(state, now_ms - TIMELINE_MINUTES * MINUTE_MS)
    timelines = {}
    for fqdn in fqdns:
        if fqdn not in state.services:
            continue
        for address, endpoint in state.services[fqdn].endpoints:
            timelines[fqdn, address] = _timeline(changes.get((to_text(fqdn), address), []), endpoint, now_ms)
    return timelines


def _recent_changes(state: State, since_ms: int) -> dict[tuple[str, str], list[Event]]:
    """Return the changes of verdicts since a time, newest first, by service and endpoint."""
    changes: dict[tuple[str, str], list[Event]] = defaultdict(list)
    for event in newest_events(state):
        if event.at_ms < since_ms:
            break
        if event.kind == "verdict.changed":
            changes[event.data["service"], event.data["endpoint"]].append(event)
    return changes


def _timeline(changes: list[Event], endpoint: EndpointState, now_ms: int) -> list[str]:
    """Go back from now, from one change of the verdict to the one before."""
    cells: list[str] = []
    verdict: str = endpoint.verdict
    remaining = list(reversed(changes))
    for cell in range(TIMELINE_MINUTES):
        begins_ms = now_ms - (cell + 1) * MINUTE_MS
        worst = verdict
        while remaining and remaining[-1].at_ms >= begins_ms:
            verdict = remaining.pop().data["before"]
            worst = max(worst, verdict, key=lambda word: _WORST.get(word, 0))
        cells.append(worst)
    return cells[::-1]
