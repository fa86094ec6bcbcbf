"""Many zones in one import."""

import json

import httpx
import pytest

from node.probe.permissions import CheckPermissions
from node.state.model.command import BatchCommand, ChangeZone
from node.state.model.command_types import PutRRset
from node.zone.name import from_text
from node.zone.rrset import A
from tests.support.api.fake_cluster import ZONE, Api
from tests.support.api.tokens import ADMIN, SECRET, bearer, body
from tests.support.api.zone_files import TEXT
from tests.support.state.machine import rrset

NET = from_text("example.net")


def put(api: Api, query: str = "", **files: object) -> httpx.Response:
    """Send zones; ``_`` in a name is a dot."""
    rows = [
        {"zone": name.replace("_", ".")} | (row if isinstance(row, dict) else {"file": row})
        for name, row in files.items()
    ]
    content = "\n".join(map(json.dumps, rows)).encode()
    return api.put(f"/v1/zone-files?{query}", content=content, headers={"Content-Type": "application/jsonl"})


def test_zones_appear_together(api: Api) -> None:
    before = api.cluster.state
    answer = put(api, example_org=TEXT, example_net=TEXT, example_com=TEXT)
    assert answer.status_code == 200, answer.text
    row = answer.json()
    assert [each["is_new"] for each in row["zones"]] == [False, True, True]
    assert "+ mail 300 IN A 192.0.2.25 ; rack 4" in row["zones"][0]["diff"]
    commands = [entry.command for entry in api.cluster.entries[-2:]]
    assert [len(each.steps) for each in commands if isinstance(each, BatchCommand)] == [3, 3]
    assert row["index"] == before.index + 2
    assert set(api.cluster.state.zones) == {ZONE, NET, from_text("example.com")}
    assert not api.cluster.state.imports
    assert not put(api, example_net=TEXT).json()["changed"]


def test_one_refused_zone_stops_all(api: Api) -> None:
    """A dry run reports every zone, so that a client can leave some out."""
    files = {"example_net": TEXT, "example_com": "a A 192.0.2.1\n"}
    row = put(api, "dry_run=true", **files).json()
    assert [each["zone"] for each in row["zones"]] == ["example.net"]
    assert "has no NS records" in row["refused"]["example.com"]
    refused = put(api, **files)
    assert refused.status_code == 422
    assert "example.com: " in refused.json()["detail"]
    hidden = put(api, example_net=TEXT, www_example_org=TEXT)
    assert hidden.status_code == 409
    assert "belongs to the zone example.org" in hidden.json()["detail"]
    assert NET not in api.cluster.state.zones


def test_dry_run_names_each_zone_that_the_state_refuses(api: Api) -> None:
    files = {"example_net": TEXT, "www_example_org": TEXT, "example_com": f"{TEXT}*.a NS ns1\n"}
    row = put(api, "dry_run=true", **files).json()
    assert [zone["zone"] for zone in row["zones"]] == ["example.net"]
    assert "belongs to the zone example.org" in row["refused"]["www.example.org"]
    assert "a wildcard cannot delegate" in row["refused"]["example.com"]


def test_changed_zone_is_refused(api: Api) -> None:
    serial = api.cluster.state.zones[ZONE].serial
    api.cluster.do(ChangeZone(ZONE, (PutRRset(rrset("x", "A", "192.0.2.1")),)))
    for row in ({"file": TEXT, "if_serial": serial}, {"file": TEXT, "if_serial": None}):
        assert put(api, example_org=row).status_code == 412
    assert api.cluster.state.zones[ZONE].get(from_text("x.example.org"), A) is not None


def test_invalid_lines(api: Api) -> None:
    for content in (b"{", b'{"zone": "example.net"}', b'{"zone": "example.net", "file": "", "x": 1}'):
        answer = api.put("/v1/zone-files", content=content)
        assert answer.status_code == 400
        assert "line 1: " in answer.json()["detail"]
    assert "is listed twice" in put(api, example_net=TEXT, EXAMPLE_NET=TEXT).json()["detail"]


