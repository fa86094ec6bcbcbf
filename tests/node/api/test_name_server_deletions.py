"""Only a deletion with ``accept_loss`` takes away the last address of our name servers."""

from typing import Any

import httpx
import pytest
from msgspec.structs import replace

from node.state.name_servers import own_addresses
from node.zone.name import from_text
from tests.support.api.fake_cluster import Api
from tests.support.api.forms import hidden, send
from tests.support.api.internet import ONE, set_nodes
from tests.support.api.pages import text
from tests.support.api.powerdns import SERVER, change

ZONE = "/v1/zones/first.com"
ADDRESS = f"{ZONE}/rrsets/ns1.first.com/A"
CONSENT = {"accept_loss": "true"}
HARM = "the address of ns1.first.com, a name server of"


@pytest.fixture(name="api")
def _api(api: Api) -> Api:
    set_nodes(api, ONE)
    for zone in ("first.com", "second.com"):
        api.put(f"/v1/zones/{zone}", json={}).raise_for_status()
    return api


def has_address(api: Api) -> bool:
    return bool(own_addresses(api.cluster.state, from_text("ns1.first.com")))


def send_batch(api: Api, *operations: dict[str, Any]) -> httpx.Response:
    return api.call("POST", "/v1/batch", params=CONSENT, json={"operations": operations})


def delete_in_dashboard(api: Api, action: str) -> httpx.Response:
    """Send the first form of a deletion."""
    if action == "zone":
        return send(api, "/zones/first.com/settings", action="delete")
    key = api.get("/zones/first.com?q=follows").text.partition('name="selected" value="')[2].partition('"')[0]
    return send(api, "/zones/first.com", action=action, record=key, selected=key)


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [("DELETE", ADDRESS, None), ("PATCH", ADDRESS, {"remove": [ONE]}), ("DELETE", ZONE, None)],
)
def test_deletion_needs_accept_loss(api: Api, method: str, path: str, body: Any) -> None:
    assert HARM in api.call(method, path, json=body).json()["detail"]
    api.call(method, path, json=body, params=CONSENT).raise_for_status()
    assert not has_address(api)


@pytest.mark.parametrize(
    ("method", "body"),
    [("PUT", {"rdatas": [ONE], "disabled": True}), ("PATCH", {"add": [ONE], "disabled": True})],
)
def test_accept_loss_does_not_disable_the_address(api: Api, method: str, body: Any) -> None:
    """``qdns record set --yes`` sends it for other reasons."""
    assert HARM in api.call(method, ADDRESS, json=body, params=CONSENT).json()["detail"]


def test_accept_loss_does_not_help_a_batch(api: Api) -> None:
    assert HARM in send_batch(api, {"method": "DELETE", "path": ADDRESS}).json()["detail"]


def test_batch_may_delete_the_address_before_it_adds_a_service(api: Api) -> None:
    body = {"healthcheck": "none", "endpoints": [ONE]}
    creation = {"method": "PUT", "path": "/v1/services/ns1.first.com", "body": body}
    assert send_batch(api, {"method": "DELETE", "path": ADDRESS}, creation).status_code == 200


def test_powerdns_api_cannot_accept_the_loss(api: Api) -> None:
    body = {"rrsets": [change("DELETE", "ns1.first.com.", "A")]}
    assert HARM in api.call("PATCH", f"{SERVER}/zones/first.com.", json=body, params=CONSENT).json()["error"]


def test_undo_takes_back_a_new_name_server_with_its_address(api: Api) -> None:
    file = f"@ 60 NS ns\nns 60 A {ONE}"
    api.put("/v1/zones/second.com/file", content=file.encode()).raise_for_status()
    assert api.call("POST", f"/v1/audit/{api.cluster.state.index}/undo", json={}).status_code == 200


def test_new_subzone_does_not_hide_the_address_of_its_own_name_server_unasked(api: Api) -> None:
    api.put(f"{ZONE}/dnssec", json={}).raise_for_status()  # a signed parent gets the delegation at once
    api.put(f"{ZONE}/rrsets/ns.lab.first.com/A", json={"rdatas": [ONE]}).raise_for_status()
    response = api.put("/v1/zones/lab.first.com", json={"nameservers": ["ns.lab.first.com"]})
    assert "stops resolving: ns.lab.first.com" in response.json()["detail"]


@pytest.mark.parametrize("path", [ADDRESS, "/v1/zones/second.com"])
def test_accept_loss_is_no_error_before_the_upgrade_is_finished(api: Api, path: str) -> None:
    api.cluster.state = replace(api.cluster.state, format=4)
    assert api.call("DELETE", path, params=CONSENT).status_code == 200


@pytest.mark.parametrize("action", ["delete", "delete-selected", "zone"])
def test_dashboard_shows_the_loss_and_its_button_accepts_it(api: Api, action: str) -> None:
    page = delete_in_dashboard(api, action)
    assert HARM in text(page.text)
    assert has_address(api)
    api.call("POST", page.url.path, data=hidden(page))
    assert not has_address(api)


@pytest.mark.parametrize("action", ["delete-selected", "zone"])
def test_dashboard_asks_about_a_loss_that_its_preview_did_not_show(api: Api, action: str) -> None:
    page = delete_in_dashboard(api, action)
    form = hidden(page)
    del form["shown_harms"]
    assert "Apply this change?" in api.call("POST", page.url.path, data=form).text
    assert has_address(api)


def test_preview_shows_both_losses_that_its_button_accepts(api: Api) -> None:
    api.put(f"{ZONE}/dnssec", json={}).raise_for_status()
    api.put("/v1/zones/lab.first.com", json={"nameservers": ["ns.provider.example"]}).raise_for_status()
    address = "/v1/zones/lab.first.com/rrsets/ns.lab.first.com/A"
    api.put(address, json={"rdatas": ["11.0.0.53"]}).raise_for_status()
    api.put("/v1/zones/third.com", json={"nameservers": ["ns.lab.first.com"]}).raise_for_status()
    page = text(send(api, "/zones/lab.first.com/settings", action="delete").text)
    assert "the address of ns.lab.first.com" in page
    assert "The delegation of lab.first.com" in page


def test_dashboard_offers_no_button_before_the_upgrade_is_finished(api: Api) -> None:
    api.cluster.state = replace(api.cluster.state, format=4)
    page = delete_in_dashboard(api, "zone")
    assert HARM in text(page.text)
    assert "shown_harms" not in hidden(page)
