"""Packs concurrent writes into one log entry; see ``node.state.joined_writes``.

This is the last step before Raft. Each write has passed its own checks and queue, and is retried by itself.
"""

import asyncio
from collections.abc import Callable, Iterator
from functools import partial
from itertools import batched, groupby
from typing import NamedTuple

from node.cluster.proposal_batch import ProposalBatch
from node.cluster.write_queue import QUICK_BYTES_MAX, is_postponed
from node.state import joined_writes
from node.state.model.command import decode
from node.util import format_rules
from raft.proposal import Committed, Outcome

Submit = Callable[[bytes, float, int, "asyncio.Future[Outcome]"], None]
"""Takes an entry, a timeout in seconds, a number of spacers, and the future for the outcome. It must not raise."""


class _Try(NamedTuple):
    data: bytes
    timeout_s: float
    waiter: "asyncio.Future[Outcome]"


class WriteJoiner:
    """Passes entries to Raft in batches and in their order. Use it in one event loop."""

    def __init__(self, submit: Submit, cluster_format: Callable[[], int]) -> None:
        self._submit = submit
        self._format = cluster_format
        self._batch = ProposalBatch()
        self._tries: list[_Try] = []

    def propose(self, data: bytes, timeout_s: float) -> "asyncio.Future[Outcome]":
        """Make one try for ``Proposer``. The outcome has the index and the result of this entry alone."""
        waiter: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._tries.append(_Try(data, timeout_s, waiter))
        self._batch.add(self._submit_all)
        return waiter

    def _submit_all(self) -> None:
        """Submit what has gathered. The further calls of the batch find nothing."""
        tries = self._tries
        self._tries = []
        for group in self._iter_groups(tries) if tries else ():
            if len(group) == 1:
                self._submit(group[0].data, group[0].timeout_s, 0, group[0].waiter)
                continue
            waiter: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
            waiter.add_done_callback(partial(self._share_outcome, group, waiter.get_loop().time()))
            data = joined_writes.join([write.data for write in group])
            self._submit(data, min(write.timeout_s for write in group), len(group) - 1, waiter)

    def _iter_groups(self, tries: list[_Try]) -> Iterator[tuple[_Try, ...]]:
        may_join = len(tries) > 1 and format_rules.joins_writes(self._format())
        for is_plain, alike in groupby(tries, lambda write: may_join and self._is_small_and_plain(write.data)):
            yield from batched(alike, joined_writes.WRITES_MAX if is_plain else 1, strict=False)

    def _is_small_and_plain(self, data: bytes) -> bool:
        return len(data) <= QUICK_BYTES_MAX and joined_writes.read_plain_write(data, self._format()) is not None

    def _share_outcome(self, group: tuple[_Try, ...], began_s: float, done: "asyncio.Future[Outcome]") -> None:
        outcome = done.result()
        for number, write in enumerate(group):
            if write.waiter.done():
                continue
            own = outcome
            if isinstance(outcome, Committed) and isinstance(
                outcome.result, tuple
            ):  # else all are refused alike
                own = Committed(outcome.index + 1 - len(group) + number, outcome.result[number])
            if is_postponed(own) and not decode(write.data).is_quick:  # the writes before it took too long
                rest_s = began_s + write.timeout_s - done.get_loop().time()
                self._submit(write.data, max(0.0, rest_s), 0, write.waiter)
            else:
                write.waiter.set_result(own)
