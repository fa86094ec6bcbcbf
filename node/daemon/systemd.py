"""Notifies systemd of the node's status, and keeps listening sockets across restarts.

Copies of the listening sockets are stored in systemd (``FDSTORE``), so that connections wait while the node restarts;
they come back as described in sd_listen_fds(3). File descriptor names must not have a colon, so they are quoted. The
purpose of sockets from a socket unit follows from their addresses.
"""

import asyncio
import contextlib
import os
import socket
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, MutableMapping
from functools import partial
from urllib.parse import quote, unquote

import structlog

from node.cluster.startup import waits_for
from node.config.model import Node
from node.dns.sockets import ListenFailed, read_address
from node.state.node_tags import NodeTags
from node.state.state import State
from node.util.text import describe_halt, pluralize
from node.util.threads import WriteQueue
from raft.status import RaftStatus

logger = structlog.get_logger()

_STATUS_INTERVAL_S = 2.0
_FIRST_FD = 3
_KINDS = ("udp", "tcp", "tls")

Sockets = Mapping[tuple[str, str], socket.socket]
"""Listening sockets by kind (udp, tcp, tls) and address (``ip:port``)."""


class SystemdNotifier:
    """Sends sd_notify(3) messages; does nothing if ``NOTIFY_SOCKET`` is not set."""

    def __init__(self, environ: MutableMapping[str, str] = os.environ) -> None:
        """Remove the variables from the environment: UDP workers must not notify systemd."""
        self._address = environ.pop("NOTIFY_SOCKET", "")
        watchdog_us = environ.pop("WATCHDOG_USEC", "")
        watched_pid = environ.pop("WATCHDOG_PID", "")
        self._watchdog_s = 0.0
        if watchdog_us.isdigit() and watched_pid in ("", str(os.getpid())):
            self._watchdog_s = int(watchdog_us) / 1e6
        self._queue = WriteQueue()
        self.inherited: Sockets = _inherited(environ)
        """Sockets stored by a previous process, or of a socket unit."""

    def started(self, status: str) -> None:
        """Report that the node serves, with the text for ``systemctl status``."""
        self._send(f"READY=1\nSTATUS={status}")

    def stopping(self) -> None:
        """Report an intended stop."""
        self._send("STOPPING=1\nSTATUS=stopping")

    @contextlib.contextmanager
    def reloading(self) -> Iterator[None]:
        """Report the start and end of a configuration reload."""
        self._send(f"RELOADING=1\nMONOTONIC_USEC={time.monotonic_ns() // 1000}")
        try:
            yield
        finally:
            self._send("READY=1")

    async def update_status(self, status: Callable[[], str]) -> None:
        """Keep the text of ``systemctl status`` up to date, until cancelled."""
        sent = ""
        while self._address:
            await asyncio.sleep(_STATUS_INTERVAL_S)
            line = status()
            if line != sent:
                self._send(f"STATUS={line}")
                sent = line

    async def watch(self, find_problem: Callable[[], Awaitable[str]]) -> None:
        """Notify systemd's watchdog regularly until the task is cancelled.

        No notification is sent while ``find_problem`` reports a problem, so systemd restarts the node if it lasts.
        """
        while self._watchdog_s and self._address:
            problem = await find_problem()
            if problem:
                logger.error("node.unhealthy", detail=problem)
            else:
                self._send("WATCHDOG=1")
            await asyncio.sleep(self._watchdog_s / 3)

    def keep(self, sockets: Sockets) -> None:
        """Store copies of the sockets in systemd, in place of those of a previous process."""
        for key in self.inherited.keys() - sockets.keys():
            self._send(f"FDSTOREREMOVE=1\nFDNAME={_name(key)}")
        for key in sockets.keys() - self.inherited.keys():
            self._send(f"FDSTORE=1\nFDNAME={_name(key)}", sockets[key])

    def _send(self, text: str, attached: socket.socket | None = None) -> None:
        """Queue one message: systemd does not read while it reloads its units. Errors are ignored."""
        if self._address[:1] in ("/", "@"):
            self._queue.add(partial(self._send_now, attached), text.encode())

    def _send_now(self, attached: socket.socket | None, messages: list[bytes]) -> int:
        address = self._address
        if address.startswith("@"):  # a socket in the abstract namespace of Linux
            address = f"\0{address[1:]}"
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.connect(address)
                for message in messages:
                    socket.send_fds(sender, [message], [] if attached is None else [attached.fileno()])
        except OSError:
            return len(messages)
        return 0


