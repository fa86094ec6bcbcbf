"""Pools, and the addresses of classes, in the API: sites, warnings, harms and previews."""

from typing import Any

import httpx
import pytest

from node.api.changed_answers import find_changed_answers
from node.api.v1.zone_files import finding_rows
from node.health.service import Endpoint
from node.state import tree
from node.state.apply.classes import CLASS
from node.state.endpoint_patterns import matching_keys
from node.state.model.class_types import ClientClass
from node.state.model.command import PutEndpoint, PutZone
from node.state.state import ZoneView
from node.state.zone_view import update_view
from node.zone.name import from_text
from tests.support.api.authentication import bearer, with_token
from tests.support.api.fake_cluster import ZONE, Api
from tests.support.api.findings import ACCEPT, harms_of, warnings_of
from tests.support.api.forms import button_fields, hidden
from tests.support.api.pages import text
from tests.support.state.hosts import COM, alias
from tests.support.state.machine import SETTINGS
from tests.support.state.regions import APP, CUSTOMER, EU, EU_1, US, TwoRegions

SERVERS = {EU: ("192.0.2.1", "192.0.2.2"), US: ("192.0.2.3", "192.0.2.4")}


def put_service(api: Api, name: str, query: str = "", **keys: Any) -> httpx.Response:
    return api.put(f"/v1/services/{name}{query}", json=keys)


def put_pool(api: Api, name: str, query: str = "", **keys: Any) -> httpx.Response:
    endpoints = [{"address": address, "site": name[:2]} for address in SERVERS[name]]
    return put_service(api, name, query, **({"healthcheck": "{}:80", "endpoints": endpoints} | keys))


def put_outer(api: Api, **keys: Any) -> httpx.Response:
    return put_service(api, APP, healthcheck="none", endpoints=[EU, US], **keys)


def published(api: Api, name: str) -> tuple[str, ...]:
    return api.cluster.state.services[from_text(name)].published


def said(response: httpx.Response) -> str:
    return "\n".join(warnings_of(response))


@pytest.fixture(name="api")
def _with_pools(api: Api) -> Api:
    for name, addresses in SERVERS.items():
        put_pool(api, name).raise_for_status()
        for address in addresses:
            api.cluster.vote(address, True, fqdn=from_text(name))
    api.put("/v1/classes/office", json={"networks": ["10.0.0.0/8"], "sites": ["us"]}).raise_for_status()
    return api


# --- sites ----------------------------------------------------------------------------------------


def test_a_failover_finds_a_pool_at_the_site_of_its_servers(api: Api) -> None:
    put_outer(api, mode="active-standby").raise_for_status()
    body = {"services": ["*.example.org"], "action": "start", "to": "site:us"}
    api.call("POST", "/v1/failovers", json=body).raise_for_status()
    assert published(api, APP) == (US, *SERVERS[US])


def test_a_pool_at_two_sites_is_at_neither(api: Api) -> None:
    put_outer(api, mode="active-standby").raise_for_status()
    api.put(f"/v1/services/{US}/endpoints/192.0.2.5", json={"site": "asia"}).raise_for_status()
    assert api.put(f"/v1/services/{APP}/failover", json={"to": "site:us"}).status_code == 404


def test_a_preference_has_an_effect_with_the_sites_of_pools(api: Api) -> None:
    assert "no effect" not in said(put_outer(api, prefer="nearest"))


# --- advice ---------------------------------------------------------------------------------------


def test_a_new_outer_service_suggests_the_mark_once(api: Api) -> None:
    put_pool(api, EU, pool=True).raise_for_status()
    assert f"qdns service set {US} --pool" in said(put_outer(api))
    assert "--pool" not in said(put_outer(api, ttl=30))


def test_a_second_name_suggests_no_mark(api: Api) -> None:
    assert "--pool" not in said(put_service(api, APP, healthcheck="none", endpoints=[EU]))


def test_weights_in_one_of_two_active_pools_get_a_warning(api: Api) -> None:
    put_outer(api).raise_for_status()
    assert f"qdns service set {APP} --selection weighted" in said(put_pool(api, EU, selection="weighted"))
    assert "--selection" not in said(put_pool(api, EU, selection="sticky"))
    assert "--selection" not in said(put_pool(api, US, selection="weighted"))


