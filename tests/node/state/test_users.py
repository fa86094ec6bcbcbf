"""Users, their sessions and their tokens."""

from typing import Any

import pytest
from msgspec.structs import replace

from node.state.apply.tokens import TOKEN, TOKENS_MAX, find_token
from node.state.apply.users import (
    LOCK_MS_MIN,
    SESSIONS_MAX,
    USER,
    USER_TOKENS_MAX,
    WRONG_CODES_MAX,
    token_rights,
)
from node.state.machine import apply_entry
from node.state.model.command import Command, Entry, Member
from node.state.model.command_types import (
    AddUserToken,
    ApiToken,
    PutUser,
    RecordTokenUses,
    RevokeUserTokens,
    TryTotpCode,
)
from node.state.model.token_scopes import CHARACTERS_MAX
from node.state.snapshot import digest, dump, load
from node.state.state import Refused, State
from node.util.passwords import hash_password, is_password
from tests.support.state.commands import restored
from tests.support.state.machine import seeded
from tests.support.state.users import HASH, names, run, token

DAY_MS = 86_400_000


def refusal(state: State, command: Command) -> str:
    applied = apply_entry(state, state.index + 1, Entry(command, 7, "admin"))
    assert isinstance(applied.result, Refused), applied.result
    assert state.users == applied.state.users
    return applied.result.code


@pytest.fixture(name="state")
def _state() -> State:
    return run(State(), PutUser("alice", ("records:write zone=example.org", "services:write"), HASH))


def test_password_hash() -> None:
    hashed = hash_password("correct horse")
    assert tuple(is_password(*each) for each in (("correct horse", hashed), ("wrong", hashed), ("", ""))) == (
        True,
        False,
        False,
    )
    run(State(), PutUser("alice", ("read",), hashed))


@pytest.mark.parametrize(
    "user",
    [
        PutUser("a/b", ("read",)),
        PutUser("local", ("read",)),
        PutUser("x" * 101, ("read",)),
        PutUser("alice", ()),
        PutUser("alice", ("god",)),
        PutUser("alice", ("read",), "secret"),
        PutUser("alice", ("read",), HASH.replace("m=19456", "m=9999999")),
        PutUser("alice", ("read",), f"{HASH}$more"),
    ],
)
def test_invalid_users(user: PutUser) -> None:
    assert refusal(State(), user) == "invalid"


def test_user_with_an_invalid_token_is_invalid(state: State) -> None:
    """A backup brings a user together with the tokens."""
    assert USER.problem(replace(state.users["alice"].spec, tokens=(token("ci", "god"),)))


SINGLE_SIGN_ON = PutUser("bob", ("read",), subject="provider 1")


@pytest.mark.parametrize(
    ("command", "code"),
    [
        (PutUser("alice", ("admin",), if_index=0), "precondition"),
        (PutUser("nobody", password=HASH), "not-found"),
        (PutUser("alice", subject="provider 1"), "conflict"),
        (PutUser("bob", subject="provider 2"), "conflict"),
        (PutUser("bob", ("admin",), oidc_index=1), "conflict"),
        (AddUserToken("alice", token("1"), account=PutUser("alice", subject="provider 1")), "conflict"),
        (AddUserToken("bob", token("ci", "read")), "forbidden"),
        (AddUserToken("alice", token("a/b", "read")), "invalid"),
        (AddUserToken("alice", token("ci", "heartbeat")), "conflict"),
        (AddUserToken("nobody", token("1")), "not-found"),
        (RevokeUserTokens("nobody"), "not-found"),
        (TryTotpCode("nobody", 1, 1), "conflict"),
        (TryTotpCode("alice", 1, 1), "conflict"),
    ],
)
def test_refusals(state: State, command: Command, code: str) -> None:
    state = run(state, SINGLE_SIGN_ON, AddUserToken("alice", token("ci", "read")))
    assert refusal(state, command) == code


def test_user_is_not_replaced_as_a_whole(state: State) -> None:
    """That could bring back a revoked token."""
    assert refusal(state, USER.put(state.users["alice"].spec)) == "invalid"


def test_single_sign_on_creates_the_user_and_updates_the_scopes(state: State) -> None:
    first = replace(SINGLE_SIGN_ON, scopes=("admin",), oidc_index=0)
    state = run(state, AddUserToken("bob", token("1"), account=first))
    state = run(state, AddUserToken("bob", token("2"), account=SINGLE_SIGN_ON))
    assert state.users["bob"].scopes == ("read",)


