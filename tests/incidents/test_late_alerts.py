"""The nodes warn of alerts that are late although each delivery succeeds, and of nothing else."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from node.notify.settings import Receiver, Subscription
from tests.incidents.cluster import IncidentCluster
from tests.incidents.steps import HOOK, ClusterSteps, fail_services
from tests.support.probe.virtual_time import run_virtually
from tests.support.state.hosts import NODES

PAGER = replace(HOOK, subscription=Subscription(("service.down",)))
Change = Callable[[IncidentCluster, int], None]


def find_late_seconds(
    folder: Path, pages: int, change: Change = lambda *_: None, receiver: Receiver = PAGER
) -> dict[str, list[int]]:
    """Cause pages that take 5 seconds each; return the seconds in which each node warns. ``change`` runs in each."""

    async def main() -> dict[str, list[int]]:
        cluster = IncidentCluster([receiver], folder, sends_events=True)
        cluster.inboxes[receiver.name].reply_s = 5
        await ClusterSteps(cluster, Random(0)).restore_nodes()
        await asyncio.sleep(60)
        fail_services(cluster, range(pages))
        late_seconds: dict[str, list[int]] = {name: [] for name in NODES}
        for second in range(300):
            change(cluster, second)
            for name, node in cluster.nodes.items():
                if node.has_late_receiver():
                    late_seconds[name].append(second)
            await asyncio.sleep(1)
        await asyncio.gather(*(node.stop() for node in cluster.nodes.values()))
        return late_seconds

    return run_virtually(main)


def test_all_nodes_warn_after_a_minute_until_the_last_page_is_sent(tmp_path: Path) -> None:
    for seconds in find_late_seconds(tmp_path, 30).values():
        assert 60 < seconds[0] < 70
        assert seconds == list(range(seconds[0], 151))


def test_pages_that_are_sent_within_a_minute_cause_no_warning(tmp_path: Path) -> None:
    assert not any(find_late_seconds(tmp_path, 12).values())


def test_busy_receiver_that_keeps_up_causes_no_warning(tmp_path: Path) -> None:
    def add_page(cluster: IncidentCluster, second: int) -> None:
        if second % 5 == 0:
            fail_services(cluster, range(100 + second, 101 + second))

    assert not any(find_late_seconds(tmp_path, 5, add_page).values())


def test_receiver_of_all_changes_is_exempt(tmp_path: Path) -> None:
    audit = replace(HOOK, subscription=Subscription(severity="info"))
    assert not any(find_late_seconds(tmp_path, 30, receiver=audit).values())


@pytest.mark.parametrize("lost_s", [10, 70])
def test_time_without_a_quorum_does_not_count(tmp_path: Path, lost_s: int) -> None:
    def lose_quorum(cluster: IncidentCluster, second: int) -> None:
        cluster.cut_off = set(NODES) if 31 <= second < 31 + lost_s else set()

    assert not any(find_late_seconds(tmp_path, 16, lose_quorum).values())


def test_minute_starts_again_after_a_failure(tmp_path: Path) -> None:
    def refuse_once(cluster: IncidentCluster, second: int) -> None:
        cluster.inboxes[PAGER.name].is_refusing = 38 <= second < 43

    assert not any(find_late_seconds(tmp_path, 16, refuse_once).values())


def test_minute_starts_again_after_a_pause(tmp_path: Path) -> None:
    """The sender loses the secret, so the next node waits for its turn."""

    def lose_secret(cluster: IncidentCluster, second: int) -> None:
        if second == 42:
            cluster.remove_secrets(cluster.state.receivers[PAGER.name].node)

    assert not any(find_late_seconds(tmp_path, 16, lose_secret).values())


def test_failure_does_not_end_the_warning(tmp_path: Path) -> None:
    def refuse_once(cluster: IncidentCluster, second: int) -> None:
        cluster.inboxes[PAGER.name].is_refusing = 98 <= second < 103

    for seconds in find_late_seconds(tmp_path, 40, refuse_once).values():
        assert set(range(70, 200)) <= set(seconds)


def test_short_loss_of_the_quorum_does_not_end_the_warning(tmp_path: Path) -> None:
    def lose_quorum(cluster: IncidentCluster, second: int) -> None:
        cluster.cut_off = set(NODES) if 98 <= second < 104 else set()

    for seconds in find_late_seconds(tmp_path, 40, lose_quorum).values():
        assert set(range(70, 200)) <= set(seconds)
