"""Previews and hints say what the write does."""

import base64
import re

import httpx
import pytest

from node.dashboard import preview
from node.state.changes import audit
from node.zone.name import from_text
from tests.support.api.authentication import bearer, with_token
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.forms import hidden, send
from tests.support.api.pages import text
from tests.support.api.previews import commit
from tests.support.import_sources import HEAD

SETTINGS = "/zones/shop.test/settings"
CLASS_RECORD = "/v1/zones/example.org/rrsets/x.example.org/A/for/office"
FINAL = "This cannot be undone."


def add_shop(api: Api, **settings: object) -> None:
    assert api.put("/v1/zones/shop.test", json={"nameservers": ["ns1.example.net"], **settings}).is_success


def hosts(count: int) -> str:
    return HEAD + "".join(f"host{number} A 192.0.2.1\n" for number in range(count))


def listed(page: httpx.Response) -> list[str]:
    return re.findall(r'<span class="preview-line">([^<]*)', page.text)


def go_back(api: Api, path: str, page: httpx.Response) -> httpx.Response:
    assert 'name="step" value="back"' in page.text
    return api.call("POST", path, data=hidden(page) | {"step": "back"})


@pytest.mark.parametrize(("count", "is_final"), [(1, False), (30, True)])
def test_import_says_whether_it_is_final(
    api: Api, monkeypatch: pytest.MonkeyPatch, count: int, is_final: bool
) -> None:
    monkeypatch.setattr(audit, "ENTRY_BYTES_MAX", 2000)
    add_shop(api)
    shown = text(send(api, SETTINGS, action="import", file=hosts(count)).text)
    assert (f"{FINAL} It is too large for the audit log" in shown) is is_final
    done = commit(api, SETTINGS, action="import", file=hosts(count))
    assert (">Undo<" in api.get(done.headers["location"]).text) is not is_final


