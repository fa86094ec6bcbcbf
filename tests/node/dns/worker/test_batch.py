"""Batches of datagrams with the compiled reader."""

import contextlib
import mmap
import random
import socket
import struct
import time
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.dns.rate_limit import ACCOUNTS_BYTES, Limiter, LimiterSettings
from node.dns.sockets import ListenAddress, open_datagram
from node.dns.worker import stats
from node.dns.worker.batch import Sender, SocketBatch, send_one
from node.dns.worker.native import BATCH, BATCHES, PACKET_BYTES_MAX
from node.state.state import Changed
from node.zone.name import Name, from_text
from node.zone.rrset import make_rrset
from node.zone.zone import Replacement, Zone, with_changes
from tests.support.dns.answer_table import AnswerTable, packet
from tests.support.dns.table import random_queries, random_zones
from tests.support.dns.zones import zones
from tests.support.ports import needs_ipv6

pytestmark = pytest.mark.usefixtures("reader")
APEX = from_text("example.")
WWW_NAME = from_text("www.example.")
WWW = packet(WWW_NAME, 1)
CHAOS = struct.pack("!6H", 3, 0, 1, 0, 0, 0) + from_text("id.server.") + struct.pack("!HH", 16, 3)


@pytest.fixture
def table() -> AnswerTable:
    return AnswerTable(zones({"example.": "www A 192.0.2.1\nwww A 192.0.2.2\nal CNAME www\n"}))


@pytest.fixture(
    params=["127.0.0.1", "0.0.0.0", *(pytest.param(each, marks=needs_ipv6) for each in ("::1", "::"))]
)
def listener(request: pytest.FixtureRequest) -> Iterator[socket.socket]:
    opened = open_datagram(ListenAddress(request.param, 0), is_shared=True)
    yield opened
    opened.close()


def connect(listener: socket.socket, host: str = "") -> socket.socket:
    client = socket.socket(listener.family, socket.SOCK_DGRAM)
    client.settimeout(30)
    address = host or ("::1" if listener.family == socket.AF_INET6 else "127.0.0.1")
    client.connect((address, listener.getsockname()[1]))
    return client


def serve_all(table: AnswerTable, batch: SocketBatch, count: int) -> None:
    """Serve until ``count`` datagrams were read."""
    deadline = time.monotonic() + 30
    while count > 0:
        count -= batch.serve(table.native)
        assert time.monotonic() < deadline


def test_each_response_goes_to_its_client(table: AnswerTable, listener: socket.socket) -> None:
    """Also if messages in between are forwarded or dropped."""
    forwarded: list[tuple[int, bytes, Sender]] = []
    batch = SocketBatch(4, listener, lambda *each: forwarded.append(each))
    clients = [connect(listener) for _ in range(40)]
    for number, client in enumerate(clients):
        query = [
            WWW,
            CHAOS,
            packet(from_text(f"n{number}.example."), 1),
            b"short",
            WWW[:2] + b"\x80" + WWW[3:],
        ][number % 5]
        client.send(number.to_bytes(2, "big") + query[2:])
    serve_all(table, batch, 40)
    for number, client in enumerate(clients):
        if number % 5 in (0, 2):
            answer = client.recv(4096)
            assert int.from_bytes(answer[:2], "big") == number
            assert answer[3] & 15 == (0 if number % 5 == 0 else 3)
    assert len(forwarded) == 8
    assert sum(table.words[stats.TIMES : stats.TIMES + stats.TIME_BUCKETS]) == 40
    assert table.words[stats.SHORT] == 8
    assert table.words[stats.ANSWER] == 8
    for number, query, sender in forwarded:
        assert number == 4
        assert send_one(listener, query[:2] + b"\x80" + query[3:], sender)
    for number, client in enumerate(clients):
        if number % 5 == 1:
            assert int.from_bytes(client.recv(4096)[:2], "big") == number
        client.close()


def ask_all(
    table: AnswerTable, batch: SocketBatch, client: socket.socket, queries: list[bytes]
) -> dict[int, bytes]:
    """Send numbered queries in batches; return the responses by number."""
    answers: dict[int, bytes] = {}
    client.setblocking(False)
    for start in range(0, len(queries), BATCH):
        part = queries[start : start + BATCH]
        for number, query in enumerate(part, start):
            client.send(number.to_bytes(2, "big") + query[2:])
        serve_all(table, batch, len(part))
        with contextlib.suppress(BlockingIOError):
            while True:
                answer = client.recv(PACKET_BYTES_MAX)
                answers[int.from_bytes(answer[:2], "big")] = answer
    return answers


