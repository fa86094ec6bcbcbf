"""Many requests to name servers over one UDP socket for each address family."""

import asyncio
import contextlib
import secrets
import socket
import time

from node.dns.query import HEADER_BYTES
from node.dns.sockets import ListenAddress
from node.dns.tsig import Key, sign_request

_RESPONSE_BYTES_MAX = 4096
_BUFFER_BYTES = 2 * 1024 * 1024
"""The buffer size to ask for if a socket serves many servers; the kernel may give less."""

_RequestKey = tuple[bytes, int, bytes]
"""Packed address and port of the server, and the ID of the message."""


class Requester:
    """Sends NOTIFY and SOA queries to secondaries. The port stays the same, so no zone data may come this way."""

    def __init__(self, *, has_one_server: bool = False) -> None:
        """With ``has_one_server`` the socket is connected, so that a closed port ends the requests at once."""
        self._has_one_server = has_one_server
        self._sockets: dict[int, socket.socket] = {}
        self._pending: dict[_RequestKey, tuple[asyncio.Future[bytes | None], asyncio.TimerHandle]] = {}

    def ask(
        self, server: ListenAddress, packet: bytes, key: Key | None, timeout_s: float
    ) -> asyncio.Future[bytes | None]:
        """Send a message with a new ID. The result is its response; None after the timeout or a network error."""
        loop = asyncio.get_running_loop()
        family = socket.AF_INET6 if ":" in server.host else socket.AF_INET
        address = socket.inet_pton(family, server.host.partition("%")[0])
        while (request := (address, server.port, secrets.token_bytes(2))) in self._pending:
            pass  # draw IDs until one is not in use for this server
        response: asyncio.Future[bytes | None] = loop.create_future()
        self._pending[request] = response, loop.call_later(timeout_s, self._finish, request, None)
        packet = request[2] + packet[2:]
        if key is not None:
            packet = sign_request(packet, key, int(time.time()))
        try:
            if self._has_one_server:
                self._open(family, server).send(packet)
            else:
                self._send_shared(family, server, packet)
        except OSError:
            self._finish(request, None)
            self._handle_error()
        return response

    def close(self) -> None:
        """End all requests; the next one opens a new socket."""
        for family in list(self._sockets):
            self._close_socket(family)
        for request in list(self._pending):
            self._finish(request, None)

    def _send_shared(self, family: int, server: ListenAddress, packet: bytes) -> None:
        try:
            self._open(family, server).sendto(packet, (server.host, server.port))
        except BlockingIOError:
            # Messages to unused addresses of the local network fill the buffer for seconds, while ARP gets no reply.
            # They must not block other servers. Requests whose responses go to the old socket time out.
            self._close_socket(family)
            self._open(family, server).sendto(packet, (server.host, server.port))

    def _close_socket(self, family: int) -> None:
        opened = self._sockets.pop(family)
        asyncio.get_running_loop().remove_reader(opened)
        opened.close()

    def _handle_error(self) -> None:
        if self._has_one_server:  # else the error is about one of many
            self.close()

    def _open(self, family: int, server: ListenAddress) -> socket.socket:
        if family not in self._sockets:
            opened = self._sockets[family] = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
            asyncio.get_running_loop().add_reader(opened, self._read, opened)
            if self._has_one_server:
                opened.connect((server.host, server.port))
            else:
                with contextlib.suppress(OSError):
                    opened.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
                    opened.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
        return self._sockets[family]

    def _read(self, opened: socket.socket) -> None:
        try:
            data, sender = opened.recvfrom(_RESPONSE_BYTES_MAX)
        except BlockingIOError:
            return
        except OSError:
            self._handle_error()
            return
        request = socket.inet_pton(opened.family, sender[0].partition("%")[0]), sender[1], data[:2]
        if len(data) >= HEADER_BYTES and data[2] & 0x80 and request in self._pending:
            self._finish(request, data)

    def _finish(self, request: _RequestKey, data: bytes | None) -> None:
        response, timer = self._pending.pop(request)
        timer.cancel()
        if not response.done():
            response.set_result(data)
