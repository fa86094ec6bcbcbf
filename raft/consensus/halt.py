"""Nodes that have stopped following the log, but keep their state and their connections.

Any node halts if its disk fails or is full, until ``disk_recovery`` can write again. A replica also halts if its
state machine raises ``CannotApply``, until it restarts; a voter ends in that case.

A halted node neither votes nor takes entries or snapshots. It tells every node that it connects to, so the leader
sends it none.
"""

from dataclasses import dataclass
from typing import Final

from raft.consensus.member_tracker import MemberTracker, by_name
from raft.consensus.outbox import Outbox
from raft.consensus.pysyncobj_adapter import Message, Node

REASON_CHARACTERS_MAX: Final = 500


@dataclass(frozen=True, slots=True)
class Halt:
    """Where and why a node has stopped following the log."""

    applied_index: int
    reason: str
    """The message of ``CannotApply`` or ``DiskFault``."""


class Halts:
    """The halt of this node, and those of connected nodes."""

    def __init__(self, members: MemberTracker, outbox: Outbox) -> None:
        self.disk_fault = ""
        """Why this node cannot write to its disk; empty if it can."""
        self.apply_fault = ""
        """Why this replica cannot apply the next entry; empty if it can."""
        self.of_peers: dict[Node, Halt] = {}
        self._members = members
        self._outbox = outbox

    @property
    def reason(self) -> str:
        """Why this node has halted; empty if it has not."""
        return self.apply_fault or self.disk_fault

    @property
    def working_peers(self) -> set[Node]:
        """The connected nodes that have not halted."""
        return self._members.connected.difference(self.of_peers)

    def announce(self, applied_index: int, to: Node | None = None) -> None:
        """Tell one node, or all, if this one has halted. Its pings tell them when that is over."""
        if not self.reason:
            return
        recipients = by_name(self._members.connected) if to is None else [to]
        for node in recipients:
            self._outbox.send(node, {"type": "halted", "index": applied_index, "reason": self.reason})

    def on_halted(self, node: Node, message: Message) -> None:
        self.of_peers[node] = Halt(message["index"], message["reason"][:REASON_CHARACTERS_MAX])
