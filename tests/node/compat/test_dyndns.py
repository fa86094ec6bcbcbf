"""The DynDNS2 protocol."""

import asyncio
import base64
import hashlib
from dataclasses import replace

import httpx
import pytest

from node.api.context import ATTEMPTS_MAX
from node.api.http.routes import ROUTES
from node.api.server import ApiServer
from node.monitoring.context import Token
from node.state.apply.quotas import QUOTA
from node.state.model.quota_types import Quota
from node.zone.name import from_text
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import AAAA, A
from raft.proposal import NotCommitted
from tests.support.api.fake_cluster import ZONE, Api, FakeCluster
from tests.support.api.server import SETTINGS, serve

HOME = "home.example.org"
UPDATE = f"/nic/update?hostname={HOME}&myip=192.0.2.7"
TWO_PORTS = replace(SETTINGS, dyndns_listen="127.0.0.1:0", connections_max=4, dyndns_connections_max=8)
TOKENS = (
    Token(
        "router",
        hashlib.sha256(b"qdns_router").hexdigest(),
        (f"records:write zone=example.org name={HOME} type=A,AAAA",),
    ),
    Token("admin", hashlib.sha256(b"qdns_admin").hexdigest(), ("admin",)),
)


def basic(secret: str) -> dict[str, str]:
    return {"Authorization": f"Basic {base64.b64encode(f'any:{secret}'.encode()).decode()}"}


@pytest.fixture(name="api")
def fixture_api(cluster: FakeCluster) -> Api:
    return Api(cluster, tokens=TOKENS)


def update(api: Api, query: str, secret: str = "qdns_router", **headers: str) -> str:
    return api.call("GET", f"/nic/update?{query}", headers=basic(secret) | headers).text


def addresses(api: Api, type_: int = A, name: str = HOME) -> list[str]:
    rrset = api.cluster.state.zones[ZONE].get(from_text(name), type_)
    return [rdata_to_text(type_, rdata) for rdata in rrset.rdatas] if rrset else []


def test_only_a_change_is_written(api: Api) -> None:
    assert update(api, f"hostname={HOME}&myip=192.0.2.7&wildcard=NOCHG") == "good 192.0.2.7\n"
    index = api.cluster.state.index
    assert update(api, f"hostname={HOME}&myip=192.0.2.7") == "nochg 192.0.2.7\n"
    assert api.cluster.state.index == index
    assert addresses(api) == ["192.0.2.7"]


def test_ip_versions_are_independent(api: Api) -> None:
    assert update(api, f"hostname={HOME}&myip=192.0.2.7,2001:db8::7") == "good 192.0.2.7,2001:db8::7\n"
    assert update(api, f"hostname={HOME}&myip=&myipv6=2001:db8::8") == "good 2001:db8::8\n"
    assert addresses(api) == ["192.0.2.7"]
    assert addresses(api, AAAA) == ["2001:db8::8"]


def test_parameter_for_each_ip_version(api: Api) -> None:
    query = f"system=dyndns&hostname={HOME}&myipv4=192.0.2.6&myipv6=2001:db8::6"
    assert update(api, query) == "good 192.0.2.6,2001:db8::6\n"


def test_default_is_address_of_client(api: Api) -> None:
    api.client_address = "198.51.100.7"
    assert update(api, f"hostname={HOME}", Forwarded="for=192.0.2.9") == "badagent\n"
    assert update(api, f"hostname={HOME}", Via="1.1 proxy") == "badagent\n"
    assert update(api, f"hostname={HOME}&myip=") == "good 198.51.100.7\n"
    assert addresses(api) == ["198.51.100.7"]


@pytest.mark.parametrize("proxy", ["127.0.0.1", "::1", "::ffff:127.0.0.1"])
def test_address_of_local_proxy_is_not_published(api: Api, proxy: str) -> None:
    """By default, nginx and HAProxy add no header that reveals them."""
    api.client_address = proxy
    assert update(api, f"hostname={HOME}") == "badagent\n"
    assert addresses(api) == []
    assert addresses(api, AAAA) == []


def test_address_of_node_is_not_published(api: Api) -> None:
    api.client_address = "198.51.100.1"
    url = f"http://198.51.100.1:7380/nic/update?hostname={HOME}"
    assert api.get(url, headers=basic("qdns_router")).text == "badagent\n"
    assert addresses(api) == []


