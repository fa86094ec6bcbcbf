"""The PowerDNS API with odd requests, concurrent writers and deleted name servers."""

import json
from typing import Any

import httpx
import pytest

from node.monitoring.zone_problems import ZoneChecks, find_record_faults
from node.state.apply.catalogs import CATALOG
from node.state.model.command import ChangeZone, SetZoneMetadata
from node.state.model.command_types import AddRdatas
from node.zone.catalog import Catalog
from node.zone.name import from_text
from node.zone.rrset import TXT, make_rrset
from tests.support.api.authentication import bearer, with_token
from tests.support.api.fake_cluster import ZONE, Api
from tests.support.api.powerdns import SERVER, ZONE_PATH, change, patch, records

APEX = "example.org."
NAME = "a.example.org."
ONLY_COMMENT = {"changetype": "REPLACE", "name": NAME, "type": "TXT", "comments": [{"content": "why"}]}


def problems(api: Api) -> list[str]:
    faults = find_record_faults(ZoneChecks(), api.cluster.state, 0)
    return [fault.code for fault in faults]


def warnings(api: Api) -> list[str]:
    return [
        row["text"]
        for row in api.get("/v1/zones/example.org/check").json()["items"]
        if "PowerDNS" in row["text"]
    ]


@pytest.mark.parametrize("type_", ["NS", "SOA"])
def test_operator_sees_a_deleted_apex_rrset(api: Api, type_: str) -> None:
    deleted = patch(api, change("DELETE", APEX, type_))
    assert deleted.status_code == 204
    assert f"{type_} records" in deleted.headers["Qdns-Warning"]
    assert problems(api) == ["apex_deleted"]
    assert len(warnings(api)) == 1
    path = f"/v1/zones/example.org/rrsets/@/{type_}"
    row = api.get(path).json()
    # ``qdns record set`` sends the comment back.
    assert api.put(path, json={key: row[key] for key in ("rdatas", "comment")}).is_success
    assert problems(api) == []
    assert warnings(api) == []
    assert api.get(path).json()["comment"] == ""
    assert records(api, APEX, type_)


def test_deleted_name_servers_do_not_come_back(api: Api) -> None:
    delete = change("DELETE", APEX, "NS")
    extend = change("EXTEND", APEX, "NS", "new.example.net.")
    replaced = patch(api, delete, extend)
    assert replaced.status_code == 204
    assert "deleted" not in replaced.headers["Qdns-Warning"]
    assert records(api, APEX, "NS") == ["new.example.net."]
    assert patch(api, delete).status_code == 204
    assert patch(api, change("PRUNE", APEX, "NS", "other.example.net.")).status_code == 204
    assert records(api, APEX, "NS") == []


def test_comment_does_not_undo_other_changes(api: Api) -> None:
    patch(api, change("REPLACE", NAME, "TXT", '"a"'))
    assert patch(api, change("EXTEND", NAME, "TXT", '"b"'), ONLY_COMMENT).status_code == 422
    faster = ChangeZone(ZONE, (AddRdatas(make_rrset(from_text(NAME), TXT, 60, [b"\1c"])),))
    api.cluster.before = lambda: api.cluster.do(faster)
    assert patch(api, ONLY_COMMENT).status_code == 204
    assert records(api, NAME, "TXT") == ['"a"', '"c"']
    assert "why" in api.get(ZONE_PATH).text


def test_concurrent_metadata_is_kept(api: Api) -> None:
    api.cluster.before = lambda: api.cluster.do(SetZoneMetadata(ZONE, (("X-A", ("one",)),)))
    added = api.call("POST", f"{ZONE_PATH}/metadata", json={"kind": "X-A", "metadata": ["two"]})
    assert ["one", "two"] == added.json()["metadata"] == api.get(f"{ZONE_PATH}/metadata/X-A").json()["metadata"]


def test_metadata_ends_with_a_catalog(api: Api) -> None:
    catalog = from_text("catalog.invalid")
    api.cluster.do(CATALOG.put(Catalog(catalog), 0))
    assert api.put(f"{SERVER}/zones/catalog.invalid./metadata/X-A", json={"metadata": ["a"]}).is_success
    api.cluster.do(CATALOG.delete(catalog, force=True))
    assert catalog not in api.cluster.state.zones
    assert catalog not in api.cluster.state.zone_metadata


