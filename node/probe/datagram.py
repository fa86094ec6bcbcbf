"""UDP, DNS and ICMP checks."""

import asyncio
import contextlib
import secrets
import socket
import struct
from collections.abc import Callable, Iterator

from node.health.check import Check
from node.probe.result import ProbeFailed, Progress
from node.probe.shares import within_share
from node.probe.tcp import explain_connect_error
from node.probe.transport import REPEAT_S
from node.text import pluralize
from node.zone.name import ROOT, Name
from node.zone.rrset import BadRdata, comparable_rdatas, lowercase_names, rdata_from_input, rdata_from_wire

_DATAGRAM_BYTES_MAX = 65_535
_DNS_BYTES_MAX = 1232
"""Of a response whose records are read. Without EDNS, 512 are permitted (RFC 1035 section 4.2.1). With compression,
64 KiB hold thousands of long names, which take seconds."""


async def exchange(
    sock: socket.socket, query: bytes, parse: Callable[[bytes], str | None], progress: Progress
) -> str:
    """Send the query, once more if nothing comes back, and pass datagrams to ``parse`` until it returns evidence.

    ``parse`` returns None for datagrams that do not belong to the query, and raises ``ProbeFailed`` for a bad response.
    Closes the socket. Raises ``OSError``, for example if the port is closed.
    """
    loop = asyncio.get_running_loop()
    repeat = loop.call_later(REPEAT_S, _send_again, sock, query)
    try:
        progress.missing = "no answer"
        await loop.sock_sendall(sock, query)
        while True:
            datagram = await loop.sock_recv(sock, _DATAGRAM_BYTES_MAX)
            with within_share():
                evidence = parse(datagram)
            if evidence is not None:
                return evidence
    finally:
        repeat.cancel()
        sock.close()


def _send_again(sock: socket.socket, query: bytes) -> None:
    with contextlib.suppress(OSError):
        sock.send(query)