def test_ttl_and_comment_stay(api: Api) -> None:
    path = f"/v1/zones/example.org/rrsets/{HOME}/A"
    admin = basic("qdns_admin")
    api.call("PUT", path, json={"ttl": 77, "rdatas": ["192.0.2.1"], "comment": "router"}, headers=admin)
    update(api, f"hostname={HOME}&myip=192.0.2.7")
    row = api.call("GET", path, headers=admin).json()
    assert row["ttl"] == 77
    assert row["comment"] == "router"
    assert row["rdatas"] == ["192.0.2.7"]


def test_each_host_has_a_line(api: Api) -> None:
    hosts = f"other.example.org,{HOME},home,a..b,home.example.net"
    assert (
        update(api, f"hostname={hosts}&myip=192.0.2.7") == "nohost\ngood 192.0.2.7\nnotfqdn\nnotfqdn\nnohost\n"
    )
    assert addresses(api, name="other.example.org") == []
    query = f"hostname=a.example.org,{HOME},b.example.org&myip=192.0.2.7"
    assert update(api, query, "qdns_admin") == "good 192.0.2.7\nnochg 192.0.2.7\ngood 192.0.2.7\n"
    assert ["192.0.2.7"] == addresses(api, name="a.example.org") == addresses(api, name="b.example.org")


@pytest.mark.parametrize(
    ("query", "word"),
    [
        ("myip=192.0.2.7", "notfqdn"),
        (f"hostname={HOME}&myip=good", "badagent"),
        (f"hostname={HOME}&myip=0.0.0.0", "dnserr"),
        (f"hostname={HOME}&myip=224.0.0.1", "badagent"),
        (f"hostname={HOME}&myip=169.254.0.7", "badagent"),
        (f"hostname={HOME}&myip=127.0.0.1", "badagent"),
        (f"hostname={HOME}&myip=192.0.2.7,fe80::7", "badagent"),
        (f"hostname={HOME}&myip=192.0.2.7&ip6=2001:db8::7", "badagent"),
        (f"hostname={HOME}&myip=192.0.2.7,192.0.2.8", "badagent"),
        (f"hostname=a.example.org&hostname={HOME}&myip=192.0.2.7", "badagent"),
        (f"hostname={HOME}&myip=2001:db8::7&myip=192.0.2.7", "badagent"),
        (f"hostname={HOME}&myip=192.0.2.7&offline=YES", "badagent"),
        (f"hostname={HOME}&myip=192.0.2.7&dry_run=true", "badagent"),
        (f"hostname={','.join([HOME] * 21)}", "numhost"),
    ],
)
def test_bad_request_changes_nothing(api: Api, query: str, word: str) -> None:
    assert update(api, query) == f"{word}\n"
    assert addresses(api) == []


@pytest.mark.parametrize("tokens", [(), TOKENS])
@pytest.mark.parametrize("headers", [{}, {"Cookie": "qdns_token=qdns_admin"}, basic("wrong")])
def test_token_is_required(cluster: FakeCluster, tokens: tuple[Token, ...], headers: dict[str, str]) -> None:
    """Any page can make a browser send a GET, also to loopback."""
    api = Api(cluster, tokens=tokens)
    response = api.call("GET", f"/nic/update?hostname={HOME}", headers=headers)
    assert response.status_code == 401
    assert response.text == "badauth\n"
    assert addresses(api) == []
    assert response.headers["WWW-Authenticate"].startswith("Basic ")


def test_other_sites_and_head_change_nothing(api: Api) -> None:
    assert update(api, f"hostname={HOME}&myip=192.0.2.7", **{"Sec-Fetch-Site": "cross-site"}) == "badauth\n"
    path = f"/nic/update?hostname={HOME}&myip=192.0.2.7"
    assert api.call("HEAD", path, headers=basic("qdns_router")).status_code == 400
    assert addresses(api) == []


@pytest.mark.parametrize("credentials", [{}, basic("qdns_router")])
def test_browser_gets_no_challenge_and_changes_nothing(api: Api, credentials: dict[str, str]) -> None:
    """Over HTTP, the request for an image of another site has no header that names that site."""
    headers = {"User-Agent": "Mozilla/5.0 (X11; Linux x86_64)", "Accept-Encoding": "gzip, deflate"}
    response = api.call("GET", f"/nic/update?hostname={HOME}&myip=192.0.2.7", headers=headers | credentials)
    assert response.status_code == 403
    assert response.text == "badauth\n"
    assert addresses(api) == []
    assert "WWW-Authenticate" not in response.headers


