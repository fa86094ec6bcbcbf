"""Host names: the cost of stable targets, and the time until all nodes answer with a changed one.

Three nodes ask a resolver in this process. Like a real one, it counts TTLs down and sees a change only after them.
"""

import argparse
import contextlib
import math
import os
import random
import socket
import statistics
import struct
import tempfile
import threading
import time
from pathlib import Path

import requests

from node.dns_client import build_query
from node.zone.name import Name, from_text
from node.zone.rrset import SOA, A
from scripts.bench.support import failover_systems as systems
from scripts.bench.support.process_usage import processor_s

FIRST, SECOND = (socket.inet_aton(address) for address in ("192.0.2.1", "192.0.2.2"))
_BATCH = 250
NEGATIVE_TTL_S = 60
_SOA_RECORD = b"\0" + struct.pack("!2HIH2x5I", SOA, 1, NEGATIVE_TTL_S, 22, 1, 1, 1, 1, NEGATIVE_TTL_S)
"""The SOA record of the root, with the root as both of its names."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--names", type=int, default=1_000, help="host names (default %(default)s)")
    parser.add_argument("--ttl", type=int, default=60, help="of the targets (default %(default)s)")
    parser.add_argument("--seconds", type=int, default=120, help="of stable names (default %(default)s)")
    parser.add_argument("--changes", type=int, default=20, help="targets that change (default %(default)s)")


class CachingResolver:
    """Answers A queries with ``FIRST``, or ``SECOND`` after a change. No name has AAAA records."""

    def __init__(self, ttl_s: int) -> None:
        self.changed: set[Name] = set()
        self.queries = 0
        self._ttl_s = ttl_s
        self._cache: dict[Name, tuple[float, bytes]] = {}
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2**22)
        self._socket.bind(("127.0.0.1", 0))
        self.port = self._socket.getsockname()[1]
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        while True:
            query, client = self._socket.recvfrom(512)
            self.queries += 1
            end = query.index(b"\0", 12) + 1
            is_a = query[end + 1] == A
            record = self._a_record(Name(query[12:end])) if is_a else _SOA_RECORD
            header = query[:2] + struct.pack("!5H", 0x8180, 1, is_a, not is_a, 0)
            self._socket.sendto(header + query[12 : end + 4] + record, client)

    def _a_record(self, name: Name) -> bytes:
        now_s = time.monotonic()
        if name not in self._cache or self._cache[name][0] <= now_s:
            self._cache[name] = now_s + self._ttl_s, SECOND if name in self.changed else FIRST
        expires_s, address = self._cache[name]
        return struct.pack("!3HIH", 0xC00C, A, 1, math.floor(expires_s - now_s), 4) + address


def run(arguments: argparse.Namespace) -> int:
    """Measure and print."""
    resolver = CachingResolver(arguments.ttl)
    with tempfile.TemporaryDirectory(prefix="bench-hosts-") as home:
        tables = f'[checks]\nresolvers = ["127.0.0.1:{resolver.port}"]\n'
        cluster = systems.ours(Path(home) / "ours", [], 80, tables=tables)
        try:
            cluster.start()
            systems.wait_until(lambda: _log_index(cluster.api) > 0, "the cluster")
            _wait_until_quiet(cluster.api)
            idle = _measure_shares(cluster, min(arguments.seconds, 20))
            _create_aliases(cluster.api, arguments.names)
            _wait_until_quiet(cluster.api)
            index = _log_index(cluster.api)
            queries = resolver.queries
            busy = _measure_shares(cluster, arguments.seconds)
            entries = _log_index(cluster.api) - index
            queries = resolver.queries - queries
            delays_s = _measure_changes(cluster, resolver, arguments)
        finally:
            cluster.stop()
    print(f"{arguments.names} stable names with TTL {arguments.ttl}, {arguments.seconds} s:")
    print(f"  log entries: {entries}; queries of all nodes: {queries}")
    for number, (before, after) in enumerate(zip(idle, busy, strict=True), start=1):
        print(f"  ns{number}: {after:.1%} of a processor; without the names {before:.1%}")
    if delays_s:
        print(
            f"{len(delays_s)} changed targets were answered by all nodes after {statistics.median(delays_s):.1f} s "
            f"(median), at most {max(delays_s):.1f} s; the TTL plus 12 s is {arguments.ttl + 12} s"
        )
    print(f"load of the machine: {os.getloadavg()[0]:.1f} on {os.cpu_count()} processors")
    return 0


def _log_index(api: str) -> int:
    """Return the index of the last entry that the node has applied; 0 while it does not answer."""
    with contextlib.suppress(requests.RequestException):
        response = requests.get(f"{api}/v1/zones", timeout=10)
        return int(response.headers["Qdns-Index"]) if response.ok else 0
    return 0


def _wait_until_quiet(api: str) -> None:
    """Wait until no entry has been written for five seconds."""

    def is_quiet() -> bool:
        index = _log_index(api)
        time.sleep(5)
        return index == _log_index(api)

    systems.wait_until(is_quiet, "a log without new entries", 300)


def _create_aliases(api: str, count: int) -> None:
    operations = [
        {
            "method": "PUT",
            "path": f"/v1/services/h{number}.failover.test",
            "body": {"healthcheck": "none", "endpoints": [f"h{number}.cloud.test"]},
        }
        for number in range(count)
    ]
    for start in range(0, count, _BATCH):
        body = {"operations": operations[start : start + _BATCH]}
        requests.post(f"{api}/v1/batch", json=body, timeout=60).raise_for_status()


def _measure_shares(cluster: systems.System, seconds: int) -> list[float]:
    """Return the share of one processor that each node uses, with its workers."""
    before_s = [processor_s(process.pid) for process in cluster.processes]
    time.sleep(seconds)
    after_s = [processor_s(process.pid) for process in cluster.processes]
    return [(after - before) / seconds for before, after in zip(before_s, after_s, strict=True)]


def _measure_changes(
    cluster: systems.System, resolver: CachingResolver, arguments: argparse.Namespace
) -> list[float]:
    """Change targets at random times within one period of the lookups; return the seconds until all nodes follow."""
    chance = random.Random(1)
    started_s = time.monotonic()
    period_s = max(arguments.ttl, 10)
    numbers = chance.sample(range(arguments.names), min(arguments.changes, arguments.names))
    change_at_s = {number: started_s + chance.uniform(0, period_s) for number in numbers}
    delays_s: list[float] = []

    def poll() -> bool:
        for number, at_s in list(change_at_s.items()):
            if at_s <= time.monotonic():
                resolver.changed.add(from_text(f"h{number}.cloud.test"))
                if all(_has_changed(server, number) for server in cluster.servers):
                    delays_s.append(time.monotonic() - change_at_s.pop(number))
        time.sleep(0.1)
        return not change_at_s

    systems.wait_until(poll, "the changed addresses", 3 * period_s + 60)
    return delays_s


def _has_changed(server: tuple[str, int], number: int) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock, contextlib.suppress(TimeoutError):
        sock.settimeout(1)
        sock.sendto(build_query(from_text(f"h{number}.failover.test"), A), server)
        return SECOND in sock.recv(4096)
    return False