def test_zones_of_others_are_not_read(api: Api) -> None:
    """A token for one zone cannot make a node compare the files of other zones."""
    api.put("/v1/tokens/admin", json=body("admin", secret=ADMIN))
    api.put("/v1/tokens/ci", json=body("records:write zone=example.net"), headers=bearer(ADMIN))
    for zone, status in (("example.net", 200), ("example.org", 403)):
        line = json.dumps({"zone": zone, "file": TEXT}).encode()
        answer = api.put("/v1/zone-files?dry_run=true", content=line, headers=bearer(SECRET))
        assert answer.status_code == status, answer.text


def service_table(name: str = "app.example.net", **keys: object) -> dict[str, object]:
    return {"fqdn": name, "healthcheck": "none", "endpoints": ["192.0.2.1"], **keys}


def put_as_tenant(api: Api, scopes: list[str], **fields: object) -> httpx.Response:
    api.put("/v1/tokens/admin", json=body("admin", secret=ADMIN))
    api.put(
        "/v1/tokens/ci", json=body(*(f"{scope} zone=example.net" for scope in scopes)), headers=bearer(ADMIN)
    )
    line = json.dumps({"zone": "example.net", "file": TEXT, **fields}).encode()
    return api.put("/v1/zone-files", content=line, headers=bearer(SECRET))


BOTH_SCOPES = ["records:write", "services:write"]


@pytest.mark.parametrize(
    ("scopes", "fields", "status"),
    [
        (["records:write"], {"services": [service_table()]}, 403),
        (BOTH_SCOPES, {"classes": [{"name": "all", "sites": ["fra"]}]}, 403),
        (BOTH_SCOPES, {"classes": [{"name": "all", "networks": ["0.0.0.0/0"]}]}, 422),
        (BOTH_SCOPES, {"services": [service_table(healthcheck={"exec": "probe"})]}, 403),
        (BOTH_SCOPES, {"services": [service_table(healthcheck="{}:80", endpoints=["169.254.169.254"])]}, 403),
        (BOTH_SCOPES, {"services": [service_table("new.example.org", zone="example.org")]}, 422),
        (BOTH_SCOPES, {"services": [service_table("www.example.org")]}, 403),
    ],
)
def test_tenant_gains_no_rights(api: Api, scopes: list[str], fields: dict[str, object], status: int) -> None:
    api = Api(api.cluster, prober__permissions__refusal=CheckPermissions(programs={"probe": ()}).refusal)
    before = api.cluster.state
    answer = put_as_tenant(api, scopes, **fields)
    assert answer.status_code == status, answer.text
    after = api.cluster.state
    assert after.zones == before.zones
    assert after.services == before.services
    assert after.classes == before.classes
    assert status != 403 or not after.imports


def test_service_of_a_tenant_is_limited(api: Api) -> None:
    answer = put_as_tenant(api, BOTH_SCOPES, services=[service_table()])
    assert answer.status_code == 200, answer.text
    assert api.cluster.state.services[from_text("app.example.net")].has_limited_check


def test_lines_have_limits(api: Api) -> None:
    nested = b'{"zone": "example.net", "file": "", "services": [{"a": ' + b"[" * 50_000 + b"]" * 50_000 + b"}]}"
    assert api.put("/v1/zone-files", content=nested).status_code == 400
    for key in ("services", "classes"):
        answer = put(api, example_net={"file": TEXT, key: [{}] * 10_001})
        assert answer.status_code == 400, answer.text
        assert "length <=" in answer.text, answer.text


def test_services_count_for_the_quota(api: Api) -> None:
    tables = [service_table(f"app{number}.example.net") for number in range(3)]
    assert api.put("/v1/quotas/zones/example.net", json={"services": 2}).is_success
    answer = put_as_tenant(api, BOTH_SCOPES, services=tables)
    assert answer.status_code == 403, answer.text
    assert "quota" in answer.text, answer.text
    assert NET not in api.cluster.state.zones
