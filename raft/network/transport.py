"""Ordered messages between nodes, over mutual TLS 1.3.

Everything, including callbacks, runs in the thread of the given event loop. A callback that raises closes
the connection of its message, and the loop's exception handler gets the error.
"""

import _thread
import asyncio
import contextlib
import threading
import time
from collections.abc import Callable, Coroutine, Iterable, Mapping
from typing import Any, Final

from cryptography import x509
from pysyncobj.node import Node
from pysyncobj.transport import Transport

from raft.errors import EXIT_WRONG_SETUP, RaftError, Refusal, RefusalLog
from raft.identity import LocalIdentity, NodeIdentity, Role
from raft.network.certificates import key_id
from raft.network.connection import Connection
from raft.network.connection_manager import ConnectionManager, is_assigned
from raft.network.frames import FRAME_BYTES_MAX, encode_message
from raft.network.handshake import Handshake, Hello
from raft.network.peer import Peer
from raft.network.resolver import PeerResolver
from raft.network.tls import CertificateStatus, Credentials, SecretCredentials, TlsReloader
from raft.settings import RaftSettings, check_secret, check_security

PING_INTERVAL_S: Final = 1.0
SILENCE_MAX_S: Final = 4.0
"""A connection without any data for this long is closed; a live peer sends at least twice as often."""

_LOOK_PINGS: Final = 2
"""Check the TLS files for changes at every second ping."""


