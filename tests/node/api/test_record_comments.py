"""A comment belongs to its record: no change of another record moves it or loses it."""

import io
from typing import Any

import pytest
from msgspec.structs import replace

from node.state import snapshot
from node.state.backup import BackupReader
from node.state.model.command import ExpireLeases, LeasePeriod
from node.zone.name import from_text
from node.zone.rrset import TXT, make_rrset
from tests.support.api.fake_cluster import Api
from tests.support.api.plans import FILE, post
from tests.support.api.powerdns import ZONE_PATH, change, patch
from tests.support.state.backups import backup_of

NAME = "a.example.org."
PATH = f"/v1/zones/example.org/rrsets/{NAME}/TXT"
BOTH = {"a": "one", "b": "two"}


def add(api: Api, text: str, **more: Any) -> int:
    """Add a record; return the log index."""
    assert api.call("PATCH", PATH, json={"add": [text], **more}).is_success
    return api.cluster.state.index


def comments(api: Api, path: str = PATH) -> dict[str, str]:
    row = api.get(path).json()
    by_record = row.get("comments") or dict.fromkeys(row["rdatas"], row["comment"])
    return {rdata.strip('"'): comment for rdata, comment in by_record.items()}


def powerdns_comments(api: Api) -> list[dict[str, Any]]:
    return api.get(f"{ZONE_PATH}?rrset_name={NAME}&rrset_type=TXT").json()["rrsets"][0]["comments"]


@pytest.fixture(autouse=True)
def _two_records(api: Api) -> None:
    add(api, "a", comment="one")
    add(api, "b", comment="two")


@pytest.mark.parametrize(
    ("method", "body", "expected"),
    [
        ("PATCH", {"add": ["c"]}, BOTH | {"c": ""}),
        ("PATCH", {"add": ["a"]}, BOTH),
        ("PATCH", {"add": ["a"], "disabled": True}, BOTH),
        ("PATCH", {"add": ["a"], "comment": ""}, {"a": "", "b": "two"}),
        ("PATCH", {"remove": ["a"]}, {"b": "two"}),
        ("PUT", {"rdatas": ["a", "b", "c"], "comment": None}, BOTH | {"c": ""}),
        ("PUT", {"rdatas": ["a", "c"]}, {"a": "one", "c": "two"}),
        ("PUT", {"rdatas": ["a", "b"], "comment": "all"}, {"a": "all", "b": "all"}),
    ],
)
def test_changes(api: Api, method: str, body: dict[str, Any], expected: dict[str, str]) -> None:
    assert api.call(method, PATH, json=body).is_success
    assert comments(api) == expected


def test_comment_expires_with_its_record(api: Api) -> None:
    add(api, "c", comment="three", lease_s=60)
    ((key, lease),) = api.cluster.state.leases.items()
    api.cluster.do(ExpireLeases((LeasePeriod(key, lease.index),)))
    assert [comment["content"] for comment in powerdns_comments(api)] == ["one", "two"]


@pytest.mark.parametrize("body", [{"remove": ["a"]}, {"add": ["a"], "comment": "wrong"}])
def test_undo_after_a_later_change(api: Api, body: dict[str, Any]) -> None:
    index = api.call("PATCH", PATH, json=body).json()["index"]
    add(api, "c", comment="three")
    assert api.call("POST", f"/v1/audit/{index}/undo", json={}).is_success
    assert comments(api) == BOTH | {"c": "three"}


def test_export_and_import(api: Api) -> None:
    add(api, "b", disabled=True)
    text = api.get("/v1/zones/example.org/file").text
    assert api.call("DELETE", PATH).is_success
    assert api.put("/v1/zones/example.org/file", content=text, headers={"Content-Type": "text/dns"}).is_success
    assert comments(api) == BOTH


def test_backup(api: Api) -> None:
    api.cluster.state = snapshot.load(BackupReader(io.BytesIO(backup_of(api.cluster.state))).pieces())
    assert comments(api) == BOTH


def test_copy_of_a_zone(api: Api) -> None:
    add(api, "{zone}", comment="three")
    assert api.put("/v1/zones/copy.org", json={"template": "example.org"}).is_success
    assert comments(api, "/v1/zones/copy.org/rrsets/a.copy.org/TXT") == BOTH | {"copy.org": "three"}


def test_apply_keeps_comments_that_the_file_lacks(api: Api) -> None:
    rrset = make_rrset(from_text(NAME), TXT, 60, [b"\1a", b"\1c"])
    assert post(api, "/v1/apply", replace(FILE, zones=(replace(FILE.zones[0], rrsets=(rrset,)),))).is_success
    assert comments(api) == {"a": "one", "c": ""}


