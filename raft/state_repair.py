"""A node whose state differs from the majority replaces it by a snapshot of a voter that agrees.

Only the state and the snapshot file change. Term, vote and log stay, so the node votes and acknowledges entries as
before. It applies none during the transfer: the snapshot is then at least as new as its state, which never goes back.

The replaced files are set aside.

A repair is automatic only if one program has computed both states. If two versions apply an entry differently, the
majority is only the version that more nodes happen to have run, and a repair would drop what the other one has
acknowledged. An operator then names the node with the right state: see ``raft.storage.repair_request``.
"""

from dataclasses import dataclass
from math import inf
from pathlib import Path
from typing import Any, Final

import structlog

from raft.consensus.core import Core
from raft.consensus.member_tracker import by_name
from raft.consensus.pysyncobj_adapter import LEADER, Message, Node, now_s
from raft.consensus.snapshot_sender import SnapshotSender
from raft.errors import RaftError
from raft.state_comparison import StateComparison
from raft.storage.compaction import Compaction
from raft.storage.repair_request import read_repair_request, remove_repair_request
from raft.storage.snapshot_file import SnapshotDamaged, SnapshotMeta, SnapshotStore

logger = structlog.get_logger()

RETRY_WAITS_S: Final = (10.0, 60.0, 600.0, 3600.0)
"""Minimum time after the first attempt, the second, and so on; the last one repeats."""
FORGET_S: Final = 2 * 3600.0
"""Seconds without an attempt after which the next one counts as the first."""
STALLED_S: Final = 60.0
"""Seconds without progress after which an attempt ends. The source may have to write a large snapshot first."""
TRANSFER_S: Final = 2.0
"""A diverged leader tries this long to transfer its leadership, and then steps down."""
LEADERLESS_TIMEOUTS: Final = 10
"""Election timeouts without a leader after which even a diverged voter is a candidate: its log may be the longest."""
SNAPSHOT_GAP_S: Final = 5.0
"""Minimum time between two snapshots that a source writes on request."""
CHUNKS_PER_TICK_MAX: Final = 16


@dataclass(frozen=True, slots=True)
class RepairStatus:
    """The repairs of one node since its start."""

    is_running: bool = False
    next_attempt_s: float = 0.0
    """Seconds until another attempt is allowed."""
    error: str = ""
    """Why the latest attempt failed."""
    repaired_s: float | None = None
    """Seconds since the latest successful repair; None for never."""
    is_other_program: bool = False
    """The node differs from the majority, but is not repaired: different programs have computed the states."""


@dataclass(slots=True)
class _Attempt:
    source: Node
    number: int
    until_s: float
    is_received: bool = False
    snapshot: tuple[SnapshotMeta, Any] | None = None
    """Description and prepared state."""


