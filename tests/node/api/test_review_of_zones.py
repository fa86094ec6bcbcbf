"""The harms that concern subzones, wildcards and name servers, and the ordinary work beside them."""

import httpx
import pytest

from node.state.changes.plan import DesiredState
from node.state.model.command import PutZone
from node.zone.name import from_text
from node.zone.rrset import NS
from tests.support.api import plans
from tests.support.api.dnssec import sign
from tests.support.api.fake_cluster import SETTINGS, ZONE, Api
from tests.support.api.findings import ACCEPT, harms_of, warnings_of

LAB = from_text("lab.example.org")
CHILD = "/v1/zones/lab.example.org"
HERE = {"nameservers": ["ns1.example.org"]}
PROVIDER = "ns.provider.example."
PROVIDER_DS = "4711 13 2 " + "ab" * 32
LAB_FILE = "@ NS ns1.example.org.\nwww A 192.0.2.7\n"


def path_of(name: str, type_: str) -> str:
    return f"/v1/zones/example.org/rrsets/{name}.example.org/{type_}"


def put(api: Api, name: str, type_: str, *rdatas: str, query: str = "") -> httpx.Response:
    return api.put(path_of(name, type_) + query, json={"rdatas": rdatas})


def undo(api: Api, write: httpx.Response, query: str = "") -> httpx.Response:
    return api.call("POST", f"/v1/audit/{write.headers['Qdns-Undo']}/undo{query}", json={})


def patch_like_powerdns(api: Api, name: str, type_: str, content: str) -> httpx.Response:
    rrset = {"name": name, "type": type_, "ttl": 60, "changetype": "REPLACE", "records": [{"content": content}]}
    return api.call("PATCH", "/api/v1/servers/localhost/zones/example.org.", json={"rrsets": [rrset]})


@pytest.fixture(autouse=True)
def _give_the_name_server_an_address(api: Api) -> None:
    put(api, "ns1", "A", "192.0.2.53").raise_for_status()


# --- delegation_overridden --------------------------------------------------------------------------


def test_empty_zone_at_a_delegation_to_a_provider_is_refused(api: Api) -> None:
    put(api, "lab", "NS", PROVIDER)
    assert harms_of(api.put(CHILD, json=HERE)) == ["delegation_overridden"]


@pytest.mark.parametrize("servers", [["ns1.example.org."], ["ns1.example.org.", PROVIDER]])
def test_empty_zone_at_a_delegation_to_the_cluster_passes(api: Api, servers: list[str]) -> None:
    put(api, "lab", "NS", *servers)
    assert api.put(CHILD, json=HERE).is_success


def test_copy_of_a_delegated_zone_passes(api: Api) -> None:
    put(api, "lab", "NS", PROVIDER)
    assert api.put(f"{CHILD}/file", content=LAB_FILE).is_success


def test_powerdns_api_only_warns_of_an_empty_zone(api: Api) -> None:
    put(api, "lab", "NS", PROVIDER)
    body = {"name": "lab.example.org.", "kind": "Native", "nameservers": ["ns1.example.org."]}
    response = api.call("POST", "/api/v1/servers/localhost/zones", json=body)
    assert "is delegated to ns.provider.example" in warnings_of(response)[0]


# --- ds_mismatch ------------------------------------------------------------------------------------


@pytest.fixture(name="at_provider")
def _at_provider(api: Api) -> Api:
    """A provider serves the signed subzone."""
    sign(api.cluster)
    put(api, "lab", "NS", PROVIDER).raise_for_status()
    put(api, "lab", "DS", PROVIDER_DS).raise_for_status()
    return api


@pytest.fixture(name="copied")
def _copied(at_provider: Api) -> Api:
    """The cluster has a signed copy, too."""
    at_provider.put(f"{CHILD}/file{ACCEPT}", content=LAB_FILE).raise_for_status()
    at_provider.put(f"{CHILD}/dnssec", json={}).raise_for_status()
    return at_provider


def remove_ds_of_provider(api: Api) -> httpx.Response:
    return api.call("PATCH", path_of("lab", "DS"), json={"remove": [PROVIDER_DS]})


def test_unsigned_copy_below_a_ds_is_refused(at_provider: Api) -> None:
    assert harms_of(at_provider.put(f"{CHILD}/file", content=LAB_FILE)) == ["ds_mismatch"]


def test_only_our_ds_for_a_provider_is_refused(copied: Api) -> None:
    assert harms_of(remove_ds_of_provider(copied)) == ["ds_mismatch"]


def test_all_ds_records_may_go(copied: Api) -> None:
    assert copied.call("DELETE", path_of("lab", "DS")).is_success


def test_move_into_the_cluster_needs_no_second_confirmation(copied: Api) -> None:
    put(copied, "lab", "NS", "ns1.example.org.").raise_for_status()
    assert "resolvers that ask ns.provider.example" in warnings_of(remove_ds_of_provider(copied))[0]


def test_way_back_to_a_provider_without_its_ds_is_refused(copied: Api) -> None:
    move = put(copied, "lab", "NS", "ns1.example.org.")
    remove_ds_of_provider(copied).raise_for_status()
    assert harms_of(put(copied, "lab", "NS", PROVIDER)) == ["ds_mismatch"]
    assert harms_of(undo(copied, move)) == ["ds_mismatch"]
    assert put(copied, "lab", "NS", "ns1.example.org.", PROVIDER).is_success


