"""``qdns`` and a replica that has a valid certificate for the host of a voter."""

import contextlib
import json
import ssl
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from node.api_types.node_status import NodeStatus
from node.api_types.status import ClusterStatus
from node.certificates.authority import issue_certificates
from node.certificates.issuing import create_ca, create_key
from node.cli.client import Client
from node.cli.commands.backup import backup_fetch
from node.cli.commands.doctor import check_dns, check_nodes
from node.cli.commands.join import ContactVoter
from node.cli.commands.query import _query_node
from node.cli.decoding import decode
from node.cli.errors import Failure
from node.util.join_token import JoinTokenText, ca_certificates, pin_of
from raft.consensus.clocks import wall_clock_ms
from raft.identity import NodeIdentity, Role
from raft.network.certificates import key_pem
from tests.node.cli.fake import complete

CA = create_ca("lab")
JOIN_TOKEN = JoinTokenText("secret", pin_of(ca_certificates(CA.certificate.decode())))


@contextlib.contextmanager
def api_of(role: Role, folder: Path) -> Iterator[tuple[str, list[str]]]:
    """Yield the address of a server with the certificate of a join, and the tokens that it receives."""
    key = create_key()
    tokens = []
    identity = NodeIdentity("lab", "edge", role)
    issued = issue_certificates(
        CA, identity, ["127.0.0.1"], key.public_key(), key.public_key(), wall_clock_ms()
    )
    (folder / "api.pem").write_bytes(issued.api + key_pem(key))
    (folder / "ca.pem").write_bytes(CA.certificate)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            tokens.extend(self.headers.get_all("Authorization", []))
            body = json.dumps({"ca": CA.certificate.decode(), "dns_port": 53}).encode()
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(folder / "api.pem")
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_port}", tokens
        finally:
            server.shutdown()


def client_of(address: str, folder: Path, token: str | None, **environ: str) -> Client:
    return Client((f"https://{address}",), token=token, timeout_s=30, environ=environ, ca=f"{folder}/ca.pem")


def test_voter_gets_tokens(tmp_path: Path) -> None:
    with api_of("voter", tmp_path) as (address, tokens):
        assert ContactVoter(address, JOIN_TOKEN).dns_port == 53
        client_of(address, tmp_path, "admin").get("/v1/status")
    assert tokens == ["Bearer admin"]


def test_machine_does_not_join_through_a_replica(tmp_path: Path) -> None:
    with api_of("replica", tmp_path) as (address, _), pytest.raises(Failure, match="not belong to a voter"):
        ContactVoter(address, JOIN_TOKEN)


def test_replica_gets_a_token_only_on_request(tmp_path: Path) -> None:
    with api_of("replica", tmp_path) as (address, tokens):
        with pytest.raises(Failure) as refusal:
            client_of(address, tmp_path, "admin").write("PUT", "/v1/zones/example.org", {})
        assert "QDNS_TRUST_REPLICAS=1" in refusal.value.render()
        with pytest.raises(Failure):
            client_of(address, tmp_path, "admin").get("/v1/status")
        client_of(address, tmp_path, None).get("/v1/join")
        client_of(address, tmp_path, "reader", QDNS_TRUST_REPLICAS="1").get("/v1/status")
    assert tokens == ["Bearer reader"]


def test_url_that_a_replica_announces_gets_no_token(tmp_path: Path) -> None:
    # The certificate is no protection here: an offline CA writes no role, and the URL may have plain HTTP.
    with api_of("voter", tmp_path) as (address, tokens):
        edge = {"name": "edge", "member_role": "replica", "api": f"https://{address}"}
        status = decode(ClusterStatus, complete(ClusterStatus, nodes=[edge]))
        client = client_of(address, tmp_path, "admin")
        session: Any = SimpleNamespace(client=Mock(at=client.at, read=Mock(return_value=status)))
        results = [(result.subject, result.verdict) for result in check_nodes(session, None, status)]
        assert tokens == []
        assert results == [("API of edge", "ok")]
        with pytest.raises(Failure, match="edge is a replica"):
            backup_fetch(session, "edge", stale=False)


@pytest.mark.parametrize("dns", ["0.0.0.0:53", "a..b:53", "127.0.0.1:99999", "x"])
def test_doctor_continues_after_invalid_addresses_of_a_replica(dns: str) -> None:
    replica = {"member_role": "replica", "api": "https://a..b:7380", "dns": [dns]}
    status = decode(
        ClusterStatus, complete(ClusterStatus, nodes=[{"name": name, **replica} for name in ("r1", "r2")])
    )
    results = [*check_nodes(Mock(), None, status), *check_dns(Mock(), status)]
    assert [(result.subject, result.verdict) for result in results] == [
        ("API of r1", "warning"),
        ("API of r2", "warning"),
        ("DNS of r1", "critical"),
        ("DNS of r2", "critical"),
    ]


@pytest.mark.parametrize("dns", ["0.0.0.0:53", "a..b:53", "127.0.0.1:99999", "x"])
def test_query_reports_an_invalid_address_of_a_replica(dns: str) -> None:
    replica = NodeStatus("r1", member_role="replica", api="https://a..b:7380", dns=[dns])
    row = _query_node(Mock(timeout_s=1.0), replica, "example.org", "A", None, tcp=False)
    assert row["error"] != ""