def test_plan_shows_a_comment_that_the_file_changes(api: Api) -> None:
    rrset = make_rrset(from_text(NAME), TXT, 60, [b"\1a", b"\1b"])
    plain, commented = (
        replace(FILE, zones=(replace(FILE.zones[0], rrsets=(version,)),))
        for version in (rrset, replace(rrset, comments=((b"\1b", "new"),)))
    )
    assert post(api, "/v1/apply", plain).is_success
    assert "-> comment: one; new" in post(api, "/v1/plan", commented).text

    assert post(api, "/v1/apply", commented).is_success
    assert comments(api) == {"a": "one", "b": "new"}
    for file in (plain, commented):
        assert post(api, "/v1/plan", file).json()["changes"] == []


@pytest.mark.parametrize("sends_comments", [False, True])
def test_powerdns_client_leaves_them(api: Api, sends_comments: bool) -> None:
    more = {"comments": powerdns_comments(api)} if sends_comments else {}
    assert patch(api, change("REPLACE", NAME, "TXT", '"a"', '"b"', '"c"', **more)).status_code == 204
    assert comments(api) == BOTH | {"c": ""}


def test_comment_of_a_powerdns_client_belongs_to_the_rrset(api: Api) -> None:
    written = [{"content": "ours", "account": "", "modified_at": 0}]
    for step in (
        change("REPLACE", NAME, "TXT", '"a"', comments=written),
        change("EXTEND", NAME, "TXT", '"b"'),
        change("PRUNE", NAME, "TXT", '"a"'),
        change("REPLACE", NAME, "TXT", '"b"', '"c"'),
        change("PRUNE", NAME, "TXT", '"b"'),
    ):
        assert patch(api, step).status_code == 204
        assert powerdns_comments(api) == written


@pytest.mark.parametrize(
    "wanted",
    [
        {"c": "", "b": "two", "a": "one"},
        {"a": "", "b": "two", "c": "two"},
        {"a": "two", "b": "one"},
        {"c": "one", "d": "two"},
        {"a": "same", "b": "same"},
    ],
)
@pytest.mark.parametrize("account", ["", "ann"])
def test_powerdns_panel_has_a_comment_beside_each_record(
    api: Api, wanted: dict[str, str], account: str
) -> None:
    given = {
        text: {"content": comment, "account": account, "modified_at": 0} for text, comment in wanted.items()
    }
    step = change("REPLACE", NAME, "TXT", *(f'"{text}"' for text in wanted), comments=list(given.values()))
    assert patch(api, step).status_code == 204
    assert comments(api) == wanted
    assert powerdns_comments(api) == [given[text] for text in sorted(given)]


def test_powerdns_panel_sees_the_comments_of_other_interfaces_beside_their_records(api: Api) -> None:
    add(api, "0")
    add(api, "aa", comment="one")
    assert [comment["content"] for comment in powerdns_comments(api)] == ["", "one", "one", "two"]


def test_powerdns_client_reorders_records_and_sends_all_comments_back(api: Api) -> None:
    step = change("REPLACE", NAME, "TXT", '"b"', '"a"', comments=powerdns_comments(api))
    assert patch(api, step).status_code == 204
    assert comments(api) == BOTH


def test_powerdns_client_removes_a_record_and_sends_all_comments_back(api: Api) -> None:
    step = change("REPLACE", NAME, "TXT", '"b"', comments=powerdns_comments(api))
    assert patch(api, step).status_code == 204
    assert comments(api) == {"b": "two"}


def test_etcd_clients_leave_a_disabled_record(api: Api) -> None:
    directory = "/v2/keys/helix/org/example/pool/A"
    path = "/v1/zones/example.org/rrsets/pool.example.org/A"
    assert api.call("PATCH", path, json={"add": ["192.0.2.1"], "disabled": True, "comment": "spare"}).is_success
    assert api.put(f"{directory}/web2", data={"value": "192.0.2.2"}).is_success
    assert api.get(path).json()["rdatas"] == ["192.0.2.2"]
    assert comments(api, path) == {"192.0.2.1": "spare", "192.0.2.2": "[key web2]"}
    assert api.call("DELETE", f"{directory}/web2").is_success
    assert api.get(path).json()["disabled"]
    assert comments(api, path) == {"192.0.2.1": "spare"}
