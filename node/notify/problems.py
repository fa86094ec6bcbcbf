"""Decides when a problem of the status has begun and when it has ended.

A node looks for problems at fixed intervals. All delays count these rounds, not seconds: a process that was suspended,
or whose clock jumps, has not watched a problem for longer.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Literal

import structlog

from node.api_types.problem_summary import CONSEQUENCES
from node.util.faults import NOT_RESOLVING

logger = structlog.get_logger()

ROUND_S = 5.0
ROUNDS_TO_BEGIN = {"critical": 3, "warning": 5}
"""Rounds in which a problem must be seen before it begins. An election or the restart of a node is over sooner."""
_ROUNDS_TO_BEGIN_BY_CODE = {"data_outdated": 5}
"""A node that halts gives old answers for ten seconds before it steps back. That alone must wake nobody."""
ROUNDS_TO_END = 3
START_ROUNDS = 6
"""Rounds after the start of a process in which nothing begins or ends: nodes start one after the other."""
SUBJECTS_MAX = 10
"""Maximum number of problems with one code that are followed one by one."""
OTHERS = "others"
"""The subject of the single problem that stands for all those beyond ``SUBJECTS_MAX``."""
_HIDING = ("node_unreachable", "node_status_unknown", "node_halted")
"""With one of these, the status of a node lacks the later ones, and may lack any other problem."""
REBOOT_ROUNDS = 120
"""Rounds for which an absent node is expected to come back and repeat what only it sees."""
AFTERMATH_ROUNDS = 72
"""Rounds by which a consequence may outlast its cause. A node may need minutes to catch up."""

ProblemKey = tuple[str, str]
"""Code and subject."""


@dataclass(frozen=True, slots=True)
class SeenProblem:
    """A warning or critical problem of the status."""

    code: str
    subject: str
    """Name of a node, zone, service, push target or receiver; empty for the cluster."""
    severity: Literal["warning", "critical"]
    text: str
    command: str = ""

    @property
    def key(self) -> ProblemKey:
        return self.code, self.subject


@dataclass(slots=True)
class TrackedProblem:
    """A problem as it was last seen."""

    problem: SeenProblem
    first_seen_ms: int
    rounds_seen: int = 0
    rounds_absent: int = 0
    """Number of consecutive rounds in which the problem was not seen.

    A problem that comes and goes keeps its ``rounds_seen``, so it begins only once.
    """
    rounds_begun: int = 0
    """Rounds in which it was seen since it began, or became critical; 0 before it begins."""
    explained_until: int = 0
    """The last round in which it counts as the consequence of another problem."""


class ProblemTracker:
    """Follows the problems that this node sees, and logs their beginning and end."""

    def __init__(self) -> None:
        self.tracked: dict[ProblemKey, TrackedProblem] = {}
        self._rounds = 0
        self._visible: set[ProblemKey] | None = None
        """While a check fails, the problems that were tracked meanwhile. That check may hide any other."""

    @property
    def is_starting(self) -> bool:
        return self._rounds < START_ROUNDS

    def update(
        self,
        problems: Iterable[SeenProblem],
        *,
        is_complete: bool = True,
        has_failed_check: bool = False,
        now_ms: int = 0,
    ) -> None:
        """Take the problems of one round. Unless the list ``is_complete``, no problem ends."""
        self._rounds += 1
        present = {problem.key: problem for problem in self._limit(_merge(problems))}
        for key, problem in present.items():
            self._note_seen(self.tracked.setdefault(key, TrackedProblem(problem, now_ms)), problem)
        self._mark_consequences(present)
        self._visible = {*(self._visible or ()), *self.tracked} if has_failed_check else None
        for key, tracked in list(self.tracked.items()):
            if key in present or not is_complete or (tracked.rounds_begun and self.is_hidden(key)):
                continue
            tracked.rounds_absent += 1
            if tracked.rounds_absent >= ROUNDS_TO_END:
                del self.tracked[key]
                if tracked.rounds_begun:
                    logger.info("problem.ended", code=key[0], subject=key[1])

    def is_hidden(self, key: ProblemKey) -> bool:
        """Return whether a problem must not count as resolved: a check fails, or its node's status is incomplete."""
        if self._visible is not None and key not in self._visible:  # such as an alarm from before a restart
            return True
        code, subject = key
        if any(cause == "node_removed" for cause, _ in self.tracked):  # this node no longer looks for others
            return code != "node_removed"
        if code == NOT_RESOLVING:  # its subject does not say which nodes have reported it
            return any(
                cause in _HIDING and tracked.rounds_seen <= REBOOT_ROUNDS
                for (cause, _), tracked in self.tracked.items()
            )
        causes = _HIDING[: _HIDING.index(code)] if code in _HIDING else _HIDING
        return any((cause, subject) in self.tracked for cause in causes)

    def is_consequence(self, key: ProblemKey) -> bool:
        """Return whether a tracked problem needs no alarm, because its cause has one.

        A critical problem always needs an alarm of its own.
        """
        tracked = self.tracked[key]
        return tracked.problem.severity == "warning" and self._rounds <= tracked.explained_until

    def _mark_consequences(self, causes: Iterable[ProblemKey]) -> None:
        for cause, subject in causes:
            for code in CONSEQUENCES.get(cause, ()):
                if consequence := self.tracked.get((code, subject)):
                    consequence.explained_until = self._rounds + AFTERMATH_ROUNDS

    def _note_seen(self, tracked: TrackedProblem, problem: SeenProblem) -> None:
        if (tracked.problem.severity, problem.severity) == ("warning", "critical"):
            tracked.rounds_begun = 0
        tracked.problem = problem
        tracked.rounds_absent = 0
        tracked.rounds_seen += 1
        rounds_to_begin = _ROUNDS_TO_BEGIN_BY_CODE.get(problem.code, ROUNDS_TO_BEGIN[problem.severity])
        if tracked.rounds_begun:
            tracked.rounds_begun += 1
        elif not self.is_starting and tracked.rounds_seen >= rounds_to_begin:
            tracked.rounds_begun = 1
            log = logger.error if problem.severity == "critical" else logger.warning
            log("problem.started", code=problem.code, subject=problem.subject, text=problem.text)

    def _limit(self, problems: list[SeenProblem]) -> Iterator[SeenProblem]:
        """Yield at most ``SUBJECTS_MAX`` problems of a code, and one for the rest. Tracked ones keep their place."""
        counts = Counter(code for code, subject in self.tracked if subject != OTHERS)
        surplus = []
        for problem in problems:
            if problem.key in self.tracked:
                yield problem
            elif counts[problem.code] < SUBJECTS_MAX and (problem.code, OTHERS) not in self.tracked:
                counts[problem.code] += 1
                yield problem
            else:
                surplus.append(replace(problem, subject=OTHERS))
        yield from _merge(surplus)


def _merge(problems: Iterable[SeenProblem]) -> list[SeenProblem]:
    """Return one problem for each key, sorted: the most severe, with the number of the others."""
    by_key: dict[ProblemKey, list[SeenProblem]] = {}
    for problem in problems:
        by_key.setdefault(problem.key, []).append(problem)
    merged = []
    for _, alike in sorted(by_key.items()):
        worst = max(alike, key=lambda problem: problem.severity == "critical")
        if len(alike) > 1:
            worst = replace(worst, text=f"{worst.text} (and {len(alike) - 1} more)")
        merged.append(worst)
    return merged
