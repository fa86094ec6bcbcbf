"""A bad record is refused through every interface, unless it is stored already or comes back."""

import io
import json
from pathlib import Path
from typing import Any

import httpx
import msgspec
import pytest

from node.config.model import Config
from node.config.parse import Source
from node.config.reader import load_source
from node.config.toml import toml_value
from node.imports.zone_backup import extract_zone
from node.state.apply.classes import CLASS
from node.state.backup import BackupReader
from node.state.changes.plan import DesiredState
from node.state.model.class_types import ClientClass
from node.state.model.command import ChangeZone, DeleteService, DeleteZone, PutZone
from node.state.model.command_types import PutRRset
from node.zone.name import from_text
from tests.support.api.etcd import set_
from tests.support.api.fake_cluster import SETTINGS, WWW, ZONE, Api
from tests.support.api.forms import send
from tests.support.api.plans import post
from tests.support.api.powerdns import change, patch
from tests.support.api.rrsets import rrset

BAD = '1 1 "u" "" "!a!b" .'
GOOD = '1 1 "u" "" "!a!b!" .'
REASON = "secondaries would reject the whole zone"
ZONE_PATH = "/v1/zones/example.org"
PATH = f"{ZONE_PATH}/rrsets/a.example.org/NAPTR"
MANY = "$GENERATE 1-3000 h$ TXT x\n"
"""Enough records for a change in several log entries."""


def load(keys: str) -> Config:
    text = f'[[zones]]\nname = "example.org"\nnameservers = ["ns1.example.net"]\n{keys}\n'
    return load_source(Source("dns.toml", text, Path.cwd()), {}, None, needs_node=False)


def send_file(api: Api, keys: str, path: str = "/v1/apply") -> Any:
    return post(api, path, DesiredState(load(keys).zones))


def records_key(more: str = "") -> str:
    return f"records = '''\n{more}z NAPTR {BAD}\n'''"


def import_zones(api: Api, text: str) -> httpx.Response:
    return api.put("/v1/zone-files", content=json.dumps({"zone": "example.org", "file": text}))


WRITES = {
    "put": lambda api: api.put(PATH, json={"rdatas": [BAD]}),
    "generic": lambda api: api.put(PATH, json={"rdatas": [r"\# 9 00010001 00 00 0121 00"]}),
    "disabled": lambda api: api.put(PATH, json={"rdatas": [BAD], "disabled": True}),
    "add": lambda api: api.call("PATCH", PATH, json={"add": [BAD]}),
    "dry run": lambda api: api.put(f"{PATH}?dry_run=true", json={"rdatas": [BAD]}),
    "class": lambda api: api.put(f"{PATH}/for/office", json={"rdatas": [BAD]}),
    "batch": lambda api: api.call(
        "POST", "/v1/batch", json={"operations": [{"method": "PUT", "path": PATH, "body": {"rdatas": [BAD]}}]}
    ),
    "PowerDNS": lambda api: patch(api, change("REPLACE", "a.example.org.", "NAPTR", BAD)),
    "dashboard": lambda api: send(
        api, "/zones/example.org", form_id="record", action="save", name="a", type="NAPTR", data=BAD
    ),
    "import": lambda api: api.put(f"{ZONE_PATH}/file", content=f"{MANY}z NAPTR {BAD}"),
    "import of zones": lambda api: import_zones(api, f"{MANY}z NAPTR {BAD}"),
    "plan": lambda api: send_file(api, records_key(), "/v1/plan"),
    "apply": lambda api: send_file(api, records_key()),
    "large apply": lambda api: send_file(api, records_key(MANY)),
}


@pytest.mark.parametrize("interface", WRITES)
def test_new_record_is_refused_before_anything_is_written(api: Api, interface: str) -> None:
    api.cluster.do(CLASS.put(ClientClass("office")))
    index = api.cluster.state.index
    response = WRITES[interface](api)
    assert response.status_code == 422
    assert REASON in response.text
    assert api.cluster.state.index == index


def test_etcd_refuses_a_new_record(api: Api) -> None:
    assert REASON in set_(api, "/org/example/a/NAPTR", BAD).text


