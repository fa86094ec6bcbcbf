"""The settings of the cluster and the status page."""

import re
from dataclasses import replace
from typing import Any

import pytest

from node.api.oidc_client import read_client
from node.state.apply.settings import OIDC, SETTINGS
from node.state.machine import apply_entry
from node.state.model.command import Entry
from node.state.model.command_types import PutUser
from node.state.model.settings_types import Oidc, OidcRole
from node.state.state import Refused
from tests.node.api.conftest import KEYRING, Api, FakeCluster

PROVIDER = {"issuer": "https://id.test", "client_id": "qdns", "roles": [{"value": "dns", "scopes": ["admin"]}]}


def test_secret_stays_with_its_issuer(api: Api, cluster: FakeCluster) -> None:
    assert 200 == api.put("/v1/oidc", json=PROVIDER | {"client_secret": "s3cret"}).status_code
    assert 200 == api.put("/v1/oidc", json=PROVIDER | {"user_claim": "email"}).status_code
    client = read_client(cluster.state, KEYRING)
    assert client is not None
    assert ("email", "s3cret") == (client.provider.user_claim, client.secret)
    assert "s3cret" not in api.get("/v1/oidc").text + api.get("/settings/cluster").text + repr(cluster.entries)
    assert "another issuer" in api.put("/v1/oidc", json=PROVIDER | {"issuer": "https://thief.test"}).text
    cluster.do(OIDC.put(Oidc("https://thief.test", "qdns", (OidcRole("*", ("admin",)),))))  # as a plan does
    assert "another issuer" in api.get("/v1/oidc").json()["problem"]
    assert "no usable client secret" in api.get("/login/oidc").text


def test_only_way_to_log_in_stays(api: Api, cluster: FakeCluster) -> None:
    api.put("/v1/oidc", json=PROVIDER | {"client_secret": "s3cret"})
    cluster.do(PutUser("alice", ("admin",), subject="https://id.test 1"))
    applied = apply_entry(cluster.state, cluster.state.index + 1, Entry(OIDC.delete("cluster"), 0))
    assert isinstance(applied.result, Refused)
    assert "lock everyone out" in applied.result.detail


def test_also_notify(api: Api, cluster: FakeCluster) -> None:
    assert "no TSIG key xfr" in api.put("/v1/settings", json={"also_notify": ["192.0.2.1 key:xfr"]}).text
    assert SETTINGS.get(cluster.state) is None
    api.put("/v1/settings", json={"also_notify": ["192.0.2.1"]})
    assert ["192.0.2.1:53"] == api.get("/v1/settings").json()["also_notify"]


def test_status_page(api: Api, cluster: FakeCluster) -> None:
    def shown() -> str:
        cluster.now_ms += 5_000
        return api.get("/status").text

    def put_incident(name: str, **body: Any) -> None:
        response = api.put(f"/v1/incidents/{name}", json={"services": ["www.example.org"], **body})
        assert 200 == response.status_code, response.text

    assert 404 == api.get("/status").status_code
    assert "no service" in api.put("/v1/status-page", json={"services": ["Mail=mail.example.org"]}).text
    api.put("/v1/status-page", json={"title": "Acme", "services": ["Web shop=www.example.org"]})
    cluster.vote("192.0.2.10", True)
    cluster.vote("192.0.2.11", False)
    assert "All systems operational" in shown()
    put_incident("move", title="Move", impact="maintenance", message="x", start="2999-01-01", end="2999-01-02")
    assert all(text in shown() for text in ("All systems operational", "Planned maintenance"))
    put_incident("slow", title="<b>Slow", message="Looking")
    assert all(text in shown() for text in ("Some systems are degraded", "&lt;b&gt;Slow", "Affects Web shop"))
    assert not [text for text in ("example.org", "192.0.2", "ns1") if text in shown()]
    assert "Investigating" in api.get("/settings/status-page").text
    updates = api.get("/v1/incidents/slow").json()["updates"]
    put_incident("slow", title="Slow", updates=updates, status="resolved", message="Fixed")
    assert all(text in shown() for text in ("All systems operational", "Past incidents", "Looking", "Fixed"))
    for address in ("192.0.2.10", "2001:db8::12"):
        cluster.vote(address, False)
    assert "Some systems are down" in shown()


