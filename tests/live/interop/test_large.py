"""A large zone transfer does not delay queries."""

import resource
import shutil
import socket
import statistics
import subprocess
import time
from collections.abc import Iterator

import pytest

from node.dns.query_types import RespondSettings, View
from node.zone.name import Name, from_text
from node.zone.rrset import NS, SOA, RRset, make_rrset
from node.zone.rrset import A as ADDRESS
from node.zone.zone import Zone, new_zone
from tests.live.interop.quorumdns_server import ServerThread
from tests.support.dns.zones import query

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(shutil.which("kdig") is None, reason="kdig is not installed"),
]

RECORDS = 100_000
SLOW_S = 0.25
"""Far more than an answer takes between two messages of a transfer, far less than a transfer."""
GIVEN_UP_S = 120
GROWN_OCTETS_MAX = 64 * 2**20


def large_zone(records: int) -> dict[Name, Zone]:
    apex = from_text("large.example")
    server = from_text("ns.large.example")
    soa = make_rrset(apex, SOA, 300, [server + server + bytes(16) + b"\x00\x00\x00\x3c"])

    def rrsets() -> Iterator[RRset]:
        yield soa
        yield make_rrset(apex, NS, 300, [server])
        for number in range(records):
            yield make_rrset(
                from_text(f"host-{number}.large.example"), ADDRESS, 300, [number.to_bytes(4, "big")]
            )

    return {apex: new_zone(apex, rrsets(), 1)}


def ask(port: int) -> float:
    """Return the seconds of one query."""
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(30)
        client.connect(("127.0.0.1", port))
        started = time.monotonic()
        client.send(query("host-7.large.example. A"))
        assert client.recv(512)[7] == 1
        return time.monotonic() - started


def transfer(records: int) -> tuple[list[float], int]:
    """Return the seconds of queries during a transfer, and the memory it took in bytes."""
    shown = View(large_zone(records), ready=True, node="ns1", settings=RespondSettings())
    with ServerThread(lambda: shown) as ours:
        before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        words = ["kdig", "@127.0.0.1", "-p", str(ours.port), "+noall", "large.example", "AXFR"]
        started = time.monotonic()
        with subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as client:
            waits = [ask(ours.port)]
            while client.poll() is None and time.monotonic() - started < GIVEN_UP_S:
                waits.append(ask(ours.port))
            client.kill()
        assert client.returncode == 0
        assert ours.server is not None
        assert ours.server.counters.queries["tcp", "AXFR"] == 1
    return waits, (resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before) * 1024


def test_queries_are_answered_during_a_large_transfer() -> None:
    waits, grown = transfer(RECORDS)
    assert statistics.median(waits) < SLOW_S
    assert grown < GROWN_OCTETS_MAX