def test_replacement_in_all_zones_refuses_a_new_record(api: Api) -> None:
    api.put(PATH, json={"rdatas": [GOOD]}).raise_for_status()
    body = {"type": "NAPTR", "data": GOOD, "new_data": BAD}
    assert REASON in api.call("POST", "/v1/records/apply", json=body).text


def test_import_names_the_line(api: Api) -> None:
    assert "line 2" in api.put(f"{ZONE_PATH}/file", content=f"a TXT x\nb NAPTR {BAD}").json()["detail"]


def test_file_that_starts_a_node_only_gets_a_warning() -> None:
    assert REASON in str(load(records_key()).warnings)


def test_file_that_starts_a_node_gets_a_warning_about_its_contact() -> None:
    assert "neither one e-mail address" in str(load("contact = 'Jane Doe'").warnings)


def test_unknown_caa_tag_only_warns(api: Api) -> None:
    response = api.put(
        f"{ZONE_PATH}/rrsets/example.org/CAA", json={"rdatas": ['0 isue "a"']}
    ).raise_for_status()
    assert "isue" in response.headers["Qdns-Warning"]


@pytest.fixture(name="stored")
def _stored(api: Api) -> Api:
    """Return the API of a cluster in which an older version has stored a bad record."""
    api.cluster.do(ChangeZone(ZONE, (PutRRset(rrset("a.example.org", "NAPTR", BAD)),)))
    return api


@pytest.mark.parametrize(
    ("method", "body"),
    [
        ("PUT", {"rdatas": [BAD, GOOD], "ttl": 5}),
        ("PATCH", {"add": [GOOD]}),
        ("PATCH", {"add": [BAD], "disabled": True}),
        ("PATCH", {"remove": [BAD]}),
        ("DELETE", None),
    ],
)
def test_rrset_with_a_stored_record_can_change(stored: Api, method: str, body: object) -> None:
    assert stored.call(method, PATH, json=body).json()["changed"]


def test_disabled_record_cannot_be_enabled(stored: Api) -> None:
    stored.call("PATCH", PATH, json={"add": [BAD], "disabled": True}).raise_for_status()
    assert REASON in stored.call("PATCH", PATH, json={"add": [BAD], "disabled": False}).text


def test_apply_and_import_keep_a_stored_record(stored: Api) -> None:
    assert send_file(stored, f"records = 'a 5 NAPTR {BAD}'").json()["changed"]
    assert stored.put(f"{ZONE_PATH}/file", content=f"{MANY}a 6 NAPTR {BAD}").json()["changed"]


def test_zone_check_finds_a_stored_record(stored: Api) -> None:
    assert REASON in stored.get(f"{ZONE_PATH}/check").text


def test_undo_brings_a_record_back(stored: Api) -> None:
    index = stored.call("DELETE", PATH).headers["Qdns-Undo"]
    stored.call("POST", f"/v1/audit/{index}/undo", json={}).raise_for_status()
    assert stored.get(PATH).json()["rdatas"] == [BAD]


def test_undo_in_the_dashboard_brings_a_record_back(stored: Api) -> None:
    index = stored.call("DELETE", PATH).headers["Qdns-Undo"]
    send(stored, f"/undo/{index}")
    assert stored.get(PATH).json()["rdatas"] == [BAD]


def test_restore_brings_a_record_back(stored: Api) -> None:
    stored.cluster.do(DeleteService(WWW))
    saved = extract_zone(BackupReader(io.BytesIO(stored.get("/v1/backup").content)), ZONE)
    stored.cluster.do(DeleteZone(ZONE))
    stored.put(f"{ZONE_PATH}/backup", content=msgspec.msgpack.encode(saved)).raise_for_status()
    assert stored.get(PATH).json()["rdatas"] == [BAD]


def set_contact(api: Api, interface: str, contact: str) -> Any:
    if interface == "file":
        return send_file(api, f"contact = '{contact}'")
    return api.put(ZONE_PATH, json={"nameservers": ["ns1.example.net"], "contact": contact})


