"""The leader reports a node without a connection that still answers DNS queries with old data."""

import asyncio
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace

import dns.edns
import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import pytest

from node.api.waiting import nodes
from node.cli.machine.installation import check_config
from node.daemon import absent_nodes
from node.daemon.absent_nodes import check_absent_nodes, find_absent_nodes
from node.dns.worker.process import make_notice
from node.monitoring.context import FileSettings
from node.state.model.command import ChangeZone, Member, PutService, PutZone, Seed
from node.state.model.command_types import DeleteRRset, PutRRset
from node.state.node_tags import NodeTags
from node.util.behind import BEHIND_S
from node.util.faults import ANSWERS_OUTDATED, faults
from node.zone.name import from_text
from node.zone.rrset import A, make_rrset
from tests.support.api.fake_cluster import SEED, SETTINGS, ZONE, FakeCluster, Peer, service


@pytest.mark.parametrize("connects", [False, True])
def test_node_that_connects_before_it_answers_is_not_outdated(
    monkeypatch: pytest.MonkeyPatch, connects: bool
) -> None:
    cluster = FakeCluster()
    cluster.do(SEED)
    # With weights, the current serial does not prove that the answers are current.
    cluster.do(PutService(service("192.0.2.10", "192.0.2.11", selection="weighted")))
    tags = NodeTags(dns=("192.0.2.3:53",)).encode()
    absent = Peer("ns3", "192.0.2.3:7300", connected=False, last_contact_s=BEHIND_S + 1, last_tags=tags)
    cluster.replica = replace(cluster.replica, peers=(Peer("ns2"), absent), tells_of_majority=False)
    asked = []

    async def exchange_udp(query: bytes, address: tuple[str, int], _timeout_s: float) -> bytes:
        asked.append(address)
        cluster.replica = replace(cluster.replica, peers=(Peer("ns2"), replace(absent, connected=connects)))
        response = dns.message.make_response(dns.message.from_wire(query))
        response.flags |= dns.flags.AA
        soa = f". . {cluster.state.zones[ZONE].serial} 1 1 1 1"
        response.answer.append(dns.rrset.from_text(response.question[0].name, 5, "IN", "SOA", soa))
        return response.to_wire()

    monkeypatch.setattr(nodes, "exchange_udp", exchange_udp)
    context = cluster.context()
    asyncio.run(check_absent_nodes(context, find_absent_nodes(context.cluster.status())))

    assert asked == [("192.0.2.3", 53)]
    assert [fault.code for fault in faults.present()] == ([] if connects else [ANSWERS_OUTDATED])


PUBLIC = ("192.0.2.3", 53)
PRIVATE = ("10.0.0.3", 53)
NOTICE = make_notice("directory of ns3")


@dataclass
class Network:
    """A cluster whose node ns3 is absent and behind NAT, and the DNS servers that its leader can reach."""

    cluster: FakeCluster = field(default_factory=FakeCluster)
    outdated: dict[tuple[str, int], str] = field(default_factory=dict)
    """The NSID of each server that has an old copy of the zone."""
    refusing: set[tuple[str, int]] = field(default_factory=set)
    sent: list[tuple[bytes, tuple[str, int]]] = field(default_factory=list)

    async def exchange_udp(self, packet: bytes, address: tuple[str, int], _timeout_s: float) -> bytes:
        self.sent.append((packet, address))
        if packet == NOTICE or address not in (*self.outdated, *self.refusing):
            raise TimeoutError
        query = dns.message.from_wire(packet)
        response = dns.message.make_response(query)
        if address in self.refusing:
            response.set_rcode(dns.rcode.REFUSED)
            return response.to_wire()
        response.flags |= dns.flags.AA
        soa = f". . {self.cluster.state.zones[ZONE].serial - 1} 1 1 1 1"
        response.answer.append(dns.rrset.from_text(query.question[0].name, 5, "IN", "SOA", soa))
        if self.outdated[address] and query.get_options(dns.edns.OptionType.NSID):
            response.use_edns(options=[dns.edns.NSIDOption(self.outdated[address].encode())])
        return response.to_wire()

    def check(self, raft_host: str = PUBLIC[0], listen: str = "10.0.0.3:53", **fields: object) -> list[str]:
        """Run one round of the leader, and return the nodes that it reports."""
        tags = NodeTags(dns=(listen,)).encode()
        absent = Peer("ns3", f"{raft_host}:7303", connected=False, last_contact_s=BEHIND_S + 1, last_tags=tags)
        healthy = Peer("ns2", "192.0.2.2:7300", last_tags=NodeTags(dns=("10.0.0.2:53",)).encode())
        self.cluster.replica = replace(
            self.cluster.replica,
            peers=(healthy, absent),
            members=(SimpleNamespace(name="ns3", data_dir_id="directory of ns3"),),
            tells_of_majority=True,
        )
        context = self.cluster.context(**fields)
        asyncio.run(check_absent_nodes(context, find_absent_nodes(context.cluster.status())))
        return [fault.subject for fault in faults.present()]


