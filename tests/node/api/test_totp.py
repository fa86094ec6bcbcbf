"""The second factor of passwords."""

import re

import httpx
import pyotp
import pytest

from node.api.auth.totp import STEP_MS, find_step
from node.state.apply.tokens import TOKEN
from node.state.apply.users import LOCK_MS_MAX, WRONG_CODES_MAX
from node.state.model.command_types import ApiToken, PutUser, TryTotpCode
from node.state.state import Refused
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.tokens import ADMIN, bearer, digest_of
from tests.support.api.users import PASSWORD, log_in, password_hash, send, session_of


def hidden_value(page: httpx.Response, name: str) -> str:
    return str(re.findall(rf'name="{name}" value="(\w+)"', page.text)[0])


class Alice:
    """An administrator who has opened the page with the QR code."""

    def __init__(self, cluster: FakeCluster) -> None:
        cluster.do(TOKEN.put(ApiToken("admin", bytes.fromhex(digest_of(ADMIN)), ("admin",))))
        cluster.do(PutUser("alice", ("admin",), password_hash()))
        self.cluster = cluster
        self.api = Api(cluster)
        self.session = session_of(self.api)
        page = self.api.get("/account?two-factor=setup", headers={"Cookie": f"qdns_token={self.session}"})
        self.secret = re.findall(r"<code>([A-Z2-7]{32})</code>", page.text)[0]
        self.pending = hidden_value(page, "pending")

    def code(self) -> str:
        return pyotp.TOTP(self.secret).at(self.cluster.now_ms // 1000)

    def next_code(self) -> str:
        self.cluster.now_ms += STEP_MS
        return self.code()

    def turn_on(self, code: str, **fields: str) -> httpx.Response:
        return send(self.api, self.session, action="totp-on", pending=self.pending, code=code, **fields)

    def log_in(self, code: str) -> httpx.Response:
        """Log in at a new node, which knows only what is in the log."""
        node = Api(self.cluster)
        asked = log_in(node)
        assert asked.status_code == 401
        assert asked.headers.get("set-cookie") is None
        return node.call("POST", "/login", data={"ticket": hidden_value(asked, "ticket"), "code": code})

    def is_valid(self, session: str) -> bool:
        return self.api.get("/v1/status", headers=bearer(session)).status_code == 200


@pytest.fixture(name="alice")
def _alice(cluster: FakeCluster) -> Alice:
    alice = Alice(cluster)
    assert alice.turn_on(alice.code()).status_code == 303
    return alice


def test_codes_of_rfc_6238() -> None:
    secret = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ"
    at_ms = 1_111_111_109_000
    steps = [find_step(secret, "081 804", at_ms + offset * STEP_MS) for offset in range(-2, 3)]
    assert steps == [None, 0x23523EC, 0x23523EC, 0x23523EC, None]
    assert [find_step(secret, code, at_ms) for code in ("", "08180é")] == [None, None]


def test_setup_needs_code_and_password(cluster: FakeCluster) -> None:
    alice = Alice(cluster)
    other_session = session_of(alice.api)
    wrong = alice.turn_on("wrong")
    assert "wrong code" in wrong.text
    assert alice.secret in wrong.text
    assert alice.turn_on(alice.code(), confirmation="").status_code == 403
    assert cluster.state.users["alice"].totp is None
    assert alice.turn_on(alice.code()).status_code == 303
    assert [alice.is_valid(alice.session), alice.is_valid(other_session)] == [True, False]
    assert alice.secret not in repr((cluster.entries, cluster.state.users["alice"]))


def test_code_works_once(alice: Alice) -> None:
    assert "already been used" in alice.log_in(alice.code()).text
    code = alice.next_code()
    assert [alice.log_in(code).status_code for _ in range(2)] == [303, 401]
    # A node that is behind does not know that, and proposes it.
    again = TryTotpCode("alice", alice.cluster.now_ms // STEP_MS, alice.cluster.state.users["alice"].index)
    assert isinstance(alice.cluster.do(again), Refused)


def test_wrong_codes_lock_all_nodes(alice: Alice) -> None:
    code = alice.next_code()
    assert {alice.log_in("wrong").status_code for _ in range(WRONG_CODES_MAX)} == {401}
    assert alice.log_in(code).status_code == 429
    index = alice.cluster.state.users["alice"].index
    assert isinstance(alice.cluster.do(TryTotpCode("alice", alice.cluster.now_ms // STEP_MS, index)), Refused)
    waits_s = []
    for _ in range(8):
        alice.cluster.now_ms += LOCK_MS_MAX
        alice.cluster.do(TryTotpCode("alice", None, index))
        waits_s.append(int(alice.log_in(alice.code()).headers["retry-after"]))
    assert waits_s == [60, 120, 240, 480, 960, 1920, 3600, 3600]
    alice.cluster.now_ms += LOCK_MS_MAX
    assert alice.log_in(alice.code()).status_code == 303


@pytest.mark.parametrize("cause", ["time", "password", "forged"])
def test_ticket_ends(alice: Alice, cause: str) -> None:
    ticket = hidden_value(log_in(alice.api), "ticket")
    if cause == "time":
        alice.cluster.now_ms += 300_000
    elif cause == "password":
        alice.cluster.do(PutUser("alice", password=""))
    else:
        ticket = alice.pending
    refused = alice.api.call("POST", "/login", data={"ticket": ticket, "code": alice.next_code()})
    assert refused.status_code == 401
    assert "has expired" in refused.text


@pytest.mark.parametrize(
    "fields", [{"action": "totp-off"}, {"action": "password", "password": "another password"}]
)
def test_forms_need_code(alice: Alice, fields: dict[str, str]) -> None:
    before = alice.cluster.state.users["alice"].spec
    for code in ("", "wrong", alice.code()):
        refused = send(alice.api, alice.session, confirmation_code=code, **fields)
        assert refused.status_code == 403
        assert 'name="confirmation_code"' in refused.text
    assert alice.cluster.state.users["alice"].spec == before
    assert send(alice.api, alice.session, confirmation_code=alice.next_code(), **fields).status_code == 303
    assert alice.cluster.state.users["alice"].spec != before


def test_api_needs_code(alice: Alice) -> None:
    headers = {**bearer(alice.session), "Qdns-Confirmation": PASSWORD}
    assert alice.api.put("/v1/users/alice", json={"reset_totp": True}, headers=headers).status_code == 403
    headers["Qdns-Confirmation-Code"] = alice.next_code()
    statuses = [
        alice.api.put(f"/v1/users/{name}", json={"scopes": ["read"]}, headers=headers).is_success
        for name in ("bob", "carol")
    ]
    assert statuses == [True, False]


def test_administrator_resets(alice: Alice) -> None:
    alice.api.put("/v1/users/alice", json={"scopes": ["read"]}, headers=bearer(ADMIN))
    assert log_in(alice.api).status_code == 401
    alice.api.put("/v1/users/alice", json={"reset_totp": True}, headers=bearer(ADMIN))
    assert not alice.is_valid(alice.session)
    assert log_in(alice.api).status_code == 303


def test_secret_of_another_user_lets_nobody_in(alice: Alice) -> None:
    alice.cluster.do(
        PutUser("bob", ("read",), password_hash(), totp=alice.cluster.state.users["alice"].spec.totp)
    )
    ticket = hidden_value(log_in(alice.api, "bob"), "ticket")
    refused = alice.api.call("POST", "/login", data={"ticket": ticket, "code": alice.next_code()})
    assert refused.status_code == 409
    assert refused.headers.get("set-cookie") is None