@pytest.mark.parametrize("keys", [{"mode": "active-standby"}, {"selection": "weighted"}])
def test_weights_in_a_pool_that_answers_alone_get_no_warning(api: Api, keys: dict[str, str]) -> None:
    put_outer(api, **keys).raise_for_status()
    assert "--selection" not in said(put_pool(api, EU, selection="weighted"))


@pytest.mark.parametrize("failback", ["auto", "manual"])
def test_a_replacement_that_makes_a_pool_short_gets_a_warning(api: Api, failback: str) -> None:
    put_pool(api, EU, min_up=2).raise_for_status()
    put_outer(api, mode="active-standby", failback=failback).raise_for_status()
    keys = {"min_up": 2, "endpoints": ["192.0.2.1", "192.0.2.5"]}
    findings = put_pool(api, EU, "?dry_run=true", **keys).json()["findings"]
    assert [finding["code"] for finding in findings] == ["pool_short"]

    warnings = said(put_pool(api, EU, **keys))
    assert published(api, APP) == (US, *SERVERS[US])
    assert f"{EU} has fewer working servers than its min_up, so the visitors of {APP} leave it" in warnings
    assert (f"qdns endpoint failback {APP}/{EU}" in warnings) == (failback == "manual")


def test_a_short_pool_on_standby_gets_no_warning(api: Api) -> None:
    put_pool(api, US, min_up=2).raise_for_status()
    put_outer(api, mode="active-standby").raise_for_status()
    assert "min_up" not in said(put_pool(api, US, min_up=2, endpoints=["192.0.2.3", "192.0.2.5"]))


def test_a_tree_that_is_too_large_for_weights_is_reported(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tree, "ADDRESSES_BELOW_MAX", 3)
    warning = "the weights and prefer of its pools have no effect"
    assert warning not in said(put_outer(api))

    put_pool(api, EU, selection="weighted").raise_for_status()
    api.cluster.do(alias("shop.example.org", APP))
    assert warning in said(put_outer(api, ttl=30))
    for path in (
        "/v1/status",
        f"/v1/explain?name={APP}",
        "/v1/explain?name=shop.example.org",
        f"/services/{APP}",
    ):
        assert warning in api.get(path).text.lower(), path


def test_the_refusal_of_weights_above_standbys_points_to_the_pool(api: Api) -> None:
    response = put_outer(api, mode="active-standby", selection="weighted")
    assert "set selection and the weights in that pool" in response.text


def test_the_zone_check_warns_of_a_cname_to_a_pool_that_nobody_visits(api: Api) -> None:
    def list_warned() -> list[str]:
        state = api.cluster.state
        return [row.name for row in finding_rows(state, state.zones[ZONE]) if "--no-pool" in row.text]

    for label in ("direct", "region"):
        path = f"/v1/zones/example.org/rrsets/{label}.example.org/CNAME"
        api.put(path, json={"rdatas": [f"{EU}."]}).raise_for_status()
    put_service(api, APP, healthcheck="none", endpoints=["region.example.org", US]).raise_for_status()
    assert list_warned() == []
    put_pool(api, EU, pool=True).raise_for_status()
    assert list_warned() == ["direct.example.org"]


# --- fixed records of a class ---------------------------------------------------------------------


def put_fixed(api: Api, name: str) -> httpx.Response:
    return api.put(f"/v1/zones/example.org/rrsets/{name}/A/for/office", json={"rdatas": ["10.0.0.1"]})


def test_a_service_over_the_fixed_records_of_a_class_is_a_harm(api: Api) -> None:
    assert warnings_of(put_fixed(api, APP)) == []
    response = put_outer(api)
    assert harms_of(response) == ["class_without_failover"]
    assert "--class-address office=ADDRESS" in response.json()["detail"]

    put_service(api, APP, ACCEPT, healthcheck="none", endpoints=[EU, US]).raise_for_status()
    assert put_outer(api, ttl=30).is_success


@pytest.mark.parametrize(("target", "harms"), [(EU, ["class_without_failover"]), ("host.example.org", [])])
def test_an_alias_over_them_is_a_harm_if_it_leads_to_a_service(api: Api, target: str, harms: list[str]) -> None:
    rrsets = "/v1/zones/example.org/rrsets"
    api.put(f"{rrsets}/host.example.org/A", json={"rdatas": ["192.0.2.9"]}).raise_for_status()
    put_fixed(api, APP).raise_for_status()
    assert harms_of(api.put(f"{rrsets}/{APP}/ALIAS", json={"rdatas": [f"{target}."]})) == harms


