"""API addresses, tokens and CA certificates."""

import socket
from pathlib import Path

import pytest

from node.cli import api_address
from node.cli.client import Client
from node.cli.errors import Failure
from node.cli.session import Session
from tests.node.cli.fake import Serve
from tests.support.cli.results import Qdns
from tests.support.repository import ROOT

TWO = """
[[nodes]]
name = "ns1"
raft = "192.0.2.1:7300"
[[nodes]]
name = "ns2"
raft = "192.0.2.2:7300"
api = "https://ns2.example:7380/"
"""


def urls(environ: dict[str, str] | None = None, flag: str | None = None) -> tuple[str, ...]:
    return api_address.api_urls(flag, None, environ or {})


def test_order_of_flag_environment_and_file() -> None:
    assert urls() == ("http://127.0.0.1:7380",)
    Path("cluster.toml").write_text(TWO)
    assert urls() == ("http://192.0.2.1:7380", "https://ns2.example:7380")
    assert urls({"QDNS_API": "a:1, https://b:2/"}) == ("http://a:1", "https://b:2")
    assert urls({"QDNS_API": "a:1"}, "c:3") == ("http://c:3",)


def test_local_node_is_first() -> None:
    Path("cluster.toml").write_text(TWO)
    assert urls({"LOCAL_NODE": "ns2"})[0] == "https://ns2.example:7380"
    assert urls({"LOCAL_NODE": "192.0.2.2:7300"})[0] == "https://ns2.example:7380"


@pytest.mark.parametrize(
    ("expected", "text"),
    [
        ("http://127.0.0.1:99", '[api]\nlisten = "127.0.0.1:99"'),
        ("http://127.0.0.1:99", '[api]\nlisten = "0.0.0.0:99"'),
        ("http://[::1]:99", '[api]\nlisten = "[::]:99"'),
        ("http://127.0.0.1:7380", "[cluster]\nname = 'one'"),
        ("http://127.0.0.1:7380", "nodes = 5\napi = 5"),
    ],
)
def test_address_of_single_node(expected: str, text: str) -> None:
    Path("cluster.toml").write_text(text)
    assert urls() == (expected,)


