"""Which addresses the nodes contact for limited clients."""

import asyncio
from ipaddress import ip_network

import msgspec
import pytest

from node.daemon.node_listeners import NodeListeners
from node.state.model.command import Member
from node.state.state import Learner, State
from node.util.egress import EgressPolicy
from tests.support.dns.server import until

FORBIDDEN = """
127.0.0.1 127.9.9.9 0.0.0.0 0.1.2.3 169.254.169.254 224.0.0.1 255.255.255.255 100.100.100.200 168.63.129.16 192.0.0.192
:: ::1 fe80::1 ff02::1 fd00:ec2::254 ::ffff:127.0.0.1 ::ffff:0.0.0.0 ::127.0.0.1 ::ffff:0:127.0.0.1 64:ff9b::169.254.169.254
64:ff9b:1::a00:1 2002:7f00:1::1 2002:a9fe:a9fe:: 2001:0:1::80ff:fffe
10.201.2.3 172.31.0.1 192.168.0.1 100.64.0.1 198.19.0.1 240.0.0.1 fd12::1 fec0::1 ::ffff:10.0.0.1 64:ff9b::10.0.0.1 2002:a00:1::
"""  # noqa: E501


def policy(allow: str = "", deny: str = "") -> EgressPolicy:
    return EgressPolicy(map(ip_network, allow.split()), map(ip_network, deny.split()))


@pytest.mark.parametrize("address", FORBIDDEN.split())
def test_special_addresses_are_forbidden_even_if_all_networks_are_allowed(address: str) -> None:
    assert address in (policy().refusal(address, 80) or "")
    assert policy("0.0.0.0/0 ::/0").refusal(address, 80)


@pytest.mark.parametrize("address", ["198.51.100.1", "172.32.0.1", "2001:db8::1", "64:ff9b::198.51.100.1"])
def test_other_addresses_are_permitted(address: str) -> None:
    assert policy().refusal(address, 80) is None


def test_allowed_private_network_does_not_open_its_metadata_address() -> None:
    egress = policy("100.64.0.0/10")
    assert egress.refusal("100.100.100.199", 80) is None
    assert "metadata" in (egress.refusal("100.100.100.200", 80) or "")


def test_longest_prefix_decides() -> None:
    egress = policy("10.20.0.0/16", "0.0.0.0/0 10.20.30.0/24")
    assert egress.refusal("10.20.1.1", 80) is None
    for address in ("10.20.30.1", "198.51.100.1", "::ffff:10.20.30.1", "64:ff9b::10.20.30.1"):
        assert "[egress] deny" in (egress.refusal(address, 80) or "")


def test_ports_of_nodes_cannot_be_allowed() -> None:
    closed = policy()
    opened = policy("198.51.100.1 127.0.0.0/8")
    for egress in (closed, opened):
        egress.set_listeners([("198.51.100.1", 7300), ("0.0.0.0", 7380)])
    assert "an address of a node" in (closed.refusal("198.51.100.1", 80) or "")
    for host, port in (("198.51.100.1", 7300), ("198.51.100.1", 7380), ("127.0.0.9", 7380)):
        assert opened.refusal(host, port) == f"{host}:{port} is a port of a node"
    for host, port in (("198.51.100.1", 80), ("198.51.100.2", 7380), ("127.0.0.9", 7300)):
        assert opened.refusal(host, port) is None


def test_allowed_network_does_not_open_the_nodes_in_it() -> None:
    egress = policy("10.20.0.0/16", "10.0.0.0/8")
    egress.set_listeners([("10.20.0.1", 7300)])
    assert "an address of a node" in (egress.refusal("10.20.0.1", 22) or "")
    assert egress.refusal("10.20.0.2", 22) is None


def test_listeners_follow_members_and_their_names() -> None:
    async def run() -> None:
        egress = policy("127.0.0.0/8")
        state = State()
        listeners = NodeListeners(egress, ["ns1.test:7300"], {"ns1.test": ["198.51.100.1"]}, lambda: state)
        assert egress.refusal("198.51.100.1", 7300)
        listeners = NodeListeners(egress, [], {}, lambda: state)
        task = asyncio.create_task(listeners.run())
        replica = Learner(Member("r1", "localhost:7301", "https://[2001:db8::7]"), "replica")
        state = msgspec.structs.replace(state, learners=(replica,))
        listeners.state_changed()
        assert "a port of a node" in (egress.refusal("2001:db8::7", 443) or "")
        await until(lambda: egress.refusal("127.0.0.1", 7301) is not None)
        task.cancel()

    asyncio.run(run())