@pytest.fixture(name="network")
def _network(monkeypatch: pytest.MonkeyPatch) -> Network:
    network = Network()
    members = (
        Member("ns1", "192.0.2.1:7300"),
        Member("ns2", "192.0.2.2:7300"),
        Member("ns3", "192.0.2.3:7303"),
    )
    network.cluster.do(Seed(members, SEED.zones, SEED.services))
    monkeypatch.setattr(nodes, "exchange_udp", network.exchange_udp)
    monkeypatch.setattr(absent_nodes, "exchange_udp", network.exchange_udp)
    return network


@pytest.mark.parametrize("raft_host", [PUBLIC[0], "ns3.example.net"])
@pytest.mark.parametrize("listen", ["10.0.0.3:53", "10.0.0.2:53"], ids=["own address", "as ns2 in its region"])
def test_node_behind_nat_is_found_at_its_raft_host(network: Network, raft_host: str, listen: str) -> None:
    network.outdated[raft_host, 53] = "ns3"
    assert network.check(raft_host, listen) == ["ns3"]
    assert (NOTICE, (raft_host, 53)) in network.sent


def test_stranger_at_the_private_address_does_not_hide_the_node(network: Network) -> None:
    network.outdated[PUBLIC] = "ns3"
    network.refusing.add(PRIVATE)
    assert network.check() == ["ns3"]


def test_node_that_has_missed_only_a_deletion_is_found_among_many_zones(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = network.cluster
    old = make_rrset(from_text("old", ZONE), A, 60, [bytes([192, 0, 2, 7])])
    cluster.do(ChangeZone(ZONE, (PutRRset(old),)))
    for number in range(10):
        cluster.do(PutZone(from_text(f"zone{number}.example"), SETTINGS))
    zones_of_ns3 = cluster.state.zones
    cluster.do(ChangeZone(ZONE, (DeleteRRset(old.name, A),)))

    async def exchange_udp(packet: bytes, _address: tuple[str, int], _timeout_s: float) -> bytes:
        response = dns.message.make_response(dns.message.from_wire(packet))
        response.flags |= dns.flags.AA
        name = response.question[0].name
        soa = f". . {zones_of_ns3[from_text(name.to_text())].serial} 1 1 1 1"
        response.answer.append(dns.rrset.from_text(name, 5, "IN", "SOA", soa))
        return response.to_wire()

    monkeypatch.setattr(nodes, "exchange_udp", exchange_udp)
    assert network.check(listen="192.0.2.3:53") == ["ns3"]


@pytest.mark.parametrize("nsid", ["", "ns2"])
def test_other_server_at_the_raft_host_raises_no_alarm(network: Network, nsid: str) -> None:
    network.outdated[PUBLIC] = nsid
    assert network.check() == []


@pytest.mark.parametrize(("setting", "nsid"), [("{node}.example.net", "ns3.example.net"), ("", "")])
def test_node_is_recognized_by_the_configured_nsid(
    network: Network, tmp_path: Path, setting: str, nsid: str
) -> None:
    config = check_config(f'[dns]\nnsid = "{setting}"', tmp_path)
    network.outdated[PUBLIC] = nsid
    assert network.check(file=FileSettings(config=config)) == ["ns3"]


@pytest.mark.parametrize("raft_host", ["192.0.2.1", "192.0.2.2", "127.0.0.1"])
def test_host_of_another_node_gets_nothing(network: Network, raft_host: str) -> None:
    network.check(raft_host)
    assert {address for _, address in network.sent} == {PRIVATE}


def test_listener_on_loopback_is_not_looked_for_at_the_raft_host(network: Network) -> None:
    network.check(listen="127.0.0.1:53")
    assert network.sent == []


def test_raft_host_on_which_the_node_listens_is_asked_once(network: Network) -> None:
    network.check(listen="192.0.2.3:53")
    assert [address for _, address in network.sent] == [PUBLIC, PUBLIC]  # the notice and the query
