"""The compiled reader sheds what the main process has no place for, as ``backlog.py`` does."""

import contextlib
import ipaddress
import mmap
import random
import socket
from collections.abc import Iterator

import dns.flags
import dns.message
import dns.opcode
import dns.tsig
import dns.update
import pytest

from node.dns.rate_limit import ACCOUNTS_BYTES, Limiter, LimiterSettings
from node.dns.sockets import ListenAddress, open_datagram
from node.dns.worker import stats
from node.dns.worker.backlog import (
    ADDRESS_GROUPS,
    DATAGRAM_FLOWS,
    NO_TICKET,
    PLACES,
    Backlog,
    MessageKind,
    datagram_flow,
    flow_of_ticket,
    kind_of,
    shed_response,
)
from node.dns.worker.batch import SocketBatch
from scripts.fuzz import mutated
from tests.support.dns.answer_table import LOOPBACK, AnswerTable
from tests.support.dns.zones import zones
from tests.support.ports import needs_ipv6

pytestmark = pytest.mark.usefixtures("reader")
KEY = dns.tsig.Key("key", b"secret")


def query(
    name: str, type_: str = "RRSIG", class_: str = "IN", *, opcode: int = 0, is_signed: bool = False
) -> bytes:
    message = dns.message.make_query(name, type_, class_, want_dnssec=True)
    message.set_opcode(dns.opcode.Opcode(opcode))
    if is_signed:
        message.use_tsig(KEY)
    return message.to_wire()


FLOOD = query("www.one.")
MESSAGES = {
    FLOOD: MessageKind.QUERY,
    query("www.one.", "A", is_signed=True): MessageKind.SIGNED_QUERY,
    query("one.", "SOA", is_signed=True): MessageKind.TRANSFER,
    query("one.", "IXFR"): MessageKind.TRANSFER,
    query("one.", "SOA", opcode=4): MessageKind.NOTIFY,
    dns.update.UpdateMessage("one.", keyring=KEY).to_wire(): MessageKind.UPDATE,
    dns.update.UpdateMessage("one.").to_wire(): MessageKind.OTHER,
    query("id.server.", "TXT", "CH"): MessageKind.OTHER,
    FLOOD[:15]: MessageKind.OTHER,
}


class Worker:
    """The compiled reader on a socket, with a main process that never answers."""

    def __init__(self, listener: socket.socket) -> None:
        self.table = AnswerTable(zones({"one.": "www A 192.0.2.1\n", "two.": ""}))
        self.tickets: list[int] = []
        self.batch = SocketBatch(0, listener, lambda _, __, sender: self.tickets.append(sender.ticket))
        self._listener = listener

    def ask(self, packet: bytes, source: str = "127.0.0.1") -> bytes | None:
        """Return the response; empty if the packet was dropped, None if it was forwarded."""
        forwarded = len(self.tickets)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            client.bind((source, 0))
            client.sendto(packet, ("127.0.0.1", self._listener.getsockname()[1]))
            while not self.batch.serve(self.table.native):
                pass
            # A second datagram shows that no response is on its way.
            prefix = "::ffff:" if self._listener.family == socket.AF_INET6 else ""
            self._listener.sendto(b"", (prefix + source, client.getsockname()[1]))
            response = client.recv(4096)
        return None if len(self.tickets) > forwarded else response

    def fill(self) -> None:
        for flow in range(DATAGRAM_FLOWS):
            self.batch.backlog.by_flow[flow] = PLACES


@pytest.fixture
def worker() -> Iterator[Worker]:
    with contextlib.closing(open_datagram(ListenAddress("127.0.0.1", 0))) as listener:
        yield Worker(listener)


