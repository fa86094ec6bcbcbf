"""Weighted and sticky answers, signed or not: their shares, and their cost beside plain names and gdnsd's weighted.

``weighted`` is the plugin with which gdnsd chooses answers by weight.
"""

import argparse
import os
import random
import socket
import statistics
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import dns.message
import dns.query

from scripts.bench.classes import NAMES, ZONE, ask_all
from scripts.bench.support import dns_load, dns_servers
from scripts.bench.support.progress import counted
from tests.support.process import Process
from tests.support.wait import wait_until

WEIGHTS = {"192.0.2.1": 50, "192.0.2.2": 30, "192.0.2.3": 15, "192.0.2.4": 5}
LETTERS = {"plain": "h", "weighted": "w", "sticky": "s"}
"""The first letter of each kind's names: w0, w1 and so on."""
SHARE_QUERIES = 100_000


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seconds", type=float, default=1.0, help="length of one run (default %(default)s)")
    parser.add_argument("--rounds", type=int, default=7, help="runs of each kind (default %(default)s)")


def run(arguments: argparse.Namespace) -> int:
    results: dict[str, dict[str, list[float]]] = {}
    errors = []
    with tempfile.TemporaryDirectory(prefix="bench-weights-") as home, ExitStack() as stack:
        folder = Path(home)
        server = stack.enter_context(ours(folder / "ours"))
        # Each line of the results has a server, an option of dnsperf, and the kinds of names.
        lines = {
            "ours": (server, dns_load.EDNS, list(LETTERS)),
            "ours, signed": (server, dns_load.DNSSEC, list(LETTERS)),
        }
        if "gdnsd" in dns_servers.installed():
            lines["gdnsd"] = stack.enter_context(gdnsd(folder)), dns_load.EDNS, ["plain", "weighted"]
        for _ in counted(range(arguments.rounds), "round"):
            for name, (server, option, kinds) in lines.items():
                for kind in kinds:
                    cost_us = measure(server, folder, LETTERS[kind], option, arguments.seconds)
                    results.setdefault(name, {}).setdefault(kind, []).append(cost_us)
        for name, (server, option, kinds) in lines.items():
            costs = results[name]
            for kind in kinds:
                text = f"{name}, {kind}: {statistics.median(costs[kind]):.1f} us per answer"
                if kind != "plain":
                    ratios = (plain / own for plain, own in zip(costs["plain"], costs[kind], strict=True))
                    text += f", {statistics.median(ratios):.2f} of the plain rate"
                if kind != "plain" and option == dns_load.EDNS:
                    errors.append(share_error(server.port, LETTERS[kind]))
                    text += f"; shares of {SHARE_QUERIES:,} queries are within {errors[-1]:.2f} points"
                print(text)
    return int(max(errors) > 1)


@contextmanager
def ours(folder: Path) -> Iterator[dns_servers.Server]:
    """Run a whole node with a signed zone."""
    folder.mkdir()
    dns_load.write_zone(folder / "zone", NAMES)
    endpoints = ", ".join(
        f'{{ address = "{address}", weight = {weight} }}' for address, weight in WEIGHTS.items()
    )
    config = f"""[dns]
listen = "127.0.0.1:{{port}}"
client_subnet = true
udp_workers = 1
rate_limit = false
[encryption]
secret = "file:secret"
[[zones]]
name = "{ZONE}"
file = "{folder / "zone"}"
"""
    for selection in ("weighted", "sticky"):
        for number in range(NAMES):
            config += f'[[services]]\nfqdn = "{LETTERS[selection]}{number}.{ZONE}"\nhealthcheck = "none"\n'
            config += f'selection = "{selection}"\nendpoints = [{endpoints}]\n'
    with Process(folder, config, {"secret": os.urandom(32).hex()}) as node:
        words = ["dnssec", "sign", ZONE, "--api", f"http://127.0.0.1:{node.api}"]
        subprocess.run([sys.executable, "-m", "node", *words], check=True, capture_output=True)
        wait_until(lambda: is_signed(node.port), "all names are signed", timeout_s=120)
        server = dns_servers.Server("ours", node.port, 0, node.process, folder)
        for pid in dns_servers.process_tree(server.process.pid):
            os.sched_setaffinity(pid, {min(os.sched_getaffinity(0))})
        yield server


def is_signed(port: int) -> bool:
    for letter in LETTERS.values():
        for number in range(NAMES):
            query = dns.message.make_query(f"{letter}{number}.{ZONE}", "A", want_dnssec=True)
            if len(dns.query.udp(query, "127.0.0.1", 10, port).answer) < 2:
                return False
    return True


@contextmanager
def gdnsd(folder: Path) -> Iterator[dns_servers.Server]:
    dns_load.write_zone(folder / "zone", NAMES)
    with (folder / "zone").open("a") as file:
        file.writelines(f"w{number} DYNA weighted!pool\n" for number in range(NAMES))
    pool = " ".join(f"a{weight} => [{address}, {weight}]" for address, weight in WEIGHTS.items())
    plugins = f"plugins => {{ weighted => {{ pool => {{ {pool} }} }} }}\n"
    cores = {min(os.sched_getaffinity(0))}
    server = dns_servers.start("gdnsd", folder / "zone", folder / "gdnsd", 1, cores, plugins)
    try:
        yield server
    finally:
        server.stop()


def measure(server: dns_servers.Server, folder: Path, letter: str, option: str, seconds: float) -> float:
    """Return the processor time per answer in microseconds."""
    (folder / letter).write_text("".join(f"{letter}{number}.{ZONE}. A\n" for number in range(NAMES)))
    before_s = server.cpu_s()
    load = dns_load.saturate(
        server.port, folder / letter, seconds, opt=option, core=max(os.sched_getaffinity(0))
    )
    return (server.cpu_s() - before_s) / (load.rate * seconds) * 1e6


def share_error(port: int, letter: str) -> float:
    """Return the largest difference between a share and its weight in percentage points, for random client subnets."""
    chance = random.Random(7)
    answers = Counter(ask_all(port, letter, [chance.randbytes(4) for _ in range(SHARE_QUERIES)]))
    return 100 * max(
        abs(answers[socket.inet_aton(address)] / SHARE_QUERIES - weight / sum(WEIGHTS.values()))
        for address, weight in WEIGHTS.items()
    )
