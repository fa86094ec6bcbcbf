"""An import keeps a zone's name servers and their addresses, whichever way the file arrives."""

import html
import json

import httpx
import pytest
from msgspec.structs import replace

from node.state.name_servers import own_addresses, zone_name_servers
from node.state.state import State
from node.zone.name import format_name, from_text
from tests.support.api.fake_cluster import Api
from tests.support.api.forms import send
from tests.support.api.internet import NEW, ONE, OTHER, TWO, set_nodes

HEAD = "$TTL 60\n@ SOA ns.provider.com. host 100 3600 600 604800 60\nmail A 192.0.2.25\n"
OURS = "@ NS ns1\n@ NS ns2\n"
THEIRS = "@ NS ns.provider.com.\n"
SIGNATURE = "@ RRSIG SOA 13 2 60 20900101000000 20200101000000 7 first.com. AAAA\n"


@pytest.fixture(name="api")
def _api(api: Api) -> Api:
    set_nodes(api, ONE, TWO)
    api.put("/v1/zones/first.com", json={}).raise_for_status()
    return api


def put_file(api: Api, records: str, zone: str = "first.com") -> httpx.Response:
    return api.put(f"/v1/zones/{zone}/file", content=(HEAD + records).encode())


def import_warnings(api: Api, records: str, zone: str = "first.com") -> str:
    return "\n".join(put_file(api, records, zone).raise_for_status().json()["findings"])


def addresses(api: Api, label: str) -> list[str] | None:
    return own_addresses(api.cluster.state, from_text(f"{label}.first.com"))


def servers(api: Api) -> list[str]:
    return list(map(format_name, zone_name_servers(api.cluster.state, from_text("first.com"))))


def import_edited_export(api: Api, old: str, new: str) -> None:
    export = api.get("/v1/zones/first.com/file").text
    api.put("/v1/zones/first.com/file", content=export.replace(old, new).encode()).raise_for_status()


@pytest.mark.parametrize(
    "records",
    ["", OURS, f"{OURS}* A {OTHER}", f"{OURS}ns1 TXT text", "@ NS NS1", "sub NS ns.provider.com."],
)
def test_name_server_keeps_its_address(api: Api, records: str) -> None:
    put_file(api, records).raise_for_status()
    assert addresses(api, "mail") == ["192.0.2.25"]
    assert addresses(api, "ns1") == [ONE]


def test_name_server_keeps_its_ipv6_address(api: Api) -> None:
    set_nodes(api, "2a00::1", "2a00::2")
    put_file(api, "@ NS ns1\nns1 AAAA 2a00::1", "six.com").raise_for_status()
    put_file(api, "@ NS ns1", "six.com").raise_for_status()
    assert own_addresses(api.cluster.state, from_text("ns1.six.com")) == ["2a00::1"]
    assert put_file(api, "@ NS ns1\nns1 AAAA 2a00::9", "six.com").status_code == 409


def test_kept_addresses_do_not_count_as_records_of_the_file(api: Api) -> None:
    assert put_file(api, OURS).json()["records"] == 4


def test_dname_cannot_hide_a_kept_address(api: Api) -> None:
    assert "the address of ns1.first.com" in put_file(api, f"{OURS}@ DNAME other.com.").json()["detail"]


def test_name_server_keeps_its_alias(api: Api) -> None:
    records = f"{OURS}@ NS ns3\nhost A {NEW}\n"
    put_file(api, f"{records}ns3 ALIAS host").raise_for_status()
    put_file(api, records).raise_for_status()
    assert from_text("ns3.first.com") in api.cluster.state.aliases


def test_retired_name_server_loses_its_address(api: Api) -> None:
    put_file(api, "@ NS ns1").raise_for_status()
    assert addresses(api, "ns2") == []


@pytest.mark.parametrize("data", [f"A {OTHER}", "AAAA 2a00::1", "CNAME mail", "ALIAS mail"])
def test_name_server_cannot_be_pointed_elsewhere(api: Api, data: str) -> None:
    response = put_file(api, f"{OURS}ns1 {data}")
    assert response.status_code == 409
    assert "point ns1.first.com away" in response.text
    assert "MX and CNAME" in response.text
    assert "list all of this cluster's name servers" in response.text
    assert addresses(api, "ns1") == [ONE]


def test_name_servers_of_the_provider_are_refused(api: Api) -> None:
    assert "--ns ns1.first.com --ns ns2.first.com" in put_file(api, THEIRS).json()["detail"]
    assert servers(api) == ["ns1.first.com", "ns2.first.com"]


def test_import_of_several_zones_names_the_way_out(api: Api) -> None:
    line = json.dumps({"zone": "first.com", "file": HEAD + THEIRS})
    response = api.put("/v1/zone-files?dry_run=true", content=line.encode())
    assert "--ns ns1.first.com" in response.json()["refused"]["first.com"]


