"""Whether contact with a leader brings this node anything.

A node behind a tunnel that drops large packets hears the leader after each reconnection, but never gets an entry. So
only progress counts as contact:

- a leader's message that shows that this node lacks nothing,
- an applied entry, or
- more entries or bytes than ever before. Bytes that arrive again after a reconnection are no progress.
"""

from typing import Final

from raft.consensus.election import Election
from raft.consensus.pysyncobj_adapter import LEADER, Engine, now_s

STUCK_S: Final = 2.0
"""Seconds without progress after which a node is stuck: several heartbeats."""
_RECONNECTS_S: Final = 10.0
"""A node that has heard a leader within this time may only be between two connections."""
_NOWHERE: Final = (0, 0, 0)


class FollowerProgress:
    """The time since this node last lacked nothing, or came closer to the leader's state."""

    def __init__(self, engine: Engine, election: Election) -> None:
        self._engine = engine
        self._election = election
        self._noted_s = now_s()
        self._farthest = _NOWHERE

    @property
    def idle_s(self) -> float:
        """Seconds without progress."""
        return now_s() - self._noted_s

    @property
    def is_stuck(self) -> bool:
        """Whether this node hears a leader, at least now and then, but makes no progress."""
        return self.idle_s > STUCK_S

    def note(self) -> None:
        """Note progress; any thread may call it."""
        self._noted_s = now_s()

    def note_position(self, received_bytes: int) -> None:
        """Note progress if this node is farther than ever, counting what it has of the next message or snapshot."""
        position = (self._engine.applied_index, self._engine.last_index, received_bytes)
        if position > self._farthest:
            self._farthest = position
            self.note()

    def start_over(self) -> None:
        """Forget how far this node has been, because entries or the state are replaced."""
        self._farthest = _NOWHERE
        self.note()

    def update(self, *, is_paused: bool) -> None:
        """Call it after each tick. ``is_paused`` says that the node has halted, or repairs its state.

        A leader is never stuck. Neither is a node that is paused or hears no leader at all: it has another problem.
        """
        is_cut_off = now_s() - self._election.leader_contact_s > _RECONNECTS_S
        if self._engine.role == LEADER or is_paused or is_cut_off:
            self.start_over()
        else:
            self.note_position(0)
