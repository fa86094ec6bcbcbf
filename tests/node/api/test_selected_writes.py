"""Writes with selectors: their limits, their plans, and what a limited client can do with them."""

from typing import Any

import httpx
import pytest
from msgspec.structs import replace

from node.api.v1 import many_zones, records, selected_writes
from node.state.apply import tokens
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.changes import staging
from node.state.model.command import PutZone
from node.state.model.command_types import ApiToken
from node.state.model.secondary_types import SecondaryZone
from node.zone.name import format_name, from_text
from tests.support.api import customers
from tests.support.api.customers import BLUE, MAIL, add_customers
from tests.support.api.fake_cluster import SEED, SETTINGS, Api, FakeCluster
from tests.support.api.tokens import SECRET, bearer, digest_of

CAA = {"action": "add", "name": "@", "type": "CAA", "rdatas": ["0 issue ca.example"]}
WRITES = {
    "add": ("POST /v1/rrsets", "zones", "{}", CAA),
    "delete": ("POST /v1/rrsets", "zones", "{}", {"action": "delete", "name": "@", "type": "MX"}),
    "replace": ("POST /v1/records/apply", "zones", "{}", {"data": MAIL, "new_data": "198.51.100.26"}),
    "word": (
        "POST /v1/records/apply",
        "zones",
        "{}",
        {"type": "TXT", "data": MAIL, "new_data": "198.51.100.26", "word": True},
    ),
    "zone set": ("PATCH /v1/zones", "zones", "{}", {"negative_ttl": 30}),
    "sign": ("POST /v1/dnssec", "zones", "{}", {}),
    "endpoint set": (
        "POST /v1/endpoints",
        "endpoints",
        "*{}/tag:blue",
        {"action": "set", "settings": {"priority": 3}},
    ),
    "endpoint delete": ("POST /v1/endpoints", "endpoints", f"*{{}}/{BLUE}", {"action": "delete"}),
    "drain": ("POST /v1/overrides", "endpoints", "*{}/tag:blue", {"action": "drain"}),
    "failover": ("POST /v1/failovers", "services", "*{}", {"action": "start", "to": "tag:green"}),
    "maintenance": ("POST /v1/maintenances", "services", "*{}/site:fra", {"action": "start"}),
}


def send(api: Api, write: str, pattern: str, query: str = "", token: str = "", **more: Any) -> httpx.Response:
    route, key, selector, body = WRITES[write]
    method, path = route.split()
    body = body | {key: [selector.format(pattern)]} | more
    return api.call(method, path + query, json=body, headers=bearer(token) if token else {})


def grant(cluster: FakeCluster, *scopes: str) -> None:
    cluster.do(tokens.TOKEN.put(ApiToken("customer", bytes.fromhex(digest_of(SECRET)), scopes), force=True))


def hoster(*others: str) -> Api:
    """Return a cluster with a customer's two zones and token. The log index does not depend on the other zones."""
    cluster = FakeCluster()
    cluster.do(SEED)
    add_customers(cluster, "a.shop", "b.shop")
    grant(cluster, "write zone=a.shop", "write zone=b.shop")
    add_customers(cluster, *others)
    if others:
        cluster.do(SECONDARY_ZONE.put(SecondaryZone(from_text("second.shop"), ("192.0.2.53:53",))))
    while cluster.state.index < 20:
        cluster.do(PutZone(from_text("a.shop"), SETTINGS))
    return Api(cluster)


