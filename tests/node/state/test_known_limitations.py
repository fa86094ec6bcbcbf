"""Log entries whose effect is wrong, as docs/limitations.md says, but is that of the releases with format 3.

Nodes of two versions would disagree if one of them corrected it. So a correction needs a new format, and these tests
then stay for the old one: see docs/development/formats.md.
"""

import pytest
from msgspec.structs import replace

from node.health.check import Check
from node.state.apply.health_evaluation import owned_values
from node.state.apply.push_targets import TARGET
from node.state.model.command import PutService
from node.state.model.command_types import Target
from node.state.state import Delivery
from node.zone.name import from_text
from tests.support.state.hosts import HostCluster, pool, record, unchecked

WWW = "www.example.org"
FRA = "fra.example.org"


@pytest.fixture(name="cluster")
def _cluster() -> HostCluster:
    cluster = HostCluster()
    cluster.state = replace(cluster.state, format=3)
    return cluster


def test_push_targets_learn_of_only_64_addresses_that_one_change_removes(cluster: HostCluster) -> None:
    addresses = [f"192.0.2.{number}" for number in range(1, 101)]
    cluster.do(TARGET.put(Target("bind", "rfc2136")))
    cluster.do(pool(WWW, *addresses))
    cluster.do(pool(WWW, addresses[0]))
    assert len(owned_values(cluster.state.services[from_text(WWW)])) == 1 + 64
    assert not cluster.state.deliveries.get("bind", Delivery()).removed_records


def test_new_address_of_a_dead_host_name_ends_the_wait_for_a_heartbeat(cluster: HostCluster) -> None:
    heartbeats = Check("push", 0, lease_s=20)
    cluster.do(record(FRA, "A", "192.0.2.2"))
    cluster.do(pool(WWW, "192.0.2.1", FRA, check=heartbeats))
    cluster.vote(WWW, "192.0.2.1", up=True)
    cluster.vote(WWW, FRA, up=True)
    cluster.vote(WWW, FRA, up=False)
    cluster.do(pool(WWW, "192.0.2.4", FRA, check=heartbeats))
    assert cluster.answer(WWW) == "192.0.2.1"

    cluster.do(record(FRA, "A", "192.0.2.3"))
    assert cluster.answer(WWW) == "192.0.2.4"


def test_pushed_service_that_moves_into_a_zone_ignores_the_records_at_its_name(cluster: HostCluster) -> None:
    name = "www.sub.example.org"
    in_our_zone = unchecked(name, "192.0.2.1")
    cluster.do(record("sub.example.org", "NS", "ns.example.net."))
    cluster.do(PutService(replace(in_our_zone.service, zone=from_text("sub.example.org"))))
    cluster.do(record("sub.example.org", "NS"))
    cluster.do(record(name, "CNAME", "shop.example.net."))
    cluster.do(in_our_zone)
    assert cluster.answer(name) == "192.0.2.1 shop.example.net"
