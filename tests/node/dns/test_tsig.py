"""TSIG (RFC 8945), checked against dnspython in both directions."""

import time

import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.tsig
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.dns.query import parse
from node.dns.query_types import QueryClient, RespondSettings, Send, View
from node.dns.respond import respond, sign_substitute, truncated_response
from node.dns.tsig import (
    BADKEY,
    BADSIG,
    BADTIME,
    SharedKey,
    Signature,
    TsigSigner,
    Unsigned,
    is_signed_response,
    sign_request,
    verify_request,
)
from node.zone.name import from_text
from tests.support.dns.tsig import dnspython_key
from tests.support.dns.zones import zones

SECRET = b"0123456789abcdef0123456789abcdef"
ALGORITHMS = ["hmac-sha1", "hmac-sha224", "hmac-sha256", "hmac-sha384", "hmac-sha512"]


def key(algorithm: str = "hmac-sha256", name: str = "Key.Example", secret: bytes = SECRET) -> SharedKey:
    return SharedKey(from_text(name), from_text(algorithm), secret)


def signed(key_: SharedKey, question: str = "www.example.") -> tuple[bytes, dns.message.Message]:
    """Sign a query with dnspython."""
    message = dns.message.make_query(question, "A")
    message.use_tsig(dnspython_key(key_))
    return message.to_wire(), message


def verify(packet: bytes, *keys: SharedKey, now_s: int | None = None) -> Signature:
    query = parse(packet)
    assert query is not None
    assert query.tsig_start is not None
    now_s = int(time.time()) if now_s is None else now_s
    return verify_request(packet, query.tsig_start, {each.name: each for each in keys}, now_s)


ZONES = zones({"example.": "www A 192.0.2.1\n"})


def response_to(packet: bytes, *keys: SharedKey, now_s: int | None = None) -> bytes:
    settings = RespondSettings(keys={each.name: each for each in keys})
    view = View(ZONES, ready=True, node="ns1", settings=settings)
    now_s = int(time.time()) if now_s is None else now_s
    outcome = respond(packet, QueryClient("192.0.2.9", "udp"), view, 0, now_s)
    assert isinstance(outcome, Send)
    return outcome.packet


@pytest.mark.parametrize("algorithm", ALGORITHMS)
def test_signed_query_gets_signed_response(algorithm: str) -> None:
    key_ = key(algorithm)
    packet, message = signed(key_)
    assert verify(packet, key_).error == 0
    answer = dns.message.from_wire(
        response_to(packet, key_), keyring=dnspython_key(key_), request_mac=message.mac
    )
    assert answer.had_tsig
    assert answer.rcode() == dns.rcode.NOERROR
    assert answer.answer[0][0].address == "192.0.2.1"


@pytest.mark.parametrize("algorithm", ALGORITHMS)
def test_signed_request_is_valid(algorithm: str) -> None:
    """NOTIFY requests are signed."""
    key_ = key(algorithm)
    packet = sign_request(dns.message.make_query("www.example.", "A").to_wire(), key_, int(time.time()))
    assert dns.message.from_wire(packet, keyring=dnspython_key(key_)).had_tsig
    assert verify(packet, key_).error == 0


def test_signatures_of_multiple_messages() -> None:
    """RFC 8945 section 5.3.1: each one covers the one before."""
    key_ = key()
    packet, message = signed(key_)
    signer = TsigSigner(verify(packet, key_))
    context = None
    for number in range(3):
        answer = dns.message.make_response(dns.message.make_query("www.example.", "A"))
        answer.id = message.id
        data = signer.sign(answer.to_wire(), int(time.time()))
        read = dns.message.from_wire(
            data, keyring=dnspython_key(key_), request_mac=message.mac, multi=True, tsig_ctx=context
        )
        context = read.tsig_ctx
        assert read.had_tsig, number


@pytest.mark.parametrize(
    ("other", "error"),
    [
        (key(secret=b"another secret of that length..."), BADSIG),
        (key(name="other.example"), BADKEY),
        (key("hmac-sha512"), BADKEY),
    ],
)
def test_wrong_key_gets_unsigned_notauth(other: SharedKey, error: int) -> None:
    """RFC 8945 section 5.3.2."""
    packet, _ = signed(key())
    assert verify(packet, other).error == error
    answer = dns.message.from_wire(response_to(packet, other), keyring=False)
    assert answer.rcode() == dns.rcode.NOTAUTH
    assert answer.answer == []
    assert answer.tsig is not None
    assert answer.tsig[0].error == error
    assert answer.tsig[0].mac == b""


@pytest.mark.parametrize(("late_s", "error"), [(300, 0), (301, BADTIME), (-300, 0), (-301, BADTIME)])
def test_time_outside_fudge_gets_badtime(late_s: int, error: int) -> None:
    """RFC 8945 section 5.2.3: the response has the server's time, and is signed."""
    key_ = key()
    packet, message = signed(key_)
    now_s = verify(packet, key_).time_s + late_s
    assert verify(packet, key_, now_s=now_s).error == error
    if error:
        answer = dns.message.from_wire(response_to(packet, key_, now_s=now_s), keyring=False)
        assert answer.rcode() == dns.rcode.NOTAUTH
        assert answer.tsig is not None
        assert answer.tsig[0].error == BADTIME
        assert int.from_bytes(answer.tsig[0].other, "big") == now_s
        assert answer.tsig[0].time_signed == now_s - late_s
        assert answer.tsig[0].mac
    assert message.mac


