"""Users: log-in with a password, sessions, own tokens."""

import re
import time
from collections.abc import Mapping
from dataclasses import replace
from typing import Any
from unittest.mock import patch

import httpx
import pytest

from node.api.auth.authentication import find_identity
from node.api.auth.authorization import require_allowed
from node.api.context import ATTEMPTS_MAX
from node.api.http.problem_details import Problem
from node.dashboard.roles import role_of
from node.state.apply.tokens import TOKEN
from node.state.model.command_types import AddUserToken, ApiToken, PutUser
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.tokens import ADMIN, bearer, digest_of
from tests.support.api.users import PASSWORD, log_in, password_hash, send, session_of
from tests.support.state.users import HASH

RECORD = "/v1/zones/example.org/rrsets/a.example.org/A"


@pytest.fixture(name="users")
def _users(cluster: FakeCluster) -> Api:
    """An API of a cluster with an administrator's token and the user alice."""
    cluster.do(TOKEN.put(ApiToken("admin", bytes.fromhex(digest_of(ADMIN)), ("admin",))))
    cluster.do(PutUser("alice", ("records:write zone=example.org",), password_hash()))
    return Api(cluster)


def test_sessions_act_as_their_user(users: Api) -> None:
    secret = session_of(users)
    written = users.put(RECORD, json={"rdatas": ["192.0.2.1"]}, headers=bearer(secret))
    assert written.status_code == 200
    assert users.cluster.entries[-1].actor == "alice"
    users.cluster.do(PutUser("alice", ("read",)))
    refused = users.put(RECORD, json={"rdatas": ["192.0.2.2"]}, headers=bearer(secret))
    assert refused.status_code == 403
    assert refused.json()["detail"].startswith("the user alice lacks the scope records:write")
    users.cluster.now_ms += 12 * 3_600_000
    assert users.get("/v1/status", headers=bearer(secret)).status_code == 401


def test_cookie_behind_tls_proxy(users: Api) -> None:
    """The browser sends it over TLS only, although this node speaks none."""
    fields = {"user": "alice", "password": PASSWORD}
    for scheme, is_secure in (("https", True), ("http", False)):
        headers = {"Origin": f"{scheme}://localhost:7380"}
        sent = users.call("POST", "/login", data=fields, headers=headers)
        assert ("; Secure" in sent.headers["set-cookie"]) == is_secure


def test_log_out_revokes_session(users: Api) -> None:
    first = session_of(users)
    second = session_of(users)
    assert users.call("POST", "/logout", headers={"Cookie": f"qdns_token={first}"}).status_code == 303
    assert [users.get("/v1/status", headers=bearer(each)).status_code for each in (first, second)] == [401, 200]
    users.call("DELETE", "/v1/users/alice/sessions", headers=bearer(ADMIN))
    assert users.get("/v1/status", headers=bearer(second)).status_code == 401


def test_wrong_passwords_lock_out_only_their_address(users: Api) -> None:
    """Further addresses get one guess each."""
    for address, passwords, statuses in (
        ("192.0.2.1", ["wrong"] * ATTEMPTS_MAX + [PASSWORD], [401] * ATTEMPTS_MAX + [429]),
        ("192.0.2.2", ["wrong", PASSWORD], [401, 429]),
        ("192.0.2.3", [PASSWORD, PASSWORD], [303, 303]),
    ):
        users.client_address = address
        assert [log_in(users, password=each).status_code for each in passwords] == statuses


