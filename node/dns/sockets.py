"""Opens listening sockets and tests them with real queries.

``SelfCheck`` sends several queries to each address from different ports. The kernel spreads them over the UDP
workers (``SO_REUSEPORT``). Any response counts.
"""

import asyncio
import contextlib
import errno
import ipaddress
import os
import secrets
import socket
import struct
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Literal

from node.util.addresses import allow_unassigned, is_assigned, socket_family
from node.util.egress import is_own_address
from node.zone.name import ROOT, Name
from node.zone.rrset import SOA

_PORT_TRIES = 20
_BUFFER_BYTES = 1024 * 1024
_BACKLOG = 512
_IN_USE_INTERVAL_S = 0.01
_IP_MTU_DISCOVER = 10
_IPV6_MTU_DISCOVER = 23
_PMTUDISC_OMIT = 5

_KINDS = {
    "UDP": (socket.SOCK_DGRAM, socket.IPPROTO_UDP),
    "TCP": (socket.SOCK_STREAM, socket.IPPROTO_TCP),
}
"""asyncio sets TCP_NODELAY only if the protocol is given."""


class ListenFailed(Exception):
    """Listening on an address failed.

    The message names the address, and says why it failed and what to do. If the system reported an error, that
    error is the cause of this exception.
    """


@dataclass(frozen=True, slots=True)
class ListenAddress:
    """An IP address and a port; 0 takes any free port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_wildcard(self) -> bool:
        """Say whether it means all addresses of the machine."""
        return ipaddress.ip_address(self.host).is_unspecified


_RESOLVED_STUB = ListenAddress("127.0.0.53", 53)


def read_address(text: str) -> ListenAddress:
    """Read ``ip:port`` or ``[ip6]:port``. Raises ``ListenFailed``."""
    host, _, port = text.rpartition(":")
    try:
        address = ipaddress.ip_address(host.removeprefix("[").removesuffix("]"))
        number = int(port)
    except ValueError:
        raise ListenFailed(f"{text!r} is not an address to listen on: write ip:port or [ip6]:port") from None
    if not 0 <= number <= 65_535:
        raise ListenFailed(f"{text!r}: the port must be between 0 and 65535")
    return ListenAddress(str(address), number)


def open_pair(address: ListenAddress) -> tuple[socket.socket, socket.socket]:
    """Open UDP and TCP on the same address and port. Raises ``ListenFailed``."""
    # For port 0 the kernel chooses a port that is free for UDP. If it is in use for TCP, try another one.
    for attempt in range(1, _PORT_TRIES + 1):
        datagram = open_datagram(address)
        port = datagram.getsockname()[1]
        try:
            return datagram, open_stream(ListenAddress(address.host, port))
        except ListenFailed:
            datagram.close()
            if address.port or attempt == _PORT_TRIES:
                raise
    raise AssertionError


def open_datagram(address: ListenAddress, *, is_shared: bool = False) -> socket.socket:
    """Open a non-blocking UDP socket; ``is_shared`` lets several sockets share the address. Raises ``ListenFailed``."""
    opened = _new_socket(address, "UDP")
    if is_shared:
        opened.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    return _bind(set_datagram_options(opened, address), address, "UDP")


def shared_datagram(address: ListenAddress, given: socket.socket | None) -> socket.socket:
    """Return a non-blocking UDP socket for one UDP worker. Raises ``ListenFailed``.

    Workers read the same ``given`` socket. Without one each worker gets its own, and the kernel spreads the
    queries.
    """
    if given is None:
        return open_datagram(address, is_shared=True)
    return set_datagram_options(given.dup(), address)


async def wait_until_unused(address: ListenAddress, timeout_s: float) -> None:
    """Wait until no UDP socket is bound to an address, not even a shared one. Raises ``ListenFailed``."""
    if _is_in_use(address):
        # A program that does not share the address is no UDP worker of ours, so this fails without the wait.
        open_datagram(address, is_shared=True).close()
    deadline = time.monotonic() + timeout_s
    while _is_in_use(address):
        if time.monotonic() >= deadline:
            raise ListenFailed(
                f"cannot listen for DNS on {address} (UDP): address already in use; another program listens there, "
                "or the UDP workers of a killed node with another data directory: stop them or choose another port"
            ) from OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))
        await asyncio.sleep(_IN_USE_INTERVAL_S)


def _is_in_use(address: ListenAddress) -> bool:
    with _new_socket(address, "UDP") as exclusive:
        try:
            exclusive.bind((address.host, address.port))
        except OSError as error:
            return error.errno == errno.EADDRINUSE
    return False


def set_datagram_options(datagram: socket.socket, address: ListenAddress) -> socket.socket:
    """Set our options on a UDP socket, which may be bound already; return it."""
    for option in (socket.SO_RCVBUF, socket.SO_SNDBUF):
        with contextlib.suppress(OSError):
            datagram.setsockopt(socket.SOL_SOCKET, option, _BUFFER_BYTES)
    if address.is_wildcard:
        _enable_pktinfo(datagram)
    _ignore_path_mtu(datagram)
    return datagram


def open_stream(address: ListenAddress) -> socket.socket:
    """Open a non-blocking listening TCP socket. Raises ``ListenFailed``."""
    opened = _new_socket(address, "TCP")
    opened.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    bound = _bind(opened, address, "TCP")
    bound.listen(_BACKLOG)
    return bound


def _new_socket(address: ListenAddress, protocol: Literal["TCP", "UDP"]) -> socket.socket:
    family = socket_family(address.host)
    kind, number = _KINDS[protocol]
    try:
        opened = socket.socket(family, kind, number)
    except OSError as error:
        raise ListenFailed(_error_text(address, protocol, error)) from error
    opened.setblocking(False)
    allow_unassigned(opened)
    if family == socket.AF_INET6:
        opened.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
    return opened


def _bind(opened: socket.socket, address: ListenAddress, protocol: str) -> socket.socket:
    try:
        opened.bind((address.host, address.port))
    except OSError as error:
        opened.close()
        raise ListenFailed(_error_text(address, protocol, error)) from error
    return opened


def _enable_pktinfo(opened: socket.socket) -> None:
    """Learn which of our addresses was asked, so that the answer comes from it."""
    if opened.family == socket.AF_INET6:
        opened.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
    else:
        opened.setsockopt(socket.IPPROTO_IP, socket.IP_PKTINFO, 1)


def _ignore_path_mtu(opened: socket.socket) -> None:
    """Ignore ICMP messages on the path MTU, which can be forged; our size limit is enough (RFC 9715)."""
    with contextlib.suppress(OSError):
        if opened.family == socket.AF_INET6:
            opened.setsockopt(socket.IPPROTO_IPV6, _IPV6_MTU_DISCOVER, _PMTUDISC_OMIT)
        else:
            opened.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _PMTUDISC_OMIT)


def _error_text(address: ListenAddress, protocol: str, error: OSError) -> str:
    hints = {
        errno.EADDRINUSE: (
            "another program listens there: stop it or choose another port; "
            f"ss -lntup sport = :{address.port} shows which one"
        ),
        errno.EACCES: "a port below 1024 needs CAP_NET_BIND_SERVICE: grant it or choose another port",
        errno.EADDRNOTAVAIL: "the machine does not have this address: correct it in the configuration",
        errno.EAFNOSUPPORT: "IPv6 is switched off on this machine: remove the address from the configuration",
    }
    hint = hints.get(error.errno or 0, "check the address")
    if error.errno == errno.EADDRINUSE and _collides_with_resolved(address):
        hint = (
            f"systemd-resolved listens on {_RESOLVED_STUB}: name this machine's own addresses in [dns] listen, "
            "or set DNSStubListener=no in /etc/systemd/resolved.conf and link /etc/resolv.conf to "
            "/run/systemd/resolve/resolv.conf"
        )
    reason = os.strerror(error.errno or 0).lower()
    return f"cannot listen for DNS on {address} ({protocol}): {reason}; {hint}"


def _collides_with_resolved(address: ListenAddress) -> bool:
    """Return whether the address includes that of systemd-resolved, and that one is in use."""
    if address.port != _RESOLVED_STUB.port or address.host not in ("0.0.0.0", _RESOLVED_STUB.host):  # noqa: S104
        return False
    # A program on all addresses, such as dnsmasq, has the address of systemd-resolved too, but also its neighbour.
    neighbour = ListenAddress("127.0.0.52", _RESOLVED_STUB.port)
    return _is_in_use(_RESOLVED_STUB) and not _is_in_use(neighbour)


QUESTIONS = 4
PATIENCE_S = 1.0
FRESH_S = 1.0
"""A result is reused for this time."""
FLOOD_DATAGRAMS_MIN = 1000
"""A socket's buffer holds about this many queries. If workers read fewer during a test, no buffer was full."""
OWN_MARK = secrets.token_bytes(8)
"""The end of each test query, by which the statistics leave it out. Responses and forwarders do not get it."""
_OPT = 41
_PAYLOAD_BYTES = 512
_OWN_OPTION = 65001
"""The code of the EDNS option with the mark, from the range for local use (RFC 6891 section 9)."""
_CLOSED_ERRORS = (errno.ECONNREFUSED, errno.EADDRNOTAVAIL, errno.ENETUNREACH, errno.EHOSTUNREACH)
_ANY = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104 - it is read here, not listened on


