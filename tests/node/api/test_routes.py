"""A write with an Idempotency-Key is done once and answered alike, on whichever node it is sent again."""

import hashlib
from typing import Any, get_args, get_type_hints
from unittest.mock import AsyncMock, patch

import httpx
import pytest

from node.api.http.http_types import SAFE_METHODS, Proposal
from node.api.http.routes import ROUTES
from node.state.apply.push_targets import TARGET
from node.state.apply.tokens import TOKEN
from node.state.model.command import ChangeZone, DeleteService, DeleteZone, PutZone, RecordRefusal
from node.state.model.command_types import ApiToken, DeleteRRset
from node.state.state import State
from node.zone.name import from_text
from raft.proposal import NotCommitted, Unknown
from tests.support.api.fake_cluster import SETTINGS, WWW, ZONE, Api, FakeCluster

RECORD = "/v1/zones/example.org/rrsets/a.example.org/A"
KEY = {"Idempotency-Key": '"8e03978e-40d5-43dd"'}
BODY = {"rdatas": ["192.0.2.1"]}
UNKNOWN = Unknown("the leader went")


def told(response: httpx.Response) -> tuple[int, Any]:
    return response.status_code, response.json()


def serial(cluster: FakeCluster) -> int:
    return cluster.state.zones[ZONE].serial


def test_repeated_request(api: Api, cluster: FakeCluster) -> None:
    """The same key and request give the same answer, though the record has changed since."""
    first = api.put(RECORD, json=BODY, headers=KEY)
    api.put(RECORD, json={"rdatas": ["192.0.2.9"]})
    before = (serial(cluster), len(cluster.entries))
    again = Api(cluster, node="ns2").put(RECORD, json=BODY, headers=KEY)
    assert first.status_code == 200
    assert told(again) == told(first)
    assert first.headers["Qdns-Index"] == again.headers["Qdns-Index"]
    assert before == (serial(cluster), len(cluster.entries))


def test_different_keys(api: Api) -> None:
    """Without the same key nothing is told again."""
    indexes = [
        api.put(RECORD, json=BODY, headers=headers).json()["index"]
        for headers in (KEY, {"Idempotency-Key": "other"}, {}, {})
    ]
    assert len(set(indexes)) == 4


@pytest.mark.parametrize(
    ("path", "options"),
    [
        (RECORD, {"json": {"rdatas": ["192.0.2.2"]}}),
        (RECORD.replace("a.example.org", "b.example.org"), {"json": BODY}),
        (RECORD, {"json": BODY, "headers": {"If-Match": '"9"'}}),
        ("/v1/zones/nowhere.test/rrsets/a.nowhere.test/A", {"json": BODY}),
    ],
)
def test_key_reused(path: str, options: dict[str, Any], api: Api, cluster: FakeCluster) -> None:
    """Another body, path or condition under a used key is 422 with a code of its own, and does nothing."""
    api.put(RECORD, json=BODY, headers=KEY)
    before = serial(cluster)
    refused = api.put(path, **(options | {"headers": options.get("headers", {}) | KEY}))
    assert refused.status_code == 422
    assert refused.json()["code"] == "key_reused"
    assert serial(cluster) == before


def test_repeated_deletion(api: Api, cluster: FakeCluster) -> None:
    """What the first try took away does not make the second one fail."""
    for path in (RECORD, "/v1/services/www.example.org", "/v1/zones/example.org"):
        api.put(RECORD, json=BODY)
        answers = [
            told(api.call("DELETE", path, headers={"Idempotency-Key": f"key-{len(path)}"})) for _ in range(2)
        ]
        assert answers[0][0] == 200
        assert answers[0] == answers[1]
    assert ZONE not in cluster.state.zones


def test_repeated_condition(api: Api) -> None:
    """If-None-Match: * of a repetition speaks of the time before the first try."""
    headers = KEY | {"If-None-Match": "*"}
    first, again = (
        api.put("/v1/zones/new.test", json={"nameservers": ["ns.new.test"]}, headers=headers) for _ in range(2)
    )
    assert first.status_code == 200
    assert told(again) == told(first)