def test_dashboard_names_its_own_field(api: Api) -> None:
    form = {"action": "import", "step": "commit", "accept_loss": "on", "file": HEAD + THEIRS}
    page = html.unescape(send(api, "/zones/first.com/settings", **form).text)
    assert 'enter "ns1.first.com ns2.first.com" in the field New name servers' in page
    assert addresses(api, "mail") == []

    send(api, "/zones/first.com/settings", **form, new_nameservers="ns1.first.com ns2.first.com")
    assert addresses(api, "mail") == ["192.0.2.25"]
    assert addresses(api, "ns1") == [ONE]


def test_address_from_an_edited_export_takes_effect_and_is_protected(api: Api) -> None:
    import_edited_export(api, f"A {ONE}", f"A {NEW}")
    assert addresses(api, "ns1") == [NEW]
    assert put_file(api, f"{OURS}ns1 A {OTHER}").status_code == 409
    assert put_file(api, f"{OURS}ns1 A {NEW}").status_code == 200


def test_name_servers_can_be_renamed_if_a_former_one_keeps_its_address(api: Api) -> None:
    assert put_file(api, f"@ NS dns\ndns A {ONE}").status_code == 409
    put_file(api, f"@ NS dns\ndns A {ONE}\nns1 A {ONE}").raise_for_status()
    assert servers(api) == ["dns.first.com"]


def test_domain_leaves_only_when_its_name_servers_were_changed(api: Api) -> None:
    assert put_file(api, f"{THEIRS}ns1 A {ONE}").status_code == 409
    api.put("/v1/zones/first.com", json={"nameservers": ["ns.provider.com"]}).raise_for_status()
    assert put_file(api, f"{THEIRS}ns1 A {ONE}").status_code == 200


def test_zone_with_the_default_name_servers_does_not_return_to_its_provider(api: Api) -> None:
    api.put("/v1/zones/second.com", json={}).raise_for_status()
    assert "--ns ns1.first.com --ns ns2.first.com" in put_file(api, THEIRS, "second.com").json()["detail"]


@pytest.mark.parametrize("records", [f"@ NS ns\nns A {ONE}", "@ NS ns.own.com.", "@ NS new.first.com."])
def test_zone_can_get_other_name_servers_of_ours(api: Api, records: str) -> None:
    put_file(api, f"@ NS ns\nns A {TWO}", "own.com").raise_for_status()
    api.put("/v1/zones/first.com/rrsets/new.first.com/A", json={"rdatas": [ONE]}).raise_for_status()
    api.put("/v1/zones/second.com", json={}).raise_for_status()
    assert put_file(api, records, "second.com").status_code == 200


def test_default_name_server_keeps_an_address_that_no_node_has(api: Api) -> None:
    api.put("/v1/zones/first.com/rrsets/ns1.first.com/A", json={"rdatas": [NEW], "comment": "anycast"})
    assert "point ns1.first.com away" in put_file(api, f"{OURS}ns1 A {OTHER}").text
    assert put_file(api, f"{OURS}ns1 A {NEW}\nns1 A {OTHER}").status_code == 200


def test_name_server_can_get_the_address_of_another_node(api: Api) -> None:
    assert put_file(api, f"{OURS}ns1 A {TWO}").status_code == 200


def test_name_server_must_keep_the_address_of_the_node_among_its_addresses(api: Api) -> None:
    put_file(api, f"{OURS}ns1 A {ONE}\nns1 A {OTHER}").raise_for_status()
    assert put_file(api, f"{OURS}ns1 A {OTHER}").status_code == 409


def test_outside_secondary_can_be_renumbered(api: Api) -> None:
    put_file(api, f"@ NS a\n@ NS b\na A {ONE}\nb A {OTHER}", "own.com").raise_for_status()
    assert put_file(api, f"@ NS a\n@ NS b\na A {ONE}\nb A {NEW}", "own.com").status_code == 200


def test_zone_of_another_signer_follows_its_files(api: Api) -> None:
    signature = SIGNATURE.replace("first.com", "own.com")
    put_file(api, f"@ NS ns\nns A {ONE}\n{signature}", "own.com").raise_for_status()
    signed = f"{HEAD.replace('100', '101')}{THEIRS}ns A {OTHER}\n{signature}"
    assert api.put("/v1/zones/own.com/file", content=signed.encode()).status_code == 200


@pytest.mark.parametrize("records", [THEIRS, f"@ NS dns\ndns A {OTHER}", OURS + SIGNATURE, THEIRS + SIGNATURE])
def test_addresses_are_protected_before_the_upgrade_is_finished(api: Api, records: str) -> None:
    api.cluster.state = replace(api.cluster.state, format=4)
    assert put_file(api, records).status_code == 409


def test_other_name_with_the_address_of_a_node_is_no_name_server(api: Api) -> None:
    assert put_file(api, f"{THEIRS}www A {ONE}").status_code == 409


def test_disabled_address_of_a_node_does_not_count(api: Api) -> None:
    path = "/v1/zones/own.com/rrsets/ns1.own.com/A"
    put_file(api, "@ NS ns1", "own.com").raise_for_status()
    api.put(path, json={"rdatas": [ONE], "disabled": True}).raise_for_status()
    assert put_file(api, f"@ NS ns1\nns1 A {OTHER}", "own.com").status_code == 200


