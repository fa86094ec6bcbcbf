"""The ways in which a running node ends: a signal, or a failure of its log."""

import asyncio

from node.util.tasks import exit_at_once
from raft.errors import EXIT_TRY_AGAIN


class Lifetime:
    """Takes the requests to end a node; the first one sets the exit code. Create it in the event loop."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._exit_code: asyncio.Future[int] = self._loop.create_future()

    @property
    def has_ended(self) -> bool:
        """Whether the node was asked to end. If it stops without that, its start has failed."""
        return self._exit_code.done()

    def end(self, exit_code: int = 0) -> None:
        """Let the node stop its components in order."""
        if not self.has_ended:
            self._exit_code.set_result(exit_code)

    def on_raft_ended(self, exit_code: int) -> None:
        """End the node; the Raft thread calls it.

        After a permanent error the UDP workers end, too, because no new process would update their answers.
        """
        if exit_code == EXIT_TRY_AGAIN:
            exit_at_once()
        self._loop.call_soon_threadsafe(self.end, exit_code)

    async def wait(self) -> int:
        """Return the exit code once the node is to stop."""
        return await self._exit_code