def test_condition_on_the_version_of_a_user(state: State) -> None:
    run(state, PutUser("alice", ("read",), if_index=state.users["alice"].index))
    run(state, PutUser("bob", ("read",), if_index=0))


def test_limit_of_users_stops_only_new_ones(state: State, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.state.apply.users.USERS_MAX", 1)
    assert refusal(state, PutUser("bob", ("read",))) == "conflict"
    run(state, PutUser("alice", ("read",)))


FIRST_ACCOUNT = PutUser("first", ("admin",), HASH, setup_link="5a" * 32)


def test_setup_link_works_once() -> None:
    state = run(State(), FIRST_ACCOUNT, USER.delete("first"))
    assert refusal(state, FIRST_ACCOUNT) == "conflict"


def test_setup_link_does_not_work_beside_a_user(state: State) -> None:
    assert refusal(state, FIRST_ACCOUNT) == "conflict"


def test_setup_link_does_not_work_after_a_restore() -> None:
    assert refusal(restored(seeded().state), FIRST_ACCOUNT) == "conflict"


def test_backup_brings_back_tokens_but_no_sessions() -> None:
    state = run(seeded().state, PutUser("alice", ("read",), HASH))
    state = run(state, AddUserToken("alice", token("1")), AddUserToken("alice", token("ci", "read")))
    assert names(restored(state)) == ["ci"]


def test_session_has_present_rights(state: State) -> None:
    """A change of the user's scopes applies to sessions at once, and limits tokens."""
    state = run(
        state, AddUserToken("alice", token("1a")), AddUserToken("alice", token("ci", "services:write", "read"))
    )
    state = run(state, PutUser("alice", ("read",)))
    user = state.users["alice"]
    assert [token_rights(user, each.spec) for each in user.tokens] == [("read",), ("read",)]
    loaded = load(dump(state))
    assert state.users == loaded.users
    assert digest(state) == digest(loaded)


def test_token_has_only_its_own_scopes(state: State) -> None:
    user = run(state, AddUserToken("alice", token("ci", "read"))).users["alice"]
    assert token_rights(user, user.tokens[0].spec) == ("read",)


@pytest.mark.parametrize(
    "scope", ["admin", "write", "records:write", "records:write zone=example.net", "acme zone=example.net"]
)
def test_token_never_has_more_rights_than_user(state: State, scope: str) -> None:
    assert refusal(state, AddUserToken("alice", token("ci", scope))) == "forbidden"
    for allowed in ("acme zone=example.org", "records:write zone=example.org type=A", "read", "heartbeat"):
        run(state, AddUserToken("alice", token("ci", allowed)))


@pytest.mark.parametrize(
    ("condition", "wider"),
    [
        ("zone=example.org", ""),
        ("name=*.lab.example.org", ""),
        ("name=*.lab.example.org", "name=**.example.org"),
        ("type=A,TXT", ""),
        ("type=A,TXT", "type=A,NS"),
    ],
)
def test_token_cannot_drop_or_widen_a_condition_of_its_user(condition: str, wider: str) -> None:
    own_scope = f"records:write {condition}"
    wider_scope = f"records:write {wider}".strip()
    state = run(State(), PutUser("alice", (own_scope,), HASH), AddUserToken("alice", token("ci", own_scope)))

    assert refusal(state, AddUserToken("alice", token("wider", wider_scope))) == "forbidden"


def test_number_of_sessions_and_tokens(state: State) -> None:
    """The oldest session ends for a new one, and expired ones are removed; tokens never end for others."""
    state = run(
        state, AddUserToken("alice", token("ci", "read")), AddUserToken("alice", token("x", expires_ms=8))
    )
    for number in range(SESSIONS_MAX + 1):
        state = run(state, AddUserToken("alice", token(f"s{number}")), at_ms=9)
    assert names(state) == ["ci", *(f"s{number}" for number in range(1, SESSIONS_MAX + 1))]
    for number in range(1, USER_TOKENS_MAX):
        state = run(state, AddUserToken("alice", token(f"t{number}", "read")))
    assert refusal(state, AddUserToken("alice", token("more", "read"))) == "conflict"


@pytest.mark.parametrize(
    ("new", "at_ms", "expected"),
    [
        (token("new", "read"), 8, ["session", "ci", "new"]),
        (token("new", "read"), 9, ["new"]),
        (token("new"), 9, ["ci", "new"]),
        (token("ci"), 9, ["ci"]),
    ],
)
def test_expired_tokens_give_way(state: State, new: ApiToken, at_ms: int, expected: list[str]) -> None:
    """A login removes only sessions, because the token is still valid if the clock is ahead."""
    expiring = (token("session", expires_ms=9), token("ci", "read", expires_ms=9))
    state = run(state, *(AddUserToken("alice", each) for each in expiring))
    assert names(run(state, AddUserToken("alice", new), at_ms=at_ms)) == expected


def test_logging_out(state: State) -> None:
    state = run(state, *(AddUserToken("alice", token(each)) for each in ("1", "2", "3")))
    state = run(state, AddUserToken("alice", token("ci", "read")), RevokeUserTokens("alice", ("2",)))
    assert names(state) == ["1", "3", "ci"]
    assert names(run(state, RevokeUserTokens("alice"))) == ["ci"]
    assert names(run(state, PutUser("alice", password=HASH.replace("b", "c")))) == ["ci"]
    assert names(run(state, PutUser("alice", password=HASH))) == ["1", "3", "ci"]


@pytest.mark.parametrize("totp", [b"other", b""])
def test_change_of_the_second_factor_ends_the_other_sessions(state: State, totp: bytes) -> None:
    state = run(state, PutUser("alice", totp=b"sealed"))
    state = run(state, *(AddUserToken("alice", each) for each in (token("1"), token("2"), token("ci", "read"))))
    assert names(run(state, PutUser("alice", totp=totp, kept_session="2"))) == ["2", "ci"]


def test_unchanged_user_keeps_the_version(state: State) -> None:
    """A new one would refuse the logins that are under way."""
    assert run(state, PutUser("alice", password=HASH)).users == state.users


def test_log_in_depends_on_version_of_user(state: State) -> None:
    """A node that has not applied a new password yet cannot log in with the old one."""
    index = state.users["alice"].index
    changed = run(state, PutUser("alice", password=""))
    assert refusal(changed, AddUserToken("alice", token("1"), index)) == "precondition"


ADMIN = TOKEN.put(ApiToken("admin", b"\x01" * 32, ("admin",)))


@pytest.mark.parametrize(
    ("before", "command"),
    [
        ([], PutUser("alice", ("read",), HASH)),
        ([], PutUser("alice", ("admin",))),
        ([PutUser("alice", ("admin",), HASH), PutUser("bob", ("read",))], USER.delete("alice")),
        ([PutUser("alice", ("admin",), HASH)], PutUser("alice", ("read",))),
        ([PutUser("alice", ("admin",), HASH)], PutUser("alice", password="")),
        ([ADMIN, PutUser("alice", ("read",), HASH)], TOKEN.delete("admin")),
    ],
)
def test_last_administrator_stays(before: list[Command], command: Any) -> None:
    state = run(State(), *before)
    guarded = replace(command, keeps_administrator=True) if isinstance(command, PutUser) else command
    assert refusal(state, guarded) == "conflict"
    run(run(state, ADMIN, TOKEN.put(ApiToken("second", b"\x02" * 32, ("admin",)))), guarded)


def test_force_deletes_the_last_administrator(state: State) -> None:
    state = run(state, PutUser("bob", ("admin",), HASH), USER.delete("bob", force=True))
    assert list(state.users) == ["alice"]


def test_users_can_change_if_there_was_no_administrator(state: State) -> None:
    run(state, PutUser("alice", ("read",), keeps_administrator=True))


def test_underscore_in_a_name_needs_format_6(state: State) -> None:
    assert refusal(replace(state, format=5), PutUser("ann_lee", ("read",))) == "invalid"
    assert "ann_lee" in run(replace(state, format=6), PutUser("ann_lee", ("read",))).users


def test_user_cannot_have_the_name_of_a_node() -> None:
    state = State(members=(Member("ns1"), Member("ns2")))
    assert refusal(state, PutUser("ns1", ("read",))) == "conflict"


def test_names_are_unique(state: State) -> None:
    """Events name users and tokens, so one name means one of them."""
    assert refusal(state, TOKEN.put(ApiToken("alice", b"\x01" * 32, ("read",)), force=True)) == "conflict"
    assert refusal(run(state, ADMIN), PutUser("admin", ("read",))) == "conflict"


def test_wrong_codes_lock_the_second_factor(state: State) -> None:
    state = run(state, PutUser("alice", totp=b"sealed"))
    index = state.users["alice"].index
    wrong = TryTotpCode("alice", None, index)
    right = TryTotpCode("alice", 1, index)
    state = run(state, *[wrong] * (WRONG_CODES_MAX - 1))
    run(state, right)

    locked = run(state, wrong, at_ms=7)
    assert refusal(locked, right) == "forbidden"

    used = run(locked, right, at_ms=7 + LOCK_MS_MIN)
    assert refusal(used, right) == "forbidden"


def try_code(state: State, step: int | None) -> TryTotpCode:
    """Return the command for a code of Alice; None stands for a wrong one."""
    return TryTotpCode("alice", step, state.users["alice"].index)


@pytest.mark.parametrize(
    ("wrong_codes", "wait_s"), [(4, 0), (5, 30), (6, 60), (11, 1_920), (12, 3_600), (30, 3_600)]
)
def test_wait_doubles_up_to_an_hour(state: State, wrong_codes: int, wait_s: int) -> None:
    state = run(state, PutUser("alice", totp=b"sealed"))
    for day in range(wrong_codes):
        state = run(state, try_code(state, None), at_ms=day * DAY_MS)
    now_ms = (wrong_codes - 1) * DAY_MS
    totp = state.users["alice"].totp
    assert totp is not None
    assert max(0, totp.locked_until_ms - now_ms) == 1_000 * wait_s


def test_only_a_new_password_ends_the_wait(state: State) -> None:
    state = run(state, PutUser("alice", totp=b"sealed"))
    state = run(state, *[try_code(state, None)] * WRONG_CODES_MAX)
    state = run(state, PutUser("alice", ("read",)), PutUser("alice", password=HASH))
    assert refusal(state, try_code(state, 1)) == "forbidden"

    state = run(state, PutUser("alice", password=HASH.replace("b", "c")))
    run(state, try_code(state, 1))


def test_code_that_set_up_the_second_factor_stays_used(state: State) -> None:
    state = run(state, PutUser("alice", totp=b"sealed", totp_step=5))
    state = run(state, try_code(state, None), PutUser("alice", password=HASH.replace("b", "c")))
    assert refusal(state, try_code(state, 5)) == "forbidden"


def test_code_of_a_replaced_second_factor_is_refused(state: State) -> None:
    state = run(state, PutUser("alice", totp=b"sealed"))
    assert refusal(run(state, PutUser("alice", totp=b"other")), try_code(state, 1)) == "conflict"


def test_second_factor_stays_until_it_is_removed(state: State) -> None:
    state = run(state, PutUser("alice", totp=b"sealed"), PutUser("alice", ("read",)))
    assert state.users["alice"].spec.totp == b"sealed"
    assert run(state, PutUser("alice", totp=b"")).users["alice"].totp is None


def test_revoked_tokens_and_sessions_have_their_own_events(state: State) -> None:
    state = run(state, AddUserToken("alice", token("1a")), AddUserToken("alice", token("ci", "read")))
    applied = apply_entry(state, state.index + 1, Entry(RevokeUserTokens("alice", ("1a", "ci")), 7, "admin"))
    events = [(event.kind, event.subject) for event in applied.changed.events]
    assert events == [("token.revoked", "alice/ci"), ("user.logged_out", "alice")]


@pytest.mark.parametrize(("sessions", "values"), [(("1",), {}), ((), {"sessions": "all"})])
def test_event_says_whether_all_sessions_were_ended(
    state: State, sessions: tuple[str, ...], values: dict[str, str]
) -> None:
    state = run(state, AddUserToken("alice", token("1")), AddUserToken("alice", token("2")))
    applied = apply_entry(state, state.index + 1, Entry(RevokeUserTokens("alice", sessions), 7, "admin"))
    assert [event.data for event in applied.changed.events] == [values]


def test_use_is_recorded_only_for_the_named_token_of_a_user(state: State) -> None:
    state = run(state, *(AddUserToken("alice", token(name, "read")) for name in ("ci", "idle")))
    state = run(state, RecordTokenUses(9, ("alice/ci", "nobody/idle")))
    assert [row.used_day for row in state.users["alice"].tokens] == [9, 0]


def test_only_tokens_of_a_user_are_found_by_name(state: State) -> None:
    state = run(state, AddUserToken("alice", token("1a")), AddUserToken("alice", token("ci", "read")))
    assert find_token(state, "alice/1a") is None


def test_uses_of_all_tokens_fit_into_one_entry(state: State) -> None:
    run(state, RecordTokenUses(9, ("ci",) * TOKENS_MAX))
    assert refusal(state, RecordTokenUses(9, ("ci",) * (TOKENS_MAX + 1))) == "invalid"


def test_longest_scope(state: State) -> None:
    run(state, PutUser("alice", ("read".ljust(CHARACTERS_MAX),)))
    assert refusal(state, PutUser("alice", ("read".ljust(CHARACTERS_MAX + 1),))) == "invalid"
