"""The links to other nodes that a page offers when its own node dies.

They lead only to addresses of nodes, never from https to http, and are declared to the browser.
"""

from dataclasses import replace
from typing import Any

import pytest

from node.api.http.http_types import Request
from node.api.http.routes import find_route
from node.api.node_links import linked_origins, node_links, origin_of
from node.monitoring.context import Token
from tests.support.api.fake_cluster import CLOSED_PORT, Api, FakeCluster
from tests.support.api.tokens import SECRET, digest_of


@pytest.mark.parametrize(
    ("url", "origin"),
    [
        ("http://192.0.2.2:7380", "http://192.0.2.2:7380"),
        ("https://NS2.example.org/", "https://ns2.example.org"),
        ("http://ns2.example.org:80/qdns", "http://ns2.example.org"),
        ("https://ns2:443", "https://ns2"),
        ("http://[2001:db8::2]:7380", "http://[2001:db8::2]:7380"),
        ("javascript:alert(1)", None),
        ("http://ns2;script-src *", None),
        ("http://ns2\r\nX: y", None),
        ("http://a@ns2", None),
        ("http://*", None),
        ("http://ns2 http://evil.example", None),
        ("//ns2", None),
        ("http://[::1", None),
        ("", None),
    ],
)
def test_origins(url: str, origin: str | None) -> None:
    """What is no plain address of a node gets into no policy and no link."""
    assert origin_of(url) == origin


def found(cluster: FakeCluster, *, is_tls: bool, **urls: str) -> Any:
    path = "/services/a%2Fb"
    route, values = find_route("GET", path)
    request = Request("GET", path, route, values, query={"span": "24h", "done": "7"}, is_tls=is_tls)
    return node_links(cluster.context(peer_urls=urls), request)


def test_links_keep_path_and_query(cluster: FakeCluster) -> None:
    """Path and query are kept, but what was just done; a node behind a path of a proxy keeps that, too."""
    here = found(cluster, is_tls=False, ns2="http://ns2:7380/", ns3="http://proxy/ns3")
    assert [each.href for each in here] == [
        "http://ns2:7380/services/a%2Fb?span=24h",
        "http://proxy/ns3/services/a%2Fb?span=24h",
    ]
    assert [each.ready for each in here] == ["http://ns2:7380/readyz", "http://proxy/ns3/readyz"]
    assert linked_origins(here) == ("http://ns2:7380", "http://proxy")


def test_schemes(cluster: FakeCluster) -> None:
    """A page that came over TLS leads to https alone; scripts ask only where the scheme is the page's own."""
    urls = {"ns2": "https://ns2:7380", "ns3": "http://ns3:7380"}
    assert [each.name for each in found(cluster, is_tls=True, **urls)] == ["ns2"]
    plain = found(cluster, is_tls=False, **urls)
    assert [(each.name, each.ready) for each in plain] == [("ns2", ""), ("ns3", "http://ns3:7380/readyz")]
    over_ipv6 = found(cluster, is_tls=False, ns2="http://[2001:db8::2]:7380", ns3="javascript:alert(1)//")
    assert [(each.name, each.ready) for each in over_ipv6] == [("ns2", "")]
    assert linked_origins(over_ipv6) == ()


def test_content_security_policy(cluster: FakeCluster) -> None:
    """A page may ask itself and the other nodes; pages without them, such as the log-in, nobody else."""
    hostile = {"ns2": "http://127.0.0.2:7380", "ns3": "http://x;script-src *"}
    page = Api(cluster, peer_urls=hostile).get("/zones")
    policy = page.headers["content-security-policy"]
    assert "connect-src 'self' http://127.0.0.2:7380;" in policy
    assert "*" not in policy
    assert "script-src *" not in page.text
    tokens = (Token("x", "0" * 64, ("admin",)),)
    login = Api(cluster, tokens=tokens, trusted_loopback=False).get("/zones")
    assert "connect-src 'self';" in login.headers["content-security-policy"]


def test_cors_of_readyz(cluster: FakeCluster) -> None:
    """A page of another node may, from where the nodes say they are; any other page may not."""
    api = Api(cluster, peer_urls={"ns2": f"HTTP://127.0.0.2:{CLOSED_PORT}/", "ns3": "http://ns3:80"})
    for origin, is_shared in (
        (f"http://127.0.0.2:{CLOSED_PORT}", True),
        ("http://ns3", True),
        ("http://127.0.0.2:7381", False),
        (f"https://127.0.0.2:{CLOSED_PORT}", False),
        ("http://evil.example", False),
        ("null", False),
        ("", False),
    ):
        headers = {"Origin": origin} if origin else {}
        answer = api.get("/readyz", headers=headers)
        assert answer.status_code == 200
        assert answer.headers.get("access-control-allow-origin") == (origin if is_shared else None)
        assert "access-control-allow-origin" not in api.get("/v1/status", headers=headers).headers
        assert "access-control-allow-origin" not in api.get("/", headers=headers).headers
    cluster.replica = replace(cluster.replica, leader=None)
    unready = api.get("/readyz", headers={"Origin": "http://ns3"})
    assert unready.status_code == 503
    assert unready.headers["access-control-allow-origin"] == "http://ns3"


@pytest.mark.parametrize(
    ("referer", "place"),
    [
        ("http://localhost:7380/services/www.example.org?span=24h", "/services/www.example.org?span=24h"),
        ("http://localhost:7380/login", "/"),
        ("http://evil.example/services", "/"),
        ("http://localhost:7380//evil.example", "/"),
        ("http://localhost:7380/\\evil.example", "/"),
        ("http://localhost:7380/a\tb", "/ab"),
        ("http://[", "/"),
        ("", "/"),
    ],
)
def test_redirect_after_login(cluster: FakeCluster, referer: str, place: str) -> None:
    """It is the page on which the form stood, of this site alone."""
    tokens = (Token("ops", digest_of(SECRET), ("read",)),)
    api = Api(cluster, tokens=tokens, trusted_loopback=False)
    headers = {"Referer": referer} if referer else {}
    done = api.call("POST", "/login", data={"token": SECRET}, headers=headers)
    assert done.status_code == 303
    assert done.headers["location"] == place
