"""Sorts the messages for the main process into flows, and limits how many datagrams of each flow wait for it.

A flow is a kind of message and a group of senders. Over UDP, addresses can be forged, so the group depends on the
zone, too. A datagram without a place is shed. ``backlog.c`` does the same in the compiled reader.
"""

import ctypes
import time
from collections.abc import Callable
from enum import IntEnum

from node.dns.rate_limit import Limiter, Verdict
from node.dns.worker.expiry import is_query, read_question

ZONE_GROUPS = 64
ADDRESS_GROUPS = 16
GROUPS = ZONE_GROUPS * ADDRESS_GROUPS
PLACES = 400
"""A flow may have as many datagrams waiting as its kind has places left: one flow gets 200, three get 100 each."""
WAIT_S_MAX = 2.0
"""A datagram that has waited longer is shed: its sender has given up or asked again."""
NO_TICKET = 0
TICKET_GENERATION_SHIFT = 16
"""A ticket has the generation above the flow."""
HASHED_ADDRESS_BYTES = 8
"""An IPv6 /64 counts as one sender."""

_HEADER_BYTES = 12
_OPCODE_NOTIFY = 4
_OPCODE_UPDATE = 5
_TRANSFER_TYPES = (6, 251, 252)
"""SOA, IXFR and AXFR."""
_OPT_START = b"\0\0\x29"
_OPT_BYTES = 11
_GENERATIONS = 0xFFFF
_IPV4_MAPPED = bytes(10) + b"\xff\xff"
"""The start of an IPv4 address on a socket for both families, such as systemd's (RFC 4291 section 2.5.5.2)."""


class MessageKind(IntEnum):
    """The kinds of messages; each has its own places."""

    QUERY = 0
    SIGNED_QUERY = 1
    TRANSFER = 2
    NOTIFY = 3
    UPDATE = 4
    OTHER = 5


DATAGRAM_FLOWS = len(MessageKind) * GROUPS
"""The flows of TCP and TLS have the numbers from here on."""


def kind_of(flow: int) -> int:
    """Return the number of a flow's kind; TCP and TLS have other numbers than UDP."""
    return flow // GROUPS


def datagram_flow(packet: bytes, address: bytes, zone_number: Callable[[bytes], int]) -> int:
    """Return the flow of a datagram. ``zone_number`` returns any number for the zone of a name in wire format."""
    question = read_question(packet)
    zone = zone_number(question[:-4].lower()) if question else 0
    address_hash = 0
    for byte in address.removeprefix(_IPV4_MAPPED)[:HASHED_ADDRESS_BYTES]:
        address_hash = address_hash * 31 + byte
    group = zone % ZONE_GROUPS * ADDRESS_GROUPS + address_hash % ADDRESS_GROUPS
    return _classify(packet, question) * GROUPS + group


def stream_flow(packet: bytes, network: bytes) -> int:
    """Return the flow of a message over TCP or TLS."""
    return DATAGRAM_FLOWS + _classify(packet, read_question(packet)) * GROUPS + hash(network) % GROUPS


def _classify(packet: bytes, question: bytes) -> MessageKind:
    if not question.endswith(b"\0\1"):  # malformed, or not class IN
        return MessageKind.OTHER
    opcode = packet[2] >> 3 & 15
    additional = int.from_bytes(packet[10:12])
    if opcode == _OPCODE_NOTIFY:
        return MessageKind.NOTIFY
    if opcode:  # an update without additional records has no signature, and will be refused
        return MessageKind.UPDATE if opcode == _OPCODE_UPDATE and additional else MessageKind.OTHER
    if int.from_bytes(question[-4:-2]) in _TRANSFER_TYPES:
        return MessageKind.TRANSFER
    return MessageKind.SIGNED_QUERY if additional > bool(_read_opt(packet, question)) else MessageKind.QUERY


def _read_opt(packet: bytes, question: bytes) -> bytes:
    """Return the fixed part of an OPT record that follows the question, or nothing."""
    start = _HEADER_BYTES + len(question)
    opt = packet[start : start + _OPT_BYTES]
    return opt if len(opt) == _OPT_BYTES and opt.startswith(_OPT_START) else b""


def shed_response(packet: bytes) -> bytes:
    """Return a truncated response, so that the client asks over TCP; it is never longer than the query.

    Messages other than queries get no response, so that their senders retry. Such a sender could mistake
    NOERROR with TC for success.
    """
    question = read_question(packet)
    if not question or not is_query(packet) or packet[2] & 0x78:
        return b""
    opt = _read_opt(packet, question)
    if opt:  # a payload of 512 bytes, version 0, the DO bit of the query, and no options
        opt = _OPT_START + bytes((2, 0, 0, 0, opt[7] & 0x80, 0, 0, 0))
    # 0x86 is QR, AA and TC, 1 is RD, and 0x10 is CD.
    header = bytes((0x86 | packet[2] & 1, packet[3] & 0x10, 0, 1, 0, 0, 0, 0, 0, bool(opt)))
    return packet[:2] + header + question + opt


def limited_shed_response(packet: bytes, address: str, limiter: Limiter | None) -> bytes:
    """Return ``shed_response``, or nothing above the rate limit. All such responses to a network count together."""
    response = shed_response(packet)
    if response and limiter is not None and limiter.check(address, 0, b"", time.monotonic()) == Verdict.DROP:
        return b""
    return response


def flow_of_ticket(ticket: int) -> int:
    """Return the flow of a ticket. Raises ``ValueError``."""
    flow = ticket & 0xFFFF
    if flow >= DATAGRAM_FLOWS:
        raise ValueError(f"there is no flow {flow}")
    return flow


class Backlog(ctypes.Structure):
    """``struct backlog``: the numbers of waiting datagrams. Each has a ticket: a generation and its flow."""

    _fields_ = (
        ("generation", ctypes.c_uint16),
        ("by_kind", ctypes.c_uint16 * len(MessageKind)),
        ("by_flow", ctypes.c_uint16 * DATAGRAM_FLOWS),
    )

    def __init__(self) -> None:
        super().__init__(generation=1)

    def admit(self, flow: int) -> int:
        """Return a ticket, or ``NO_TICKET`` if the datagram must be shed. The first of a flow always gets one."""
        waiting = self.by_flow[flow]
        kind = kind_of(flow)
        if waiting and waiting + self.by_kind[kind] >= PLACES:
            return NO_TICKET
        self.by_flow[flow] += 1
        self.by_kind[kind] += 1
        return int(self.generation) << TICKET_GENERATION_SHIFT | flow

    def release(self, ticket: int) -> None:
        """Free the place of a ticket, unless ``clear`` has done that."""
        if ticket >> TICKET_GENERATION_SHIFT == self.generation:
            flow = flow_of_ticket(ticket)
            self.by_flow[flow] -= 1
            self.by_kind[kind_of(flow)] -= 1

    def clear(self) -> None:
        """Free all places, also those whose tickets were lost."""
        generation = self.generation % _GENERATIONS + 1
        ctypes.memset(ctypes.addressof(self), 0, ctypes.sizeof(self))
        self.generation: int = generation
