"""``/v1/audit``, undo, and their pages."""

import re
from typing import Any

import pytest

from node.api.v1 import audit
from node.state.changes.audit import zone_definition
from node.state.model.command_types import Delete, Put
from node.zone.name import from_text
from tests.support.api.fake_cluster import ZONE, Api, FakeCluster
from tests.support.api.forms import hidden
from tests.support.api.pages import text
from tests.support.api.tokens import ADMIN, SECRET, bearer, body

WWW = "/v1/services/www.example.org"
RECORD = "/v1/zones/-/rrsets/a.example.org/A"


@pytest.fixture(name="api")
def _api(cluster: FakeCluster) -> Api:
    return Api(cluster)


def put(api: Api, path: str, reason: str = "", **value: Any) -> int:
    reply = api.put(path, json=value, headers={"Qdns-Reason": reason})
    assert reply.status_code in (200, 201), reply.text
    return int(reply.json()["index"])


def audited(api: Api, query: str = "") -> list[Any]:
    found: list[Any] = api.get(f"/v1/audit{query}").json()["items"]
    return found


def test_list_has_differences(api: Api) -> None:
    put(api, RECORD, rdatas=["192.0.2.1"], ttl=60)
    index = put(api, RECORD, "CHG-7", rdatas=["192.0.2.2"], ttl=60)
    entry = audited(api)[0]
    (change,) = entry["changes"]
    assert tuple(entry[key] for key in ("index", "actor", "reason", "can_undo")) == (
        index,
        "local",
        "CHG-7",
        True,
    )
    assert change["name"] == "a.example.org A"
    assert change["text"] == "60 192.0.2.1 -> 60 192.0.2.2"


def test_filters_and_pages(api: Api) -> None:
    first = put(api, RECORD, rdatas=["192.0.2.1"])
    api.cluster.now_ms += 60_000
    second = put(api, "/v1/zones/shop.test", nameservers=["ns1.example.org"])
    api.cluster.now_ms += 60_000
    third = put(api, "/v1/zones/-/rrsets/www.shop.test/A", rdatas=["192.0.2.1"])
    middle = "2023-11-14T22:14:30Z"
    for query, expected in {
        "?name=shop.test": [third, second],
        "?name=www.shop.test": [third],
        "?kind=zone.created": [second],
        f"?since={middle}": [third],
        f"?until={middle}&name=a.example.org": [first],
        "?actor=bob": [],
    }.items():
        assert [each["index"] for each in audited(api, query) if each["index"] >= first] == expected, query
    page = api.get("/v1/audit?limit=2").json()
    assert [each["index"] for each in audited(api, f"?limit=1&after={page['next']}")] == [first]
    assert audited(api, "?fields=index")[0] == {"index": third}
    assert api.get("/v1/audit?since=yesterday").status_code == 400


def test_secrets_stay_hidden(api: Api) -> None:
    """Headers of a health check may be secrets."""
    service = {"endpoints": ["192.0.2.1"], "zone": "example.org"}
    for password in ("hunter1", "hunter2"):
        check = {"url": "http://{}:80", "headers": {"Authorization": password}}
        index = put(api, "/v1/services/secret.example.org?accept_loss=true", healthcheck=check, **service)
    shown = api.get("/v1/audit").text + api.get(f"/v1/audit/{index}/undo").text + api.get("/audit").text
    assert "secret.example.org" in shown
    assert "hunter" not in shown


def test_undo_reports_later_changes(api: Api) -> None:
    """Fields that were not changed again get their former values."""
    definition = {
        "healthcheck": "tcp://{}:80",
        "endpoints": ["192.0.2.1"],
        "zone": "example.org",
        "interval": "2s",
    }
    path = "/v1/services/new.example.org"
    put(api, path, **definition, ttl=5)
    index = put(api, path, **definition, ttl=9)
    put(api, path, **definition | {"interval": "3s"}, ttl=9)
    assert api.call("POST", f"/v1/audit/{index}/undo", json={}).status_code == 200
    row = api.get(path).json()
    assert row["ttl"] == 5
    assert row["definition"]["interval"] == "3s"
    put(api, path, **definition, ttl=7)
    refused = api.call("POST", f"/v1/audit/{index}/undo", json={})
    assert refused.status_code == 409
    assert "new.example.org: its ttl has changed since" in refused.text


def test_preview_of_an_impossible_undo(api: Api) -> None:
    """Somebody put an ordinary record in the place of the service."""
    index = api.call("DELETE", WWW).json()["index"]
    put(api, "/v1/zones/-/rrsets/www.example.org/A", rdatas=["192.0.2.7"])
    refused = api.get(f"/v1/audit/{index}/undo")
    assert refused.status_code == 409
    assert "already has a record of type A" in refused.text


