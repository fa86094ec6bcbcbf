"""A flood of expensive queries gets a fixed share of the main process, and harms no other zone."""

from typing import Any

import dns.message
import pytest

from node.dns.message import NXDOMAIN, SERVFAIL, opt_record
from node.dns.query_types import Outcome
from node.dns.respond import respond
from node.dns.server import dns_server, time_limit
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.util.faults import faults
from node.zone.budget import charge
from node.zone.name import from_text
from node.zone.rrset import MX, A
from scripts.bench.queries import APEX, Shape, make_zone
from tests.support.dns.answer_table import packet
from tests.support.dns.zones import view, zones

RECORDS = "* A 192.0.2.1\n" + "".join(
    f"few MX 1 m{number % 100}.example.\nmany MX 1 m{number}.example.\n" for number in range(600)
)
ZONES = zones({f"z{number}.": "* A 192.0.2.1\n" for number in range(1, 10)} | {"z0.": RECORDS})
ZONES |= {APEX: make_zone(Shape(iterations=50, salt_bytes=32))}
EXPENSIVE_S = 0.03


class Server:
    """A server with simulated clocks, on which queries that contain "slow" are expensive."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now_s = self.busy_s = 0.0
        self.slowdown = 1
        monkeypatch.setattr(faults, "_faults", {})
        monkeypatch.setattr(time_limit.time, "thread_time", lambda: self.busy_s)
        monkeypatch.setattr(dns_server, "respond", self._respond)
        self.server = DnsServer(DnsSettings(()), lambda: view(ZONES))
        self.server._time_limit = time_limit.TimeLimit(lambda: self.now_s)

    def _respond(self, query: bytes, *arguments: Any) -> Outcome:
        if b"slow" in query:
            charge(2 * time_limit.STEPS_IN_DEBT_MAX)
            self.busy_s += EXPENSIVE_S
            self.now_s += EXPENSIVE_S * self.slowdown
        return respond(query, *arguments)

    def answer_stream(self, query: bytes) -> bytes:
        response = self.server.streams.answer(query, "192.0.2.9", "tcp")
        assert isinstance(response, bytes)
        return response

    def rcode(self, name: str, type_: int = A, option: bytes = b"") -> int:
        self.now_s += 0.01
        opt = opt_record(((65_001, option),), 0, 1232, dnssec_ok=True)
        response = self.server.answer_datagram(
            packet(from_text(name), type_, edns=1232)[:-11] + opt, "192.0.2.9"
        )
        assert isinstance(response, bytes)
        return dns.message.from_wire(response).rcode()


@pytest.mark.parametrize("zone_count", [1, 9])
def test_flood_gets_a_fixed_share(monkeypatch: pytest.MonkeyPatch, zone_count: int) -> None:
    server = Server(monkeypatch)
    rcodes = {server.rcode(f"slow{number}.z{number % zone_count}.") for number in range(2_000)}
    assert rcodes == {0, SERVFAIL}
    assert time_limit.SHARE * server.now_s < server.busy_s < time_limit.SHARE * server.now_s + 1.5
    assert server.rcode("www.z9.") == 0
    assert {f"z{number}" for number in range(zone_count)} == {fault.subject for fault in faults.present()}
    server.now_s += 10
    assert server.rcode("slow.z0.") == 0


def flood(server: Server, name: str, option: bytes = b"") -> None:
    """Send expensive queries until one is refused. Then the clock goes back, so that the debt stays."""
    assert any(server.rcode(name, option=option) == SERVFAIL for _ in range(100))
    server.now_s -= 1


def test_usual_queries_and_transfers_go_on(monkeypatch: pytest.MonkeyPatch) -> None:
    """Anybody can put a zone into debt. That must not take its other names away, even those never asked for before."""
    server = Server(monkeypatch)
    flood(server, "slow.z0.")
    assert [server.rcode("new.z0."), server.rcode("few.z0.", MX)] == [0, 0]
    assert server.rcode("z0.", 251) != SERVFAIL
    flood(server, "slow.t.")
    assert server.rcode("missing.t.") == NXDOMAIN


def test_large_response_is_refused_only_in_debt(monkeypatch: pytest.MonkeyPatch) -> None:
    server = Server(monkeypatch)
    query = packet(from_text("many.z0."), MX)
    assert len(dns.message.from_wire(server.answer_stream(query)).answer[0]) == 600
    flood(server, "slow.z0.")
    assert dns.message.from_wire(server.answer_stream(query)).rcode() == SERVFAIL


def test_flood_of_long_queries_does_not_block_others(monkeypatch: pytest.MonkeyPatch) -> None:
    """Queries with padding or a signature are long, too."""
    server = Server(monkeypatch)
    flood(server, "www.z0.", b"slow" * 500)
    assert [server.rcode("www.z0."), server.rcode("www.z0.", option=bytes(400))] == [0, 0]


def test_flood_is_limited_on_a_busy_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    """The process gets a sixth of a processor, which is less than the share."""
    server = Server(monkeypatch)
    server.slowdown = 6
    assert SERVFAIL in {server.rcode("slow.z0.") for _ in range(20)}
