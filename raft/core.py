"""Raft without threads and clocks: ticks and messages in, applied entries out.

``Core`` is PySyncObj with corrections (``election``, ``replication``) and with our journal, snapshots and
transport.

A node sends a vote or an acknowledgement only after the journal is on disk. Such messages wait for the next
tick, so a hundred of them cost one sync. A leader sends its entries while its own disk still writes them
(Raft thesis §10.2.1): it counts itself in a majority only up to ``durable_index``.
"""

import time
from collections import deque
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from raft.election import Message
from raft.membership import MEMBERSHIP, Membership, RaftMember, decode_membership, encode_membership
from raft.pysyncobj_adapter import LEADER, NO_OPERATION, REGULAR, Node, SyncObjConf, check_version, now_s
from raft.replication import Replication
from raft.settings import RaftSettings
from raft.timeouts import ELECTION_TIMEOUT_S, HEARTBEAT_S

if TYPE_CHECKING:
    from raft.driver import Driver

SYNC_FIRST: Final = frozenset({"append_reply", "pre_vote", "request_vote", "vote_reply"})


class Outbox:
    """The transport as the core uses it: syncs the journal first, and numbers the rounds."""

    def __init__(self, transport: Any, core: "Core") -> None:
        self._transport = transport
        self._core = core
        self._unsent: list[tuple[Node, Message]] = []

    def send(self, node: Node, message: Message) -> bool:
        """Send a message now, or with the next ``flush``. False if it certainly does not arrive."""
        if message["type"] == "append_entries":
            message["round"] = self._core.round
            if self._core.is_degraded:
                message["degraded"] = True
        if message["type"] not in SYNC_FIRST:
            return self._send_now(node, message)
        if self._unsent or self._core.log.needs_sync:
            self._unsent.append((node, message))
            return True
        return self._send_now(node, message)

    def flush(self) -> None:
        """Sync the journal, then send the messages that waited for it. Raises ``RaftError``."""
        if self._core.log.needs_sync:
            self._transport.push()
            self._core.log.sync()
        waiting, self._unsent = self._unsent, []
        for node, message in waiting:
            self._send_now(node, message)

    def _send_now(self, node: Node, message: Message) -> bool:
        is_bulk = message.get("serialized") is not None
        return bool(
            self._transport.send(node, message, bulk=True) if is_bulk else self._transport.send(node, message)
        )

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)


logger = structlog.get_logger()

APPLIED_AT_ONCE_MAX = 1_000
APPLYING_S_MAX = 0.02
"""Maximum time in one tick for applying entries."""
UNCOMMITTED_BYTES_MAX = 128 * 1024 * 1024
"""A leader refuses commands while more than this is not committed."""
_NEVER_S = 1e9
_SEAL_S = 1.0
"""A quiet journal is sealed at the latest after this time."""


