"""No query exceeds a fixed amount of work, whatever a zone holds. Work is counted in steps, not in seconds."""

import ctypes
import mmap
import sys
from collections.abc import Callable
from functools import partial
from itertools import combinations
from types import FrameType
from typing import Any
from unittest.mock import patch
from zlib import crc32

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from node.dns import zone_chain
from node.dns.lookup import lookup
from node.dns.message import FORMERR, opt_record
from node.dns.query_types import Send
from node.dns.rate_limit import PLACES, Limiter, LimiterSettings
from node.dns.respond import respond
from node.dns.worker.native import NativeReader, open_library
from node.state.model.command import ChangeZone, PutZone
from node.state.model.command_types import PutRRset
from node.state.state import Changed, Refused
from node.zone.dnssec.name_hash import hash_label
from node.zone.files.zone_file import BadZoneFile, parse
from node.zone.name import Name, from_text
from node.zone.rrset import CNAME, MX, NSEC3, NSEC3PARAM, A, make_rrset
from node.zone.zone import Replacement, Zone, new_zone, with_changes
from scripts.bench.queries import APEX, CHOICES, PLAIN_QUERY, PLAIN_ZONES, Shape, make_queries, make_zone
from scripts.build_native import build
from tests.node.dns.signed_zones import Elsewhere
from tests.support.dns.answer_table import LOOPBACK, AnswerTable, packet
from tests.support.dns.zones import TCP, UDP, view, zones
from tests.support.state.machine import SETTINGS, seeded

pytestmark = pytest.mark.usefixtures("reader")

READER_STEPS_MAX = 150_000
"""Basic blocks of the compiled reader. A plain answer takes about 200, without its system calls."""
RESPOND_STEPS_MAX = 250_000
"""Lines of Python. A plain answer takes about 600."""
COUNTER = """
unsigned long steps;
__attribute__((no_sanitize_coverage)) void __sanitizer_cov_trace_pc(void) { steps++; }
"""
DEEP = Shape(labels=118, iterations=50, salt_bytes=32)


class CountingReader:
    """A compiled reader that counts the basic blocks it runs."""

    def __init__(self, library: ctypes.PyDLL) -> None:
        self.native = NativeReader(library)
        self._steps = ctypes.c_ulong.in_dll(library, "steps")

    def answer(self, table: AnswerTable, query: bytes) -> tuple[int, bytes | None]:
        """Return the steps and the response."""
        self.native.use_table(table.writer.heap.buffer)
        self._steps.value = 0
        with patch.object(self.native, "refresh"):
            response = self.native.answer(query, LOOPBACK)
        return self._steps.value, response


@pytest.fixture(name="library", scope="module")
def _library(tmp_path_factory: pytest.TempPathFactory) -> ctypes.PyDLL:
    folder = tmp_path_factory.mktemp("counting")
    (folder / "counter.c").write_text(COUNTER)
    if not build(folder / "counting.so", ("-fsanitize-coverage=trace-pc", str(folder / "counter.c"))):
        pytest.skip("there is no C compiler that counts basic blocks")
    return open_library(folder / "counting.so")


def count_lines(function: Callable[[], object]) -> int:
    """Return how many lines of Python a call runs."""
    lines = 0

    def trace(_frame: FrameType, event: str, _argument: object) -> Any:
        nonlocal lines
        lines += event == "line"
        return trace

    zone_chain.cached_owner.cache_clear()
    before = sys.gettrace()
    sys.settrace(trace)
    try:
        function()
    finally:
        sys.settrace(before)
    return lines


SHAPES = st.builds(Shape, **{name: st.sampled_from(values) for name, values in CHOICES.items()})