class SecureTransport(Transport):
    """Connects this node with the nodes given by ``addNode`` and refuses all others.

    Create nodes with ``raft.identity.peer_node``. ``on_refused`` gets address and reason of refused
    connections, rate-limited. Raises ``RaftError`` if the security is too weak for the addresses.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        settings: RaftSettings,
        local: LocalIdentity,
        peers: Iterable[Node] = (),
        *,
        on_refused: Callable[[str, str], None],
    ) -> None:
        super().__init__(None, None, [])
        self._loop = loop
        self._settings = settings
        self._local = local
        if settings.secret is not None:
            check_secret(settings.secret)
        self._trust: TlsReloader | None = None
        """None unless there are certificate files."""
        if settings.tls is not None:
            self._trust = TlsReloader(settings.tls, NodeIdentity(local.cluster, local.node, local.role))
        self._reading_files = threading.Lock()
        self._is_reload_requested = False
        self._derived = SecretCredentials(settings.secret)
        self._resolver = PeerResolver(loop, settings.lookup, settings.address_hints, settings.data_dir)
        self._refusals = RefusalLog(on_refused, time.monotonic)
        self._connections = ConnectionManager(loop, self, self._hosts)
        self._peers: dict[str, Peer] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._ping_timer: asyncio.TimerHandle | None = None
        self._ping_due = 0.0
        self._pings = 0
        self.address: str | None = None
        """The bound address; None before ``tryGetReady``."""
        self._is_dialling = False
        self._destroyed = False
        for peer in peers:
            self.addNode(peer)

    @property
    def ready(self) -> bool:
        return self.address is not None

    def tryGetReady(self) -> None:  # noqa: N802
        """Listen and start dialling. Raises ``RaftError`` if the address cannot be bound."""
        if self.ready or self._destroyed:
            return
        check_security(self._settings, self._settings.bind)
        self.address = self._connections.open(self._settings.bind)
        self._start_dialling()
        self._ping_due = self._loop.time() + PING_INTERVAL_S
        self._ping_timer = self._loop.call_at(self._ping_due, self._ping_all)

    def _start_dialling(self) -> None:
        """Dial once the machine has this node's address.

        A clone of the machine never gets that address. It must not dial, because it has the same keys and data,
        and would vote in place of the original.
        """
        if not self._is_dialling and is_assigned(self._settings.bind):
            self._is_dialling = True
            for peer in self._peers.values():
                peer.task = self._spawn(peer.keep())

    def check_member(self, _name: str, address: str) -> None:
        """Raise ``RaftError`` if the security is too weak for this member's address."""
        check_security(self._settings, address)

    def addNode(self, node: Node) -> None:  # noqa: N802
        """Stay connected with this node. Raises ``RaftError`` if the security is too weak for its address."""
        self.check_member(node.id, node.address)
        if node.id == self._local.node:
            raise RaftError(
                f"The node {node.id} is listed as its own peer; give every node a name of its own.",
                exit_code=EXIT_WRONG_SETUP,
            )
        self.dropNode(node)
        # Both nodes dial, so there may be two connections. The name that sorts first chooses one.
        decides = self._local.node < node.id
        peer = self._peers[node.id] = Peer(
            node, self._resolver, self._connections.dial, self._report, decides=decides
        )
        if self.ready and self._is_dialling:
            peer.task = self._spawn(peer.keep())

    def dropNode(self, node: Node) -> None:  # noqa: N802
        """Remove this node and close its connections, without a callback."""
        peer = self._peers.pop(node.id, None)
        if peer is not None:
            peer.stop()
            for connection in list(self._connections.pending):
                if connection.peer == node.id:
                    connection.close()

    def send(self, node: Node, message: dict[str, Any], *, bulk: bool = False) -> bool:
        """Send a message of plain values; False if there is no connection, or it is closed because of its backlog.

        Bulk messages stay in order among themselves, and all others overtake them; use at most 64 KiB
        each. Raises ``ValueError`` for a message above 16 MiB.
        """
        peer = self._peers.get(node.id)
        if peer is None or peer.current is None:
            return False
        payload = encode_message(message)
        if len(payload) > FRAME_BYTES_MAX:
            raise ValueError(f"a message of {len(payload)} bytes is above the limit of {FRAME_BYTES_MAX}")
        return peer.current.send(payload, bulk=bulk)

    def push(self) -> None:
        """Write all buffered messages now: the caller is about to block the event loop."""
        for peer in self._peers.values():
            if peer.current is not None:
                peer.current.push()

    def backlog_bytes(self, node: Node) -> int:
        peer = self._peers.get(node.id)
        return peer.current.backlog_bytes if peer is not None and peer.current is not None else 0

    def is_connected(self, node: Node) -> bool:
        """Return whether a connection with this node is in use."""
        peer = self._peers.get(node.id)
        return peer is not None and peer.current is not None

    def cluster_id_of(self, node: Node) -> str:
        """Return the node's cluster ID when it connected; empty for none, or without a connection."""
        hello = self._hello(node)
        return "" if hello is None else hello.cluster_id

    def data_dir_id_of(self, node: Node) -> str:
        """Return the node's data directory ID; empty without a connection."""
        hello = self._hello(node)
        return "" if hello is None else hello.data_dir_id

    def key_id_of(self, node: Node) -> str:
        """Return the key with which the node is connected; empty without a connection or without certificates."""
        peer = self._peers.get(node.id)
        return "" if peer is None or peer.current is None else peer.current.key_id

    @property
    def own_key_id(self) -> str:
        """The key of this node; empty without certificates."""
        return "" if self._trust is None else self._trust.credentials.key_id

    def tags_of(self, node: Node) -> Mapping[str, str]:
        """Return the node's tags; empty without a connection."""
        hello = self._hello(node)
        return {} if hello is None else hello.tags

    def _hello(self, node: Node) -> Hello | None:
        """Return what the connected node said about itself."""
        peer = self._peers.get(node.id)
        return None if peer is None or peer.current is None else peer.current.hello

    def last_contact(self, node: Node) -> float | None:
        """Return when the last data from this node arrived, on ``time.monotonic``; None for never."""
        peer = self._peers.get(node.id)
        return peer.heard_at if peer is not None else None

    @property
    def certificate(self) -> CertificateStatus | None:
        """Status of this node's certificate; None without certificate files."""
        return self._trust.status if self._trust is not None else None

    def reload(self) -> None:
        """Start to reload certificates and the list of revoked ones; close connections that are no longer trusted."""
        self._is_reload_requested = True
        self._start_file_reader()

    def destroy(self) -> None:
        """Close everything and call no more callbacks. ``wait_closed`` waits for the rest."""
        self._destroyed = True
        self._onMessageReceivedCallback = None
        self._onNodeConnectedCallback = self._onNodeDisconnectedCallback = None
        self._onReadonlyNodeConnectedCallback = self._onReadonlyNodeDisconnectedCallback = None
        self._connections.close()
        if self._ping_timer is not None:
            self._ping_timer.cancel()
        for peer in list(self._peers.values()):
            self.dropNode(peer.node)
        for task in self._tasks:
            task.cancel()
        self.address = None

    async def wait_closed(self) -> None:
        """Wait until the tasks that ``destroy`` cancelled have ended."""
        await self._connections.wait_closed()
        if self._tasks:
            await asyncio.wait(self._tasks)
        await self._resolver.close()

    # Called by connections: see ``ConnectionOwner``

    @property
    def credentials(self) -> Credentials:
        return self._derived if self._trust is None else self._trust.credentials

    def handshake(self, connection: Connection) -> Handshake:
        der = connection.tls.peer_certificate
        assert der is not None
        credentials = (
            self.credentials
        )  # another thread may replace them, and drop the CA between the two checks
        certified = credentials.certified(der)
        if certified is not None:
            connection.key_id = key_id(x509.load_der_x509_certificate(der).public_key())
        return Handshake(
            self._local,
            dialled=connection.dialled,
            role_of=self._role_of,
            certified=certified,
            key_id=connection.key_id,
            date_refusal=credentials.date_refusal(der, self._local.now_s()),
        )

    def handshake_done(self, connection: Connection) -> None:
        """Use the connection, or let the peer choose."""
        hello = connection.hello
        assert hello is not None
        peer = self._peers.get(hello.node)
        if peer is None:
            raise Refusal("not-a-member", hello.node)
        if peer.is_superseded(hello.instance):
            raise Refusal("superseded", hello.node)
        self._check_initial_members(hello)
        if peer.decides and peer.is_redundant(connection):
            connection.close()
        elif peer.decides:
            connection.choose()
            self._use(peer, connection)

    def _check_initial_members(self, peer: Hello) -> None:
        """Refuse a voter with other initial members while there is no cluster.

        Both sides must notice the conflict, so each checks it after the handshake.
        """
        own = self._local.initial_members()
        if own and peer.initial_members not in ("", own) and {peer.role, self._local.role} == {"voter"}:
            raise Refusal("initial-members", peer.node)

    def use_chosen(self, connection: Connection) -> None:
        """Use the connection that the peer chose."""
        peer = self._peers.get(connection.peer or "")
        if peer is None or peer.decides:
            raise Refusal("protocol", "chooses a connection although it is not its turn")
        self._use(peer, connection)

    def message_received(self, connection: Connection, message: dict[str, Any]) -> None:
        peer = self._peers.get(connection.peer or "")
        if peer is not None and peer.current is connection:
            self._onMessageReceived(peer.node, message)

    def refused(self, connection: Connection, refusal: Refusal) -> None:
        if connection.peer is not None:
            self._report(connection.peer, connection.address, refusal)
        elif refusal.code == "cluster-id" and not refusal.by_peer:
            # Only that node may be dialling. The detail is the name in its hello.
            self._report(refusal.detail, connection.address, refusal)
        else:
            is_stranger = connection.tls.peer_certificate is None
            self._refusals.log(connection.address, refusal.code, refusal.reason, is_stranger=is_stranger)

    def _report(self, name: str, address: str, refusal: Refusal) -> None:
        """Show the reason in the status of the node with this name, and log it."""
        self._local.refused(name, refusal)
        self._refusals.log(address, refusal.code, refusal.reason, is_stranger=False)

    def connection_closed(self, connection: Connection) -> None:
        """Forget the connection; notify the core if it was in use."""
        self._connections.pending.pop(connection, None)
        peer = self._peers.get(connection.peer or "")
        if peer is not None and peer.lose(connection):
            self._notify_disconnected(peer.node)

    def _use(self, peer: Peer, connection: Connection) -> None:
        if connection.key_id and self._local.refuses_key(peer.node.id, connection.key_id):
            raise Refusal("removed-key", peer.node.id)  # the peer has delayed the end of its handshake
        self._connections.pending.pop(connection, None)
        was_connected = peer.current is not None
        peer.use(connection)
        for attempt in list(self._connections.pending):
            if attempt.dialled == peer.node.id and attempt.hello is None:
                attempt.close()  # it would replace this connection, and messages would be lost
        if was_connected:
            self._notify_disconnected(peer.node)
        if connection.closed or peer.current is not connection:
            return
        if peer.node.role == "replica":
            self._onReadonlyNodeConnected(peer.node)
        else:
            self._onNodeConnected(peer.node)

    def _notify_disconnected(self, node: Node) -> None:
        if node.role == "replica":
            self._onReadonlyNodeDisconnected(node)
        else:
            self._onNodeDisconnected(node)

    def _role_of(self, name: str) -> Role | None:
        peer = self._peers.get(name)
        return peer.node.role if peer is not None else None

    def _hosts(self) -> set[str]:
        addresses: set[str] = set()
        for peer in self._peers.values():
            addresses.update(self._resolver.known_addresses(peer.host))
        return addresses

    def _ping_all(self) -> None:
        now = self._loop.time()
        slept = now - self._ping_due > PING_INTERVAL_S  # then there may be unread data
        for peer in self._peers.values():
            peer.ping(None if slept else SILENCE_MAX_S)
        self._start_dialling()
        self._reload_changed_files()
        self._ping_due = now + PING_INTERVAL_S
        self._ping_timer = self._loop.call_at(self._ping_due, self._ping_all)

    def _reload_changed_files(self) -> None:
        self._pings += 1
        if self._pings % _LOOK_PINGS == 0:
            self._start_file_reader()

    def _start_file_reader(self) -> None:
        """Look at the TLS files in a thread. While their disk hangs, the last ones stay in use."""
        if self._trust is not None:
            # ``threading.Thread.start`` would wait for the thread: for ever, if that has no memory to begin.
            with contextlib.suppress(RuntimeError):  # no thread is available; a later ping tries again
                _thread.start_new_thread(self._read_files, (self._trust,))

    def _read_files(self, trust: TlsReloader) -> None:
        if not self._reading_files.acquire(blocking=False):
            return
        try:
            trust.warn_of_expiry()
            if self._is_reload_requested:
                self._is_reload_requested = False
                has_new_files = trust.reload()
            else:
                has_new_files = trust.look()
        finally:
            self._reading_files.release()
        if has_new_files:
            with contextlib.suppress(RuntimeError):  # the event loop was closed meanwhile
                self._loop.call_soon_threadsafe(self._close_untrusted)

    def _close_untrusted(self) -> None:
        in_use = [peer.current for peer in self._peers.values() if peer.current is not None]
        for connection in [*self._connections.pending, *in_use]:
            try:
                if connection.tls.peer_certificate is not None:
                    self.credentials.certified(connection.tls.peer_certificate)
            except Refusal as refusal:
                connection.refuse(refusal)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._forget_task)
        return task

    def _forget_task(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            task.result()  # nobody awaits it, so this passes its error to the loop's exception handler


class ClosedTransport(SecureTransport):
    """The transport of a single node that no other can join: it does not listen."""

    @property
    def ready(self) -> bool:
        return True

    def tryGetReady(self) -> None:  # noqa: N802
        """A single node does not listen."""

    def check_member(self, name: str, _address: str) -> None:
        """Raise ``RaftError`` for any other member."""
        if name != self._local.node:
            raise RaftError(
                f"{name} cannot join: this node has no data directory, or neither certificates nor a shared secret.",
                exit_code=EXIT_WRONG_SETUP,
            )
