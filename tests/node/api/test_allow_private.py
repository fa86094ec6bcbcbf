"""A write cannot give a public zone a private address from a lookup, unless the zone has ``allow_private``."""

import time
from typing import Any

import pytest
from msgspec.structs import replace

from node.probe.hosts.host_lookups import HostLookups
from node.state.changes.plan import DesiredState, make_plan
from node.state.model.command import BatchCommand, PutZone
from node.state.state import State
from node.state.zone_defaults import allows_private
from node.util.egress import EgressPolicy
from node.zone.name import from_text
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.forms import send
from tests.support.probe.resolvers import StubResolver
from tests.support.state.hosts import SETTINGS

SHOP = from_text("shop.zz")
ZONE = "/v1/zones/shop.zz"
ALIAS = f"{ZONE}/rrsets/tools.shop.zz/ALIAS"
SERVICE = "/v1/services/www.shop.zz"
SERVERS = {"nameservers": ["ns.provider.zz"]}
PRIVATE = "172.31.0.5"
PUBLIC = "11.0.0.1"
LOOKUPS = {
    "vm.cloud.zz": (PRIVATE,),
    "local.cloud.zz": ("127.0.0.1", "::1"),
    "dual.cloud.zz": (PRIVATE, "2600::1"),
    "mixed.cloud.zz": (PUBLIC, PRIVATE, "fd00::1"),
}
TO_VM = {"rdatas": ["vm.cloud.zz"]}


@pytest.fixture(name="api")
def _api(cluster: FakeCluster) -> Api:
    cluster.do(PutZone(SHOP, SETTINGS))
    resolver = StubResolver()
    for name, addresses in LOOKUPS.items():
        resolver.put(name, *addresses)
    return Api(cluster, prober__lookups=HostLookups("", State, resolver, EgressPolicy(), time.monotonic, list))


def allow(api: Api, *, is_allowed: bool = True) -> Any:
    return api.put(ZONE, json=SERVERS | {"allow_private": is_allowed})


def put_service(api: Api, host: str, **keys: Any) -> Any:
    return api.put(SERVICE, json={"healthcheck": "none", "endpoints": [host]} | keys)


@pytest.mark.parametrize("host", ["vm.cloud.zz", "local.cloud.zz", "dual.cloud.zz"])
def test_name_without_a_usable_address_is_refused_with_both_cures(api: Api, host: str) -> None:
    for refusal in (api.put(ALIAS, json={"rdatas": [host]}).json(), put_service(api, host).json()):
        assert f"the private address {LOOKUPS[host][0]}" in refusal["detail"]
        assert "[checks] resolvers" in refusal["hint"]
        assert "qdns zone set shop.zz --allow-private" in refusal["hint"]
    assert not api.cluster.state.aliases


def test_name_gets_only_its_public_addresses(api: Api) -> None:
    api.put(ALIAS, json={"rdatas": ["mixed.cloud.zz"]})
    assert api.get(ALIAS).json()["addresses"] == [PUBLIC]


def test_setting_allows_it(api: Api) -> None:
    allow(api)
    api.put(ALIAS, json=TO_VM)
    assert api.get(ALIAS).json()["addresses"] == [PRIVATE]


def test_setting_counts_in_the_same_write(api: Api) -> None:
    operations = [
        {"method": "PUT", "path": ZONE, "body": SERVERS | {"allow_private": True}},
        {"method": "PUT", "path": ALIAS, "body": TO_VM},
    ]
    api.call("POST", "/v1/batch", json={"operations": operations}).raise_for_status()
    assert api.get(ALIAS).json()["addresses"] == [PRIVATE]


def test_internal_zone_and_cname_are_spared(api: Api) -> None:
    assert api.put("/v1/zones/example.org/rrsets/tools.example.org/ALIAS", json=TO_VM).is_success
    assert put_service(api, "vm.cloud.zz", answer="cname").is_success


def test_cname_that_becomes_addresses_is_refused(api: Api) -> None:
    put_service(api, "vm.cloud.zz", answer="cname")
    assert "the private address" in put_service(api, "vm.cloud.zz").text


def test_cname_that_becomes_addresses_gets_only_the_public_ones(api: Api) -> None:
    put_service(api, "mixed.cloud.zz", answer="cname")
    put_service(api, "mixed.cloud.zz").raise_for_status()
    assert api.get(SERVICE).json()["hosts"][0]["addresses"] == [PUBLIC]


def put_target(api: Api, name: str, zone: str = "pushed.zz", **keys: Any) -> Any:
    body = {"type": "rfc2136", "server": f"192.0.2.53:{len(name)}", "zones": [zone]} | keys
    return api.put(f"/v1/push/{name}", json=body)


def put_pushed_service(api: Api, zone: str = "pushed.zz") -> Any:
    body = {"healthcheck": "none", "endpoints": ["vm.cloud.zz"], "zone": zone}
    return api.put(f"/v1/services/www.{zone}", json=body)