def test_response_has_the_time_of_the_server_and_no_other_data() -> None:
    """RFC 8945 section 4.2. With the time of the request, the end of a long transfer would be rejected."""
    packet, _ = signed(key())
    now_s = verify(packet, key()).time_s + 200
    answer = dns.message.from_wire(response_to(packet, key(), now_s=now_s), keyring=False)
    assert answer.tsig[0].time_signed == now_s
    assert answer.tsig[0].other == b""


def test_only_a_signed_response_answers_a_signed_request() -> None:
    """RFC 8945 section 5.4."""
    now_s = int(time.time())
    unsigned = dns.message.make_query("www.example.", "A").to_wire()
    request = sign_request(unsigned, key(), now_s)
    response = response_to(request, key())
    assert is_signed_response(response, request, key(), now_s)
    assert not is_signed_response(response_to(unsigned), request, key(), now_s)
    assert not is_signed_response(response[:11], request, key(), now_s)


def with_mac_length(packet: bytes, length: int) -> bytes:
    read = dns.message.from_wire(packet, keyring=False)
    query = parse(packet)
    assert query is not None
    assert read.tsig is not None
    start = query.tsig_start
    rdata = read.tsig[0]
    changed = rdata.replace(mac=rdata.mac[:length].ljust(length, b"x")).to_wire()
    name = read.tsig.name.to_wire()
    fixed = b"\x00\xfa\x00\xff" + bytes(4)
    return packet[:start] + name + fixed + len(changed).to_bytes(2, "big") + changed


def test_truncated_mac() -> None:
    """RFC 8945 section 5.2.2.1: at least half of the MAC, else FORMERR."""
    key_ = key()
    packet, _ = signed(key_)
    assert verify(with_mac_length(packet, 16), key_).error == 0
    with pytest.raises(Unsigned):
        verify(with_mac_length(packet, 15), key_)
    assert (
        dns.message.from_wire(response_to(with_mac_length(packet, 15), key_), keyring=False).rcode()
        == dns.rcode.FORMERR
    )


def test_mac_that_is_too_long_gets_formerr() -> None:
    """RFC 8945 section 5.2.2.1."""
    assert response_to(with_mac_length(signed(key())[0], 33), key())[3] & 15 == dns.rcode.FORMERR


def test_wrong_length_of_other_data_gets_formerr() -> None:
    """RFC 8945 section 5.2. The MAC does not reveal it, because it is computed from the real length."""
    assert response_to(signed(key())[0][:-1] + b"\x01", key())[3] & 15 == dns.rcode.FORMERR


@given(st.binary(max_size=80), st.integers(0, 200))
def test_mutated_signed_query_raises_nothing(data: bytes, position: int) -> None:
    packet, _ = signed(key())
    position %= len(packet)
    mutated = packet[:position] + data + packet[position + len(data) :]
    if mutated != packet and len(mutated) >= 12 and not mutated[2] & 0x80:
        response_to(mutated, key())


def test_changed_message_gets_badsig() -> None:
    """The ID is not signed."""
    packet, _ = signed(key())
    query = parse(packet)
    assert query is not None
    assert query.tsig_start is not None
    changed = packet[:13] + b"x" + packet[14:]
    assert verify(changed, key()).error == BADSIG
    assert verify(b"\x00\x00" + packet[2:], key()).error == 0


def test_response_is_signed_with_original_id() -> None:
    """RFC 8945 section 4.3.2."""
    packet, query = signed(key())
    response = response_to((query.id ^ 1).to_bytes(2, "big") + packet[2:], key())
    answer = dns.message.from_wire(response, dnspython_key(key()), query.mac)
    assert answer.id == query.id ^ 1
    assert answer.had_tsig is True


@pytest.mark.parametrize("fields", ["00fa 0001 00000000", "00fa 00ff 00000001"])
def test_other_class_or_ttl_gets_formerr(fields: str) -> None:
    """RFC 8945 section 4.2."""
    packet = signed(key())[0].replace(bytes.fromhex("00fa 00ff 00000000"), bytes.fromhex(fields))
    assert response_to(packet, key())[3] & 15 == dns.rcode.FORMERR


def test_badtime_has_fudge_of_client_and_precedes_other_errors() -> None:
    """RFC 8945 section 5.2.3."""
    query = dns.message.make_query("www.example.", "A", use_edns=1)
    query.use_tsig(dnspython_key(key()), fudge=7)
    answer = dns.message.from_wire(response_to(query.to_wire(), key(), now_s=1), keyring=False)
    assert answer.rcode() == dns.rcode.NOTAUTH
    assert answer.tsig[0].fudge == 7


def test_truncated_response_has_noerror() -> None:
    """RFC 8945 section 5.3."""
    long_key = key(name=f"{'k' * 50}." * 3)
    packet, query = signed(long_key, f"{'n' * 50}." * 4 + "example.")
    answer = dns.message.from_wire(response_to(packet, long_key), dnspython_key(long_key), query.mac)
    assert answer.rcode() == dns.rcode.NOERROR
    assert answer.flags & dns.flags.TC == dns.flags.TC


def test_response_of_rate_limit_is_signed() -> None:
    packet, query = signed(key())
    view = View(ZONES, ready=True, node="ns1", settings=RespondSettings(keys={key().name: key()}))
    response = sign_substitute(packet, truncated_response(packet, view), view, int(time.time()))
    answer = dns.message.from_wire(response, dnspython_key(key()), query.mac)
    assert answer.had_tsig
    assert answer.flags & ~dns.flags.RD == dns.flags.QR | dns.flags.AA | dns.flags.TC
