"""Real nodes with wrong clocks, and a validator with the right one."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.live.dnssec.validators import delv, missing, write_anchor
from tests.live.loaded_cluster import Clocks
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import DNS_PORT, ENDPOINT, Nodes, encryption_table, three_nodes
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.xdist_group("dnssec"),
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
    pytest.mark.skipif(bool(missing()), reason=f"not installed: {', '.join(missing())}"),
]

ZONE = "example.org"
AHEAD_S = 3 * 3_600
YEAR_S = 365 * 86_400


@dataclass
class SignedCluster:
    """Nodes with one signed zone, and their clocks."""

    nodes: Nodes
    clocks: Clocks
    anchor: Path

    def sign(self, number: int) -> None:
        signed = self.nodes.api("PUT", number, f"/v1/zones/{ZONE}/dnssec", json={})
        assert signed.status_code == 200, signed.text
        write_anchor(
            self.anchor, ZONE, self.nodes.api("GET", number, f"/v1/zones/{ZONE}/dnssec").json()["ds"][0]
        )

    def write(self, number: int, label: str) -> None:
        path = f"/v1/zones/{ZONE}/rrsets/{label}.{ZONE}./A"
        put = self.nodes.api("PUT", number, path, json={"rdatas": ["192.0.2.9"]})
        assert put.status_code in (200, 201), put.text

    def validates(self, number: int) -> bool:
        """Return whether BIND's validator accepts a service, a record and a negative response of a node."""
        return all(
            "fully validated" in delv(Lab.address(number), DNS_PORT, self.anchor, ZONE, f"{label}.{ZONE}", "A")
            for label in ("www", "ns1", "missing")
        )

    def problems(self, number: int) -> dict[str, str]:
        """Return the texts of the problems by code."""
        return {
            row["code"]: row["text"] for row in self.nodes.api("GET", number, "/v1/status").json()["problems"]
        }


@pytest.fixture(name="cluster")
def _cluster(tmp_path: Path) -> Iterator[SignedCluster]:
    clocks = Clocks(tmp_path)
    with three_nodes(tmp_path, around=clocks.command_prefix, more=encryption_table(tmp_path)) as nodes:
        yield SignedCluster(nodes, clocks, tmp_path / "anchor")


@pytest.fixture(name="single")
def _single(tmp_path: Path) -> Iterator[SignedCluster]:
    """One node that is not started yet."""
    tmp_path.chmod(0o755)
    lab = Lab(1)
    clocks = Clocks(tmp_path)
    nodes = Nodes(
        lab, tmp_path / "cluster", [ENDPOINT], {}, around=clocks.command_prefix, more=encryption_table(tmp_path)
    )
    try:
        lab.start()
        with lab.entered():
            yield SignedCluster(nodes, clocks, tmp_path / "anchor")
    finally:
        nodes.stop()
        lab.stop()


def test_one_wrong_clock_does_no_harm(cluster: SignedCluster) -> None:
    nodes = cluster.nodes
    leader = nodes.leader()
    other, third = (number for number in nodes.numbers if number != leader)
    cluster.clocks.move(leader, AHEAD_S)
    cluster.sign(leader)
    assert cluster.validates(leader)
    report = f"the clock of ns{leader} is 10"
    for number in nodes.numbers:
        wait_until(
            lambda n=number: cluster.problems(n).get("clock_off", "").startswith(report),
            "the wrong clock is reported",
        )

    nodes.kill(leader)
    nodes.start(leader)
    nodes.wait_ready()  # it is not refused

    nodes.kill(third)
    nodes.leader({leader, other})
    for number in (leader, other):
        wait_until(lambda n=number: "clocks_disagree" in cluster.problems(n), "the dispute is reported")
    cluster.write(leader, "ns1")
    assert cluster.validates(leader)

    def is_roll_refused() -> bool:
        rolled = nodes.api("POST", leader, f"/v1/zones/{ZONE}/dnssec/roll", json={})
        if rolled.status_code == 503:  # the two nodes have no quorum while one of them stalls
            return False
        assert rolled.status_code == 409
        assert "no majority of the voters agrees on the time" in rolled.text
        return True

    wait_until(is_roll_refused, "the rollover is refused because of the clocks")

    cluster.clocks.move(leader, 0)
    wait_until(
        lambda: not {"clock_off", "clocks_disagree"} & cluster.problems(other).keys(), "the clocks agree"
    )


def test_a_zone_recovers_after_all_clocks_were_wrong(cluster: SignedCluster) -> None:
    cluster.sign(1)
    for number in cluster.nodes.numbers:
        cluster.clocks.move(number, YEAR_S)
    wait_until(lambda: not cluster.validates(1), "the zone is signed at the wrong time")
    for number in cluster.nodes.numbers:
        cluster.clocks.move(number, 0)
    for number in cluster.nodes.numbers:
        wait_until(lambda n=number: cluster.validates(n), "the signatures are replaced")
    wait_until(lambda: "signatures_ahead" not in cluster.problems(1), "the status says so")


def test_a_single_node_recovers_after_a_start_with_a_wrong_clock(single: SignedCluster) -> None:
    single.clocks.move(1, AHEAD_S)
    single.nodes.start()
    single.nodes.wait_ready()
    single.sign(1)
    assert not single.validates(1)
    single.nodes.kill()
    single.clocks.move(1, 0)
    single.nodes.start()
    single.nodes.wait_ready()
    wait_until(lambda: single.validates(1), "the signatures are replaced")
    wait_until(lambda: "clock_went_back" in single.problems(1), "the status says so")
