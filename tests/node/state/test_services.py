"""Services and health votes."""

import sys
from types import FrameType

import msgspec
import pytest

from node.dns.explain import explain
from node.health.service import Endpoint, HostName
from node.state.apply.push_targets import TARGET
from node.state.model.command import (
    CastVotes,
    ChangeZone,
    ClearVotes,
    DeleteEndpoint,
    DeleteService,
    DeleteZone,
    FirstHealth,
    HealthVote,
    Member,
    PutEndpoint,
    PutService,
    PutZone,
    Seed,
)
from node.state.model.command_types import DeleteRRset, Prerequisite, PutRRset, Target
from node.state.state import Accepted, Refused
from node.zone.name import Name, from_text
from node.zone.rrset import AAAA, A, make_rrset
from tests.support.state.hosts import LB, ORG, HostCluster, pool
from tests.support.state.machine import SETTINGS, WWW, ZONE, MemoryCluster, seeded, service

IP1, IP2, IP3 = (bytes((192, 0, 2, each)) for each in (1, 2, 3))


def cast(node: str, address: str, up: bool, epoch: int = 0) -> CastVotes:
    return CastVotes(node, (HealthVote(WWW, address, up, 3, "HTTP 503"),), epoch)


def test_unknown_endpoints_are_published(cluster: MemoryCluster) -> None:
    assert cluster.addresses() == (IP1, IP2, IP3)


def test_majority_withdraws_and_publishes(cluster: MemoryCluster) -> None:
    cluster.do(cast("ns1", "192.0.2.1", up=False))
    assert cluster.addresses() == (IP1, IP2, IP3)
    cluster.do(cast("ns2", "192.0.2.1", up=False))
    assert cluster.addresses() == (IP2, IP3)
    cluster.do(cast("ns1", "192.0.2.1", up=True))
    assert cluster.addresses() == (IP2, IP3)
    applied = cluster.do(cast("ns3", "192.0.2.1", up=True))
    assert cluster.addresses() == (IP1, IP2, IP3)
    kinds = ["vote.cast", "verdict.changed", "service.records_changed", "zone.changed"]
    assert [event.kind for event in applied.changed.events] == kinds


def test_same_vote_changes_nothing(cluster: MemoryCluster) -> None:
    cluster.do(cast("ns1", "192.0.2.1", up=False))
    before = cluster.state
    assert cluster.do(cast("ns1", "192.0.2.1", up=False)).result == Accepted(3, False)
    assert before.services is cluster.state.services


def test_cleared_votes_do_not_count(cluster: MemoryCluster) -> None:
    cluster.do(cast("ns1", "192.0.2.1", up=False))
    cluster.do(ClearVotes("ns1"))
    cluster.do(cast("ns2", "192.0.2.1", up=False))
    assert cluster.addresses() == (IP1, IP2, IP3)


def test_vote_of_old_epoch_is_refused(cluster: MemoryCluster) -> None:
    cluster.do(cast("ns1", "192.0.2.1", up=True))
    cluster.do(ClearVotes("ns1"))
    late = cluster.do(cast("ns1", "192.0.2.1", up=False)).result
    assert isinstance(late, Refused)
    assert late.code == "precondition"
    assert isinstance(cluster.do(cast("ns1", "192.0.2.1", up=False, epoch=1)).result, Accepted)


def test_clear_votes_without_votes(cluster: MemoryCluster) -> None:
    assert cluster.do(ClearVotes("ns2")).result == Accepted(2, False)


def test_fail_open_begins_when_no_endpoint_is_up(cluster: MemoryCluster) -> None:
    for address in ("192.0.2.1", "192.0.2.2"):
        cluster.do(cast("ns1", address, up=False))
        cluster.do(cast("ns2", address, up=False))
    assert cluster.addresses() == (IP3,)
    for node in ("ns1", "ns2"):
        cluster.do(cast(node, "192.0.2.3", up=False))
    assert cluster.addresses() == (IP1, IP2, IP3)
    assert cluster.state.services[WWW].fail_open
    for node in ("ns1", "ns2"):
        cluster.do(cast(node, "192.0.2.2", up=True))
    assert cluster.addresses() == (IP2,)


def test_no_fail_open_with_half_down(cluster: MemoryCluster) -> None:
    cluster.do(PutService(service("192.0.2.1", "192.0.2.2")))
    for node in ("ns1", "ns3"):
        cluster.do(cast(node, "192.0.2.1", up=False))
    assert cluster.addresses() == (IP2,)


def test_non_member_cannot_vote(cluster: MemoryCluster) -> None:
    assert isinstance(cluster.do(cast("ns9", "192.0.2.1", up=False)).result, Refused)
    assert cluster.do(cast("ns1", "192.0.2.77", up=False)).result == Accepted(3, False)


