"""A real node keeps the checks and NOTIFY of a limited client to the permitted addresses."""

from pathlib import Path
from typing import Any

import pytest
import requests

from tests.support.process import Process
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.safety]

TOKENS = {"admin": "a1" * 20, "tenant": "b2" * 20}
CONFIG = """
[dns]
listen = ["127.0.0.1:{port}"]

[egress]
allow = ["127.0.0.1"]

[[api.tokens]]
name   = "admin"
token  = "file:admin"
scopes = ["admin"]

[[api.tokens]]
name   = "tenant"
token  = "file:tenant"
scopes = ["write zone=example.org"]
"""


def call(node: Process, client: str, method: str, path: str, body: Any = None) -> requests.Response:
    headers = {"Authorization": f"Bearer {TOKENS[client]}"}
    return requests.request(
        method, f"http://127.0.0.1:{node.api}{path}", json=body, headers=headers, timeout=60
    )


def put_service(node: Process, client: str, address: str, port: int) -> requests.Response:
    body = {"healthcheck": f"tcp://{{}}:{port}", "endpoints": [address], "interval": "200ms", "timeout": "30s"}
    return call(node, client, "PUT", f"/v1/services/{client}.example.org", body)


def test_limited_client_reaches_only_permitted_addresses(tmp_path: Path) -> None:
    def service_text(client: str) -> str:
        return call(node, client, "GET", f"/v1/services/{client}.example.org").text

    with Process(tmp_path, CONFIG, TOKENS) as node:
        wait_until(lambda: put_service(node, "admin", "127.0.0.1", node.api).ok, "the service exists")
        for port in (node.api, node.raft, node.port):
            assert "is a port of a node" in put_service(node, "tenant", "127.0.0.1", port).text
        assert "loopback" in put_service(node, "tenant", "127.0.0.2", node.tls_port).text
        assert put_service(node, "tenant", "127.0.0.1", node.tls_port).ok
        wait_until(lambda: "connection refused" in service_text("tenant"), "the permitted check runs")
        wait_until(lambda: "connected" in service_text("admin"), "the administrator's check runs")

        rrsets = "/v1/zones/example.org/rrsets"
        for path, rdatas in (
            ("ns2.example.org/A", ["169.254.169.254"]),
            ("example.org/NS", ["ns1.example.org.", "ns2.example.org."]),
        ):
            response = call(node, "tenant", "PUT", f"{rrsets}/{path}", {"ttl": 60, "rdatas": rdatas})
            assert response.ok, response.text
        assert "link-local" in node.wait_for("notify.left_out")["detail"]
        assert "notify_limited" in call(node, "admin", "GET", "/v1/status").text

    node.write(CONFIG.replace('allow = ["127.0.0.1"]', ""))
    with node:
        wait_until(lambda: "is a loopback address" in service_text("tenant"), "the vote is withdrawn")
        assert "failover_frozen" in call(node, "tenant", "GET", "/v1/status").text
        explained = call(node, "tenant", "GET", "/v1/explain?name=tenant.example.org&type=A")
        assert "is a loopback address" in explained.text
