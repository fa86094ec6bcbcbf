"""Plans of the schedule, and a leader that starts them in a ``FakeCluster``."""

import asyncio
from dataclasses import dataclass, replace
from typing import Any

import httpx

from node.api_types.times import format_time
from node.cluster.leader_tasks import LeaderTasks, LeaderTaskSettings
from node.state.model.command import Command
from node.state.state import State
from raft.consensus.clocks import ClockStatus
from raft.proposal import Outcome
from raft.status import RaftStatus
from tests.support.api.fake_cluster import NOW_MS, SEED, Api, FakeCluster

HOUR_S = 3_600


@dataclass(frozen=True)
class _FixedClock(ClockStatus):
    fixed_ms: int = 0

    def now_ms(self) -> int:
        return self.fixed_ms


class Leader:
    """The real tasks of a leader. A new object is a new leader, which knows only the State."""

    def __init__(self, cluster: FakeCluster) -> None:
        self._cluster = cluster
        self.is_time_agreed = True
        self._tasks = LeaderTasks(
            self, lambda: SEED, LeaderTaskSettings(), monotonic_s=lambda: cluster.now_ms / 1000
        )

    @property
    def state(self) -> State:
        return self._cluster.state

    def status(self) -> RaftStatus:
        clock = _FixedClock(is_agreed=self.is_time_agreed, fixed_ms=self._cluster.now_ms)
        return replace(self._cluster.replica, clock=clock)

    async def propose(self, command: Command, **how: Any) -> Outcome:
        return await self._cluster.propose(command, timeout_s=1, request_id=None, **how)

    def run_at(self, after_s: float) -> None:
        """Do one round, this many seconds after ``NOW_MS``."""
        self._cluster.now_ms = NOW_MS + round(1000 * after_s)
        asyncio.run(self._tasks.run_once())


def period(after_s: int, for_s: int | None) -> dict[str, Any]:
    """Return the times of a request; its start is this many seconds after ``NOW_MS``."""
    return {"from_at": format_time(NOW_MS + 1000 * after_s), "for_s": for_s}


def plan_drain(
    api: Api, *selectors: str, after_s: int = HOUR_S, for_s: int | None = HOUR_S, **options: Any
) -> httpx.Response:
    """Plan a drain, by default for the second hour from now."""
    body = {"endpoints": selectors, "action": "drain"} | period(after_s, for_s)
    return api.call("POST", "/v1/overrides", json=body, **options)


def plan_maintenance(
    api: Api, fqdn: str = "www.example.org", after_s: int = HOUR_S, for_s: int = HOUR_S, **options: Any
) -> httpx.Response:
    """Plan a maintenance, by default for the second hour from now."""
    return api.put(f"/v1/services/{fqdn}/maintenance", json=period(after_s, for_s), **options)


def list_plans(api: Api, **options: Any) -> list[dict[str, Any]]:
    """Return the items of the schedule."""
    items: list[dict[str, Any]] = api.get("/v1/schedule", **options).raise_for_status().json()["items"]
    return items
