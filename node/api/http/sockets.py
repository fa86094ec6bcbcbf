"""Listening sockets and limits."""

import functools
import pwd
import socket
import ssl
import struct
from dataclasses import dataclass
from pathlib import Path

from node.util.addresses import allow_unassigned, socket_family

UNIX = "unix:"
DYNDNS_PATH = "/nic/update"


class ApiError(Exception):
    """The API cannot be started; the message says why and what to do. Its cause is the system's error, if any."""


def open_listener(text: str) -> socket.socket:
    """Bind one address and listen. Raises ``ApiError``."""
    if text.startswith(UNIX):
        return _open_unix_socket(text.removeprefix(UNIX))
    host, _, port = text.rpartition(":")
    try:
        return _open_tcp_socket(host.removeprefix("[").removesuffix("]"), int(port))
    except (OSError, ValueError) as error:
        why = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
        raise ApiError(f"the API cannot listen on {text}: {why.lower()}") from error


def _open_tcp_socket(host: str, port: int) -> socket.socket:
    """Bind and listen. Raises ``OSError``, also where the machine does not know the address family."""
    family = socket_family(host)
    bound = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)  # asyncio sets TCP_NODELAY by it
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        allow_unassigned(bound)
        bound.bind((host, port))
        bound.listen(1024)
        bound.setblocking(False)
    except OSError:
        bound.close()
        raise
    return bound


def _open_unix_socket(path: str) -> socket.socket:
    """Listen on a Unix socket that only its owner and group reach; a dead one is replaced."""
    socket_path = Path(path)
    bound = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        if socket_path.is_socket() and not _is_in_use(path):
            socket_path.unlink()
        bound.bind(path)
        socket_path.chmod(0o660)
        bound.listen(1024)
        bound.setblocking(False)
    except OSError as error:
        bound.close()
        raise ApiError(
            f"the API cannot listen on {UNIX}{path}: {(error.strerror or str(error)).lower()}"
        ) from error
    return bound


def peer_user(connection: socket.socket) -> str | None:
    """Return the user at the other end of a Unix socket; None for other connections.

    The mode of the socket decides who can connect: its owner, its group, and root.
    """
    if connection.family != socket.AF_UNIX:
        return None
    credentials = struct.Struct("3i")
    try:
        data = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, credentials.size)
        _, user, _ = credentials.unpack(data)
    except OSError:
        return None
    return _user_name(user)


@functools.lru_cache(maxsize=64)
def _user_name(user: int) -> str:
    try:
        return pwd.getpwuid(user).pw_name
    except KeyError, OverflowError:
        return str(user)


def _is_in_use(path: str) -> bool:
    """Return whether a process listens on the socket."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as trial:
        return trial.connect_ex(path) == 0


def address_text(bound: socket.socket) -> str:
    """Return the address of a socket as in the settings."""
    if bound.family == socket.AF_UNIX:
        return f"{UNIX}{bound.getsockname()}"
    host, port = bound.getsockname()[:2]
    return f"[{host}]:{port}" if bound.family == socket.AF_INET6 else f"{host}:{port}"


@dataclass(frozen=True, slots=True)
class ApiSettings:
    """Where the API listens, and its limits. ``Capacity`` divides them among the clients."""

    listen: tuple[str, ...] = ("127.0.0.1:7380",)
    """``ip:port``, ``[ip6]:port`` or ``unix:/path``; port 0 takes a free one."""
    dyndns_listen: str | None = None
    """A TCP address that serves only ``DYNDNS_PATH``, so that it can be open to the internet."""
    dyndns_connections_max: int = 256
    """The limit for that address. Its connections do not count for ``connections_max``."""
    tls: ssl.SSLContext | None = None
    """The TLS context for the TCP addresses; None for plain HTTP."""
    handshake_s: int = 5
    body_bytes_max: int = 512 * 1024
    """The limit for routes without their own. It fits the longest RRset, with every byte escaped."""
    bodies_bytes_max: int = 320 * 1024 * 1024
    """The limit for all long bodies that are held at one time. It fits the longest zone file and some more."""
    connections_max: int = 1024
    """The limit for TCP connections, and separately for those of the Unix socket.

    It is higher than the number that streams and waiting requests can use together.
    """
    connections_per_address_max: int = 512
    """The limit for unauthenticated connections from one address."""
    streams_max: int = 200
    waiting_max: int = 400
    """Maximum number of blocking queries, watches and other waiting requests at one time."""
    keep_alive_s: int = 30
    stop_s: int = 3
    send_time_s: float = 30.0
    """A stream ends if its client reads nothing for this many seconds."""
