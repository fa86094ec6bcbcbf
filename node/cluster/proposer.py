"""Retry one write until its outcome is known.

Every write has a request ID: the client's random name and a running number. All retries carry the same one, and
the State applies the first that is committed (``node.state.apply.deduplication``). So a write may be retried
although the outcome of the previous try is unknown.

``NotCommitted`` means that no try can be committed any more. ``Unknown`` means that one still may: once the outcome of
one try is unknown, the result is never ``NotCommitted``, whatever later tries return.
"""

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from itertools import count

import msgspec

from node.cluster.write_queue import ClientWriteQueue, QueueTimeout
from node.state.model.command import (
    CastVotes,
    ClearVotes,
    Entry,
    ExpireLeases,
    ReportAddresses,
    RequestId,
    RestorePieces,
    Seed,
    SetFormat,
    StartRestore,
    encode,
)
from node.state.model.command_types import ApplySchedule, KeepSignatures, NoteDs, ReportPush, WithdrawVotes
from node.state.model.incident_types import ReportIncident
from node.state.state import Accepted, Refused
from raft.proposal import Committed, NotCommitted, Outcome, Unknown

LEADERLESS_S = 1.5
"""Seconds without a leader after which a write that is not in any log is refused."""
RETRY_MIN_S = 0.02
RETRY_MAX_S = 0.5
NOT_DEDUPLICATED = (
    StartRestore,
    CastVotes,
    ClearVotes,
    ExpireLeases,
    ApplySchedule,
    ReportAddresses,
    ReportIncident,
    ReportPush,
    RestorePieces,
    Seed,
    SetFormat,
    WithdrawVotes,
    KeepSignatures,
    NoteDs,
)
"""The commands that need no request ID: applying them twice is harmless, and their proposers repeat them as needed."""

QUEUE_FULL = NotCommitted("busy", "too many earlier writes are still waiting")
_FINAL_REASONS = ("too-large", "stopped", "read-only")
"""The reasons for ``NotCommitted`` that another try on this node would not change."""


@dataclass(slots=True)
class RetryPolicy:
    """Decides after each try of one write whether to retry."""

    timeout_s: float
    unknown: Unknown | None = None
    """Set once the outcome of a try is unknown: it may still be committed."""
    tries: int = 0

    def outcome_after(self, outcome: Outcome, elapsed_s: float) -> Outcome | None:
        """Return the outcome of the write, or None to retry. ``elapsed_s`` is since the first try."""
        self.tries += 1
        if isinstance(outcome, Committed):
            return self._outcome_after_commit(outcome, elapsed_s)
        if isinstance(outcome, Unknown):
            self.unknown = outcome
        if self._should_give_up(outcome, elapsed_s):
            return self.give_up(outcome)
        return None

    def give_up(self, last_outcome: Outcome) -> Outcome:
        """Return the outcome of a write that gets no further try, although its last one did not settle it."""
        if self.unknown is not None:
            return self.unknown
        if isinstance(last_outcome, Committed):  # its request ID was refused as too old
            return NotCommitted("busy", "this node is too far behind the others to write")
        return last_outcome

    @property
    def pause_s(self) -> float:
        """Seconds before the next try."""
        return min(RETRY_MIN_S * 2.0 ** min(self.tries - 1, 10), RETRY_MAX_S)

    def _outcome_after_commit(self, outcome: Committed, elapsed_s: float) -> Outcome | None:
        """Return the outcome with the index of the first committed try, unless the request ID was too old."""
        result = outcome.result
        if not isinstance(result, Accepted | Refused):
            return outcome
        if not (isinstance(result, Refused) and result.code == "stale"):
            return Committed(result.index, result)
        # "stale" says nothing about earlier tries. If none can be in the log, a new try with a later ``since`` is safe.
        if self.unknown is not None:
            return Unknown(
                "the result of an earlier attempt is no longer kept, because of too many other writes"
            )
        return self.give_up(outcome) if self._has_no_time(elapsed_s) else None

    def _should_give_up(self, outcome: NotCommitted | Unknown, elapsed_s: float) -> bool:
        if self._has_no_time(elapsed_s):
            return True
        if isinstance(outcome, Unknown):
            return False
        if outcome.reason in _FINAL_REASONS:
            return True
        if self.unknown is not None:
            return False  # only a further try can tell what became of the earlier one
        return outcome.reason == "busy" or elapsed_s >= min(LEADERLESS_S, self.timeout_s / 2)

    def _has_no_time(self, elapsed_s: float) -> bool:
        return elapsed_s + self.pause_s >= self.timeout_s