@settings(max_examples=settings().max_examples // 10)
@given(SHAPES)
@example(DEEP)
@example(Shape(118, 50, 32, aliases=16, targets=32, addresses=120, signatures=1000, types=95))
@example(Shape(targets=1000, addresses=1000))
@example(Shape(targets=1000, target_labels=118))
@example(Shape(aliases=1, targets=250, addresses=1, signatures=10, target_labels=118))
def test_no_query_exceeds_a_fixed_amount_of_work(library: ctypes.PyDLL, shape: Shape) -> None:
    table = AnswerTable({APEX: make_zone(shape)})
    reader = CountingReader(library)
    assert table.writer.render_failures == 0
    for text, query in make_queries(shape).items():
        steps, response = reader.answer(table, query)
        assert 0 < steps < READER_STEPS_MAX, text
        assert response is None or table.is_expected(query, response), text
        for client in (UDP, TCP):
            assert count_lines(partial(respond, query, client, view(table.zones))) < RESPOND_STEPS_MAX, text


@pytest.mark.parametrize("hashed_labels", [0, 1, 2, 58, 59, 116, 117, 118])
def test_closest_provable_encloser_takes_few_hashes(hashed_labels: int) -> None:
    """With opt-out, only the upper names have an NSEC3 record (RFC 5155 section 7.2.1)."""
    shape = Shape(labels=118, hashed_labels=hashed_labels)
    table = AnswerTable({APEX: make_zone(shape)})
    name = from_text("x." + "a." * 118 + "t.")
    zone_chain.cached_owner.cache_clear()
    answer = lookup(table.zones, name, A, dnssec=True)
    assert zone_chain.cached_owner.cache_info().misses <= 11
    first = next(rrset for rrset in answer.authority if rrset.type == NSEC3)
    assert hash_label(from_text("a." * hashed_labels + "t."), 0, b"") == first.name[1:33]
    query = packet(name, A, edns=1232, dnssec=True)
    assert table.answer(query) in table.expected(query, 1)


def test_response_above_the_rate_needs_no_hashes(library: ctypes.PyDLL) -> None:
    table = AnswerTable({APEX: make_zone(DEEP)})
    reader = CountingReader(library)
    query = make_queries(DEEP)["missing name"]
    whole, _ = reader.answer(table, query)
    limits = LimiterSettings(responses_per_s=1, slip=1)
    reader.native.use_limiter(Limiter(mmap.mmap(-1, 8 * PLACES), 1, 0, limits, bytes(range(16))))
    results = [reader.answer(table, query) for _ in range(50)]
    truncated = [steps for steps, response in results if response and response[2] & 2]
    assert truncated
    assert max(truncated) < whole // 10


def names_with_equal_crc(suffix: bytes, count: int) -> list[Name]:
    """Return names that have the same length and the same CRC-32.

    A CRC is linear, so Gaussian elimination finds sets of bit flips that cancel out.
    """
    letters = 60

    def name_with(flips: int) -> Name:
        return Name(
            bytes((letters,)) + bytes(98 if flips >> bit & 1 else 97 for bit in range(letters)) + suffix
        )

    rows = [(crc32(name_with(1 << bit)) ^ crc32(name_with(0)), 1 << bit) for bit in range(letters)]
    cancelling = []
    while rows:
        sum_, flips = rows.pop()
        if not sum_:
            cancelling.append(flips)
            continue
        high = 1 << sum_.bit_length() - 1
        rows = [(other ^ sum_, bits ^ flips) if other & high else (other, bits) for other, bits in rows]
    return [name_with(first ^ second ^ third) for first, second, third in combinations(cancelling, 3)][:count]


def test_chosen_names_do_not_collide(library: ctypes.PyDLL) -> None:
    names = names_with_equal_crc(APEX, 2_000)
    zone = make_zone(Shape())
    assert len(set(names)) == 2_000
    assert len(set(map(crc32, names))) == 1
    rrsets = [make_rrset(name, A, 60, [bytes(4)]) for name in names]
    table = AnswerTable({APEX: new_zone(APEX, [*zone.iter_rrsets(), *rrsets], 1)})
    reader = CountingReader(library)
    plain, _ = reader.answer(AnswerTable(PLAIN_ZONES), PLAIN_QUERY)
    steps = [reader.answer(table, packet(name, A))[0] for name in names[::20]]
    assert sum(steps) < 4 * plain * len(steps)


def test_name_that_takes_too_much_work_is_left_to_the_main_process() -> None:
    """The table has an answer for each type at the end of an alias. It gets them when they are fewer."""
    shape = Shape(labels=20, aliases=8, types=95)
    zone = make_zone(shape)
    query = make_queries(shape)["aliases to a missing type"][:-4] + bytes(4)
    table = AnswerTable({APEX: zone})
    assert table.writer.render_failures == 0
    assert table.answer(query) is None
    assert table.answer(make_queries(shape)["missing name"])
    end = from_text("*.c8." + "a." * 20 + "t.")
    fewer = with_changes(zone, [Replacement(end, 1000 + number, None) for number in range(95)], 2)
    table.change({APEX: fewer}, Changed(names=((APEX, end), (APEX, APEX)), zones=(APEX,)))
    assert table.answer(query) in table.expected(query, 1)


def test_additional_records_that_fit_are_kept_beside_a_large_rrset() -> None:
    many = "".join(f"a A 10.0.0.{number}\n" for number in range(200))
    table = AnswerTable(zones({"t.": f"@ MX 1 a\n@ MX 2 b\nb A 192.0.2.77\n{many}"}))
    assert table.expected(packet(APEX, MX), 1)[0].endswith(bytes((192, 0, 2, 77)))


def test_proof_for_two_wildcards_counts_once_towards_truncation() -> None:
    """The response just fits without its additional records."""
    shape = Shape(aliases=1, targets=1, addresses=1, signatures=10, target_labels=30)
    table = AnswerTable({APEX: make_zone(shape)})
    query = make_queries(shape)["aliases"]
    (expected,) = table.expected(query, 1)
    assert len(expected) > 1_200
    assert table.answer(query) in (None, expected)


def signed_zone(iterations: int, salt_bytes: int) -> Zone:
    return Elsewhere(iterations=iterations, salt=b"s" * salt_bytes).sign(zones({"t.": ""})[APEX])


@pytest.mark.parametrize(
    ("iterations", "salt_bytes", "words"),
    [(51, 0, "at most 50 iterations, not 51"), (0, 33, "at most 32 bytes, not 33")],
)
def test_expensive_nsec3_parameters_are_refused(iterations: int, salt_bytes: int, words: str) -> None:
    cluster = seeded()
    zone = signed_zone(iterations, salt_bytes)
    parameters = zone.get(APEX, NSEC3PARAM)
    assert parameters is not None
    for command in (
        PutZone(APEX, SETTINGS, tuple(zone.iter_rrsets())),
        ChangeZone(APEX, (PutRRset(parameters),), serial=2, create=SETTINGS),
    ):
        result = cluster.do(command).result
        assert isinstance(result, Refused)
        assert words in result.detail
    with pytest.raises(BadZoneFile, match=words):
        parse(f"@ NSEC3PARAM 1 0 {iterations} {'ab' * salt_bytes or '-'}\n", APEX, 300)
    assert not zone_chain.has_chain(zone)
    cluster.do(PutZone(APEX, SETTINGS, tuple(signed_zone(50, 32).iter_rrsets())))
    assert zone_chain.has_chain(cluster.state.zones[APEX])


@pytest.mark.parametrize(("labels", "aliases"), [(10, 17), (118, 3)])
def test_long_names_end_a_chain_of_aliases_early(labels: int, aliases: int) -> None:
    zone = make_zone(Shape(labels=labels, aliases=40))
    answer = lookup({APEX: zone}, from_text("x.c0." + "a." * labels + "t."), A)
    assert [rrset.type for rrset in answer.answer] == [CNAME] * aliases


def test_sender_cannot_make_a_query_expensive() -> None:
    bare = packet(from_text("www.example."), A)
    seen = view(PLAIN_ZONES)
    record = b"\0" + bytes(10)
    for query in (
        bare[:10] + b"\0\1" + bare[12:] + opt_record(((65_001, b""),) * 16_000, 0, 1232, dnssec_ok=False),
        bare[:10] + b"\x10\0" + bare[12:] + record * 0x1000,
        bare[:4] + bytes(6) + b"\x10\0" + record * 0x1000,
        bare[:10] + b"\0\1" + bare[12:] + b"\1a" * 30_000 + record,
    ):
        outcome = respond(query, TCP, seen)
        assert isinstance(outcome, Send)
        assert outcome.rcode == FORMERR
        assert count_lines(partial(respond, query, TCP, seen)) < 2_000
