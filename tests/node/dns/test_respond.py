"""Responses to single messages: header, EDNS, size limits and CHAOS."""

import struct
from pathlib import Path

import dns.edns
import dns.flags
import dns.message
import dns.rcode
import dns.rdatatype
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from node.dns.query_types import Drop, QueryClient, RespondSettings, Send
from node.dns.respond import respond
from tests.node.dns.invariants import check
from tests.support.config_tables import dns_table
from tests.support.dns.zones import TCP, UDP, exchange, flags, query, texts, view, zones

ZONES = zones(
    {
        "example.": "www A 192.0.2.1\nwww A 192.0.2.2\nwww A 192.0.2.3\n"
        "mx MX 1 www\nsub NS ns.sub\nns.sub A 192.0.2.9\n"
        'long TXT "'
        + "x" * 250
        + '" "'
        + "y" * 250
        + '"\n'
        + "".join(f"many AAAA 2001:db8::{number:x}\n" for number in range(1, 60))
        + "".join(f"big TXT {'z' * 200}{number}\n" for number in range(100))
        + "".join(
            f"wide MX {number} target{number}\ntarget{number} AAAA 2001:db8::{number:x}\n"
            for number in range(14)
        )
        + "".join(
            f"heavy NS ns{number}.heavy\nns{number}.heavy AAAA 2001:db8::{number:x}\n" for number in range(13)
        ),
    }
)
VIEW = view(ZONES)
CORPUS = sorted((Path(__file__).parents[2] / "corpus" / "dns").glob("*.bin"))


def test_header_flags() -> None:
    """RFC 1035 section 4.1.1."""
    answer = exchange(query("www.example. A"), VIEW)
    assert flags(answer) == "QR AA RD"
    assert answer.rcode() == dns.rcode.NOERROR


@pytest.mark.parametrize("opcode", range(1, 16))
def test_only_queries_have_their_flags_copied(opcode: int) -> None:
    """RFC 8906 section 8.1.4."""
    request = struct.pack("!2H", 1, opcode << 11 | 0x0130) + query("example. SOA")[4:]
    outcome = respond(request, UDP, VIEW)
    assert isinstance(outcome, Send)
    assert int.from_bytes(outcome.packet[2:4]) & 0xFFF0 == 0x8000 | opcode << 11


@pytest.mark.parametrize(
    ("count", "rdata", "rcode"), [(8, b"1234", 0), (9, b"1234", 1), (1, b"123", 1), (1, b"", 1)]
)
def test_records_in_a_query(count: int, rdata: bytes, rcode: int) -> None:
    record = b"\xc0\x0c" + struct.pack("!HHIH", 1, 1, 0, len(rdata)) + rdata
    request = struct.pack("!6H", 1, 0, 1, 0, 0, count) + b"\3www\7example\0\0\1\0\1" + record * count
    outcome = respond(request, UDP, VIEW)
    assert isinstance(outcome, Send)
    assert outcome.rcode == rcode


def test_case_of_query_name_is_preserved() -> None:
    """RFC 4343 section 4.1."""
    answer = exchange(query("wWw.ExAmPlE. A"), VIEW)
    assert str(answer.question[0].name) == "wWw.ExAmPlE."
    assert str(answer.answer[0].name) == "wWw.ExAmPlE."


def test_label_with_binary_bytes() -> None:
    """RFC 2181 section 11."""
    packet = struct.pack("!6H", 7, 0, 1, 0, 0, 0) + b"\x02\xff\x00\x07example\x00" + struct.pack("!HH", 1, 1)
    assert exchange(packet, VIEW).rcode() == dns.rcode.NXDOMAIN


def test_compression_pointer_chain_is_short() -> None:
    """Names of a recursive DNAME end in one another. Resolvers follow few pointers for one name."""
    zone_map = zones({"example.": "grow DNAME b.grow\n"})
    answer = exchange(query("x.grow.example. A"), view(zone_map), TCP)
    assert len(answer.answer) == 18


def test_addresses_rotate() -> None:
    firsts = [
        exchange(query("www.example. A"), VIEW, rotation=number).answer[0][0].address for number in range(4)
    ]
    assert firsts == ["192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.1"]