def test_undo_needs_the_scopes_of_its_changes(api: Api) -> None:
    api.put("/v1/tokens/admin", json=body("admin", secret=ADMIN))
    api.put("/v1/tokens/ci", json=body("read", "records:write zone=other.test"), headers=bearer(ADMIN))
    index = api.put(RECORD, json={"rdatas": ["192.0.2.1"]}, headers=bearer(ADMIN)).json()["index"]
    path = f"/v1/audit/{index}/undo"
    assert api.get(path, headers=bearer(SECRET)).status_code == 200
    assert api.call("POST", path, json={}, headers=bearer(SECRET)).status_code == 403


def test_revoked_tokens_stay_revoked(api: Api) -> None:
    api.put("/v1/tokens/admin", json=body("admin", secret=ADMIN))
    api.put("/v1/tokens/ci", json=body("read"), headers=bearer(ADMIN))
    index = api.call("DELETE", "/v1/tokens/ci", headers=bearer(ADMIN)).json()["index"]
    refused = api.get(f"/v1/audit/{index}/undo", headers=bearer(ADMIN))
    assert refused.status_code == 409
    assert "token.revoked cannot be undone" in refused.text
    assert {Put, Delete} <= {type(entry.command) for entry in api.cluster.entries}


def test_a_page_of_the_api_ends_after_many_changes(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit, "PAGE_CHANGES_MAX", 0)
    put(api, RECORD, rdatas=["192.0.2.1"])
    put(api, RECORD, rdatas=["192.0.2.2"])
    assert len(api.get("/v1/audit").json()["items"]) == 1


