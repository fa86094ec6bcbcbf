"""Passes proposals to the Raft thread in batches (group commit).

The Raft thread starts to work as soon as it gets a proposal. Each start costs a write to disk and a message
to each follower, and both threads lose their caches. With 16 clients that send updates, batches nearly
halve the processor time.
"""

import asyncio
from collections.abc import Callable

GATHER_S_MAX = 0.025
"""A batch that is this old waits for no further turn of the event loop."""
QUIET_TURNS = 3
"""A batch ends after this many event loop turns without a proposal.

An update needs this many turns to get from its socket to its proposal.
"""


class ProposalBatch:
    """Gathers proposals for as long as the turns of the event loop bring more.

    It uses no timer, so a single proposal hardly has to wait.
    """

    def __init__(self, quiet_turns: int = QUIET_TURNS, target: asyncio.AbstractEventLoop | None = None) -> None:
        """With ``target``, the calls of a batch run in one turn of that event loop, whose thread is woken only once."""
        self._target = target
        self._quiet_turns = quiet_turns
        self._submits: list[Callable[[], None]] = []
        self._turns_left = 0

    def add(self, submit: Callable[[], None]) -> None:
        """Call ``submit`` in a later turn of the running event loop, in the order of these calls. It must not raise."""
        if not self._submits:
            loop = asyncio.get_running_loop()
            loop.call_soon(self._submit_or_wait, loop.time() + GATHER_S_MAX)
        self._submits.append(submit)
        self._turns_left = self._quiet_turns

    def _submit_or_wait(self, until_s: float) -> None:
        loop = asyncio.get_running_loop()
        if self._turns_left and loop.time() < until_s:
            self._turns_left -= 1
            loop.call_soon(self._submit_or_wait, until_s)
            return
        submits = self._submits
        self._submits = []
        if self._target is None:
            _call_all(submits)
        elif not self._target.is_closed():
            self._target.call_soon_threadsafe(_call_all, submits)


def _call_all(submits: list[Callable[[], None]]) -> None:
    for submit in submits:
        submit()
