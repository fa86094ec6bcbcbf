"""The times and limits of attempts, in virtual time."""

import asyncio
from itertools import pairwise
from typing import Any

import pytest
from msgspec.structs import replace

from node.config.tsig import TsigSecret
from node.push.errors import Kind, PushError
from node.push.settings import PusherSettings
from node.state.apply.push_targets import TARGET
from node.state.model.command import DeleteZone, PutService
from node.state.model.command_types import ControlPush
from tests.support.push.memory_target import (
    ZONE,
    Log,
    MemoryServer,
    run_virtually,
    service,
    target,
    until,
    with_target,
)
from tests.support.push.nodes import FIRST, SECOND, THIRD, PusherNodes, run_pushers, watch_calls


def intervals(times: list[float]) -> list[float]:
    return [later - earlier for earlier, later in pairwise(times)]


def run_node(node: str, log: Log, seconds: float, **settings: Any) -> PusherNodes:
    nodes = PusherNodes(log, MemoryServer(), **settings)

    async def main() -> None:
        async with nodes.running(node):
            await asyncio.sleep(seconds)

    run_virtually(main())
    return nodes


@pytest.mark.parametrize(("kind", "every_s"), [("rfc2136", 60), ("powerdns", 600)])
def test_idle_target_is_read_at_the_documented_intervals(
    monkeypatch: pytest.MonkeyPatch, kind: str, every_s: int
) -> None:
    serial_times = watch_calls(monkeypatch, "serial")
    read_times = watch_calls(monkeypatch, "read")
    log = Log(PutService(service("192.0.2.1")), TARGET.put(replace(target(), kind=kind)))
    run_node(FIRST, log, every_s + 15)
    # The first push reads the serial and the records twice.
    assert intervals(read_times[1:]) == pytest.approx([every_s], abs=0.1)
    # The full reading begins with a serial, too, just after a regular one.
    serial_waits_s = [wait_s for wait_s in intervals(serial_times) if wait_s > 0.1]
    assert serial_waits_s == pytest.approx([10] * (every_s // 10 + 1), abs=0.1)


@pytest.mark.parametrize(
    ("kind", "ceilings_s"),
    [("retryable", [0.5, 1, 2, 4, 8, 16, 30, 30]), ("permanent", [30, 30, 30]), ("stale", [30, 30, 30])],
)
def test_wait_after_failures(monkeypatch: pytest.MonkeyPatch, kind: Kind, ceilings_s: list[float]) -> None:
    """The random share of these nodes is always three quarters of the ceiling."""
    times = watch_calls(monkeypatch, "serial", error=PushError(kind, "code", "it fails"))
    run_node(FIRST, with_target("192.0.2.1"), 75)
    assert intervals(times) == pytest.approx([0.75 * ceiling_s for ceiling_s in ceilings_s], abs=0.01)


def test_attempt_ends_at_its_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    watch_calls(monkeypatch, "read", delay_s=1000)
    (report,) = run_node(FIRST, with_target("192.0.2.1"), 61).reports()
    assert report.ok is False
    assert report.detail == "the attempt made no progress for 60 s"


def test_simultaneous_attempts_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    times = watch_calls(monkeypatch, "serial", delay_s=50)
    log = with_target("192.0.2.1")
    log.do(TARGET.put(target("second")), TARGET.put(target("third")))
    run_node(FIRST, log, 10, attempts_max=2)
    assert len(times) == 2


@pytest.mark.parametrize(("node", "turn_s"), [(SECOND, 3 + 5), (THIRD, 2 * (3 + 5))])
def test_each_earlier_node_gets_the_minimum_interval_to_push(node: str, turn_s: int) -> None:
    for seconds, update_count in ((turn_s - 0.1, 0), (turn_s + 0.1, 1)):
        nodes = run_node(node, with_target("192.0.2.1", min_interval_ms=5000), seconds)
        assert len(nodes.server.updates) == update_count


@pytest.mark.parametrize("obstacle", ["pause", "partition"])
def test_nothing_is_sent_after_an_obstacle_during_the_reading(
    monkeypatch: pytest.MonkeyPatch, obstacle: str
) -> None:
    times = watch_calls(monkeypatch, "read", delay_s=1.5)

    async def scenario(nodes: PusherNodes) -> None:
        await until(lambda: times, "reading")
        if obstacle == "pause":
            nodes.log.do(ControlPush("far", "pause"))
        else:
            nodes.without_quorum = {FIRST, SECOND, THIRD}
        await asyncio.sleep(10)

    nodes = run_pushers(scenario)
    assert nodes.server.updates == []
    assert nodes.reports() == []
    assert nodes.attempts == []


def test_synced_target_is_read_again_with_a_new_secret(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        await asyncio.sleep(1)
        times = watch_calls(monkeypatch, "read")
        nodes.pushers[FIRST].reload(PusherSettings(tsig={"push": TsigSecret("hmac-sha256", "c2VjcmV0")}))
        await until(lambda: times, "read with the new key", limit_s=10)

    run_pushers(scenario, with_target("192.0.2.1", tsig="push"))


def test_check_of_an_idle_target_does_not_begin_the_minimum_interval() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        await asyncio.sleep(31)
        nodes.log.vote("192.0.2.1", up=False)
        await until(lambda: len(nodes.server.rdatas()) == 1, "withdrawn", limit_s=1)

    run_pushers(scenario, with_target("192.0.2.1", "192.0.2.2", min_interval_ms=30_000))


@pytest.mark.parametrize("is_own_zone", [False, True])
def test_first_push_with_a_fence_succeeds_at_once(is_own_zone: bool) -> None:
    """It creates the sentinel, which is in no zone or service of the cluster."""
    log = Log(PutService(service("192.0.2.1")), TARGET.put(target(fence=True)), zones=is_own_zone)
    assert [report.ok for report in run_node(FIRST, log, 0.1).reports()] == [True]


def test_target_without_zones_is_left_alone() -> None:
    assert run_node(FIRST, Log(TARGET.put(target(zones=()))), 15).attempts == []


def test_attempt_succeeds_if_its_last_zone_goes_before_it_reads() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(lambda: nodes.index_reads, "asking for the majority", every_s=0.0001)
        nodes.log.do(DeleteZone(ZONE))
        await asyncio.sleep(1)

    assert run_pushers(scenario, Log(TARGET.put(target(zones=(), records="all")), zones=True)).attempts == [
        True
    ]


def test_lost_report_keeps_the_wait_that_the_provider_asks_for(monkeypatch: pytest.MonkeyPatch) -> None:
    times = watch_calls(monkeypatch, "serial", delay_s=1, error=PushError("retryable", "rate", "wait", 20))

    async def main() -> None:
        nodes = PusherNodes(with_target("192.0.2.1"), MemoryServer())
        async with nodes.running(FIRST):
            await until(lambda: times, "reading")
            nodes.without_quorum = {FIRST}
            await asyncio.sleep(2)
            nodes.without_quorum = set()
            await asyncio.sleep(15)

    run_virtually(main())
    assert len(times) == 1
