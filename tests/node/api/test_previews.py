"""Every kind of preview refuses what its commit would refuse."""

import json

import msgspec
import pytest

from node.api.v1 import zone_files
from node.zone.name import from_text
from node.zone.rrset import CNAME, make_rrset
from tests.support.api.fake_cluster import SEED, WWW, Api
from tests.support.api.forms import send
from tests.support.api.pages import text
from tests.support.api.plans import FILE, post

DELEGATED_SERVICE = "@ NS ns1\nwww NS example.net.\n"
"""The file is valid by itself, but it would hide the service www."""


def test_cname_at_the_apex(api: Api) -> None:
    page = send(api, "/zones/example.org", action="save", name="@", type="CNAME", cname="example.net.")
    assert page.is_client_error
    assert "CNAME" in text(page.text)


def test_zone_file(api: Api) -> None:
    path = "/v1/zones/example.org/file"
    refusal = api.put(path, content=DELEGATED_SERVICE)
    dry_run = api.put(f"{path}?dry_run=true", content=DELEGATED_SERVICE)
    assert refusal.is_client_error
    assert refusal.status_code == dry_run.status_code
    assert refusal.json()["detail"] == dry_run.json()["detail"]
    page = send(api, "/zones/example.org/settings", action="import", file=DELEGATED_SERVICE)
    assert refusal.status_code == page.status_code
    line = json.dumps({"zone": "example.org", "file": DELEGATED_SERVICE})
    refused = api.put("/v1/zone-files?dry_run=true", content=line).json()["refused"]
    assert refused["example.org"].endswith(refusal.json()["detail"])


def test_zone_file_that_is_too_large_to_try_says_so(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(zone_files, "TRIED_CHANGES_MAX", 0)
    dry_run = api.put("/v1/zones/example.org/file?dry_run=true", content=DELEGATED_SERVICE)
    assert "the import may still be refused" in dry_run.json()["findings"][0]


def test_plan(api: Api) -> None:
    alias = make_rrset(WWW, CNAME, 60, [from_text("example.net")])
    desired = msgspec.structs.replace(FILE, zones=(msgspec.structs.replace(SEED.zones[0], rrsets=(alias,)),))
    planned = post(api, "/v1/plan", desired)
    applied = post(api, "/v1/apply", desired)
    assert applied.is_client_error
    assert applied.status_code == planned.status_code
    assert applied.json()["detail"] == planned.json()["detail"]
