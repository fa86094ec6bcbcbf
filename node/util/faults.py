"""Ongoing faults of this process, such as a fallback in use, a refused setting or a task that has died.

Any thread may report one. The status lists them as problems of this node, so they also reach metrics and receivers.
Clients without the scope ``admin`` read their texts: leave out secrets and the messages of unexpected exceptions.
"""

import math
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal

FAULTS_MAX = 50
"""Maximum number of faults in the status of a node, critical ones first."""
INTERNAL_ERROR_S = 300.0
"""Seconds for which an unexpected exception is a problem after it last happened."""
WORKER_REPLACED_S = 60.0
"""Seconds for which a replaced worker is a problem. The replacement itself is too quick for monitoring to see."""
ANSWERS_SLOW = "answers_slow"
"""The code for every cause that makes the main process answer in place of the workers. The text names the cause."""
ANSWERS_OUTDATED = "answers_outdated"
"""The code of the leader's fault about another node. Its subject is that node, and its text begins with that name."""
NOT_RESOLVING = "not_resolving"
"""The code for zones that a node's resolver cannot resolve. One node's word is enough for an alarm."""
START_WOULD_FAIL = "start_would_fail"
"""The code for a running node whose files would stop its next start, or make it lose a secret."""

FaultSeverity = Literal["critical", "warning", "note"]
_SEVERITIES = ("critical", "warning", "note")


@dataclass(frozen=True, slots=True)
class Fault:
    """A problem that only this process knows of."""

    code: str
    severity: FaultSeverity
    text: str
    """What is wrong and what follows from it. The status puts the name of the node before it."""
    subject: str = ""
    """The zone or receiver that it is about; empty if it is about the node."""


class Faults:
    """The present faults. ``key`` tells apart several with the same code."""

    def __init__(self, clock_s: Callable[[], float] = time.monotonic) -> None:
        self._clock_s = clock_s
        self._lock = threading.Lock()
        self._faults: dict[tuple[str, str], tuple[Fault, float]] = {}
        """Each fault and the time at which it ends by itself, by code and key."""

    def begin(self, fault: Fault, key: str = "", *, for_s: float = math.inf) -> None:
        """Report a fault until ``end``, or for ``for_s`` seconds."""
        with self._lock:
            self._faults[fault.code, key] = (fault, self._clock_s() + for_s)

    def end(self, code: str, key: str = "") -> None:
        """End a fault, if it is present."""
        with self._lock:
            self._faults.pop((code, key), None)

    def end_all(self, code: str, key_prefix: str = "") -> None:
        """End the faults with this code whose keys begin with ``key_prefix``."""
        with self._lock:
            for fault_code, key in list(self._faults):
                if fault_code == code and key.startswith(key_prefix):
                    del self._faults[code, key]

    def has(self, code: str) -> bool:
        """Return whether the fault with this code and no key is present."""
        with self._lock:
            _, ends_s = self._faults.get((code, ""), (None, -math.inf))
        return ends_s > self._clock_s()

    def note_internal_error(self, event: str) -> None:
        """Report an unexpected exception that was logged under this event name."""
        text = f'an internal error happened in the last {INTERNAL_ERROR_S / 60:g} minutes; see "{event}" in its log'
        self.begin(Fault("internal_error", "warning", text), event, for_s=INTERNAL_ERROR_S)

    def note_replaced_worker(self, worker: str) -> None:
        """Report that a worker, such as "UDP worker 0", has hung or ended."""
        text = f"{worker} hung or exited and was replaced; queries may have been lost; see the log"
        self.begin(Fault("worker_replaced", "warning", text), worker, for_s=WORKER_REPLACED_S)

    def present(self) -> list[Fault]:
        """Return at most ``FAULTS_MAX`` faults, critical ones first."""
        now_s = self._clock_s()
        with self._lock:
            self._faults = {key: value for key, value in self._faults.items() if value[1] > now_s}
            present = [fault for fault, _ in self._faults.values()]
        # The kinds take turns, or one fault of many zones would hide the faults of the node itself.
        counts: Counter[tuple[str, bool]] = Counter()
        turns: list[tuple[int, int, Fault]] = []
        for fault in sorted(present, key=lambda fault: _SEVERITIES.index(fault.severity)):
            kind = fault.code, bool(fault.subject)
            counts[kind] += 1
            turns.append((counts[kind], len(turns), fault))
        kept = sorted(turns)[:FAULTS_MAX]
        return [fault for _, _, fault in sorted(kept, key=lambda turn: turn[1])]


faults = Faults()
