"""A stolen session creates no access that outlives it."""

from typing import Any

import pytest

from node.api.context import ATTEMPTS_MAX
from node.state import tokens
from node.state.command_types import ApiToken, PutUser
from tests.node.api.conftest import Api, FakeCluster
from tests.node.api.test_cluster_tables import Node
from tests.node.api.test_dashboard import hidden
from tests.node.api.test_tokens import ADMIN, bearer, digest_of
from tests.node.api.test_users import PASSWORD, password_hash, send, session_of

TOKEN = {"sha256": "ab" * 32, "scopes": ["admin"]}


@pytest.fixture(name="api")
def _api(cluster: FakeCluster) -> Api:
    cluster.do(tokens.TOKEN.put(ApiToken("admin", bytes.fromhex(digest_of(ADMIN)), ("admin",))))
    cluster.do(PutUser("alice", ("admin",), password_hash()))
    return Node(cluster).api(cluster)


def token_session_of(api: Api) -> str:
    response = api.call("POST", "/login", data={"token": ADMIN})
    return response.headers["set-cookie"].partition(";")[0].partition("=")[2]


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("PUT", "/v1/tokens/thief", TOKEN),
        ("PUT", "/v1/users/thief", {"scopes": ["admin"]}),
        ("PUT", "/v1/zones/example.net/source", {"primaries": ["192.0.2.1"]}),
        ("PUT", "/v1/nodes/thief", {"raft": "192.0.2.1:7300"}),
        ("POST", "/v1/nodes/ns2/replace", {}),
        ("GET", "/v1/backup", None),
        ("GET", "/v1/zones/example.org/dnssec/keys", None),
        ("GET", "/api/v1/servers/localhost/zones/example.org./cryptokeys/1", None),
    ],
)
def test_api_refuses_sessions(api: Api, method: str, path: str, body: Any) -> None:
    for session in (session_of(api), token_session_of(api)):
        index = api.cluster.state.index
        refused = api.call(method, path, json=body, headers=bearer(session))
        assert (403, True) == (refused.status_code, "a session alone cannot" in refused.text), refused.text
        assert index == api.cluster.state.index


def test_confirmation_counts_for_one_request(api: Api) -> None:
    for name, session, secret in (("a", session_of(api), PASSWORD), ("b", token_session_of(api), ADMIN)):
        statuses = [
            api.put(
                f"/v1/tokens/{name}", json=TOKEN, headers=bearer(session) | {"Qdns-Confirmation": sent}
            ).status_code
            for sent in (session, secret, "")
        ]
        assert [403, 200, 403] == statuses
        assert 200 == api.call("DELETE", f"/v1/tokens/{name}", headers=bearer(session)).status_code


@pytest.mark.parametrize(
    "fields",
    [
        {"path": "/tokens", "name": "ci", "scopes": "admin"},
        {"path": "/tokens", "name": "ci", "scopes": "admin", "own": "on"},
        {"path": "/tsig", "action": "add", "name": "thief", "transfer": "on"},
        {"path": "/notify", "action": "add", "name": "thief", "type": "webhook", "url": "https://example.net/"},
        {"path": "/account", "action": "put-user", "user": "alice", "password": "the password of a thief"},
    ],
)
def test_forms_ask_again(api: Api, fields: dict[str, str]) -> None:
    session = session_of(api)
    index = api.cluster.state.index
    assert 'name="confirmation"' in send(api, session, **fields, step="", confirmation="").text
    assert 403 == send(api, session, **fields, confirmation="").status_code
    asked = send(api, session, **fields, confirmation="a wrong guess")
    assert (403, index) == (asked.status_code, api.cluster.state.index)
    assert "a wrong guess" not in asked.text
    assert "the password of a thief" not in asked.text
    confirmed = send(api, session, fields["path"], **hidden(asked))
    assert (True, index + 1) == (confirmed.status_code in (200, 303), api.cluster.state.index), confirmed.text


def test_backup_form(api: Api) -> None:
    session = session_of(api)
    assert 403 == send(api, session, "/cluster", action="backup", confirmation="").status_code
    assert "attachment" in send(api, session, "/cluster", action="backup").headers["content-disposition"]


def test_guesses_count_as_wrong_logins(api: Api) -> None:
    session = session_of(api)
    headers = bearer(session)
    statuses = [
        api.get("/v1/backup", headers=headers | {"Qdns-Confirmation": guess}).status_code
        for guess in ["wrong"] * ATTEMPTS_MAX + [PASSWORD]
    ]
    assert [403] * ATTEMPTS_MAX + [429] == statuses
    assert "too many attempts" in send(api, session, "/cluster", action="backup").text
    assert 429 == api.call("POST", "/login", data={"user": "alice", "password": PASSWORD}).status_code


def test_session_of_a_token_ends(api: Api) -> None:
    """By log-out, by time and with the token. It cannot begin another session."""

    def status(session: str) -> int:
        return api.get("/v1/status", headers=bearer(session)).status_code

    first, second = token_session_of(api), token_session_of(api)
    for session in (first, session_of(api)):
        assert 401 == api.call("POST", "/login", data={"token": session}).status_code
    api.call("POST", "/logout", headers={"Cookie": f"qdns_token={first}"})
    assert (401, 200) == (status(first), status(second))
    api.cluster.now_ms += 12 * 3_600_000
    third = token_session_of(api)
    assert (401, 200) == (status(second), status(third))
    assert 200 == api.call("DELETE", "/v1/tokens/admin", headers=bearer(ADMIN)).status_code
    assert 401 == status(third)