def test_only_probe_from_nodes_vote(cluster: MemoryCluster) -> None:
    local = msgspec.structs.replace(
        service("192.0.2.1", "192.0.2.2"),
        endpoints=(Endpoint("192.0.2.1", probe_from=("ns2",)), Endpoint("192.0.2.2")),
    )
    cluster.do(PutService(local))
    cluster.do(cast("ns1", "192.0.2.1", up=False))
    assert cluster.addresses() == (IP1, IP2)
    cluster.do(cast("ns2", "192.0.2.1", up=False))
    assert cluster.addresses() == (IP2,)


def test_active_standby(cluster: MemoryCluster) -> None:
    endpoints = (Endpoint("192.0.2.1"), Endpoint("192.0.2.2", priority=2))
    cluster.do(PutService(msgspec.structs.replace(service(), endpoints=endpoints, mode="active-standby")))
    assert cluster.addresses() == (IP1,)
    for node in ("ns1", "ns2"):
        cluster.do(cast(node, "192.0.2.1", up=False))
    assert cluster.addresses() == (IP2,)


def test_ipv6_endpoints_have_aaaa_records(cluster: MemoryCluster) -> None:
    cluster.do(PutService(service("192.0.2.1", "2001:db8::1")))
    assert cluster.addresses(AAAA) == (bytes.fromhex("20010db8000000000000000000000001"),)
    cluster.do(DeleteEndpoint(WWW, "2001:db8::1"))
    assert cluster.addresses(AAAA) == ()
    assert cluster.addresses(A) == (IP1,)


def test_new_endpoint_keeps_votes_of_others(cluster: MemoryCluster) -> None:
    cluster.do(cast("ns1", "192.0.2.1", up=False))
    cluster.do(cast("ns2", "192.0.2.1", up=False))
    cluster.do(PutEndpoint(WWW, Endpoint("192.0.2.4")))
    assert cluster.addresses() == (IP2, IP3, bytes((192, 0, 2, 4)))


def test_deleted_service_removes_records(cluster: MemoryCluster) -> None:
    cluster.do(DeleteService(WWW))
    assert cluster.state.zones[ZONE].node(WWW) is None


def test_service_without_zone(new_cluster: type[MemoryCluster]) -> None:
    """Its records appear when the zone is created."""
    cluster = new_cluster()
    cluster.do(Seed((Member("ns1"),), (), (service("192.0.2.1"),)))
    assert cluster.state.services[WWW].published == ("192.0.2.1",)
    cluster.do(PutZone(ZONE, SETTINGS))
    assert cluster.addresses() == (IP1,)


def test_seed_is_atomic(new_cluster: type[MemoryCluster]) -> None:
    cluster = new_cluster()
    bad = service("192.0.2.1", fqdn=from_text("www.example.net"))
    assert isinstance(cluster.do(Seed((Member("ns1"),), (PutZone(ZONE, SETTINGS),), (bad,))).result, Refused)
    assert not cluster.state.seeded
    assert not cluster.state.zones
    cluster.do(Seed((Member("ns1"),)))
    assert cluster.do(Seed((Member("ns2"),))).result == Accepted(3, False)
    assert cluster.state.members == (Member("ns1"),)


def test_node_removed_from_probe_from_loses_votes(cluster: MemoryCluster) -> None:
    one = service("192.0.2.1", "192.0.2.2", "192.0.2.3")
    cluster.do(cast("ns1", "192.0.2.1", up=False))
    narrow = (Endpoint("192.0.2.1", probe_from=("ns2", "ns3")), *one.endpoints[1:])
    cluster.do(PutService(msgspec.structs.replace(one, endpoints=narrow)))
    cluster.do(PutService(one))
    cluster.do(cast("ns2", "192.0.2.1", up=False))
    assert cluster.addresses() == (IP1, IP2, IP3)


def test_unknown_node_in_probe_from_is_refused(cluster: MemoryCluster) -> None:
    endpoints = (Endpoint("192.0.2.1", probe_from=("ns1", "n2")),)
    result = cluster.do(PutService(msgspec.structs.replace(service(), endpoints=endpoints))).result
    assert isinstance(result, Refused)
    assert "n2 in probe_from is not a node" in result.detail


def test_ipv4_mapped_address_is_refused(cluster: MemoryCluster) -> None:
    """Python versions write it differently, so replicas would differ."""
    for address in ("::ffff:c000:201", "::ffff:192.0.2.1"):
        result = cluster.do(PutService(service(address))).result
        assert isinstance(result, Refused)
        assert "write 192.0.2.1" in result.detail


