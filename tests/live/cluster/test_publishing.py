"""Pushes to three name servers during faults."""

import random
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.live.cluster.publishing import AnswerWatcher, PushCluster, random_change
from tests.support.netns import namespace_problem
from tests.support.servers import Knot, Named
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
    pytest.mark.skipif(Knot.missing(), reason="knotd is not installed"),
    pytest.mark.skipif(Named.missing(), reason="named is not installed"),
]
FAULTS = ("stopped", "cut off", "leader killed", "restored", "stood still", "wrong key")


@pytest.fixture(name="cluster")
def _cluster(tmp_path: Path) -> Iterator[PushCluster]:
    cluster = PushCluster(tmp_path)
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.stop()


def test_all_push_targets_converge_after_faults(cluster: PushCluster) -> None:
    """No name was ever without records, and no older push replaced a newer one."""
    chance = random.Random(20261126)
    cluster.changes = 0
    before = {name: cluster.updates(name) for name in cluster.servers}
    with AnswerWatcher(cluster).running() as watch:
        faults = threading.Thread(target=_cause_faults, args=(cluster,))
        faults.start()
        while faults.is_alive():
            cluster.force(**random_change(chance))
        wait_until(cluster.is_synced, "every server is equal to the committed state", 120)
        wait_until(lambda: cluster.states() == {"synced"}, "every push is known to be in step", 120)
    updates = {name: cluster.updates(name) - before[name] for name in cluster.servers}
    print(f"{cluster.changes} changes, updates {updates}, {watch.answers} answers looked at")
    assert watch.empty == []
    assert watch.older == []
    assert watch.answers > 200
    assert all(count <= 2 * cluster.changes for count in updates.values())


def _cause_faults(cluster: PushCluster) -> None:
    chance = random.Random(7)
    with cluster.lab.entered():
        for kind in FAULTS:
            cluster.cause_fault(kind, chance)
