"""Answers for ALIAS records beside those for plain A records, from one node with one UDP worker."""

import argparse
import os
import statistics
import tempfile
from pathlib import Path

import dns.message
import dns.query

from scripts.bench.support import dns_load, dns_servers
from scripts.bench.support.progress import counted
from tests.support.process import Process

NAMES = 1_000
PREFIXES = {"A": "h", "ALIAS": "a"}
"""The names of each type are this letter and a number."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seconds", type=float, default=2.0, help="length of one run (default %(default)s)")
    parser.add_argument("--rounds", type=int, default=5, help="runs of each kind (default %(default)s)")


def run(arguments: argparse.Namespace) -> int:
    times_us: dict[str, list[float]] = {type_: [] for type_ in PREFIXES}
    with tempfile.TemporaryDirectory(prefix="bench-aliases-") as home:
        folder = Path(home)
        with Process(folder, write_files(folder)) as node:
            question = dns.message.make_query(f"a0.{dns_servers.ORIGIN}", "A")
            if not dns.query.udp(question, "127.0.0.1", 30, node.port).answer:
                raise SystemExit("the ALIAS has no address")
            server = dns_servers.Server("ours", node.port, 0, node.process, folder)
            for _ in counted(range(arguments.rounds), "round"):
                for type_, times in times_us.items():
                    times.append(measure(server, folder / type_, arguments.seconds))
    for type_, times in times_us.items():
        print(f"{type_}: {statistics.median(times):.1f} us of processor time per answer")
    ratios = [alias / plain for alias, plain in zip(times_us["ALIAS"], times_us["A"], strict=True)]
    print(f"ALIAS / A: {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")
    return 0


def write_files(folder: Path) -> str:
    """Write the zone and the questions of each type; return the configuration of the node."""
    zone = folder / "zone"
    dns_load.write_zone(zone, NAMES)
    with zone.open("a") as file:
        file.writelines(f"a{number} ALIAS h{number}\n" for number in range(NAMES))
    for type_, prefix in PREFIXES.items():
        questions = [f"{prefix}{number}.{dns_servers.ORIGIN} A\n" for number in range(NAMES)]
        (folder / type_).write_text("".join(questions))
    config = '[dns]\nlisten = "127.0.0.1:{port}"\nudp_workers = 1\nrate_limit = false\n'
    return config + f'[[zones]]\nname = "{dns_servers.ORIGIN}"\nfile = "{zone}"'


def measure(server: dns_servers.Server, questions: Path, seconds: float) -> float:
    """Return the microseconds of processor time per answer."""
    before_s = server.cpu_s()
    core = max(os.sched_getaffinity(0))
    load = dns_load.saturate(server.port, questions, seconds, opt=dns_load.PLAIN, core=core)
    return (server.cpu_s() - before_s) / (load.rate * seconds) * 1e6