@dataclass(slots=True)
class _Write:
    """What all tries of one write share, the quick and the long ones."""

    request_id: RequestId
    policy: RetryPolicy


class Proposer:
    """Gives the writes of this process their request IDs, and retries them.

    Use it in the main event loop.
    """

    def __init__(
        self,
        propose: Callable[[bytes, float], Awaitable[Outcome]],
        applied_index: Callable[[], int],
        queue: ClientWriteQueue,
        client: str | None = None,
    ) -> None:
        """``propose`` makes one try with a timeout in seconds; ``client`` is random by default."""
        self._propose = propose
        self._applied_index = applied_index
        self._queue = queue
        self._client = client or secrets.token_urlsafe(8)
        self._numbers = count(1)

    async def propose(
        self, entry: Entry, timeout_s: float, check_rights: Callable[[], None] = lambda: None
    ) -> Outcome:
        """Write an entry to the log, applied at most once. Entries of ``NOT_DEDUPLICATED`` are tried once.

        The entry of a limited client first waits in the queue, which does not count for the timeout.
        ``check_rights`` is called after that wait, and may raise to end the write.
        """
        if isinstance(entry.command, NOT_DEDUPLICATED) and entry.request_id is None:
            return await self._propose(encode(entry), timeout_s)
        request_id = entry.request_id or RequestId(self._client, next(self._numbers), b"", 0)
        write = _Write(request_id, RetryPolicy(timeout_s))
        if not entry.has_small_budget:
            return await self._retry(write, entry)
        queued_s = _now_s()

        async def propose_in_turn(marked_entry: Entry) -> Outcome:
            if write.policy.unknown is None:  # else a refusal would hide that the write may be committed
                check_rights()
            # Caches can get the old records during the wait, and their expiry is counted from the entry's time.
            at_ms = entry.at_ms + int(1000 * (_now_s() - queued_s))
            return await self._retry(write, msgspec.structs.replace(marked_entry, at_ms=at_ms))

        try:
            return await self._queue.submit(entry, propose_in_turn)
        except QueueTimeout:
            return write.policy.unknown or QUEUE_FULL

    async def _retry(self, write: _Write, entry: Entry) -> Outcome:
        policy = write.policy
        started_s = _now_s()
        remaining_s = policy.timeout_s
        while True:
            # ``since`` promises that no try is in the log up to that index, so it must not advance once one may be.
            # Otherwise a State that has forgotten the result of that try would apply the write a second time.
            if policy.unknown is None:
                write.request_id = msgspec.structs.replace(write.request_id, since=self._applied_index())
            data = encode(msgspec.structs.replace(entry, request_id=write.request_id))
            outcome = await self._propose(data, remaining_s)
            result = policy.outcome_after(outcome, _now_s() - started_s)
            if result is not None:
                return result
            await asyncio.sleep(policy.pause_s)
            remaining_s = policy.timeout_s - (_now_s() - started_s)
            # On a busy machine the pause can outlast the deadline. A try without time to wait for its result
            # would turn "not committed" into "unknown".
            if remaining_s <= 0:
                return policy.give_up(outcome)


def _now_s() -> float:
    return asyncio.get_running_loop().time()