@pytest.mark.parametrize("limits", [None, LimiterSettings(responses_per_s=1_000_000, exempt=())])
@given(zone_map=random_zones(), seed=st.integers(0, 10**6))
def test_batch_agrees_with_respond(
    limits: LimiterSettings | None, zone_map: dict[Name, Zone], seed: int
) -> None:
    """For repeated queries in any case and order, with and without a rate limit. All responses are counted."""
    table = AnswerTable(zone_map)
    rng = random.Random(seed)
    accounts = mmap.mmap(-1, ACCOUNTS_BYTES)
    limiter = None if limits is None else Limiter(accounts, 2, 0, limits, bytes(range(16)))
    forwarded: list[bytes] = []
    with open_datagram(ListenAddress("127.0.0.1", 0)) as listener, connect(listener) as client:
        table.native.use_limiter(limiter)
        batch = SocketBatch(0, listener, lambda _, query, __: forwarded.append(query))
        queries = list(random_queries(seed, 40)) * 4
        queries = [random_case(query, rng) if rng.random() < 0.5 else query for query in queries]
        rng.shuffle(queries)
        answers = ask_all(table, batch, client, queries)
    assert len(answers) + len(forwarded) == len(queries)
    assert len(answers) == sum(count for _, _, count in stats.answers(table.words.tolist()))
    for number, answer in answers.items():
        assert table.is_expected(number.to_bytes(2, "big") + queries[number][2:], answer)


def random_case(query: bytes, rng: random.Random) -> bytes:
    end = 12
    while query[end]:
        end += 1 + query[end]
    name = bytes(rng.choice(bytes((byte,)).lower() + bytes((byte,)).upper()) for byte in query[12:end])
    return query[:12] + name + query[end:]


def test_response_comes_from_queried_address(table: AnswerTable) -> None:
    """On a wildcard address, the kernel would choose another one."""
    listener = open_datagram(ListenAddress("0.0.0.0", 0), is_shared=True)
    batch = SocketBatch(0, listener, lambda *_: None)
    client = connect(listener, "127.0.0.77")
    client.send(WWW)
    serve_all(table, batch, 1)
    assert client.recv(4096)[:2] == WWW[:2]
    client.close()
    listener.close()


def test_messages_per_turn_are_limited(table: AnswerTable) -> None:
    """Oversized datagrams are counted and dropped."""
    listener = open_datagram(ListenAddress("127.0.0.1", 0))
    batch = SocketBatch(0, listener, lambda *_: None)
    client = connect(listener)
    for _ in range(BATCH * BATCHES + 6):
        client.send(WWW)
    client.send(bytes(PACKET_BYTES_MAX + 1))
    assert batch.serve(table.native) == BATCH * BATCHES
    assert batch.serve(table.native) == 7
    assert batch.serve(table.native) == 0
    assert table.words[stats.OVERSIZED] == 1
    assert sum(count for _, _, count in stats.answers(table.words.tolist())) == BATCH * BATCHES + 6
    client.close()
    listener.close()


@pytest.mark.parametrize("has_unusual_query", [False, True])
def test_compiled_reader_returns_to_python(table: AnswerTable, *, has_unusual_query: bool) -> None:
    """For a packet to forward, and for a table that was withdrawn."""
    listener = open_datagram(ListenAddress("127.0.0.1", 0))
    forwarded: list[bytes] = []
    batch = SocketBatch(0, listener, lambda _, query, __: forwarded.append(query))
    client = connect(listener)
    queries = [WWW] * (3 * BATCH)
    if has_unusual_query:
        queries[BATCH + 3] = CHAOS
    for query in queries:
        client.send(query)
    if not has_unusual_query:
        table.writer.withdraw()
    assert batch.serve(table.native) == (2 * BATCH if has_unusual_query else BATCH)
    assert batch.serve(table.native) == BATCH
    assert forwarded == ([CHAOS] if has_unusual_query else [WWW] * 2 * BATCH)
    client.close()
    listener.close()


def test_query_after_change_gets_new_response(table: AnswerTable) -> None:
    listener = open_datagram(ListenAddress("127.0.0.1", 0))
    batch = SocketBatch(0, listener, lambda *_: None)
    client = connect(listener)

    def ask(name: str) -> bytes:
        client.send(packet(from_text(name), 1))
        serve_all(table, batch, 1)
        return client.recv(4096)

    assert bytes((192, 0, 2, 1)) in ask("www.example.")
    assert ask("www.new.")[3] & 15 == 5
    changed = with_changes(
        table.zones[APEX], [Replacement(WWW_NAME, 1, make_rrset(WWW_NAME, 1, 60, [bytes((192, 0, 2, 9))]))], 2
    )
    new_zones = {APEX: changed, **zones({"new.": "www A 192.0.2.8\n"})}
    table.writer.publish(new_zones, Changed(names=((APEX, WWW_NAME),), zones=tuple(new_zones)))
    assert bytes((192, 0, 2, 9)) in ask("www.example.")
    assert bytes((192, 0, 2, 8)) in ask("www.new.")
    client.close()
    listener.close()


def test_reader_makes_room_for_many_new_zones(table: AnswerTable) -> None:
    """The main process answers one batch meanwhile."""
    table.change(table.zones | zones({f"z{number}.": "" for number in range(200)}), None)
    forwarded: list[bytes] = []
    with open_datagram(ListenAddress("127.0.0.1", 0)) as listener, connect(listener) as client:
        batch = SocketBatch(0, listener, lambda _, query, __: forwarded.append(query))
        assert [len(ask_all(table, batch, client, [WWW])) for _ in range(2)] == [0, 1]
    assert len(forwarded) == 1