def test_repeated_refusal(api: Api, cluster: FakeCluster) -> None:
    """What was refused under a key is refused under it for good, also when it would be possible by now."""
    path = "/v1/zones/late.test/rrsets/a.late.test/A"
    first = api.call("DELETE", path, headers=KEY)
    assert first.status_code == 404
    assert isinstance(cluster.entries[-1].command, RecordRefusal)
    api.put("/v1/zones/late.test", json={"nameservers": ["ns.late.test"]})
    again = api.call("DELETE", path, headers=KEY)
    assert told(first) == told(again)


def test_repeated_precondition_failure(api: Api) -> None:
    """A precondition that failed in the log stays failed."""
    headers = KEY | {"If-Match": '"1"'}
    first = api.put(RECORD, json=BODY, headers=headers)
    again = api.put(RECORD, json=BODY, headers=headers)
    assert first.status_code == 412
    assert again.status_code == 412
    assert first.json()["detail"] == again.json()["detail"]


def test_repeated_on_node_that_is_behind(cluster: FakeCluster) -> None:
    """A node that has not seen the first try asks the log before it refuses."""
    old = cluster.state
    first = Api(cluster).put("/v1/zones/new.test", json={"nameservers": ["ns.new.test"]})
    assert first.status_code == 200
    path = "/v1/zones/new.test/rrsets/a.new.test/A"
    done = Api(cluster).put(path, json=BODY, headers=KEY)
    states = iter([old, old])

    def lagging() -> State:
        return next(states, cluster.state)

    again = Api(cluster, state=lagging).put(path, json=BODY, headers=KEY)
    assert done.status_code == 200
    assert told(again) == told(done)


def test_retry_reports_the_attempt_that_overtakes_it(api: Api, cluster: FakeCluster) -> None:
    """The retry finds no zone. But the delayed first attempt enters the log before this refusal does."""
    delayed = AsyncMock(return_value=UNKNOWN)
    Api(cluster, cluster__propose=delayed).put(RECORD, json=BODY, headers=KEY)
    cluster.do(DeleteService(WWW))
    cluster.do(TARGET.delete("knot"))
    cluster.do(DeleteZone(ZONE))

    def overtake() -> None:
        cluster.do(PutZone(ZONE, SETTINGS))
        cluster.do(*delayed.call_args.args, request_id=delayed.call_args.kwargs["request_id"])

    cluster.before = overtake
    assert api.put(RECORD, json=BODY, headers=KEY).status_code == 200


def test_dry_run_leaves_key_unused(api: Api, cluster: FakeCluster) -> None:
    before = cluster.state
    assert api.put(f"{RECORD}?dry_run=true", json=BODY, headers=KEY).status_code == 200
    assert cluster.state is before


def test_write_is_not_repeated_like_a_blocking_query(api: Api, cluster: FakeCluster) -> None:
    """A client may add the same ``index`` to all its requests."""
    count = len(cluster.entries)
    with patch("node.api.http.watchers.Watchers.watch", side_effect=AssertionError):
        assert api.put(f"{RECORD}?index=99", json=BODY).status_code == 200
    assert len(cluster.entries) == count + 1


def test_refusal_blocks_delayed_attempt(api: Api, cluster: FakeCluster) -> None:
    """Who was told that it cannot be never finds it done by a try that was still on its way."""
    api.put("/v1/zones/new.test", json={"nameservers": ["ns.new.test"]})
    path = "/v1/zones/new.test/rrsets/a.new.test/A"
    on_its_way: dict[str, Any] = {}

    async def hold(command: Any, **circumstances: Any) -> Unknown:
        on_its_way.update(circumstances, command=command)
        return UNKNOWN

    assert Api(cluster, cluster__propose=hold).call("DELETE", path, headers=KEY).status_code == 503
    assert isinstance(on_its_way["command"], ChangeZone)
    cluster.do(DeleteZone(from_text("new.test")))
    refused = api.call("DELETE", path, headers=KEY)
    assert refused.status_code == 404
    api.put("/v1/zones/new.test", json={"nameservers": ["ns.new.test"]})
    api.put(path, json=BODY)
    before = cluster.state.zones[from_text("new.test")]
    cluster.do(on_its_way["command"], request_id=on_its_way["request_id"])
    assert before is cluster.state.zones[from_text("new.test")]
    assert tuple(type(each) for each in on_its_way["command"].changes) == (DeleteRRset,)


