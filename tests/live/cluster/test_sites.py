"""Three nodes in different data centres."""

from pathlib import Path

import pytest

from tests.live.faults import SPARE_TERMS
from tests.support.links import Link
from tests.support.netns import namespace_problem
from tests.support.nodes import Nodes, three_nodes
from tests.support.wait import wait_until
from tests.support.writers import Client, put_text

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]
WRITES = 50


def test_distance_and_lost_packets_change_no_votes_and_rarely_the_leader(tmp_path: Path) -> None:
    with three_nodes(tmp_path, link=Link(0.04, jitter_s=0.002, loss=0.01)) as nodes:
        wait_until(lambda: len(_events(nodes, "kind=vote.cast")) >= len(nodes.numbers), "all nodes have voted")
        start = _events(nodes)[-1]["index"]
        term = _newest_term(nodes)
        for number in nodes.numbers:
            _write(nodes, number, WRITES)
        assert {each["kind"] for each in _events(nodes, f"after={start}")} == {"zone.changed"}
        # Only the simulation, in which no process stalls, can require that there is no election at all.
        assert _newest_term(nodes) - term <= SPARE_TERMS
        leader = nodes.leader()
        nodes.kill(leader)
        for number in {*nodes.numbers} - {leader}:
            _write(nodes, number, 1)


def _events(nodes: Nodes, query: str = "") -> list[dict[str, object]]:
    found: list[dict[str, object]] = nodes.api("GET", 1, f"/v1/events?limit=1000&{query}").json()["items"]
    return found


def _newest_term(nodes: Nodes) -> int:
    return max(int(nodes.running_status(number)["term"]) for number in nodes.numbers)


def _write(nodes: Nodes, number: int, count: int) -> None:
    client = Client(nodes.lab.address(number))
    client.connect()
    for value in range(count):
        wait_until(
            lambda value=value: put_text(client, "site", f"{number} {value}") == "ok", "a write is committed"
        )
    client.close()
