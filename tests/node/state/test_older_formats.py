"""Log entries whose effect is wrong in a released format.

Nodes of two versions would disagree if one of them corrected it. So a correction needs a new format, and the old one
keeps its effect: see docs/development/formats.md.
"""

import pytest
from msgspec.structs import replace

from node.health.check import Check
from node.state.apply.health_evaluation import owned_values
from node.state.apply.push_targets import TARGET
from node.state.model.command import PutService
from node.state.model.command_types import Target, WithdrawnVote, WithdrawVotes
from node.state.state import Delivery
from node.zone.name import from_text
from tests.support.state.hosts import HostCluster, pool, record, unchecked

WWW = "www.example.org"
FRA = "fra.example.org"


def make_cluster(format_: int) -> HostCluster:
    cluster = HostCluster()
    cluster.state = replace(cluster.state, format=format_)
    return cluster


@pytest.mark.parametrize(("format_", "remembered"), [(3, 64), (4, 99)])
def test_push_targets_learn_of_the_addresses_that_one_change_removes(format_: int, remembered: int) -> None:
    cluster = make_cluster(format_)
    addresses = [f"192.0.2.{number}" for number in range(1, 101)]
    cluster.do(TARGET.put(Target("bind", "rfc2136")))
    cluster.do(pool(WWW, *addresses))
    cluster.do(pool(WWW, addresses[0]))
    retired = set(owned_values(cluster.state.services[from_text(WWW)])) - {addresses[0]}
    removed = cluster.state.deliveries.get("bind", Delivery()).removed_records
    assert len(retired) + len(removed) == remembered


@pytest.mark.parametrize("format_", [3, 4])
def test_push_targets_learn_of_all_addresses_that_a_host_name_loses(format_: int) -> None:
    cluster = make_cluster(format_)
    addresses = [f"192.0.2.{number}" for number in range(1, 101)]
    cluster.do(TARGET.put(Target("bind", "rfc2136")))
    cluster.do(record(FRA, "A", *addresses))
    cluster.do(unchecked(WWW, FRA))
    cluster.do(record(FRA, "A", addresses[0]))
    retired = set(owned_values(cluster.state.services[from_text(WWW)])) - {addresses[0]}
    removed = cluster.state.deliveries.get("bind", Delivery()).removed_records
    assert len(retired) + len(removed) >= 99


def test_replaced_ipv6_address_leaves_beside_a_dead_host_name_that_is_probed() -> None:
    """Without heartbeats, an address that the nodes cannot check does not take the verdict of its name."""
    cluster = make_cluster(4)
    cluster.do(record(FRA, "A", "192.0.2.2"))
    cluster.do(record(FRA, "AAAA", "2001:db8::2"))
    cluster.do(pool(WWW, "192.0.2.1", "2001:db8::1", FRA))
    cluster.do(WithdrawVotes("ns1", (WithdrawnVote(from_text(WWW), "2001:db8::2", "no route"),)))
    cluster.vote(WWW, "192.0.2.1", up=True)
    cluster.vote(WWW, "192.0.2.2", up=False)
    cluster.do(pool(WWW, "192.0.2.3", FRA))
    cluster.vote(WWW, "192.0.2.3", up=True)
    assert cluster.answer(WWW) == "192.0.2.3"


@pytest.mark.parametrize(("format_", "answer"), [(3, "192.0.2.4"), (4, "192.0.2.1")])
def test_new_address_of_a_dead_host_name_during_the_wait_for_a_heartbeat(format_: int, answer: str) -> None:
    cluster = make_cluster(format_)
    heartbeats = Check("push", 0, lease_s=20)
    cluster.do(record(FRA, "A", "192.0.2.2"))
    cluster.do(pool(WWW, "192.0.2.1", FRA, check=heartbeats))
    cluster.vote(WWW, "192.0.2.1", up=True)
    cluster.vote(WWW, FRA, up=True)
    cluster.vote(WWW, FRA, up=False)
    cluster.do(pool(WWW, "192.0.2.4", FRA, check=heartbeats))
    assert cluster.answer(WWW) == "192.0.2.1"

    cluster.do(record(FRA, "A", "192.0.2.3"))
    assert cluster.answer(WWW) == answer
    cluster.vote(WWW, "192.0.2.4", up=True)
    assert cluster.answer(WWW) == "192.0.2.4"


@pytest.mark.parametrize("format_", [3, 4])
def test_pushed_service_that_moves_into_a_zone_ignores_the_records_at_its_name(format_: int) -> None:
    cluster = make_cluster(format_)
    name = "www.sub.example.org"
    in_our_zone = unchecked(name, "192.0.2.1")
    cluster.do(record("sub.example.org", "NS", "ns.example.net."))
    cluster.do(PutService(replace(in_our_zone.service, zone=from_text("sub.example.org"))))
    cluster.do(record("sub.example.org", "NS"))
    cluster.do(record(name, "CNAME", "shop.example.net."))
    cluster.do(in_our_zone)
    assert cluster.answer(name) == "192.0.2.1 shop.example.net"
