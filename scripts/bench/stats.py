"""Query statistics and dnstap: their cost for an answer, losses at a fixed rate, and memory in a flood."""

import argparse
import os
import re
import signal
import statistics
import subprocess
import tempfile
import threading
import time
from pathlib import Path

from node.stats.memory import FIRST_UDP_LINE, LINE_ANSWERS, WORD_PAUSED, CaptureMemory
from scripts.bench.support import dns_load
from scripts.bench.support.dns_servers import ORIGIN
from scripts.bench.support.process_usage import memory_mb, process_tree, processor_s
from scripts.bench.support.progress import counted
from tests.live.processes import worker_pid
from tests.support.process import Process
from tests.support.wait import wait_until

NAMES = 10_000
COST_MAX = 0.03
DNSTAP_RATE = 20_000
STALL_S = 2.0
"""How long the collector is stopped, as on an overloaded machine."""
LARGE_RECORD = f"large.{ORIGIN.rstrip('.')}. 60 TXT {'x' * 255} {'y' * 255} {'z' * 30}\n"
"""Gives a response of about 600 bytes."""
GROWTH_MB_MAX = 2.0
CONFIG = f"""[dns]
listen = "127.0.0.1:{{port}}"
udp_workers = 1
rate_limit = false
DNSTAP
[[zones]]
name = "{ORIGIN}"
file = "{{folder}}/zone"
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seconds", type=float, default=5.0, help="length of a flood (default %(default)s)")
    parser.add_argument("--rounds", type=int, default=40, help="pairs of short runs (default %(default)s)")


def run(arguments: argparse.Namespace) -> int:
    with tempfile.TemporaryDirectory(prefix="bench-stats-") as home:
        folder = Path(home)
        dns_load.write_zone(folder / "zone", NAMES)
        dns_load.write_queries(folder / "mixed", NAMES, "mixed")
        dns_load.write_queries(folder / "flood", NAMES, "flood", 300_000)
        with (folder / "zone").open("a") as zone:
            zone.write(LARGE_RECORD)
        (folder / "large").write_text(f"large.{ORIGIN} TXT\n")
        with Process(folder, CONFIG.replace("DNSTAP", "")) as node:
            bench = Bench(node)
            results = [
                bench.measure_cost(arguments.rounds, arguments.seconds),
                bench.measure_memory(arguments.seconds),
                bench.measure_dnstap(arguments.seconds),
            ]
    return int(not all(results))


class Bench:
    """Each measurement prints its figures, and returns whether they meet the target."""

    def __init__(self, node: Process) -> None:
        assert node.process is not None
        self._node = node
        self._main = node.process.pid
        self._worker = worker_pid(self._main, "udp_worker")
        paths = Path(f"/proc/{self._main}/fd").iterdir()
        with next(path for path in paths if "quorumdns-capture" in os.path.realpath(path)).open("r+b") as file:
            self._memory = CaptureMemory(file.fileno())
        self._line = self._memory.lines[FIRST_UDP_LINE]
        cores = sorted(os.sched_getaffinity(0))
        self._client_core = cores[-1]
        for pid in process_tree(self._main):
            os.sched_setaffinity(pid, {cores[0]})
        wait_until(lambda: self._send("mixed", 0.2) and self._line.words[LINE_ANSWERS], "the worker answers")
        self._send("mixed", 2)  # a collector that has paused starts within a second
        self._collector = worker_pid(self._main, "collector")

    def _send(self, queries: str, seconds: float, rate: int | None = None) -> int:
        """Return the number of responses."""
        words = [
            "taskset",
            "-c",
            str(self._client_core),
            "dnsperf",
            "-s",
            "127.0.0.1",
            "-p",
            str(self._node.port),
        ]
        words += [
            "-d",
            str(self._node.folder / queries),
            "-l",
            str(seconds),
            "-e",
            "-c",
            "8",
            "-q",
            "200",
            "-t",
            "1",
        ]
        words += ["-Q", str(rate)] if rate else []
        output = subprocess.run(words, check=True, capture_output=True, text=True).stdout
        return int(re.findall(r"Queries completed:\s+(\d+)", output)[0])

    def _collector_share(self, queries: str, seconds: float, rate: int | None = None) -> tuple[int, float]:
        """Send queries; return the number of responses, and the part of a core that the collector has used."""
        before_s = processor_s(self._collector)
        started_s = time.monotonic()
        answers = self._send(queries, seconds, rate)
        return answers, (processor_s(self._collector) - before_s) / (time.monotonic() - started_s)

    def measure_cost(self, rounds: int, seconds: float) -> bool:
        """Compare the worker's processor time per answer with and without recording, and add the collector's.

        The collector gets the same number of samples at any load. So its part of a core is what it would take from a
        saturated worker on the same core, also if the client cannot saturate the worker.
        """
        ratios = []
        paused_us = []
        for number in counted(range(rounds), "round"):
            costs_s = {}
            for is_paused in (number % 2, 1 - number % 2):
                self._memory.words[WORD_PAUSED] = is_paused
                before_s = processor_s(self._worker)
                answers = self._send("mixed", 0.3)
                costs_s[is_paused] = (processor_s(self._worker) - before_s) / answers
            ratios.append(costs_s[0] / costs_s[1])
            paused_us.append(costs_s[1] * 1e6)
        self._memory.words[WORD_PAUSED] = 0
        low, middle, high = (ratio - 1 for ratio in statistics.quantiles(ratios))
        _, share = self._collector_share("mixed", 3 * seconds)
        print(
            f"worker: {statistics.median(paused_us):.2f} us per answer; statistics add {middle:.1%} "
            f"(quartiles {low:.1%} and {high:.1%})"
        )
        print(f"collector: {share:.1%} of a core; together {middle + share:.1%} (target {COST_MAX:.0%})")
        return middle + share <= COST_MAX

    def measure_memory(self, seconds: float) -> bool:
        """The first flood fills the rings and the tables of frequent names; later ones must add nothing."""
        sizes_mb = []
        answers = []
        for _ in range(4):
            answers.append(self._send("flood", seconds))
            sizes_mb.append(memory_mb(self._worker) + memory_mb(self._collector))
        sizes = ", ".join(f"{size_mb:.1f}" for size_mb in sizes_mb)
        print(f"floods of random names, {sum(answers):,} queries: worker and collector have {sizes} MB")
        return sizes_mb[-1] - sizes_mb[0] <= GROWTH_MB_MAX

    def measure_dnstap(self, seconds: float) -> bool:
        """Send large responses. The collector is stopped for ``STALL_S`` at first, and must then catch up."""
        output = self._node.folder / "dnstap"
        address = self._node.folder / "tap"
        words = ["fstrm_capture", "-t", "protobuf:dnstap.Dnstap", "-u", str(address), "-w", str(output)]
        with subprocess.Popen(words, stderr=subprocess.DEVNULL) as receiver:
            try:
                wait_until(address.exists, "the receiver listens")
                self._node.reload(CONFIG.replace("DNSTAP", f'dnstap = {{ socket = "{address}" }}'))
                os.kill(self._collector, signal.SIGSTOP)
                threading.Timer(STALL_S, os.kill, (self._collector, signal.SIGCONT)).start()
                answers, share = self._collector_share("large", 2 * seconds, DNSTAP_RATE)
                rate = answers / (2 * seconds)
                wait_until(lambda: not self._line.dnstap.peek(2**18)[0], "the collector has sent all")
                self._node.reload(CONFIG.replace("DNSTAP", ""))
                time.sleep(1.5)  # the collector ends the stream
            finally:
                receiver.send_signal(signal.SIGTERM)
        with subprocess.Popen(["dnstap-read", output], stdout=subprocess.PIPE) as reader:
            assert reader.stdout is not None
            responses = sum(b" AR " in line for line in reader.stdout)
        dropped = self._memory.dnstap_dropped()
        print(
            f"dnstap at {rate:,.0f} queries a second, with a stall of {STALL_S:g} s: "
            f"{answers:,} answered, {responses:,} read by dnstap-read, "
            f"{dropped:,} dropped; the collector takes {share:.0%} of a core"
        )
        return responses >= answers and not dropped and rate > 0.95 * DNSTAP_RATE
