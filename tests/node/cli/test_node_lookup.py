"""The address at which commands reach the DNS server of a node, with and without NAT."""

from pathlib import Path

import pytest

from node.api_types.node_status import NatMapping, NodeStatus
from node.cli.node_lookup import dns_server, external_dns_addresses
from node.cli.session import Session, Settings

PUBLIC = "192.0.2.1"
HERE = "127.0.0.9"
"""A private address that this machine has."""
ELSEWHERE = "198.51.100.9"
CONFIG = """
[[nodes]]
name = "ns1"
raft = "192.0.2.1:7300"
bind = "127.0.0.9:7300"
[[nodes]]
name = "ns2"
raft = "192.0.2.2:7300"
bind = "127.0.0.9:7300"
"""


def behind_nat(private: str, *listeners: str) -> NodeStatus:
    return NodeStatus("ns1", api=f"http://{PUBLIC}:7380", dns=list(listeners), nat=NatMapping(private, PUBLIC))


@pytest.mark.parametrize(
    ("listener", "expected"),
    [
        ("10.0.0.4:53", f"{PUBLIC}:53"),
        ("10.0.0.4:5353", f"{PUBLIC}:5353"),
        ("10.0.0.40:53", "10.0.0.40:53"),
        ("127.0.0.1:53", "127.0.0.1:53"),
        ("[2001:db8::1]:53", "[2001:db8::1]:53"),
    ],
)
def test_only_listeners_on_the_forwarded_address_are_translated(listener: str, expected: str) -> None:
    assert external_dns_addresses(behind_nat("10.0.0.4", listener)) == [expected]


def test_private_listener_without_nat_is_kept() -> None:
    node = NodeStatus("ns1", raft=f"{PUBLIC}:7300", api=f"https://{PUBLIC}:7380", dns=["10.0.0.4:53"])
    assert dns_server(Session(environ={}), node) == "10.0.0.4:53"


@pytest.mark.parametrize(
    ("private", "local_node", "expected"),
    [
        pytest.param(HERE, "ns1", HERE, id="on its machine"),
        pytest.param(HERE, "ns2", PUBLIC, id="on another node with the same private address"),
        pytest.param(HERE, "", PUBLIC, id="on a machine that is none of the nodes"),
        pytest.param(ELSEWHERE, "ns1", PUBLIC, id="with a copy of its configuration"),
    ],
)
def test_only_its_own_machine_asks_the_private_address(
    tmp_path: Path, private: str, local_node: str, expected: str
) -> None:
    path = tmp_path / "cluster.toml"
    path.write_text(CONFIG)
    session = Session(Settings(configs=(path,)), {"LOCAL_NODE": local_node})
    assert dns_server(session, behind_nat(private, f"{private}:53")) == f"{expected}:53"


@pytest.mark.parametrize(("listener", "expected"), [("0.0.0.0:53", "127.0.0.1:53"), ("[::]:53", "[::1]:53")])
def test_its_own_machine_asks_a_wildcard_locally(tmp_path: Path, listener: str, expected: str) -> None:
    path = tmp_path / "cluster.toml"
    path.write_text(CONFIG)
    session = Session(Settings(configs=(path,)), {"LOCAL_NODE": "ns1"})
    assert dns_server(session, behind_nat(HERE, listener)) == expected


def test_replica_cannot_pose_as_the_node_of_this_machine(tmp_path: Path) -> None:
    path = tmp_path / "cluster.toml"
    path.write_text(CONFIG)
    session = Session(Settings(configs=(path,)), {"LOCAL_NODE": "ns1"})
    replica = behind_nat("fe80::1%\0", "192.0.2.9:53")
    replica.name = "edge"
    assert dns_server(session, replica) == "192.0.2.9:53"


def test_machine_without_a_configuration_asks_the_public_address(tmp_path: Path) -> None:
    session = Session(Settings(configs=(tmp_path / "missing.toml",)), {})
    assert dns_server(session, behind_nat(HERE, f"{HERE}:53")) == f"{PUBLIC}:53"