def test_a_fixed_record_at_a_service_gets_a_warning(api: Api) -> None:
    assert f"the class office gets its fixed {EU} A, also when that server is down" in said(put_fixed(api, EU))


# --- previews and undo ----------------------------------------------------------------------------


def preview(response: httpx.Response) -> dict[tuple[str, str], list[str]]:
    return {
        (row["name"], row["clients"]): row["after"] for row in response.raise_for_status().json()["answers"]
    }


def test_a_preview_shows_the_addresses_of_a_class_in_all_names(api: Api) -> None:
    put_outer(api, mode="active-standby").raise_for_status()
    body = {"site": "eu", "class_addresses": ["office=10.0.0.1"]}
    response = api.put(f"/v1/services/{EU}/endpoints/192.0.2.1?dry_run=true", json=body)
    own = ["10.0.0.1", "192.0.2.2"]
    assert preview(response) == {(EU, "class office"): own, (APP, "class office"): own}


def test_a_preview_shows_the_nearest_pool_of_a_class(api: Api) -> None:
    put_outer(api).raise_for_status()
    keys = {"healthcheck": "none", "endpoints": [EU, US], "prefer": "nearest"}
    assert preview(put_service(api, APP, "?dry_run=true", **keys)) == {(APP, "class office"): list(SERVERS[US])}


def test_a_preview_hides_the_classes_of_a_pool_in_another_zone() -> None:
    cluster = TwoRegions()
    cluster.do(CLASS.put(ClientClass("office")))
    before = cluster.state
    changed = cluster.do(
        PutEndpoint(from_text(EU), Endpoint(EU_1, class_addresses=("office=10.0.0.1",)))
    ).changed
    assert CUSTOMER in {row.name for row in find_changed_answers(before, before, cluster.state, changed)}
    view = update_view(ZoneView(readable=frozenset([COM])), before)
    assert find_changed_answers(view, before, cluster.state, changed) == []


def as_customer(api: Api) -> Api:
    """Return a client that is limited to example.com, where an administrator has put a service above the pools."""
    api.cluster.do(PutZone(COM, SETTINGS))
    put_service(api, CUSTOMER, healthcheck="none", endpoints=[EU, US]).raise_for_status()
    return with_token(api.cluster, "write zone=example.com")


def test_the_preview_of_a_customer_shows_no_change_for_the_weights_of_hidden_pools(api: Api) -> None:
    endpoints = [{"address": "192.0.2.1"}, {"address": "192.0.2.2", "site": "us"}]
    put_pool(api, EU, prefer="nearest", endpoints=endpoints).raise_for_status()
    customer = as_customer(api)
    body = {"healthcheck": "none", "endpoints": [EU, US], "ttl": 3}
    index = (
        customer.put(f"/v1/services/{CUSTOMER}", json=body, headers=bearer()).raise_for_status().json()["index"]
    )
    response = customer.get(f"/v1/audit/{index}/undo", headers=bearer())
    rows = response.raise_for_status().json()["answers"]
    assert [(row["clients"], row["before"] == row["after"]) for row in rows] == [("", True)]


def test_a_customer_reads_no_address_of_a_class_in_another_zone(api: Api) -> None:
    customer = as_customer(api)
    api.put(
        f"/v1/services/{EU}/endpoints/{EU_1}", json={"class_addresses": ["office=10.0.0.1"]}
    ).raise_for_status()
    paths = (
        f"/v1/explain?name={CUSTOMER}&from=10.9.9.9",
        f"/query?name={CUSTOMER}&from=10.9.9.9",
        f"/v1/services/{CUSTOMER}",
        f"/services/{CUSTOMER}",
        "/v1/search?q=10.0.0.0/8",
        "/v1/search?q=office",
        "/v1/audit",
        "/v1/events",
        "/v1/status",
    )
    for path in paths:
        assert "10.0.0.1" not in customer.get(path, headers=bearer()).raise_for_status().text, path


