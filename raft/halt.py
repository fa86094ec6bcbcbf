"""Replicas that cannot apply the log.

A voter ends if its state machine raises ``CannotApply``. A replica halts instead: it keeps its state, its files and its
connections, and takes no more entries or snapshots. It tells every node that it connects to, so the leader sends it none.
"""

from dataclasses import dataclass
from typing import Final

from raft.member_tracker import MemberTracker, by_name
from raft.outbox import Outbox
from raft.pysyncobj_adapter import Message, Node

REASON_CHARACTERS_MAX: Final = 500


@dataclass(frozen=True, slots=True)
class Halt:
    """Where and why a replica has stopped applying entries. It lasts until the replica restarts."""

    applied_index: int
    reason: str
    """The message of ``CannotApply``."""


class Halts:
    """The halt of this node, and those of connected replicas."""

    def __init__(self, members: MemberTracker, outbox: Outbox) -> None:
        self.own: Halt | None = None
        self.of_peers: dict[Node, Halt] = {}
        self._members = members
        self._outbox = outbox

    def begin(self, halt: Halt) -> None:
        self.own = halt
        for node in by_name(self._members.connected):
            self.announce_to(node)

    def announce_to(self, node: Node) -> None:
        """Tell a node if this one has halted."""
        if self.own is not None:
            self._outbox.send(
                node, {"type": "halted", "index": self.own.applied_index, "reason": self.own.reason}
            )

    def on_halted(self, node: Node, message: Message) -> None:
        if not self._members.may_be_voter(node):
            self.of_peers[node] = Halt(message["index"], message["reason"][:REASON_CHARACTERS_MAX])