def test_forms(api: Api, cluster: FakeCluster) -> None:
    def send(path: str, **fields: str) -> None:
        token = re.findall(r'name="form_token" value="(\w+)"', api.get(path).text)[0]
        response = api.call("POST", path, data={"form_token": token, **fields})
        assert 303 == response.status_code, response.text

    editor = "/settings/status-page"
    send(editor, action="save", index="0", title="Acme", service_0="www.example.org", title_0="Web shop")
    send(editor, action="report", index="0", title="Slow", message="Looking", services="www.example.org")
    [name] = cluster.state.incidents
    send(editor, action="update", name=name, status="resolved", message="Fixed")
    assert all(text in api.get("/status").text for text in ("Acme", "Affects Web shop", "Looking", "Fixed"))
    send("/settings/cluster", action="settings", also_notify="192.0.2.1\r\n192.0.2.2")
    send(
        "/settings/cluster",
        action="oidc",
        issuer="https://id.test",
        client_id="a",
        secret="b",
        roles="groups=x: read",
    )
    assert all(text in api.get("/settings/cluster").text for text in ("192.0.2.2:53", "groups=x: read"))


def test_picker_of_services(api: Api) -> None:
    def send(**fields: str) -> dict[str, str]:
        token = re.findall(r'name="form_token" value="(\w+)"', api.get(editor).text)[0]
        sent = {"form_token": token, "form_id": "definition", "action": "save", "index": "0", **fields}
        page = api.call("POST", editor, data=sent).text
        return dict(re.findall(r'<input[^>]* name="((?:service|title)_\d)"[^>]* value="([^"]+)"', page))

    editor = "/settings/status-page"
    api.put(
        "/v1/services/api.example.org",
        json={"healthcheck": "tcp://{}:80", "endpoints": [{"address": "192.0.2.7"}]},
    ).raise_for_status()
    assert '<option value="api.example.org">' in api.get(editor).text
    www = {"service_0": "www.example.org", "title_0": "Shop"}
    both = www | {"service_1": "api.example.org", "title_1": "API"}
    assert both == send(**both, is_picking="on", edit_rows="add")
    assert {"service_0": "api.example.org", "title_0": "API"} == send(**both, edit_rows="remove 0")
    assert www == send(**www, service_1="", title_1="", is_picking="on", edit_rows="add")
    moved = send(**both, edit_rows="up 1")
    send(**www | {"title_0": ""})
    assert 404 == api.get("/status").status_code
    send(**moved)
    assert ["API", "Shop"] == [entry["title"] for entry in api.get("/v1/status-page").json()["services"]]


@pytest.fixture(name="green_api")
def _green_api(api: Api, cluster: FakeCluster) -> Api:
    api.put("/v1/status-page", json={"services": ["Web shop=www.example.org"]})
    cluster.vote("192.0.2.10", True)
    assert "All systems operational" in api.get("/status").text
    return api


def test_size_of_the_status_page(green_api: Api) -> None:
    updates = [
        {"status": "investigating", "message": f"update {number}.".ljust(1000, "x")} for number in range(30)
    ]
    for number in range(100):
        incident = {"title": f"Incident {number}.", "impact": "outage" if number == 50 else "degraded"}
        green_api.put(f"/v1/incidents/i{number}", json=incident | {"updates": updates}).raise_for_status()
    page = green_api.get("/status").text
    assert len(page) < 100_000
    assert all(text in page for text in ("Incident 50.", "update 29.", "10 of 100", "5 of 30 updates"))


def test_status_page_of_a_node_without_quorum(green_api: Api, cluster: FakeCluster) -> None:
    cluster.replica = replace(cluster.replica, has_quorum=False)
    assert "The state of some systems is unknown" in green_api.get("/status").text
    cluster.replica = replace(cluster.replica, has_quorum=True)
    assert "All systems operational" in green_api.get("/status").text


@pytest.mark.parametrize(("override", "body"), [("drain", {}), ("force", {"verdict": "down"})])
def test_status_page_with_all_endpoints_withdrawn(
    green_api: Api, cluster: FakeCluster, override: str, body: dict[str, str]
) -> None:
    for address in ("192.0.2.10", "192.0.2.11", "2001:db8::12"):
        path = f"/v1/services/www.example.org/endpoints/{address}/{override}"
        green_api.put(path, json=body | {"allow_empty": True}).raise_for_status()
    cluster.now_ms += 5_000
    assert "Some systems are down" in green_api.get("/status").text
