"""One node cannot deliver. The others send its alerts in time, in order and once, and close them."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from node.notify.schedule import assignment_order
from tests.incidents.cluster import Attempt, Inbox, IncidentCluster
from tests.incidents.steps import HOOK, ClusterSteps, fail_services
from tests.support.probe.virtual_time import run_virtually
from tests.support.state.hosts import NODES

FIRST, SECOND, _ = assignment_order(NODES, HOOK.name, 0)
Fault = Callable[[IncidentCluster, str], None]


def block(cluster: IncidentCluster, name: str) -> None:
    cluster.firewalled = name


FAULTS = (block, IncidentCluster.remove_secrets)


def play(folder: Path, incident: Callable[[IncidentCluster], Awaitable[None]], format_: int = 4) -> Inbox:
    async def main() -> Inbox:
        cluster = IncidentCluster([HOOK], folder, sends_events=True)
        cluster.state = replace(cluster.state, format=format_)
        await ClusterSteps(cluster, Random(0)).restore_nodes()
        await asyncio.sleep(60)
        await incident(cluster)
        await asyncio.gather(*(node.stop() for node in cluster.nodes.values()))
        return cluster.inboxes[HOOK.name]

    return run_virtually(main)


def list_accepted(attempts: list[Attempt]) -> list[Attempt]:
    return [attempt for attempt in attempts if attempt.outcome == "accepted"]


def list_outages(inbox: Inbox) -> list[str]:
    bodies = [body for attempt in list_accepted(inbox.events) for body in attempt.bodies]
    return [body["subject"] for body in bodies if body["event"] == "service.down"]


def name_services(count: int) -> list[str]:
    return [f"s{number}.example.org." for number in range(count)]


@pytest.mark.parametrize("fault", FAULTS)
def test_burst_of_alerts_waits_only_once(tmp_path: Path, fault: Fault) -> None:
    async def incident(cluster: IncidentCluster) -> None:
        fault(cluster, FIRST)
        fail_services(cluster, range(50))
        await asyncio.sleep(35)

    assert list_outages(play(tmp_path, incident)) == name_services(50)


def test_usual_sender_returns_after_the_burst(tmp_path: Path) -> None:
    async def incident(cluster: IncidentCluster) -> None:
        block(cluster, FIRST)
        fail_services(cluster, range(5))
        await asyncio.sleep(10)
        cluster.firewalled = None
        fail_services(cluster, range(5, 10))
        await asyncio.sleep(10)

    senders = [attempt.node for attempt in list_accepted(play(tmp_path, incident).events)]
    half = len(senders) // 2
    assert senders == [SECOND] * half + [FIRST] * half


def test_third_node_finishes_if_the_second_fails_too(tmp_path: Path) -> None:
    async def incident(cluster: IncidentCluster) -> None:
        cluster.remove_secrets(FIRST)
        fail_services(cluster, range(20))
        await asyncio.sleep(20.5)
        block(cluster, SECOND)
        await asyncio.sleep(10)

    inbox = play(tmp_path, incident)
    assert list_outages(inbox) == name_services(20)
    assert [attempt.node for attempt in inbox.events if attempt.outcome != "accepted"] == [SECOND]


@pytest.mark.parametrize("fault", FAULTS)
def test_new_format_in_a_burst_repeats_and_reorders_nothing(tmp_path: Path, fault: Fault) -> None:
    async def incident(cluster: IncidentCluster) -> None:
        fault(cluster, FIRST)
        fail_services(cluster, range(20))
        await asyncio.sleep(45)
        cluster.state = replace(cluster.state, format=4)
        for node in cluster.nodes.values():
            node.catch_up()
        await asyncio.sleep(10)

    assert list_outages(play(tmp_path, incident, format_=3)) == name_services(20)


@pytest.mark.parametrize("reply_s", [0.05, 9])
@pytest.mark.parametrize("lasts_s", [55, 60, 65, 70, 200])
def test_alarm_is_closed_although_the_leader_lacks_the_receiver(
    tmp_path: Path, lasts_s: int, reply_s: float
) -> None:
    """The leader may end the alarm while the beginning is still on its way."""

    async def incident(cluster: IncidentCluster) -> None:
        cluster.inboxes[HOOK.name].reply_s = reply_s
        cluster.remove_secrets(cluster.leader)
        cluster.problems = {("signatures_end", "example.org"): "warning"}
        await asyncio.sleep(lasts_s)
        cluster.problems = {}
        await asyncio.sleep(200)

    phases = [body["phase"] for attempt in play(tmp_path, incident).alarms for body in attempt.bodies]
    assert phases == ["problem", "resolved"]


def test_alarm_is_closed_although_its_senders_have_restarted(tmp_path: Path) -> None:
    async def incident(cluster: IncidentCluster) -> None:
        cluster.remove_secrets("ns1")
        cluster.cut_off = set(NODES)
        await asyncio.sleep(120)
        for name in ("ns2", "ns3"):
            await cluster.stop(name)
        for name in ("ns2", "ns3"):
            await cluster.start(name)
        cluster.cut_off = set()
        cluster.note_node_change()
        await asyncio.sleep(400)

    events = [body["event"] for attempt in play(tmp_path, incident).alarms for body in attempt.bodies]
    assert events[-1] == "quorum.restored"
