"""SVG charts."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import chain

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
    return f"now {measured[-1]} {unit_word}, {min(measured)} to {max(measured)} {unit_word}"


def _x(position: int, count: int) -> float:
    return round(LEFT + (WIDTH - LEFT - RIGHT) * position / max(1, count - 1), 1)


def _y(value: int, top: int) -> float:
    return round(HEIGHT - BOTTOM - (HEIGHT - TOP - BOTTOM) * value / top, 1)