OTHERS = ("rival.shop", "rival.blog", "*.shop")


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("pattern", ["*", "*.shop", "rival*", "rival.shop", "s*.shop"])
def test_other_customers_change_no_response(monkeypatch: pytest.MonkeyPatch, write: str, pattern: str) -> None:
    """Counts, skipped objects, errors and limits are the same, whether or not there are other zones."""
    monkeypatch.setattr(many_zones, "IMPORTS_MAX", 2)
    monkeypatch.setattr(records, "IMPORTS_MAX", 2)
    monkeypatch.setattr(selected_writes, "OBJECTS_MAX", 2)
    alone = hoster()
    shared = hoster(*OTHERS)
    before = shared.cluster.state
    # Each dry run of a signing makes other keys, whose tags are in its events.
    for query in ("",) if write == "sign" else ("?dry_run=true", ""):
        expected, response = (send(api, write, pattern, query, SECRET) for api in (alone, shared))
        assert response.status_code == (200 if pattern in ("*", "*.shop") else 404)
        assert response.text == expected.text
        assert response.headers.get("Qdns-Warning") == expected.headers.get("Qdns-Warning")
    after = shared.cluster.state
    for zone in OTHERS:
        assert after.zones[from_text(zone)] is before.zones[from_text(zone)]
        assert after.services[from_text(f"www.{zone}")] is before.services[from_text(f"www.{zone}")]


@pytest.mark.parametrize("selector", ["*/tag:blue", BLUE, "*rival*/*", "www.rival.shop/*"])
def test_other_customers_are_not_listed(selector: str) -> None:
    path = f"/v1/services?endpoints={selector}"
    expected, response = (api.get(path, headers=bearer(SECRET)) for api in (hoster(), hoster(*OTHERS)))
    assert response.text == expected.text


@pytest.mark.parametrize("write", ["add", "replace", "zone set", "sign"])
def test_pattern_skips_zones_that_the_client_can_only_read(api: Api, write: str) -> None:
    add_customers(api.cluster, "a.shop", "b.shop")
    grant(api.cluster, "read", "write zone=a.shop")
    before = api.cluster.state.zones
    assert send(api, write, "b.shop", token=SECRET).status_code == 403
    assert "you lack the scope records:write zone=b.shop" in send(api, write, "*.shop", token=SECRET).text
    changed = [format_name(apex) for apex, zone in api.cluster.state.zones.items() if zone is not before[apex]]
    assert changed == ["a.shop"]


@pytest.mark.parametrize("write", ["endpoint set", "endpoint delete", "failover", "maintenance"])
def test_services_that_the_client_can_only_read_stop_all(api: Api, write: str) -> None:
    add_customers(api.cluster, "a.shop", "b.shop")
    grant(api.cluster, "read", "write zone=a.shop")
    before = api.cluster.state.services
    assert send(api, write, ".shop", token=SECRET).status_code == 403
    assert api.cluster.state.services is before


@pytest.mark.parametrize("write", ["add", "replace", "zone set", "endpoint set", "failover", "maintenance"])
def test_too_many_are_refused_at_once(api: Api, monkeypatch: pytest.MonkeyPatch, write: str) -> None:
    monkeypatch.setattr(many_zones, "IMPORTS_MAX", 2)
    monkeypatch.setattr(records, "IMPORTS_MAX", 2)
    monkeypatch.setattr(selected_writes, "OBJECTS_MAX", 2)
    add_customers(api.cluster, "a.shop", "b.shop", "c.shop")
    before = api.cluster.state
    problem = send(api, write, "*.shop").json()
    assert problem["detail"].startswith("at most 2 ")
    assert problem["hint"].startswith("split the change")
    assert api.cluster.state is before


