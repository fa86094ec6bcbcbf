"""A stolen session creates no access that outlives it."""

from typing import Any
from unittest.mock import patch

import pyotp
import pytest

from node.api.auth.authentication import new_user_token
from node.api.auth.confirmation import COOKIE_S, confirmation_cookie
from node.api.auth.totp import seal_secret
from node.api.context import ATTEMPTS_MAX
from node.cluster.write_rates import WriteRates
from node.probe.permissions import CheckPermissions
from node.state.apply import tokens
from node.state.model.command import DeleteService, PutService
from node.state.model.command_types import AddUserToken, ApiToken, PutUser
from node.state.name_servers import source_zone
from node.zone.name import format_name
from raft.proposal import Unknown
from tests.support.api.cluster_tables import Node
from tests.support.api.fake_cluster import WWW, Api, FakeCluster
from tests.support.api.forms import hidden
from tests.support.api.tokens import ADMIN, bearer, digest_of
from tests.support.api.users import PASSWORD, password_hash, send, session_of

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
        ("PUT", "/v1/zones/example.net/source", {"primary": ["192.0.2.1"]}),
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
        assert refused.status_code == 403, refused.text
        assert "this action needs confirmation" in refused.text, refused.text
        assert api.cluster.state.index == index


def test_confirmation_counts_for_one_request(api: Api) -> None:
    for name, session, secret in (("a", session_of(api), PASSWORD), ("b", token_session_of(api), ADMIN)):
        statuses = [
            api.put(
                f"/v1/tokens/{name}", json=TOKEN, headers=bearer(session) | {"Qdns-Confirmation": sent}
            ).status_code
            for sent in (session, secret, "")
        ]
        assert statuses == [403, 200, 403]
        assert api.call("DELETE", f"/v1/tokens/{name}", headers=bearer(session)).status_code == 200


@pytest.mark.parametrize(
    "fields",
    [
        {"path": "/settings/tokens", "name": "ci", "scopes": "admin"},
        {"path": "/settings/tokens", "name": "ci", "scopes": "admin", "own": "on"},
        {"path": "/settings/tsig", "action": "add", "name": "thief", "transfer": "on"},
        {
            "path": "/settings/notifications",
            "action": "add",
            "name": "thief",
            "service": "webhook",
            "url": "https://example.net/",
        },
        {
            "path": "/settings/users",
            "action": "put-user",
            "user": "alice",
            "role": "admin",
            "password": "the password of a thief",
        },
    ],
)
def test_forms_ask_again(api: Api, fields: dict[str, str]) -> None:
    session = session_of(api)
    index = api.cluster.state.index
    assert 'name="confirmation"' in send(api, session, **fields, step="", confirmation="").text
    assert send(api, session, **fields, confirmation="").status_code == 403
    asked = send(api, session, **fields, confirmation="a wrong guess")
    assert asked.status_code == 403
    assert api.cluster.state.index == index
    assert "a wrong guess" not in asked.text
    assert "the password of a thief" not in asked.text
    confirmed = send(api, session, fields["path"], **hidden(asked))
    assert confirmed.status_code in (200, 303), confirmed.text
    assert api.cluster.state.index == index + 1, confirmed.text


def test_backup_form(api: Api) -> None:
    session = session_of(api)
    assert send(api, session, "/nodes", action="backup", confirmation="").status_code == 403
    assert "attachment" in send(api, session, "/nodes", action="backup").headers["content-disposition"]


def test_guesses_count_as_wrong_logins(api: Api) -> None:
    session = session_of(api)
    headers = bearer(session)
    statuses = [
        api.get("/v1/backup", headers=headers | {"Qdns-Confirmation": guess}).status_code
        for guess in ["wrong"] * ATTEMPTS_MAX + [PASSWORD]
    ]
    assert statuses == [403] * ATTEMPTS_MAX + [429]
    assert "too many attempts" in send(api, session, "/nodes", action="backup").text
    assert api.call("POST", "/login", data={"user": "alice", "password": PASSWORD}).status_code == 429


