"""``/v1/plan`` and ``/v1/apply``: the file and the cluster, one entry, and what was agreed to alone."""

import itertools
import json
import os
from pathlib import Path

import msgspec
import pytest

from node.health.check import Check
from node.health.service import Endpoint, HostName
from node.state.apply.push_targets import TARGET
from node.state.changes.plan import DesiredState, encode
from node.state.model.command import BatchCommand, ChangeZone, PutService, PutZone
from node.state.model.command_types import PutRRset, Target
from node.zone.name import from_text
from tests.support.api.fake_cluster import SEED, ZONE, Api, FakeCluster
from tests.support.api.plans import FILE, WIDER, post
from tests.support.api.tokens import ADMIN, SECRET, bearer, body
from tests.support.state.records import record

GOLDEN = Path(__file__).parent.parent.parent / "golden" / "plan-v1.json"
ADD_WANTED_RECORD = ChangeZone(ZONE, (PutRRset(record("a")),))


def test_plan_and_apply(api: Api) -> None:
    """A plan changes nothing and tells what differs; applying it is one entry, and then nothing differs."""
    assert post(api, "/v1/plan", FILE).json()["changes"] == []
    before = api.cluster.state
    planned = post(api, "/v1/plan").json()
    change = {
        "change": "added",
        "kind": "record",
        "name": "a.example.org A",
        "before": None,
        "after": {"ttl": 60, "rdatas": ["192.0.2.1"], "disabled": False},
        "text": "60 192.0.2.1",
    }
    assert planned["changes"] == [change]
    assert planned["index"] == before.index
    assert api.cluster.state == before
    applied = post(api, "/v1/apply", plan=planned["plan"])
    assert applied.status_code == 200
    assert applied.json()["changed"] is True
    assert applied.json()["index"] == before.index + 1
    assert isinstance(api.cluster.entries[-1].command, BatchCommand)
    again = post(api, "/v1/apply").json()
    assert again["changed"] is False
    assert again["changes"] == []
    assert api.cluster.state.index == before.index + 1


def test_every_kind_of_change(api: Api) -> None:
    """Programs read it: every kind of change stands as it was, keys and values, in ``tests/golden/plan-v1.json``."""
    other = from_text("other.test")
    settings = SEED.zones[0].settings
    gone = msgspec.structs.replace(SEED.services[0], fqdn=from_text("gone.example.org"), endpoints=())
    for command in (
        ChangeZone(ZONE, (PutRRset(record("b")), PutRRset(record("old", 16, '"x"')))),
        PutZone(other, settings),
        PutService(gone),
        TARGET.put(Target("gone", "powerdns", url="https://pdns.test", token="pdns")),
    ):
        api.cluster.do(command)
    first, second = SEED.services[0].endpoints[:2]
    changed = msgspec.structs.replace(
        SEED.services[0],
        ttl=10,
        check=Check("http", 8080, path="/health"),
        endpoints=(msgspec.structs.replace(first, weight=3, tags=("rack7",)), Endpoint("192.0.2.99")),
    )
    new = msgspec.structs.replace(changed, fqdn=from_text("new.example.org"), endpoints=(second,))
    records = (record("a"), record("b", 1, "192.0.2.2", ttl=30))
    desired = DesiredState(
        (PutZone(ZONE, msgspec.structs.replace(settings, negative_ttl=9), records),),
        (changed, new),
        (
            TARGET.put(Target("new", "rfc2136", "192.0.2.53:53", (ZONE,), tsig="k")),
            TARGET.put(msgspec.structs.replace(TARGET.decode_spec(SEED.objects[0].spec), fence=True)),
        ),
    )
    found = {
        "plan": post(api, "/v1/plan", desired).json()["changes"],
        "prune": post(api, "/v1/plan", desired, prune=True).json()["changes"],
    }
    if os.environ.get("QDNS_GOLDEN") == "rewrite":
        GOLDEN.write_text(json.dumps(found, indent=1) + "\n")
    assert json.loads(GOLDEN.read_text()) == found
    kinds = {(each["change"], each["kind"]) for each in found["plan"] + found["prune"]}
    named = itertools.product(("added", "changed", "removed"), ("record", "service", "endpoint", "target"))
    left = itertools.product(("left", "removed"), ("zone", "service", "target"))
    assert kinds == {*named, *left}


def test_outdated_plan(api: Api) -> None:
    """When the cluster changed after the plan, applying is refused, and so it is when that comes in between."""
    planned = post(api, "/v1/plan").json()["plan"]
    api.cluster.do(ChangeZone(ZONE, (PutRRset(record("b")),)))
    refused = post(api, "/v1/apply", plan=planned)
    assert refused.status_code == 412
    assert "changed since the plan" in refused.json()["detail"]
    planned = post(api, "/v1/plan").json()["plan"]
    api.cluster.before = lambda: api.cluster.do(ChangeZone(ZONE, (PutRRset(record("a", 1, "192.0.2.9")),)))
    assert post(api, "/v1/apply", plan=planned).status_code == 412
    assert post(api, "/v1/apply").status_code == 200


