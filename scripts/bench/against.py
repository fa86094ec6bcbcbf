"""The main figures of the working tree beside those of another commit.

Whole nodes of both versions take turns, and each round gives one ratio for each figure. So a machine whose speed drifts
changes both sides of a ratio alike. Both versions use the Python and the libraries that run this command.
"""

import argparse
import asyncio
import contextlib
import os
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from statistics import median

from scripts.bench.raft import number_text
from scripts.bench.support import dns_load
from scripts.bench.support.commits import build_tree, export_commit
from scripts.bench.support.process_usage import memory_mb, processor_s
from scripts.bench.support.progress import counted
from scripts.bench.support.raft_quorumdns import ROOT, OursHttp

ROWS = ("idle", "writes", "updates", "queries", "restart")
_NAMES = 1_000
_UPDATE_CLIENTS = 16
_WRITE_CLIENTS = 64


class Comparison:
    """One run. Each word of ``ROWS`` is a method that gets an empty folder."""

    def __init__(self, other_tree: Path, rounds: int, seconds: float) -> None:
        self._trees = (ROOT, other_tree)
        self._rounds = rounds
        self._seconds = seconds
        self.figures: dict[str, tuple[list[float], list[float]]] = defaultdict(lambda: ([], []))
        """The figure of each round by title, for the working tree and for the other commit."""

    @contextlib.asynccontextmanager
    async def _clusters(
        self, home: Path, size: int, cores: set[int] | None = None
    ) -> AsyncIterator[list[OursHttp]]:
        """Run a cluster of each version, with the same zone."""
        dns_load.write_zone(home / "zone", _NAMES)
        async with contextlib.AsyncExitStack() as stack:
            clusters = []
            for side, tree in enumerate(self._trees):
                cluster = await stack.enter_async_context(OursHttp(home / str(side), size, cores, tree=tree))
                await cluster.import_zone((home / "zone").read_bytes())
                clusters.append(cluster)
            yield clusters

    def _turns(self, clusters: list[OursHttp]) -> Iterator[tuple[int, OursHttp]]:
        sides = list(enumerate(clusters))
        for number in range(self._rounds):
            yield from reversed(sides) if number % 2 else sides

    async def idle(self, home: Path) -> None:
        """Both clusters are measured at the same time: idle nodes do not compete for the processors."""
        async with self._clusters(home, 3) as clusters:
            leaders = [await cluster.leader() for cluster in clusters]
            await asyncio.sleep(5 * self._seconds)  # the snapshot after the import is not idle work
            for _ in range(self._rounds):
                # By default this is the 5 seconds after which the periodic tasks of a node repeat.
                rounds = await asyncio.gather(*(one.idle_percents(2.5 * self._seconds) for one in clusters))
                for side, percents in enumerate(rounds):
                    self.figures["idle leader, % of a core"][side].append(percents.pop(leaders[side]))
                    self.figures["idle follower, % of a core"][side].append(median(percents))
                    self.figures["idle node, MB (PSS)"][side].append(
                        median(map(memory_mb, clusters[side].pids))
                    )

    async def writes(self, home: Path) -> None:
        async with self._clusters(home, 3) as clusters:
            for side, cluster in self._turns(clusters):
                load = await cluster.write_http(_WRITE_CLIENTS, self._seconds)
                title = f"HTTP writes, three nodes, {_WRITE_CLIENTS} clients"
                self._add_load(title, side, load.rate, load.processor_us)

    async def updates(self, home: Path) -> None:
        async with self._clusters(home, 1) as clusters:
            for cluster in clusters:
                await cluster.lift_write_quota()
            for side, cluster in self._turns(clusters):
                before_s = processor_s(cluster.pids[0])
                load = dns_load.send_updates(cluster.port, _UPDATE_CLIENTS, self._seconds)
                used_us = (processor_s(cluster.pids[0]) - before_s) * 1e6
                title = f"signed updates, {_UPDATE_CLIENTS} clients"
                self._add_load(title, side, load.rate, used_us / load.rate / self._seconds)

    async def queries(self, home: Path) -> None:
        """The nodes share one core, the generator has another one."""
        core = min(os.sched_getaffinity(0))
        generator = max(os.sched_getaffinity(0))
        dns_load.write_queries(home / "queries", _NAMES, "mixed")

        def saturate(cluster: OursHttp) -> dns_load.Load:
            return dns_load.saturate(
                cluster.port, home / "queries", self._seconds, opt=dns_load.PLAIN, core=generator
            )

        async with self._clusters(home, 1, {core}) as clusters:
            for cluster in clusters:  # meanwhile the node prepares its answers
                saturate(cluster)
            for side, cluster in self._turns(clusters):
                before_s = processor_s(cluster.pids[0])
                load = saturate(cluster)
                used_us = (processor_s(cluster.pids[0]) - before_s) * 1e6
                self._add_load("UDP queries", side, load.rate, used_us / load.rate / self._seconds)

    async def restart(self, home: Path) -> None:
        async with self._clusters(home, 1) as clusters:
            for side, cluster in self._turns(clusters):
                self.figures["restart until the first answer, seconds"][side].append(await cluster.restart_s())
                cluster.stop()  # the rest of its start would slow down the other version

    def _add_load(self, title: str, side: int, rate: float, processor_us: float) -> None:
        self.figures[f"{title}, per second"][side].append(rate)
        self.figures[f"{title}, µs of processor time"][side].append(processor_us)

    def show(self, commit: str) -> None:
        """Print the medians, and the median, lowest and highest ratio of the rounds."""
        print(f"| | working tree | {commit} | ratio | lowest | highest |\n|---|---|---|---|---|---|")
        for title, (ours, theirs) in self.figures.items():
            # After an error, one side may have a round more.
            ratios = [own / other for own, other in zip(ours, theirs, strict=False)]
            if ratios:
                cells = [number_text(median(ours)), number_text(median(theirs))]
                cells += [f"{ratio:.2f}" for ratio in (median(ratios), min(ratios), max(ratios))]
                print(f"| {title} | {' | '.join(cells)} |")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("commit", metavar="COMMIT", help="a commit, branch or tag of this repository")
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=ROWS, help="default: all")
    parser.add_argument("--rounds", type=int, default=8, help="runs of each version (default %(default)s)")
    parser.add_argument("--seconds", type=float, default=2.0, help="length of one run (default %(default)s)")
    parser.add_argument(
        "--folder", type=Path, help="where the nodes keep their files (default: a temporary one)"
    )


def run(arguments: argparse.Namespace) -> int:
    with tempfile.TemporaryDirectory(prefix="bench-against-", dir=arguments.folder) as folder:
        other_tree = Path(folder).resolve() / "tree"
        export_commit(arguments.commit, other_tree)
        for tree in (ROOT, other_tree):
            build_tree(tree)
        comparison = Comparison(other_tree, arguments.rounds, arguments.seconds)
        try:
            for row in counted(arguments.rows, "row"):
                began_s = time.monotonic()
                with tempfile.TemporaryDirectory(dir=other_tree.parent) as home:
                    asyncio.run(getattr(comparison, row)(Path(home)))
                print(f"measured {row} in {time.monotonic() - began_s:.0f} s", file=sys.stderr)
        finally:
            comparison.show(arguments.commit)
    return 0
