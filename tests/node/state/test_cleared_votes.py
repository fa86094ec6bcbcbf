"""What follows when a node loses its votes, in each format."""

from collections.abc import Sequence

import msgspec
import pytest

from node.health.check import Check
from node.health.service import Service
from node.health.verdict import Rule
from node.state.apply.members import ClusterNode, change_members
from node.state.apply.votes import EVALUATED_MAX
from node.state.machine import apply_entry
from node.state.model.command import CastVotes, ClearVotes, Entry, HealthVote, Member, PutZone, Seed
from node.state.model.command_types import ApplySchedule, WithdrawnVote, WithdrawVotes
from node.state.state import EndpointState, State
from node.zone.name import from_text
from tests.support.state.hosts import LB, HostCluster, unchecked
from tests.support.state.machine import SETTINGS, ZONE, MemoryCluster, service

NODES = ("ns1", "ns2", "ns3")
SERVER = "192.0.2.1"
PROBED = msgspec.structs.replace(service(SERVER), rule=Rule("all"))
BEATING = msgspec.structs.replace(service(SERVER), check=Check("push", 0, lease_s=60))


def up_only_for_ns1(services: Sequence[Service], format_: int = 2) -> MemoryCluster:
    cluster = MemoryCluster()
    cluster.state = State(format=format_)
    cluster.do(Seed(tuple(map(Member, NODES)), (PutZone(ZONE, SETTINGS),), tuple(services)))
    for node in NODES:
        votes = tuple(HealthVote(definition.fqdn, SERVER, node == "ns1") for definition in services)
        cluster.do(CastVotes(node, votes))
    assert {row.verdict for row in rows(cluster.state)} == {"up"}
    return cluster


def rows(state: State) -> list[EndpointState]:
    return [dict(stored.endpoints)[SERVER] for stored in state.services.values()]


@pytest.mark.parametrize(
    ("definition", "format_", "lost", "verdict", "voters"),
    [
        (PROBED, 1, "ns1", "up", ["ns2", "ns3"]),
        (PROBED, 2, "ns1", "down", ["ns2", "ns3"]),
        (BEATING, 1, "ns1", "up", ["ns2", "ns3"]),
        (BEATING, 2, "ns1", "up", []),
        (BEATING, 2, "ns2", "up", ["ns1", "ns3"]),
    ],
)
def test_cleared_votes(definition: Service, format_: int, lost: str, verdict: str, voters: list[str]) -> None:
    cluster = up_only_for_ns1([definition], format_)
    cluster.do(ClearVotes(lost))
    (row,) = rows(cluster.state)
    assert row.verdict == verdict
    assert [name for name, _ in row.votes] == voters


@pytest.mark.parametrize(("format_", "verdict"), [(1, "down"), (2, "up")])
def test_removal_of_the_node_that_gets_the_heartbeats(format_: int, verdict: str) -> None:
    cluster = up_only_for_ns1([BEATING], format_)
    others = tuple(ClusterNode(name, f"{name}:7300", "voter") for name in NODES[1:])
    applied = change_members(cluster.state, cluster.state.index + 1, others, b"", 1_000, cluster.keyring)
    (row,) = rows(applied.state)
    assert row.verdict == verdict


def test_failover_has_neither_the_actor_nor_the_reason_of_the_cleared_votes() -> None:
    state = up_only_for_ns1([PROBED]).state
    applied = apply_entry(state, state.index + 1, Entry(ClearVotes("ns1"), 1_000, "ns3", "no contact"))
    causes = {event.kind: (event.actor, event.reason) for event in applied.changed.events}
    assert causes["node.votes_cleared"] == ("ns3", "no contact")
    assert causes["verdict.changed"] == ("", "")


def test_many_services_are_evaluated_in_several_entries() -> None:
    names = [from_text(f"s{number}", ZONE) for number in range(EVALUATED_MAX + 1)]
    cluster = up_only_for_ns1([msgspec.structs.replace(PROBED, fqdn=name) for name in names])
    cluster.do(ClearVotes("ns1"))
    assert {row.verdict for row in rows(cluster.state)} == {"up", "down"}
    cluster.do(ApplySchedule(1_000))
    assert {row.verdict for row in rows(cluster.state)} == {"down"}


@pytest.mark.parametrize(
    ("format_", "voters", "expected"), [(2, (), []), (3, (), ["ns1"]), (3, ("ns2", "ns3"), [])]
)
def test_withdrawn_vote_stays_only_without_a_verdict(
    format_: int, voters: tuple[str, ...], expected: list[str]
) -> None:
    definition = service(SERVER)
    cluster = MemoryCluster()
    cluster.state = State(format=format_)
    cluster.do(Seed(tuple(map(Member, NODES)), (PutZone(ZONE, SETTINGS),), (definition,)))
    for node in voters:
        cluster.do(CastVotes(node, (HealthVote(definition.fqdn, SERVER, True),)))
    cluster.do(WithdrawVotes("ns1", (WithdrawnVote(definition.fqdn, SERVER, "no route"),)))
    cluster.do(ClearVotes("ns1"))
    (row,) = rows(cluster.state)
    assert [name for name, _ in row.withdrawn_votes] == expected


@pytest.mark.parametrize("format_", [1, 2])
def test_host_name_loses_an_address_that_only_the_lost_node_found(format_: int) -> None:
    cluster = HostCluster()
    cluster.state = msgspec.structs.replace(cluster.state, format=format_)
    cluster.do(unchecked("www.example.org", LB))
    cluster.agree("www.example.org", SERVER)
    cluster.report("www.example.org", ns2="192.0.2.2 192.0.2.3", ns3="192.0.2.2 192.0.2.4")
    assert cluster.answer("www.example.org") == SERVER
    cluster.do(ClearVotes("ns1"))
    assert cluster.answer("www.example.org") == "192.0.2.2"


def test_alert_does_not_count_the_vote_of_a_removed_node_that_is_still_stored() -> None:
    names = sorted(from_text(f"s{number}", ZONE) for number in range(EVALUATED_MAX + 1))
    services = tuple(service(SERVER, fqdn=name) for name in names)
    down = (HealthVote(names[-1], SERVER, False),)
    cluster = MemoryCluster()
    cluster.do(Seed(tuple(map(Member, NODES)), (), services))
    cluster.do(CastVotes("ns1", down))

    others = tuple(ClusterNode(name, f"{name}:7300", "voter") for name in NODES[1:])
    cluster.state = change_members(
        cluster.state, cluster.state.index + 1, others, b"", 1_000, cluster.keyring
    ).state
    assert cluster.state.evaluate_from == names[-1]

    cluster.do(CastVotes("ns2", down))
    events = cluster.do(CastVotes("ns3", down)).changed.events
    (alert,) = (event for event in events if event.kind == "verdict.changed")
    assert alert.data["votes"] == "2"