def _name(key: tuple[str, str]) -> str:
    return quote(" ".join(key), safe=" []")


def _inherited(environ: MutableMapping[str, str]) -> dict[tuple[str, str], socket.socket]:
    """Return the sockets passed to this process; close those of unknown purpose."""
    pid, count, names = (environ.pop(f"LISTEN_{suffix}", "") for suffix in ("PID", "FDS", "FDNAMES"))
    if pid != str(os.getpid()) or not count.isdecimal():
        return {}
    sockets = {}
    for fd, name in zip(range(_FIRST_FD, _FIRST_FD + int(count)), names.split(":"), strict=False):
        bound = socket.socket(fileno=fd)
        kind, _, address = unquote(name).partition(" ")
        # A previous process named its sockets; those of a socket unit have other names.
        place = (kind, address) if kind in _KINDS else _kind_and_address(bound)
        if place is not None and place not in sockets:
            bound.set_inheritable(False)
            bound.setblocking(False)
            sockets[place] = bound
        else:
            bound.close()
    return sockets


def _kind_and_address(bound: socket.socket) -> tuple[str, str] | None:
    """Return kind and address of a UDP or listening TCP socket; None for any other."""
    if bound.family not in (socket.AF_INET, socket.AF_INET6):
        return None
    is_stream = bound.type == socket.SOCK_STREAM
    if is_stream and not bound.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
        return None
    host, port = bound.getsockname()[:2]
    kind = "tcp" if is_stream else "udp"
    address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    return kind, address


def assign_sockets(node: Node, inherited: Sockets) -> tuple[Sockets, dict[str, socket.socket]]:
    """Divide the sockets from systemd between DNS and the API.

    systemd only says that a socket is for TCP. Whether it is for DNS, DNS over TLS or the API follows from the
    configured addresses.
    """
    api_addresses = dict(_canonical_addresses(node.http_listen))
    tls_addresses = dict(_canonical_addresses(node.dns_tls))
    for_dns = {}
    for_api = {}
    for (kind, address), bound in inherited.items():
        if kind == "tcp" and address in api_addresses:
            for_api[api_addresses[address]] = bound
        elif kind == "tcp" and address in tls_addresses:
            for_dns["tls", address] = bound
        else:
            for_dns[kind, address] = bound
    return for_dns, for_api


def _canonical_addresses(texts: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield the canonical form of each configured ``ip:port``, and its text."""
    for text in texts:
        with contextlib.suppress(ListenFailed):
            yield str(read_address(text)), text


def status_line(state: State, replica: RaftStatus, own: NodeTags, *, has_data: bool = False) -> str:
    """Return role, term, connected nodes and endpoints that are up, for ``systemctl status``.

    ``has_data`` says that the node answers DNS, even if it has not caught up.
    """
    reason = waits_for(state, replica, own)
    if reason:
        return f"answering from old data: {reason}" if has_data else f"starting: {reason}"
    if replica.halt is not None:
        return describe_halt("this node", replica.halt.reason)
    role = "replica" if replica.node in replica.replica_names else replica.role
    nodes = f"{replica.reached_voters}/{pluralize(len(replica.voters), 'node')}"
    verdicts: list[str] = []
    for service in state.services.values():
        verdicts += (endpoint.verdict for _, endpoint in service.endpoints)
    up = verdicts.count("up")
    quorum = "" if replica.has_quorum else ", no quorum"
    return f"{role}, {nodes}{quorum}, {up} of {pluralize(len(verdicts), 'endpoint')} up"
