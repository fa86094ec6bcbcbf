"""Keeps the addresses of a host name steady while its servers rotate them.

Large pools answer each query with a few of their addresses. To follow them would write a log entry, a new serial and an
event at every lookup, although the former addresses work as well as the new ones.
"""

from collections import deque
from itertools import pairwise

HOLD_S = 300.0
"""Seconds after its last appearance for which an address of a rotating pool counts as part of it."""
_ANSWERS_MAX = 16
_ROTATING_CHANGES = 4
"""Number of changes among the last answers from which a name counts as rotating."""
_STEADY_ANSWERS = 6
"""Number of equal answers in a row after which a name counts as steady again.

This happens, for example, when a failover has stopped flapping.
"""


class RotationFilter:
    """The addresses of one family of one name. ``addresses`` follows the answers at once, unless they rotate."""

    def __init__(self) -> None:
        self.addresses: tuple[str, ...] = ()
        self.updated_s = 0.0
        self._answers: deque[tuple[str, ...]] = deque(maxlen=_ANSWERS_MAX)
        self._seen_s: dict[str, float] = {}
        """When each of ``addresses`` was last in an answer."""

    def update(self, answer: tuple[str, ...], now_s: float) -> None:
        """Process the sorted addresses of a lookup."""
        self.updated_s = now_s
        if not answer or self._has_moved(answer):
            self._answers.clear()
        if answer:
            self._answers.append(answer)
        self._seen_s.update((address, now_s) for address in answer if address in self._seen_s)
        changes = sum(former != later for former, later in pairwise(self._answers))
        is_steady = set(list(self._answers)[-_STEADY_ANSWERS:]) == {answer}
        if changes < _ROTATING_CHANGES or is_steady or now_s - min(self._seen_s.values()) >= HOLD_S:
            self.addresses = answer
            self._seen_s = dict.fromkeys(answer, now_s)

    def _has_moved(self, answer: tuple[str, ...]) -> bool:
        """Return whether addresses that the pool did not have come twice in a row, as in A B A B C C."""
        if not self._answers or self._answers[-1] != answer or answer == self.addresses:
            return False
        return all(set(answer).isdisjoint(former) for former in list(self._answers)[:-1])