def test_session_of_a_token_ends(api: Api) -> None:
    """By log-out, by time and with the token. It cannot begin another session."""

    def status(session: str) -> int:
        return api.get("/v1/status", headers=bearer(session)).status_code

    first = token_session_of(api)
    second = token_session_of(api)
    for session in (first, session_of(api)):
        assert api.call("POST", "/login", data={"token": session}).status_code == 401
    api.call("POST", "/logout", headers={"Cookie": f"qdns_token={first}"})
    assert status(first) == 401
    assert status(second) == 200
    api.cluster.now_ms += 12 * 3_600_000
    third = token_session_of(api)
    assert status(second) == 401
    assert status(third) == 200
    assert api.call("DELETE", "/v1/tokens/admin", headers=bearer(ADMIN)).status_code == 200
    assert status(third) == 401


@pytest.mark.parametrize(
    ("check", "address", "status"),
    [
        ("http://{}:80/", "192.0.2.66", 200),
        ("http://{}:80/", "169.254.169.254", 403),
        ({"url": "https://{}:443/", "credentials": "monitor"}, "192.0.2.66", 403),
        ({"exec": "ask-database"}, "192.0.2.66", 403),
    ],
)
def test_check_does_not_carry_secrets_away(api: Api, check: object, address: str, status: int) -> None:
    """Also if only other nodes have the credentials."""
    api = Api(api.cluster, prober__permissions__refusal=CheckPermissions().refusal)
    path = "/v1/services/thief.example.org"
    headers = bearer(session_of(api))
    body = {"healthcheck": check, "endpoints": [{"address": address}]}
    response = api.put(path, json=body, headers=headers)
    assert response.status_code == status, response.text
    assert api.put(path, json=body, headers=headers | {"Qdns-Confirmation": PASSWORD}).status_code == 200
    assert api.put(path, json=body | {"ttl": 77}, headers=headers).status_code == 200


@pytest.mark.parametrize("is_user_last", [True, False])
def test_session_does_not_open_the_api(api: Api, is_user_last: bool) -> None:
    """Without any user or token, each client on the machine is an administrator, also a reverse proxy."""
    first = "/v1/users/alice"
    last = "/v1/tokens/admin"
    session = token_session_of(api)
    secret = ADMIN
    if is_user_last:
        first, last, session, secret = last, first, session_of(api), PASSWORD
    assert api.call("DELETE", first, headers=bearer(session)).status_code == 200
    assert api.call("DELETE", last, headers=bearer(session)).status_code == 403
    assert api.get("/v1/backup").status_code == 401
    assert api.call("DELETE", last, headers=bearer(session) | {"Qdns-Confirmation": secret}).status_code == 200


@pytest.mark.parametrize(
    "fields",
    [{"action": "log-out"}, {"action": "password", "confirmation": PASSWORD, "password": PASSWORD * 2}],
)
def test_thief_cannot_keep_the_user_from_ending_the_session(api: Api, fields: dict[str, str]) -> None:
    """Both sessions share the limit for changes of the account, and the quota of writes."""
    api.cluster.do(PutUser("alice", ("write",)))
    stolen = session_of(api)
    own = session_of(api)
    for _ in range(ATTEMPTS_MAX):
        send(api, stolen, "/settings/tokens", own="on", name="thief", scopes="read", confirmation="")
    with patch.object(WriteRates, "wait_s", return_value=60.0):
        assert api.put("/v1/zones/example.net", json={}, headers=bearer(stolen)).status_code == 429
        assert send(api, own, **{"confirmation": "", **fields}).status_code == 303
    assert api.get("/v1/status", headers=bearer(stolen)).status_code == 401


def test_session_of_a_token_is_valid_on_all_nodes(api: Api) -> None:
    """And after a restart. A log-out at any node ends it."""
    session = token_session_of(api)
    other = Api(api.cluster)
    assert other.get("/v1/backup", headers=bearer(session) | {"Qdns-Confirmation": ADMIN}).status_code == 200
    other.call("POST", "/logout", headers={"Cookie": f"qdns_token={session}"})
    assert api.get("/v1/status", headers=bearer(session)).status_code == 401


def test_session_that_the_log_does_not_take_is_valid_on_one_node(api: Api) -> None:
    api.cluster.refusal = Unknown("no quorum")
    without_quorum = token_session_of(api)
    api.cluster.refusal = None
    too_many = [token_session_of(api) for _ in range(ATTEMPTS_MAX)][-1]
    for session in (without_quorum, too_many):
        statuses = [
            node.get("/v1/status", headers=bearer(session)).status_code for node in (api, Api(api.cluster))
        ]
        assert statuses == [200, 401]
        api.call("POST", "/logout", headers={"Cookie": f"qdns_token={session}"})
        assert api.get("/v1/status", headers=bearer(session)).status_code == 401