@pytest.mark.parametrize(
    ("packet", "rcode"),
    [
        (struct.pack("!6H", 1, 0, 0, 0, 0, 0), dns.rcode.FORMERR),
        (struct.pack("!6H", 1, 0, 2, 0, 0, 0) + query("www.example. A")[12:] * 2, dns.rcode.FORMERR),
        (query("www.example. A") + b"\x00", dns.rcode.FORMERR),
        (query("www.example. A")[:-1], dns.rcode.FORMERR),
        (struct.pack("!6H", 1, 0, 1, 0, 0, 0) + b"\xc0\x0c" + struct.pack("!HH", 1, 1), dns.rcode.FORMERR),
        (
            struct.pack("!6H", 1, 0, 1, 0, 0, 0) + b"\x41" + b"a" * 65 + b"\x00\x00\x01\x00\x01",
            dns.rcode.FORMERR,
        ),
        (struct.pack("!6H", 1, 0, 1, 0, 0, 0) + b"\x01a" * 128 + b"\x00\x00\x01\x00\x01", dns.rcode.FORMERR),
        (struct.pack("!6H", 1, 2 << 11, 0, 0, 0, 0), dns.rcode.NOTIMP),
        (struct.pack("!6H", 1, 1 << 11, 1, 0, 0, 0) + b"\xff", dns.rcode.NOTIMP),
        (query("www.elsewhere. A"), dns.rcode.REFUSED),
        (query("example. AXFR"), dns.rcode.REFUSED),
        (query("www.example. AXFR"), dns.rcode.NOTAUTH),
        (query("elsewhere. IXFR"), dns.rcode.NOTAUTH),
        (query("www.example. A", rdclass="ANY"), dns.rcode.REFUSED),
        (query("www.example. A", rdclass="HS"), dns.rcode.REFUSED),
    ],
    ids=lambda value: None if isinstance(value, int) else "packet",  # query ids are random
)
def test_invalid_query_gets_rcode(packet: bytes, rcode: dns.rcode.Rcode) -> None:
    """RFC 1035 section 4.1.1."""
    answer = exchange(packet, VIEW)
    assert answer.rcode() == rcode
    assert answer.id.to_bytes(2, "big") == packet[:2]
    assert not answer.answer


@pytest.mark.parametrize(
    ("packet", "reason"),
    [(b"", "short"), (b"\x00" * 11, "short"), (b"\x00\x01\x80" + b"\x00" * 9, "answer")],
)
def test_short_messages_and_responses_are_dropped(packet: bytes, reason: str) -> None:
    """RFC 1035 section 7.3."""
    assert respond(packet, UDP, VIEW) == Drop(reason)


def test_servfail_until_node_is_ready() -> None:
    """With the extended error "Not Ready" (RFC 8914 section 4.15)."""
    answer = exchange(query("nothing.example. A", use_edns=0), view({}, ready=False))
    assert answer.rcode() == dns.rcode.SERVFAIL
    assert [option.code for option in answer.options if isinstance(option, dns.edns.EDEOption)] == [14]


