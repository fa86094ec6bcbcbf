"""What the compiled reader and the main process record, and how the collector reads it."""

import ctypes
import ipaddress
import os
import random
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.dns.server.capture import Capture
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.sockets import OWN_MARK, build_test_query
from node.dns.table.shared_memory import create_memory
from node.dns.worker.native import load_library
from node.stats import memory
from node.stats.collector import read_sample, take_counts, take_samples
from node.stats.dnstap import encode_frames
from node.stats.memory import RECORD, SAMPLES_PER_S, WORD_DNSTAP_INTERVAL, WORD_OWN_MARK, CaptureMemory, Ring
from node.stats.recorder import AnsweredQuery, Recorder, Sampler
from node.stats.samples import NO_ZONE, Sample
from node.zone.name import Name, from_text
from tests.support.dns.answer_table import LOOPBACK, AnswerTable, packet
from tests.support.dns.zones import view, zones

ZONES = zones(
    {
        "example.": "www A 192.0.2.1\nalias CNAME www\n*.w A 192.0.2.2\nsub NS ns.out.\na.empty A 192.0.2.3\n",
        "a-much-longer-name.example.": "www A 192.0.2.4\n",
        "ab.": "x A 192.0.2.5\n",
    }
)
WWW = packet(from_text("www.example."), 1)


def new_memory(fd_user: Callable[[int], object] = lambda _: None) -> CaptureMemory:
    fd = create_memory("capture", memory.size_bytes(1))
    fd_user(fd)
    mapped = CaptureMemory(fd)
    os.close(fd)
    return mapped


class Answerer:
    """Answers queries with the compiled reader or the main process, and captures them in ``memory``."""

    def __init__(self, *, is_compiled: bool) -> None:
        self._is_compiled = is_compiled
        self._table = AnswerTable(ZONES)
        self.server = DnsServer(DnsSettings(()), lambda: view(ZONES))
        self.memory = new_memory(self._record_main_process)
        self._table.native.use_capture(self.memory, 0)

    def _record_main_process(self, fd: int) -> None:
        self.server.record = Capture(fd, Path("/nowhere"), self.server.view, "ns1").record

    def ask(self, query: bytes, address: bytes = LOOPBACK) -> bytes:
        if self._is_compiled:
            response: object = self._table.native.answer(query, address)
        else:
            response = self.server.answer_datagram(query, str(ipaddress.ip_address(address)))
        assert isinstance(response, bytes)
        return response

    def samples(self) -> list[Sample]:
        return take_samples(self.memory, {}, time.time())


@pytest.fixture(params=["compiled reader", "main process"])
def answerer(request: pytest.FixtureRequest) -> Answerer:
    return Answerer(is_compiled=request.param == "compiled reader")


@pytest.mark.usefixtures("reader")
def test_both_languages_have_one_layout() -> None:
    library = load_library()
    assert library is not None
    library.native_capture_size.restype = ctypes.c_size_t
    assert [memory.size_bytes(lines) for lines in (1, 66)] == [*map(library.native_capture_size, (1, 66))]


@pytest.mark.parametrize(
    ("name", "type_", "zone", "rcode"),
    [
        ("www.example", 1, "example", "NOERROR"),
        ("www.example", 28, "example", "NOERROR"),
        ("example", 6, "example", "NOERROR"),
        ("alias.example", 1, "example", "NOERROR"),
        ("x.y.w.example", 1, "example", "NOERROR"),
        ("x.w.example", 16, "example", "NOERROR"),
        ("x.sub.example", 1, "example", "NOERROR"),
        ("empty.example", 1, "example", "NOERROR"),
        ("x.ab", 1, "ab", "NOERROR"),
        ("www.a-much-longer-name.example", 1, "a-much-longer-name.example", "NOERROR"),
        ("\\027[2j.example", 1, "example", "NXDOMAIN"),
        ("elsewhere", 1, NO_ZONE, "REFUSED"),
    ],
)
def test_query_is_recorded(answerer: Answerer, name: str, type_: int, zone: str, rcode: str) -> None:
    before_s = time.time()
    answerer.ask(packet(Name(from_text(name).upper()), type_), bytes((192, 0, 2, 77)))
    (sample,) = answerer.samples()
    assert sample == Sample(sample.time_s, name, type_, rcode, zone, "", "192.0.2.0/24", "udp", 1)
    assert before_s - 0.001 <= sample.time_s <= time.time()
    assert take_counts(answerer.memory) == {(zone, rcode): 1}
    assert answerer.samples() == []
    assert take_counts(answerer.memory) == {}


@pytest.mark.parametrize(
    ("address", "network"),
    [("2001:db8:1:2ff::7", "2001:db8:1:200::/56"), ("::ffff:192.0.2.9", "192.0.2.0/24")],
)
def test_samples_have_networks_only(answerer: Answerer, address: str, network: str) -> None:
    answerer.ask(WWW, ipaddress.ip_address(address).packed)
    assert [sample.network for sample in answerer.samples()] == [network]


@pytest.mark.parametrize("zone", ["example", "."])
def test_own_test_query_is_not_recorded(answerer: Answerer, zone: str) -> None:
    answerer.memory.words[WORD_DNSTAP_INTERVAL] = 1
    response = answerer.ask(build_test_query(from_text(zone)))
    assert OWN_MARK not in response
    assert take_counts(answerer.memory) == {}
    assert answerer.samples() == []
    assert answerer.memory.lines[0].dnstap.peek(65_536)[0] == []


