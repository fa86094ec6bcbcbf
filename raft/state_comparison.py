"""Nodes compare the digests of their states, and learn which ones differ from a majority of the voters.

The leader names its commit index, which no follower has passed yet. Each node takes its state when it has applied that
entry, computes the digest in a worker thread, and sends it to all nodes. Each node draws the conclusion itself, so the
leader is checked like any other node. Nothing is written to the log.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from math import inf
from typing import Final

import structlog

from raft.consensus.core import Core
from raft.consensus.member_tracker import by_name
from raft.consensus.pysyncobj_adapter import LEADER, Message, Node, now_s
from raft.state_machine import StateMachine
from raft.storage.compaction import Compaction

logger = structlog.get_logger()

INTERVAL_S: Final = 5.0
"""Time between two comparisons."""
TIME_SHARE_MAX: Final = 0.01
"""Comparisons of a large state are rarer, so that digests take at most this share of one processor."""
URGENT_SPEEDUP: Final = 10
"""Factor by which comparisons may be more frequent while a follower waits for a snapshot."""
REPORT_WAIT_S: Final = 1.0
"""A node waits this long after its own digest for those of the other voters."""
COMPARISONS_MAX: Final = 16
"""Maximum number of comparisons that are kept for the digests of nodes that lag."""
_NO_DIGEST: Final = "error"

_Number = tuple[int, int]
"""The leader's term, and a count. The index alone would not do: on an idle cluster it is always the same."""


@dataclass(frozen=True, slots=True)
class Divergence:
    """The differences between states that a node knows of."""

    differing: tuple[tuple[str, int], ...] = ()
    """Each node that differs from a majority of the voters, and the log index at which that was first seen."""
    sides: tuple[tuple[str, ...], ...] = ()
    """The voters grouped by their digests, if they differ and no group is a majority."""


@dataclass(slots=True)
class _Comparison:
    index: int
    digests: dict[str, str] = field(default_factory=dict)
    """The digests that have arrived, by node name."""
    programs: dict[str, str | None] = field(default_factory=dict)
    """The program that has computed each of these states; None for several."""
    is_awaited: bool = False
    """Whether this node has yet to take its own state."""
    wait_until_s: float = inf
    is_concluded: bool = False


