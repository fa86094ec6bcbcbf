"""The geometry of line charts and uptime bars; ``components.html.j2`` draws them."""

import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import groupby, zip_longest

Values = Sequence[float | None]

_WIDTH = 1000
_HEIGHT = 100
_STEPS_MIN = 4
_TIME_TICKS_MAX = 7
_TICK_DISTANCES_S = (10, 60, 120, 300, 600, 1800, 3600, 7200, 14_400, 43_200, 86_400, 432_000, 1_296_000)
_BAR_KINDS = ("partial", "up", "some", "down", "maintenance")


@dataclass(frozen=True, slots=True)
class ChartLine:
    """One series, as SVG path data and in words."""

    name: str
    path: str
    area: str
    summary: str


@dataclass(frozen=True, slots=True)
class LineChart:
    """Lines, and the labels of both axes with their positions in percent."""

    lines: list[ChartLine]
    value_ticks: list[tuple[float, str]]
    time_ticks: list[tuple[float, str]]
    readings: str
    """The values as JSON, which the script shows under the pointer."""


def line_chart(series: Mapping[str, Values], step_s: float, end_ms: int, unit: str = "") -> LineChart | None:
    """Lay out series of equal length, oldest first, with None for gaps. Returns None if they have no value."""
    highest = max((value for values in series.values() for value in values if value is not None), default=None)
    if highest is None:
        return None
    series = _without_empty_start(series)
    top = 2 * _round_up(highest / 2)  # so that the tick in the middle is a round number, too
    span_s = step_s * max(1, max(map(len, series.values())) - 1)
    texts = {
        name: [None if value is None else f"{format_value(value)} {unit}".strip() for value in values]
        for name, values in series.items()
    }
    return LineChart(
        lines=[_line(name, values, top, unit) for name, values in series.items()],
        value_ticks=[(100, "0"), (50, _format_tick(top / 2)), (0, _format_tick(top))],
        time_ticks=_time_ticks(end_ms / 1000 - span_s, span_s),
        readings=json.dumps({"start_ms": end_ms - span_s * 1000, "step_ms": step_s * 1000, "series": texts}),
    )


def _without_empty_start(series: Mapping[str, Values]) -> Mapping[str, Values]:
    """Drop the time before the first value. The ten minutes of a new cluster would be a dot in a chart of a day."""
    columns = list(zip_longest(*series.values()))
    first = next(step for step, column in enumerate(columns) if any(value is not None for value in column))
    start = max(0, min(first, len(columns) - _STEPS_MIN))
    return {name: values[start:] for name, values in series.items()}


def format_value(value: float) -> str:
    """Write a measurement, such as 1,284 or 2.5 or 0.03."""
    return f"{value:,.0f}" if value >= 10 else f"{round(value, 3):.2g}"


def _format_tick(value: float) -> str:
    if value >= 1_000_000:
        return f"{value / 1_000_000:g}M"
    return f"{value / 1000:g}k" if value >= 10_000 else f"{value:,g}"


def _round_up(value: float) -> float:
    """Return the next round number, such as 250 for 230."""
    if value <= 0:
        return 1
    power = 10.0 ** math.floor(math.log10(value))
    return next(factor * power for factor in (1, 1.5, 2, 2.5, 3, 4, 5, 7.5, 10, 15) if factor * power >= value)


def _time_ticks(start_s: float, span_s: float) -> list[tuple[float, str]]:
    distance_s = next((step for step in _TICK_DISTANCES_S if span_s / step <= _TIME_TICKS_MAX), int(span_s))
    pattern = "%b %d" if distance_s >= 86_400 else "%H:%M" if distance_s >= 60 else "%H:%M:%S"
    ticks = []
    for tick_s in range(math.ceil(start_s / distance_s) * distance_s, int(start_s + span_s), distance_s):
        percent = round(100 * (tick_s - start_s) / span_s, 1)
        if percent < 97:  # a later label would be cut off
            ticks.append((percent, datetime.fromtimestamp(tick_s, UTC).strftime(pattern)))
    return ticks


def _line(name: str, values: Values, top: float, unit: str) -> ChartLine:
    step = _WIDTH / max(1, len(values) - 1)
    path = area = ""
    for _, run in groupby(enumerate(values), key=lambda numbered: numbered[1] is None):
        points = [(number * step, _HEIGHT * (1 - value / top)) for number, value in run if value is not None]
        if points:
            corners = "L".join(f"{x:.1f} {y:.1f}" for x, y in points)
            path += f"M{corners}h0"  # "h0" makes a single value a dot
            area += f"M{corners}V{_HEIGHT}H{points[0][0]:.1f}z"
    measured = [value for value in values if value is not None]
    if not measured:
        return ChartLine(name, path, area, "no data")
    latest, lowest, highest = map(format_value, (measured[-1], min(measured), max(measured)))
    return ChartLine(name, path, area, f"now {latest} {unit}".strip() + f", between {lowest} and {highest}")


def bar_paths(cells: Sequence[str]) -> dict[str, str]:
    """Return SVG path data for each kind of cell. A cell is 7 wide and 20 high."""
    paths: dict[str, str] = {}
    for position, cell in enumerate(cells):
        kind = cell if cell in _BAR_KINDS else "none"
        paths[kind] = paths.get(kind, "") + f"M{position * 7 + 2.5} 1.5h2v17h-2z"
    return paths
