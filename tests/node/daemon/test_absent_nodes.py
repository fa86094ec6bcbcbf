"""The leader reports a node without a connection that still answers DNS queries with old data."""

import asyncio
from dataclasses import replace

import dns.flags
import dns.message
import dns.rrset
import pytest

from node.api.waiting import nodes
from node.daemon.absent_nodes import ANSWERS_OUTDATED, check_absent_nodes, find_absent_nodes
from node.state.model.command import PutService
from node.state.node_tags import NodeTags
from node.util.behind import BEHIND_S
from node.util.faults import faults
from tests.support.api.fake_cluster import SEED, ZONE, FakeCluster, Peer, service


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
