"""The ways in which a running node ends: a signal, a failure of its log, or a restart."""

import asyncio

from node.daemon.self_restart import SelfRestart
from raft.errors import EXIT_WRONG_SETUP


class Lifetime:
    """Takes the requests to end a node; the first one sets the exit code. Create it in the event loop."""

    def __init__(self, restarts: SelfRestart) -> None:
        self.restarts = restarts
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
        """Restart or end the node; the Raft thread calls it."""
        # Only a start can tell whether the files are damaged: a bad snapshot may have come from the leader.
        if exit_code != EXIT_WRONG_SETUP:
            self.restarts.restart()
        self._loop.call_soon_threadsafe(self.end, exit_code)

    async def wait(self) -> int:
        """Return the exit code once the node is to stop. From then on, a failure no longer restarts it."""
        exit_code = await self._exit_code
        self.restarts.is_stopping = True
        return exit_code
