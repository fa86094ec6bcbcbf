"""A node that lost its data directory."""

import shutil
import threading
from pathlib import Path

import pytest

from tests.support.netns import namespace_problem
from tests.support.nodes import Nodes, three_nodes
from tests.support.wait import wait_until
from tests.support.write_log import PATIENCE_S, WriteLog, check
from tests.support.writers import Client, Writers, create_text

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]

WRITERS = 9
NOBODY_LEADS_S = 4.0
"""Many election timeouts, and longer than founding a cluster takes."""
REFUSED = "lost its data"


def test_wiped_node_does_not_vote(tmp_path: Path) -> None:
    """With a follower that is behind it would be a majority, and acknowledged writes would be lost."""
    with three_nodes(tmp_path) as nodes:
        wipe(nodes, WriteLog())


def wipe(nodes: Nodes, writes: WriteLog) -> None:
    """Check that a wiped node and a lagging node cannot elect a leader.

    The only node that has all writes is stopped meanwhile, and returns afterwards.
    """
    up_to_date = nodes.leader()
    wiped, behind = (number for number in nodes.numbers if number != up_to_date)
    with Writers(nodes, writes, WRITERS):
        writes.wait_acknowledged(10, *nodes.numbers)
        nodes.kill(behind)
        writes.wait_acknowledged(30, up_to_date, wiped)
        nodes.kill(up_to_date, wiped)
    data = nodes.folder / "data" / f"ns{wiped}"
    backup = data.rename(data.with_suffix(".backup"))
    nodes.start(wiped, behind)
    _check_no_leader(nodes, writes, wiped, behind)
    nodes.start(up_to_date)
    with Writers(nodes, writes, WRITERS):
        writes.wait_acknowledged(10, up_to_date, behind)
    check(nodes, writes, up_to_date, behind)
    assert nodes.running_status(wiped)["state"] != "ready"
    wait_until(lambda: all(REFUSED in nodes.log(number) for number in (up_to_date, behind)), "both refuse it")
    wait_until(lambda: f"refuses this node, which {REFUSED}" in nodes.log(wiped), "the wiped node logs why")
    nodes.kill(wiped)
    shutil.rmtree(data)
    backup.rename(data)
    nodes.start(wiped)
    with Writers(nodes, writes, WRITERS):
        writes.wait_acknowledged(10, *nodes.numbers)
    check(nodes, writes)


def _check_no_leader(nodes: Nodes, writes: WriteLog, wiped: int, behind: int) -> None:
    for number in (wiped, behind):
        wait_until(lambda n=number: nodes.status(n), f"ns{number} answers", PATIENCE_S)
    wait_until(lambda: REFUSED in nodes.log(behind), "the wiped node is refused", PATIENCE_S)
    over = threading.Event()
    timer = threading.Timer(NOBODY_LEADS_S, over.set)
    timer.start()
    while not over.wait(0.1):
        assert None is nodes.find_leader({wiped, behind})
    for number in (wiped, behind):
        name = writes.new_name()
        code = create_text(Client(nodes.lab.address(number)), name)
        writes.add(name, number, code)
        assert code in ("no_leader", "not_ready")
