"""ALIAS records in the APIs."""

import asyncio
import time
from typing import Any

import pytest
from msgspec.structs import replace

from node.api.first_addresses import add_first_addresses
from node.api.http.http_types import Identity
from node.imports.zone_file import SINGLE_ENTRY_CHANGES_MAX
from node.probe.hosts.host_lookups import HostLookups
from node.state.model.command import ChangeZone, Command, CommitImport, PutZone, StageImport
from node.state.model.command_types import AddRdatas, PutRRset
from node.state.state import State
from node.util.egress import EgressPolicy
from node.zone.name import from_text
from tests.support.api import forms
from tests.support.api.authentication import bearer, with_token
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.probe.resolvers import StubResolver
from tests.support.state.machine import SETTINGS, ZONE, rrset
from tests.support.state.quotas import quota

SHOP = from_text("shop.example.org")
RRSETS = "/v1/zones/example.org/rrsets"
POWERDNS = "/api/v1/servers/localhost/zones/example.org."


@pytest.fixture(autouse=True)
def _alias(cluster: FakeCluster) -> None:
    alias = PutRRset(rrset("shop", "ALIAS", "lb.example.net."))
    cluster.do(ChangeZone(ZONE, (alias,), first_addresses=(("lb.example.net", ("198.51.100.1",)),)))


def test_conditions(api: Api) -> None:
    path = f"{RRSETS}/shop.example.org/ALIAS"
    body = {"rdatas": ["www.example.org"]}
    present = api.get(path)
    assert present.json()["addresses"] == ["198.51.100.1"]
    assert api.get(f"{RRSETS}/shop.example.org/A").status_code == 404
    if_unchanged = {"If-Match": present.headers["ETag"]}
    assert api.put(path, json=body, headers=if_unchanged).status_code == 200
    assert api.put(path, json=body, headers=if_unchanged).status_code == 412  # the first PUT changed the ETag


def test_the_target_is_looked_up_before_the_commit(cluster: FakeCluster) -> None:
    resolver = StubResolver()
    resolver.put("cdn.example.net", "198.51.100.2")
    api = Api(cluster, prober__lookups=HostLookups("", State, resolver, EgressPolicy(), time.monotonic, list))
    path = f"{RRSETS}/shop.example.org/ALIAS"
    assert "would be lost" in api.put(path, json={"rdatas": ["typo.example.net"]}).json()["detail"]
    api.put(path, json={"rdatas": ["cdn.example.net"]})
    assert api.get(path).json()["addresses"] == ["198.51.100.2"]
    for zone, others in (("small.example", 0), ("large.example", SINGLE_ENTRY_CHANGES_MAX)):
        lines = [
            "@ 60 NS ns.example.net.",
            "@ 60 ALIAS cdn.example.net.",
            *(f"h{number} 60 A 192.0.2.1" for number in range(others)),
        ]
        api.put(f"/v1/zones/{zone}/file", content="\n".join(lines))
        assert api.get(f"/v1/zones/{zone}/rrsets/@/ALIAS").json()["addresses"] == ["198.51.100.2"]


_TO_CDN = rrset("app", "ALIAS", "cdn.example.net.")


@pytest.mark.parametrize(
    ("command", "is_looked_up"),
    [
        (PutZone(_TO_CDN.name, SETTINGS, (_TO_CDN,)), True),
        (ChangeZone(ZONE, (PutRRset(_TO_CDN),)), True),
        (ChangeZone(ZONE, (AddRdatas(_TO_CDN),)), True),
        (CommitImport(ZONE, "staged", 1), True),
        (ChangeZone(ZONE, (PutRRset(replace(_TO_CDN, disabled=True)),)), False),
        (ChangeZone(ZONE, (PutRRset(replace(_TO_CDN, rdatas=())),)), False),
        (CommitImport(ZONE, "expired", 1), False),
        (CommitImport(_TO_CDN.name, "staged", 1), False),
    ],
    ids=["new zone", "put", "add", "import", "disabled", "empty", "expired import", "import of another zone"],
)
def test_which_writes_look_up_a_target(api: Api, command: Command, is_looked_up: bool) -> None:
    resolver = StubResolver()
    resolver.put("cdn.example.net", "198.51.100.2")
    api.context.prober.lookups.resolver = resolver
    api.cluster.do(StageImport("staged", ZONE, 0, (PutRRset(_TO_CDN),)))
    completed, _ = asyncio.run(add_first_addresses(api.context, Identity("admin", ("admin",)), command))
    assert ("cdn.example.net" in dict(completed.first_addresses)) == is_looked_up