def test_a_class_and_its_addresses_are_undone_and_redone_together(api: Api) -> None:
    endpoint = {"class_addresses": ["lab=10.0.0.1"]}
    operations = [
        {"method": "PUT", "path": "/v1/classes/lab", "body": {"networks": ["172.16.0.0/12"]}},
        {"method": "PUT", "path": f"/v1/services/{EU}/endpoints/192.0.2.1", "body": endpoint},
    ]
    response = api.call("POST", "/v1/batch", json={"operations": operations})
    for has_class in (False, True):
        index = response.raise_for_status().json()["index"]
        response = api.call("POST", f"/v1/audit/{index}/undo", json={})
        assert response.is_success, response.text
        assert ("lab" in api.cluster.state.classes) == has_class
        assert bool(api.cluster.state.services[from_text(EU)].class_addresses) == has_class


# --- status and dashboard -------------------------------------------------------------------------


@pytest.mark.parametrize(("is_marked", "severity"), [(True, "note"), (False, "warning")])
def test_a_drained_pool_that_nobody_visits_is_only_a_note(api: Api, *, is_marked: bool, severity: str) -> None:
    put_pool(api, EU, pool=is_marked).raise_for_status()
    put_outer(api, mode="active-standby").raise_for_status()
    for address in SERVERS[EU]:
        api.put(f"/v1/services/{EU}/endpoints/{address}/drain?allow_empty=true", json={}).raise_for_status()
    problems = api.get("/v1/status").json()["problems"]
    assert [problem["severity"] for problem in problems if problem["code"] == "no_address"] == [severity]


def test_the_form_of_an_endpoint_saves_its_addresses_for_classes(api: Api) -> None:
    path = f"/services/{EU}/endpoints/192.0.2.1"
    form = hidden(api.get(path)) | {"action": "save", "class_addresses": "office=10.0.0.1"}
    assert api.call("POST", path, data=form).is_redirect
    assert "office: 10.0.0.1" in text(api.get(f"/services/{EU}").text)


def test_the_form_of_a_pool_as_an_endpoint_has_no_addresses_for_classes(api: Api) -> None:
    put_outer(api).raise_for_status()
    assert "class_addresses" not in api.get(f"/services/{APP}/endpoints/{EU}").raise_for_status().text


def test_a_short_pool_says_why_it_is_not_in_dns(api: Api) -> None:
    put_pool(api, EU, min_up=2).raise_for_status()
    put_outer(api, mode="active-standby").raise_for_status()
    api.cluster.vote("192.0.2.1", False, fqdn=from_text(EU))
    row = api.get(f"/v1/services/{APP}").json()["endpoints"][0]
    assert row["reason"] == "short"
    assert "fewer working servers than its min_up" in row["why_not_published"]


def test_the_search_finds_the_address_of_a_class(api: Api) -> None:
    path = f"/v1/services/{EU}/endpoints/192.0.2.1"
    api.put(path, json={"class_addresses": ["office=10.0.0.1"]}).raise_for_status()
    (row,) = api.get("/v1/search?q=10.0.0.1").json()["items"]
    assert row["note"] == "for office in place of 192.0.2.1, in DNS"


def test_the_search_drains_and_undrains_a_server_by_its_address_for_a_class(api: Api) -> None:
    path = f"/v1/services/{EU}/endpoints/192.0.2.1"
    api.put(path, json={"class_addresses": ["office=10.0.0.1"]}).raise_for_status()
    put_outer(api, mode="active-standby").raise_for_status()
    search = "/search?q=10.0.0.1&switch_off=1"

    preview_page = api.call("POST", "/services", data=button_fields(api.get(search), "Drain everywhere"))
    api.call("POST", "/services", data=hidden(preview_page))
    assert published(api, APP) == (EU, "192.0.2.2")
    assert "It is still drained in" in text(api.get(search).text)


@pytest.mark.parametrize("pattern", ["10.0.0.*", "10.0.0.0/8"])
def test_no_pattern_matches_the_address_of_a_class(api: Api, pattern: str) -> None:
    """The deletion of an internal network's endpoints must not delete public ones."""
    path = f"/v1/services/{EU}/endpoints/192.0.2.1"
    api.put(path, json={"class_addresses": ["office=10.0.0.1"]}).raise_for_status()
    assert list(matching_keys(api.cluster.state.services[from_text(EU)], pattern)) == []