class StateRepair:
    """Repairs this node, and sends snapshots to others that repair themselves. Used in the Raft thread only."""

    def __init__(
        self,
        core: Core,
        comparison: StateComparison,
        compaction: Compaction,
        store: SnapshotStore,
        data_dir: Path,
    ) -> None:
        self._core = core
        self._data_dir = data_dir
        self._chosen_source = read_repair_request(data_dir)
        """The node whose state an operator wants this node to have, until it has it."""
        self._comparison = comparison
        self._compaction = compaction
        self._store = store
        self._attempt: _Attempt | None = None
        self._number = 0
        self._recent_attempts = 0
        self._next_attempt_s = -inf
        self._error = ""
        self._repaired_s: float | None = None
        self._had_leader_s = now_s()
        self._step_down_s = inf
        # As the source of other nodes' repairs:
        self._requests: dict[Node, Message] = {}
        self._repair_snapshots = SnapshotSender(store, core.transport.backlog_bytes)
        self._next_snapshot_s = -inf
        self.handlers = {
            "repair_request": self._on_repair_request,
            "repair_chunk": self._on_repair_chunk,
            "repair_refused": self._on_repair_refused,
        }
        assert core.sender.snapshot_sender is not None  # there is a store
        self._leader_snapshots = core.sender.snapshot_sender
        self._leader_snapshots.may_start = lambda: comparison.may_send_snapshot(compaction.index)

    @property
    def status(self) -> RepairStatus:
        repaired_s = None if self._repaired_s is None else now_s() - self._repaired_s
        next_attempt_s = max(0.0, self._next_attempt_s - now_s())
        is_other_program = self._comparison.is_diverged and bool(self._majority()) and not self._sources()
        return RepairStatus(
            self._attempt is not None, next_attempt_s, self._error, repaired_s, is_other_program
        )

    def _majority(self) -> list[Node]:
        return [
            node for node in by_name(self._core.halts.working_peers) if node.id in self._comparison.majority
        ]

    def _sources(self) -> list[Node]:
        if self._chosen_source is not None:
            voters = self._core.members.voters & self._core.halts.working_peers
            return [node for node in voters if node.id == self._chosen_source]
        program = self._compaction.state_program
        programs = self._comparison.programs
        if program is None:
            return []
        return [node for node in self._majority() if programs.get(str(node.id)) == program]

    @property
    def _needs_repair(self) -> bool:
        return self._comparison.is_diverged or (self._chosen_source is not None and bool(self._sources()))

    def run(self) -> None:
        """Do what is due. Raises ``RaftError`` if the snapshot file cannot be replaced."""
        if self._core.election.hears_leader():
            self._had_leader_s = now_s()
        if self._is_idle():
            return
        self._serve_requests()
        if self._chosen_source is not None and self._attempt is None:
            self._check_chosen_source()
        if self._comparison.is_disputed:
            for node in self._core.members.connected:
                self._leader_snapshots.stop(node)
        self._avoid_leadership()
        # An attempt needs the snapshot store and the worker, which the compaction may still use.
        if self._compaction.is_busy:
            return
        if self._attempt is not None:
            self._continue(self._attempt)
        elif self._needs_repair and now_s() >= self._next_attempt_s:
            self._start()

    def _is_idle(self) -> bool:
        """Return whether no repair is needed, requested or running, and none still keeps this node from leading."""
        has_work = self._requests or self._attempt or self._chosen_source or self._comparison.is_disputed
        return not has_work and not self._core.election.stands_aside and self._step_down_s == inf

    def _check_chosen_source(self) -> None:
        """Drop a request that can never be met, as after the removal of its source: it blocks automatic repairs."""
        if all(node.id != self._chosen_source for node in self._core.members.voters):
            detail = f"{self._chosen_source} is not another voter, so this node keeps its data"
            logger.error("repair.request_dropped", detail=detail)
            self._forget_chosen_source()

    def _forget_chosen_source(self) -> None:
        self._chosen_source = None
        try:
            remove_repair_request(self._data_dir)
        except OSError as error:
            logger.warning(
                "repair.request_kept",
                detail=f"cannot delete the repair request, so the next start will repeat it: {error}",
            )

    # --- leadership ----------------------------------------------------------------------------------

    def _avoid_leadership(self) -> None:
        engine = self._core.engine
        election = self._core.election
        now = now_s()
        is_diverged = self._needs_repair
        election.stands_aside = (
            is_diverged and now - self._had_leader_s < LEADERLESS_TIMEOUTS * election.timeout_s()
        )
        if not is_diverged or engine.role != LEADER:
            self._step_down_s = inf
            return
        self._step_down_s = min(self._step_down_s, now + TRANSFER_S)
        if now >= self._step_down_s:
            election.step_down()
            return
        for name in self._comparison.majority:
            if self._core.leadership.is_transferring or self._core.leadership.transfer(name):
                return

    # --- an attempt ----------------------------------------------------------------------------------

    def _start(self) -> None:
        core = self._core
        sources = self._sources()
        if not sources or core.engine.role == LEADER:
            return
        if now_s() - self._next_attempt_s > FORGET_S:
            self._recent_attempts = 0
        sources.sort(key=lambda node: node is core.engine.leader)  # the leader has enough to do
        source = sources[self._recent_attempts % len(sources)]  # another one after each failure
        self._recent_attempts += 1
        self._number += 1
        self._attempt = _Attempt(source, self._number, now_s() + STALLED_S)
        core.is_applying_paused = self._compaction.is_paused = True
        index = core.engine.applied_index
        logger.warning("repair.started", source=source.id, index=index)
        core.outbox.send(
            source,
            {
                "type": "repair_request",
                "number": self._number,
                "index": index,
                "by_operator": self._chosen_source is not None,
            },
        )

    def _attempt_for(self, node: Node, message: Message) -> _Attempt | None:
        """Return the attempt that waits for this message."""
        attempt = self._attempt
        if attempt is None or attempt.is_received:
            return None
        if node != attempt.source or message["number"] != attempt.number:
            return None
        return attempt

    def _on_repair_refused(self, node: Node, message: Message) -> None:
        if self._attempt_for(node, message) is not None:
            self._fail(f"the state of {node.id} is in doubt, too")

    def _on_repair_chunk(self, node: Node, message: Message) -> None:
        attempt = self._attempt_for(node, message)
        if attempt is None:
            return
        attempt.until_s = now_s() + STALLED_S
        try:
            attempt.is_received = self._store.accept(*message["chunk"])
        except (SnapshotDamaged, RaftError) as error:
            self._fail(f"the snapshot of {node.id} cannot be stored: {error}")
            return
        if attempt.is_received:
            self._compaction.prepare_received(lambda result: self._on_prepared(attempt, result))

    def _on_prepared(self, attempt: _Attempt, result: tuple[SnapshotMeta, Any] | Exception) -> None:
        if isinstance(result, Exception):
            self._fail(f"the snapshot of {attempt.source.id} cannot be used: {result}")
        else:
            attempt.snapshot, attempt.until_s = result, now_s() + STALLED_S

    def _continue(self, attempt: _Attempt) -> None:
        engine = self._core.engine
        source = attempt.source
        if engine.role == LEADER:
            self._fail("this node had to become the leader, because no other node could")
        elif attempt.snapshot is not None and attempt.snapshot[0].last_index <= engine.commit_index:
            # The own log has the end of the snapshot now, so installing it removes no entry.
            self._install(source, *attempt.snapshot)
        elif not attempt.is_received and source not in self._core.halts.working_peers:
            self._fail(f"{source.id} has halted or is not connected")
        elif now_s() >= attempt.until_s:
            self._fail(f"the repair from {source.id} made no progress for {STALLED_S:.0f} seconds")

    def _install(self, source: Node, meta: SnapshotMeta, prepared: Any) -> None:
        engine = self._core.engine
        if meta.last_index < engine.applied_index or engine.term_at(meta.last_index) != meta.last_term:
            self._fail(f"the snapshot of {source.id} does not fit the log of this node")
            return
        self._compaction.replace_state(meta, prepared)
        self._comparison.note_repaired()
        self._error, self._repaired_s = "", now_s()
        logger.warning("repair.finished", source=source.id, index=meta.last_index)
        self._end_attempt()
        if self._chosen_source is not None:
            self._forget_chosen_source()

    def _fail(self, reason: str) -> None:
        self._store.abort()
        self.abandon(reason)

    def abandon(self, reason: str) -> None:
        """End the running attempt, if any, so that entries are applied again."""
        if self._attempt is None:
            return
        self._error = reason
        logger.error("repair.failed", detail=reason)
        self._end_attempt()

    def _end_attempt(self) -> None:
        self._attempt = None
        self._core.is_applying_paused = self._compaction.is_paused = False
        self._next_attempt_s = now_s() + RETRY_WAITS_S[min(self._recent_attempts, len(RETRY_WAITS_S)) - 1]

    # --- as the source of another node's repair ------------------------------------------------------

    def _on_repair_request(self, node: Node, message: Message) -> None:
        self._repair_snapshots.stop(node)
        self._requests[node] = message

    def _serve_requests(self) -> None:
        """Send this node's snapshot to the nodes that ask for it, after writing a newer one if necessary."""
        for node in by_name(self._requests):
            request = self._requests[node]
            if node not in self._core.members.connected:
                self._forget_request(node)
            elif self._comparison.is_disputed and not request["by_operator"]:
                self._core.outbox.send(node, {"type": "repair_refused", "number": request["number"]})
                self._forget_request(node)
            # The other node's state must not go back. If it has applied entry 95, a snapshot up to 90 will not
            # do: write a new one once this node has applied 95, too.
            elif self._compaction.index >= request["index"]:
                self._send_chunks(node, request["number"])
            elif self._core.engine.applied_index >= request["index"]:
                self._take_snapshot()

    def _take_snapshot(self) -> None:
        if now_s() >= self._next_snapshot_s and self._compaction.take_snapshot():
            self._next_snapshot_s = now_s() + SNAPSHOT_GAP_S

    def _send_chunks(self, node: Node, number: int) -> None:
        for _ in range(CHUNKS_PER_TICK_MAX):
            chunk = self._repair_snapshots.next_chunk(node)
            if chunk is None:
                return
            message = {"type": "repair_chunk", "number": number, "chunk": chunk}
            is_sent = self._core.transport.send(node, message, bulk=True)
            _, offset, total, data = chunk
            if not is_sent or offset + len(data) == total:
                self._forget_request(node)
                return

    def _forget_request(self, node: Node) -> None:
        self._repair_snapshots.stop(node)
        del self._requests[node]