class Core(Replication):
    """One node of the replicated log."""

    def __init__(
        self,
        settings: RaftSettings,
        node: Node,
        peers: Iterable[Node],
        journal: Any,
        transport: Any,
        host: "Driver",
    ) -> None:
        """Start with the contents of the journal. Raises ``RaftError`` for an unknown version of PySyncObj."""
        check_version()
        self._host = host
        self._sent_commit_index = 0
        self.awaited_round = 0
        """The latest round that a read waits for."""
        self._transfer_until_s = 0.0
        self._uncommitted: deque[tuple[int, int]] = deque()
        """Index and size of each command of this leader term that may not be committed yet."""
        self._uncommitted_bytes = 0
        self.fault: Exception | None = None
        """A fatal error between two ticks; the next one raises it."""
        self._ticked_s = now_s()
        self._seal_due_s = now_s() + _SEAL_S
        self._was_still = False
        self._handlers: dict[str, Callable[[Node, Message], None]] = {
            "append_entries": self.on_append_entries,
            "append_reply": self.on_append_reply,
            "part_received": self.on_part_received,
            "pre_vote": self.on_pre_vote,
            "pre_vote_reply": self.on_pre_vote_reply,
            "request_vote": self.on_request_vote,
            "vote_reply": self.on_vote_reply,
            "timeout_now": self.on_timeout_now,
            "members": self.on_members,
            "ping": self.on_ping,
            "pong": self.on_pong,
        }
        super().__init__(
            node,
            list(peers),
            _configuration(journal),
            transport=transport,
            initial=initial_membership(settings),
            data_dir_id=journal.data_dir_id,
        )
        self.transport = Outbox(transport, self)
        self.known_commit_index = self.commit_index

    # --- ticks ------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Do everything that time and messages have made due. Raises ``RaftError`` if the log cannot continue.

        Entries are applied last, while the other nodes already work on the messages.
        """
        if self.fault is not None:
            raise self.fault
        if not self._was_paused():
            self.run_elections()
        if self.role == LEADER:
            self._run_leader()
        self.transport.flush()
        if self.is_behind:
            self.transport.push()
            self.apply_committed()
        if now_s() >= self._seal_due_s:
            self._seal_due_s = now_s() + _SEAL_S
            self.log.onOneSecondTimer()
            self.measure_round_trips()
            self._broadcast_members(lambda node: not self.transport.cluster_id_of(node))

    def _run_leader(self) -> None:
        """Commit what a majority holds, and send what is new while this node's disk writes it, too."""
        self.commit_by_majority()
        wants_reply = self._has_to_send()
        if wants_reply or self.commit_index > self._sent_commit_index:
            self.round += 1
            self._sent_commit_index = self.commit_index
            self.send_entries(wants_reply=wants_reply)
        last = self.last_index  # the flush may end a connection, whose callbacks may append entries
        self.transport.flush()
        if self.durable_index != last:
            self.durable_index = last
            self.commit_by_majority()  # a single node need not wait for the next tick

    def _was_paused(self) -> bool:
        """Return whether this process did not run for a while, so that received messages come first. Never true twice in a row."""
        now = now_s()
        gap_s, self._ticked_s = now - self._ticked_s, now
        self._was_still = gap_s > ELECTION_TIMEOUT_S / 2 and not self._was_still
        return self._was_still

    def _has_to_send(self) -> bool:
        if now_s() >= self.append_due_s:
            return True
        return any(self.can_send_to(node) for node in self.connected if node in self.next_index)

    def on_snapshot_chunk(self, node: Node, message: Message) -> None:
        """Receive a part of the leader's snapshot; the commit index in it does not count yet.

        Applied entries are committed, so they match the leader's. This also holds if the last reply was
        lost and the leader sends the snapshot again.
        """
        if message["serialized"] is not None:
            identity, offset, total, data = message["serialized"]
            self._host.receive_chunk(identity, offset, total, data)
        self._reply(node, message, matched=self.applied_index, hint=self.last_index + 1)

    def apply_committed(self) -> None:
        """Pass committed entries to the host, with a limit on number and time."""
        begin = self.applied_index + 1
        end = min(self.commit_index + 1, begin + APPLIED_AT_ONCE_MAX)
        if begin >= end:
            return
        base, until_s = self.base_index, now_s() + APPLYING_S_MAX
        entries = self.log[begin - base : end - base]
        if len(entries) != end - begin:
            self.fail(f"entry {end - 1} is committed, and the log ends with {self.last_index}")
        for command, index, term in entries:
            if now_s() >= until_s:
                return
            self.applied_index = index
            if command[:1] == MEMBERSHIP:
                self._host.apply_membership(index, term, decode_membership(command))
                self.reconfigure()  # a removed node may be dropped now
                self._broadcast_members()
            else:
                self._host.apply(index, term, command[1:] if command[:1] == REGULAR else None)

    @property
    def is_behind(self) -> bool:
        """Whether committed entries are not applied yet."""
        return self.applied_index < self.commit_index

    @property
    def next_due_s(self) -> float:
        """Latest time for the next tick, on PySyncObj's clock."""
        return self.append_due_s if self.role == LEADER else self.election_deadline_s

    def append(self, command: bytes) -> tuple[int, int]:
        """Append a command to the leader's log; return its index and term."""
        index, term = self.last_index + 1, self.term
        self.log.add(REGULAR + command, index, term)
        self._uncommitted.append((index, len(command)))
        self._uncommitted_bytes += len(command)
        return index, term

    def append_membership(self, membership: Membership) -> tuple[int, int]:
        """Append a membership, which is valid at once; return its index and term."""
        index = self.last_index + 1
        membership = msgspec.structs.replace(membership, at_ms=wall_clock_ms())
        removed = {member.name for member in self.membership_log.current.members} - {
            member.name for member in membership.members
        }
        self.log.add(encode_membership(membership), index, self.term)
        self.membership_log.append(index, membership)
        self.keep_sending_to(removed)
        self.reconfigure()
        self.append_due_s = 0.0
        return index, self.term

    @property
    def accepts_commands(self) -> bool:
        """Whether the uncommitted commands are below ``UNCOMMITTED_BYTES_MAX``."""
        while self._uncommitted and self._uncommitted[0][0] <= self.commit_index:
            self._uncommitted_bytes -= self._uncommitted.popleft()[1]
        return self._uncommitted_bytes < UNCOMMITTED_BYTES_MAX

    @property
    def has_committed_in_term(self) -> bool:
        """Whether this node leads, and the first entry of its term is committed."""
        return (
            self.role == LEADER
            and self.term_start_index is not None
            and self.commit_index >= self.term_start_index
        )

    def is_round_acknowledged(self, number: int) -> bool:
        """Return whether a majority has acknowledged this round or a later one."""
        heard = sum(1 for node in self.voters if self.acknowledged_rounds.get(node.id, 0) >= number)
        return heard + self.is_voter >= self.majority

    def transfer_leadership(self, to: str | None = None) -> bool:
        """Ask an up-to-date follower, or the named one, to start an election; False if there is none.

        Nothing may be appended meanwhile: a follower without the newest entries cannot win (Raft thesis
        §3.10).
        """
        ready = [
            node
            for node in self.voters
            if node in self.connected and self._is_caught_up(node) and to in (None, str(node.id))
        ]
        if self.role != LEADER or not ready:
            return False
        chosen = min(ready, key=lambda node: str(node.id))
        is_asked = bool(self.transport.send(chosen, {"type": "timeout_now", "term": self.term}))
        self._transfer_until_s = now_s() + self.election_timeout_s(chosen) if is_asked else 0.0
        return is_asked

    @property
    def is_transferring_leadership(self) -> bool:
        """Whether a follower was asked to take over less than an election timeout ago."""
        return self.role == LEADER and now_s() < self._transfer_until_s

    def _is_caught_up(self, node: Node) -> bool:
        return self.match_index.get(node, 0) == self.last_index

    # --- events -----------------------------------------------------------------------------------

    def become_leader(self) -> None:
        """Reset the followers' progress and append the first entry of the term."""
        self.leader = self.selfNode
        self.set_role(LEADER)
        self.last_reply_s.clear()
        self.is_degraded = False
        self.acknowledged_rounds.clear()
        self._uncommitted.clear()
        self._uncommitted_bytes = 0
        self._transfer_until_s = 0.0
        self.durable_index = 0  # the log may not be on disk yet
        for node in self.voters | self.learners:
            self.start_replication_to(node)
        self.log.add(NO_OPERATION, self.last_index + 1, self.term)
        self.term_start_index = self.last_index
        if self.membership_log.is_bootstrapping and self.data_dir_id:
            self.append_membership(self._first_membership())
        self.append_due_s = 0.0
        self.leader_changed()

    def _first_membership(self) -> Membership:
        """Return the configured members with the data directory IDs of the connected ones."""
        known = {str(node.id): self.transport.data_dir_id_of(node) for node in self.voters & self.connected}
        known[str(self.selfNode.id)] = self.data_dir_id
        members = tuple(
            RaftMember(member.name, member.address, member.role, known.get(member.name, ""))
            for member in self.membership_log.current.members
        )
        return Membership(self.new_cluster_id(), members)

    def on_members(self, node: Node, message: Message) -> None:
        if self.may_be_voter(node):
            self.learn_members(message["index"], decode_membership(message["membership"]))

    def _send_members(self, node: Node) -> None:
        """Send the committed membership to a node that has just connected."""
        committed = self.membership_log.at(self.commit_index)
        if committed is not None:
            encoded = encode_membership(committed)
            self.transport.send(
                node,
                {
                    "type": "members",
                    "index": self.membership_log.index_at(self.commit_index),
                    "membership": encoded,
                },
            )

    def _broadcast_members(self, to: Callable[[Node], bool] = lambda _node: True) -> None:
        """Send the membership to all: a node without a leader may find it among new members.

        A node that is not in a cluster yet gets it repeatedly, as other members may not know its address.
        """
        for node in sorted(self.connected, key=lambda each: str(each.id)):
            if to(node):
                self._send_members(node)

    def on_timeout_now(self, node: Node, message: Message) -> None:
        """Start an election at once: the leader transfers its leadership (Raft thesis §3.10)."""
        if node is self.leader and message["term"] == self.term and self.may_start_election():
            self.start_election(transfer=True)

    def leader_changed(self) -> None:
        self.reset_all_progress()
        self._host.leader_changed()

    def entries_truncated(self, index: int) -> None:
        self._host.entries_truncated(index)

    def on_message(self, node: Node, message: Message) -> None:
        """Handle one message; log and drop a malformed one.

        The next tick raises a fatal error: the transport, which calls this, would only close a connection.
        """
        if self.fault is not None:
            return
        try:
            is_routine = self._is_routine(node, message)
            self._handlers.get(message["type"], self._host.on_request)(node, message)
            if is_routine:
                return
        except (KeyError, TypeError, ValueError, IndexError) as error:
            logger.warning("message.malformed", peer=node.id, kind=str(message.get("type")), detail=repr(error))
        except Exception as error:
            self.fault = error
        self._host.wake()

    def _is_routine(self, node: Node, message: Message) -> bool:
        """Return whether a message is only a sign of life, which makes nothing due."""
        if message["type"] != "append_reply":
            return message["type"] in ("ping", "pong")
        return bool(
            message["term"] == self.term
            and message["matched"] == self.match_index.get(node) == self.last_index
            and self.acknowledged_rounds.get(node.id, 0) >= self.awaited_round
        )

    # --- called by PySyncObj --------------------------------------------------------

    def _SyncObj__onMessageReceived(self, node: Node, message: Message) -> None:  # noqa: N802
        self.on_message(node, message)

    def _SyncObj__onNodeDisconnected(self, node: Node) -> None:  # noqa: N802
        self.connected.discard(node)
        self.forget_round_trips(node)
        self.reset_progress(node)
        self._host.on_disconnected(node)

    def _SyncObj__onNodeConnected(self, node: Node) -> None:  # noqa: N802
        self.connected.add(node)
        self.send_ping(node)
        self.note_data_dir(node)
        self._send_members(node)
        if self.role == LEADER and node in self.next_index:
            self.next_index[node] = max(
                self.match_index[node] + 1, min(self.next_index[node], self.last_index + 1)
            )
            self.append_due_s = 0.0

    _SyncObj__onReadonlyNodeConnected = _SyncObj__onNodeConnected
    _SyncObj__onReadonlyNodeDisconnected = _SyncObj__onNodeDisconnected


def wall_clock_ms() -> int:
    return time.time_ns() // 1_000_000


def initial_membership(settings: RaftSettings) -> Membership:
    """Return the configured members, for a cluster with an empty log."""
    members = (
        RaftMember(name, address, "replica" if name in settings.replicas else "voter")
        for name, address in settings.members.items()
    )
    return Membership("", tuple(sorted(members, key=lambda member: member.name)))


def _configuration(journal: Any) -> SyncObjConf:
    return SyncObjConf(
        autoTick=False,
        journalFile=journal,
        raftMinTimeout=ELECTION_TIMEOUT_S,
        raftMaxTimeout=1.5 * ELECTION_TIMEOUT_S,
        appendEntriesPeriod=HEARTBEAT_S / 2,  # not used, but PySyncObj wants less than a third of the timeout
        appendEntriesUseBatch=True,
        connectionTimeout=_NEVER_S,
        commandsWaitLeader=False,
        useFork=False,
        dynamicMembershipChange=False,
        logCompactionMinTime=_NEVER_S,
    )
