"""Search for the most expensive log entry that a client with limited rights gets accepted.

Each shape of ``entry_shapes.py`` grows until it is refused. The table has the processor time of the most expensive
accepted entry, with decoding, and that of the refusal. Microseconds per step far above 1 show work that lacks a charge.
"""

import argparse
import gc
import time
from typing import NamedTuple

from node.daemon.interpreter import NEW_OBJECTS_MAX, YOUNG_COLLECTIONS_MAX
from node.state.machine import apply
from node.state.model.command import ENTRY_BYTES_MAX, encode
from node.state.state import Accepted
from scripts.bench.support.entry_shapes import KEYRING, SHAPES, Shape, limited_entry, prepare
from scripts.bench.support.progress import counted

TARGET_S = 0.25
_GROWTH = 4
_BISECTIONS = 4


class Measurement(NamedTuple):
    """The cost of an entry of one size."""

    seconds: float
    size: int
    steps: int
    is_accepted: bool


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("shapes", nargs="*", metavar="SHAPE", help=f"default: all of {', '.join(SHAPES)}")
    parser.add_argument("--size-max", type=int, default=40_000, help="end of the search (default: 40000)")
    parser.add_argument("--runs", type=int, default=3, help="the fastest of so many runs counts (default: 3)")


def measure(shape: Shape, size: int, runs: int) -> Measurement | None:
    """Apply the entry of a shape; None if it is too large for the log, or its State cannot be prepared."""
    *commands, command = shape(size)
    data = encode(limited_entry(command))
    if len(data) > ENTRY_BYTES_MAX:
        return None
    try:
        state = prepare(commands)
    except ValueError:
        return None
    times = []
    for _ in range(runs):
        started_s = time.process_time()
        applied = apply(state, state.index + 1, data, keyring=KEYRING)
        times.append(time.process_time() - started_s)
    return Measurement(min(times), size, applied.steps, isinstance(applied.result, Accepted))


def search(shape: Shape, size_max: int, runs: int) -> list[Measurement]:
    """Return measurements on the way to the largest size that is accepted."""
    measurements = []

    def is_accepted(size: int) -> bool:
        measurement = measure(shape, size, runs)
        if measurement is not None:
            measurements.append(measurement)
        return measurement is not None and measurement.is_accepted

    accepted = 0
    refused = 1
    while is_accepted(refused):
        if refused == size_max:
            return measurements
        accepted = refused
        refused = min(_GROWTH * refused, size_max)
    for _ in range(_BISECTIONS):
        middle = (accepted + refused) // 2
        if middle > accepted:
            accepted, refused = (middle, refused) if is_accepted(middle) else (accepted, middle)
    return measurements


def run(arguments: argparse.Namespace) -> int:
    unknown = [name for name in arguments.shapes if name not in SHAPES]
    if unknown:
        raise SystemExit(f"there is no shape {unknown[0]}; see --help")
    gc.freeze()
    gc.set_threshold(NEW_OBJECTS_MAX, YOUNG_COLLECTIONS_MAX)
    print(f"{'shape':26} {'size':>6} {'steps':>8} {'ms':>5} {'us/step':>8} {'refusal ms':>11}")
    worst_s = 0.0
    worst_name = ""
    for name in counted(arguments.shapes or SHAPES, "shape"):
        measurements = search(SHAPES[name], arguments.size_max, arguments.runs)
        seconds, size, steps, _ = max(result for result in measurements if result.is_accepted)
        refusal_s = max((result.seconds for result in measurements if not result.is_accepted), default=0)
        print(
            f"{name:26} {size:6} {steps:8} {1e3 * seconds:5.0f} {1e6 * seconds / steps:8.2f} {1e3 * refusal_s:11.0f}",
            flush=True,
        )
        worst_s, worst_name = max((worst_s, worst_name), (seconds, name))
    print(f"most expensive: {worst_name}, {worst_s:.3f} s of processor time; the target is {TARGET_S} s")
    return int(worst_s > TARGET_S)
