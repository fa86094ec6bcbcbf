"""Ordered, authenticated messages between nodes.

Everything, including callbacks, runs in the thread of the given event loop. A callback that raises closes
the connection of its message, and the loop's exception handler gets the error.
"""

import asyncio
import random
import time
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from typing import Any, Final

from pysyncobj.node import Node
from pysyncobj.transport import Transport

from raft.connection import Connection
from raft.connection_manager import ConnectionManager
from raft.errors import EXIT_WRONG_SETUP, RaftError, Refusal, RefusalLog
from raft.frames import FRAME_BYTES_MAX, encode_message, stretch_secret
from raft.handshake import Handshake, Hello
from raft.identity import LocalIdentity, NodeIdentity, Role, parse_address
from raft.settings import RaftSettings, check_security
from raft.status import CertificateStatus
from raft.tls import TlsReloader

DIAL_MAX_S: Final = 2.0
RETRY_MIN_S: Final = 0.2
RETRY_MAX_S: Final = 2.0
_YIELD_S: Final = 0.1
"""The node that does not choose dials a little later: usually the other one has dialled by then."""
_SUPERSEDED_MAX: Final = 64


class Peer:
    """Another node and its connection; ``decides`` says whether this node chooses among several connections."""

    def __init__(self, node: Node, dial: Callable[[Node], Awaitable[Connection]], *, decides: bool) -> None:
        self.node = node
        self.decides = decides
        self.current: Connection | None = None
        self.task: asyncio.Task[None] | None = None
        self._dial = dial
        self._heard_at: float | None = None
        self._changed = asyncio.Event()
        self._superseded: deque[bytes] = deque(maxlen=_SUPERSEDED_MAX)

    @property
    def heard_at(self) -> float | None:
        """When anything was last heard from the node, on ``time.monotonic``."""
        return self.current.heard_at if self.current is not None else self._heard_at

    def is_superseded(self, instance: bytes) -> bool:
        """Return whether a newer process with the same name has replaced this one."""
        return instance in self._superseded

    def use(self, connection: Connection) -> None:
        """Use this connection and close the previous one."""
        old, self.current = self.current, connection
        self._changed.set()
        if old is None or old is connection:
            return
        assert old.established is not None
        assert connection.established is not None
        if old.established.peer.instance != connection.established.peer.instance:
            self._superseded.append(old.established.peer.instance)
        old.close()

    def lose(self, connection: Connection) -> bool:
        """Note that a connection ended; return whether it was in use."""
        self._changed.set()
        if self.current is not connection:
            return False
        self.current = None
        self._heard_at = connection.heard_at
        return True

    def ping(self, silence_max_s: float | None) -> None:
        """Send a sign of life, or close the connection if the peer was silent for too long."""
        if self.current is None:
            return
        if silence_max_s is not None and time.monotonic() - self.current.heard_at > silence_max_s:
            self.current.abort()
        else:
            self.current.ping()

    def stop(self) -> None:
        """Close the connection and stop dialling."""
        if self.task is not None:
            self.task.cancel()
        connection, self.current = self.current, None
        if connection is not None:
            connection.close()

    async def keep(self) -> None:
        """Dial whenever there is no connection; runs until cancelled."""
        wait_s = 0.0 if self.decides else _YIELD_S
        retry_s = RETRY_MIN_S
        while True:
            await asyncio.sleep(wait_s)
            if self.current is None:
                await self._try()
            if self.current is not None:
                retry_s = RETRY_MIN_S
                await self._wait(lambda: self.current is None)
            wait_s = retry_s * random.uniform(0.5, 1.0)  # noqa: S311 - spreads dialling, guards nothing
            retry_s = min(2 * retry_s, RETRY_MAX_S)

    async def _try(self) -> None:
        """Dial once; return when a connection is in use or this one has failed."""
        try:
            async with asyncio.timeout(DIAL_MAX_S):  # wait_for may lose a cancellation (CPython issue 86296)
                connection = await self._dial(self.node)
        except (OSError, TimeoutError):
            return
        await self._wait(lambda: connection.closed or self.current is not None)

    async def _wait(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self._changed.clear()
            await self._changed.wait()


PING_INTERVAL_S: Final = 1.0
SILENCE_MAX_S: Final = 4.0
"""A connection without any data for this long is closed; a live peer sends at least twice as often."""

_LOOK_PINGS: Final = 2
"""Check the TLS files for changes at every second ping."""


class SecureTransport(Transport):  # type: ignore[misc]  # the library has no types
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
        self._trust: TlsReloader | None = None
        self._cluster_key: bytes | None = None
        if settings.tls is not None:
            self._trust = TlsReloader(settings.tls, NodeIdentity(local.cluster, local.node, local.role))
        elif settings.secret:
            self._cluster_key = stretch_secret(settings.secret, local.cluster)
        self._refusals = RefusalLog(on_refused, time.monotonic)
        self._connections = ConnectionManager(loop, self, self._trust, self._hosts)
        self._peers: dict[str, Peer] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._ping_timer: asyncio.TimerHandle | None = None
        self._ping_due = 0.0
        self._pings = 0
        self.address: str | None = None
        """The bound address; None before ``tryGetReady``."""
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
        for peer in self._peers.values():
            peer.task = self._spawn(peer.keep())
        self._ping_due = self._loop.time() + PING_INTERVAL_S
        self._ping_timer = self._loop.call_at(self._ping_due, self._ping_all)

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
        decides = self._local.node < node.id
        peer = self._peers[node.id] = Peer(node, self._connections.dial, decides=decides)
        if self.ready:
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

    def tags_of(self, node: Node) -> Mapping[str, str]:
        """Return the node's tags; empty without a connection."""
        hello = self._hello(node)
        return {} if hello is None else hello.tags

    def _hello(self, node: Node) -> Hello | None:
        """Return what the connected node said about itself."""
        peer = self._peers.get(node.id)
        if peer is None or peer.current is None or peer.current.established is None:
            return None
        return peer.current.established.peer

    def last_contact(self, node: Node) -> float | None:
        """Return when the last data from this node arrived, on ``time.monotonic``; None for never."""
        peer = self._peers.get(node.id)
        return peer.heard_at if peer is not None else None

    @property
    def certificate(self) -> CertificateStatus | None:
        """Status of this node's certificate; None without certificates."""
        return self._trust.status if self._trust is not None else None

    def reload(self) -> None:
        """Reload certificates and the list of revoked ones; close connections that are no longer trusted."""
        if self._trust is not None and self._trust.reload():
            self._close_untrusted()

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

    # Called by connections

    def handshake(self, connection: Connection) -> Handshake:
        return Handshake(
            self._local,
            dialled=connection.dialled,
            role_of=self._role_of,
            cluster_key=self._cluster_key,
            certified=self._connections.certified(connection),
        )

    def handshake_done(self, connection: Connection) -> None:
        """Use the connection, or let the peer choose."""
        assert connection.established is not None
        hello = connection.established.peer
        peer = self._peers.get(hello.node)
        if peer is None:
            raise Refusal("not-a-member", hello.node)
        if peer.is_superseded(hello.instance):
            raise Refusal("superseded", hello.node)
        self._check_initial_members(hello)
        if peer.decides:
            connection.choose()
            self._use(peer, connection)

    def _check_initial_members(self, peer: Hello) -> None:
        """Refuse a voter with other initial members while there is no cluster.

        Only an authenticated node can block the bootstrap, so both sides check it after the handshake.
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
            self._local.refused(connection.peer, refusal)
        self._refusals.log(connection.address, refusal.code, refusal.reason)

    def connection_closed(self, connection: Connection) -> None:
        """Forget the connection; notify the core if it was in use."""
        self._connections.pending.pop(connection, None)
        peer = self._peers.get(connection.peer or "")
        if peer is not None and peer.lose(connection):
            self._notify_disconnected(peer.node)

    def _use(self, peer: Peer, connection: Connection) -> None:
        self._connections.pending.pop(connection, None)
        was_connected = peer.current is not None
        peer.use(connection)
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
        return {parse_address(peer.node.address)[0] for peer in self._peers.values()}

    def _ping_all(self) -> None:
        now = self._loop.time()
        slept = now - self._ping_due > PING_INTERVAL_S  # then there may be unread data
        for peer in self._peers.values():
            peer.ping(None if slept else SILENCE_MAX_S)
        self._reload_changed_files()
        self._ping_due = now + PING_INTERVAL_S
        self._ping_timer = self._loop.call_at(self._ping_due, self._ping_all)

    def _reload_changed_files(self) -> None:
        self._pings += 1
        if self._trust is not None and self._pings % _LOOK_PINGS == 0:
            self._trust.warn_of_expiry()
            if self._trust.look():
                self._close_untrusted()

    def _close_untrusted(self) -> None:
        in_use = (peer.current for peer in self._peers.values())
        for connection in [*self._connections.pending, *(each for each in in_use if each is not None)]:
            try:
                self._connections.certified(connection)
            except Refusal as refusal:
                connection.refuse(refusal)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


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
