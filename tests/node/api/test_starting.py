"""A node that has not caught up since its start: it tells what it knows, never what does not exist."""

from dataclasses import replace
from typing import Any
from unittest.mock import patch

import pytest

from node.api.context import ATTEMPTS_MAX
from node.state.apply.tokens import TOKEN
from node.state.model.command_types import ApiToken
from node.state.state import State
from raft.consensus.halt import Halt
from raft.proposal import NotCommitted, Outcome
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.plans import post
from tests.support.api.tokens import ADMIN, SECRET, bearer, body, digest_of
from tests.support.api_context import returning

MISSING = "/v1/zones/example.org/rrsets/missing.example.org./A"


@pytest.fixture(name="early")
def _early(api: Api) -> Api:
    api.cluster.replica = replace(api.cluster.replica, ready=False)
    return api


@pytest.mark.parametrize(
    "path",
    [
        MISSING,
        "/v1/zones/example.net",
        "/v1/services/no.example.org",
        "/v2/keys/helix/org/example/missing/A",
        "/api/v1/servers/localhost/zones/example.net.",
    ],
)
def test_not_found_is_not_ready(early: Api, path: str) -> None:
    """What is not found may be in the part of the log that is not read yet: 503, and 404 once it is."""
    assert early.get(path).status_code == 503
    early.cluster.replica = replace(early.cluster.replica, ready=True)
    assert early.get(path).status_code == 404


def test_known_objects_are_shown(early: Api) -> None:
    """A node without leader answers from what it applied last."""
    assert early.get("/v1/zones/example.org").status_code == 200
    assert early.get("/v1/services/www.example.org").status_code == 200


@pytest.mark.parametrize("path", ["/v1/zones", "/v1/services", "/v1/events", "/v2/keys/helix/"])
def test_empty_state(early: Api, path: str) -> None:
    """Before anything was read back, a list is no list of nothing."""
    early.cluster.state = State()
    refused = early.get(path)
    assert refused.status_code == 503
    assert "not caught up" in refused.text


def test_write_before_start(early: Api) -> None:
    """Nothing is changed, and the client is told to come again or go elsewhere."""
    early.cluster.state = State()
    refused = early.put(MISSING, json={"rdatas": ["192.0.2.1"]})
    assert refused.status_code == 503
    assert refused.json()["code"] == "not_ready"
    assert refused.headers["Retry-After"] == "1"


def test_status_and_linearizable_reads(early: Api) -> None:
    """Status says how far the node is, and a read behind a barrier knows all that there is."""
    status = early.get("/v1/status?scope=local")
    assert status.status_code == 200
    assert status.json()["state"] == "starting"
    assert early.get(f"{MISSING}?consistency=leader").status_code == 404
    assert early.get("/v1/nothing").status_code == 404


ADMINISTRATOR = TOKEN.put(ApiToken("admin", bytes.fromhex(digest_of(ADMIN)), ("admin",)))
NARROW = TOKEN.put(ApiToken("ci", bytes.fromhex(digest_of(SECRET)), ("records:write",)), force=True)
RECORD = "/v1/zones/example.org/rrsets/a.example.org/A"
BODY = {"rdatas": ["192.0.2.1"]}


class Behind:
    """The API of a lagging node, which applies the ``missed`` commands at its next linearizable read."""

    def __init__(self, cluster: FakeCluster, *missed: Any, **replica: Any) -> None:
        cluster.replica = replace(cluster.replica, **replica)
        self._cluster = cluster
        self._missed = missed
        self.barriers = 0
        self.api = Api(cluster, cluster__read_index=self._read_barrier)

    async def _read_barrier(self, timeout_s: float) -> Outcome:
        self.barriers += 1
        outcome = await self._cluster.read_index(timeout_s)
        if not isinstance(outcome, NotCommitted):
            for command in self._missed:
                self._cluster.do(command)
            self._missed = ()
        return outcome