def test_name_of_service_is_refused(api: Api) -> None:
    assert update(api, "hostname=www.example.org&myip=192.0.2.7", "qdns_admin") == "nohost\n"


def test_no_success_without_quorum(api: Api) -> None:
    """This node may be behind, so it cannot even tell that nothing has changed."""
    update(api, f"hostname={HOME}&myip=192.0.2.7")
    api.cluster.refusal = NotCommitted("no-quorum", "")
    for address in ("192.0.2.7", "192.0.2.8"):
        assert update(api, f"hostname={HOME}&myip={address}") == "911\n"


@pytest.mark.parametrize(
    ("quota", "word"),
    [
        (Quota("zone", "example.org", (("records", 1),)), "dnserr"),
        (Quota("client", "router", (("writes_per_s", 1),)), "911"),
    ],
)
def test_passing_refusal_has_a_status_that_inadyn_retries(api: Api, quota: Quota, word: str) -> None:
    async def send_many(client: httpx.AsyncClient) -> httpx.Response:
        for number in range(1, 100):
            path = f"/nic/update?hostname={HOME}&myip=192.0.2.{number}"
            response = await client.get(path, headers=basic("qdns_router"))
            if not response.is_success:
                break
        return response

    api.cluster.do(QUOTA.put(quota))
    refusal = api.run(send_many)
    assert refusal.text == f"{word}\n"
    assert refusal.status_code == 503
    assert "quota" in refusal.headers["Qdns-Warning"]


def test_other_writes_refuse_repeated_parameter(api: Api) -> None:
    path = f"/v1/zones/example.org/rrsets/{HOME}/A?dry_run=true&dry_run=false"
    response = api.put(path, json={"ttl": 60, "rdatas": ["192.0.2.1"]}, headers=basic("qdns_admin"))
    assert response.status_code == 400
    assert addresses(api) == []


def test_own_port_serves_nothing_else(cluster: FakeCluster) -> None:
    """No token exists, so this client is an administrator on the API's port."""

    async def work(server: ApiServer, client: httpx.AsyncClient) -> None:
        url = f"http://{server.addresses[1]}"
        assert (await client.get("/v1/tokens")).status_code == 200
        for headers in ({}, basic("any")):
            assert (await client.get(url + UPDATE, headers=headers)).text == "badauth\n"
        requests = {(route.method, route.pattern) for route in ROUTES} - {("GET", "/nic/update")}
        for method, path in (*requests, ("GET", "/nic/update/%2E%2E/%2E%2E/v1/tokens")):
            assert "serves only /nic/update" in (await client.request(method, url + path)).text, path
        assert (await client.post(url + UPDATE)).status_code == 405

    serve(cluster, work, TWO_PORTS, limit_s=60)


def test_strangers_on_own_port_take_nothing_from_the_api(cluster: FakeCluster) -> None:
    async def work(server: ApiServer, client: httpx.AsyncClient) -> None:
        api, dyndns = (address.split(":") for address in server.addresses)
        # It has shown no token yet, so it would be the first to be closed.
        reader, writer = await asyncio.open_connection(*api)
        strangers = [await asyncio.open_connection(*dyndns) for _ in range(20)]
        assert await strangers[0][0].read() == b""
        writer.write(b"GET /v1/zones HTTP/1.1\r\nHost: x\r\nX-API-Key: qdns_admin\r\n\r\n")
        assert b" 200 " in await reader.readline()

        url = f"http://{server.addresses[1]}{UPDATE}"
        guesses = [await client.get(url, headers=basic("wrong")) for _ in range(ATTEMPTS_MAX + 1)]
        assert "too many" in guesses[-1].headers["Qdns-Warning"]
        assert (await client.get("/v1/zones", headers=basic("wrong"))).status_code == 401
        assert (await client.get(url, headers=basic("qdns_router"))).text == "good 192.0.2.7\n"
        for _, connection in (*strangers, (reader, writer)):
            connection.close()

    serve(cluster, work, TWO_PORTS, limit_s=60, tokens=TOKENS)