def test_changes_of_own_account_are_limited(users: Api) -> None:
    """Whatever else the form has; strangers who guess the password do not use up the limit."""
    secret = session_of(users)
    for _ in range(ATTEMPTS_MAX):
        users.context.login_attempts.add("wrong alice", time.monotonic())
    create = {"own": "on", "name": "ci"}
    revoke = {"action": "revoke", "name": "alice/ci"}
    statuses = [
        send(users, secret, "/settings/tokens", **each, scopes="read zone=example.org").status_code
        for each in (create, revoke) * (ATTEMPTS_MAX // 2)
    ]
    assert statuses == [200, 303] * (ATTEMPTS_MAX // 2)
    assert send(users, secret, "/settings/tokens", **create, scopes="read zone=example.org").status_code == 429


def test_own_tokens(users: Api) -> None:
    """A token has at most the rights of the user, and creates no others; its secret is shown once."""
    secret = session_of(users)
    refused = send(users, secret, "/settings/tokens", own="on", name="ci", scopes="records:write", days="30")
    assert refused.status_code == 403
    assert "alice lacks the scope records:write" in refused.text
    created = send(
        users, secret, "/settings/tokens", own="on", name="ci", scopes="acme zone=example.org", days="30"
    )
    token = re.search(r"qdns_alice/ci_\w+", created.text)
    assert token is not None, created.text
    assert users.put(RECORD, json={"rdatas": ["192.0.2.1"]}, headers=bearer(token[0])).status_code == 403
    acme = RECORD.replace("a.example.org/A", "_acme-challenge.example.org/TXT")
    assert users.put(acme, json={"rdatas": ["x"]}, headers=bearer(token[0])).status_code == 200
    assert users.cluster.entries[-1].actor == "alice/ci"
    identity = find_identity(users.context, token[0])
    assert identity is not None
    with pytest.raises(Problem, match="only alice can"):
        require_allowed(
            identity, AddUserToken("alice", ApiToken("more", bytes(32), ("read",))), users.cluster.state
        )
    assert "alice/ci" in users.get("/v1/tokens", headers=bearer(ADMIN)).text
    assert users.call("DELETE", "/v1/tokens/alice%2Fci", headers=bearer(ADMIN)).status_code == 200
    assert users.get("/v1/status", headers=bearer(token[0])).status_code == 401


def test_password_change_needs_present_password(users: Api) -> None:
    secret = session_of(users)
    new = "another long password"
    refused = send(users, secret, action="password", confirmation="wrong", password=new)
    assert refused.status_code == 403
    assert "is not the password" in refused.text
    assert new not in refused.text
    assert send(users, secret, action="password", password=new).status_code == 303
    assert users.get("/v1/status", headers=bearer(secret)).status_code == 401
    assert [log_in(users, password=each).status_code for each in (PASSWORD, new)] == [401, 303]


@pytest.mark.parametrize(
    "fields",
    [
        {"path": "/settings/users", "action": "put-user", "user": "eve", "scopes": "admin"},
        {"path": "/settings/users", "action": "put-user", "user": "alice", "password": "another long password"},
        {"path": "/settings/users", "action": "delete-user", "user": "admin"},
        {"path": "/settings/tokens", "name": "ci", "scopes": "admin"},
        {"path": "/settings/tokens", "action": "revoke", "name": "admin", "own": "on"},
        {"path": "/settings/tokens", "action": "change", "name": "admin", "scopes": "read", "own": "on"},
    ],
)
def test_users_do_not_manage_others(users: Api, fields: Mapping[str, str]) -> None:
    assert send(users, session_of(users), **fields).status_code == 403
    own = {"path": "/settings/users", "action": "put-user", "user": "alice", "scopes": "admin"}
    assert send(users, session_of(users), **own).status_code == 403


@pytest.mark.parametrize(
    ("scopes", "word"),
    [
        (("write zone=a.example", "write zone=b.example"), "write"),
        (("admin",), "admin"),
        (("write", "write zone=a.example"), "custom"),
        (("write zone=a.example", "read"), "custom"),
        (("records:write zone=a.example type=A",), "custom"),
        (("records:write type=A",), "custom"),
    ],
)
def test_role_describes_scopes_exactly(scopes: tuple[str, ...], word: str) -> None:
    """Else saving a form without a change would give other rights."""
    assert role_of(scopes).word == word


def test_user_form(users: Api) -> None:
    users.cluster.do(PutUser("alice", ("admin",)))
    users.cluster.do(PutUser("bob", ("write zone=gone.example",), totp=b"sealed"))
    secret = session_of(users)
    index = users.cluster.state.users["bob"].index
    shown = users.get("/settings/users?edit=bob", headers=bearer(secret))
    assert 'value="gone.example" checked' in shown.text
    form = {"action": "put-user", "user": "bob", "index": str(index), "role": "read", "where": "some"}
    refused = send(users, secret, "/settings/users", **form)
    assert refused.status_code == 422
    assert "select 1 to 16 zones" in refused.text
    assert 'value="read" checked' in refused.text
    form |= {"zones": "example.org", "reset_totp": "on"}
    assert [send(users, secret, "/settings/users", **form).status_code for _ in range(2)] == [303, 412]
    bob = users.cluster.state.users["bob"]
    assert bob.scopes == ("read zone=example.org",)
    assert bob.totp is None


def test_token_form_offers_only_own_rights(users: Api) -> None:
    headers = bearer(session_of(users))
    shown = users.get("/settings/tokens?add=1", headers=headers).text
    assert re.findall(r'name="role" value="([^"]+)"', shown) == ["read", "records:write", "acme", "custom"]
    assert "All zones" not in shown
    for path in ("/settings/tokens?edit=admin", "/settings/users"):
        assert users.get(path, headers=headers).status_code == 403


def test_api(users: Api) -> None:
    """Administrators manage users; no answer and no event has the hash of a password."""

    def call(method: str, path: str, **options: Any) -> httpx.Response:
        return users.call(method, f"/v1/users{path}", headers=bearer(ADMIN), **options)

    assert call("PUT", "/bob", json={"scopes": ["read"], "password_hash": "secret"}).status_code == 422
    assert call("PUT", "/bob", json={"scopes": ["read"], "password_hash": password_hash()}).status_code == 200
    assert call("PUT", "/bob", json={"scopes": ["write"]}).status_code == 200
    shown = call("GET", "/bob")
    assert shown.json()["scopes"] == ["write"]
    assert shown.json()["password"] is True
    events = users.get("/v1/events", headers=bearer(ADMIN))
    assert password_hash()[-20:] not in call("GET", "").text + shown.text + events.text
    assert call("DELETE", "/bob").status_code == 200
    assert log_in(users, "bob").status_code == 401


def test_cookie_is_secure_if_the_node_uses_tls(users: Api) -> None:
    response = users.call("POST", "https://localhost:7380/login", data={"token": ADMIN})
    assert "; Secure" in response.headers["set-cookie"]


@pytest.mark.parametrize(
    ("page", "target"),
    [("/zones?q=shop", "/zones?q=shop"), ("//evil.example/", "/"), ("/\\evil.example/", "/")],
)
def test_login_returns_only_to_a_page_of_this_site(users: Api, page: str, target: str) -> None:
    headers = {"Referer": f"http://localhost:7380{page}"}
    assert users.call("POST", "/login", data={"token": ADMIN}, headers=headers).headers["location"] == target


def test_address_cannot_try_a_password_on_many_users(users: Api) -> None:
    """After the limit, even a right guess is refused."""
    with patch("node.api.auth.authentication.is_password", return_value=False):  # hashing is slow
        for number in range(ATTEMPTS_MAX):
            log_in(users, f"user{number}")
    assert log_in(users).status_code == 429


def test_password_that_is_replaced_during_the_login_starts_no_session(users: Api) -> None:
    users.cluster.before = lambda: users.cluster.do(PutUser("alice", password=HASH))
    assert "set-cookie" not in log_in(users).headers


@pytest.mark.parametrize("cookie", ["", "qdns_token=expired"])
def test_logout_without_a_session_costs_no_log_entry(users: Api, cookie: str) -> None:
    index = users.cluster.state.index
    assert users.call("POST", "/logout", headers={"Cookie": cookie}).status_code == 303
    assert users.cluster.state.index == index


def test_logout_works_on_a_node_that_is_one_entry_behind(users: Api) -> None:
    secret = "qdns_alice/browser_" + "7" * 64
    session = ApiToken("browser", bytes.fromhex(digest_of(secret)), (), users.cluster.now_ms + 60_000)
    users.cluster.do(AddUserToken("alice", session))
    users.cluster.replica = replace(users.cluster.replica, commit_index=users.cluster.state.index + 1)
    assert users.get("/v1/status", headers=bearer(secret)).status_code == 200
    users.call("POST", "/logout", headers={"Cookie": f"qdns_token={secret}"})
    assert users.get("/v1/status", headers=bearer(secret)).status_code == 401


@pytest.mark.parametrize("has_quorum", [True, False])
def test_client_from_elsewhere_is_asked_to_log_in(users: Api, has_quorum: bool) -> None:
    """Passwords work only with a quorum, and this cluster has no single sign-on."""
    users.client_address = "192.0.2.7"
    users.cluster.replica = replace(users.cluster.replica, has_quorum=has_quorum)
    response = users.get("/v1/zones")
    assert response.status_code == 401
    assert response.json().get("quorum", True) is has_quorum
    assert "login" not in response.json()


def test_administrator_sees_sessions_and_a_missing_second_factor(users: Api) -> None:
    expires_ms = users.cluster.now_ms + 60_000
    users.cluster.do(AddUserToken("alice", ApiToken("browser", b"1" * 32, (), expires_ms)))
    users.cluster.do(AddUserToken("alice", ApiToken("ci", b"2" * 32, ("read zone=example.org",), expires_ms)))
    shown = users.get("/v1/users/alice", headers=bearer(ADMIN)).json()
    assert shown["sessions"] == 1
    assert shown["totp"] is False
    users.cluster.now_ms = expires_ms
    assert users.get("/v1/users/alice", headers=bearer(ADMIN)).json()["sessions"] == 0


def test_administrator_sees_a_second_factor(users: Api) -> None:
    users.cluster.do(PutUser("bob", ("read",), totp=b"sealed"))
    assert users.get("/v1/users/bob", headers=bearer(ADMIN)).json()["totp"] is True