class SelfCheck:
    """Tests whether the node answers on its addresses; concurrent callers share one test."""

    def __init__(
        self,
        addresses: Callable[[], Sequence[str]],
        zone: Callable[[], Name | None],
        datagram_count: Callable[[], int] = int,
    ) -> None:
        """``zone`` returns the zone whose SOA is queried, None if there is none.

        ``datagram_count`` returns how many datagrams the UDP workers have read so far.
        """
        self.was_flooded = False
        """Whether the workers read so much during the last test that a full buffer can explain a lost query."""
        self.closed: tuple[str, ...] = ()
        """The addresses at which nothing listened during the last test. No flood explains that."""
        self.unassigned: tuple[str, ...] = ()
        """The addresses that the machine lacked during the last test.

        ``silent`` leaves them out, because restarting the node would not help.
        """
        self._datagram_count = datagram_count
        self._addresses = addresses
        self._zone = zone
        self._round: asyncio.Task[tuple[str, ...]] | None = None
        self._begun_at = float("-inf")

    async def silent(self) -> tuple[str, ...]:
        """Return the addresses that did not answer every query in time."""
        if self._round is None or (self._round.done() and time.monotonic() - self._begun_at > FRESH_S):
            self._begun_at = time.monotonic()
            self._round = asyncio.create_task(self._ask_all())
        return await asyncio.shield(self._round)

    async def close(self) -> None:
        if self._round is not None:
            self._round.cancel()
            await asyncio.gather(self._round, return_exceptions=True)

    async def _ask_all(self) -> tuple[str, ...]:
        listen = [read_address(text) for text in self._addresses()]
        # A query to an address of another machine would leave this one.
        addresses = [str(address) for address in listen if address.is_wildcard or is_own_address(address.host)]
        self.unassigned = tuple(str(address) for address in listen if not is_assigned(address.host))
        zone = self._zone() or ROOT
        closed: set[str] = set()
        queries = []
        for address in addresses:
            queries += [self._ask(address, zone, closed) for _ in range(QUESTIONS)]
        count_before = self._datagram_count()
        answered = await asyncio.gather(*queries)
        self.was_flooded = self._datagram_count() - count_before >= FLOOD_DATAGRAMS_MIN
        silent = tuple(
            address
            for number, address in enumerate(addresses)
            if not all(answered[number * QUESTIONS : (number + 1) * QUESTIONS])
        )
        self.closed = tuple(address for address in silent if address in closed)
        return silent

    async def _ask(self, address: str, zone: Name, closed: set[str]) -> bool:
        """Query once, and again if the datagram may be lost. Add the address to ``closed`` if the kernel refuses it."""
        for _ in range(2):
            try:
                async with asyncio.timeout(PATIENCE_S / 2):
                    await _query_soa(address, zone)
                    return True
            except TimeoutError:
                pass
            except OSError as error:
                if error.errno == errno.EADDRNOTAVAIL and read_address(address).is_wildcard:
                    return True  # [::] without IPv6: no client can reach it either
                if error.errno in _CLOSED_ERRORS:
                    closed.add(address)
        return False


