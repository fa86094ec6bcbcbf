"""``/v1/batch``: all or nothing, each operation on what the ones before make, one entry of the log."""

from typing import Any

import pytest

from node.state.model.command import BatchCommand, ChangeZone
from node.state.model.command_types import DeleteRRset
from node.zone.name import from_text
from tests.support.api.fake_cluster import ZONE, Api, FakeCluster
from tests.support.api.tokens import ADMIN, SECRET, bearer, body

RECORD = "/v1/zones/{}/rrsets/{}/A"
FRESH = {"method": "PUT", "path": "/v1/zones/fresh.test", "body": {"nameservers": ["ns1.example.org"]}}
FILLED = {
    "method": "PUT",
    "path": RECORD.format("fresh.test", "www.fresh.test"),
    "body": {"rdatas": ["192.0.2.1"]},
}


def put(name: str, *rdatas: str, **more: Any) -> dict[str, Any]:
    """Return an operation that puts an RRset into example.org."""
    return {
        "method": "PUT",
        "path": RECORD.format("example.org", name),
        "body": {"rdatas": list(rdatas)},
        **more,
    }


def post(api: Api, *operations: dict[str, Any], **options: Any) -> Any:
    """Send a batch."""
    return api.call("POST", "/v1/batch", json={"operations": list(operations)}, **options)


def test_one_entry(api: Api) -> None:
    """A zone, a record in it, a service and a drain come at one index, and the answer says which."""
    before = api.cluster.state.index
    service = {"healthcheck": "http://{}/", "endpoints": ["192.0.2.1", "192.0.2.2"], "zone": "fresh.test"}
    answer = post(
        api,
        FRESH,
        FILLED,
        {"method": "PUT", "path": "/v1/services/a.fresh.test", "body": service},
        {"method": "PUT", "path": "/v1/services/a.fresh.test/endpoints/192.0.2.1/drain", "body": {}},
    )
    assert answer.status_code == 200
    assert answer.json() == {"index": before + 1, "serial": None, "changed": True}
    state = api.cluster.state
    assert state.index == before + 1
    assert isinstance(api.cluster.entries[-1].command, BatchCommand)
    assert state.services[from_text("a.fresh.test")].overrides[0][1].kind == "drain"
    assert api.get(RECORD.format("fresh.test", "www.fresh.test")).status_code == 200


@pytest.mark.parametrize(
    ("bad", "status", "said"),
    [
        (put("www.example.org", "192.0.2.9"), 409, "/operations/2: "),
        (put("b.example.org", "192.0.2.300"), 422, "/operations/2"),
        ({"method": "DELETE", "path": "/v1/zones/none.test"}, 404, "/operations/2: there is no zone none.test"),
        ({"method": "PUT", "path": "/v1/nothing"}, 404, "/operations/2: no such path: /v1/nothing"),
        ({"method": "POST", "path": "/v1/zones/fresh.test"}, 405, "/operations/2: "),
        ({"method": "PUT", "path": "/v2/keys/helix/org/example/www/TXT"}, 422, "is not a write of /v1"),
        (
            {"method": "POST", "path": "/v1/batch", "body": {"operations": [FILLED]}},
            422,
            "not possible in a batch",
        ),
        ({"method": "PUT", "path": "/v1/tokens/x", "body": body("admin")}, 422, "not possible in a batch"),
        ({"method": "DELETE", "path": "/v1/nodes/ns1"}, 422, "not possible in a batch"),
        ({"method": "POST", "path": "/v1/plan", "body": {}}, 422, "not possible in a batch"),
        (put("c.example.org", "192.0.2.1", if_match='"77"'), 412, "/operations/2: "),
        (put("c.example.org", "192.0.2.1", if_match="*"), 412, "/operations/2: "),
        ({**FRESH, "if_none_match": "*"}, 412, "/operations/2: "),
        ({**FRESH, "method": "GET"}, 422, "/operations/2/method"),
    ],
)
def test_one_refusal_refuses_all(api: Api, bad: dict[str, Any], status: int, said: str) -> None:
    """The refusal of one operation is told with its place, and nothing of the others is done."""
    before = api.cluster.state
    answer = post(api, FRESH, FILLED, bad)
    assert answer.status_code == status, answer.text
    assert said in answer.json()["detail"]
    assert api.cluster.state.zones == before.zones