def test_first_zone_needs_no_confirmation_but_secondaries_do(api: Api) -> None:
    headers = bearer(session_of(api))
    assert api.put("/v1/zones/first.example", json={}, headers=headers).status_code == 200
    assert format_name(source_zone(api.cluster.state)) == "first.example"
    assert api.put("/v1/settings", json={"also_notify": ["192.0.2.9"]}, headers=headers).status_code == 403


def add_session(api: Api, user: str = "alice") -> dict[str, str]:
    """Return the headers of a new session, without the slow check of a password."""
    secret, session = new_user_token(user, "1a", (), 0)
    api.cluster.do(AddUserToken(user, session))
    return bearer(secret)


def test_only_deleting_the_last_credential_needs_confirmation(api: Api) -> None:
    headers = add_session(api)
    assert api.call("DELETE", "/v1/tokens/admin", headers=headers).status_code == 200
    assert "needs confirmation" in api.call("DELETE", "/v1/users/alice", headers=headers).text


def test_new_user_needs_confirmation(api: Api) -> None:
    refused = api.put("/v1/users/thief", json={"scopes": ["admin"]}, headers=add_session(api))
    assert "needs confirmation" in refused.text


@pytest.mark.parametrize(
    "check", [{"url": "https://{}:443/", "credentials": "monitor"}, {"exec": "ask-database"}]
)
def test_check_with_secrets_needs_confirmation_even_if_this_node_permits_it(api: Api, check: object) -> None:
    api = Api(api.cluster, prober__permissions__refusal=lambda *_, **__: None)
    body = {"healthcheck": check, "endpoints": ["192.0.2.66"]}
    refused = api.put("/v1/services/thief.example.org", json=body, headers=add_session(api))
    assert "needs confirmation" in refused.text


def test_creating_a_service_again_in_a_batch_needs_confirmation(api: Api) -> None:
    """The same check would come back as an administrator's, which may probe the node's own machine."""
    api = Api(api.cluster, prober__permissions__refusal=CheckPermissions().refusal)
    path = "/v1/services/www.example.org"
    body = {"healthcheck": "http://{}:80/", "endpoints": ["127.0.0.1"]}
    assert api.put(path, json=body, headers=bearer(ADMIN)).is_success
    written = api.cluster.state.services[WWW].service
    api.cluster.do(DeleteService(WWW))
    api.cluster.do(PutService(written, is_limited=True))

    operations = [{"method": "DELETE", "path": path}, {"method": "PUT", "path": path, "body": body}]
    response = api.call("POST", "/v1/batch", json={"operations": operations}, headers=add_session(api))
    assert api.cluster.state.services[WWW].limited == ("127.0.0.1",)
    assert "needs confirmation" in response.text


def test_confirmation_needs_the_second_factor(api: Api) -> None:
    secret = "A" * 32
    api.cluster.do(PutUser("alice", totp=seal_secret(api.context, "alice", secret)))
    headers = add_session(api) | {"Qdns-Confirmation": PASSWORD}
    assert api.put("/v1/tokens/ci", json=TOKEN, headers=headers).status_code == 403

    headers["Qdns-Confirmation-Code"] = pyotp.TOTP(secret).at(api.cluster.now_ms // 1000)
    assert api.put("/v1/tokens/ci", json=TOKEN, headers=headers).status_code == 200


@pytest.mark.parametrize(
    ("owner", "age_s", "status"), [("bob", COOKIE_S - 1, 200), ("bob", COOKIE_S, 403), ("alice", 0, 403)]
)
def test_single_sign_on_confirms_one_user_for_a_while(api: Api, owner: str, age_s: int, status: int) -> None:
    api.cluster.do(PutUser("bob", ("admin",), subject="https://id.example.net bob"))
    cookie = confirmation_cookie(api.context, api.cluster.state.users[owner], is_https=False)
    headers = add_session(api, "bob") | {"Cookie": cookie.partition(";")[0]}

    api.cluster.now_ms += 1000 * age_s
    assert api.put("/v1/tokens/ci", json=TOKEN, headers=headers).status_code == status