def build_test_query(zone: Name) -> bytes:
    """Return a query for the SOA of a zone that ends with ``OWN_MARK``."""
    header = secrets.token_bytes(2) + b"\0\0\0\1\0\0\0\0\0\1"
    # Not ``node.dns.message``: its libraries would be loaded into each process that opens sockets.
    option = struct.pack("!HH", _OWN_OPTION, len(OWN_MARK)) + OWN_MARK
    opt = struct.pack("!BHHIH", 0, _OPT, _PAYLOAD_BYTES, 0, len(option)) + option
    return header + zone + SOA.to_bytes(2, "big") + b"\0\1" + opt


async def _query_soa(address: str, zone: Name) -> None:
    """Send one query and wait for its response. Raises ``OSError``."""
    listen = read_address(address)
    host = _ANY.get(listen.host, listen.host)
    loop = asyncio.get_running_loop()
    query = build_test_query(zone)
    family = socket_family(host)
    with socket.socket(family, socket.SOCK_DGRAM) as client:
        client.setblocking(False)
        await loop.sock_connect(client, (host, listen.port))
        await loop.sock_sendall(client, query)
        while True:
            answer = await loop.sock_recv(client, 4096)
            if len(answer) >= 12 and answer[:2] == query[:2] and answer[2] & 0x80:
                return
