"""Opens and accepts connections, limits unauthenticated ones."""

import asyncio
import contextlib
import errno
import ipaddress
import socket
from collections import Counter
from collections.abc import Callable, Collection
from typing import Final

from raft.errors import RaftError, Refusal, exit_code_of
from raft.identity import parse_address
from raft.network.connection import Connection, ConnectionOwner

_ACCEPTS_PER_TURN: Final = 8
_PAUSE_S: Final = 0.2
_LISTEN_BACKLOG: Final = 128
_IP_FREEBIND: Final = 15
_SEGMENT_BYTES_MAX: Final = 1200
"""With the headers, this fits into 1,280 bytes, which each IPv6 link must carry (RFC 8200 section 5)."""


class Listener:
    """Calls ``on_accept`` with accepted, non-blocking sockets in the event loop's thread."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, on_accept: Callable[[socket.socket, str], None]
    ) -> None:
        self._loop = loop
        self._on_accept = on_accept
        self._socket: socket.socket | None = None

    def open(self, address: str) -> str:
        """Bind ``IP:PORT`` and listen; return the bound address. Raises ``RaftError``."""
        try:
            listening = _listening(*parse_address(address))
        except OSError as error:
            raise RaftError(
                f"The node cannot listen at {address}: {error.strerror}. Stop the program that uses it, or "
                "correct the node's address in the configuration.",
                exit_code=exit_code_of(error),
            ) from error
        self._socket = listening
        self._resume()
        return socket_address(listening.getsockname())

    def close(self) -> None:
        if self._socket is not None:
            self._loop.remove_reader(self._socket)
            self._socket.close()
            self._socket = None

    def _resume(self) -> None:
        if self._socket is not None:
            self._loop.add_reader(self._socket, self._accept_some)

    def _accept_some(self) -> None:
        for _ in range(_ACCEPTS_PER_TURN):
            if self._socket is None:
                return
            try:
                accepted, address = self._socket.accept()
            except BlockingIOError, InterruptedError, ConnectionAbortedError:
                return
            except OSError:  # no file descriptor or memory is left: try again later
                self._loop.remove_reader(self._socket)
                self._loop.call_later(_PAUSE_S, self._resume)
                return
            accepted.setblocking(False)
            # asyncio sets this only for dialled connections.
            accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._on_accept(accepted, socket_address(address))


def _listening(host: str, port: int) -> socket.socket:
    """Return a listening, non-blocking socket, also on an address that is not assigned yet. Raises ``OSError``."""
    listening = _new_socket(host)
    try:
        with contextlib.suppress(OSError):
            listening.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        limit_segments(listening)
        listening.setblocking(False)
        listening.bind((host, port))
        listening.listen(_LISTEN_BACKLOG)
    except OSError:
        listening.close()
        raise
    return listening


def limit_segments(listening: socket.socket) -> None:
    """Let the connections of a listening socket pass a tunnel that silently drops large packets.

    TCP tells the limit to the side that connects, so it holds in both directions.
    """
    listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, _SEGMENT_BYTES_MAX)


def _new_socket(host: str) -> socket.socket:
    return socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_STREAM)


def is_assigned(address: str) -> bool:
    """Return whether this machine has the IP address of ``IP:PORT`` now."""
    host, _ = parse_address(address)
    try:
        with _new_socket(host) as trial:
            trial.bind((host, 0))
    except OSError as error:
        return error.errno != errno.EADDRNOTAVAIL
    return True


def socket_address(address: tuple[str, int]) -> str:
    """Format a socket's address as ``IP:PORT``; an IPv4-mapped IPv6 address as IPv4."""
    host, port = address[:2]
    if "." in host:
        host = host.removeprefix("::ffff:")
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


PENDING_CONNECTIONS_MAX: Final = 64


class ConnectionManager:
    """Creates the connections of ``owner``; ``hosts`` returns the IP addresses of its peers."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, owner: ConnectionOwner, hosts: Callable[[], Collection[str]]
    ) -> None:
        self.pending: dict[Connection, tuple[str, bytes]] = {}
        """Connections not in use yet, oldest first, with the peer's IP address and network."""
        self._loop = loop
        self._owner = owner
        self._hosts = hosts
        self._listener = Listener(loop, self._accept)
        self._tasks: set[asyncio.Task[None]] = set()

    def open(self, address: str) -> str:
        """Listen; return the bound address. Raises ``RaftError``."""
        return self._listener.open(address)

    def close(self) -> None:
        """Stop listening, and close the connections that are not in use yet."""
        self._listener.close()
        for connection in list(self.pending):
            connection.abort()

    async def wait_closed(self) -> None:
        """Wait until the sockets that were just accepted are closed, too."""
        if self._tasks:
            await asyncio.wait(self._tasks)

    async def dial(self, name: str, ip_address: str, port: int) -> Connection:
        """Return a new connection to the node with this name, before its handshake. Raises ``OSError``."""
        connection = self._begin(name, socket_address((ip_address, port)))
        try:
            await self._loop.create_connection(lambda: connection, ip_address, port)
        except BaseException:
            connection.abort()
            raise
        return connection

    def _accept(self, accepted: socket.socket, address: str) -> None:
        if len(self.pending) >= PENDING_CONNECTIONS_MAX:
            self._drop_pending()
        task = self._loop.create_task(self._adopt(accepted, self._begin(None, address)))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _adopt(self, accepted: socket.socket, connection: Connection) -> None:
        """Hand the socket to the event loop. This never waits for the peer, and a closed connection closes it then.

        The task is never cancelled: asyncio and uvloop differ in who would have to close the socket.
        """
        try:
            await self._loop.connect_accepted_socket(lambda: connection, accepted)
        except OSError:
            connection.abort()

    def _drop_pending(self) -> None:
        """Close one pending connection: of unknown hosts first, then of the network with the most, then the oldest."""
        hosts = self._hosts()
        counts = Counter(network for _, network in self.pending.values())

        def worth(pending: Connection) -> tuple[bool, bool, int]:
            host, network = self.pending[pending]
            return pending.peer is not None, host in hosts, -counts[network]

        worth_least = min(self.pending, key=worth)
        self._owner.refused(worth_least, Refusal("too-many-connections", str(len(self.pending))))
        worth_least.abort()

    def _begin(self, dialled: str | None, address: str) -> Connection:
        connection = Connection(self._owner, self._loop, dialled=dialled, address=address)
        host, _ = parse_address(address)
        # One client can use all addresses of an IPv6 /64 (RFC 6177).
        self.pending[connection] = host, ipaddress.ip_address(host).packed[:8]
        return connection
