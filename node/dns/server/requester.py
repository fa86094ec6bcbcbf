"""Many requests to one name server over one UDP socket."""

import asyncio
import secrets
import socket
import time

from node.dns.query import HEADER_BYTES
from node.dns.sockets import ListenAddress
from node.dns.tsig import Key, sign_request

_RESPONSE_BYTES_MAX = 4096


class Requester:
    """For NOTIFY and SOA queries to a secondary. The port stays the same, so no zone data may come this way."""

    def __init__(self, server: ListenAddress) -> None:
        self._server = server
        self._socket: socket.socket | None = None
        self._loop = asyncio.get_running_loop()
        self._pending: dict[bytes, tuple[asyncio.Future[bytes | None], asyncio.TimerHandle]] = {}

    def ask(self, packet: bytes, key: Key | None, timeout_s: float) -> asyncio.Future[bytes | None]:
        """Send a message with a new ID. The result is its response; None after the timeout or a network error."""
        while (id_ := secrets.token_bytes(2)) in self._pending:
            pass
        response: asyncio.Future[bytes | None] = self._loop.create_future()
        self._pending[id_] = response, self._loop.call_later(timeout_s, self._finish, id_, None)
        packet = id_ + packet[2:]
        try:
            self._connect().send(packet if key is None else sign_request(packet, key, int(time.time())))
        except OSError:
            self.close()
        return response

    def close(self) -> None:
        """End all requests; the next one opens a new socket."""
        if self._socket is not None:
            self._loop.remove_reader(self._socket)
            self._socket.close()
            self._socket = None
        for id_ in list(self._pending):
            self._finish(id_, None)

    def _connect(self) -> socket.socket:
        if self._socket is None:
            family = socket.AF_INET6 if ":" in self._server.host else socket.AF_INET
            self._socket = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
            self._socket.connect((self._server.host, self._server.port))
            self._loop.add_reader(self._socket, self._read, self._socket)
        return self._socket

    def _read(self, connected: socket.socket) -> None:
        try:
            data = connected.recv(_RESPONSE_BYTES_MAX)
        except BlockingIOError:
            return
        except OSError:
            self.close()
            return
        if len(data) >= HEADER_BYTES and data[2] & 0x80 and data[:2] in self._pending:
            self._finish(data[:2], data)

    def _finish(self, id_: bytes, data: bytes | None) -> None:
        response, timer = self._pending.pop(id_)
        timer.cancel()
        if not response.done():
            response.set_result(data)