def test_signing_a_parent_with_a_leftover_ds_is_refused(api: Api) -> None:
    api.put(CHILD, json=HERE).raise_for_status()
    put(api, "lab", "NS", "ns1.example.org.").raise_for_status()
    put(api, "lab", "DS", PROVIDER_DS).raise_for_status()
    assert harms_of(api.put("/v1/zones/example.org/dnssec", json={})) == ["ds_mismatch"]


# --- delegation_lost --------------------------------------------------------------------------------


@pytest.fixture(name="moved_away")
def _moved_away(api: Api) -> httpx.Response:
    sign(api.cluster)
    return api.put(CHILD, json={"nameservers": [PROVIDER]}).raise_for_status()


def test_undo_that_deletes_a_delegation_is_refused(api: Api, moved_away: httpx.Response) -> None:
    assert harms_of(undo(api, moved_away)) == ["delegation_lost"]


@pytest.mark.usefixtures("moved_away")
def test_file_may_delete_a_delegation_on_purpose(api: Api) -> None:
    parent = PutZone(ZONE, SETTINGS)
    services = tuple(stored.service for stored in api.cluster.state.services.values())
    desired = DesiredState(zones=(parent,), services=services)
    assert harms_of(plans.post(api, "/v1/apply", desired, prune=True)) == ["delegation_lost"]
    plans.post(api, f"/v1/apply{ACCEPT}", desired, prune=True).raise_for_status()
    assert api.cluster.state.zones[ZONE].get(LAB, NS) is None


# --- wildcard_ended ---------------------------------------------------------------------------------


@pytest.fixture(name="wildcard")
def _wildcard(api: Api) -> Api:
    put(api, "*", "A", "192.0.2.8").raise_for_status()
    return api


@pytest.mark.parametrize("name", ["shop", "_dmarc.shop", "_443._tcp.shop", "key._domainkey.shop"])
def test_text_for_a_host_of_the_wildcard_is_refused(wildcard: Api, name: str) -> None:
    response = put(wildcard, name, "TXT", '"text"')
    assert harms_of(response) == ["wildcard_ended"]
    assert "for shop.example.org," in response.json()["detail"]


@pytest.mark.parametrize(
    "record",
    [
        ("_dmarc", "TXT", '"v=DMARC1; p=none"'),
        ("key._domainkey", "TXT", '"text"'),
        ("_dmarc.www", "TXT", '"v=DMARC1; p=none"'),  # a service
        ("wiki.team", "A", "192.0.2.9"),
        ("shop", "CNAME", "example.net."),
        ("news", "NS", PROVIDER),
    ],
)
def test_ordinary_records_beside_a_wildcard_pass(wildcard: Api, record: tuple[str, str, str]) -> None:
    assert put(wildcard, *record).is_success


def test_ipv6_address_does_not_replace_the_wildcards_ipv4(wildcard: Api) -> None:
    assert harms_of(put(wildcard, "shop", "AAAA", "2001:db8::1")) == ["wildcard_ended"]
    put(wildcard, "shop", "A", "192.0.2.9").raise_for_status()
    assert put(wildcard, "shop", "AAAA", "2001:db8::1").is_success


def test_acme_challenge_only_warns(wildcard: Api) -> None:
    assert "wildcard" in warnings_of(put(wildcard, "_acme-challenge.shop", "TXT", '"token"'))[0]


def test_powerdns_api_only_warns_of_an_ended_wildcard(wildcard: Api) -> None:
    (warning,) = warnings_of(patch_like_powerdns(wildcard, "_tag.shop.example.org.", "TXT", '"text"'))
    assert "stops answering for shop.example.org" in warning


def test_new_zone_with_a_hidden_wildcard_passes(api: Api) -> None:
    file = f'{LAB_FILE}* A 192.0.2.8\n_tag.shop TXT "text"\n'
    assert api.put(f"{CHILD}/file", content=file).is_success


# --- name_server_missing ----------------------------------------------------------------------------


def set_servers(api: Api, server: str) -> httpx.Response:
    return api.put("/v1/zones/shop.test", json={"nameservers": [server]})


@pytest.fixture(name="shop")
def _shop(api: Api) -> Api:
    api.cluster.do(PutZone(from_text("shop.test"), SETTINGS))
    return api


def test_mistyped_name_server_is_refused(shop: Api) -> None:
    assert harms_of(set_servers(shop, "ns11.example.org")) == ["name_server_missing"]


@pytest.mark.parametrize("server", ["www.example.org", "ns.provider.example", "ns.lab.example.org"])
def test_service_outside_or_delegated_name_server_passes(shop: Api, server: str) -> None:
    put(shop, "lab", "NS", PROVIDER)
    assert set_servers(shop, server).is_success


def test_undo_to_a_name_server_that_has_lost_its_address_is_refused(shop: Api) -> None:
    put(shop, "old", "A", "192.0.2.99")
    set_servers(shop, "old.example.org").raise_for_status()
    move = set_servers(shop, "ns1.example.org")
    shop.call("DELETE", path_of("old", "A")).raise_for_status()
    assert harms_of(undo(shop, move)) == ["name_server_missing"]


def test_new_zone_with_a_mistyped_name_server_only_warns(api: Api) -> None:
    assert "ns11.example.org becomes a name server" in warnings_of(set_servers(api, "ns11.example.org"))[0]


def test_zone_check_finds_a_mistyped_name_server(api: Api) -> None:
    set_servers(api, "ns11.example.org")
    assert "ns11.example.org. has no address" in api.get("/v1/zones/shop.test/check").text
