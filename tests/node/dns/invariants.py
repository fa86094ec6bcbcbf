"""Invariants for any input, shared by the property tests, the corpus and the fuzzer."""

import dns.message
import dns.rrset

from node.dns.access import LOOPBACK, Access
from node.dns.query_types import Drop, Forward, Outcome, QueryClient, RespondSettings, Send, Stream, View
from node.dns.respond import respond
from node.dns.tsig import SharedKey
from node.zone.grant import grant_from_text
from node.zone.name import from_text
from tests.support.config_tables import dns_table
from tests.support.dns.zones import zones

ZONES = zones(
    {
        "example.": "www A 192.0.2.1\nwww A 192.0.2.2\n*.wild A 192.0.2.3\n"
        "alias CNAME www\nloop CNAME loop\ntree DNAME wild\n"
        "grow DNAME b.grow\nsub NS ns.sub\nns.sub A 192.0.2.9\nmx MX 1 www\n_s._tcp SRV 1 1 1 www\n"
        + "".join(f"big TXT {'z' * 200}{number}\n" for number in range(60)),
        "a.": "@ A 192.0.2.4\n",
    }
)
KEY = SharedKey(from_text("key."), from_text("hmac-sha256"), b"secretsecret")
SETTINGS = RespondSettings(
    dns_table(forward_for=LOOPBACK),
    cookie_secrets=(bytes(16),),
    keys={KEY.name: KEY},
    access=Access(updates={KEY.name: (grant_from_text("**.example"),)}),
)
VIEW = View(ZONES, ready=True, node="ns1", settings=SETTINGS)
CLIENTS = (
    QueryClient("192.0.2.1", "udp"),
    QueryClient("127.0.0.1", "tcp", 10.0),
    QueryClient("2001:db8::1", "tls", 10.0),
)


def check(packet: bytes) -> Outcome:
    """Send the bytes over every transport, check each outcome, and return the outcome over UDP."""
    outcomes = [respond(packet, client, VIEW, 1, 1_000_000_000) for client in CLIENTS]
    for outcome, limit in zip(outcomes, (1232, 65_535, 65_535), strict=True):
        if isinstance(outcome, Drop):
            assert len(packet) < 12 or packet[2] & 0x80, "only what cannot be answered is dropped"
        elif isinstance(outcome, Send):
            check_response(packet, outcome.packet, limit)
        elif isinstance(outcome, Stream):
            for message in outcome.messages:
                check_response(packet, message, limit)
        elif isinstance(outcome, Forward):
            check_forwarded(packet, outcome, limit)
    return outcomes[0]


def check_forwarded(packet: bytes, outcome: Forward, limit: int) -> None:
    """Check the forwarded query, and the responses after a timeout and after an upstream response."""
    asked = dns.message.from_wire(outcome.packet)
    assert asked.id == 0, "not a plain question"
    assert outcome.packet[2] & 0xF8 == 0, "not a plain question"
    assert len(outcome.packet) <= len(packet), "more is asked than was"
    check_response(packet, outcome.finish(None).packet, limit)
    reply = dns.message.make_response(asked, recursion_available=True)
    reply.answer.append(dns.rrset.from_text(asked.question[0].name, 60, asked.question[0].rdclass, "TXT", "x"))
    check_response(packet, outcome.finish(reply.to_wire()).packet, limit)


def check_response(packet: bytes, answer: bytes, limit: int) -> None:
    """Check ID, opcode, question and size of a response, and parse it with dnspython."""
    assert not packet[2] & 0x80, "an answer was answered"
    assert packet[:2] == answer[:2], "the id differs"
    assert answer[2] & 0x80, "the answer is no answer"
    assert packet[2] & 0x78 == answer[2] & 0x78, "the opcode differs"
    assert len(answer) <= limit, "the answer is too long"
    if answer[4:6] == b"\x00\x01":
        end = question_end(answer)
        assert packet[12:end] == answer[12:end], "the question differs"
    # Read as the answer to a query: the other library wants more of an UPDATE's answer than RFC 2136 section 3.8.
    dns.message.from_wire(answer[:2] + bytes((answer[2] & 0x87,)) + answer[3:], keyring=False)


def question_end(message: bytes) -> int:
    position = 12
    while message[position]:
        position += 1 + message[position]
    return position + 5