def test_flood_is_truncated_and_leaves_places_to_all_others(worker: Worker) -> None:
    responses = [worker.ask(FLOOD) for _ in range(PLACES)]
    assert responses == [None] * (PLACES // 2) + [shed_response(FLOOD)] * (PLACES // 2)
    assert worker.table.words[stats.SHED] == PLACES // 2
    response = dns.message.from_wire(shed_response(FLOOD))
    assert dns.message.from_wire(FLOOD).is_response(response)
    assert response.flags & dns.flags.TC == dns.flags.TC
    assert response.edns == 0
    assert response.ednsflags == dns.flags.DO
    for other in (*list(MESSAGES)[1:], query("two.")):
        assert [worker.ask(other) for _ in range(20)] == [None] * 20
    assert None is worker.ask(FLOOD, "127.0.0.2")
    assert dns.message.from_wire(worker.ask(query("www.one.", "A")) or b"").answer
    for ticket in list(worker.tickets):
        worker.batch.backlog.release(ticket)
    assert None is worker.ask(FLOOD)


def test_forged_addresses_leave_places_to_other_zones(worker: Worker) -> None:
    responses = [worker.ask(FLOOD, f"127.0.{number // 200}.{1 + number % 200}") for number in range(2 * PLACES)]
    assert responses.count(None) < PLACES
    assert [worker.ask(query("two.")) for _ in range(10)] == [None] * 10


def test_only_queries_get_a_truncated_response(worker: Worker) -> None:
    worker.fill()
    for packet, kind in MESSAGES.items():
        is_query = dns.opcode.from_flags(packet[2] << 8) == dns.opcode.QUERY and packet != FLOOD[:15]
        assert bool(worker.ask(packet)) == is_query
        assert kind_of(datagram_flow(packet, LOOPBACK, lambda _: 0)) == kind


def test_compiled_reader_agrees_with_python(worker: Worker) -> None:
    chance = random.Random(1)
    compared = 0
    for packet in (*MESSAGES, *(mutated(list(MESSAGES), chance) for _ in range(600))):
        worker.batch.backlog.clear()
        source = f"127.0.{chance.randrange(256)}.{chance.randrange(1, 255)}"
        if worker.ask(packet, source) is not None:
            continue
        flow = flow_of_ticket(worker.tickets[-1])
        expected = datagram_flow(packet, socket.inet_aton(source), lambda _: 0)
        assert kind_of(expected) == kind_of(flow), packet
        assert expected % ADDRESS_GROUPS == flow % ADDRESS_GROUPS, packet
        worker.batch.backlog.by_flow[flow] = PLACES
        assert shed_response(packet) == worker.ask(packet, source)
        assert len(shed_response(packet)) <= len(packet)
        compared += 1
    assert compared > 300


def test_truncated_responses_have_the_rate_limit(worker: Worker) -> None:
    limits = LimiterSettings(responses_per_s=0, slip=0)
    worker.table.native.use_limiter(Limiter(mmap.mmap(-1, ACCOUNTS_BYTES), 1, 0, limits, bytes(16)))
    worker.fill()
    assert worker.ask(FLOOD) == b""


def test_clearing_frees_lost_places_once() -> None:
    backlog = Backlog()
    tickets = [backlog.admit(7) for _ in range(PLACES // 2)]
    assert backlog.admit(7) == NO_TICKET
    backlog.clear()
    assert NO_TICKET not in [backlog.admit(7) for _ in tickets]
    for ticket in tickets:
        backlog.release(ticket)
    assert backlog.admit(7) == NO_TICKET


@needs_ipv6
def test_ipv4_clients_stay_apart_on_a_socket_for_both_families() -> None:
    """systemd passes such sockets."""
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as listener:
        listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        listener.bind(("::ffff:127.0.0.1", 0))
        worker = Worker(listener)
        for source in ("127.0.0.1", "127.0.0.2"):
            assert None is worker.ask(FLOOD, source)
            mapped = socket.inet_pton(socket.AF_INET6, f"::ffff:{source}")
            flow = datagram_flow(FLOOD, mapped, lambda _: 0)
            assert flow % ADDRESS_GROUPS == flow_of_ticket(worker.tickets[-1]) % ADDRESS_GROUPS
        assert worker.tickets[0] != worker.tickets[1]
        limits = LimiterSettings(responses_per_s=0, slip=0, exempt=(ipaddress.ip_network("127.0.0.2/32"),))
        worker.table.native.use_limiter(Limiter(mmap.mmap(-1, ACCOUNTS_BYTES), 1, 0, limits, bytes(16)))
        worker.fill()
        assert worker.ask(FLOOD) == b""
        assert worker.ask(FLOOD, "127.0.0.2") == shed_response(FLOOD)
