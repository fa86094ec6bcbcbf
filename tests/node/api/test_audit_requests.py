"""An audit entry says what its author asked for."""

import json
from typing import Any

from node.state.model.command import BatchCommand, ChangeZone, DeleteZone, PutZone
from node.state.model.command_types import EndpointKey, PutRRset, SetOverrides, SignZone
from node.zone.name import from_text
from tests.support.api.fake_cluster import KEYRING, NOW_MS, ZONE, Api, FakeCluster
from tests.support.api.tokens import ADMIN, SECRET, bearer, body
from tests.support.api.zone_files import TEXT
from tests.support.state.machine import SETTINGS, WWW, rrset


def newest(api: Api, **headers: str) -> Any:
    return api.get("/v1/audit?limit=1", headers=headers).json()["items"][0]


def test_import_and_undo(api: Api) -> None:
    rows = "\n".join(json.dumps({"zone": zone, "file": TEXT}) for zone in ("a.test", "b.test", "c.test"))
    reply = api.put("/v1/zone-files", content=rows.encode(), headers={"Content-Type": "application/jsonl"})
    index = reply.json()["index"]
    assert newest(api)["request"]["text"] == "local imported 3 zones"
    assert "local imported 3 zones" in api.get("/activity").text
    api.call("POST", f"/v1/audit/{index}/undo", json={})
    request = newest(api)["request"]
    assert request["kind"] == "change.undone"
    assert request["data"] == {"undone": str(index)}
    assert len(api.get("/v1/audit?kind=change.undone").json()["items"]) == 1


def test_conversion_to_a_service(api: Api) -> None:
    api.put("/v1/zones/-/rrsets/shop.example.org/A", json={"rdatas": ["192.0.2.1"]})
    api.put("/v1/services/shop.example.org?replace_records=true", json={"healthcheck": "tcp://{}:80"})
    sentence = "local turned the records of shop.example.org into a service"
    assert newest(api)["events"][0]["kind"] == "zone.changed"
    assert newest(api)["request"]["text"] == sentence
    for path in ("/activity", "/audit", "/services/shop.example.org/history"):
        assert sentence in api.get(path).text


def test_request_is_not_the_first_event(api: Api) -> None:
    """The signed parent zone gets and loses a delegation first."""
    child = from_text("child", ZONE)
    api.cluster.do(SignZone(ZONE, KEYRING.new_key(ZONE), NOW_MS // 1000), "alice")
    assert newest(api)["request"]["text"] == "alice signed the zone example.org"
    for command, verb in ((PutZone(child, SETTINGS), "created"), (DeleteZone(child), "deleted")):
        api.cluster.do(command, "alice")
        assert newest(api)["events"][0]["subject"] == "example.org."
        assert newest(api)["request"]["text"] == f"alice {verb} the zone child.example.org"


def test_further_objects_are_counted(api: Api) -> None:
    api.cluster.do(
        SetOverrides((EndpointKey(WWW, "192.0.2.10"), EndpointKey(WWW, "2001:db8::12")), "up"), "alice"
    )
    assert (
        newest(api)["request"]["text"]
        == "alice forced 192.0.2.10 up in www.example.org, and made 1 more change"
    )


def test_step_without_effect_is_not_named(cluster: FakeCluster) -> None:
    """Its zone is not among those of the entry, so the entry's readers may not know it."""
    api = Api(cluster)
    secret_zone = PutZone(from_text("secret.test"), SETTINGS)
    cluster.do(secret_zone)
    api.put("/v1/tokens/admin", json=body("admin", secret=ADMIN))
    api.put("/v1/tokens/ci", json=body("read zone=example.org"), headers=bearer(ADMIN))
    cluster.do(BatchCommand((secret_zone, ChangeZone(ZONE, (PutRRset(rrset("a", "TXT", "x")),)))), "alice")
    entry = newest(api, **bearer(SECRET))
    assert entry["request"]["text"] == "alice added a TXT record at a.example.org"
    assert "secret" not in str(entry)