@pytest.mark.parametrize("interface", ["file", "API"])
@pytest.mark.parametrize("contact", ["Jane Doe <jane.doe@example.com>", "mailto:jane.doe@example.com"])
def test_contact_means_its_address(api: Api, interface: str, contact: str) -> None:
    set_contact(api, interface, contact)
    assert api.get(ZONE_PATH).json()["contact"] == r"jane\.doe.example.com."


@pytest.mark.parametrize("interface", ["file", "API"])
@pytest.mark.parametrize(
    "contact", ["Jane Doe", "a@example.com, b@example.com", "a@example.com, B <b@example.com>"]
)
def test_contact_that_is_no_address_is_refused(api: Api, interface: str, contact: str) -> None:
    assert "neither one e-mail address" in set_contact(api, interface, contact).text


@pytest.mark.parametrize("interface", ["file", "API"])
def test_stored_contact_stays(api: Api, interface: str) -> None:
    api.cluster.do(PutZone(ZONE, msgspec.structs.replace(SETTINGS, contact=from_text(r"jane\032doe", ZONE))))
    assert set_contact(api, interface, r"Jane\032Doe").is_success


@pytest.mark.parametrize(
    "contact", [r"jane\@example.com.", r"mailto:j\@example.com.", r"j\032<j.example.com>."]
)
def test_stored_contact_can_be_sent_as_it_is_shown(api: Api, contact: str) -> None:
    # qdns zone set and the dashboard do that when another setting changes.
    api.cluster.do(PutZone(ZONE, msgspec.structs.replace(SETTINGS, contact=from_text(contact))))
    shown = api.get(ZONE_PATH).json()["contact"]
    set_contact(api, "API", shown).raise_for_status()
    assert api.get(ZONE_PATH).json()["contact"] == shown


@pytest.mark.parametrize("is_disabled", [False, True])
@pytest.mark.parametrize(
    "comment", ["a ", " a", " ", "a\nb", "a\r\nb\n", "a\u2028b\u00a0", "a\tb\x00\x1a", "\x1b" * 255, '("; \\']
)
def test_export_matches_any_comment(api: Api, comment: str, is_disabled: bool) -> None:
    for type_, text in (("NAPTR", GOOD), ("TYPE999", r"\# 0"), ("A", "192.0.2.1")):
        body = {"rdatas": [text], "comment": comment, "disabled": is_disabled}
        api.put(f"{ZONE_PATH}/rrsets/a.example.org/{type_}", json=body).raise_for_status()
    exported = api.get("/v1/export").json()["text"]
    config = load_source(Source("dns.toml", exported, Path.cwd()), {}, None, needs_node=False)
    assert post(api, "/v1/plan", DesiredState(config.zones, config.services)).json()["counts"]["changed"] == 0


@pytest.mark.parametrize("path", [f"{ZONE_PATH}/file", "/api/v1/servers/localhost/zones/example.org./export"])
def test_zone_file_has_no_control_characters(api: Api, path: str) -> None:
    body = {"rdatas": ["192.0.2.1"], "comment": "a \x1b[2J \x00\x07\x7f\x9b"}
    api.put(f"{ZONE_PATH}/rrsets/a.example.org/A", json=body).raise_for_status()
    assert r"192.0.2.1 ; a \x1b[2J \x00\x07\x7f\x9b" + "\n" in api.get(path).text


@pytest.mark.parametrize("comment", ["a \x1b[2J\n\x9b", "\x1b" * 255])
def test_zone_file_matches_a_comment_with_control_characters(api: Api, comment: str) -> None:
    body = {"rdatas": ["192.0.2.1"], "comment": comment}
    api.put(f"{ZONE_PATH}/rrsets/a.example.org/A", json=body).raise_for_status()
    records = toml_value(api.get(f"{ZONE_PATH}/file").text)
    source = Source("dns.toml", f'[[zones]]\nname = "example.org"\nrecords = {records}\n', Path.cwd())
    config = load_source(source, {}, None, needs_node=False)
    assert post(api, "/v1/plan", DesiredState(config.zones, config.services)).json()["counts"]["changed"] == 0
