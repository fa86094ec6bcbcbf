"""Create, change and delete services, zones and tokens in the browser."""

import hashlib
import json
import re

import pytest
from immutables import Map
from msgspec.structs import replace

from node.zone.name import from_text
from tests.support.api.fake_cluster import ZONE, Api
from tests.support.api.forms import SERVICE, fields, hidden, send
from tests.support.api.pages import text
from tests.support.api.previews import commit
from tests.support.api.tokens import bearer

NEW = from_text("new.example.org")
ZONE_EDIT = "/zones/example.org/settings"


def test_settings_of_a_zone(api: Api) -> None:
    index = hidden(api.get(ZONE_EDIT))["index"]
    sent = {"action": "settings", "index": index, "nameservers": "ns1 ns9.example.net"}
    assert send(api, ZONE_EDIT, **sent, default_ttl="1m39s").status_code == 303
    assert "Someone else changed" in send(api, ZONE_EDIT, **sent, default_ttl="5").text
    zone = api.get("/v1/zones/example.org").json()
    assert zone["nameservers"] == ["ns1.example.org.", "ns9.example.net."]
    assert zone["default_ttl"] == 99


def test_zone_file(api: Api) -> None:
    file = api.get("/zones/example.org/file").text
    commit(
        api,
        ZONE_EDIT,
        "new 60 IN A 192.0.2.5",
        action="import",
        file=f"{file}new 60 A 192.0.2.5\n",
    )
    assert api.cluster.state.zones[ZONE].node(NEW) is not None
    bad = send(api, ZONE_EDIT, action="import", file="a A 1.2.3\nb A 192.0.2.1\n")
    assert bad.status_code == 422
    assert "1.2.3" in text(bad.text)
    assert "b A 192.0.2.1" in bad.text


def test_delete_zone(api: Api) -> None:
    api.put("/v1/zones/new.test", json={"nameservers": ["ns1"]})
    commit(
        api,
        "/zones/new.test/settings",
        "This deletes 1 record.",
        action="delete",
    )
    assert from_text("new.test") not in api.cluster.state.zones


def test_token(api: Api) -> None:
    """The secret is on the page once, and only its hash in the log."""
    page = api.call(
        "POST",
        "/settings/tokens",
        data=hidden(send(api, "/settings/tokens?add=1", name="first", scopes="admin")),
    )
    found = re.search(r">(qdns_first_[0-9a-f]{32,})<", page.text)
    assert found is not None
    assert page.headers["cache-control"] == "no-store"
    assert hashlib.sha256(found[1].encode()).digest() == api.cluster.state.tokens["first"].spec.sha256
    headers = bearer(found[1])
    form = fields(api.get("/settings/tokens", headers=headers))
    created = form | {"name": "ci", "scopes": "read\nacme", "days": "30", "step": "commit"}
    assert api.call("POST", "/settings/tokens", data=created, headers=headers).status_code == 200
    assert api.cluster.state.tokens["ci"].spec.scopes == ("read", "acme")
    preview = api.call(
        "POST", "/settings/tokens", data=form | {"name": "ci", "action": "revoke"}, headers=headers
    )
    assert "ci" in api.cluster.state.tokens
    assert "This cannot be undone" in preview.text
    assert api.call("POST", "/settings/tokens", data=hidden(preview), headers=headers).status_code == 303
    assert "ci" not in api.cluster.state.tokens


@pytest.mark.parametrize(
    ("path", "given", "sentence"),
    [
        (
            ZONE_EDIT,
            {"action": "settings", "nameservers": "", "default_ttl": "777"},
            "enter at least one name server",
        ),
        ("/settings/tokens?add=1", {"name": "ci", "scopes": "reed"}, "reed"),
        ("/settings/tokens?add=1", {"name": "ci", "scopes": "admin", "days": "9999"}, "enter 1 to 3650 days"),
        ("/services", {"action": "drain", "endpoints": "*/tag:none"}, "No endpoint matches"),
    ],
)
def test_refused_form_keeps_its_input(api: Api, path: str, given: dict[str, str], sentence: str) -> None:
    page = send(api, path, **given)
    assert 400 <= page.status_code < 500
    assert sentence in text(page.text)
    for value in set(given.values()) - {"", given.get("action")}:
        assert value in page.text