def count_calls_of_vote(endpoint_count: int) -> int:
    """Return the number of function calls for one vote on a service of this size."""
    cluster = seeded()
    addresses = [f"10.0.0.{number}" for number in range(endpoint_count)]
    cluster.do(DeleteService(WWW))
    cluster.do(PutService(service(*addresses)))
    # The first vote of a process also fills caches, which would count as its cost.
    cluster.do(cast("ns1", addresses[1], up=False))
    calls = 0

    def count(_frame: FrameType, event: str, _argument: object) -> None:
        nonlocal calls
        calls += event == "call"

    sys.setprofile(count)
    try:
        result = cluster.do(cast("ns1", addresses[0], up=False)).result
    finally:
        sys.setprofile(None)
    assert isinstance(result, Accepted)
    assert result.changed
    return calls


def test_cost_of_vote_is_linear() -> None:
    """Eight times the endpoints cost at most eight times the calls, because a part of the cost is fixed."""
    assert count_calls_of_vote(256) <= 8 * count_calls_of_vote(32)


@pytest.mark.parametrize("bad", [b"", b"\x05ab", b"\x03WWW\x00", b"\x00\x00", b"\xff" * 300])
def test_invalid_names_are_refused(cluster: MemoryCluster, bad: bytes) -> None:
    name = Name(bad)
    settings = msgspec.structs.replace(SETTINGS, contact=name)
    commands = (
        PutZone(name, SETTINGS),
        PutZone(from_text("example.net"), settings),
        PutZone(from_text("example.net"), SETTINGS, (make_rrset(name, A, 5, [IP1]),)),
        DeleteZone(name),
        ChangeZone(name, ()),
        ChangeZone(ZONE, (PutRRset(make_rrset(name, A, 5, [IP1])),)),
        ChangeZone(ZONE, (DeleteRRset(name, A),)),
        ChangeZone(ZONE, (), (Prerequisite("name-exists", name),)),
        ChangeZone(from_text("example.net"), (), create=settings),
        PutService(service("192.0.2.1", fqdn=name)),
        PutService(msgspec.structs.replace(service("192.0.2.1", fqdn=name), zone=name)),
        DeleteService(name),
        PutEndpoint(name, Endpoint("192.0.2.1")),
        DeleteEndpoint(name, "192.0.2.1"),
        CastVotes("ns1", (HealthVote(name, "192.0.2.1", True),)),
        TARGET.put(Target("t", "rfc2136", zones=(name,))),
    )
    for command in commands:
        before = cluster.state
        result = cluster.do(command).result
        assert isinstance(result, Refused)
        assert result.code == "invalid"
        assert cluster.state == msgspec.structs.replace(before, index=before.index + 1)


def test_service_cannot_move_to_a_zone_below_ours_that_is_not_delegated() -> None:
    cluster = HostCluster()
    created = pool("www.shop.example.org", "192.0.2.1")
    cluster.do(created)
    moved = msgspec.structs.replace(created.service, zone=from_text("shop.example.org"))
    assert "belongs to another zone" in cluster.refusal(PutService(moved))


def test_push_target_loses_the_addresses_of_a_service_that_moves_to_another_zone() -> None:
    cluster = HostCluster()
    former_zone = from_text("example.net")
    created = pool("www.shop.example.net", "192.0.2.1")
    cluster.do(TARGET.put(Target("bind", "rfc2136", zones=(former_zone,))))
    cluster.do(created)
    cluster.do(PutService(msgspec.structs.replace(created.service, zone=from_text("shop.example.net"))))
    (removed,) = cluster.state.deliveries["bind"].removed_records
    assert removed.zone == former_zone
    assert removed.rdata == IP1


def test_empty_service_of_a_push_target_does_not_disturb_explanations() -> None:
    cluster = HostCluster()
    cluster.do(pool("www.example.org", "192.0.2.1"))
    cluster.do(pool("www.example.net"))
    (endpoint,) = explain(cluster.state, WWW, A).endpoints
    assert endpoint.published


def test_restored_endpoint_waits_for_no_failback_if_the_service_has_none() -> None:
    cluster = HostCluster()
    health = (FirstHealth("192.0.2.1", "up", hold="failback"), FirstHealth("192.0.2.2", "up"))
    restored = pool("www.example.org", "192.0.2.1", "192.0.2.2")
    cluster.do(msgspec.structs.replace(restored, first_health=health))
    assert cluster.answer("www.example.org") == "192.0.2.1 192.0.2.2"


def test_address_of_a_limited_host_name_stays_limited_while_an_administrator_replaces_the_name() -> None:
    cluster = HostCluster()
    cluster.do(pool("www.example.org", "192.0.2.9"))
    cluster.do(PutEndpoint(WWW, Endpoint(HostName(LB))), (ORG,))
    cluster.agree("www.example.org", "192.0.2.1")
    cluster.vote("www.example.org", "192.0.2.1", up=True)
    cluster.do(pool("www.example.org", "192.0.2.2"))
    assert cluster.answer("www.example.org") == "192.0.2.1 192.0.2.9"
    assert cluster.state.services[WWW].limited == ("192.0.2.1",)
