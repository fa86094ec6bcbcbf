"""Many requests to name servers over one UDP socket for each source address."""

import asyncio
import contextlib
import ipaddress
import secrets
import socket
import time
from collections.abc import Sequence

from node.dns.query import HEADER_BYTES
from node.dns.sockets import ListenAddress
from node.dns.tsig import SharedKey, is_signed_response, sign_request
from node.util.addresses import socket_family

_RESPONSE_BYTES_MAX = 4096
_BUFFER_BYTES = 2 * 1024 * 1024
"""The buffer size to ask for if a socket serves many servers; the kernel may give less."""

_RequestKey = tuple[bytes, int, bytes]
"""Packed address and port of the server, and the ID of the message."""

_Source = tuple[int, str]
"""Address family and IP address of a socket. If the address is empty, the kernel chooses it."""


def _choose_source(family: int, server: ListenAddress, listen: Sequence[ListenAddress]) -> str:
    """Return the address to send from; empty if the kernel may choose.

    Secondaries accept NOTIFY only from their primaries (RFC 1996 section 3.10), so it must come from an address
    that the node listens on. The kernel may choose another: on a machine with 192.0.2.1 and the DNS address
    192.0.2.53, it takes the first.
    """
    is_local = ipaddress.ip_address(server.host).is_loopback
    usable = []
    for address in listen:
        parsed = ipaddress.ip_address(address.host)
        if (parsed.version == 6) != (family == socket.AF_INET6):
            continue
        if parsed.is_unspecified:
            return ""
        if not parsed.is_link_local and (is_local or not parsed.is_loopback):
            usable.append(str(parsed))
    if len(usable) > 1:  # as in a public and a private network: follow the route to the server
        with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as unsent:
            unsent.connect((server.host, server.port))
            if unsent.getsockname()[0] in usable:
                return ""
    return usable[0] if usable else ""


def _pack(host: str) -> bytes:
    return socket.inet_pton(socket_family(host), host.partition("%")[0])


class Requester:
    """Sends NOTIFY and SOA queries to secondaries. The port stays the same, so no zone data may come this way."""

    def __init__(self, listen: Sequence[ListenAddress] = (), *, has_one_server: bool = False) -> None:
        """Send from one of the node's DNS addresses ``listen``, if any can reach the server.

        With ``has_one_server`` the socket is connected, so that a closed port ends the requests at once.
        """
        self._listen = listen
        self._has_one_server = has_one_server
        self._sockets: dict[_Source, socket.socket] = {}
        self._pending: dict[_RequestKey, tuple[asyncio.Future[bytes | None], asyncio.TimerHandle]] = {}
        self._signed: dict[_RequestKey, tuple[bytes, SharedKey]] = {}
        self._unsigned: set[tuple[bytes, int]] = set()

    def ask(
        self, server: ListenAddress, packet: bytes, key: SharedKey | None, timeout_s: float
    ) -> asyncio.Future[bytes | None]:
        """Send a message with a new ID. The result is its response; None after the timeout or a network error."""
        loop = asyncio.get_running_loop()
        family = socket_family(server.host)
        address = _pack(server.host)
        while (request := (address, server.port, secrets.token_bytes(2))) in self._pending:
            pass  # draw IDs until one is not in use for this server
        response: asyncio.Future[bytes | None] = loop.create_future()
        self._pending[request] = response, loop.call_later(timeout_s, self._finish, request, None)
        packet = request[2] + packet[2:]
        if key is not None:
            packet = sign_request(packet, key, int(time.time()))
            self._signed[request] = packet, key
        source = family, _choose_source(family, server, self._listen)
        try:
            if self._has_one_server:
                self._open(source, server).send(packet)
            else:
                self._send_shared(source, server, packet)
        except OSError:
            self._finish(request, None)
            self._handle_error()
        return response

    def has_answered_unsigned(self, server: ListenAddress) -> bool:
        """Return whether a response of this server was ignored because it had no valid signature."""
        return (_pack(server.host), server.port) in self._unsigned

    def close(self) -> None:
        """End all requests; the next one opens a new socket."""
        for source in list(self._sockets):
            self._close_socket(source)
        for request in list(self._pending):
            self._finish(request, None)

    def _send_shared(self, source: _Source, server: ListenAddress, packet: bytes) -> None:
        try:
            self._open(source, server).sendto(packet, (server.host, server.port))
        except BlockingIOError:
            # Messages to unused addresses of the local network fill the buffer for seconds, while ARP gets no reply.
            # They must not block other servers. Requests whose responses go to the old socket time out.
            self._close_socket(source)
            self._open(source, server).sendto(packet, (server.host, server.port))

    def _close_socket(self, source: _Source) -> None:
        opened = self._sockets.pop(source)
        asyncio.get_running_loop().remove_reader(opened)
        opened.close()

    def _handle_error(self) -> None:
        if self._has_one_server:  # else the error is about one of many
            self.close()

    def _open(self, source: _Source, server: ListenAddress) -> socket.socket:
        if source not in self._sockets:
            family, host = source
            opened = self._sockets[source] = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
            asyncio.get_running_loop().add_reader(opened, self._read, opened)
            if host:
                with contextlib.suppress(OSError):  # a floating address may be on another machine now
                    opened.bind((host, 0))
            if self._has_one_server:
                opened.connect((server.host, server.port))
            else:
                with contextlib.suppress(OSError):
                    opened.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
                    opened.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
        return self._sockets[source]

    def _read(self, opened: socket.socket) -> None:
        try:
            data, sender = opened.recvfrom(_RESPONSE_BYTES_MAX)
        except BlockingIOError:
            return
        except OSError:
            self._handle_error()
            return
        request = _pack(sender[0]), sender[1], data[:2]
        if len(data) < HEADER_BYTES or not data[2] & 0x80 or request not in self._pending:
            return
        if self._is_credible(request, data):
            self._finish(request, data)
        else:  # it may be forged, so the request waits for a better one
            self._unsigned.add(request[:2])

    def _is_credible(self, request: _RequestKey, response: bytes) -> bool:
        """A signed request succeeds only with a signed response (RFC 8945 section 5.4).

        An error needs no signature: a server that lacks the key cannot make one.
        """
        if request not in self._signed or response[3] & 15:
            return True
        return is_signed_response(response, *self._signed[request], int(time.time()))

    def _finish(self, request: _RequestKey, data: bytes | None) -> None:
        response, timer = self._pending.pop(request)
        self._signed.pop(request, None)
        timer.cancel()
        if not response.done():
            response.set_result(data)
