"""The cluster's time: what the wall clocks of a majority of the voters say.

Every ``pong`` has the sender's wall clock, so a node reads the clock of each connected node once a second. Raft
itself needs no wall clock. The agreed time is for the contents of entries, and for the dates of certificates.
Nodes that refuse each other for these dates still exchange their clocks, so a node with a wrong one learns the
time without a connection.

A wall clock is stored as its *origin*: the time that it showed when this node's monotonic clock was zero. So a
jump of this node's wall clock changes no other reading, and the agreed time never follows it, not even until
the next ``pong``. But the monotonic clock stands still while a machine is suspended. In that case the wall
clock is right to jump, which only the clocks of other nodes can confirm.
"""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from statistics import median_low
from typing import Final

from raft.consensus.member_tracker import MemberTracker, by_name
from raft.consensus.pysyncobj_adapter import Message, Node, now_s

AGREEMENT_S: Final = 30.0
"""Maximum difference in seconds between clocks that agree."""
OFFSET_S_MAX: Final = 5.0
"""Maximum offset in seconds from the majority's clocks. Beyond it, a node uses the majority's time."""
UNCONNECTED_S: Final = 10.0
"""Seconds for which the clock of a node without a connection counts. Nodes dial every 2 seconds."""


def wall_clock_ms() -> int:
    """Return this machine's clock in milliseconds since 1970 UTC; a simulation replaces it."""
    return max(0, time.time_ns() // 1_000_000)


@dataclass(frozen=True, slots=True)
class ClockStatus:
    """The result of one comparison. The default is that of a single node, which trusts its clock."""

    origin_s: float | None = None
    """Origin of the cluster's time; None for this machine's clock."""
    is_agreed: bool = True
    """Whether a majority confirms the time now.

    If not, the node counts on from the last agreed time, or uses its own clock if there never was an agreement.
    """
    is_disputed: bool = False
    """Whether the clocks of a majority are known, but too few of them agree."""
    offsets_s: Mapping[str, float] = field(default_factory=dict)
    """Seconds that the clock of this node, and of each one that it has read, is ahead of the cluster's time."""
    jump_s: float = 0.0
    """Seconds that this node's clock has jumped ahead of the cluster's time since a majority last confirmed that."""

    def now_ms(self) -> int:
        """Return the cluster's time in milliseconds since 1970 UTC; thread-safe."""
        return wall_clock_ms() if self.origin_s is None else max(0, int(1000 * (self.origin_s + now_s())))

    def latest_ms(self) -> int:
        """Like ``now_ms``, but assume that the machine was suspended during a jump: for things that expire."""
        return self.now_ms() + int(1000 * self.jump_s)


class Clocks:
    """Reads the wall clocks of the connected nodes, and finds the time of the majority."""

    def __init__(self, own: Node, members: MemberTracker) -> None:
        self._own = own
        self._members = members
        self._origins_s: dict[Node, float] = {own: wall_clock_ms() / 1000 - now_s()}
        self._asked_s: dict[Node, float] = {}
        """When each clock was last read, by the monotonic clock."""
        self._agreed_origin_s: float | None = None
        self._jumped_s = float("-inf")
        """When this node last noticed a jump of its own clock, by the monotonic clock."""
        self._confirmed_offset_s = 0.0
        """Offset of this node's clock at the last agreement whose readings were all newer than ``_jumped_s``."""
        self._status = ClockStatus()
        self._status_of: tuple[object, ...] = ()
        """The readings behind ``_status``. Clocks that run evenly keep their origins, so these rarely change."""

    def on_pong(self, node: Node, message: Message) -> None:
        self._note_reading(node, message["clock_ms"], message["sent_us"] / 1e6)

    def on_handshake(self, name: str, clock_ms: int) -> None:
        """Note the clock of a member that cannot connect because of the dates of a certificate.

        The member's key may be old and stolen, so a reading is ignored if it is behind both the agreed time and
        this node's clock.
        """
        members = self._members
        asked_s = now_s()
        node = next((node for node in members.voters | members.learners if node.id == name), None)
        if node is None or node in members.connected:
            return
        if self._agreed_origin_s is not None:
            earliest_s = min(self._agreed_origin_s, self._origins_s[self._own])
            if clock_ms / 1000 - asked_s < earliest_s - AGREEMENT_S:
                return
        self._note_reading(node, clock_ms, asked_s)

    def forget(self, node: Node) -> None:
        """Forget the clock of a node whose connection was lost."""
        if node != self._own:
            self._origins_s.pop(node, None)
            self._asked_s.pop(node, None)

    def _note_reading(self, node: Node, clock_ms: int, asked_s: float) -> None:
        """Store a clock that was read between ``asked_s`` and now, moving its origin as little as possible.

        A reply that waited for 20 s in a queue must not look like a clock that is 10 s behind.
        """
        earliest_s = clock_ms / 1000 - now_s()
        latest_s = (clock_ms + 1) / 1000 - asked_s
        before_s = self._origins_s.get(node, self._origins_s[self._own])
        # Keep the former origin if the reading allows it. Otherwise take the nearest one that it allows.
        self._origins_s[node] = max(earliest_s, min(before_s, latest_s))
        self._asked_s[node] = asked_s
        if node == self._own and abs(self._origins_s[node] - before_s) > OFFSET_S_MAX:
            self._jumped_s = asked_s

    def compare(self) -> ClockStatus:
        """Read this node's clock, and compare it with the latest readings of the others."""
        asked_s = now_s()
        self._note_reading(self._own, wall_clock_ms(), asked_s)
        for node in self._asked_s.keys() - self._members.connected:
            if asked_s - self._asked_s[node] > UNCONNECTED_S:
                self.forget(node)
        voters = self._members.voters | ({self._own} if self._members.is_voter else set())
        # After a suspension, the readings from before it agree with each other until their connections end.
        are_recent = all(self._asked_s.get(node, asked_s) >= self._jumped_s for node in voters)
        readings = (self._origins_s.copy(), voters, are_recent)
        if readings != self._status_of:
            self._status = self._find_agreement(voters, are_recent=are_recent)
            self._status_of = readings
        return self._status

    def _find_agreement(self, voters: set[Node], *, are_recent: bool) -> ClockStatus:
        origins_s = self._origins_s
        own_s = self._origins_s[self._own]
        voters_origins_s = sorted(origins_s[node] for node in voters if node in origins_s)
        majority = len(voters) // 2 + 1
        # With clocks at 0, +1 and +900 s, the closest majority is 0 and +1. The third node then uses their time.
        closest_s = _closest(voters_origins_s, majority)
        is_agreed = bool(closest_s) and closest_s[-1] - closest_s[0] <= AGREEMENT_S
        if is_agreed:
            is_right = closest_s[0] - OFFSET_S_MAX <= own_s <= closest_s[-1] + OFFSET_S_MAX
            self._agreed_origin_s = own_s if is_right else median_low(closest_s)
            if are_recent:
                self._confirmed_offset_s = own_s - self._agreed_origin_s
        origin_s = own_s if self._agreed_origin_s is None else self._agreed_origin_s
        return ClockStatus(
            origin_s,
            is_agreed,
            is_disputed=bool(closest_s) and not is_agreed,
            offsets_s={str(node.id): origins_s[node] - origin_s for node in by_name(origins_s)},
            # A clock that was 400 days behind and is right now was corrected. Its machine has not slept for 400 days.
            jump_s=max(0.0, own_s - origin_s - max(0.0, self._confirmed_offset_s)),
        )


def _closest(ascending: Sequence[float], count: int) -> Sequence[float]:
    """Return the ``count`` values that are closest together; none if there are fewer."""
    groups = (ascending[first : first + count] for first in range(len(ascending) - count + 1))
    return min(groups, key=lambda group: group[-1] - group[0], default=())