def test_undo_of_tokens(api: Api) -> None:
    """It never brings back a secret."""
    api.client_address = "unix:root"
    for name in ("first", "ci"):
        send(api, "/settings/tokens?add=1", name=name, scopes="admin", step="commit")
    created = api.cluster.state.index
    token = api.cluster.state.tokens["ci"].spec
    commit(api, "/settings/tokens", "token ci admin -&gt; read", action="change", name="ci", scopes="read")
    commit(api, "/settings/tokens", action="change", name="ci", scopes="acme")
    assert api.call("POST", f"/v1/audit/{created + 1}/undo", json={}).status_code == 409
    for index in (created + 2, created + 1):
        assert send(api, f"/undo/{index}").status_code == 303
    assert api.cluster.state.tokens["ci"].spec == token
    assert api.call("POST", f"/undo/{created}", data=hidden(api.get(f"/undo/{created}"))).status_code == 303
    for index in (created + 1, api.cluster.state.index):
        assert api.call("POST", f"/v1/audit/{index}/undo", json={}).status_code == 409
    assert "ci" not in api.cluster.state.tokens


def test_keys_of_a_zone(api: Api) -> None:
    path = "/zones/example.org/dnssec"
    assert "is not signed" in send(api, path, dnssec="roll").text
    commit(api, path, dnssec="sign", nsec3="on")
    commit(api, path, dnssec="ds-seen", tag=hidden(api.get(path))["tag"])
    commit(api, path, dnssec="unsign")
    assert api.cluster.state.signing[ZONE].step == "withdraw-ds"
    commit(api, path, dnssec="sign", nsec3="on")
    api.cluster.state = replace(
        api.cluster.state, signing=Map({ZONE: replace(api.cluster.state.signing[ZONE], step="signed")})
    )
    commit(api, path, dnssec="roll")
    assert len(api.cluster.state.signing[ZONE].keys) == 2


def test_check_of_a_zone(api: Api) -> None:
    (finding, *_) = api.get("/v1/zones/example.org/check").json()["items"]
    assert finding["text"] in api.get("/zones/example.org/check").text


def test_export_of_the_audit_log(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.dashboard.audit.ENTRIES_SHOWN", 1)
    for address in ("192.0.2.77", "192.0.2.78"):
        send(api, SERVICE, action="add", address=address)
    entries = api.get("/v1/audit?actor=local").json()["items"]
    assert [json.loads(line) for line in api.get("/audit/export?actor=local").text.splitlines()] == entries
    assert api.get("/audit/export?since=then").status_code == 400


@pytest.mark.parametrize(
    ("path", "given"),
    [
        ("/new-zone", {"name": "new.test", "file": "@ NS ns9.test."}),
    ],
)
def test_back_from_a_preview_keeps_the_input(api: Api, path: str, given: dict[str, str]) -> None:
    before = api.cluster.state
    page = api.call("POST", path, data=hidden(send(api, path, **given)) | {"step": ["commit", "back"]})
    assert page.status_code == 200
    assert api.cluster.state == before
    assert 'value="commit"' not in page.text
    assert all(value in page.text for value in given.values())


def test_filter_of_zones(api: Api) -> None:
    assert ["/zones/example.org" in api.get(f"/zones?q={each}").text for each in ("AMP", "net")] == [
        True,
        False,
    ]


def test_catalog(api: Api) -> None:
    commit(
        api,
        "/settings/catalogs?new=catalog",
        "catalog one.invalid",
        action="add",
        name="one.invalid",
        zones="*",
        group="*.org=own",
    )
    assert 'value="*.org=own"' in api.get("/settings/catalogs?edit=one.invalid").text
    assert "Add record" not in api.get("/zones/one.invalid").text
    assert [each["is_served"] for each in api.get("/v1/status").json()["zones"]] == [False, True]
    commit(api, "/settings/catalogs", "may delete its members", action="delete", name="one.invalid")
    assert not api.cluster.state.catalogs


def test_secondary_zone(api: Api) -> None:
    path = "/secondary-zone"
    assert "is not an address" in send(api, path, name="example.net", primary="ns.example.net").text
    commit(api, path, "from 127.0.0.1:53", name="example.net", primary="127.0.0.1")
    assert "Secondary Not transferred yet" in text(api.get("/zones/example.net").text)
    assert "Primaries 127.0.0.1:53" in text(api.get("/zones/example.net/settings").text)
    assert send(api, path, zone="example.net", action="refresh", index="").status_code == 303
    assert "never transferred" in send(api, path, zone="example.net", action="promote", index="").text


def test_export_of_the_audit_log_has_no_control_characters(api: Api) -> None:
    for comment in ("plain", "a \x9b2J"):
        body = {"rdatas": ["192.0.2.1"], "comment": comment}
        api.put("/v1/zones/example.org/rrsets/odd.example.org/A", json=body).raise_for_status()
    assert r"a \u009b2J" in api.get("/audit/export").text
