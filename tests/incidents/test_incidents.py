"""Receivers are notified of every outage and of its end.

Set ``QDNS_INCIDENTS_SEEDS`` to a range such as ``100-199`` to run other seeds, or to ``7`` to run only one.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest
from structlog.testing import capture_logs

from node.notify.settings import Receiver, Subscription, Webhook
from tests.incidents.alarm_promises import SETTLING_S, check_alarms, check_event_list
from tests.incidents.cluster import IncidentCluster, now_s
from tests.incidents.event_promises import RETRY_MAX_S, check_alerts, check_deliveries
from tests.incidents.steps import HOOK, OTHER_RECEIVERS, PROBLEMS, SERVICES, ClusterSteps, ServiceSteps
from tests.support.probe.virtual_time import run_virtually
from tests.support.seeds import read_seeds

FILTERS = (
    Subscription(("endpoint.*",)),
    Subscription(("endpoint.*", "problem.*"), services=("www.*",)),
    Subscription(("service.down", "service.up", "quorum.*")),
)
"""Outages of services also go to a receiver with one of these filters. It cannot rely on events of other kinds."""
SERVICE_SEEDS = (*range(8), 50, 70)
"""In seed 1, a host name goes down in the entry that leaves it with only drained addresses.

In 50, an endpoint is reported again in the entry that removes it. In 70, one entry ends a drain and
starts a maintenance.
"""
NODE_SEEDS = (*range(9), 57)
"""In the last one, a critical problem returns as a warning before the pager has accepted its end."""
FORMER_SETTINGS = (
    {},
    {"channel": Webhook("https://hooks.example.net/", b"former secret")},
    {"subscription": Subscription(("zone.*",))},
)
"""The nodes start with receivers that differ in one of these ways. They are changed before the first step."""

Note = Callable[[str | None], None]


async def _fail_services(cluster: IncidentCluster, random: Random, note: Note) -> None:
    services = ServiceSteps(cluster, random)
    others = ClusterSteps(cluster, random)
    for _ in range(60):
        for _ in range(random.choice((1, 2, 8))):
            note(services.take())
        chance = random.random()
        if chance < (0.06 if len(cluster.majority) == 3 else 0.25):
            await asyncio.sleep(0.02)  # a message may be on its way now
            note(await others.change_nodes())
        elif chance > 0.85:
            note(others.change_receivers(list(map("{}.".format, SERVICES))))
        elif chance > 0.8:
            note(others.change_problem())
        await asyncio.sleep(random.choice((0.1, 1, 3, 6, 15)))

    note(await others.restore_nodes())
    note(others.restore_receivers())
    note(services.repair_all())
    await _wait_for_events(cluster)


async def _wait_for_events(cluster: IncidentCluster) -> None:
    """Wait until the receivers are through with the present events, or no node tries any more."""
    end = cluster.state.events_next
    inboxes = cluster.inboxes
    began_s = now_s()
    while now_s() - began_s < 6 or any(cluster.state.receivers[name].next < end for name in inboxes):
        last_attempt_s = max([began_s, *(inbox.events[-1].at_s for inbox in inboxes.values() if inbox.events)])
        has_failures = any(cluster.state.receivers[name].failures for name in inboxes)
        if now_s() - last_attempt_s > (RETRY_MAX_S + 60 if has_failures else 10):
            return
        assert now_s() - began_s < 3600, "the nodes do not stop sending"
        await asyncio.sleep(1)


async def _fail_nodes(cluster: IncidentCluster, random: Random, note: Note) -> None:
    steps = ClusterSteps(cluster, random)
    node_share = random.choice((0.05, 0.2, 0.4))
    receiver_share = random.choice((0, 0.1, 0.2))
    for _ in range(40):
        chance = random.random()
        if chance < node_share:
            note(await steps.change_nodes())
        elif chance < node_share + receiver_share:
            note(steps.change_receivers([" ".join(key) for key in PROBLEMS]))
        else:
            note(steps.change_problem())
        await asyncio.sleep(random.choice((1, 7, 13, 19, 27, 33, 45, 170)) + random.random())

    note(await steps.restore_nodes())
    note(steps.restore_receivers())
    await asyncio.sleep(SETTLING_S + 20)
    note(steps.set_problems({}))
    await asyncio.sleep(SETTLING_S + RETRY_MAX_S + 20)


def _run(
    seed: int, folder: Path, play: Callable[[IncidentCluster, Random, Note], Awaitable[None]]
) -> IncidentCluster:
    """Play the steps of a seed, and check all promises."""
    lines = []

    async def main() -> IncidentCluster:
        def note(step: str | None) -> None:
            if step is not None:
                lines.append(f"{now_s():7.1f} s, entry {cluster.state.index}: {step}")

        receivers = [HOOK, OTHER_RECEIVERS[seed % len(OTHER_RECEIVERS)]]
        if play is _fail_services:
            receivers.append(Receiver("filtered", HOOK.channel, FILTERS[seed % len(FILTERS)]))
        former_settings = FORMER_SETTINGS[seed % len(FORMER_SETTINGS)]
        former_receivers = [replace(receiver, **former_settings) for receiver in receivers]
        cluster = IncidentCluster(former_receivers, folder, sends_events=play is _fail_services)
        random = Random(seed)
        await ClusterSteps(cluster, random).restore_nodes()
        await asyncio.sleep(1)
        cluster.set_receivers(receivers)
        await play(cluster, random, note)

        end_s = now_s()
        await asyncio.gather(*(node.stop() for node in cluster.nodes.values()))
        check_alerts(cluster)
        check_event_list(cluster)
        for inbox in cluster.inboxes.values():
            check_deliveries(cluster, inbox)
            check_alarms(cluster, inbox, end_s)
        return cluster

    try:
        with capture_logs() as log:
            cluster = run_virtually(main)
        assert not [line for line in log if line.get("exc_info")], "a node has logged an exception"
    except Exception as error:
        error.add_note("\n".join([f"Repeat it with QDNS_INCIDENTS_SEEDS={seed}. The steps were:", *lines]))
        raise
    return cluster


@pytest.mark.parametrize("seed", read_seeds("QDNS_INCIDENTS_SEEDS", SERVICE_SEEDS))
def test_outages_of_services(seed: int, tmp_path: Path) -> None:
    cluster = _run(seed, tmp_path, _fail_services)

    assert cluster.inboxes["hook"].events


@pytest.mark.parametrize("seed", read_seeds("QDNS_INCIDENTS_SEEDS", NODE_SEEDS))
def test_problems_of_nodes(seed: int, tmp_path: Path) -> None:
    cluster = _run(seed, tmp_path, _fail_nodes)

    assert cluster.inboxes["hook"].alarms
