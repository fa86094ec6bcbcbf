"""The replicated log beside etcd: three nodes each on loopback, both waiting for the disk, in one run.

Ours in process: tasks in the leader's process, as its API has them; what is committed is applied to zones.
etcd: one gRPC connection with the leader, a stream for each writer, from a process that does nothing else.
"""

import argparse
import asyncio
import os
import platform
import statistics
import subprocess
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

from scripts.bench.support.progress import counted
from scripts.bench.support.raft_cluster import Load
from scripts.bench.support.raft_etcd import Etcd
from scripts.bench.support.raft_quorumdns import Ours


@dataclass
class Row:
    """One line of the table, with the value of each round."""

    title: str
    ours: list[float] = field(default_factory=list)
    etcd: list[float] = field(default_factory=list)
    more_is_better: bool = False


class Table:
    """Rows by title, in the order in which they were added."""

    def __init__(self) -> None:
        self.rows: dict[str, Row] = {}

    def add(self, title: str, who: str, value: float, *, more_is_better: bool = False) -> None:
        """Add one value for ``ours`` or ``etcd``."""
        row = self.rows.setdefault(title, Row(title, more_is_better=more_is_better))
        (row.ours if who == "ours" else row.etcd).append(value)

    def add_load(self, what: str, who: str, load: Load, *, records: int = 1) -> None:
        """Add the results of a closed loop."""
        unit = "records/s" if records > 1 else "/s"
        self.add(f"{what}, {unit}", who, load.rate * records, more_is_better=True)
        self.add(f"{what}, p50 ms", who, load.p50_ms)
        self.add(f"{what}, p99 ms", who, load.p99_ms)
        self.add(f"{what}, processor us each", who, load.processor_us / records)

    def show(self) -> None:
        """Print the medians, the best values in brackets, and the ratio of ours to etcd's."""
        print("| | ours, median (best) | etcd, median (best) | ours / etcd |")
        print("|---|---|---|---|")
        for row in self.rows.values():
            print(
                f"| {row.title} | {_cell(row.ours, row)} | {_cell(row.etcd, row)} | {_ratio(row.ours, row.etcd)} |"
            )


def _cell(values: list[float], row: Row) -> str:
    if not values:
        return "-"
    best = max(values) if row.more_is_better else min(values)
    return f"{number_text(statistics.median(values))} ({number_text(best)})"


def number_text(value: float) -> str:
    if value >= 100:
        return f"{value:,.0f}"
    return f"{value:.2f}" if value < 10 else f"{value:.1f}"


def _ratio(ours: list[float], etcd: list[float]) -> str:
    if not ours or not etcd or not statistics.median(etcd):
        return "-"
    return f"{statistics.median(ours) / statistics.median(etcd):.2f}"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seconds", type=float, default=5.0, help="length of one run (default %(default)s)")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each kind (default %(default)s)")
    parser.add_argument("--kills", type=int, default=10, help="leaders killed (default %(default)s)")
    parser.add_argument(
        "--folder", type=Path, help="where the nodes keep their files (default: a temporary one)"
    )
    parser.add_argument("--quick", action="store_true", help="every row, from runs too short to mean anything")


def run(arguments: argparse.Namespace) -> int:
    if arguments.quick:
        arguments.seconds = 0.3
        arguments.rounds = 1
        arguments.kills = 1
    table = Table()
    try:
        with tempfile.TemporaryDirectory(prefix="bench-raft-", dir=arguments.folder) as home:
            asyncio.run(_measure(arguments, Path(home), table))
    finally:
        show_environment()
        table.show()
    return 0


async def _measure(arguments: argparse.Namespace, home: Path, table: Table) -> None:
    async with Ours(home / "ours") as ours, Etcd(home / "etcd") as etcd:
        for _ in counted(range(arguments.rounds), "round"):
            await _measure_in_process(ours, etcd, arguments.seconds, table)
        for _ in counted(range(arguments.kills), "kill"):
            for cluster in (ours, etcd):
                table.add(
                    "kill -9 of the leader to the next write, s", cluster.name, await cluster.fail_over_s()
                )


async def _measure_in_process(ours: Ours, etcd: Etcd, seconds: float, table: Table) -> None:
    for cluster in (ours, etcd):
        for writers in (1, 64):
            load = await cluster.write(writers, seconds)
            table.add_load(f"writes, {writers} writer{'s' if writers > 1 else ''}", cluster.name, load)
        table.add_load("reads of the latest, 64 readers", cluster.name, await cluster.read(64, seconds))
        for writers, title in ((1, "1 writer"), (8, "8 writers")):
            load = await cluster.write(writers, seconds, records=1000)
            table.add_load(f"entries of 1,000 records, {title}", cluster.name, load, records=1000)


def show_environment() -> None:
    etcd = subprocess.run(
        ["etcd", "--version"], capture_output=True, text=True, check=True
    ).stdout.splitlines()[0]
    load = ", ".join(f"{average:.1f}" for average in os.getloadavg())
    print(
        f"{platform.machine()}, {os.cpu_count()} processors, load {load}; Python {platform.python_version()}; {etcd}"
    )
    print()