def test_deletion_of_a_large_zone_says_why_it_is_final(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    add_shop(api)
    monkeypatch.setattr(audit, "ENTRY_BYTES_MAX", 10)
    shown = text(send(api, SETTINGS, action="delete").text)
    assert f"{FINAL} It is too large for the audit log" in shown
    assert "changed:" not in shown


@pytest.mark.parametrize(
    ("page", "path", "body"),
    [
        ("/settings/tsig", "/v1/tsig/key", {"secret": base64.b64encode(bytes(32)).decode()}),
        ("/settings/classes/office", "/v1/classes/office", {}),
        (
            "/settings/notifications",
            "/v1/notify/hook",
            {"type": "webhook", "url": "https://hooks.example.net/a"},
        ),
        (
            "/settings/push",
            "/v1/push/far",
            {"type": "powerdns", "url": "https://ns.test", "token": "hidden", "zones": ["example.org"]},
        ),
    ],
)
def test_delete_dialog_says_whether_it_is_final(api: Api, page: str, path: str, body: object) -> None:
    assert api.put(path, json=body).is_success
    dialog = api.get(page).text.partition('<dialog id="delete"')[2].partition("</dialog>")[0]
    assert "Delete this" in dialog
    assert (FINAL in dialog) is (api.call("DELETE", path).headers["Qdns-Undo"] == "none")


def test_totals_come_first_and_count_what_is_not_listed(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    add_shop(api)
    commit(
        api,
        SETTINGS,
        "Import shop.test",
        "31 records: 30 added, 1 changed. 1 other change.",
        action="import",
        file=hosts(30),
    )
    monkeypatch.setattr(preview, "ROWS_SHOWN", 5)
    shown = text(send(api, "/records", data="192.0.2.1", type="A", new_data="192.0.2.2").text)
    assert shown.index("30 records: 30 changed.") < shown.index("What will change")
    assert shown.count("added:") == 5
    assert "Only the first 5 are shown." in shown


def test_gravest_findings_come_first_and_each_has_a_line(api: Api) -> None:
    page = send(api, "/new-zone", name="new.test", file=f"{HEAD}a MX 10 nowhere\nloop CNAME loop\n")
    assert [line.partition(":")[0] for line in listed(page)] == [
        "loop.new.test. CNAME",
        "new.test. NS",
        "a.new.test. MX",
    ]
    assert "3 warnings loop.new.test." in text(page.text)


def test_each_error_of_a_refused_file_has_a_line(api: Api) -> None:
    page = send(api, "/new-zone", name="new.test", file=f"{HEAD}a A 1.2.3\nb A 4.5.6\n")
    assert "\nfile, line 5" in page.text


@pytest.mark.parametrize("data", ["192.0.2.1", "192.0.2.99"], ids=["matches", "matches nothing"])
def test_back_from_find_and_replace_keeps_the_input(api: Api, data: str) -> None:
    commit(api, "/new-zone", name="new.test", file=hosts(1))
    page = send(api, "/records", form_id="replace", data=data, type="A", new_ttl="5m")
    form = go_back(api, "/records", page).text
    assert f'value="{data}"' in form
    assert 'value="5m"' in form


@pytest.mark.parametrize("name", ["foo test", "user@x.test", "*.x.test"])
@pytest.mark.parametrize(
    ("path", "given"),
    [
        ("/new-zone", {"nameservers": "ns1.example.net"}),
        ("/new-zone", {"file": HEAD}),
        ("/secondary-zone", {"primary": "192.0.2.53"}),
    ],
    ids=["empty", "file", "secondary"],
)
def test_odd_zone_name_is_asked_about(api: Api, path: str, given: dict[str, str], name: str) -> None:
    commit(api, path, "the name that you meant?", name=name, **given)
    assert from_text(name) in api.cluster.state.zones


def test_odd_zone_name_can_be_corrected(api: Api) -> None:
    page = send(api, "/new-zone", form_id="zone", name="foo test", nameservers="ns1.example.net")
    assert 'value="foo test"' in go_back(api, "/new-zone", page).text


@pytest.mark.parametrize("name", ["_acme-challenge.x.test", "0/25.2.0.192.in-addr.arpa", "Bücher.test"])
def test_usual_zone_name_is_not_asked_about(api: Api, name: str) -> None:
    assert send(api, "/new-zone", name=name, nameservers="ns1.example.net").status_code == 303


def test_deleting_the_zone_of_the_default_name_servers_warns(api: Api) -> None:
    warning = "shop.test supplies the default name servers"
    add_shop(api)
    assert warning not in send(api, SETTINGS, action="delete").text
    api.put("/v1/settings", json={"nameservers_from": "shop.test"})
    assert "no longer exists" not in api.get("/settings/cluster").text
    assert warning in api.call("DELETE", "/v1/zones/shop.test?dry_run=true").text
    commit(api, SETTINGS, warning, action="delete")
    assert "The zone shop.test no longer exists." in api.get("/settings/cluster").text


@pytest.mark.parametrize(
    ("stored", "shown"),
    [
        ("hostmaster.shop.test.", "hostmaster@shop.test"),
        (r"jane\.doe.example.net.", "jane.doe@example.net"),
        ("dns+shop.example.net.", "dns+shop@example.net"),
        ("root.localhost.", "root@localhost"),
        ("nobody.", "nobody."),
        (".", "."),
        (r"j\195\188rgen.example.net.", r"j\195\188rgen.example.net."),
        (r"jane\@example.net.", r"jane\@example.net."),
    ],
)
def test_contact_is_a_mail_address_that_survives_a_save(api: Api, stored: str, shown: str) -> None:
    file = HEAD.replace("host.example.net.", stored)
    commit(api, "/new-zone", name="shop.test", file=file, accept_loss="on")
    before = api.get("/v1/zones/shop.test").json()["contact"]
    assert re.findall(r'name="contact"[^>]* value="([^"]*)"', api.get(SETTINGS).text) == [shown]
    assert (
        send(api, SETTINGS, action="settings", nameservers="ns1.example.net", contact=shown).status_code == 303
    )
    assert api.get("/v1/zones/shop.test").json()["contact"] == before


@pytest.mark.parametrize("has_own_record", [True, False])
def test_emptied_ttl_of_a_class_record_is_that_of_the_zone(api: Api, has_own_record: bool) -> None:
    api.put("/v1/classes/office", json={})
    api.put(CLASS_RECORD, json={"rdatas": ["10.0.0.1"], "ttl": 7})
    if has_own_record:
        api.put(CLASS_RECORD.removesuffix("/for/office"), json={"rdatas": ["192.0.2.1"], "ttl": 77})
    record = {"name": "x.example.org", "type": "A", "rdatas": "10.0.0.1"}
    assert send(api, "/settings/classes/office", action="records", ttl="", **record).status_code == 303
    default_ttl = api.get("/v1/zones/example.org").json()["default_ttl"]
    assert api.get(CLASS_RECORD).json()["ttl"] == (77 if has_own_record else default_ttl)


@pytest.mark.parametrize("path", ["/settings/classes", "/settings/classes/office"])
def test_limited_user_is_told_that_networks_are_hidden(cluster: FakeCluster, path: str) -> None:
    Api(cluster).put("/v1/classes/office", json={"networks": ["10.0.0.0/8"]})
    shown = text(with_token(cluster, "write zone=example.org").get(path, headers=bearer()).text)
    assert "Hidden from your account" in shown
    assert "10.0.0." not in shown