def test_too_many_bytes_are_refused(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(selected_writes, "ENTRY_BYTES_MAX", 200)
    add_customers(api.cluster, "a.shop", "b.shop", "c.shop")
    assert send(api, "add", "*.shop").status_code == 413


def test_zones_that_one_entry_cannot_sign_are_queued(api: Api) -> None:
    add_customers(api.cluster, *(f"z{number:03}.shop" for number in range(101)))
    assert send(api, "sign", "*.shop").status_code == 200
    assert sum(signing.is_queued for signing in api.cluster.state.signing.values()) == 101


def test_refusal_of_format_5_says_how_many_zones_fit(api: Api) -> None:
    api.cluster.state = replace(api.cluster.state, format=5)
    add_customers(api.cluster, *(f"z{number:03}.shop" for number in range(101)))
    assert "only for the 100 zones before z100.shop" in send(api, "sign", "*.shop").json()["detail"]
    assert send(api, "sign", "", zones=[f"z{number:03}.shop" for number in range(100)]).status_code == 200


def test_large_change_is_staged_and_has_one_undo(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(staging, "ENTRY_RRSETS_MAX", 1)
    add_customers(api.cluster, "a.shop", "b.shop")
    before = api.cluster.state.index
    assert len(send(api, "add", "*.shop", "?dry_run=true").json()["changes"]) == 2
    index = send(api, "add", "*.shop").json()["index"]
    assert index == before + 2
    assert customers.records(api.cluster, "b.shop", "@", "CAA") == ['0 issue "ca.example"']
    api.call("POST", f"/v1/audit/{index}/undo", json={})
    assert customers.records(api.cluster, "b.shop", "@", "CAA") == []


def test_large_change_keeps_its_leases(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(staging, "ENTRY_RRSETS_MAX", 1)
    add_customers(api.cluster, "a.shop", "b.shop")
    send(api, "add", "*.shop", lease_s=600)
    assert len(api.cluster.state.leases) == 2
    send(api, "add", "*.shop")
    assert not api.cluster.state.leases


@pytest.mark.parametrize("write", ["add", "zone set", "sign", "endpoint delete"])
def test_plan_does_not_cover_a_later_zone(api: Api, write: str) -> None:
    add_customers(api.cluster, "a.shop")
    plan = send(api, write, "*.shop", "?dry_run=true").json()["plan"]
    add_customers(api.cluster, "b.shop")
    assert send(api, write, "*.shop", plan=plan).status_code == 412


def test_plan_does_not_cover_a_later_record(api: Api) -> None:
    add_customers(api.cluster, "a.shop")
    plan = send(api, "delete", "*.shop", "?dry_run=true").json()["plan"]
    api.call("PATCH", "/v1/zones/a.shop/rrsets/@/MX", json={"add": ["20 www"]})
    assert send(api, "delete", "*.shop", plan=plan).status_code == 412


@pytest.mark.parametrize(
    ("write", "more"),
    [
        ("add", {"rdatas": []}),
        ("add", {"replace": True}),
        ("add", {"zones": []}),
        ("add", {"zones": [""]}),
        ("add", {"class_name": ""}),
        ("delete", {"ttl": 5}),
        ("word", {"data": "two words"}),
        ("zone set", {"negative_ttl": None}),
        ("endpoint set", {"settings": {}}),
        ("endpoint set", {"settings": {"colour": "red"}}),
        ("endpoint delete", {"settings": {"weight": 2}}),
        ("failover", {"to": ""}),
        ("failover", {"action": "end"}),
        ("maintenance", {"action": "end", "for_s": 5}),
    ],
)
def test_invalid_body(api: Api, write: str, more: dict[str, Any]) -> None:
    add_customers(api.cluster, "a.shop")
    assert send(api, write, "*.shop", **more).status_code == 422


def test_force_after_the_preview_does_not_end(api: Api) -> None:
    add_customers(api.cluster, "a.shop")
    body = {"services": ["*.shop"], "action": "end"}
    api.call("POST", "/v1/overrides", json={"endpoints": ["*.shop/tag:green"], "action": "force-up"})
    plan = api.call("POST", "/v1/failovers?dry_run=true", json=body).json()["plan"]
    api.call("POST", "/v1/overrides", json={"endpoints": ["*.shop/tag:blue"], "action": "force-down"})
    assert api.call("POST", "/v1/failovers", json=body | {"plan": plan}).status_code == 412


def test_more_signed_zones_than_one_entry_can_change(api: Api) -> None:
    add_customers(api.cluster, *(f"z{number:03}.shop" for number in range(300)))
    for hundred in range(3):
        send(api, "sign", f"z{hundred}*")
    assert len(api.cluster.state.signing) == 300
    assert len(send(api, "add", "*.shop").json()["selected"]) == 300