def test_comments_of_an_rrset_have_a_limit(api: Api) -> None:
    refused = patch(api, change("REPLACE", NAME, "TXT", '"a"', comments=[{"content": "c" * 60_000}] * 5))
    assert refused.status_code == 422
    assert "comments" in refused.text


def with_comment(**comment: Any) -> dict[str, Any]:
    return {"rrsets": [change("REPLACE", NAME, "TXT", '"a"', comments=[comment])]}


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("PATCH", ZONE_PATH, with_comment(content="a", modified_at=2**64)),
        ("PATCH", ZONE_PATH, with_comment(content="a", modified_at=-(2**63) - 1)),
        ("PATCH", ZONE_PATH, with_comment(content="\ud800")),
        ("PUT", ZONE_PATH, {"account": "\ud800"}),
        ("PUT", ZONE_PATH, {"kind": "Slave", "masters": ["[::1"]}),
        ("PUT", ZONE_PATH, {"kind": "Slave", "masters": ["192.0.2.1"], "slave_tsig_key_ids": ["=FF..=00"]}),
        ("PUT", f"{ZONE_PATH}/metadata/X-A", {"metadata": ["\ud800"]}),
        ("PUT", f"{ZONE_PATH}/metadata/X-A", {"metadata": ["a" * 3_000]}),
        ("POST", f"{SERVER}/zones", {"name": "n.test.", "rrsets": [change("", "n.test.", "SOA", r"\# 1 00")]}),
        ("POST", f"{SERVER}/zones", {"name": "n.test.", "rrsets": [change("", "n.test.", "NS", r"\# 1 05")]}),
        ("POST", f"{SERVER}/zones", {"name": "n.test.", "zone": "; qdns-disabled: @ 60 NS ns.example.net."}),
        ("POST", f"{SERVER}/zones", {"name": f"{'a' * 62}." * 4}),
        ("DELETE", f"{SERVER}/tsigkeys/=FF=2E=2E", {}),
    ],
)
def test_bad_request_is_refused(api: Api, method: str, path: str, body: Any) -> None:
    zones = api.cluster.state.zones
    response = api.call(method, path, content=json.dumps(body), headers={"Content-Type": "application/json"})
    assert response.status_code in (400, 404, 412, 422), response.text
    assert zones is api.cluster.state.zones


def metadata(api: Api, path: str = ZONE_PATH) -> dict[str, list[str]]:
    return {row["kind"]: row["metadata"] for row in api.get(f"{path}/metadata").json()}


def undo(api: Api, index: int) -> httpx.Response:
    return api.call("POST", f"/v1/audit/{index}/undo", json={})


def test_undo_restores_metadata(api: Api) -> None:
    api.put(f"{ZONE_PATH}/metadata/X-A", json={"metadata": ["one"]})
    api.put(f"{ZONE_PATH}/metadata/X-A", json={"metadata": ["two"]})
    index = api.cluster.state.index
    api.put(f"{ZONE_PATH}/metadata/X-B", json={"metadata": ["later"]})
    assert "one -> two" in api.get("/v1/audit").text
    assert undo(api, index).status_code == 200
    assert metadata(api)["X-A"] == ["one"]
    assert metadata(api)["X-B"] == ["later"]
    api.put(f"{ZONE_PATH}/metadata/X-A", json={"metadata": ["three"]})
    assert "metadata X-A: it has been changed since" in undo(api, index).text


def test_undo_restores_settings(api: Api) -> None:
    before = api.get(ZONE_PATH).json()
    api.put(ZONE_PATH, json={"kind": "Master", "account": "acme", "soa_edit_api": "EPOCH"})
    assert api.get(ZONE_PATH).json() != before
    assert undo(api, api.cluster.state.index).status_code == 200
    assert api.get(ZONE_PATH).json() == before


@pytest.mark.parametrize("fields", [{"kind": "Master"}, {"kind": "Slave", "masters": ["192.0.2.1"]}])
def test_deleted_zone_comes_back_with_its_metadata(api: Api, fields: dict[str, Any]) -> None:
    path = f"{SERVER}/zones/new.example."
    api.call("POST", f"{SERVER}/zones", json={"name": "new.example.", "account": "acme"} | fields)
    api.put(f"{path}/metadata/X-A", json={"metadata": ["one"]})
    assert api.call("DELETE", path).status_code == 204
    response = undo(api, api.cluster.state.index)
    assert response.status_code == 200, response.text
    row = api.get(path).json()
    assert row["kind"] == fields["kind"]
    assert row["account"] == "acme"
    assert metadata(api, path)["X-A"] == ["one"]