class StateComparison:
    """Compares the state of one node with those of the others. Used in the Raft thread only."""

    def __init__(
        self, core: Core, machine: StateMachine, compaction: Compaction, wake: Callable[[], None]
    ) -> None:
        self.majority: tuple[str, ...] = ()
        """The voters that agreed in the latest comparison in which this node was checked against a majority."""
        self.programs: dict[str, str | None] = {}
        """The programs that had computed the states in that comparison, by node name."""
        self._compaction = compaction
        self.handlers = {"compare_states": self._on_compare_states, "state_digest": self._on_state_digest}
        self._core = core
        self._machine = machine
        self._wake = wake
        self._name = str(core.engine.own.id)
        self._comparisons: dict[_Number, _Comparison] = {}
        self._awaited_indexes: set[int] = set()
        self._worker: asyncio.Future[tuple[str | None, float]] | None = None
        self._worker_number: _Number = (0, 0)
        self._digest_s = 0.0
        """Processor time of the latest digest."""
        self._differing: dict[str, int] = {}
        self._checked_in: dict[str, _Number] = {}
        """The latest comparison in which each node was checked against a majority."""
        self._sides: tuple[tuple[str, ...], ...] = ()
        self._concluded: _Number = (0, 0)
        self._undisputed_index = 0
        self._undisputed_s = -inf
        # A leader's state:
        self._count = 0
        self._started_s = -inf
        self._started_in = (0, False)
        self._is_urgent = False

    @property
    def is_diverged(self) -> bool:
        """Whether this node's state differs from that of a majority of the voters."""
        return self._name in self._differing

    @property
    def is_disputed(self) -> bool:
        """Whether this node's state is wrong, or may be: no other node may get it."""
        return self.is_diverged or bool(self._sides)

    @property
    def divergence(self) -> Divergence:
        current = self._core.members.log.current
        differing = [(name, index) for name, index in self._differing.items() if current.member(name)]
        return Divergence(tuple(sorted(differing)), self._sides)

    def run(self) -> None:
        """Start a comparison if one is due, send this node's digest, and stop waiting for late ones."""
        if self._is_due():
            self._start()
        self.note_applied(self._core.engine.applied_index)
        if self._worker is not None and self._worker.done():
            digest, self._digest_s = self._worker.result()
            self._worker = None
            if digest is not None:
                self._report(self._worker_number, digest)
        for number, comparison in self._comparisons.items():
            if not comparison.is_concluded and now_s() >= comparison.wait_until_s:
                self._evaluate(number, comparison)

    def note_repaired(self) -> None:
        """Forget this node's earlier digests: it has another state now."""
        self._differing.pop(self._name, None)
        self._checked_in[self._name] = max(self._comparisons, default=(0, 0))

    def may_send_snapshot(self, last_index: int) -> bool:
        """Return whether a leader may send its snapshot; if that is not known yet, compare soon.

        Otherwise a wrong state could become the majority: with three voters, the leader and the follower that got its
        snapshot would outvote the only right one.
        """
        if self.is_disputed:
            return False
        # On a busy cluster, a newer snapshot may replace the one for which the comparison was made.
        is_recent = now_s() - self._undisputed_s < REPORT_WAIT_S
        if last_index <= self._undisputed_index or is_recent or not self._witnesses():
            return True
        self._is_urgent = True
        return False

    def _witnesses(self) -> set[str]:
        """Return the other voters whose digests can arrive.

        These are the voters that are connected, have not halted, and do not need a snapshot themselves.
        """
        engine = self._core.engine
        members = self._core.members
        return {
            str(node.id)
            for node in members.voters & self._core.halts.working_peers
            if engine.role != LEADER or engine.next_index.get(node, 0) > engine.base_index
        }

    # --- the leader ----------------------------------------------------------------------------------

    def _leader_phase(self) -> tuple[int, bool]:
        """Until a leader has committed an entry, followers may be ahead of its commit index, and cannot take part."""
        return self._core.engine.term, self._core.leadership.has_committed_in_term

    def _is_due(self) -> bool:
        core = self._core
        if core.engine.role != LEADER or not core.members.connected or self._worker is not None:
            return False
        interval_s = max(INTERVAL_S, self._digest_s / TIME_SHARE_MAX)
        if not self._is_urgent:
            # A dispute holds back snapshots. The follower that waits for one may be needed for the first commit.
            is_useful = core.leadership.has_committed_in_term or bool(self._sides)
            return is_useful and now_s() >= self._started_s + interval_s
        if self._started_in != self._leader_phase():
            return True
        latest = self._comparisons.get((core.engine.term, self._count))
        is_running = latest is not None and not latest.is_concluded and latest.wait_until_s < inf
        return not is_running and now_s() >= self._started_s + interval_s / URGENT_SPEEDUP

    def _start(self) -> None:
        engine = self._core.engine
        self._count += 1
        self._started_s, self._started_in, self._is_urgent = now_s(), self._leader_phase(), False
        self._send_to_all("compare_states", (engine.term, self._count), engine.commit_index)
        self._await_index((engine.term, self._count), engine.commit_index)

    def _send_to_all(self, kind: str, number: _Number, index: int, **fields: str | None) -> None:
        message = {"type": kind, "term": number[0], "count": number[1], "index": index, **fields}
        for node in by_name(self._core.members.connected):
            self._core.outbox.send(node, message)

    # --- this node's digest --------------------------------------------------------------------------

    def _on_compare_states(self, node: Node, message: Message) -> None:
        if self._core.members.may_be_voter(node):
            self._await_index((message["term"], message["count"]), message["index"])

    def _await_index(self, number: _Number, index: int) -> None:
        comparison = self._find_or_add(number, index)
        comparison.is_awaited = self._name not in comparison.digests
        self._awaited_indexes = {kept.index for kept in self._comparisons.values() if kept.is_awaited}
        self.note_applied(self._core.engine.applied_index)

    def _find_or_add(self, number: _Number, index: int) -> _Comparison:
        comparison = self._comparisons.setdefault(number, _Comparison(index))
        if len(self._comparisons) > COMPARISONS_MAX:
            del self._comparisons[min(self._comparisons)]
        return comparison

    def note_applied(self, index: int) -> None:
        """Start computing the digest if a comparison asks for the state at this index, and the worker is free."""
        if index not in self._awaited_indexes or self._worker is not None:
            return
        self._awaited_indexes.remove(index)
        numbers = [number for number, kept in self._comparisons.items() if kept.index == index]
        for number in numbers:
            self._comparisons[number].is_awaited = False
        if not numbers:
            return
        # The state is taken now, before the next entry is applied. Only the hashing runs in the worker.
        compute = self._machine.digest()
        self._worker_number = max(numbers)
        # A repair may replace the state before the digest is ready. With the program of the new state, the digest of
        # another version's state would look like a reason for automatic repairs.
        self._comparisons[self._worker_number].programs[self._name] = self._compaction.state_program
        self._worker = asyncio.get_running_loop().run_in_executor(None, _timed_digest, compute)
        self._worker.add_done_callback(lambda _: self._wake())

    def _report(self, number: _Number, digest: str) -> None:
        comparison = self._comparisons.get(number)
        if comparison is None:
            return
        comparison.digests[self._name] = digest
        program = comparison.programs[self._name]
        comparison.wait_until_s = now_s() + REPORT_WAIT_S
        self._send_to_all("state_digest", number, comparison.index, digest=digest, program=program)
        self._evaluate(number, comparison)

    # --- conclusions ---------------------------------------------------------------------------------

    def _on_state_digest(self, node: Node, message: Message) -> None:
        number = (message["term"], message["count"])
        if number not in self._comparisons and not self._core.members.may_be_voter(node):
            return  # a replica must not push out the comparisons of voters
        comparison = self._find_or_add(number, message["index"])
        if comparison.index == message["index"]:
            # A node may report twice, with a repair in between. The nodes were checked against its first digest.
            comparison.digests.setdefault(str(node.id), message["digest"])
            comparison.programs.setdefault(str(node.id), message["program"])
            self._evaluate(number, comparison)

    def _evaluate(self, number: _Number, comparison: _Comparison) -> None:
        voters = self._core.members.log.current.voters
        by_digest: dict[str, list[str]] = defaultdict(list)
        for name in sorted(comparison.digests.keys() & voters):
            by_digest[comparison.digests[name]].append(name)
        sides = tuple(map(tuple, by_digest.values()))
        largest = max(sides, key=len, default=())

        # Nodes that cannot compute a digest may be damaged in different ways: nobody may take their state.
        has_majority = 2 * len(largest) > len(voters) and comparison.digests[largest[0]] != _NO_DIGEST
        if has_majority:
            self._note_differing(number, comparison, comparison.digests[largest[0]])
            # The comparison that checks this node also names the sources of its repair, even if it ends late. The
            # majority of an earlier one may have been upgraded since.
            if number == self._checked_in.get(self._name):
                self.majority, self.programs = largest, comparison.programs
            if len(largest) == len(voters) and comparison.digests.get(self._name) in by_digest:
                self._compaction.note_unanimous(comparison.index)

        has_own = self._name in comparison.digests
        is_complete = has_majority or self._witnesses() <= comparison.digests.keys()
        if not has_own or not (is_complete or now_s() >= comparison.wait_until_s):
            return

        comparison.is_concluded = True
        # An older comparison that ends late must not replace the result of a newer one.
        if number < self._concluded:
            return
        self._concluded = number

        # A voter that a majority has found wrong casts no doubt on the others.
        credible = tuple(side for side in sides if not self._differing.keys() >= set(side))
        if has_majority:
            self._sides = ()
        elif len(credible) > 1:
            self._note_sides(credible, comparison.index)
        elif not self._is_opponent_silent(comparison):
            self._sides = ()

        if not self.is_disputed:
            # A late or repeated digest, such as a replica's, must not make an old comparison recent.
            self._undisputed_index, self._undisputed_s = comparison.index, min(now_s(), comparison.wait_until_s)

    def _note_differing(self, number: _Number, comparison: _Comparison, right_digest: str) -> None:
        for name, digest in comparison.digests.items():
            # Digests arrive in any order. One from before a repair must not mark the node as diverged again.
            if number <= self._checked_in.get(name, (0, 0)):
                continue
            self._checked_in[name] = number
            if digest == right_digest:
                if self._differing.pop(name, None) is not None:
                    logger.info("state.agrees", member=name, index=comparison.index)
            elif name not in self._differing:
                self._differing[name] = comparison.index
                detail = f"the state of {name} differs from that of a majority of the voters"
                logger.error("state.diverged", member=name, index=comparison.index, detail=detail)

    def _note_sides(self, sides: tuple[tuple[str, ...], ...], index: int) -> None:
        if not self._sides:
            detail = "the states of the voters differ, and none has a majority"
            logger.error("state.no_majority", sides=sides, index=index, detail=detail)
        self._sides = sides

    def _is_opponent_silent(self, comparison: _Comparison) -> bool:
        """Return whether a voter that disagreed earlier is merely late with its digest.

        If that voter was stopped instead, the dispute is over.
        """
        silent = self._witnesses() - comparison.digests.keys()
        return any(not silent.isdisjoint(side) for side in self._sides)


def _timed_digest(compute: Callable[[], str]) -> tuple[str | None, float]:
    """Return the digest, None without memory, and the processor seconds for it. Runs in a worker thread."""
    started_s = time.thread_time()
    try:
        digest = compute()
    except MemoryError:
        # The state is not at fault, and a repair would need memory for a second one.
        logger.exception("state.digest_failed")
        digest = None
    except Exception:
        logger.exception("state.digest_failed")
        digest = _NO_DIGEST  # such a state is damaged, and differs from every sound one
    return digest, time.thread_time() - started_s