def test_only_changed_aliases_count_towards_the_limit_of_a_client(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.api.first_addresses.LIMITED_ALIASES_MAX", 0)
    api = with_token(cluster, "records:write zone=example.org")
    path = f"{RRSETS}/shop.example.org/ALIAS"
    assert api.put(path, json={"rdatas": ["lb.example.net."], "ttl": 60}, headers=bearer()).is_success
    changed = api.put(path, json={"rdatas": ["lb.example.net."], "ttl": 30}, headers=bearer())
    assert "at most 0 ALIAS records" in changed.json()["detail"]


def test_a_token_for_one_name(cluster: FakeCluster) -> None:
    api = with_token(cluster, "records:write zone=example.org name=app.example.org type=ALIAS")

    def put(name: str) -> int:
        return api.put(
            f"{RRSETS}/{name}/ALIAS", json={"rdatas": ["www.example.org"]}, headers=bearer()
        ).status_code

    assert put("app.example.org") == 200
    assert put("shop.example.org") == 403
    assert cluster.state.aliases[from_text("app.example.org")].host.is_limited


def test_a_large_import_of_a_limited_client_is_refused(cluster: FakeCluster) -> None:
    api = with_token(cluster, "records:write zone=example.org", "read zone=example.org")
    cluster.do(quota(aliases=2_000))

    def put(count: int) -> Any:
        lines = ["@ 60 NS ns.example.net.", *(f"h{number} 60 ALIAS www" for number in range(count))]
        return api.put("/v1/zones/example.org/file", content="\n".join(lines), headers=bearer())

    assert "at most 400 ALIAS records" in put(1_200).json()["detail"]
    assert set(cluster.state.zones[ZONE].aliases) == {SHOP}
    for count in (300, 600):  # only new ALIAS records count towards the limit: 300 each time
        assert put(count).status_code == 200
        assert len(cluster.state.zones[ZONE].aliases) == count


def test_it_is_no_service(api: Api) -> None:
    assert "qdns_services 1" in api.get("/metrics").text.replace("quorumdns_", "qdns_")
    for path in ("/metrics", "/v1/services", "/v1/status", "/services"):
        text = api.get(path).text
        assert "www.example.org" in text, path
        assert "shop.example.org" not in text, path


def test_dashboard(api: Api) -> None:
    assert 'title="198.51.100.1">→ 1 address' in api.get("/zones/example.org").text


def test_the_dashboard_warns_of_a_target_without_addresses(api: Api) -> None:
    api.context.prober.lookups.resolver = StubResolver()
    fields = {"name": "new", "type": "ALIAS", "alias": "typo.example.net.", "action": "save"}
    location = forms.send(api, "/zones/example.org", **fields).headers["Location"]
    warning = "new.example.org: typo.example.net has no address"
    assert warning in api.get(location).text
    # The URL ends with the encrypted warning. If that is altered, the page leaves the warning out.
    for forged in (location[:-2], f"{location}x"):
        page = api.get(forged)
        assert page.status_code == 200
        assert warning not in page.text


def test_powerdns(api: Api) -> None:
    def rows() -> list[tuple[str, str]]:
        own = [row for row in api.get(POWERDNS).json()["rrsets"] if row["name"] == "shop.example.org."]
        return [(row["type"], record["content"]) for row in own for record in row["records"]]

    assert rows() == [("ALIAS", "lb.example.net.")]
    changes = [
        {"name": "shop.example.org.", "type": "ALIAS", "changetype": "DELETE"},
        {
            "name": "shop.example.org.",
            "type": "A",
            "changetype": "REPLACE",
            "records": [{"content": "192.0.2.1"}],
        },
    ]
    assert api.call("PATCH", POWERDNS, json={"rrsets": changes}).status_code == 204
    assert rows() == [("A", "192.0.2.1")]


def test_external_dns(api: Api) -> None:
    def rows() -> list[dict[str, object]]:
        return [row for row in api.get("/external-dns/records").json() if row["dnsName"] == "shop.example.org"]

    (alias,) = rows()
    assert alias["recordType"] == "ALIAS"
    assert alias["targets"] == ["lb.example.net"]
    address = alias | {"recordType": "A", "targets": ["192.0.2.1"]}
    api.call("POST", "/external-dns/records", json={"delete": [alias], "create": [address]})
    assert rows() == [address]


@pytest.mark.parametrize(
    ("name", "type_", "target"),
    [("shop", "A", "192.0.2.1"), ("shop", "CNAME", "cdn.example.net"), ("new", "ALIAS", "192.0.2.1")],
)
def test_external_dns_is_not_blocked_by_one_name(api: Api, name: str, type_: str, target: str) -> None:
    wrong = {"dnsName": f"{name}.example.org", "recordType": type_, "targets": [target]}
    right = {"dnsName": "app.example.org", "recordType": "A", "targets": ["192.0.2.2"]}
    adjusted = api.call("POST", "/external-dns/adjustendpoints", json=[wrong, right]).json()
    assert api.call("POST", "/external-dns/records", json={"create": adjusted}).status_code == 204
    assert api.get(f"{RRSETS}/app.example.org/A").json()["rdatas"] == ["192.0.2.2"]
    assert set(api.cluster.state.zones[ZONE].aliases) == {SHOP}


def test_external_dns_does_not_exit_for_a_target_without_addresses(api: Api) -> None:
    api.context.prober.lookups.resolver = StubResolver()
    alias = {"dnsName": "shop.example.org", "recordType": "ALIAS", "targets": ["typo.example.net"]}
    response = api.call("POST", "/external-dns/records", json={"updateNew": [alias]})
    assert response.status_code == 503
    assert "would be lost" in response.text


@pytest.mark.parametrize("key", ["?recursive=true", "/ALIAS", "/A"])
def test_etcd_cannot_delete_it(api: Api, key: str) -> None:
    assert 400 <= api.call("DELETE", f"/v2/keys/helix/org/example/shop{key}").status_code < 500
    assert SHOP in api.cluster.state.aliases
    assert api.get(f"{RRSETS}/shop.example.org/ALIAS").json()["addresses"] == ["198.51.100.1"]


def test_its_addresses_do_not_count_as_rrsets(api: Api) -> None:
    count = len(api.get(RRSETS).json()["items"])
    assert api.get("/v1/zones/example.org").json()["rrsets"] == count
    assert [zone["rrsets"] for zone in api.get("/v1/status").json()["zones"]] == [count]


def test_views_have_the_served_ttl_beside_the_stored_one(cluster: FakeCluster) -> None:
    resolver = StubResolver()
    resolver.put("cdn.example.net", "198.51.100.2", ttl_s=10)
    api = Api(cluster, prober__lookups=HostLookups("", State, resolver, EgressPolicy(), time.monotonic, list))
    for type_, text in (("ALIAS", "cdn.example.net."), ("HTTPS", "1 . ipv4hint=auto")):
        path = f"{RRSETS}/shop.example.org/{type_}"
        api.put(path, json={"rdatas": [text], "ttl": 600})
        row = api.get(path).json()
        assert row["ttl"] == 600
        assert row["ttl_now"] == 10
        assert f"600 IN {type_} " in api.get("/v1/zones/example.org/file").text
        (rrset_row,) = (row for row in api.get(POWERDNS).json()["rrsets"] if row["type"] == type_)
        assert rrset_row["ttl"] == 600
        assert api.call("PATCH", POWERDNS, json={"rrsets": [rrset_row | {"changetype": "REPLACE"}]}).is_success
        row = api.get(path).json()
        assert row["ttl"] == 600
        assert row["ttl_now"] == 10
    assert "up to 10 seconds: the TTL of cdn.example.net" in api.get("/v1/explain?name=shop.example.org").text
    assert "max. 10m" in api.get("/zones/example.org").text
