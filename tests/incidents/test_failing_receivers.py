"""The messages about failed deliveries come to an end, although they can fail, too."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from node.monitoring.delivery_problems import find_receiver_problems
from node.notify import alarms
from node.notify.settings import ReceiverStatus
from node.state.model.command_types import ReportNotification
from node.util.faults import Faults
from tests.incidents.cluster import NODE_NAME, Attempt, IncidentCluster
from tests.incidents.steps import HOOK, OTHER_RECEIVERS, ClusterSteps
from tests.support.probe.virtual_time import run_virtually
from tests.support.state.hosts import NODES

RECEIVERS = (HOOK, replace(HOOK, name="ops"), *OTHER_RECEIVERS)
Cause = Callable[[IncidentCluster], None]
Play = Callable[[Cause, int], list[Attempt]]


@pytest.fixture(name="play")
def _play(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Play:
    """Return a function that causes an incident, and returns the messages of some seconds.

    As in a real cluster, each node has its own faults, and all nodes see them as problems.
    """
    faults = {name: Faults() for name in NODES}

    class OwnFaults:
        def __getattr__(self, name: str) -> object:
            return getattr(faults[NODE_NAME.get()], name)

    monkeypatch.setattr(alarms, "faults", OwnFaults())

    def find_failing(cluster: IncidentCluster) -> dict[tuple[str, str], str]:
        statuses = [ReceiverStatus(name, "", "", row) for name, row in cluster.state.receivers.items()]
        problems = [fault for of_node in faults.values() for fault in of_node.present()]
        problems += find_receiver_problems(SimpleNamespace(receivers=lambda: statuses))
        return {(row.code, row.subject): row.severity for row in problems if row.severity != "note"}

    async def run(cause: Cause, seconds: int) -> list[Attempt]:
        cluster = IncidentCluster(RECEIVERS, tmp_path, sends_events=True)
        await ClusterSteps(cluster, Random(0)).restore_nodes()
        await asyncio.sleep(60)
        cause(cluster)
        problems = cluster.problems
        for second in range(seconds):
            cluster.problems = find_failing(cluster) | (problems if second < 120 else {})
            await asyncio.sleep(1)
        await asyncio.gather(*(node.stop() for node in cluster.nodes.values()))
        attempts = [attempt for inbox in cluster.inboxes.values() for attempt in inbox.events + inbox.alarms]
        return sorted(attempts, key=lambda attempt: attempt.at_s)

    return lambda cause, seconds: run_virtually(lambda: run(cause, seconds))


def cause_event(cluster: IncidentCluster) -> None:
    cluster.commit(ReportNotification("former", "ns1", "started", 0, ""))
    cluster.commit(ReportNotification("former", "ns1", "failed", cluster.state.events_next, "HTTP 503"))
    cluster.commit(ReportNotification("former", "ns1", "delivered", cluster.state.events_next, ""))


def cause_alarm(cluster: IncidentCluster) -> None:
    cluster.problems = {("answers_slow", "ns2"): "warning"}


@pytest.mark.parametrize("cause", [cause_event, cause_alarm])
@pytest.mark.parametrize("node", NODES)
def test_messages_end_if_one_node_reaches_no_receiver(play: Play, node: str, cause: Cause) -> None:
    def begin(cluster: IncidentCluster) -> None:
        cluster.firewalled = node
        cause(cluster)

    attempts = play(begin, 900)
    assert "accepted" in [attempt.outcome for attempt in attempts]
    assert attempts[-1].at_s - attempts[0].at_s < 400


def test_every_receiver_failing_gets_its_end(play: Play) -> None:
    def begin(cluster: IncidentCluster) -> None:
        cluster.firewalled = cluster.leader
        cause_alarm(cluster)

    bodies = [body for attempt in play(begin, 900) if attempt.outcome == "accepted" for body in attempt.bodies]
    last_phases = {body["subject"]: body["phase"] for body in bodies}
    assert "receiver_failing ops" in last_phases
    assert set(last_phases.values()) == {"resolved"}


def test_others_hear_once_of_two_dead_receivers(play: Play) -> None:
    def begin(cluster: IncidentCluster) -> None:
        cluster.inboxes["ops"].is_refusing = True
        cluster.inboxes["mail"].is_refusing = True
        cause_event(cluster)

    accepted = [attempt for attempt in play(begin, 4000) if attempt.outcome == "accepted"]
    subjects = {body["subject"] for attempt in accepted for body in attempt.bodies}
    assert {"receiver_failing ops", "receiver_failing mail"} <= subjects
    assert accepted[-1].at_s - accepted[0].at_s < 120