def test_refused_operation_changes_nothing(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """What happens on this node alone is refused before it happens."""
    done: list[Any] = []
    monkeypatch.setattr("node.util.logs.set_level", done.append)
    api = Api(
        cluster,
        pusher__refresh=lambda name: bool(done.append(name)),
        prober__record_heartbeat=lambda *heard: bool(done.append(heard)),
    )
    for method, path, given in (
        ("PUT", "/v1/log", {"level": "error"}),
        ("POST", "/v1/services/www.example.org/refresh", None),
        ("POST", "/v1/services/www.example.org/endpoints/192.0.2.10/heartbeat", None),
    ):
        refused = post(api, {"method": method, "path": path, "body": given})
        assert refused.status_code == 422
        assert "not possible in a batch" in refused.json()["detail"]
    assert done == []


def test_if_match_on_new_object(api: Api) -> None:
    """If-Match: * holds for what an operation before made, and If-None-Match: * for what one took away."""
    again = {**FILLED, "body": {"rdatas": ["192.0.2.2"]}, "if_match": "*"}
    gone = {"method": "DELETE", "path": FILLED["path"]}
    assert post(api, FRESH, FILLED, again, gone, {**FILLED, "if_none_match": "*"}).status_code == 200


def test_conditions_are_checked_when_applied(api: Api) -> None:
    """Who was faster between the plan and the log makes the whole batch lose, and is not overwritten."""
    api.put(RECORD.format("example.org", "a.example.org"), json={"rdatas": ["192.0.2.1"]})
    etag = api.get(RECORD.format("example.org", "a.example.org")).headers["etag"]
    faster = ChangeZone(ZONE, (DeleteRRset(from_text("a.example.org"), 1),))
    api.cluster.before = lambda: api.cluster.do(faster)
    answer = post(api, put("b.example.org", "192.0.2.5"), put("a.example.org", "192.0.2.6", if_match=etag))
    assert answer.status_code == 412
    assert "change 2 of 2" in answer.json()["detail"]
    assert api.get(RECORD.format("example.org", "b.example.org")).status_code == 404


def test_idempotency_key(api: Api) -> None:
    """Sent again with its key a batch gets its first answer."""
    key = {"Idempotency-Key": "once"}
    first = post(api, put("a.example.org", "192.0.2.1"), headers=key)
    api.call("DELETE", RECORD.format("example.org", "a.example.org"))
    again = post(api, put("a.example.org", "192.0.2.1"), headers=key)
    assert again.status_code == 200
    assert again.json() == first.json()
    assert api.get(RECORD.format("example.org", "a.example.org")).status_code == 404
    assert post(api, put("b.example.org", "192.0.2.1"), headers=key).status_code == 422


def test_each_operation_needs_its_scope(cluster: FakeCluster) -> None:
    """A token can do in a batch what it can do alone, and with its conditions."""
    api = Api(cluster)
    api.put("/v1/tokens/admin", json=body("admin", secret=ADMIN))
    api.put("/v1/tokens/ci", json=body("records:write name=a.example.org"), headers=bearer(ADMIN))
    assert post(api, put("a.example.org", "192.0.2.1"), headers=bearer(SECRET)).status_code == 200
    for other in (
        put("b.example.org", "192.0.2.1"),
        FRESH,
        {"method": "DELETE", "path": "/v1/services/www.example.org"},
    ):
        assert post(api, put("a.example.org", "192.0.2.2"), other, headers=bearer(SECRET)).status_code == 403
    assert api.get(RECORD.format("example.org", "a.example.org"), headers=bearer(ADMIN)).json()["rdatas"] == [
        "192.0.2.1"
    ]


@pytest.mark.parametrize("operations", [[], [put("a.example.org", "192.0.2.1")] * 1001])
def test_limits(api: Api, operations: list[dict[str, Any]]) -> None:
    """A batch holds something, and not more than its limit."""
    assert post(api, *operations).status_code == 422


def test_operation_with_a_query(api: Api) -> None:
    operation = {
        "method": "PUT",
        "path": "/v1/zones/new.test?dry_run=true",
        "body": {"nameservers": ["a.test"]},
    }
    refused = api.call("POST", "/v1/batch", json={"operations": [operation]})
    assert refused.status_code == 422
    assert len(api.cluster.state.zones) == 1


@pytest.mark.parametrize("query", [{}, {"dry_run": "true"}])
def test_zone_cannot_be_deleted_and_created(api: Api, query: dict[str, str]) -> None:
    post(api, FRESH, FILLED).raise_for_status()
    before = api.cluster.state
    response = post(api, {"method": "DELETE", "path": FRESH["path"]}, FRESH, params=query)
    assert response.status_code == 422
    assert response.json()["detail"].startswith("/operations/1: a batch cannot create the zone fresh.test")
    assert "qdns zone import fresh.test FILE" in response.json()["hint"]
    assert api.cluster.state is before
