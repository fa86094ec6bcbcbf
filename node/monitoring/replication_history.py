"""Replication lag and leader terms of the recent past.

A node knows its own lag, and as leader also that of the others. The dashboard queries every node and shows the greatest
lag that any of them reports. Steps follow the wall clock, so that the reports of several nodes match.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from raft.status import RaftStatus

Lags = dict[str, list[int | None]]
"""By node, the most entries it was behind in each step, oldest first; None where nothing is known."""

STEP_S = 10
STEPS = 90
"""The number of steps that are kept: a quarter of an hour."""
LEADERS_MAX = 50
RECORD_INTERVAL_S = 0.25
"""Seconds between two samples. A node that leads for a shorter time may be missed."""


@dataclass(frozen=True, slots=True)
class LeaderTerm:
    """The leader of a term."""

    term: int
    leader: str
    at_ms: int
    """When this node saw it first, by its wall clock, in ms since 1970."""
    began: bool
    """Whether this node saw the term begin; else the term is older than the node's start."""


@dataclass(slots=True)
class _Step:
    """The most entries that each node was behind during one step."""

    step: int = -1
    lags: dict[str, int] = field(default_factory=dict)


class ReplicationHistory:
    """Lags of the last quarter of an hour, and the last leaders."""

    def __init__(self) -> None:
        self._steps = [_Step() for _ in range(STEPS)]
        self._leader_terms: deque[LeaderTerm] = deque(maxlen=LEADERS_MAX)
        self._was_ready = False

    @property
    def leader_terms(self) -> tuple[LeaderTerm, ...]:
        """The last leaders, oldest first."""
        return tuple(self._leader_terms)

    def record(self, replica: RaftStatus, now_ms: int) -> None:
        """Record the present lags and leader."""
        last = self._leader_terms[-1] if self._leader_terms else None
        if replica.leader is not None and (last is None or replica.term > last.term):
            self._leader_terms.append(LeaderTerm(replica.term, replica.leader, now_ms, began=self._was_ready))
        self._was_ready = self._was_ready or replica.ready
        step = step_number(now_ms)
        # The list is a ring: a slot that still holds an old step is emptied before it is used.
        step_lags = self._steps[step % STEPS]
        if step_lags.step != step:
            step_lags.step = step
            step_lags.lags = {}
        for name, lag in _lags(replica):
            step_lags.lags[name] = max(lag, step_lags.lags.get(name, 0))

    def lags(self, now_ms: int) -> Lags:
        """Return the lags of the last steps; the newest one is not over."""
        last = step_number(now_ms)
        steps: list[dict[str, int]] = []
        names: dict[str, None] = {}
        for step in range(last - STEPS + 1, last + 1):
            slot = self._steps[step % STEPS]
            steps.append(slot.lags if slot.step == step else {})
            names |= dict.fromkeys(sorted(steps[-1]))
        return {name: [lags.get(name) for lags in steps] for name in names}


def step_number(now_ms: int) -> int:
    """Return the number of the step that a time is in."""
    return now_ms // (1000 * STEP_S)


def _lags(replica: RaftStatus) -> Iterator[tuple[str, int]]:
    if replica.leader is None:
        return  # without a leader the newest index is unknown
    yield replica.node, max(0, replica.commit_index - replica.applied_index)
    if replica.role == "leader":
        for peer in (*replica.peers, *replica.learners):
            if peer.match_index:  # a new leader knows nothing of a peer before its first reply, and says 0
                yield peer.name, max(0, replica.commit_index - peer.match_index)


def merge_lags(reports: Iterable[Lags]) -> Lags:
    """Return the greatest reported lag of each node in each step."""
    merged: Lags = {}
    for report in reports:
        for name, lags in report.items():
            earlier = merged.get(name, [None] * STEPS)
            merged[name] = [_max_lag(first, second) for first, second in zip(earlier, lags, strict=True)]
    return merged


def _max_lag(first: int | None, second: int | None) -> int | None:
    return max((lag for lag in (first, second) if lag is not None), default=None)


def merge_leader_terms(leader_terms: Iterable[LeaderTerm]) -> Sequence[LeaderTerm]:
    """Return one report for each term, newest first: the earliest one, preferably of a node that saw it begin."""
    by_term: dict[int, LeaderTerm] = {}
    for report in sorted(leader_terms, key=lambda seen: (seen.term, not seen.began, seen.at_ms, seen.leader)):
        by_term.setdefault(report.term, report)
    return sorted(by_term.values(), key=lambda seen: seen.term, reverse=True)
