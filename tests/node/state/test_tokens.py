"""API tokens."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.state.apply.tokens import DAY_MAX, SESSIONS_OF_TOKEN_MAX, TOKEN, TOKENS_MAX
from node.state.machine import apply_entry
from node.state.model.command import Command, Entry
from node.state.model.command_types import (
    AddTokenSession,
    ApiToken,
    Delete,
    EndTokenSession,
    Put,
    RecordTokenUses,
)
from node.state.model.token_scopes import (
    WORDS,
    BadScope,
    Need,
    allows,
    covers,
    read_scope,
    whole_zones,
    without_zones,
)
from node.state.snapshot import digest, dump, load
from node.state.state import Accepted, Refused, State
from node.zone.name import from_text

SCOPES = st.one_of(
    st.text(max_size=40),
    st.builds(
        lambda word, key, value: f"{word} {key}={value}",
        st.sampled_from((*WORDS, "")),
        st.sampled_from(("zone", "name", "type", "x")),
        st.text(max_size=12),
    ),
)


def apply_command(state: State, command: Command) -> tuple[State, Accepted | Refused]:
    applied = apply_entry(state, state.index + 1, Entry(command, 7, "admin"))
    return applied.state, applied.result


@given(
    st.text(max_size=70), st.binary(max_size=33), st.lists(SCOPES, max_size=18), st.integers(-(2**63), 2**63)
)
def test_any_token_is_accepted_or_refused(name: str, digest: bytes, scopes: list[str], expires_ms: int) -> None:
    state, result = apply_command(
        State(), TOKEN.put(ApiToken(name, digest, tuple(scopes), expires_ms), force=True)
    )
    assert isinstance(result, Accepted) == bool(state.tokens)
    for scope in scopes if isinstance(result, Accepted) else ():
        read_scope(scope)


@given(SCOPES)
def test_invalid_scope_allows_nothing(text: str) -> None:
    try:
        read_scope(text)
    except BadScope:
        assert not allows([text], Need("read"))
    else:
        assert allows([text], Need("read")) or "=" in text


@pytest.mark.parametrize(
    ("token", "code"),
    [
        (ApiToken("x" * 63, bytes(32), ("read",) * 16), None),
        (ApiToken("x" * 64, bytes(32), ("read",)), "invalid"),
        (ApiToken("alice/ci", bytes(32), ("read",)), "invalid"),
        (ApiToken("local", bytes(32), ("read",)), "invalid"),
        (ApiToken("node", bytes(32), ("read",)), "invalid"),
        (ApiToken("ci", bytes(31), ("read",)), "invalid"),
        (ApiToken("ci", bytes(32), ()), "invalid"),
        (ApiToken("ci", bytes(32), ("read",) * 17), "invalid"),
        (ApiToken("ci", bytes(32), ("read", "god")), "invalid"),
        (ApiToken("ci", bytes(32), ("write zone=bücher.example",)), "invalid"),
        (ApiToken("ci", b"\x01" * 32, ("read",)), "conflict"),
    ],
)
def test_new_token_is_valid_and_has_its_own_secret(token: ApiToken, code: str | None) -> None:
    state, _ = apply_command(State(), TOKEN.put(ApiToken("admin", b"\x01" * 32, ("admin",))))
    _, result = apply_command(state, TOKEN.put(token))
    assert getattr(result, "code", None) == code


def test_scope_conditions() -> None:
    zone = from_text("example.org")
    name = from_text("a.example.org")
    narrow = ["records:write zone=example.org name=*.example.org type=A,TXT"]
    assert allows(narrow, Need("records:write", zone, name, 1))
    assert not allows(narrow, Need("records:write", zone, name, 28))
    assert not allows(narrow, Need("records:write", zone, name, 255))
    assert not allows(narrow, Need("records:write", zone))
    assert not allows(narrow, Need("records:write", from_text("example.net"), name, 1))
    assert allows(["records:write zone=example.org"], Need("records:write", zone))
    assert not allows(["records:write zone=example.org"], Need("records:write"))


@pytest.mark.parametrize(("scope", "is_covered"), [("heartbeat", False), ("acme", True)])
def test_all_scopes_but_heartbeat_include_read(scope: str, is_covered: bool) -> None:
    """Else a user who may only send heartbeats could create a token that reads."""
    assert covers([scope], "read") == is_covered


@pytest.mark.parametrize(
    ("scopes", "zones"),
    [
        (("write zone=a.test", "records:write"), None),
        (("read", "write zone=b.test", "records:write zone=a.test"), ["a.test", "b.test"]),
        (("services:write", "acme", "records:write type=A", "records:write zone=a.test name=*.a.test"), []),
    ],
)
def test_zones_in_which_a_client_may_change_all_records(
    scopes: tuple[str, ...], zones: list[str] | None
) -> None:
    """The log refuses side effects in other zones. None stands for all zones."""
    assert whole_zones(scopes) == (None if zones is None else tuple(map(from_text, zones)))


def test_invalid_scope_does_not_spoil_the_others() -> None:
    assert without_zones(["records:write owner=me", "write zone=a.test", "read"]) == ("read",)


def test_number_of_tokens_is_limited() -> None:
    state = State()
    for number in range(TOKENS_MAX):
        state, _ = apply_command(
            state, TOKEN.put(ApiToken(f"t{number}", number.to_bytes(32), ("read",)), force=True)
        )
    state, result = apply_command(state, TOKEN.put(ApiToken("more", b"\xff" * 32, ("read",)), force=True))
    assert len(state.tokens) == TOKENS_MAX
    assert getattr(result, "code", None) == "conflict"
    state, result = apply_command(state, TOKEN.put(ApiToken("t1", (1).to_bytes(32), ("write",)), force=True))
    assert isinstance(result, Accepted)
    state, result = apply_command(state, TOKEN.delete("t1"))
    assert isinstance(result, Accepted)
    assert "t1" not in state.tokens


ADMIN = ("admin",)
READER = ("read",)


def state_with(**tokens: tuple[str, ...]) -> State:
    """Return a state with these tokens. Names with "e" at the start expire."""
    state = State()
    for number, (name, scopes) in enumerate(tokens.items()):
        token = ApiToken(name, number.to_bytes(32), scopes, 9 if name.startswith("e") else 0)
        state, _ = apply_command(state, TOKEN.put(token, force=True))
    return state


def demote(name: str) -> Put:
    """Return the command that makes a token read-only."""
    return TOKEN.put(ApiToken(name, b"\xff" * 32, READER))


def with_expiry(name: str) -> Put:
    """Return the command that makes an admin token expire."""
    return TOKEN.put(ApiToken(name, b"\xff" * 32, ADMIN, 9))


def revoke(name: str) -> Delete:
    return TOKEN.delete(name)


@pytest.mark.parametrize(
    ("tokens", "command", "is_accepted"),
    [
        ({}, demote("a"), False),
        ({}, with_expiry("a"), False),
        ({}, TOKEN.put(ApiToken("a", b"\xff" * 32, ADMIN)), True),
        ({"a": ADMIN}, revoke("a"), True),
        ({"a": ADMIN}, demote("a"), False),
        ({"a": ADMIN}, with_expiry("a"), False),
        ({"a": ADMIN}, demote("b"), True),
        ({"a": ADMIN, "b": READER}, revoke("a"), False),
        ({"a": ADMIN, "b": READER}, revoke("b"), True),
        ({"a": ADMIN, "e": ADMIN}, revoke("a"), False),
        ({"a": ADMIN, "e": ADMIN}, revoke("e"), True),
        ({"a": ADMIN, "b": ADMIN}, revoke("a"), True),
        ({"e": ADMIN}, demote("b"), True),
        ({"e": ADMIN}, revoke("e"), True),
        ({"e": ADMIN, "b": READER}, revoke("e"), True),
        ({"e": ADMIN, "e2": ADMIN}, revoke("e"), True),
        ({"b": READER, "c": READER}, demote("b"), True),
        ({"b": READER}, revoke("b"), True),
    ],
)
def test_last_admin_token_cannot_be_removed(
    tokens: dict[str, tuple[str, ...]], command: Put | Delete, is_accepted: bool
) -> None:
    """Unless no other token exists, so that loopback has access."""
    before = state_with(**tokens)
    after, result = apply_command(before, command)
    assert isinstance(result, Accepted) == is_accepted
    if isinstance(result, Refused):
        assert result.code == "conflict"
        assert after.tokens == before.tokens
        assert "qdns token create" in result.hint
    _, other = apply_command(before, msgspec.structs.replace(command, force=True))
    assert isinstance(other, Accepted)


@pytest.mark.parametrize(
    ("tokens", "reason"),
    [({}, "the first token or user needs the scope admin"), ({"a": ADMIN}, "a is the last administrator")],
)
def test_refusal_tells_the_first_token_from_the_last_administrator(
    tokens: dict[str, tuple[str, ...]], reason: str
) -> None:
    _, result = apply_command(state_with(**tokens), demote("a"))
    assert isinstance(result, Refused)
    assert reason in result.detail


def test_concurrent_revocations_leave_one_admin() -> None:
    state, first = apply_command(state_with(a=ADMIN, b=ADMIN, c=READER), revoke("a"))
    state, second = apply_command(state, revoke("b"))
    assert type(first) is Accepted
    assert type(second) is Refused
    assert sorted(state.tokens) == ["b", "c"]


def test_concurrent_revocation_and_creation() -> None:
    state, _ = apply_command(state_with(a=ADMIN), demote("b"))
    state, result = apply_command(state, revoke("a"))
    assert type(result) is Refused
    assert len(state.tokens) == 2
    state, _ = apply_command(state_with(a=ADMIN), revoke("a"))
    state, result = apply_command(state, demote("b"))
    assert type(result) is Refused
    assert len(state.tokens) == 0


def test_day_of_last_use() -> None:
    state, _ = apply_command(State(), TOKEN.put(ApiToken("ci", b"\x01" * 32, ("admin",))))
    before = state.tokens["ci"]
    state, result = apply_command(state, RecordTokenUses(20_000, ("gone", "ci")))
    assert isinstance(result, Accepted)
    assert result.changed
    assert state.tokens["ci"] == msgspec.structs.replace(before, used_day=20_000)
    for day in (19_999, 20_000):
        later, result = apply_command(state, RecordTokenUses(day, ("ci",)))
        assert (isinstance(result, Accepted) and result.changed) is False
        assert later.tokens == state.tokens
    assert list(state.tokens) == ["ci"]


def test_future_day_of_last_use_is_corrected() -> None:
    state, _ = apply_command(State(), TOKEN.put(ApiToken("ci", b"\x01" * 32, ("admin",))))
    state, _ = apply_command(state, RecordTokenUses(30_000, ("ci",)))
    for day, corrects, expected in (
        (20_000, False, 30_000),
        (29_999, True, 30_000),
        (20_000, True, 20_000),
        (20_001, True, 20_001),
    ):
        state, _ = apply_command(state, RecordTokenUses(day, ("ci",), corrects))
        assert state.tokens["ci"].used_day == expected


def test_new_secret_resets_last_use() -> None:
    state, _ = apply_command(State(), TOKEN.put(ApiToken("ci", b"\x01" * 32, ("admin",))))
    state, _ = apply_command(state, RecordTokenUses(20_000, ("ci",)))
    state, _ = apply_command(state, TOKEN.put(ApiToken("ci", b"\x01" * 32, ("read",)), force=True))
    assert state.tokens["ci"].used_day == 20_000
    state, _ = apply_command(state, TOKEN.put(ApiToken("ci", b"\x02" * 32, ("read",)), force=True))
    assert state.tokens["ci"].used_day == 0


@given(st.integers(-(2**63), 2**63 - 1), st.lists(st.text(max_size=5), max_size=5))
def test_any_day_of_use_is_accepted_or_refused(day: int, names: list[str]) -> None:
    state, _ = apply_command(State(), TOKEN.put(ApiToken("ci", b"\x01" * 32, ("admin",))))
    state, result = apply_command(state, RecordTokenUses(day, ("ci", *names)))
    assert isinstance(result, Accepted) == (0 < day <= DAY_MAX)
    read = load(dump(state))
    assert state.tokens == read.tokens
    assert digest(state) == digest(read)


def test_sessions_of_tokens(monkeypatch: pytest.MonkeyPatch) -> None:
    """Expired ones are removed, a token pushes out only its own, and snapshots have them."""
    monkeypatch.setattr("node.state.apply.tokens.SESSIONS_MAX", SESSIONS_OF_TOKEN_MAX + 1)
    state, _ = apply_command(State(), AddTokenSession(b"expired", b"other", 7))
    state, _ = apply_command(state, AddTokenSession(b"kept", b"other", 8))
    for number in range(SESSIONS_OF_TOKEN_MAX + 1):
        state, _ = apply_command(state, AddTokenSession(bytes([number]), b"token", 100 + number))
    assert {b"kept", *(bytes([number + 1]) for number in range(SESSIONS_OF_TOKEN_MAX))} == {
        *state.token_sessions
    }
    assert isinstance(apply_command(state, AddTokenSession(b"more", b"other", 8))[1], Refused)
    assert state.token_sessions == load(dump(state)).token_sessions
    ended, _ = apply_command(state, EndTokenSession(b"kept"))
    assert b"kept" not in ended.token_sessions
    assert digest(ended) != digest(state)
