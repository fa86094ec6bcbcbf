"""A new process takes over the sockets and UDP workers of the running one (``--takeover``).

The new process connects to a UNIX socket beside those of the UDP workers. The old one transfers leadership, closes its log,
leaves its UDP workers running, and as the last step sends its listening sockets. New connections wait in them.
"""

import asyncio
import contextlib
import dataclasses
import json
import os
import signal
import socket
import struct
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import structlog

from node.cluster.replay_guard import check_data, has_data
from node.config.model import Node
from node.daemon.settings import NodeSettings, StartError, check_certificates
from node.daemon.systemd import Sockets
from node.dns.server.component import WORKERS_DIRECTORY, DnsComponent
from node.dns.sockets import ListenFailed, read_address
from node.dns.worker.ipc import Directory, peer_credentials
from raft.errors import RaftError

logger = structlog.get_logger()

SOCKET_NAME = "takeover.sock"
STOP_TIMEOUT_S = 60.0
"""Seconds that the running process has to stop."""
_MESSAGE_BYTES_MAX = 65_536
_SOCKETS_MAX = 128


class TakeoverFailed(Exception):
    """The running process did not hand over its sockets; the message says why and what to do."""


class TakeoverServer:
    """Ends this process, but not its UDP workers, for ``--takeover`` or SIGUSR1. ``end`` takes the exit code."""

    def __init__(self, end: Callable[[int], None]) -> None:
        self._end = end
        self._dns: DnsComponent | None = None
        self._directory: Directory | None = None
        self._listener: socket.socket | None = None
        self._successor: socket.socket | None = None
        self._given: dict[tuple[str, str], socket.socket] = {}

    def offer(self, dns: DnsComponent, folder: Path) -> None:
        """Listen for a new process, in the running event loop."""
        self._dns = dns
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._directory = Directory(folder)
        path = self._path()
        path.unlink(missing_ok=True)
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._listener.bind(str(path))
        self._listener.listen(1)
        self._listener.setblocking(False)
        loop = asyncio.get_running_loop()
        loop.add_reader(self._listener, self._accept)
        loop.add_signal_handler(signal.SIGUSR1, self._leave)

    def _leave(self) -> None:
        assert self._dns is not None
        self._dns.is_leaving = True
        self._end(0)

    async def close(self) -> None:
        """Send the sockets to the new process, if any; call it after all components have stopped."""
        if self._listener is not None:
            asyncio.get_running_loop().remove_reader(self._listener)
            self._listener.close()
            self._path().unlink(missing_ok=True)
        if self._successor is not None:
            # The names are in the order of the descriptors, such as ["tcp", "192.0.2.1:53"]. The message also
            # tells the new process that the data directory is free.
            names = json.dumps({"sockets": [list(key) for key in self._given]}).encode()
            with contextlib.suppress(OSError):
                socket.send_fds(self._successor, [names], [bound.fileno() for bound in self._given.values()])
            self._successor.close()
        for bound in self._given.values():
            bound.close()
        if self._directory is not None:
            self._directory.close()

    def _path(self) -> Path:
        assert self._directory is not None
        return Path(self._directory.socket_path).with_name(SOCKET_NAME)

    def _accept(self) -> None:
        assert self._listener is not None
        assert self._dns is not None
        try:
            link, _ = self._listener.accept()
        except OSError:
            return
        pid, user = peer_credentials(link)
        # The client ends this process and gets its sockets, so it must run as the same user. The kernel tells
        # the user; the client cannot fake it.
        if user != os.geteuid() or self._successor is not None:
            link.close()
            return
        # The DNS server closes its sockets when it stops. The copies keep them open, so that queries wait.
        self._given = {key: bound.dup() for key, bound in self._dns.server.listening.items()}
        self._successor = link
        logger.info("node.taken_over", by=pid)
        self._leave()


def take_over(folder: Path, timeout_s: float = STOP_TIMEOUT_S) -> Sockets:
    """Stop the running process and return its sockets; none if no process runs. Raises ``TakeoverFailed``."""
    try:
        directory = Directory(folder)
    except OSError:
        return {}
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as link:
            try:
                link.connect(str(Path(directory.socket_path).with_name(SOCKET_NAME)))
            except OSError:
                return {}
            return _receive_sockets(link, timeout_s)
    finally:
        directory.close()


def _receive_sockets(link: socket.socket, timeout_s: float) -> Sockets:
    seconds = int(timeout_s)
    link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", seconds, 0))
    try:
        message, fds, _, _ = socket.recv_fds(link, _MESSAGE_BYTES_MAX, _SOCKETS_MAX)
    except BlockingIOError:  # this is how SO_RCVTIMEO reports its timeout
        raise TakeoverFailed(f"the running node did not stop within {seconds} s; check its log") from None
    except OSError:
        message, fds = b"", []
    try:
        keys = [(str(kind), str(address)) for kind, address in json.loads(message)["sockets"]]
        sockets = {key: socket.socket(fileno=fd) for key, fd in zip(keys, fds, strict=True)}
    except (ValueError, KeyError, TypeError):
        for fd in fds:
            os.close(fd)
        raise TakeoverFailed(
            "the old process ended without handing over its sockets; start this one without --takeover"
        ) from None
    for bound in sockets.values():
        bound.setblocking(False)
    return sockets


def take_over_running_node(settings: NodeSettings) -> NodeSettings:
    """Stop the running process of this node and use its sockets, if this program can read its data.

    Raises ``StartError`` and ``OSError``.
    """
    try:
        check_certificates(settings)
        if has_data(settings.raft):
            check_data(settings.raft, settings.keyring)
    except (RaftError, StartError) as error:
        raise StartError(f"{error} The running process was not stopped.", error.exit_code) from None
    logger.info("node.taking_over", node=settings.config.node.name)
    try:
        inherited = take_over(settings.config.data_dir / WORKERS_DIRECTORY)
    except TakeoverFailed as error:
        raise StartError(str(error)) from None
    return dataclasses.replace(settings, inherited=inherited)


def assign_sockets(node: Node, inherited: Sockets) -> tuple[Sockets, dict[str, socket.socket]]:
    """Divide the sockets of a previous process or of a socket unit between DNS and the API.

    systemd only says that a socket is for TCP. Whether it is for DNS, DNS over TLS or the API follows from the
    configured addresses.
    """
    api_addresses = dict(_canonical_addresses([node.api_listen]))
    tls_addresses = dict(_canonical_addresses(node.dns_tls))
    for_dns, for_api = {}, {}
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
