"""What previews, the audit log and events show of a changed check, and to whom."""

import json
from typing import Any

import httpx
import pytest
from msgspec.structs import replace

from node.api.http.http_types import Identity
from node.api.http.request_body import read_data
from node.api.v1.bulk import change_row
from node.health.check import Check
from node.state.changes.check_changes import describe_check_changes
from node.state.changes.plan import DesiredState, encode
from node.state.changes.service_kinds import SERVICE
from node.state.kinds import Change
from node.state.model.command import PutService
from node.state.texts.events import event_text
from node.zone.name import from_text
from tests.support.api.fake_cluster import SEED, WWW, Api
from tests.support.api.tokens import ADMIN, SECRET, bearer, body

PATH = "/v1/services/www.example.org"
OLD = {
    "url": "http://{}:80/login?key=s3cret-1",
    "host": "shop.example.org",
    "expect_body": "s3cret-2",
    "headers": {"Cookie": "s3cret-3"},
    "body": "s3cret-4",
    "method": "POST",
}
NEW = {"url": "http://{}:80/signin?key=s3cret-5", "headers": {"Cookie": "s3cret-6"}, "method": "POST"}
FOR_WRITERS = (
    "check http://{}:80/login?(hidden) -> http://{}:80/signin?(hidden), host shop.example.org -> (default), "
    "expect_body removed, body removed, header Cookie changed, query string changed"
)
FOR_READERS = "host shop.example.org -> (default), expect_body removed, body removed"
WRITERS = [("admin",), ("services:write zone=example.org",)]
READERS = [
    ("read",),
    ("read zone=example.org",),
    ("endpoints:operate",),
    ("read", "services:write zone=other.example"),
]


def check(written: dict[str, Any]) -> Check:
    return read_data(Check, written)


def with_check(written: dict[str, Any], **fields: Any) -> Any:
    return replace(SEED.services[0], check=check(written), **fields)


def log_in(api: Api, scopes: tuple[str, ...]) -> dict[str, str]:
    """Give the service the old check; return the headers of a token with these scopes."""
    api.cluster.do(PutService(with_check(OLD)))
    api.put("/v1/zones/other.example", json={"nameservers": ["ns.example.net"]}).raise_for_status()
    api.put("/v1/tokens/admin", json=body("admin", secret=ADMIN)).raise_for_status()
    api.put("/v1/tokens/ci", json=body(*scopes), headers=bearer(ADMIN)).raise_for_status()
    return bearer(SECRET)


def plan(api: Api, headers: dict[str, str], *services: Any) -> list[dict[str, Any]]:
    content = encode(DesiredState(SEED.zones, services), prune=False, plan="")
    response = api.call("POST", "/v1/plan", content=content, headers=headers).raise_for_status()
    assert "s3cret" not in response.text
    return [change for change in response.json()["changes"] if change["kind"] == "service"]


@pytest.mark.parametrize("scopes", WRITERS)
def test_writer_sees_paths_and_the_names_of_changed_options(api: Api, scopes: tuple[str, ...]) -> None:
    headers = log_in(api, scopes)
    changed, added = plan(api, headers, with_check(NEW), with_check(NEW, fqdn=from_text("x.example.org")))
    assert changed["text"] == FOR_WRITERS
    assert changed["before"]["healthcheck"]["url"] == "http://{}:80/login?(hidden)"
    assert added["text"] == "http://{}:80/signin?(hidden), 3 endpoints"

    definition = api.get(PATH, headers=headers).json()["definition"] | {"healthcheck": NEW}
    dry_run = api.put(f"{PATH}?dry_run=true", json=definition, headers=headers)
    assert [change["text"] for change in dry_run.json()["changes"]] == [FOR_WRITERS]
    assert "s3cret" not in dry_run.text
    assert "signin" not in json.dumps(dry_run.json()["events"])

    index = api.put(PATH, json=definition, headers=headers).json()["index"]
    for path in ("/v1/audit", "/audit", "/audit/export", "/zones/example.org/history", f"/undo/{index}"):
        shown = api.get(path, headers=headers).text
        assert "/signin?(hidden)" in shown, path
        assert "s3cret" not in shown, path