def test_keys_belong_to_tokens(cluster: FakeCluster) -> None:
    """Two tokens may choose the same key."""
    from hashlib import sha256

    from node.monitoring.context import Token

    tokens = tuple(Token(name, sha256(name.encode()).hexdigest(), ("write",)) for name in ("ci", "cd"))
    api = Api(cluster, tokens=tokens, trusted_loopback=False)
    indexes = [
        api.put(RECORD, json=BODY, headers=KEY | {"Authorization": f"Bearer {name}"}).json()["index"]
        for name in ("ci", "cd", "ci")
    ]
    assert indexes[0] == indexes[2] != indexes[1]


@pytest.mark.parametrize(
    "text", ["", '""', '"' + "x" * 65 + '"', "x" * 65, "two words", '"a" "b"', '"open', "ü"]
)
def test_invalid_keys(text: str, api: Api, cluster: FakeCluster) -> None:
    """A header that is not one short string is a bad request, before anything is proposed."""
    before = len(cluster.entries)
    refused = api.put(RECORD, json=BODY, headers={"Idempotency-Key": text.encode()})
    assert refused.status_code == 400
    assert refused.json()["code"] == "bad_request"
    assert len(cluster.entries) == before


def test_quoted_key(api: Api) -> None:
    """Programs write the header in both ways."""
    indexes = [
        api.put(RECORD, json=BODY, headers={"Idempotency-Key": text}).json()["index"]
        for text in ('"k-1"', "k-1", ' "k-1" ')
    ]
    assert len(set(indexes)) == 1


def test_invalid_request_leaves_key_unused(api: Api, cluster: FakeCluster) -> None:
    """What is wrong with the body costs no entry, and the corrected request may have the key."""
    before = len(cluster.entries)
    assert api.put(RECORD, json={"rdatas": ["192.0.2.300"]}, headers=KEY).status_code == 422
    assert len(cluster.entries) == before
    assert api.put(RECORD, json=BODY, headers=KEY).status_code == 200


def test_unknown_outcome(api: Api, cluster: FakeCluster) -> None:
    """No leader and no outcome are told as such, also where this node alone would have refused."""
    for outcome, code in ((UNKNOWN, "outcome_unknown"), (NotCommitted("no-leader", "none"), "no_leader")):
        cluster.refusal = outcome
        for path in (RECORD, "/v1/zones/nowhere.test/rrsets/a.nowhere.test/A"):
            answer = api.call("DELETE", path, headers=KEY)
            assert answer.status_code == 503
            assert answer.json()["code"] == code
    cluster.refusal = None
    assert api.call("DELETE", RECORD, headers=KEY).status_code == 200


def test_key_is_ignored_elsewhere(api: Api, cluster: FakeCluster) -> None:
    """The header is one of ``/v1``'s writes."""
    assert api.get("/v1/zones", headers=KEY).status_code == 200
    for value in ("192.0.2.1", "192.0.2.2"):
        path = "/v2/keys/helix/org/example/k/A"
        assert api.put(path, data={"value": value}, headers=KEY).status_code < 300
    assert list({each.request_id for each in cluster.entries}) == [None]