def open_datagram(
    address: str, port: int, protocol: int = 0, kind: socket.SocketKind = socket.SOCK_DGRAM
) -> socket.socket:
    """Return a datagram socket that is connected to the peer. Raises ``ProbeFailed`` or ``OSError``."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        sock = socket.socket(family, kind | socket.SOCK_NONBLOCK, protocol)
        try:
            sock.connect((address, port))
        except OSError:
            sock.close()
            raise
    except OSError as error:
        raise explain_connect_error(error) from None
    return sock


async def probe_udp(check: Check, address: str, progress: Progress) -> str:
    """Send ``check.send`` and expect ``check.expect`` in the first response; empty accepts any."""
    expected = check.expect.encode()

    def parse(datagram: bytes) -> str:
        if expected not in datagram:
            raise ProbeFailed("answer without the expected text")
        return f"answered {len(datagram)} bytes"

    return await exchange(open_datagram(address, check.port), check.send.encode(), parse, progress)


_ECHO_REQUEST = {socket.AF_INET: 8, socket.AF_INET6: 128}
_ECHO_REPLY = {socket.AF_INET: 0, socket.AF_INET6: 129}
_NOT_PERMITTED = (
    "this node may not ping: net.ipv4.ping_group_range does not include its group, and it lacks CAP_NET_RAW"
)


async def probe_icmp(address: str, progress: Progress) -> str:
    """Send an echo request and wait for the reply. Raises ``ProbeFailed`` or ``OSError``."""
    sock = _open(address)
    reply_type, identifier, token = _ECHO_REPLY[sock.family], secrets.randbits(16), secrets.token_bytes(16)
    request = struct.pack(">BBHHH", _ECHO_REQUEST[sock.family], 0, 0, identifier, 1) + token
    request = request[:2] + _checksum(request) + request[4:]
    has_ip_header = sock.type == socket.SOCK_RAW and sock.family == socket.AF_INET

    def parse(datagram: bytes) -> str | None:
        message = datagram[4 * (datagram[0] & 0xF) :] if has_ip_header and datagram else datagram
        return "echo reply" if message[:1] == bytes((reply_type,)) and message[8:] == token else None

    return await exchange(sock, request, parse, progress)


def _open(address: str) -> socket.socket:
    """Return a ping socket, or a raw one if only that is permitted. Raises ``ProbeFailed`` or ``OSError``.

    With a ping socket, the kernel filters replies and sets identifier and checksum.
    """
    protocol = socket.IPPROTO_ICMPV6 if ":" in address else socket.IPPROTO_ICMP
    for kind in (socket.SOCK_DGRAM, socket.SOCK_RAW):
        try:
            return open_datagram(address, 0, protocol, kind)
        except PermissionError:
            continue
    raise ProbeFailed(_NOT_PERMITTED, answered=False, tried=False)


def _checksum(message: bytes) -> bytes:
    """Return the checksum of a message of even length (RFC 1071); for IPv6 the kernel replaces it."""
    total = sum(struct.unpack(f">{len(message) // 2}H", message))
    total = (total & 0xFFFF) + (total >> 16)
    return struct.pack(">H", ~(total + (total >> 16)) & 0xFFFF)


_RECURSION_DESIRED = 0x0100
_IS_RESPONSE = 0x8000
_TRUNCATED = 0x0200
_IN = 1
_RCODES = ("NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED")


async def probe_dns(check: Check, fqdn: Name, address: str, progress: Progress) -> str:
    """Send a query; the rcode must be expected, and ``check.expect`` must be among the rdatas."""
    query_id = secrets.randbits(16)
    query = (check.query_name or fqdn) + struct.pack(">HH", check.query_type, _IN)
    packet = struct.pack(">HHHHHH", query_id, _RECURSION_DESIRED, 1, 0, 0, 0) + query

    def parse(datagram: bytes) -> str | None:
        return check_response(check, query_id, query, datagram)

    return await exchange(open_datagram(address, check.port), packet, parse, progress)


def check_response(check: Check, query_id: int, query: bytes, datagram: bytes) -> str | None:
    """Return the evidence of a good response, None for datagrams of other queries. Raises ``ProbeFailed``."""
    if len(datagram) < 12:
        return None
    response_id, flags, questions, answers = struct.unpack_from(">HHHH", datagram)
    if response_id != query_id or not flags & _IS_RESPONSE:
        return None
    if questions == 1 and datagram[12 : 12 + len(query)].lower() != query:
        return None
    rcode = flags & 0xF
    rcode_text = _RCODES[rcode] if rcode < len(_RCODES) else f"rcode {rcode}"
    if rcode not in check.expect_rcodes:
        raise ProbeFailed(rcode_text)
    if check.expect:
        _require_rdata(check, datagram, 12 + (len(query) if questions else 0), answers, flags)
    return f"{rcode_text}, {pluralize(answers, 'answer')}"


def _require_rdata(check: Check, datagram: bytes, position: int, answers: int, flags: int) -> None:
    if len(datagram) > _DNS_BYTES_MAX:
        raise ProbeFailed(f"answer has {len(datagram)} bytes; at most {_DNS_BYTES_MAX} are read")
    try:
        expected = rdata_from_input(check.query_type, check.expect, ROOT)
    except ValueError as error:
        raise ProbeFailed(f"expected rdata cannot be read: {error}", tried=False) from None
    try:
        rdatas = list(_iter_rdatas(datagram, position, answers, check.query_type))
        found = lowercase_names(check.query_type, expected) in comparable_rdatas(check.query_type, rdatas)
    except (struct.error, IndexError, BadRdata):
        raise ProbeFailed("answer cannot be read") from None
    if not found:
        raise ProbeFailed(
            "answer is truncated" if flags & _TRUNCATED else f"{check.expect} is not among the answers"
        )


def _iter_rdatas(datagram: bytes, position: int, count: int, type_: int) -> Iterator[bytes]:
    """Yield the uncompressed rdatas of this type from the answer section."""
    for _ in range(count):
        position = _skip_name(datagram, position)
        found, _, _, length = struct.unpack_from(">HHIH", datagram, position)
        position += 10
        if found == type_:
            yield rdata_from_wire(type_, datagram, position, length)
        position += length


def _skip_name(datagram: bytes, position: int) -> int:
    """Return the end of the name at this position (RFC 1035 section 4.1.4)."""
    while length := datagram[position]:
        if length >= 0xC0:
            return position + 2
        position += 1 + length
    return position + 1
