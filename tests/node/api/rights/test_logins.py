"""The rules that no table reaches: how long a secret is valid, and what a login or a confirmation needs."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import httpx
import pyotp
import pytest

from node.api.auth import authentication
from node.api.auth.token_sessions import hash_secret
from node.api.auth.totp import seal_secret
from node.api.dispatch import Dispatcher
from node.api.http.http_types import Request
from node.api.http.routes import find_route
from node.state.apply.tokens import TOKEN
from node.state.apply.users import USER
from node.state.model.command import Command
from node.state.model.command_types import AddUserToken, ApiToken, PutUser, RevokeUserTokens, TryTotpCode
from raft.proposal import Committed, NotCommitted, Outcome, Unknown
from tests.support.api.fake_cluster import NOW_MS, Api, FakeCluster
from tests.support.api.forms import fields, hidden
from tests.support.api.rights import NODE_TOKEN, first_state, secret_of
from tests.support.api.tokens import bearer
from tests.support.api.users import PASSWORD, log_in, password_hash, session_of

HOUR_MS = 3_600_000
RECORD = "/v1/zones/example.org/rrsets/a.example.org/A"
ADDRESS = {"rdatas": ["192.0.2.1"]}
WRITER = secret_of("write")
ADMIN = secret_of("admin")
TOTP = pyotp.TOTP("A" * 32)


@pytest.fixture(name="api")
def _api(monkeypatch: pytest.MonkeyPatch) -> Api:
    def is_password(password: str, hashed: str) -> bool:
        """Do without Argon2, which is slow on purpose."""
        return (password, hashed) == (PASSWORD, password_hash())

    monkeypatch.setattr(authentication, "is_password", is_password)
    return Api(FakeCluster(first_state()), node_token=NODE_TOKEN)


def status_of(api: Api, secret: str) -> int:
    return api.get("/v1/zones", headers=bearer(secret)).status_code


def cookie(secret: str) -> dict[str, str]:
    return {"Cookie": f"qdns_token={secret}"}


def token_session(api: Api, token: str = WRITER) -> str:
    return api.call("POST", "/login", data={"token": token}).cookies["qdns_token"]


def local_session(api: Api) -> str:
    """Return a session that the log has not taken."""
    api.cluster.refusal = Unknown("no quorum")
    session = token_session(api)
    api.cluster.refusal = None
    return session


def expiring_token(api: Api) -> str:
    api.cluster.do(TOKEN.put(ApiToken("write", hash_secret(WRITER), ("write",), NOW_MS + HOUR_MS)))
    return WRITER


def token_with_new_scopes(api: Api) -> str:
    secret = expiring_token(api)
    assert api.call("PATCH", "/v1/tokens/write", json={"scopes": ["read"]}, headers=bearer(ADMIN)).is_success
    assert api.put(RECORD, json=ADDRESS, headers=bearer(secret)).status_code == 403
    return secret


def token_with_new_expiry(api: Api) -> str:
    secret = expiring_token(api)
    assert api.call("PATCH", "/v1/tokens/write", json={"expires_in_s": 7200}, headers=bearer(ADMIN)).is_success
    return secret


def personal_token(api: Api) -> str:
    secret, token = authentication.new_user_token("alice", "new", ("write zone=example.org",), NOW_MS + HOUR_MS)
    api.cluster.do(AddUserToken("alice", token))
    return secret


def session_of_expiring_token(api: Api) -> str:
    return token_session(api, expiring_token(api))


# --- the end of a secret ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("make_secret", "hours"),
    [
        (token_session, 12),
        (local_session, 12),
        (session_of, 12),
        (expiring_token, 1),
        (token_with_new_scopes, 1),
        (token_with_new_expiry, 2),
        (personal_token, 1),
        (session_of_expiring_token, 1),
    ],
)
def test_secret_expires(api: Api, make_secret: Callable[[Api], str], hours: int) -> None:
    """Nothing is written meanwhile, because a later login would remove the expired session."""
    secret = make_secret(api)
    api.cluster.now_ms += hours * HOUR_MS - 1
    assert status_of(api, secret) == 200
    api.cluster.now_ms += 1
    assert status_of(api, secret) == 401


@pytest.mark.parametrize(
    ("make_secret", "command", "status"),
    [
        (token_session, TOKEN.delete("write"), 401),
        (token_session, TOKEN.put(ApiToken("write", bytes(32), ("write",))), 401),
        (token_session, TOKEN.put(ApiToken("write", hash_secret(WRITER), ("read",))), 403),
        (local_session, TOKEN.delete("write"), 401),
        (session_of, PutUser("alice", ("read",)), 403),
        (session_of, PutUser("alice", password=""), 401),
        (session_of, PutUser("alice", totp=b"sealed"), 401),
        (session_of, RevokeUserTokens("alice"), 401),
        (session_of, USER.delete("alice"), 401),
        (personal_token, PutUser("alice", ("read",)), 403),
        (personal_token, PutUser("alice", ("write zone=example.net",)), 403),
        (personal_token, PutUser("alice", password=""), 200),
        (personal_token, RevokeUserTokens("alice", ("new",)), 401),
        (personal_token, USER.delete("alice"), 401),
    ],
)
def test_secret_follows_its_owner(
    api: Api, make_secret: Callable[[Api], str], command: Command, status: int
) -> None:
    headers = bearer(make_secret(api))
    assert api.put(RECORD, json=ADDRESS, headers=headers).status_code == 200
    api.cluster.do(command)
    assert api.put(RECORD, json=ADDRESS, headers=headers).status_code == status


def test_personal_token_has_only_its_own_scopes(api: Api) -> None:
    headers = bearer(personal_token(api))
    api.cluster.do(PutUser("alice", ("admin",)))
    assert api.put(RECORD, json=ADDRESS, headers=headers).status_code == 200
    assert api.get("/v1/tokens", headers=headers).status_code == 403


def test_revoking_a_mistyped_personal_token_fails(api: Api) -> None:
    """After a success, the administrator would leave the stolen token valid."""
    personal_token(api)
    assert api.call("DELETE", "/v1/tokens/alice%2Fnwe", headers=bearer(ADMIN)).status_code == 404
    assert api.call("DELETE", "/v1/tokens/alice%2Fnew", headers=bearer(ADMIN)).status_code == 200


@pytest.mark.parametrize("make_session", [token_session, local_session, session_of])
def test_logout_ends_one_session(api: Api, make_session: Callable[[Api], str]) -> None:
    first = make_session(api)
    second = make_session(api)
    api.call("POST", "/logout", headers=cookie(first))
    assert [status_of(api, first), status_of(api, second)] == [401, 200]


@pytest.mark.parametrize("client", ["write", "alice", "a/ci", "login"])
@pytest.mark.parametrize("lag", [{"ready": False}, {"stale_s": 1.0}, {"commit_index": 10**6}])
def test_node_that_is_behind_checks_the_secret_again(api: Api, client: str, lag: dict[str, Any]) -> None:
    async def catch_up(_timeout_s: float) -> Committed:
        for command in (TOKEN.delete("write"), TOKEN.delete("admin"), USER.delete("alice")):
            api.cluster.do(command)
        return Committed(api.cluster.state.index, None)

    api.cluster.replica = replace(api.cluster.replica, **lag)
    api.context.cluster.read_index = catch_up
    assert api.put(RECORD, json=ADDRESS, headers=bearer(secret_of(client))).status_code == 401
    assert api.cluster.state.zones == first_state().zones


@pytest.mark.parametrize(
    ("client", "command", "status"),
    [
        ("write", TOKEN.delete("write"), 401),
        ("write", TOKEN.put(ApiToken("write", hash_secret(WRITER), ("read",))), 403),
        ("alice", RevokeUserTokens("alice"), 401),
    ],
)
def test_rights_end_while_the_body_is_held_back(api: Api, client: str, command: Command, status: int) -> None:
    async def read_body(_bytes_max: int | None) -> bytes:
        api.cluster.do(command)
        return b'{"rdatas": ["192.0.2.1"]}'

    async def send_slowly() -> Any:
        headers = {"x-api-key": secret_of(client), "content-type": "application/json"}
        dispatcher = Dispatcher(api.context)
        response = await dispatcher.respond(
            Request("PUT", RECORD, *find_route("PUT", RECORD), {}, headers), read_body
        )
        dispatcher.close()
        return response

    assert asyncio.run(send_slowly()).status_code == status
    assert api.cluster.state.zones == first_state().zones


# --- logins -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "form",
    [
        {"user": "alice", "password": "a wrong guess"},
        {"user": "nobody", "password": PASSWORD},
        {"token": "qdns_admin_guess"},
        {"token": secret_of("login")},  # else a stolen session could confirm its own requests
        {"token": secret_of("root")},
    ],
)
def test_wrong_login_starts_no_session(api: Api, form: dict[str, str]) -> None:
    refused = api.call("POST", "/login", data=form)
    assert refused.status_code == 401
    assert refused.headers.get("set-cookie") is None


def test_wrong_passwords_are_limited(api: Api) -> None:
    """Once an address has used up the guesses for a user, further addresses get one each."""
    for address, passwords, statuses in (
        ("192.0.2.1", ["wrong"] * 10 + [PASSWORD], [401] * 10 + [429]),
        ("192.0.2.2", ["wrong", PASSWORD], [401, 429]),
        ("192.0.2.3", [PASSWORD] * 11, [303] * 10 + [429]),
    ):
        api.client_address = address
        assert [log_in(api, password=password).status_code for password in passwords] == statuses


def test_cookie_is_hidden_from_scripts_and_other_sites(api: Api) -> None:
    form = {"token": WRITER}
    https = {"Origin": "https://localhost:7380"}
    flags = api.call("POST", "/login", data=form, headers=https).headers["set-cookie"].split("; ")
    assert {"HttpOnly", "SameSite=Strict", "Secure"} <= set(flags)
    assert WRITER not in flags[0]


def test_cookie_writes_only_with_a_form_of_its_session(api: Api) -> None:
    own = cookie(token_session(api, ADMIN))
    other = cookie(token_session(api, ADMIN))
    assert api.put(RECORD, json=ADDRESS, headers=own).status_code == 401
    assert api.get("/nic/update?hostname=a.example.org&myip=192.0.2.1", headers=own).status_code == 401

    form = fields(api.get("/settings/tokens?add=1", headers=own), action="revoke", name="read", step="commit")
    for headers, sent, status in ((own, form | {"form_token": ""}, 403), (other, form, 403), (own, form, 303)):
        assert api.call("POST", "/settings/tokens", data=sent, headers=headers).status_code == status
        assert ("read" in api.cluster.state.tokens) == (status == 403)


def test_node_token_reads_only_the_status_of_one_node(api: Api) -> None:
    paths = ("/v1/status?scope=local", "/v1/status", "/zones?scope=local")
    assert [api.get(path, headers=bearer(NODE_TOKEN)).status_code for path in paths] == [200, 403, 403]


def test_a_user_alone_closes_the_api_on_loopback(cluster: FakeCluster) -> None:
    api = Api(cluster)
    assert api.get("/v1/zones").status_code == 200
    cluster.do(PutUser("root", ("admin",)))
    assert api.get("/v1/zones").status_code == 401


# --- second factor ----------------------------------------------------------------------------------


def add_second_factor(api: Api) -> None:
    api.cluster.do(PutUser("alice", totp=seal_secret(api.context, "alice", TOTP.secret)))


def ticket_of(api: Api) -> str:
    asked = log_in(api)
    assert asked.status_code == 401
    assert asked.headers.get("set-cookie") is None
    return hidden(asked)["ticket"]


def send_code(api: Api, ticket: str, code: str = "") -> httpx.Response:
    """Send a code, by default the right one."""
    return api.call(
        "POST", "/login", data={"ticket": ticket, "code": code or TOTP.at(api.cluster.now_ms // 1000)}
    )


def test_login_needs_a_right_code_that_is_unused(api: Api) -> None:
    add_second_factor(api)
    ticket = ticket_of(api)
    assert [send_code(api, ticket, code).status_code for code in ("wrong", "", "")] == [401, 303, 401]


def test_code_that_the_log_refuses_lets_nobody_in(api: Api) -> None:
    """Here another node has accepted the same code a moment earlier."""
    add_second_factor(api)
    ticket = ticket_of(api)
    user = api.cluster.state.users["alice"]
    api.cluster.before = lambda: api.cluster.do(TryTotpCode("alice", NOW_MS // 30_000, user.index))
    assert send_code(api, ticket).status_code == 401


@pytest.mark.parametrize("outcome", [NotCommitted("no-quorum", "no quorum"), Unknown("no answer in time")])
def test_node_without_a_quorum_does_not_tell_which_code_is_right(api: Api, outcome: Outcome) -> None:
    """The cluster cannot count these guesses, so a thief with the password could try all codes."""
    add_second_factor(api)
    ticket = ticket_of(api)
    api.cluster.refusal = outcome
    wrong = send_code(api, ticket, "wrong")
    right = send_code(api, ticket)
    assert right.status_code >= 500
    assert wrong.status_code == right.status_code
    assert wrong.text == right.text


def test_five_wrong_codes_lock_for_30_seconds(api: Api) -> None:
    add_second_factor(api)
    ticket = ticket_of(api)
    assert [send_code(api, ticket, code).status_code for code in ["wrong"] * 5 + [""]] == [401] * 5 + [429]
    api.cluster.now_ms += 30_000
    assert send_code(api, ticket).status_code == 303


def test_ticket_ends_after_five_minutes_or_with_the_password(api: Api) -> None:
    add_second_factor(api)
    ticket = ticket_of(api)
    api.cluster.now_ms += 300_000
    assert send_code(api, ticket).status_code == 401
    ticket = ticket_of(api)
    api.cluster.do(PutUser("alice", password=""))
    assert send_code(api, ticket).status_code == 401


# --- confirmation -----------------------------------------------------------------------------------


def backup_status(api: Api, client: str, confirmation: str) -> int:
    return api.get(
        "/v1/backup", headers=bearer(secret_of(client)) | {"Qdns-Confirmation": confirmation}
    ).status_code


@pytest.mark.parametrize(("client", "right"), [("root", PASSWORD), ("login", ADMIN)])
def test_only_the_secret_of_the_login_confirms(api: Api, client: str, right: str) -> None:
    """Each request needs it, and wrong ones count as failed logins."""
    sent = [right, "", secret_of(client), WRITER, *["wrong"] * 8, right]
    assert [backup_status(api, client, secret) for secret in sent] == [200, *[403] * 11, 429]


def test_confirmation_needs_the_right_code(api: Api) -> None:
    api.cluster.do(PutUser("root", totp=seal_secret(api.context, "root", TOTP.secret), kept_session="session"))
    headers = bearer(secret_of("root")) | {"Qdns-Confirmation": PASSWORD}
    codes = ("", "wrong", TOTP.at(NOW_MS // 1000))
    responses = [api.get("/v1/backup", headers=headers | {"Qdns-Confirmation-Code": code}) for code in codes]
    assert [response.status_code for response in responses] == [403, 403, 200]


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [("PUT", "/v1/nodes/thief", {"raft": "192.0.2.1:7300"}), ("POST", "/v1/nodes/ns2/replace", {})],
)
def test_session_adds_no_node_without_a_confirmation(api: Api, method: str, path: str, body: object) -> None:
    refused = api.call(method, path, json=body, headers=bearer(secret_of("root")))
    assert refused.status_code == 403
    assert ("needs confirmation" in refused.text) is True
