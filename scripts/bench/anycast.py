"""Seconds until the router drops a failed node's route (docs/guides/anycast.md). Needs root, ExaBGP and BIRD.

The benchmark follows the recipe of that guide. It also counts the withdrawals during a restart and during a
flood, which should be none.
"""

import argparse
import contextlib
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from statistics import median

from scripts.bench.support.progress import counted
from tests.support.anycast import ADDRESS, Anycast, anycast_cluster, missing
from tests.support.netns import run_ip
from tests.support.wait import wait_until

NODE = 1
POLL_S = 0.05


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=5, help="for each failure (default %(default)s)")
    parser.add_argument("--seconds", type=int, default=15, help="of the flood (default %(default)s)")


@contextlib.contextmanager
def killed(anycast: Anycast) -> Iterator[None]:
    anycast.nodes.signal(NODE, signal.SIGKILL)
    anycast.signal_workers(NODE, signal.SIGKILL)
    yield
    anycast.nodes.wait_ended(NODE)
    anycast.nodes.start(NODE)


@contextlib.contextmanager
def hanging(anycast: Anycast) -> Iterator[None]:
    anycast.nodes.signal(NODE, signal.SIGSTOP)
    anycast.signal_workers(NODE, signal.SIGSTOP)
    yield
    anycast.signal_workers(NODE, signal.SIGCONT)
    anycast.nodes.signal(NODE, signal.SIGCONT)


@contextlib.contextmanager
def cut_off(anycast: Anycast) -> Iterator[None]:
    """Let the machine fall silent while its link stays up, so that only the hold time tells."""
    rule = ("to", "10.99.0.0/16", "blackhole")
    run_ip("-n", anycast.lab.namespace(NODE), "rule", "add", *rule)
    yield
    run_ip("-n", anycast.lab.namespace(NODE), "rule", "del", *rule)


def wait_announced(anycast: Anycast) -> None:
    anycast.nodes.wait_ready()
    wait_until(lambda: NODE in anycast.routes(), "the route is announced", every_s=POLL_S)


def count_withdrawals(anycast: Anycast, is_over: Callable[[], bool]) -> int:
    withdrawals = 0
    was_announced = True
    while not is_over():
        is_announced = NODE in anycast.routes()
        withdrawals += was_announced and not is_announced
        was_announced = is_announced
        time.sleep(POLL_S)
    return withdrawals


def restart(anycast: Anycast) -> int:
    """Restart the main process as systemd does; return the number of withdrawals."""
    nodes = anycast.nodes
    nodes.signal(NODE, signal.SIGUSR1)
    nodes.wait_ended(NODE)
    nodes.start(NODE)
    return count_withdrawals(anycast, lambda: (nodes.status(NODE) or {}).get("state") == "ready")


def flood(anycast: Anycast, seconds: int) -> int:
    """Send more queries than the node's buffer holds; print dnsperf's counts, and return the number of withdrawals."""
    queries = anycast.folder / "queries"
    queries.write_text("www.example.org A\n")
    options = f"-s {ADDRESS} -a 127.0.0.1 -d {queries} -l {seconds} -c 8 -T 4 -q 200000 -t 0.2"
    command = anycast.lab.command(NODE, "sh", "-c", f"dnsperf {options} 2>&1 | grep -E 'Queries (sent|lost)'")
    with subprocess.Popen(command) as sender:
        return count_withdrawals(anycast, lambda: sender.poll() is not None)


def run(arguments: argparse.Namespace) -> int:
    if reason := missing():
        print(reason, file=sys.stderr)
        return 1
    with tempfile.TemporaryDirectory() as folder, anycast_cluster(Path(folder)) as anycast:
        for failure in counted((killed, hanging, cut_off), "failure"):
            times_s = []
            for _ in counted(range(arguments.rounds), "round"):
                wait_announced(anycast)
                time.sleep(random.random())  # failures come at any point between two checks
                with failure(anycast):
                    times_s.append(
                        wait_until(lambda: NODE not in anycast.routes(), "withdrawn", every_s=POLL_S)
                    )
            print(f"{failure.__name__}: withdrawn after {median(times_s):.2f} s, at most {max(times_s):.2f} s")
        wait_announced(anycast)
        print(f"restart: {restart(anycast)} withdrawals", flush=True)
        wait_announced(anycast)
        print(f"flood: {flood(anycast, arguments.seconds)} withdrawals")
    return 0