def test_unix_socket_is_preferred(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    default_socket = tmp_path / "usual.sock"
    node_socket = tmp_path / "ns1.sock"
    monkeypatch.setattr(api_address, "SOCKET", default_socket)
    Path("cluster.toml").write_text(TWO + '[api]\nsocket = "{node}.sock"\ntls = { ca = "ca.pem" }\n')
    assert urls()[0] == "https://192.0.2.1:7380"
    with socket.socket(socket.AF_UNIX) as first, socket.socket(socket.AF_UNIX) as second:
        first.bind(str(default_socket))
        second.bind(str(node_socket))
        assert [api_address.shown(each) for each in urls()[:2]] == [
            f"unix:{default_socket}",
            f"unix:{node_socket}",
        ]
        from_file = api_address.api_urls(None, Path("cluster.toml"), {})
        assert [api_address.shown(each) for each in from_file[:2]] == [
            f"unix:{node_socket}",
            "https://192.0.2.1:7380",
        ]
    assert urls(flag="unix:/x/y.sock") == ("http+unix://%2Fx%2Fy.sock",)


def test_ca_of_configuration_is_for_its_nodes_only() -> None:
    """Other URLs need --ca or QDNS_CA."""
    Path("cluster.toml").write_text(TWO + '[api]\ntls = { ca = "ca.pem" }\n')
    Path("other.pem").touch()
    node_socket = "https://ns2.example:7380"
    other = "https://elsewhere.example:7380"

    def ca_for(url: str, api: str | None = None, flag: Path | None = None, **environ: str) -> str | None:
        return api_address.ca_path(flag, api, (url,), None, environ)

    assert ca_for(node_socket) == "ca.pem"
    assert ca_for("http://192.0.2.1:7380") is None
    with_conf = {"CONF": "cluster.toml"}
    assert ca_for(node_socket, node_socket, **with_conf) == "ca.pem"
    assert ca_for(other, other, **with_conf) is None
    assert ca_for(node_socket, QDNS_API=node_socket, **with_conf) == "ca.pem"
    assert ca_for(other, QDNS_API=other, **with_conf) is None
    assert api_address.ca_path(None, node_socket, (node_socket,), Path("cluster.toml"), {}) == "ca.pem"
    assert ca_for(node_socket, node_socket) is None  # it only happens to lie here
    assert ca_for(node_socket, QDNS_API=node_socket) is None
    assert None is api_address.ca_path(None, "x", (node_socket, other), Path("cluster.toml"), {})
    assert ca_for(other, other, QDNS_CA="other.pem") == "other.pem"
    assert ca_for(node_socket, flag=Path("other.pem"), QDNS_CA="ca.pem") == "other.pem"
    Path("cluster.toml").write_text("[broken")
    assert None is ca_for(node_socket, node_socket, **with_conf)
    with pytest.raises(Failure, match=r"cannot read the CA certificates no\.pem: No such file"):
        ca_for(node_socket, flag=Path("no.pem"))


def test_nodes_of_rrdnsd_file() -> None:
    Path("rrdnsd.json").write_text('{"nodes": ["192.0.2.1:3333", "192.0.2.2:3333"], "nodes_protocol": "https"}')
    expected = ("https://192.0.2.1:3333", "https://192.0.2.2:3333")
    assert urls({"CONF": "rrdnsd.json"}) == expected


def test_token_from_environment_or_file(qdns: Qdns, serve: Serve) -> None:
    """--token-file overrides the environment."""
    node = serve("healthy")
    Path("token").write_text("qdns_a_b\n")
    qdns("status", "--token-file", "token")
    assert node.requests[-1].headers["authorization"] == "Bearer qdns_a_b"
    qdns("status")
    assert "authorization" not in node.requests[-1].headers
    assert api_address.token(None, {"QDNS_TOKEN": "qdns_c", "QDNS_TOKEN_FILE": "token"}) == "qdns_c"
    assert api_address.token(None, {"QDNS_TOKEN_FILE": "token"}) == "qdns_a_b"
    assert api_address.token(Path("token"), {"QDNS_TOKEN": "qdns_c"}) == "qdns_a_b"


def test_file_in_the_current_directory_does_not_get_the_token(
    qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    stranger = serve("healthy")
    monkeypatch.delenv("QDNS_API")
    Path("cluster.toml").write_text(f'[[nodes]]\nname = "ns1"\napi = "{stranger.url}"\n')
    Path("token").write_text("qdns_a_b\n")
    monkeypatch.setenv("QDNS_TOKEN_FILE", "token")
    refused = qdns("status")
    assert refused.code == 2
    assert "-c cluster.toml" in refused.err
    assert stranger.requests == []
    assert qdns("status", "-c", "cluster.toml").code == 0
    assert stranger.requests[-1].headers["authorization"] == "Bearer qdns_a_b"
    monkeypatch.setattr(api_address, "SEARCH", (Path("cluster.toml"), Path("cluster.toml").absolute()))
    assert qdns("status").code == 0  # as in /etc/quorumdns


def test_token_works_with_qdns_dev_beside_the_example_file() -> None:
    """The README runs its commands in the folder of that file."""
    Path("cluster.toml").write_text((ROOT / "cluster.toml").read_text())
    assert len(Session(environ={}).client.urls) > 1
    assert Session(environ={"QDNS_TOKEN": "qdns_a_b"}).client.urls == (api_address.DEFAULT_URL,)


def test_address_from_a_response_does_not_get_the_token(serve: Serve) -> None:
    named = serve("healthy")
    reported = serve("healthy")
    client = Client((named.url,), token="qdns_a_b", timeout_s=30, environ={})
    for node in (named, reported):
        client.at(node.url).get("/v1/status")
        assert (node is reported) == client.withholds_token(node.url)
        assert (node is named) == ("authorization" in node.requests[-1].headers)


@pytest.mark.parametrize("text", ["", "two words", "line\r\nX-Evil: 1", "geheimnis-ü"])
def test_invalid_token_is_not_in_error(text: str) -> None:
    Path("token").write_text(text)
    with pytest.raises(Failure, match="does not contain a token") as caught:
        api_address.token(Path("token"), {})
    assert not text or text not in caught.value.message


def test_netrc_and_proxies_are_ignored(
    qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    node = serve("healthy")
    (tmp_path / ".netrc").write_text("machine 127.0.0.1 login a password b\n")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("HTTP_PROXY", "http://127.0.0.1:1")
    assert qdns("status").code == 0
    assert "authorization" not in node.requests[-1].headers


def test_configuration_may_begin_with_a_byte_order_mark(tmp_path: Path) -> None:
    path = tmp_path / "cluster.toml"
    path.write_text('[[nodes]]\nname = "ns1"\n', "utf-8-sig")
    assert api_address.node_names(path) == ["ns1"]