@pytest.mark.parametrize(
    ("method", "path", "given"),
    [
        ("PUT", "/v1/tokens/evil", body("admin")),
        ("GET", "/v1/tokens", None),
        ("GET", "/v1/backup", None),
        ("PUT", "/v1/log", {"level": "error"}),
        ("PUT", RECORD, BODY),
    ],
)
@pytest.mark.parametrize("headers", [{}, bearer(SECRET)])
def test_no_admin_without_token(
    early: Api, method: str, path: str, given: Any, headers: dict[str, str]
) -> None:
    """What is not read yet may hold the first token: till then this machine's clients read, the socket does all."""
    before = early.cluster.state
    refused = early.call(method, path, json=given, headers=headers)
    assert refused.status_code == 503
    assert refused.json()["code"] == "not_ready"
    assert early.cluster.state == before
    early.client_address = "unix:root"
    assert early.call(method, path, json=given).status_code == 200


BEHIND = [
    {"ready": False},
    {"has_quorum": False},
    {"stale_s": None},
    {"stale_s": 2.0},
    {"commit_index": 10},
]
BATCH = {"operations": [{"method": "PUT", "path": RECORD, "body": BODY}]}


@pytest.mark.parametrize("replica", BEHIND)
@pytest.mark.parametrize(("method", "path", "given"), [("PUT", RECORD, BODY), ("POST", "/v1/batch", BATCH)])
def test_revoked_token_on_node_that_was_away(
    cluster: FakeCluster, replica: dict[str, Any], method: str, path: str, given: Any
) -> None:
    """A token that was taken back meanwhile brings nothing into the log, one that is still good does."""
    for command in (ADMINISTRATOR, NARROW):
        cluster.do(command)
    away = Behind(cluster, TOKEN.delete("ci"), **replica)
    refused = away.api.call(method, path, json=given, headers=bearer(SECRET))
    assert refused.status_code == 401
    assert TOKEN.delete("ci") == cluster.entries[-1].command
    cluster.replica = replace(cluster.replica, **replica)
    assert away.api.call(method, path, json=given, headers=bearer(ADMIN)).status_code == 200
    assert cluster.entries[-1].actor == "admin"


@pytest.mark.parametrize("replica", BEHIND[1:])
def test_new_token_closes_loopback(cluster: FakeCluster, replica: dict[str, Any]) -> None:
    """Without a token nothing comes into the log of a cluster that has one by now, and all may where it has none."""
    away = Behind(cluster, ADMINISTRATOR, **replica)
    refused = away.api.call("POST", "/v1/batch", json=BATCH)
    assert refused.status_code == 401
    assert cluster.entries[-1].command == ADMINISTRATOR
    cluster.do(TOKEN.delete("admin"))
    cluster.replica = replace(cluster.replica, **replica)
    assert away.api.call("POST", "/v1/batch", json=BATCH).status_code == 200


def test_no_write_without_read_index(cluster: FakeCluster) -> None:
    """A node that cannot ask says why, and who comes over the socket needs no asking."""
    away = Behind(cluster, stale_s=2.0)
    cluster.refusal = NotCommitted("no-quorum", "no majority")
    assert away.api.put(RECORD, json=BODY).status_code == 503
    cluster.refusal = None
    assert away.barriers == 1
    away.api.client_address = "unix:root"
    assert away.api.put(RECORD, json=BODY).status_code == 200
    assert away.barriers == 1
    cluster.replica = replace(cluster.replica, stale_s=0.0)
    away.api.client_address = "127.0.0.1"
    assert away.api.put(RECORD, json=BODY).status_code == 200
    assert away.barriers == 1


def test_token_that_cannot_be_checked_writes_nothing(cluster: FakeCluster) -> None:
    """The quorum is back just after the node has failed to learn whether the token was revoked."""
    cluster.do(ADMINISTRATOR)
    cluster.replica = replace(cluster.replica, stale_s=2.0)
    api = Api(cluster, cluster__read_index=returning(NotCommitted("no-quorum", "no majority")))
    assert api.put(RECORD, json=BODY, headers=bearer(ADMIN)).status_code == 503
    assert cluster.entries[-1].command == ADMINISTRATOR


