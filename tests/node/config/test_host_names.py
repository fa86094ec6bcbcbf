"""Host names as the addresses of nodes."""

import socket
from typing import Any

import pytest

from node.config.nodes import UnknownNode, choose, nat_address
from node.daemon.settings import node_settings
from tests.node.config.helpers import accepted, errors_of
from tests.support.secrets import CLUSTER_SECRET

ENVIRON = {"S": CLUSTER_SECRET}
SHARED = """
[cluster]
secret = "env:S"
[dns]
listen = ["{address}:53"]
[[api.tokens]]
name = "admin"
token = "env:S"
"""
THREE = SHARED + "".join(f'[[nodes]]\nname = "n{n}"\nraft = "ns{n}.example.com:7300"\n' for n in (1, 2, 3))


@pytest.fixture(autouse=True)
def _resolver(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only ns2.example.com resolves, to this machine."""

    def getaddrinfo(host: str, *_: Any, **__: Any) -> list[tuple[Any, ...]]:
        if host != "ns2.example.com":
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, socket.SOCK_DGRAM, 0, "", ("127.0.0.1", 0))]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)


@pytest.mark.parametrize(
    ("keys", "host", "api"),
    [
        ('raft = "NS1.example.com:7300"', "0.0.0.0", "http://ns1.example.com:7380"),
        ('raft = "ns1.example.com.:7300"\nbind = "[::]:7300"', "[::]", "http://ns1.example.com:7380"),
        ('raft = "ns1:7300"\nbind = "192.0.2.1:7300"', "192.0.2.1", "http://ns1:7380"),
        ('raft = "localhost:7300"', "127.0.0.1", "http://localhost:7380"),
    ],
)
def test_node_with_a_name_listens_without_a_lookup(keys: str, host: str, api: str) -> None:
    node = accepted(f'{SHARED}[[nodes]]\nname = "n1"\n{keys}\n', ENVIRON).node
    assert node.bind == f"{host}:7300"
    assert node.api_listen == f"{host}:7380"
    assert node.dns == (f"{host}:53",)
    assert node.api == api


@pytest.mark.parametrize(
    ("keys", "host", "internal"),
    [
        ('raft = "192.0.2.1:7300"\nbind = "10.0.0.4:7300"', "10.0.0.4", "10.0.0.4"),
        ('raft = "[2001:db8::1]:7300"\nbind = "[fd00::4]:7300"', "[fd00::4]", "fd00::4"),
        ('raft = "192.0.2.1:7300"', "192.0.2.1", None),
        ('raft = "192.0.2.1:7300"\nbind = "192.0.2.1:7301"', "192.0.2.1", None),
        ('raft = "192.0.2.1:7300"\nbind = "0.0.0.0:7300"', "192.0.2.1", None),
        ('raft = "ns1:7300"\nbind = "10.0.0.4:7300"', "10.0.0.4", None),
        ('raft = "192.0.2.1:7300"\nbind = "127.0.0.1:7301"', "192.0.2.1", None),  # a tunnel
    ],
)
def test_node_listens_where_nat_forwards_to(keys: str, host: str, internal: str | None) -> None:
    node = accepted(f'{SHARED}[[nodes]]\nname = "n1"\n{keys}\n', ENVIRON).node
    assert node.dns == (f"{host}:53",)
    assert node.api_listen == f"{host}:7380"
    assert nat_address(node.raft, node.bind) == internal


def test_only_localhost_needs_no_secret() -> None:
    accepted('[[nodes]]\nname = "n1"\nraft = "localhost:7300"\n')
    errors = errors_of('[[nodes]]\nname = "n1"\nraft = "ns2.example.com:7300"\nbind = "127.0.0.1:7300"\n')
    assert ["tls or secret is required" in message for *_, message in errors] == [True]


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ('raft = "ns1.example.com"', "has no port"),
        ('raft = "192.0.2.256:7300"', 'write "ns1.example.net:7300"'),
        ('raft = "ns1:7300"\nbind = "ns1:7300"', "is not an address"),
        pytest.param(f'raft = "{"a." * 126}bc:7300"', "is not an address", id="254 characters"),
    ],
)
def test_malformed_address(keys: str, message: str) -> None:
    ((*_, error),) = errors_of(f'{SHARED}[[nodes]]\nname = "n1"\n{keys}\n', ENVIRON)
    assert message in error


@pytest.mark.parametrize(("machine", "node"), [("ns3", "n3"), ("NS1.example.com", "n1"), ("ns", "n2")])
def test_node_finds_itself_by_host_name_or_else_by_lookup(
    monkeypatch: pytest.MonkeyPatch, machine: str, node: str
) -> None:
    monkeypatch.setattr(socket, "gethostname", lambda: machine)
    assert accepted(THREE, ENVIRON).node.name == node


def test_unresolved_name_is_not_this_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket, "gethostname", lambda: "laptop")
    first, _, third = accepted(THREE, ENVIRON, "n1").nodes
    with pytest.raises(UnknownNode, match="no node has"):
        choose([first, third], None, {})


def test_zones_of_the_file_give_addresses_for_the_first_start() -> None:
    records = "ns1 A 192.0.2.1\\nNS2 A 192.0.2.2\\nns2 AAAA 2001:db8::2\\nwww A 192.0.2.80"
    zone = f'[[zones]]\nname = "example.com"\nnameservers = ["ns1.example.com"]\nrecords = "{records}"\n'
    settings = node_settings(accepted(THREE + zone, ENVIRON, "n1"), ENVIRON)
    expected = {"ns1.example.com": ("192.0.2.1",), "ns2.example.com": ("192.0.2.2", "2001:db8::2")}
    assert settings.raft.address_hints == expected
    assert {"192.0.2.1", "192.0.2.2"} <= settings.secrets.tables.dns.notify.own_addresses
