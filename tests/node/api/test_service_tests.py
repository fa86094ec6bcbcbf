"""Tests of a health check from all nodes, with real probers and a real web server."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import replace
from ipaddress import ip_network
from typing import Any

import httpx
import msgspec
import pytest
from structlog.testing import capture_logs

from node.api.server import ApiServer
from node.api.v1.service_tests import LIMITED_ENDPOINTS_MAX, TESTS_PER_MINUTE
from node.api_types.probes import ServiceTestRow
from node.cluster.peers import Peers
from node.config.schema import ChecksTable
from node.monitoring.context import Token
from node.probe.prober import Prober
from node.probe.result import ProbeResult
from node.state.state import State
from node.util.egress import EgressPolicy
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.forms import SERVICE, fields, hidden, send
from tests.support.api.pages import text
from tests.support.api.peers import extend_peer_deadline
from tests.support.api.server import SETTINGS, stop_without_pauses
from tests.support.api.tokens import ADMIN, SECRET, bearer, digest_of
from tests.support.api_context import returning
from tests.support.ports import free_ports
from tests.support.probe.faulty_servers import listening
from tests.support.probe.http_servers import OK, recording

PATH = "/v1/services/new.example.org/test"
TOKENS = (
    Token("admin", digest_of(ADMIN), ("admin",)),
    Token("ci", digest_of(SECRET), ("services:write zone=example.org",)),
)
NODE_TOKEN = "the token of the nodes"


@pytest.fixture(autouse=True)
def _long_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    extend_peer_deadline(monkeypatch)


@contextlib.asynccontextmanager
async def two_nodes(cluster: FakeCluster, first_allows: str = "") -> AsyncIterator[httpx.AsyncClient]:
    """Serve ns1 and ns2 with probers that have no services, and yield a client of ns1."""
    urls = {name: f"http://127.0.0.1:{port}" for name, port in zip(("ns1", "ns2"), free_ports(2), strict=True)}
    async with contextlib.AsyncExitStack() as stack:
        for name, url in urls.items():
            egress = EgressPolicy([ip_network(first_allows)] if first_allows and name == "ns1" else [])
            egress.is_writable = lambda _name: False
            prober = Prober(name, State, cluster.propose, ChecksTable(), egress=egress)
            await prober.start()
            stack.push_async_callback(prober.stop)
            others = {other: urls[other] for other in urls if other != name}
            peers = Peers(lambda _, others=others: others, lambda: dict.fromkeys(urls, NODE_TOKEN))
            context = cluster.context(
                node=name, prober=prober, peers=peers, tokens=TOKENS, node_token=NODE_TOKEN
            )
            server = ApiServer(replace(SETTINGS, listen=(url.removeprefix("http://"),)), context)
            await server.start()
            stack.push_async_callback(stop_without_pauses, server)
        yield await stack.enter_async_context(httpx.AsyncClient(base_url=urls["ns1"], verify=False, timeout=60))


def run_test(cluster: FakeCluster, secret: str, first_allows: str = "") -> tuple[httpx.Response, list[bytes]]:
    requests: list[bytes] = []

    async def main() -> httpx.Response:
        async with listening(recording(requests, OK)) as web, two_nodes(cluster, first_allows) as client:
            draft = {"healthcheck": f"http://{{}}:{web.port}/up", "endpoints": ["127.0.0.1"], "timeout": "10s"}
            return await client.post(PATH, json=draft, headers=bearer(secret))

    return asyncio.run(main()), requests


def results(response: httpx.Response) -> dict[str, Any]:
    return {node["name"]: [probe["result"] for probe in node["probes"]] for node in response.json()["nodes"]}


def test_each_node_probes_once_and_nothing_is_saved(cluster: FakeCluster) -> None:
    before = cluster.state
    response, requests = run_test(cluster, ADMIN)
    assert results(response) == {"ns1": ["up"], "ns2": ["up"], "ns3": []}
    assert response.json()["nodes"][2]["error"]
    assert [request.split()[1] for request in requests] == [b"/up"] * 2
    assert cluster.state == before


def test_each_node_applies_its_own_egress_policy_to_a_limited_client(cluster: FakeCluster) -> None:
    response, requests = run_test(cluster, SECRET)
    assert response.status_code == 403
    assert requests == []
    response, requests = run_test(cluster, SECRET, "127.0.0.0/8")
    assert results(response) == {"ns1": ["up"], "ns2": ["untested"], "ns3": []}
    assert len(requests) == 1


def test_results_of_all_nodes_have_the_name_of_the_endpoint(cluster: FakeCluster) -> None:
    async def main() -> httpx.Response:
        async with listening(recording([], OK)) as web, two_nodes(cluster) as client:
            endpoints = [{"address": "127.0.0.1", "name": "web1"}]
            draft = {"healthcheck": f"http://{{}}:{web.port}/up", "endpoints": endpoints, "timeout": "10s"}
            return await client.post(PATH, json=draft, headers=bearer(ADMIN))

    test = msgspec.convert(asyncio.run(main()).json(), ServiceTestRow)
    assert [probe.label for node in test.nodes for probe in node.probes] == ["web1 (127.0.0.1)"] * 2


def test_each_address_of_a_host_name_is_probed(cluster: FakeCluster) -> None:
    async def main() -> httpx.Response:
        async with listening(recording([], OK)) as web, two_nodes(cluster) as client:
            record = {"ttl": 5, "rdatas": ["127.0.0.1", "127.0.0.2"]}
            await client.put(
                "/v1/zones/example.org/rrsets/in.example.org/A", json=record, headers=bearer(ADMIN)
            )
            draft = {
                "healthcheck": f"http://{{}}:{web.port}/",
                "endpoints": ["in.example.org"],
                "timeout": "10s",
            }
            return await client.post(PATH, json=draft, headers=bearer(ADMIN))

    probes = asyncio.run(main()).json()["nodes"][1]["probes"]
    assert [(probe["address"], probe["host"], probe["result"]) for probe in probes] == [
        ("127.0.0.1", "in.example.org", "up"),
        ("127.0.0.2", "in.example.org", "down"),
    ]


def test_host_name_does_not_lead_a_limited_client_to_a_forbidden_address(cluster: FakeCluster) -> None:
    requests: list[bytes] = []

    async def main() -> list[httpx.Response]:
        async with listening(recording(requests, OK)) as web, two_nodes(cluster) as client:
            record = {"ttl": 5, "rdatas": ["127.0.0.1"]}
            await client.put(
                "/v1/zones/example.org/rrsets/in.example.org/A", json=record, headers=bearer(ADMIN)
            )
            draft = {
                "healthcheck": f"http://{{}}:{web.port}/",
                "endpoints": ["in.example.org"],
                "timeout": "10s",
            }
            return [await client.post(PATH, json=draft, headers=bearer(secret)) for secret in (SECRET, ADMIN)]

    limited, admin = asyncio.run(main())
    assert results(admin)["ns2"] == ["up"]
    assert len(requests) == 2
    assert ["up"] not in results(limited).values()


def test_token_of_the_nodes_cannot_define_a_probe(cluster: FakeCluster) -> None:
    api = Api(cluster, tokens=TOKENS, node_token=NODE_TOKEN)
    headers = bearer(NODE_TOKEN)
    assert api.call("POST", PATH, json={}, headers=headers).status_code == 403
    assert api.get("/v1/trial?id=guess", headers=headers).status_code == 404
    assert "voting node" in api.get("/v1/trial-run?node=evil&id=1", headers=headers).json()["error"]


def test_log_names_who_asked(cluster: FakeCluster) -> None:
    draft = {"healthcheck": "tcp://{}:22", "endpoints": ["192.0.2.1"]}
    with capture_logs() as lines:
        Api(cluster, tokens=TOKENS).call("POST", PATH, json=draft, headers=bearer(ADMIN))
    (line,) = (line for line in lines if line["event"] == "service.tested")
    assert line["actor"] == "admin"
    assert line["targets"] == ["192.0.2.1"]
    assert line["port"] == 22


def test_limits_of_a_limited_client(cluster: FakeCluster) -> None:
    api = Api(cluster, tokens=TOKENS)

    def status(count: int, secret: str = SECRET, path: str = PATH, **more: str) -> int:
        draft = {"healthcheck": "tcp://{}:22", "endpoints": [f"192.0.2.{number}" for number in range(count)]}
        return api.call("POST", path, json=draft | more, headers=bearer(secret)).status_code

    assert status(1, path="/v1/services/www.other.test/test", zone="other.test") == 403
    assert status(LIMITED_ENDPOINTS_MAX + 1) == 403
    assert status(LIMITED_ENDPOINTS_MAX + 1, ADMIN) == 200
    assert [status(1) for _ in range(TESTS_PER_MINUTE + 1)] == [200] * TESTS_PER_MINUTE + [429]


def test_session_confirms_a_test_that_sends_credentials(cluster: FakeCluster) -> None:
    api = Api(cluster, tokens=TOKENS)
    login = api.call("POST", "/login", data={"token": ADMIN})
    headers = {"Cookie": f"qdns_token={login.cookies['qdns_token']}"}
    form = fields(api.get("/new-service", headers=headers), action="test", fqdn="new.example.org", kind="https")
    form |= {"address_0": "192.0.2.7", "credentials": "shop"}
    asked = api.call("POST", "/new-service", data=form, headers=headers)
    assert 'name="confirmation"' in asked.text
    assert "Test results" not in asked.text
    tested = api.call("POST", "/new-service", data=form | {"confirmation": ADMIN}, headers=headers)
    assert "Test results" in tested.text
    assert 'value="192.0.2.7"' in tested.text


def test_overview_shows_the_results(cluster: FakeCluster) -> None:
    refused = returning({"192.0.2.10": ProbeResult(False, 0, "connection refused")})
    shown = text(send(Api(cluster, prober__run_trial=refused), SERVICE, action="test").text)
    assert "192.0.2.10 ns1 Failed connection refused" in shown
    assert "ns3 Not tested" in shown


def test_saving_a_check_leads_to_its_first_results(cluster: FakeCluster) -> None:
    api = Api(cluster, prober__run_trial=returning({"192.0.2.10": ProbeResult(False, 0, "connection refused")}))
    created = send(api, "/new-service", fqdn="new.example.org", kind="http", address_0="192.0.2.10")
    path = "/services/new.example.org/settings"
    changed = send(api, path, kind="tcp", port="81", index=hidden(api.get(path))["index"])
    for response in (created, changed):
        assert "192.0.2.10 ns1 Failed connection refused" in text(api.get(response.headers["location"]).text)