@pytest.mark.parametrize("scopes", READERS)
def test_reader_sees_no_path_and_no_secret(api: Api, scopes: tuple[str, ...]) -> None:
    headers = log_in(api, scopes)
    if Identity("ci", scopes).may_write:  # it may write something, but not this
        with pytest.raises(httpx.HTTPStatusError, match="403"):
            plan(api, headers, with_check(NEW))
    else:
        (changed,) = plan(api, headers, with_check(NEW))
        assert changed["text"] == FOR_READERS
        assert changed["before"]["healthcheck"]["url"] == "http://{}:80/(hidden)"

    api.cluster.do(PutService(with_check(NEW)))
    undo = f"/v1/audit/{api.cluster.state.index}/undo"
    for path in ("/v1/audit", "/audit", "/audit/export", "/zones/example.org/history", undo):
        shown = api.get(path, headers=headers).raise_for_status().text
        assert "expect_body " in shown, path
        assert [word for word in ("/login?", "signin", "s3cret", "Cookie changed") if word in shown] == [], path


def test_events_show_no_path_even_to_an_administrator(api: Api) -> None:
    """Alerts are made of the same events."""
    headers = log_in(api, ("admin",))
    api.cluster.do(PutService(with_check(NEW)))
    shown = api.get("/v1/events", headers=headers).text
    shown += " ".join(f"{event_text(event)} {event.data}" for event in api.cluster.state.events.values())
    assert "options of check" in shown
    assert [word for word in ("login", "signin", "s3cret") if word in shown] == []


def test_file_cannot_claim_a_service_for_the_zone_of_its_client() -> None:
    claimed = with_check(NEW, zone=WWW)
    (difference,) = SERVICE.differences(Change(SERVICE, WWW, with_check(OLD), claimed))
    row = change_row(difference, Identity("ci", ("read", "services:write zone=www.example.org")))
    assert ("expect_body removed" in row.text) is True
    assert ("login" in repr(row)) is False


def test_reader_cannot_guess_secrets_one_by_one() -> None:
    wrong = OLD | {"expect_body": "a", "body": "b"}
    for guess in (wrong, wrong | {"body": OLD["body"]}):
        assert describe_check_changes(check(OLD), check(guess), may_read=False) == ["options of check"]


def test_options_of_parts_and_of_tls_are_named() -> None:
    part = {"url": "https://{}:443/login", "expect_body": "s3cret", "tls": {"warn_expiry": "14d"}}
    before = check({"parts": ["tcp://{}:22", part]})
    after = check({"parts": ["tcp://{}:22", {"url": part["url"], "must_pass": True}]})
    assert describe_check_changes(before, after, may_read=True) == [
        "expect_body of part 2 removed",
        "warn_expiry of part 2 14d -> (default)",
        "must_pass of part 2 (default) -> on",
    ]


def test_paths_of_parts_are_shown(api: Api) -> None:
    composite = with_check({"parts": ["tcp://{}:22", NEW]})
    (changed,) = plan(api, log_in(api, ("admin",)), composite)
    urls = [part["url"] for part in changed["after"]["healthcheck"]["parts"]]
    assert urls == ["tcp://{}:22", "http://{}:80/signin?(hidden)"]
    assert f"-> 2 of: {', '.join(urls)}" in changed["text"]


def test_url_from_a_preview_cannot_be_saved(api: Api) -> None:
    response = api.put(PATH, json={"healthcheck": "http://{}:80/login?(hidden)", "endpoints": ["192.0.2.1"]})
    assert "stands for a secret" in response.text


@pytest.mark.parametrize(("scopes", "shows_path"), [(("admin",), True), (("records:write",), False)])
def test_preview_of_an_import(api: Api, scopes: tuple[str, ...], shows_path: bool) -> None:
    headers = log_in(api, scopes)
    table = {"fqdn": "x.new.example", "healthcheck": NEW, "endpoints": ["192.0.2.1"]}
    zone_file = "@ 60 SOA ns.example.net. host.example.net. 1 60 60 600 60\n@ 60 NS ns.example.net.\n"
    line = json.dumps({"zone": "new.example", "file": zone_file, "services": [table]})
    shown = api.put("/v1/zone-files?dry_run=true", content=line, headers=headers).text
    assert ("/signin?(hidden)" in shown) == shows_path
    assert ("s3cret" in shown) is False
    assert "new.example" in shown
