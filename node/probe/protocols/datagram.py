"""UDP, DNS and ICMP checks."""

import asyncio
import contextlib
import secrets
import socket
import struct
from collections.abc import Callable

from node.dns_client import BadResponse, ReceivedResponse, build_query, read_response, with_random_id
from node.health.check import Check
from node.health.terms import PING_ADVICE, is_ipv6
from node.probe.protocols.tcp import explain_connect_error
from node.probe.protocols.transport import REPEAT_S, TRIES
from node.probe.result import NO_ANSWER, ProbeFailed, Progress
from node.probe.shares import within_share
from node.util.text import pluralize
from node.zone.name import ROOT, Name
from node.zone.rdata_text import rdata_from_input, rdata_from_wire
from node.zone.rrset import BadRdata, comparable_rdatas, lowercase_names

_DATAGRAM_BYTES_MAX = 65_535
STRAY_DATAGRAMS_MAX = 1_000
"""Maximum number of datagrams that do not answer the query.

There is a limit because nothing else runs in the event loop while they keep coming. It is high because a raw
socket also gets the replies to all other pings of the same address.
"""
_DNS_BYTES_MAX = 1232
"""Maximum size of a response whose records are read, which limits the cost of a probe.

Without EDNS, a server may send only 512 bytes (RFC 1035 section 4.2.1).
"""


async def exchange(
    sock: socket.socket, query: bytes, parse: Callable[[bytes], str | None], progress: Progress
) -> str:
    """Send the query, again if nothing comes back, and pass datagrams to ``parse`` until it returns evidence.

    ``parse`` returns None for datagrams that do not belong to the query, and raises ``ProbeFailed`` for a bad response.
    Closes the socket. Raises ``OSError``, for example if the port is closed.
    """
    loop = asyncio.get_running_loop()
    repeats = [loop.call_later(number * REPEAT_S, _send_again, sock, query) for number in range(1, TRIES)]
    try:
        progress.missing = NO_ANSWER
        await loop.sock_sendall(sock, query)
        for _ in range(STRAY_DATAGRAMS_MAX + 1):
            datagram = await loop.sock_recv(sock, _DATAGRAM_BYTES_MAX)
            with within_share():
                evidence = parse(datagram)
            if evidence is not None:
                return evidence
        raise ProbeFailed(f"more than {STRAY_DATAGRAMS_MAX:,} datagrams that do not answer the query")
    finally:
        for repeat in repeats:
            repeat.cancel()
        sock.close()


def _send_again(sock: socket.socket, query: bytes) -> None:
    with contextlib.suppress(OSError):
        sock.send(query)


def open_datagram(
    address: str, port: int, protocol: int = 0, kind: socket.SocketKind = socket.SOCK_DGRAM
) -> socket.socket:
    """Return a datagram socket that is connected to the peer. Raises ``ProbeFailed`` or ``OSError``."""
    family = socket.AF_INET6 if is_ipv6(address) else socket.AF_INET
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
_NOT_PERMITTED = f"this node may not ping: {PING_ADVICE}"


async def probe_icmp(address: str, progress: Progress) -> str:
    """Send an echo request and wait for the reply. Raises ``ProbeFailed`` or ``OSError``."""
    sock = _open_icmp(address)
    reply_type = _ECHO_REPLY[sock.family]
    identifier = secrets.randbits(16)
    token = secrets.token_bytes(16)
    request = struct.pack(">BBHHH", _ECHO_REQUEST[sock.family], 0, 0, identifier, 1) + token
    request = request[:2] + _checksum(request) + request[4:]
    has_ip_header = sock.type == socket.SOCK_RAW and sock.family == socket.AF_INET

    def parse(datagram: bytes) -> str | None:
        # The lower four bits of an IPv4 header give its length in words. The token identifies our request.
        message = datagram[4 * (datagram[0] & 0xF) :] if has_ip_header and datagram else datagram
        return "echo reply" if message[:1] == bytes((reply_type,)) and message[8:] == token else None

    return await exchange(sock, request, parse, progress)


def _open_icmp(address: str) -> socket.socket:
    """Return a ping socket, or a raw one if only that is permitted. Raises ``ProbeFailed`` or ``OSError``.

    With a ping socket, the kernel filters replies and sets identifier and checksum.
    """
    protocol = socket.IPPROTO_ICMPV6 if is_ipv6(address) else socket.IPPROTO_ICMP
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


_RCODES = ("NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED")


async def probe_dns(check: Check, fqdn: Name, address: str, progress: Progress) -> str:
    """Send a query; the rcode must be expected, and ``check.expect`` must be among the rdatas."""
    name = check.query_name or fqdn
    query = with_random_id(build_query(name, check.query_type, recursion=True))

    def parse(datagram: bytes) -> str | None:
        response = read_response(datagram, name, check.query_type) if datagram[:2] == query[:2] else None
        if response is None:
            return None
        rcode_text = _RCODES[response.rcode] if response.rcode < len(_RCODES) else f"rcode {response.rcode}"
        if response.rcode not in check.expect_rcodes:
            raise ProbeFailed(rcode_text)
        if check.expect:
            if len(datagram) > _DNS_BYTES_MAX:
                raise ProbeFailed(f"answer has {len(datagram)} bytes; at most {_DNS_BYTES_MAX} are read")
            _require_rdata(check, response)
        return f"{rcode_text}, {pluralize(response.answer_count, 'answer')}"

    return await exchange(open_datagram(address, check.port), query, parse, progress)


def _require_rdata(check: Check, response: ReceivedResponse) -> None:
    """Raise ``ProbeFailed`` unless ``check.expect`` is in the answer section."""
    type_ = check.query_type
    try:
        expected = rdata_from_input(type_, check.expect, ROOT)
    except ValueError as error:
        raise ProbeFailed(f"expected rdata cannot be read: {error}", tried=False) from None
    try:
        received = [record.rdata for record in response.read_answer() if record.type == type_]
        for rdata in received:
            if rdata != expected:  # that one is valid, and parsing is slow
                rdata_from_wire(type_, rdata, 0, len(rdata))
    except BadResponse, BadRdata:
        raise ProbeFailed("answer cannot be read") from None
    if lowercase_names(type_, expected) in comparable_rdatas(type_, received):
        return
    if response.is_truncated:
        raise ProbeFailed("answer is truncated")
    raise ProbeFailed(f"{check.expect} is not among the answers")
