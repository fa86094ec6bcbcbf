"""Disabled records beside enabled ones: no other change serves them, loses them, or gets round a limit with them."""

import io
from typing import Any

import pytest

from node.state import snapshot
from node.state.backup import BackupReader
from node.state.model.command import ExpireLeases, LeasePeriod
from node.zone.rrset import NS, SOA
from tests.support.api.fake_cluster import ZONE, Api
from tests.support.api.plans import FILE, post
from tests.support.api.powerdns import ZONE_PATH, change, patch, records
from tests.support.state.backups import backup_of

NAME = "a.example.org."
PATH = f"/v1/zones/example.org/rrsets/{NAME}/TXT"


def disabled(word: str, name: str, type_: str, *contents: str) -> dict[str, Any]:
    return change(word, name, type_, records=[{"content": content, "disabled": True} for content in contents])


def write(api: Api, enabled: str, others: str) -> int:
    """Store a TXT record for each letter; return the log index."""
    given = disabled("REPLACE", NAME, "TXT", *(f'"{letter}"' for letter in others))
    given["records"] += [{"content": f'"{letter}"'} for letter in enabled]
    assert patch(api, given).status_code == 204
    return api.cluster.state.index


def stored(api: Api) -> tuple[str, str]:
    """Return the letters of the enabled and of the disabled records."""
    row = api.get(PATH).json()
    first, second = ("".join(row.get(key, ())).replace('"', "") for key in ("rdatas", "disabled_rdatas"))
    return ("", first) if row["disabled"] else (first, second)


@pytest.mark.parametrize("type_", ["NS", "SOA"])
def test_apex_cannot_be_disabled(api: Api, type_: str) -> None:
    refused = patch(api, disabled("EXTEND", "example.org.", type_, *records(api, "example.org.", type_)))
    assert refused.status_code == 422
    assert "must keep its" in refused.text
    assert not any(rrset.disabled for rrset in api.cluster.state.zones[ZONE].iter_rrsets())


def test_disabled_name_server_does_not_replace_the_last_one(api: Api) -> None:
    servers = records(api, "example.org.", "NS")
    assert patch(api, disabled("EXTEND", "example.org.", "NS", "off.example.net.")).status_code == 204
    refused = api.call("PATCH", "/v1/zones/example.org/rrsets/@/NS", json={"remove": servers})
    assert refused.status_code == 409
    node = api.cluster.state.zones[ZONE].nodes[ZONE]
    assert {NS, SOA} <= {rrset.type for rrset in node.rrsets if rrset.is_served}


def test_added_disabled_records_count_for_the_size(api: Api) -> None:
    """A snapshot with a larger RRset could not be loaded."""
    write(api, "a", "")
    statuses = [
        patch(api, disabled("EXTEND", NAME, "TXT", f'"{letter * 40_000}"')).status_code for letter in "bc"
    ]
    assert statuses == [204, 422]
    assert (
        api.cluster.state.zones[ZONE].digest
        == snapshot.load(snapshot.dump(api.cluster.state)).zones[ZONE].digest
    )


def test_lease_ends_only_its_record(api: Api) -> None:
    write(api, "", "b")
    assert api.call("PATCH", PATH, json={"add": ["a"], "lease_s": 60}).is_success
    assert stored(api) == ("a", "b")
    ((key, lease),) = api.cluster.state.leases.items()
    api.cluster.do(ExpireLeases((LeasePeriod(key, lease.index),)))
    assert stored(api) == ("", "b")


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ({"rdatas": ["d"]}, ("d", "bc")),
        ({"rdatas": ["b"]}, ("b", "c")),
        ({"rdatas": ["a"], "disabled": True}, ("", "abc")),
    ],
)
def test_put_keeps_them(api: Api, body: dict[str, Any], expected: tuple[str, str]) -> None:
    """``qdns record set`` and the dashboard's form use this route."""
    write(api, "a", "bc")
    assert api.put(PATH, json=body).is_success
    assert stored(api) == expected


@pytest.mark.parametrize(
    ("before", "after", "later", "undone"),
    [
        (("", "a"), ("b", "a"), ("bc", "a"), ("c", "a")),
        (("a", "b"), ("ab", ""), ("abc", ""), ("ac", "b")),
        (("a", "b"), ("a", ""), ("ac", ""), ("ac", "b")),
        (("ab", ""), ("a", ""), ("a", "b"), ("a", "b")),
    ],
)
def test_undo_after_a_later_change(
    api: Api, before: tuple[str, str], after: tuple[str, str], later: tuple[str, str], undone: tuple[str, str]
) -> None:
    write(api, *before)
    index = write(api, *after)
    write(api, *later)
    api.call("POST", f"/v1/audit/{index}/undo", json={})
    assert stored(api) == undone


def test_plan_and_audit_show_them(api: Api) -> None:
    write(api, "a", "b")
    index = write(api, "a", "")
    assert r"\"b\" (disabled)" in api.get(f"/v1/audit/{index}/undo").text
    assert r"\"b\" (disabled)" in api.get(f"/v1/events/{index}").text


def test_export_keeps_them(api: Api) -> None:
    write(api, "a", "b")
    text = api.get(f"{ZONE_PATH}/export").text
    write(api, "c", "d")
    assert api.put("/v1/zones/example.org/file", content=text, headers={"Content-Type": "text/dns"}).is_success
    assert stored(api) == ("a", "b")


def test_plan_ignores_what_a_file_cannot_say(api: Api) -> None:
    """Settings name only the enabled name servers, and no file has the authors of comments."""
    servers = change("REPLACE", "example.org.", "NS", *records(api, "example.org.", "NS"), ttl=3600)
    servers["records"].append({"content": "off.example.net.", "disabled": True})
    servers["comments"] = [{"content": "ours", "account": "jane"}]
    assert patch(api, servers).status_code == 204
    assert post(api, "/v1/plan", FILE).json()["changes"] == []


def test_backup_keeps_them(api: Api) -> None:
    write(api, "a", "b")
    api.cluster.state = snapshot.load(BackupReader(io.BytesIO(backup_of(api.cluster.state))).pieces())
    assert stored(api) == ("a", "b")