def test_zone_at_a_push_target_is_public_unless_all_its_targets_allow_it(api: Api) -> None:
    put_target(api, "inside", allow_private=True).raise_for_status()
    put_target(api, "outside").raise_for_status()
    assert "qdns push set TARGET --allow-private" in put_pushed_service(api).json()["hint"]
    api.call("DELETE", "/v1/push/outside").raise_for_status()
    assert put_pushed_service(api).is_success
    assert "private_address" not in api.get("/v1/status").text


def test_internal_zone_at_a_push_target_is_spared(api: Api) -> None:
    put_target(api, "inside", "corp.internal").raise_for_status()
    assert put_pushed_service(api, "corp.internal").is_success


def test_status_warns_of_a_private_address_that_a_push_target_has(api: Api) -> None:
    put_pushed_service(api).raise_for_status()
    put_target(api, "outside").raise_for_status()
    (problem,) = [row for row in api.get("/v1/status").json()["problems"] if row["code"] == "private_address"]
    assert "qdns push set TARGET --allow-private" in problem["text"]
    assert problem["next"] == ["qdns", "push", "list"]


def test_push_target_cannot_allow_it_before_the_upgrade_is_finished(api: Api) -> None:
    api.cluster.state = replace(api.cluster.state, format=5)
    assert put_target(api, "inside", allow_private=False).is_success
    assert "qdns upgrade" in put_target(api, "inside", allow_private=True).text


@pytest.mark.parametrize(("server", "is_refused"), [("11.0.0.53", True), ("10.0.0.53", False)])
def test_import_is_judged_by_the_zone_that_it_creates(api: Api, server: str, is_refused: bool) -> None:
    reply = api.put("/v1/zones/new.zz/file", content=f"@ 60 NS ns\nns 60 A {server}\n@ 60 ALIAS vm.cloud.zz.")
    assert ("qdns zone create new.zz --allow-private" in reply.text) == is_refused
    assert (from_text("new.zz") in api.cluster.state.zones) != is_refused


def test_name_that_has_a_private_address_can_still_be_edited(api: Api) -> None:
    allow(api)
    put_service(api, "vm.cloud.zz")
    allow(api, is_allowed=False)
    assert put_service(api, "vm.cloud.zz", family="ipv4").is_success
    assert PRIVATE in api.get(SERVICE).json()["published"]


def test_undo_brings_a_private_address_back(api: Api) -> None:
    allow(api)
    api.put(ALIAS, json=TO_VM)
    allow(api, is_allowed=False)
    index = api.call("DELETE", ALIAS).json()["index"]
    api.call("POST", f"/v1/audit/{index}/undo", json={})
    assert api.get(ALIAS).json()["addresses"] == [PRIVATE]


def test_nothing_changes_before_the_upgrade_is_finished(api: Api) -> None:
    api.cluster.state = replace(api.cluster.state, format=5)
    assert api.put(ALIAS, json=TO_VM).is_success
    assert "private_address" not in api.get("/v1/status").text
    assert allow(api, is_allowed=False).is_success
    assert "qdns upgrade" in allow(api).text


def test_setting_stays_if_a_request_omits_it(api: Api) -> None:
    allow(api)
    api.put(ZONE, json=SERVERS | {"negative_ttl": 5})
    assert api.get(ZONE).json()["allow_private"]


def test_setting_changes_the_version_of_the_zone_and_can_be_undone(api: Api) -> None:
    api.put(ZONE, json=SERVERS)
    index = allow(api).json()["index"]
    assert api.get(ZONE).json()["index"] == index
    api.call("POST", f"/v1/audit/{index}/undo", json={})
    assert not api.get(ZONE).json()["allow_private"]


def test_setting_returns_with_a_deleted_zone(api: Api) -> None:
    allow(api)
    index = api.call("DELETE", ZONE).json()["index"]
    assert not allows_private(api.cluster.state, SHOP)
    api.call("POST", f"/v1/audit/{index}/undo", json={})
    assert allows_private(api.cluster.state, SHOP)


def test_setting_of_many_zones_and_of_a_template(api: Api) -> None:
    api.call("PATCH", "/v1/zones", json={"zones": ["*.zz"], "allow_private": True})
    api.put("/v1/zones/copy.zz", json={"template": "shop.zz"})
    assert api.get("/v1/zones/copy.zz").json()["allow_private"]


@pytest.mark.parametrize("zone", ["shop.zz", "new.zz"])
def test_plan_follows_the_file(api: Api, zone: str) -> None:
    for wanted in (True, None):
        desired = DesiredState((PutZone(from_text(zone), SETTINGS, allow_private=wanted),))
        api.cluster.do(BatchCommand(make_plan(api.cluster.state, desired).steps))
        assert allows_private(api.cluster.state, from_text(zone)) == bool(wanted)
        assert make_plan(api.cluster.state, desired).steps == ()


def test_dashboard_sets_and_clears_it(api: Api) -> None:
    form = {"action": "settings", "nameservers": "ns.provider.zz"}
    send(api, "/zones/shop.zz/settings", **form, allow_private="on")
    assert allows_private(api.cluster.state, SHOP)
    send(api, "/zones/shop.zz/settings", **form)
    assert not allows_private(api.cluster.state, SHOP)
