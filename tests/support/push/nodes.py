"""Several nodes that push to the same targets."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest

from node.push.errors import PushError
from node.push.pusher import Pusher
from node.push.settings import PusherSettings
from node.state.model.command import Command
from node.state.model.command_types import ReportPush, Target
from node.state.rendezvous import rendezvous_order
from raft.proposal import Committed, NotCommitted, Outcome
from tests.support.push.memory_target import (
    NODES,
    Log,
    MemoryClient,
    MemoryServer,
    run_virtually,
    state_of,
    with_target,
)

FIRST, SECOND, THIRD = rendezvous_order(NODES, "far")


class PusherNodes:
    """Three nodes that share a log and push to one server."""

    def __init__(self, log: Log, server: MemoryServer, **settings: Any) -> None:
        self.log = log
        self.server = server
        self.without_quorum: set[str] = set()
        self.reachable: set[str] = set(NODES)
        self.index_reads = 0
        self.attempts: list[bool] = []
        """Whether each attempt succeeded, as the metrics count them."""
        self.last_client_arguments: dict[str, tuple[Target, PusherSettings]] = {}
        """The target and the secrets with which each node has made its last attempt."""
        self.pushers = {node: self._pusher(node, PusherSettings(**settings)) for node in NODES}

    def _pusher(self, node: str, settings: PusherSettings) -> Pusher:
        async def propose(command: Command) -> Outcome:
            await asyncio.sleep(0.002)
            if node in self.without_quorum:
                return NotCommitted("no-quorum", "no majority; nothing was changed")
            return Committed(self.log.state.index + 1, self.log.do(command).result)

        async def is_current() -> bool:
            self.index_reads += 1
            await asyncio.sleep(0.001)
            return node not in self.without_quorum

        def create_client(target: Target, present_settings: PusherSettings) -> MemoryClient:
            self.last_client_arguments[node] = target, present_settings
            return self.server.client_for(node)

        return Pusher(
            node,
            lambda: self.log.state,
            propose,
            is_current,
            settings,
            reachable=lambda: self.reachable,
            create_client=create_client,
            random_share=lambda: 0.5,
            on_attempt=lambda _target, is_ok, _took_s: self.attempts.append(is_ok),
        )

    @asynccontextmanager
    async def running(self, *nodes: str) -> Any:
        started = [self.pushers[node] for node in nodes or NODES]
        for pusher in started:
            self.log.listeners.append(pusher.state_changed)
            await pusher.start()
        yield self
        for pusher in started:
            self.log.listeners.remove(pusher.state_changed)
            await pusher.stop()

    def reports(self) -> list[ReportPush]:
        return [each for each in self.log.entries if isinstance(each, ReportPush)]

    def is_synced(self) -> bool:
        return all(state_of(self.pushers[NODES[0]], target) == "synced" for target in self.log.state.targets)


def run_pushers(
    scenario: Callable[[PusherNodes], Awaitable[None]], log: Log | None = None, **settings: Any
) -> PusherNodes:
    """Run a scenario with three nodes."""
    nodes = PusherNodes(log or with_target("192.0.2.1", "192.0.2.2", "192.0.2.3"), MemoryServer(), **settings)

    async def main() -> None:
        async with nodes.running():
            await scenario(nodes)

    run_virtually(main())
    return nodes


def watch_calls(
    monkeypatch: pytest.MonkeyPatch, method: str, delay_s: float = 0, error: PushError | None = None
) -> list[float]:
    """Return a list that gets the time of each call of a client's method, which may be slow or fail."""
    original = getattr(MemoryClient, method)
    times = []

    async def call(*arguments: Any) -> Any:
        times.append(asyncio.get_running_loop().time())
        await asyncio.sleep(delay_s)
        if error is not None:
            raise error
        return await original(*arguments)

    monkeypatch.setattr(MemoryClient, method, call)
    return times