@pytest.mark.parametrize("mark", [bytes(8), b"12345678"])
def test_query_with_another_mark_is_recorded(answerer: Answerer, mark: bytes) -> None:
    answerer.memory.words[WORD_OWN_MARK] = 0  # as before the main process has set it
    answerer.ask(build_test_query(from_text("example")).replace(OWN_MARK, mark))
    assert take_counts(answerer.memory) == {("example", "NOERROR"): 1}


def test_transfer_is_counted() -> None:
    answerer = Answerer(is_compiled=False)
    answerer.server._answer(packet(from_text("example."), 252), "127.0.0.1", "tcp")
    assert take_counts(answerer.memory) == {("example", "NOERROR"): 1}


def test_counts_are_exact_and_few_samples_estimate_them() -> None:
    answerer = Answerer(is_compiled=True)
    missing = packet(from_text("no.ab."), 1)
    estimates: Counter[str] = Counter()
    sample_count = 0
    for _ in range(10):
        for query in (WWW, WWW, WWW, missing) * 1000:  # a fixed interval would see only one of the names
            answerer.ask(query)
        for sample in answerer.samples():
            estimates[sample.name] += sample.weight
            sample_count += 1
    assert take_counts(answerer.memory) == {("example", "NOERROR"): 30_000, ("ab", "NXDOMAIN"): 10_000}
    assert estimates == pytest.approx({"www.example": 30_000, "no.ab": 10_000}, rel=0.5)
    assert sample_count < 20_000


def test_sampling_follows_the_load() -> None:
    random.seed(1)
    sampler = Sampler()
    _, steady, calming, calm = (
        list(filter(None, [sampler.weigh(second) for _ in range(queries)]))
        for second, queries in enumerate((50_000, 50_000, 50, 50), 100)
    )
    assert len(steady) == pytest.approx(SAMPLES_PER_S, rel=0.2)
    assert sum(steady) == pytest.approx(50_000, rel=0.2)
    assert len(calming) < 10
    assert calm == [1] * 50


def test_dnstap_gets_every_nth_query_with_its_response(answerer: Answerer) -> None:
    ring = answerer.memory.lines[0].dnstap
    answerer.ask(WWW)
    assert ring.peek(10**6)[0] == []
    answerer.memory.words[WORD_DNSTAP_INTERVAL] = 3
    ring.words[0] = ring.words[1] = 2**64 - 60  # both the ring and its positions wrap around
    responses = [answerer.ask(WWW) for _ in range(7)]
    assert [record[RECORD.size :] for record in ring.peek(10**6)[0]] == [WWW + responses[0]] * 2


def test_full_ring_drops_and_counts(answerer: Answerer) -> None:
    ring = answerer.memory.lines[0].dnstap
    answerer.memory.words[WORD_DNSTAP_INTERVAL] = 1
    ring.words[0] = 2**25 - 50
    assert answerer.ask(WWW)
    assert answerer.memory.dnstap_dropped() == 1
    ring.clear()
    answerer.ask(WWW)
    assert answerer.memory.dnstap_dropped() == 1
    assert len(ring.peek(10**6)[0]) == 1


def record_at(recorder: Recorder, name: Name, time_s: int) -> None:
    answered = AnsweredQuery(b"", b"", "tls", name, 1, 0, name)
    recorder.record(answered, time_s * 10**9, lambda: LOOPBACK, lambda: 2)


def test_next_main_process_continues_the_counts() -> None:
    mapped = new_memory()
    for _ in range(2):
        record_at(Recorder(mapped, 0), from_text("a."), 1)
        assert take_counts(mapped) == {("a", "NOERROR"): 1}
    assert len(mapped.lines[0].rows()) == 2
    assert {(sample.client_class, sample.protocol) for sample in take_samples(mapped, {2: "eu"}, 1)} == {
        ("eu", "tls")
    }


@given(st.binary(min_size=256, max_size=256), st.integers(0, 2**64 - 1), st.integers(0, 300))
def test_corrupt_ring_is_emptied(data: bytes, tail: int, waiting: int) -> None:
    words = memoryview(bytearray(24)).cast("Q")
    words[0] = (tail + waiting) % 2**64
    words[1] = tail
    ring = Ring(words, memoryview(bytearray(data)))
    for _ in range(10):
        ring.release(ring.peek(1000)[1])
    assert words[0] == words[1]


@given(st.integers(0, 60), st.integers(0, 255))
def test_corrupt_record_is_harmless(place: int, value: int) -> None:
    name = from_text("www.some-zone.example.")
    record = bytearray(RECORD.pack(len(name), 0, 1, 0, 0, 1, 0, 0, 0, 9, 4, LOOPBACK) + name)
    record[place] = value
    encode_frames([bytes(record)], b"ns1", b"1")
    if sample := read_sample(bytes(record), {}, 0):
        assert sample.name.isprintable()
        assert sample.zone == "." or sample.name.endswith(sample.zone)
        assert sample.weight > 0


def test_corrupt_counts_are_harmless() -> None:
    mapped = new_memory()
    line = mapped.lines[0]
    line.count(line.add_zone(b"\x1b[2J"), 0)
    line.words[memory.LINE_ZONES] = 2**64 - 1
    assert take_counts(mapped) == {(NO_ZONE, "NOERROR"): 1}