def test_refusal_does_not_confirm_a_private_address(api: Api) -> None:
    set_nodes(api, "10.0.0.1", "10.0.0.2")
    put_file(api, "@ NS ns\nns A 10.0.0.1", "client.com").raise_for_status()
    assert put_file(api, "@ NS ns\nns A 10.0.0.9", "client.com").status_code == 200


def test_signed_file_must_have_the_addresses(api: Api) -> None:
    assert "signed source has no address for ns1.first.com" in put_file(api, OURS + SIGNATURE).json()["detail"]
    assert addresses(api, "ns1") == [ONE]


@pytest.mark.parametrize("records", ["@ NS ns\n", THEIRS])
def test_zone_of_another_signer_gets_advice_that_it_can_follow(api: Api, records: str) -> None:
    signature = SIGNATURE.replace("first.com", "own.com")
    put_file(api, f"@ NS ns\nns A {ONE}\n{signature}", "own.com").raise_for_status()
    signed = f"{HEAD.replace('100', '101')}{records}{signature}"
    refusal = api.put("/v1/zones/own.com/file", content=signed.encode())
    assert refusal.status_code == 409
    assert "in the file that you sign" in refusal.text
    assert "qdns record delete" not in refusal.text


def test_signed_file_cannot_replace_the_name_servers(api: Api) -> None:
    assert "move it with its keys" in put_file(api, THEIRS + SIGNATURE).json()["detail"]
    assert addresses(api, "ns1") == [ONE]


def test_signed_file_of_a_new_zone_stays_exact(api: Api) -> None:
    signature = SIGNATURE.replace("first.com", "second.com")
    assert "import the zone's keys" in import_warnings(api, THEIRS + signature, "second.com")


def test_unknown_name_servers_get_a_warning(api: Api) -> None:
    assert "--ns ns1.first.com --ns ns2.first.com" in import_warnings(api, THEIRS, "second.com")
    assert "--ns" not in import_warnings(api, THEIRS, "second.com")
    assert "--ns" not in import_warnings(api, "@ NS ns1.first.com.", "second.com")


def test_repair_is_not_told_to_go_back_to_the_provider(api: Api) -> None:
    api.put("/v1/zones/first.com", json={"nameservers": ["ns.provider.com"]}).raise_for_status()
    assert "--ns" not in import_warnings(api, OURS)
    assert addresses(api, "ns1") == [ONE]


def test_wildcard_is_no_address_for_a_name_server(api: Api) -> None:
    warnings = import_warnings(api, f"{OURS}@ NS ns3\n* A {OTHER}")
    assert "ns3.first.com. has no address of its own" in warnings
    assert "ns1" not in warnings


def test_service_of_the_source_replaces_the_address(api: Api) -> None:
    put_file(api, f"{OURS}@ NS ns3\nns3 A {NEW}").raise_for_status()
    service = {"fqdn": "ns3.first.com", "healthcheck": "none", "endpoints": [OTHER]}
    line = json.dumps({"zone": "first.com", "file": f"{HEAD}{OURS}@ NS ns3", "services": [service]})
    api.put("/v1/zone-files", content=line.encode()).raise_for_status()
    assert addresses(api, "ns3") == [OTHER]


def test_address_of_the_node_counts_among_many(api: Api) -> None:
    assert put_file(api, f"{OURS}$GENERATE 1-5 ns1 A 9.0.0.$\nns1 A {ONE}").status_code == 200


def test_dashboard_says_to_create_the_first_zone_empty(api: Api) -> None:
    advice = "Start your first zone with no records"
    assert advice not in api.get("/new-zone").text
    empty = State()
    api.cluster.state = replace(api.cluster.state, zones=empty.zones, services=empty.services)
    assert advice in api.get("/new-zone").text
    assert "Create it empty" in api.get("/").text


@pytest.mark.parametrize("zone", ["first.com", "new.com"])
@pytest.mark.parametrize(("type_", "address"), [("A", OTHER), ("AAAA", "2a00::1")])
def test_address_beside_that_of_a_node_gets_one_warning(api: Api, zone: str, type_: str, address: str) -> None:
    records = f"{OURS}ns1 A {ONE}\nns1 {type_} {address}"
    assert f"ns1.{zone} gets {address} beside" in import_warnings(api, records, zone)
    assert "beside" not in import_warnings(api, records, zone)


@pytest.mark.parametrize(
    "records", [f"ns1 A {ONE}\nns1 A {TWO}", f"@ NS ns3\nns3 A {OTHER}", f"www A {ONE}\nwww A {OTHER}"]
)
def test_other_new_addresses_get_no_warning(api: Api, records: str) -> None:
    assert "beside" not in import_warnings(api, OURS + records)


@pytest.mark.parametrize(("records", "status"), [("", 409), (f"ns1 A {ONE}", 200)])
def test_move_to_the_default_name_servers_needs_the_old_address(api: Api, records: str, status: int) -> None:
    put_file(api, f"@ NS ns1\nns1 A {ONE}", "own.com").raise_for_status()
    assert put_file(api, f"@ NS ns1.first.com.\n{records}", "own.com").status_code == status
