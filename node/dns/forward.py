"""Forwarded queries for names outside our zones: permission, query and response."""

import struct
from dataclasses import dataclass

from node.dns import message
from node.dns.message import ExtendedError, Response
from node.dns.query import HEADER_BYTES, OPT, QUERY, RECURSION_DESIRED, Query, parse
from node.dns.query_types import NOT_AUTHORITATIVE, PROHIBITED, Exchange
from node.util.addresses import is_in

_AA = 0x0400
_TC = 0x0200
_RA = 0x0080
_PASSED_ON = RECURSION_DESIRED | 0x0030
"""The flags that the forwarder gets from the client's query: RD, AD and CD."""
_OWN_OPTIONS_BYTES = 64
"""Space that is reserved for our own EDNS options: the cookie, and NSID if it fits."""
NO_ANSWER = 22
"""No reachable authority (RFC 8914 section 4.23)."""


@dataclass(frozen=True, slots=True)
class ForwardQuery:
    """Result of a step: the query is to be forwarded."""


def refusal_reason(exchange: Exchange) -> str | None:
    """Return why a query outside our zones is not forwarded, or None if it is.

    The reason is empty if forwarding is off or was not requested.
    """
    query = exchange.query
    networks = exchange.view.settings.forward_for
    question = query.question
    if not networks or query.opcode != QUERY or question is None or not query.flags & RECURSION_DESIRED:
        return ""
    if not is_in(exchange.client.address, networks):
        return f"forward_for does not list the address {exchange.client.address}"
    if exchange.signature is not None or 128 <= question.type < 255 or question.type == OPT:
        return "signed queries, zone transfers and other meta queries are not forwarded"
    return None


def forwarded_query(query: Query, limit: int) -> bytes:
    """Return the query for the forwarder, with ID 0; ``limit`` is the longest response for the client."""
    assert query.question is not None
    question = query.question
    flags = query.flags & _PASSED_ON
    opt = b""
    if query.edns is not None:
        payload = max(message.PLAIN_UDP_BYTES_MAX, min(limit, 1232) - _OWN_OPTIONS_BYTES)
        opt = struct.pack("!BHHIH", 0, OPT, payload, 0x8000 if query.dnssec_ok else 0, 0)
    header = struct.pack("!6H", 0, flags, 1, 0, 0, int(bool(opt)))
    return header + question.spelled + struct.pack("!HH", question.type, question.class_) + opt


def is_answer_to(packet: bytes, answer: bytes, id_: int) -> bool:
    """Say whether a message is a well-formed response with this ID to this query."""
    response = parse(answer)
    query = parse(packet)
    if response is None or query is None or response.question is None or query.question is None:
        return False
    if not response.is_answer or response.opcode != QUERY or response.id != id_ or response.fault is not None:
        return False
    echoed = response.question
    asked = query.question
    return (echoed.name, echoed.type, echoed.class_) == (asked.name, asked.type, asked.class_)


def is_truncated(answer: bytes) -> bool:
    """Say whether the response is truncated (TC)."""
    return bool(answer[2] & _TC >> 8)


def is_server_failure(answer: bytes) -> bool:
    """Say whether another server may have a better response."""
    return answer[3] & 15 in (message.SERVFAIL, message.REFUSED)


def client_response(
    query: Query, answer: bytes, options: tuple[tuple[int, bytes], ...], limit: int, payload: int
) -> bytes:
    """Turn a valid response of a forwarder into ours.

    It gets the client's ID and spelling, RA, no AA, and our options; TC if it is longer than ``limit``.
    """
    response = parse(answer)
    assert response is not None
    assert query.question is not None
    flags = response.flags & ~_AA | _RA
    start = HEADER_BYTES + len(query.question.spelled)
    packet = (
        struct.pack("!HH", query.id, flags) + answer[4:HEADER_BYTES] + query.question.spelled + answer[start:]
    )
    # Only a last OPT record can be replaced: moving other records would break compression pointers.
    if response.edns is not None and query.edns is not None and response.edns.is_last:
        kept = tuple(option for option in response.edns.options if option[0] == message.EXTENDED_ERROR)
        packet = packet[: response.edns.start] + message.opt_record(
            (*kept, *options), response.edns.extended_rcode, payload, dnssec_ok=query.dnssec_ok
        )
    if len(packet) <= limit:
        return packet
    opt = b"" if query.edns is None else message.opt_record((), 0, payload, dnssec_ok=query.dnssec_ok)
    header = struct.pack("!6H", query.id, flags | _TC, 1, 0, 0, int(bool(opt)))
    return header + packet[HEADER_BYTES : start + 4] + opt


def no_answer_response() -> Response:
    return Response(message.SERVFAIL, error=ExtendedError(NO_ANSWER, "no forwarder answered in time"))


def forward_or_refuse(exchange: Exchange) -> Response | ForwardQuery:
    """Forward a query outside our zones, or refuse it with the reason."""
    reason = refusal_reason(exchange)
    if reason is None:
        return ForwardQuery()
    code = PROHIBITED if reason else NOT_AUTHORITATIVE
    return Response(message.REFUSED, error=ExtendedError(code, reason))