def test_pages(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.dashboard.audit.ENTRIES_SHOWN", 1)
    api.call("DELETE", WWW)
    page = api.get("/audit?name=www.example.org&since=2023-11-14")
    assert "removed: service www.example.org" in text(page.text)
    assert "Older" in text(page.text)
    (path,) = re.findall(r'href="(/undo/[0-9]+)"', page.text)
    preview = api.get(path)
    assert "added: service www.example.org" in text(preview.text)
    assert "Undo this change Cancel" in text(preview.text)
    done = api.call("POST", path, data=hidden(preview))
    assert api.get(WWW).status_code == 200
    assert "Change undone." in api.get(done.headers["location"]).text


def undo(api: Api, index: int) -> Any:
    reply = api.call("POST", f"/v1/audit/{index}/undo", json={})
    assert reply.status_code == 200, reply.text
    return reply.json()


def drained(api: Api) -> list[str]:
    return [key for key, _ in api.cluster.state.services[from_text("www.example.org")].overrides]


def put_host_name(api: Api, *others: str, answer: str = "addresses") -> int:
    """Give www a host name with the addresses 192.0.2.1 and 192.0.2.2."""
    put(api, RECORD, rdatas=["192.0.2.1", "192.0.2.2"])
    return put(api, WWW, healthcheck="none", endpoints=["a.example.org", *others], answer=answer)


def test_undo_ends_the_drain_of_an_address_behind_a_host_name(api: Api) -> None:
    put_host_name(api)
    undo(api, put(api, f"{WWW}/endpoints/192.0.2.1/drain"))
    assert drained(api) == []


def test_undo_restores_the_drain_of_an_address_behind_a_host_name(api: Api) -> None:
    put_host_name(api)
    put(api, f"{WWW}/endpoints/192.0.2.1/drain")
    undo(api, api.call("DELETE", WWW).json()["index"])
    assert drained(api) == ["192.0.2.1"]


@pytest.mark.parametrize("address", ["192.0.2.9", "192.0.2.1"], ids=["other", "also of the host name"])
def test_undo_removes_a_drained_endpoint_beside_a_host_name(api: Api, address: str) -> None:
    put_host_name(api)
    paths = (f"{WWW}/endpoints/{address}", f"{WWW}/endpoints/{address}/drain")
    operations = [{"method": "PUT", "path": path, "body": {}} for path in paths]
    undo(api, api.call("POST", "/v1/batch", json={"operations": operations}).json()["index"])
    assert drained(api) == []


def test_undo_names_a_drain_that_a_restored_host_name_may_take_over(api: Api) -> None:
    put_host_name(api)
    body = {"healthcheck": "none", "endpoints": ["192.0.2.1", "192.0.2.9"]}
    operations = [
        {"method": "PUT", "path": WWW, "body": body},
        {"method": "PUT", "path": f"{WWW}/endpoints/192.0.2.1/drain", "body": {}},
    ]
    rows = undo(api, api.call("POST", "/v1/batch", json={"operations": operations}).json()["index"])["changes"]
    assert [row["name"] for row in rows if row["change"] == "left"] == ["www.example.org/192.0.2.1"]


@pytest.mark.parametrize(("key", "answer"), [("b.example.org", "addresses"), ("192.0.2.1", "cname")])
def test_undo_skips_a_drain_that_the_service_can_no_longer_have(api: Api, key: str, answer: str) -> None:
    put(api, "/v1/zones/-/rrsets/b.example.org/A", rdatas=["192.0.2.3"])
    put_host_name(api, "b.example.org")
    put(api, f"{WWW}/endpoints/{key}/drain")
    index = api.call("DELETE", f"{WWW}/endpoints/{key}/drain").json()["index"]
    put_host_name(api, answer=answer)
    assert undo(api, index)["changes"] == []


def test_undo_restores_settings_that_changed_with_the_serial_policy(api: Api) -> None:
    path = "/v1/zones/example.org"
    put(api, f"{path}/rrsets/ns1.example.org/A", rdatas=["192.0.2.53"])
    before = zone_definition(api.cluster.state, ZONE)
    undo(api, put(api, path, nameservers=["typo.example.net"], refresh_s=99, serial_policy="date"))
    assert zone_definition(api.cluster.state, ZONE) == before


def test_undo_of_a_serial_policy_leaves_the_primary_in_the_soa(api: Api) -> None:
    index = put(api, "/v1/zones/example.org", nameservers=["ns1.example.org"], serial_policy="date")
    soa = "/v1/zones/example.org/rrsets/example.org/SOA"
    put(api, soa, rdatas=["hidden.example.net. host.example.org. 1 3600 600 604800 60"])
    undo(api, index)
    assert api.get(soa).json()["rdatas"][0].split()[0] == "hidden.example.net."


# --- one change of many zones -----------------------------------------------------------------------


@pytest.fixture(name="many")
def _many(api: Api) -> Api:
    """Return the API after one change of more zones than an entry has events."""
    for number in range(10, 40):
        put(api, f"/v1/zones/c{number}.shop.test", nameservers=["ns1.example.net"])
    change = {"zones": ["*.shop.test"], "action": "set", "name": "mail", "type": "A", "rdatas": ["192.0.2.25"]}
    assert api.call("POST", "/v1/rrsets", json=change).status_code == 200
    return api


@pytest.mark.parametrize("name", ["c10.shop.test", "mail.c10.shop.test", "c39.shop.test", "mail.c39.shop.test"])
def test_a_name_selects_its_own_lines(many: Api, name: str) -> None:
    zone = name.removeprefix("mail.")
    entry = audited(many, f"?name={name}")[0]
    assert [change["name"] for change in entry["changes"]] == [f"mail.{zone} A"]
    assert {event["subject"] for event in entry["events"]} <= {f"{zone}."}
    assert entry["is_partial"]


@pytest.mark.parametrize("query", ["", "?name=shop.test"])
def test_an_entry_is_whole_unless_the_name_leaves_something_out(many: Api, query: str) -> None:
    entry = audited(many, query)[0]
    assert len(entry["changes"]) == 30
    assert not entry["is_partial"]


def test_a_name_selects_its_service_and_its_override(api: Api) -> None:
    for name in ("a", "b"):
        put(api, f"/v1/services/{name}.example.org", endpoints=["192.0.2.8", "192.0.2.9"], healthcheck="none")
    drain = api.call("POST", "/v1/overrides", json={"endpoints": ["192.0.2.9"], "action": "drain"})
    assert drain.status_code == 200, drain.text
    entries = audited(api, "?name=b.example.org")
    assert [[change["name"] for change in entry["changes"]] for entry in entries] == [
        ["b.example.org/192.0.2.9"],
        ["b.example.org"],
    ]


@pytest.mark.parametrize(
    ("path", "line", "note"),
    [
        ("/audit?name=c39.shop.test", "mail.c39.shop.test A", "This also changed other names."),
        ("/zones/c39.shop.test/history", "A 192.0.2.25", "This also changed 29 other zones."),
    ],
)
def test_pages_of_a_zone_show_its_own_lines(many: Api, path: str, line: str, note: str) -> None:
    shown = text(many.get(path).text)
    assert line in shown
    assert note in shown
    assert "c11.shop.test A" not in shown