@pytest.mark.parametrize("query", ["consistency=leader", "min_index=99", "index=99"])
def test_strangers_cannot_make_a_node_wait(cluster: FakeCluster, query: str) -> None:
    cluster.refusal = NotCommitted("no-quorum", "no majority")
    with patch("node.api.http.watchers.Watchers.watch", side_effect=AssertionError):
        assert Api(cluster).get(f"/healthz?{query}").status_code == 200


@pytest.mark.parametrize(("path", "status"), [("/v1/status?scope=local", 200), ("/login", 303)])
def test_node_without_data_shows_its_status_and_the_way_in(early: Api, path: str, status: int) -> None:
    early.cluster.state = State()
    assert early.get(path).status_code == status


def test_local_client_of_a_node_without_a_leader_only_reads(cluster: FakeCluster) -> None:
    """The entries that the node has missed may contain the first token."""
    cluster.replica = replace(cluster.replica, ready=False, has_quorum=False, leader=None)
    cluster.refusal = NotCommitted("no-quorum", "no majority")
    api = Api(cluster, dns__freshness__outdated_reason=lambda: "no contact with a leader")
    assert api.get("/v1/zones/example.org").status_code == 200

    refused = api.put(MISSING, json={"rdatas": ["192.0.2.1"]})
    assert "no contact with a leader since it started" in refused.text


@pytest.fixture(name="replaying")
def _replaying(api: Api) -> Api:
    api.put("/v1/tokens/ci", json=body("admin")).raise_for_status()
    api.cluster.replica = replace(api.cluster.replica, ready=False, applied_index=5, commit_index=9)
    return api


@pytest.mark.parametrize(
    ("change", "status", "word"),
    [
        ({}, 503, "911"),
        ({"ready": True}, 401, "badauth"),
        ({"commit_index": 5}, 401, "badauth"),
        ({"halt": Halt(6, "the disk is full")}, 401, "badauth"),
    ],
)
def test_unknown_token_is_not_refused_during_the_replay(
    replaying: Api, change: dict[str, Any], status: int, word: str
) -> None:
    replaying.cluster.replica = replace(replaying.cluster.replica, **change)
    assert replaying.get("/v1/zones", headers=bearer("qdns_later_00")).status_code == status
    assert replaying.get("/nic/update", headers=bearer("qdns_later_00")).text == f"{word}\n"


def test_attempts_count_during_the_replay(replaying: Api) -> None:
    statuses = [
        replaying.get("/v1/zones", headers=bearer("qdns_ci_00")).status_code for _ in range(ATTEMPTS_MAX + 1)
    ]
    assert statuses == [503] * ATTEMPTS_MAX + [429]


@pytest.mark.parametrize(
    "fields", [{"token": "qdns_later_00"}, {"user": "ann", "password": "a later password"}]
)
def test_login_page_says_that_the_node_is_starting(replaying: Api, fields: dict[str, str]) -> None:
    page = replaying.call("POST", "/login", data=fields)
    assert page.status_code == 503
    assert "This node is starting." in page.text
    assert "A token still works" not in page.text


def test_local_client_is_told_to_wait_until_the_tokens_are_known(early: Api) -> None:
    """A 403 would make a script give up."""
    assert early.put(RECORD, json=BODY).status_code == 503


def test_administrator_can_plan_on_an_outdated_node_without_a_leader(api: Api) -> None:
    api.cluster.do(ADMINISTRATOR)
    api.cluster.replica = replace(api.cluster.replica, has_quorum=False)
    api.context.dns.freshness.outdated_reason = lambda: "no contact with a leader"
    assert post(api, "/v1/plan", headers=bearer(ADMIN)).status_code == 200