def test_metadata_changes_the_settings_of_the_zone(api: Api) -> None:
    path = f"{ZONE_PATH}/metadata"
    api.put(f"{path}/SOA-EDIT-API", json={"metadata": ["EPOCH"]})
    assert api.cluster.state.serial_policies[ZONE] == "unixtime"
    assert metadata(api)["SOA-EDIT-API"] == ["EPOCH"]
    assert (
        "only one value" in api.call("POST", path, json={"kind": "SOA-EDIT-API", "metadata": ["DEFAULT"]}).text
    )
    assert api.call("PUT", f"{path}/SOA-EDIT-API", json={"metadata": ["WEEKLY"]}).status_code == 422
    assert api.call("DELETE", f"{path}/SOA-EDIT-API").status_code == 204
    assert api.cluster.state.serial_policies[ZONE] == "keep"
    assert api.call("POST", path, json={"kind": "API-RECTIFY", "metadata": ["1"]}).status_code == 201
    assert api.get(ZONE_PATH).json()["api_rectify"]


@pytest.mark.parametrize(
    ("kind", "reason"),
    [
        ("ALLOW-AXFR-FROM", "allow_transfer"),
        ("ALSO-NOTIFY", "--also-notify"),
        ("TSIG-ALLOW-AXFR", "--transfer"),
        ("TSIG-ALLOW-DNSUPDATE", "--grant"),
        ("ALLOW-DNSUPDATE-FROM", "allow_update"),
        ("SOA-EDIT", "soa_edit_api"),
        ("PUBLISH-CDS", "by itself"),
    ],
)
def test_metadata_without_an_equivalent_is_refused(api: Api, kind: str, reason: str) -> None:
    path = f"{ZONE_PATH}/metadata"
    body = {"kind": kind, "metadata": ["a"]}
    for method, url in (("POST", path), ("PUT", f"{path}/{kind}"), ("DELETE", f"{path}/{kind}")):
        response = api.call(method, url, json=None if method == "DELETE" else body)
        assert response.status_code == (412 if method == "DELETE" else 422)
        assert reason in response.text
    assert api.get(f"{path}/{kind}").json()["metadata"] == []


def test_token_of_one_zone_cannot_change_or_undo_the_metadata_of_another(api: Api) -> None:
    api.put(f"{ZONE_PATH}/metadata/X-A", json={"metadata": ["one"]})
    index = api.cluster.state.index
    before = metadata(api)
    for scopes in ((), ("read zone=example.org",)):
        limited = with_token(api.cluster, "records:write zone=other.example", *scopes)
        status = 403 if scopes else 404
        assert limited.call("POST", f"/v1/audit/{index}/undo", json={}, headers=bearer()).status_code == status
        for kind, value in (("X-A", "two"), ("SOA-EDIT-API", "EPOCH"), ("API-RECTIFY", "1")):
            response = limited.put(f"{ZONE_PATH}/metadata/{kind}", json={"metadata": [value]}, headers=bearer())
            assert response.status_code == status
    assert metadata(api) == before


@pytest.mark.parametrize(
    "fields",
    [{"records": [{"content": None}]}, {"name": None}, {"type": None}],
    ids=str,
)
def test_null_for_a_required_field_changes_nothing(api: Api, fields: dict[str, Any]) -> None:
    patch(api, change("REPLACE", NAME, "A", "192.0.2.1")).raise_for_status()
    response = patch(api, change("REPLACE", NAME, "A", "192.0.2.2") | fields)
    assert response.status_code == 422
    assert "is required" in response.json()["error"]
    assert records(api, NAME, "A") == ["192.0.2.1"]


def test_zone_named_null_is_refused(api: Api) -> None:
    assert api.call("POST", f"{SERVER}/zones", json={"name": None}).status_code == 422


def test_optional_null_and_empty_records_are_accepted(api: Api) -> None:
    patch(
        api, change("REPLACE", NAME, "A", records=[{"content": "192.0.2.1", "disabled": None}], comments=None)
    )
    assert records(api, NAME, "A") == ["192.0.2.1"]
    patch(api, change("REPLACE", NAME, "A", records=[]))
    assert records(api, NAME, "A") == []
