"""Every outage of a public name pages, and every page ends, whenever the leader is lost.

Set ``QDNS_INCIDENTS_SEEDS`` to a range such as ``100-199`` to run other seeds, or to ``7`` to run only one.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from itertools import count
from pathlib import Path
from random import Random

import msgspec
import pytest
from structlog.testing import capture_logs

from node.health.fail_open import FailOpen
from node.notify import incident_reporter
from node.notify.settings import Chat, Receiver, Subscription
from node.state.model.command import CastVotes, Command, HealthVote, PutZone, RequestId, SetFormat
from node.state.model.incident_types import ReportIncident
from node.state.state import Refused, Result
from node.util.faults import faults
from node.zone.name import from_text
from raft.formats import FORMAT
from tests.incidents.cluster import Inbox, IncidentCluster, now_s
from tests.incidents.event_promises import RETRY_MAX_S
from tests.incidents.page_promises import (
    check_duplicates,
    check_ends,
    check_pages,
    check_truth,
    list_outages,
    list_received,
)
from tests.incidents.steps import HOOK, ClusterSteps, TreeSteps
from tests.support.probe.virtual_time import run_virtually
from tests.support.seeds import read_seeds
from tests.support.state.hosts import COM, SETTINGS, alias, pool, unchecked
from tests.support.state.regions import APP, CUSTOMER, EU, EU_1, US, US_1

WWW = "www.example.org"
WWW_1 = "192.0.2.9"
WWW_2 = "192.0.2.10"
SERVICES = {EU_1: EU, US_1: US, WWW_1: WWW, WWW_2: WWW}
INCIDENTS = Subscription(alerts="incidents")
PAGER = Receiver("pager", Chat("pagerduty://key@token"), replace(INCIDENTS, severity="critical"))
CHAT = Receiver("chat", Chat("ntfy://chat.example.net/dns"), INCIDENTS)
CUSTOMER_HOOK = Receiver("customer", HOOK.channel, replace(INCIDENTS, services=(CUSTOMER,)))
CHOICES = (
    Subscription(),
    INCIDENTS,
    replace(INCIDENTS, services=(APP, WWW)),
    replace(INCIDENTS, services=("a*.example.org", "w*")),
)
"""The receiver "switching" has each of these in turn. All have the public services."""

SEEDS = (*range(4), 20)
"""In 20, a name recovers and fails again between two looks of the leader, after its first alert was a single event."""

Play = Callable[[IncidentCluster], Awaitable[None]]


def run(
    folder: Path, receivers: Sequence[Receiver], play: Play, *, format_: int = FORMAT, has_bug: bool = False
) -> IncidentCluster:
    async def main() -> IncidentCluster:
        cluster = IncidentCluster(receivers, folder, sends_events=True)
        cluster.state = msgspec.structs.replace(cluster.state, format=format_)
        cluster.commit(PutZone(COM, SETTINGS))
        await ClusterSteps(cluster, Random(0)).restore_nodes()
        await asyncio.sleep(2)
        await play(cluster)
        await asyncio.gather(*(node.stop() for node in cluster.nodes.values()))
        return cluster

    with capture_logs() as log:
        cluster = run_virtually(main)
    assert has_bug or not [line for line in log if line.get("exc_info")], "a node has logged an exception"
    return cluster


def check_promises(cluster: IncidentCluster) -> None:
    outages = list_outages(cluster)
    for name, inbox in cluster.inboxes.items():
        own = [outage for outage in outages if name != "customer" or outage.name == CUSTOMER]
        check_ends(inbox)
        if name == "switching":
            check_pages(cluster, inbox, [outage for outage in own if outage.has_event])
        else:
            check_pages(cluster, inbox, own)
            check_truth(inbox, own)
            check_duplicates(cluster, inbox)


def switch(cluster: IncidentCluster, *servers: str, up: bool) -> None:
    votes = tuple(HealthVote(from_text(SERVICES[server]), server, up) for server in servers)
    for node in cluster.majority:
        cluster.commit(CastVotes(node, votes, cluster.state.vote_epochs.get(node, 0)))


def define_flat_service(cluster: IncidentCluster) -> None:
    cluster.commit(pool(WWW, WWW_1))
    switch(cluster, WWW_1, up=True)


def define_regions(cluster: IncidentCluster) -> None:
    define_flat_service(cluster)
    cluster.commit(pool(EU, EU_1, pool=True))
    cluster.commit(pool(US, US_1, pool=True))
    switch(cluster, EU_1, US_1, up=True)
    cluster.commit(unchecked(APP, EU, US, mode="active-standby"))
    cluster.commit(alias(CUSTOMER, APP))


def subscribe(cluster: IncidentCluster, name: str, subscription: Subscription) -> None:
    """Change one receiver. It keeps its inbox."""
    inboxes = cluster.inboxes
    inboxes[name].receiver = replace(inboxes[name].receiver, subscription=subscription)
    cluster.set_receivers([inbox.receiver for inbox in inboxes.values()])
    cluster.inboxes = inboxes


def list_events(inbox: Inbox) -> list[tuple[str, str]]:
    return [(body["event"], body["severity"]) for body in list_received(inbox)]


async def lose_regions_in_turn(cluster: IncidentCluster) -> None:
    """An incident begins, becomes critical, falls and ends. Meanwhile another name is down for no time at all."""
    define_regions(cluster)
    for servers, is_up, wait_s in (
        ((EU_1,), False, 6),
        ((US_1,), False, 0.005),
        ((WWW_1,), False, 0),
        ((WWW_1,), True, 0.5),
        ((US_1,), True, 6),
        ((EU_1,), True, 0),
    ):
        switch(cluster, *servers, up=is_up)
        cluster.on_step()
        if wait_s:
            await asyncio.sleep(wait_s)


def test_messages_while_two_regions_fail_in_turn(tmp_path: Path) -> None:
    async def play(cluster: IncidentCluster) -> None:
        await lose_regions_in_turn(cluster)
        await asyncio.sleep(10)

    cluster = run(tmp_path, [PAGER, CUSTOMER_HOOK], play)

    assert [body["text"] for body in list_received(cluster.inboxes["customer"])] == [
        "shop.example.com: 1 server is down; visitors are still served",
        "shop.example.com is down; 2 servers are down",
        "shop.example.com: 1 server is down; visitors are served",
        "Resolved: shop.example.com was down; 2 servers were down",
    ]
    assert [body["text"] for body in list_received(cluster.inboxes["pager"])] == [
        "app.example.org and shop.example.com are down; 192.0.2.1 and 192.0.2.3 are down",
        "www.example.org is down",
        "Resolved: www.example.org was down",
        "Resolved: app.example.org and shop.example.com were down",
    ]


def test_first_page_comes_one_entry_after_the_outage_although_a_warning_waits(tmp_path: Path) -> None:
    async def play(cluster: IncidentCluster) -> None:
        define_regions(cluster)
        switch(cluster, EU_1, up=False)
        await asyncio.sleep(1)
        switch(cluster, WWW_1, up=False)
        await asyncio.sleep(0.2)

    cluster = run(tmp_path, [replace(HOOK, subscription=INCIDENTS)], play)
    last_vote = max(number for number, changed in enumerate(cluster.changes, 1) if changed.services)

    assert list_events(cluster.inboxes["hook"]) == [
        ("incident.active", "warning"),
        ("incident.active", "critical"),
    ]
    assert list_received(cluster.inboxes["hook"])[1]["index"] == last_vote + 1


@pytest.mark.parametrize("is_stopped", [False, True], ids=["cut off", "stopped"])
def test_loss_of_the_leader_at_every_step(tmp_path: Path, is_stopped: bool) -> None:
    async def play(cluster: IncidentCluster) -> None:
        steps = count()
        stops = []

        def lose_leader() -> None:
            if next(steps) == losing_step:
                leader = cluster.leader
                cluster.cut_off.add(leader)
                cluster.note_node_change()
                if is_stopped:
                    stops.append(asyncio.ensure_future(cluster.stop(leader)))

        cluster.on_step = lose_leader
        await lose_regions_in_turn(cluster)
        await asyncio.sleep(15)
        await asyncio.gather(*stops)

    for losing_step in count():
        folder = tmp_path / str(losing_step)
        folder.mkdir()
        cluster = run(folder, [PAGER, CHAT, CUSTOMER_HOOK], play)
        try:
            check_promises(cluster)
        except AssertionError as error:
            error.add_note(f"The leader was lost at step {losing_step}.")
            raise
        if not cluster.cut_off:
            break

    assert losing_step > 40


@pytest.mark.parametrize("seed", read_seeds("QDNS_INCIDENTS_SEEDS", SEEDS))
def test_random_outages_of_trees(seed: int, tmp_path: Path) -> None:
    random = Random(seed)
    lines = []

    async def play(cluster: IncidentCluster) -> None:
        def note(step: str | None) -> None:
            if step is not None:
                lines.append(f"{now_s():7.1f} s, entry {cluster.state.index}: {step}")

        trees = TreeSteps(cluster, random)
        others = ClusterSteps(cluster, random)
        for _ in range(50):
            for _ in range(random.choice((1, 2, 8))):
                note(trees.take())
            await asyncio.sleep(random.choice((0, 0.005, 0.02)))  # a report or a message may be on its way now
            chance = random.random()
            if chance < (0.1 if len(cluster.majority) == 3 else 0.3):
                note(await others.change_nodes())
            elif chance > 0.85:
                subscribe(cluster, "switching", random.choice(CHOICES))
                note(f"switch to {cluster.inboxes['switching'].receiver.subscription}")
            elif chance > 0.75:
                inbox = random.choice(list(cluster.inboxes.values()))
                inbox.is_refusing = not any(other.is_refusing for other in cluster.inboxes.values())
            await asyncio.sleep(random.choice((0, 0.1, 1.5, 3, 6, 30)))

        note(await others.restore_nodes())
        note(others.restore_receivers())
        note(trees.end_all())
        await asyncio.sleep(RETRY_MAX_S + 90)
        assert not cluster.state.incidents

    try:
        check_promises(run(tmp_path, [PAGER, CHAT, CUSTOMER_HOOK, replace(HOOK, name="switching")], play))
    except Exception as error:
        error.add_note("\n".join([f"Repeat it with QDNS_INCIDENTS_SEEDS={seed}. The steps were:", *lines]))
        raise


def test_alert_from_before_the_upgrade_gets_its_end(tmp_path: Path) -> None:
    async def play(cluster: IncidentCluster) -> None:
        define_flat_service(cluster)
        switch(cluster, WWW_1, up=False)
        await asyncio.sleep(10)
        cluster.commit(SetFormat(FORMAT))
        for is_up in (True, False, True):
            await asyncio.sleep(10)
            switch(cluster, WWW_1, up=is_up)
        await asyncio.sleep(10)

    inbox = run(tmp_path, [PAGER], play, format_=5).inboxes["pager"]

    check_ends(inbox)
    assert [event for event, _ in list_events(inbox)] == [
        "service.fail_open_started",
        "service.down",
        "service.fail_open_ended",
        "service.up",
        "incident.resolved",
        "incident.active",
        "incident.resolved",
    ]


@pytest.mark.parametrize("subscription", [Subscription(), replace(INCIDENTS, services=("other.example.org",))])
def test_page_ends_with_the_outage_after_its_receiver_has_changed(
    tmp_path: Path, subscription: Subscription
) -> None:
    async def play(cluster: IncidentCluster) -> None:
        define_flat_service(cluster)
        switch(cluster, WWW_1, up=False)
        await asyncio.sleep(10)
        subscribe(cluster, "hook", subscription)
        await asyncio.sleep(100)
        assert list_events(cluster.inboxes["hook"]) == [("incident.active", "critical")]
        switch(cluster, WWW_1, up=True)
        await asyncio.sleep(10)

    cluster = run(tmp_path, [replace(HOOK, subscription=replace(INCIDENTS, services=(WWW,)))], play)

    assert list_events(cluster.inboxes["hook"])[1:] == [("incident.resolved", "critical")]


def test_receiver_that_the_leader_cannot_read_keeps_its_incidents(tmp_path: Path) -> None:
    async def play(cluster: IncidentCluster) -> None:
        cluster.remove_secrets(cluster.leader)
        await lose_regions_in_turn(cluster)
        await asyncio.sleep(90)

    check_promises(run(tmp_path, [CUSTOMER_HOOK], play))


def test_receiver_that_no_leader_has_read_gets_events(tmp_path: Path) -> None:
    async def play(cluster: IncidentCluster) -> None:
        cluster.remove_secrets(cluster.leader)
        cluster.set_receivers([PAGER])
        await asyncio.sleep(60)
        define_flat_service(cluster)
        switch(cluster, WWW_1, up=False)
        await asyncio.sleep(60)

    assert ("service.down", "critical") in list_events(run(tmp_path, [], play).inboxes["pager"])


def test_bug_raises_a_critical_alarm_and_brings_back_events(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def list_errors() -> list[str]:
        return [fault.severity for fault in faults.present() if fault.code == "internal_error"]

    async def play(cluster: IncidentCluster) -> None:
        define_regions(cluster)
        with monkeypatch.context() as patch:
            patch.setattr(incident_reporter, "find_changes", lambda *_, **__: 1 // 0)
            switch(cluster, EU_1, up=False)
            await asyncio.sleep(0.2)
            assert list_errors() == ["critical"]
            switch(cluster, WWW_1, up=False)
            await asyncio.sleep(10)
        switch(cluster, EU_1, WWW_1, up=True)
        await asyncio.sleep(20)

    cluster = run(tmp_path, [PAGER], play, has_bug=True)

    assert ("service.down", "critical") in list_events(cluster.inboxes["pager"])
    check_ends(cluster.inboxes["pager"])
    assert cluster.state.receivers["pager"].periods[-1].choice.has_incidents


def test_filter_that_the_leader_cannot_read_gets_events_of_its_new_names(tmp_path: Path) -> None:
    async def play(cluster: IncidentCluster) -> None:
        cluster.remove_secrets(cluster.leader)
        subscribe(cluster, "customer", replace(INCIDENTS, services=(CUSTOMER, WWW)))
        define_flat_service(cluster)
        for is_up in (False, True):
            switch(cluster, WWW_1, up=is_up)
            await asyncio.sleep(60)

    inbox = run(tmp_path, [CUSTOMER_HOOK], play).inboxes["customer"]

    assert ("service.down", "critical") in list_events(inbox)
    check_ends(inbox)


def test_event_of_a_new_name_gets_its_end_after_the_filter_is_changed_back(tmp_path: Path) -> None:
    async def play(cluster: IncidentCluster) -> None:
        define_flat_service(cluster)
        subscribe(cluster, "customer", Subscription(services=(WWW,)))
        switch(cluster, WWW_1, up=False)  # before the leader has stored the new filter
        await asyncio.sleep(10)
        subscribe(cluster, "customer", CUSTOMER_HOOK.subscription)
        await asyncio.sleep(10)
        switch(cluster, WWW_1, up=True)
        await asyncio.sleep(10)

    inbox = run(tmp_path, [CUSTOMER_HOOK], play).inboxes["customer"]

    assert ("service.down", "critical") in list_events(inbox)
    check_ends(inbox)


def test_outage_that_gets_worse_after_a_minute_pages_again(tmp_path: Path) -> None:
    async def play(cluster: IncidentCluster) -> None:
        cluster.commit(pool(WWW, WWW_1, WWW_2, fail_open=FailOpen(2, "endpoints")))
        switch(cluster, WWW_1, WWW_2, up=True)
        switch(cluster, WWW_1, up=False)
        await asyncio.sleep(100)
        switch(cluster, WWW_2, up=False)
        await asyncio.sleep(0.2)

    bodies = list_received(run(tmp_path, [PAGER], play).inboxes["pager"])

    assert [body["data"].get("escalated_from") for body in bodies] == [None, "partial"]
    assert bodies[1]["text"].startswith(f"{WWW} is down")


def test_names_that_get_worse_one_by_one_page_once_a_minute(tmp_path: Path) -> None:
    names = [f"www{number}.example.org" for number in range(6)]

    async def play(cluster: IncidentCluster) -> None:
        def fail(name: str, server: str) -> None:
            for node in cluster.majority:
                vote = HealthVote(from_text(name), server, up=False)
                cluster.commit(CastVotes(node, (vote,), cluster.state.vote_epochs.get(node, 0)))

        for name in names:
            cluster.commit(pool(name, WWW_1, WWW_2, fail_open=FailOpen(2, "endpoints")))
            fail(name, WWW_1)
        for name, wait_s in zip(names, (100, 1, 1, 1, 1, 100), strict=True):
            await asyncio.sleep(wait_s)
            fail(name, WWW_2)
        await asyncio.sleep(10)

    bodies = list_received(run(tmp_path, [PAGER], play).inboxes["pager"])

    assert sum("escalated_from" in body["data"] for body in bodies) == 2


def test_failure_costs_no_entry_until_a_receiver_wants_incidents(tmp_path: Path) -> None:
    async def play(cluster: IncidentCluster) -> None:
        define_regions(cluster)
        cluster.commit(pool(WWW, WWW_1, WWW_2))
        progress = cluster.state.incident_progress
        switch(cluster, WWW_1, up=False)
        await asyncio.sleep(10)
        assert cluster.state.incident_progress == progress

        subscribe(cluster, "hook", INCIDENTS)
        await asyncio.sleep(10)
        switch(cluster, WWW_2, up=False)
        await asyncio.sleep(10)
        switch(cluster, WWW_1, WWW_2, up=True)
        await asyncio.sleep(10)

    inbox = run(tmp_path, [HOOK], play).inboxes["hook"]

    assert list_events(inbox)[:2] == [("endpoint.down", "warning"), ("incident.active", "critical")]
    check_ends(inbox)


def test_report_that_the_log_refuses_brings_back_events(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: IncidentCluster) -> None:
        commit = cluster.commit

        def refuse_changes(command: Command, request_id: RequestId | None = None) -> Result:
            if isinstance(command, ReportIncident) and command.changes:
                return Refused(cluster.state.index, "failed", "it takes too long")
            return commit(command, request_id)

        define_regions(cluster)
        with monkeypatch.context() as patch:
            patch.setattr(cluster, "commit", refuse_changes)
            switch(cluster, EU_1, up=False)
            await asyncio.sleep(7)
            switch(cluster, WWW_1, up=False)
            await asyncio.sleep(10)
        await asyncio.sleep(10)

    assert ("service.down", "critical") in list_events(
        run(tmp_path, [PAGER], play, has_bug=True).inboxes["pager"]
    )
