"""Three nodes in different sites: writes, and the replacement of a killed leader, by round-trip time. Needs root."""

import argparse
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from raft.storage.compaction import TRAILING_ENTRIES
from scripts.bench.support.dns_load import write_zone
from scripts.bench.support.dns_servers import ORIGIN
from scripts.bench.support.progress import counted
from tests.support.links import Link
from tests.support.nodes import Nodes, three_nodes
from tests.support.wait import wait_until
from tests.support.writers import Client, put_text

JITTER = 0.05
"""Deviation of a delay, as a share of the round trip."""
WRITES = 20
WRITERS = 16
LONG_S = 600.0
MEASURING_S = 5.0
"""Seconds that a restarted node gets to measure the round trips."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--round-trips", default="0,40,80,150", help="in ms (default %(default)s)")
    parser.add_argument("--loss", type=float, default=1.0, help="lost packets in percent (default %(default)s)")
    parser.add_argument("--mbits", type=float, default=1000.0, help="bandwidth (default %(default)s Mbit/s)")
    parser.add_argument(
        "--names", type=int, help="instead, time a snapshot with so many names, at least 50,000"
    )
    parser.add_argument("--rounds", type=int, default=5, help="killed leaders (default %(default)s)")
    parser.add_argument(
        "--quiet-s", type=float, default=60.0, help="wait for elections (default %(default)s s)"
    )


@dataclass(frozen=True)
class Figures:
    """Times in seconds."""

    leader_write_s: float
    other_write_s: float
    failovers_s: list[float]
    """Seconds from the end of a leader's process to the next write on another node."""
    elections: int
    """Elections without a cause."""


def site_link(round_trip_s: float, loss: float, bits_s: float) -> Link:
    """Return a link between two sites; ``loss`` is a probability."""
    return Link(round_trip_s, JITTER * round_trip_s, loss, bits_s)


def measure(nodes: Nodes, rounds: int, quiet_s: float) -> Figures:
    """Write, wait, and kill the leader ``rounds`` times."""
    before = _term(nodes)
    leader, others = _leader_and_others(nodes)
    writes = [median(_write_s(nodes, number) for _ in range(WRITES)) for number in (leader, others[0])]
    time.sleep(quiet_s)
    elections = _term(nodes) - before
    return Figures(writes[0], writes[1], _failovers_s(nodes, rounds), elections)


def _term(nodes: Nodes) -> int:
    return max(int(row["term"]) for number in nodes.numbers if (row := nodes.status(number)))


def _leader_and_others(nodes: Nodes) -> tuple[int, list[int]]:
    leader = nodes.leader()
    return leader, [number for number in nodes.numbers if number != leader]


def _write_s(nodes: Nodes, number: int) -> float:
    client = Client(nodes.lab.address(number))
    client.connect()
    began_s = time.monotonic()
    wait_until(lambda: put_text(client, "site", str(time.monotonic())) == "ok", "a write is acknowledged")
    client.close()
    return time.monotonic() - began_s


def _failovers_s(nodes: Nodes, rounds: int) -> list[float]:
    times_s: list[float] = []
    while True:
        leader, others = _leader_and_others(nodes)
        nodes.kill(leader)
        times_s.append(_write_s(nodes, others[0]))
        if len(times_s) == rounds:
            return times_s
        nodes.start(leader)
        nodes.wait_ready()
        time.sleep(MEASURING_S)


def send_snapshot(nodes: Nodes, names: int) -> str:
    """Let a node miss a large zone and more entries than the log keeps; describe how it catches up."""
    leader, (away, _) = _leader_and_others(nodes)
    nodes.kill(away)
    write_zone(nodes.folder / "zone", names)
    file = (nodes.folder / "zone").read_bytes()
    with ThreadPoolExecutor(WRITERS) as writers:
        list(writers.map(lambda _: _write_s(nodes, leader), range(TRAILING_ENTRIES + 100)))
    nodes.api("PUT", leader, f"/v1/zones/{ORIGIN}/file", data=file, timeout_s=LONG_S).raise_for_status()
    wait_until(lambda: "snapshot.written" in nodes.log(leader), "the leader has a snapshot", LONG_S)
    term = _term(nodes)
    began_s = time.monotonic()
    writes_s = []
    nodes.start(away)

    def has_received() -> bool:
        writes_s.append(_write_s(nodes, leader))
        return "snapshot.received" in nodes.log(away)

    wait_until(has_received, "the snapshot has arrived", LONG_S)
    return (
        f"snapshot received after {time.monotonic() - began_s:.1f} s, {_term(nodes) - term} elections, "
        f"a write meanwhile took {1000 * median(writes_s):.0f} ms"
    )


def run(arguments: argparse.Namespace) -> int:
    if not arguments.names:
        print(
            "| round trip | write on the leader | on another node | killed leader to next write | elections |"
        )
        print("|---|---|---|---|---|")
    for text in counted(arguments.round_trips.split(","), "round trip"):
        link = site_link(float(text) / 1000, arguments.loss / 100, arguments.mbits * 1e6)
        with tempfile.TemporaryDirectory() as folder, three_nodes(Path(folder), link=link) as nodes:
            if arguments.names:
                print(f"{text} ms: {send_snapshot(nodes, arguments.names)}", flush=True)
                continue
            figures = measure(nodes, arguments.rounds, arguments.quiet_s)
        failovers = f"{median(figures.failovers_s):.2f} s (at most {max(figures.failovers_s):.2f} s)"
        writes = f"{1000 * figures.leader_write_s:.0f} ms | {1000 * figures.other_write_s:.0f} ms"
        print(f"| {text} ms | {writes} | {failovers} | {figures.elections} |", flush=True)
    return 0