ALONE = {
    ("post", "/v1/join"),
    ("post", "/v1/join/cancel"),
    ("put", "/v1/log"),
    ("put", "/v1/nodes/{name}"),
    ("patch", "/v1/nodes/{name}"),
    ("delete", "/v1/nodes/{name}"),
    ("post", "/v1/nodes/{name}/replace"),
    ("post", "/v1/nodes/{name}/renew-certificate"),
    ("post", "/v1/nodes/{name}/transfer-leader"),
    ("post", "/v1/notify/{name}/test"),
    ("post", "/v1/tsig/{name}/test"),
    ("post", "/v1/plan"),
    ("post", "/v1/records/plan"),
    ("put", "/v1/zones/{zone}/file"),
    ("put", "/v1/zone-files"),
    ("put", "/v1/zones/{zone}/backup"),
    ("post", "/v1/services/{fqdn}/endpoints/{address}/heartbeat"),
    ("post", "/v1/services/{fqdn}/compare"),
    ("post", "/v1/services/{fqdn}/refresh"),
    ("post", "/v1/services/{fqdn}/test"),
}
"""What happens on one node alone, or in more than one entry."""


def test_makes_entry_matches_handler() -> None:
    """Whether a write becomes an entry is said of its route as its handler has it."""
    writes = [each for each in ROUTES if each.method not in SAFE_METHODS and each.pattern.startswith("/v1/")]
    for route in writes:
        answers = get_type_hints(route.handler)["return"]
        assert (Proposal in (answers, *get_args(answers))) == route.makes_entry, route.pattern
    assert {(each.method.lower(), each.pattern) for each in writes if not each.makes_entry} == ALONE


@pytest.mark.parametrize("scope", ["read", "heartbeat", "endpoints:operate"])
@pytest.mark.parametrize(
    "path",
    [
        "/v1/services/no.example.org/endpoints/192.0.2.1/heartbeat",
        "/v1/services/no.example.org/refresh",
    ],
)
def test_no_entry_for_refused_actions(cluster: FakeCluster, scope: str, path: str) -> None:
    """With a key, too, a request that changes nothing leaves nothing in the log."""
    cluster.do(TOKEN.put(ApiToken("ci", hashlib.sha256(b"secret").digest(), (scope,)), force=True))
    before = cluster.state.index
    headers = {**KEY, "Authorization": "Bearer secret"}
    assert Api(cluster).call("POST", path, json={}, headers=headers).status_code in (403, 404, 422)
    assert cluster.state.index == before


@pytest.mark.parametrize(("scope", "entries"), [("read", 0), ("records:write", 1)])
def test_no_entry_for_refused_readers(cluster: FakeCluster, scope: str, entries: int) -> None:
    """A refusal is kept with its key only for those who could have written."""
    cluster.do(TOKEN.put(ApiToken("ci", hashlib.sha256(b"secret").digest(), (scope,)), force=True))
    before = cluster.state.index
    headers = {**KEY, "Authorization": "Bearer secret"}
    batch = {"operations": [{"method": "DELETE", "path": "/v1/nothing"}]}
    assert Api(cluster).call("POST", "/v1/batch", json=batch, headers=headers).status_code == 404
    assert cluster.state.index - before == entries


def test_openapi_describes_key(api: Api) -> None:
    """Every write of ``/v1`` that becomes one entry of the log names the header, and no other one."""
    paths = api.get("/openapi.json").json()["paths"]
    named = {
        (method, path)
        for path, methods in paths.items()
        for method, operation in methods.items()
        if any(each["name"] == "Idempotency-Key" for each in operation.get("parameters", []))
    }
    assert {
        (method, path)
        for path, methods in paths.items()
        for method in methods
        if path.startswith("/v1/") and method != "get" and (method, path) not in ALONE
    } == named


def test_refusal_of_a_long_list_names_its_length(api: Api) -> None:
    rdatas = [f"10.0.{number // 256}.{number % 256}" for number in range(1200)]
    refused = api.put("/v1/zones/example.org/rrsets/a.example.org/A", json={"rdatas": rdatas})
    assert refused.json()["detail"] == "/rdatas must have a length of at most 1000, not 1200"