class TestEdns:
    """RFC 6891."""

    def test_response_has_opt_only_if_query_has(self) -> None:
        """Section 6.1.1."""
        assert exchange(query("www.example. A"), VIEW).edns == -1
        answer = exchange(query("www.example. A", use_edns=0), VIEW)
        assert answer.edns == 0
        assert answer.payload == 1232
        assert answer.ednsflags == 0

    def test_do_flag_is_copied(self) -> None:
        """RFC 3225 section 3."""
        assert exchange(query("www.example. A", want_dnssec=True), VIEW).ednsflags == dns.flags.DO

    def test_other_version_gets_badvers(self) -> None:
        """Section 6.1.3."""
        answer = exchange(query("www.example. A", use_edns=1), VIEW)
        assert answer.rcode() == dns.rcode.BADVERS
        assert answer.edns == 0
        assert answer.answer == []

    def test_unknown_options_are_ignored(self) -> None:
        """Section 6.1.2."""
        options = [dns.edns.GenericOption(65001, b"abc"), dns.edns.GenericOption(65002, b"")]
        answer = exchange(query("www.example. A", use_edns=0, options=options), VIEW)
        assert answer.rcode() == dns.rcode.NOERROR
        assert answer.options == ()

    @pytest.mark.parametrize("question", ["www.example. A", "www.elsewhere. A"])
    def test_nsid(self, question: str) -> None:
        """RFC 5001 section 2.2. The empty option is last, where a careless parser loses it."""
        options = [dns.edns.GenericOption(3, b"")]
        answer = exchange(query(question, use_edns=0, options=options), VIEW)
        assert next(option for option in answer.options if option.otype == 3).nsid == b"ns1"

    def test_nsid_is_omitted_if_node_name_is_hidden(self) -> None:
        packet = query("www.example. A", use_edns=0, options=[dns.edns.GenericOption(3, b"")])
        assert exchange(packet, view(ZONES, RespondSettings(dns_table(nsid="")))).options == ()

    @pytest.mark.parametrize(
        "tail",
        [
            b"\x00\x00\x29\x04\xd0\x00\x00\x00\x00\x00\x00" * 2,
            b"\x01a\x00\x00\x29\x04\xd0\x00\x00\x00\x00\x00\x00",
            b"\x00\x00\x29\x04\xd0\x00\x00\x00\x00\x00\x03\x00\x03\x00",
            b"\x00\x00\x29\x04\xd0\x00\x00\x00\x00\x00\x06\x00\x03\x00\x09ab",
        ],
    )
    def test_invalid_opt_record_gets_formerr(self, tail: bytes) -> None:
        """Section 6.1.1: two OPT records, an owner that is not the root, truncated options."""
        plain = query("www.example. A")
        packet = plain[:10] + struct.pack("!H", len(tail) // 11 if len(tail) == 22 else 1) + plain[12:] + tail
        assert exchange(packet, VIEW).rcode() == dns.rcode.FORMERR


class TestSize:
    """Responses that are larger than the limit of the client or the server."""

    @pytest.mark.parametrize(
        ("edns", "is_truncated"),
        [({}, True), ({"use_edns": 0, "payload": 100}, True), ({"use_edns": 0, "payload": 4096}, True)],
    )
    def test_truncated_response_has_question_only(self, edns: dict[str, int], is_truncated: bool) -> None:
        """RFC 2181 section 9."""
        answer = exchange(query("many.example. AAAA", **edns), VIEW)
        assert bool(answer.flags & dns.flags.TC) == is_truncated
        assert str(answer.question[0].name) == "many.example."
        assert answer.answer == []

    def test_large_response_over_tcp(self) -> None:
        answer = exchange(query("big.example. TXT"), VIEW, TCP)
        assert answer.flags & dns.flags.TC == 0
        assert len(answer.answer[0]) == 100

    def test_payload_size_of_client_is_used(self) -> None:
        """RFC 6891 section 6.2.3."""
        assert dns.flags.TC & exchange(query("long.example. TXT"), VIEW).flags
        assert not dns.flags.TC & exchange(query("long.example. TXT", use_edns=0, payload=1232), VIEW).flags

    def test_omitted_additional_records_set_no_tc(self) -> None:
        """RFC 2181 section 9."""
        answer = exchange(query("wide.example. MX"), VIEW)
        assert answer.flags & dns.flags.TC == 0
        assert len(answer.answer[0]) == 14
        assert 0 < len(answer.additional) < 14

    def test_omitted_glue_sets_tc(self) -> None:
        """RFC 9471 section 3.1."""
        assert dns.flags.TC & exchange(query("x.heavy.example. A"), VIEW).flags
        whole = exchange(query("x.heavy.example. A", use_edns=0, payload=1232), VIEW)
        assert whole.flags & dns.flags.TC == 0
        assert len(whole.additional) == 13

    @given(
        st.integers(12, 1300),
        st.sampled_from(["many AAAA", "wide MX", "x.heavy A", "www A", "nothing A", "big TXT"]),
    )
    def test_response_fits_limit(self, payload: int, question: str) -> None:
        name, type_ = question.split()
        packet = query(f"{name}.example. {type_}", use_edns=0, payload=payload)
        outcome = respond(packet, UDP, VIEW)
        assert isinstance(outcome, Send)
        assert len(outcome.packet) <= max(512, min(payload, 1232))
        assert dns.message.from_wire(outcome.packet).question


class TestChaos:
    """Class CH (RFC 4892)."""

    @pytest.mark.parametrize(
        ("name", "text"),
        [
            ("version.bind.", "quorumdns"),
            ("VERSION.server.", "quorumdns"),
            ("id.server.", "ns1"),
            ("hostname.bind.", "ns1"),
        ],
    )
    def test_version_and_node_name(self, name: str, text: str) -> None:
        answer = exchange(
            query(f"{name} TXT", rdclass="CH"), view(ZONES, RespondSettings(dns_table(version="quorumdns")))
        )
        assert texts(answer.answer) == [f'{name} 0 CH TXT "{text}"']

    def test_hidden_names_are_refused(self) -> None:
        hidden = view(ZONES, RespondSettings(dns_table(nsid="")))
        for name in ("version.bind.", "id.server.", "www.example."):
            assert exchange(query(f"{name} TXT", rdclass="CH"), hidden).rcode() == dns.rcode.REFUSED


class TestInvariants:
    """``invariants.py`` holds for any input."""

    @pytest.mark.parametrize("path", CORPUS, ids=[path.stem for path in CORPUS])
    def test_fuzzer_corpus(self, path: Path) -> None:
        check(path.read_bytes())

    @given(st.binary(max_size=300))
    @example(b"\x00" * 12)
    def test_random_bytes(self, packet: bytes) -> None:
        check(packet)

    @given(
        st.sampled_from(
            [query("www.example. A"), query("x.heavy.example. A", use_edns=0), query("many.example. AAAA")]
        ),
        st.lists(st.tuples(st.integers(0, 70), st.integers(0, 255)), max_size=6),
        st.integers(0, 70),
    )
    def test_mutated_queries(self, packet: bytes, changes: list[tuple[int, int]], length: int) -> None:
        data = bytearray(packet)
        for position, byte in changes:
            data[position % len(data)] = byte
        check(bytes(data))
        check(bytes(data[:length]))


LONGEST_NAME = (b"\x3f" + b"\xff" * 63) * 3 + b"\x3d" + b"\xff" * 61 + b"\0"
UPDATE_FLAGS = 5 << 11
SOA = 6


def longest_update(payload_bytes: int) -> bytes:
    """Build an unsigned UPDATE for a zone name that takes 1000 characters as text."""
    opt = b"\0" + struct.pack("!HHIH", 41, payload_bytes, 0, 0)
    return struct.pack("!6H", 7, UPDATE_FLAGS, 1, 0, 0, 1) + LONGEST_NAME + struct.pack("!HH", SOA, 1) + opt


@pytest.mark.parametrize("payload_bytes", [0, 512, 1232, 4096])
def test_extended_error_fits_payload_size(payload_bytes: int) -> None:
    """RFC 6891 section 6.2.5, RFC 8914 section 3."""
    outcome = respond(longest_update(payload_bytes), QueryClient("192.0.2.1", "udp"), view(zones({})))
    assert isinstance(outcome, Send)
    assert len(outcome.packet) <= 512


def test_extended_error_does_not_amplify() -> None:
    packet = longest_update(4096)
    outcome = respond(packet, QueryClient("192.0.2.1", "udp"), view(zones({})))
    assert isinstance(outcome, Send)
    assert len(outcome.packet) < 2 * len(packet)


def test_unknown_tsig_key_does_not_amplify() -> None:
    """The algorithm name is never compressed (RFC 8945 section 4.2): 2 bytes would become 255."""
    question = LONGEST_NAME + struct.pack("!HH", SOA, 1)
    pointer = b"\xc0\x0c"
    fields = struct.pack("!HIHH", 0, 0, 300, 0) + struct.pack("!HHH", 7, 0, 0)
    tsig = pointer + struct.pack("!HHIH", 250, 255, 0, len(pointer + fields)) + pointer + fields
    packet = struct.pack("!6H", 7, 0, 1, 0, 0, 1) + question + tsig
    outcome = respond(packet, QueryClient("192.0.2.1", "udp"), view(zones({})))
    assert isinstance(outcome, Send)
    assert outcome.rcode == 1, "FORMERR"
    assert len(outcome.packet) <= len(packet)