def test_two_runs_apply_the_same_file_at_once(api: Api) -> None:
    api.cluster.before = lambda: api.cluster.do(ADD_WANTED_RECORD)
    response = post(api, "/v1/apply")
    assert response.status_code == 200
    assert response.json()["changed"] is False


def test_overtaken_run_plans_again(api: Api) -> None:
    api.cluster.before = lambda: api.cluster.do(ChangeZone(ZONE, (PutRRset(record("a", 1, "192.0.2.9")),)))
    assert post(api, "/v1/apply").json()["changed"] is True
    assert post(api, "/v1/plan").json()["changes"] == []


def test_run_that_is_overtaken_each_time_is_refused(api: Api) -> None:
    addresses = (f"198.51.100.{number}" for number in itertools.count(1))

    def overtake() -> None:
        api.cluster.do(ChangeZone(ZONE, (PutRRset(record("a", 1, next(addresses))),)))
        api.cluster.before = overtake

    api.cluster.before = overtake
    assert post(api, "/v1/apply").status_code == 412


def test_retry_of_an_overtaken_run_gets_the_same_status(api: Api) -> None:
    api.cluster.before = lambda: api.cluster.do(ADD_WANTED_RECORD)
    first = post(api, "/v1/apply", headers={"Idempotency-Key": "run-1"})
    retry = post(api, "/v1/apply", headers={"Idempotency-Key": "run-1"})
    assert retry.status_code == first.status_code


def test_run_with_an_idempotency_key_finds_nothing_to_do(api: Api) -> None:
    response = post(api, "/v1/apply", FILE, headers={"Idempotency-Key": "run-1"})
    assert response.status_code == 200
    assert response.json()["changed"] is False


def test_large_change_ends_at_its_first_refused_part(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.state.changes.staging.ENTRY_RRSETS_MAX", 1)
    monkeypatch.setattr("node.state.apply.zone_import.IMPORTS_MAX", 0)
    zone = msgspec.structs.replace(SEED.zones[0], rrsets=(record("a"), record("b"), record("c")))
    index = api.cluster.state.index
    response = post(api, "/v1/apply", msgspec.structs.replace(FILE, zones=(zone,)))
    assert response.status_code == 409
    assert api.cluster.state.index == index + 1


def test_a_large_change_takes_effect_with_the_last_entry(api: Api) -> None:
    old = from_text("old.test")
    new = from_text("new.test")
    settings = SEED.zones[0].settings
    count = 1_100
    api.cluster.do(PutZone(old, settings))
    zones = (
        PutZone(old, settings, tuple(record(f"r{number}.old.test.") for number in range(count))),
        PutZone(new, settings, tuple(record(f"r{number}.new.test.") for number in range(count))),
    )
    desired = DesiredState(
        (*SEED.zones, *zones),
        SEED.services,
        (*SEED.objects, TARGET.put(Target("new", "rfc2136", "192.0.2.53:53"))),
    )
    first = len(api.cluster.entries)
    assert post(api, "/v1/apply", desired).status_code == 200
    entries = api.cluster.entries[first:]
    assert len(entries) > 4
    state = api.cluster.state
    changed = [event for event in state.events.values() if event.subject in ("old.test.", "new.test.")][1:]
    assert {event.index for event in changed} == {state.index}
    assert post(api, "/v1/plan", desired).json()["changes"] == []


def test_scopes(cluster: FakeCluster) -> None:
    """Applying takes the scope of each change, and a plan tells that beforehand."""
    api = Api(cluster)
    api.put("/v1/tokens/admin", json=body("admin", secret=ADMIN))
    api.put("/v1/tokens/ci", json=body("services:write"), headers=bearer(ADMIN))
    assert post(api, "/v1/plan", headers=bearer(SECRET)).status_code == 403
    refused = post(api, "/v1/apply", headers=bearer(SECRET))
    assert refused.status_code == 403
    assert "records:write zone=example.org" in refused.json()["detail"]
    assert post(api, "/v1/apply", headers=bearer(ADMIN)).status_code == 200


@pytest.mark.parametrize("body", [b"", b"{}", b"[1]", encode(WIDER).replace(b'"format":', b'"format":99')])
def test_invalid_bodies(api: Api, body: bytes) -> None:
    """What qdns of this version does not write is refused with a sentence."""
    refused = api.call("POST", "/v1/apply", content=body)
    assert refused.status_code == 422
    assert "cannot be used" in refused.json()["detail"]


@pytest.mark.parametrize("address", [HostName("a..b"), HostName(""), HostName("192.0.2.1"), "lb.example.net"])
def test_invalid_addresses(api: Api, address: HostName | str) -> None:
    """Host names are looked up before the log validates their service."""
    service = msgspec.structs.replace(SEED.services[0], endpoints=(Endpoint(address),))
    refused = post(api, "/v1/apply", msgspec.structs.replace(FILE, services=(service,)))
    assert refused.status_code == 422
    assert "endpoints: " in refused.json()["detail"]
