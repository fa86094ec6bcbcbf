"""The settings of the cluster, and single sign-on."""

import pytest
from msgspec.structs import replace

from node.state.apply.settings import OIDC, OIDC_SECRET, SETTINGS, cluster_settings
from node.state.machine import apply_entry
from node.state.model.command import Command, Entry
from node.state.model.command_types import AddUserToken, PutUser, SealedTable
from node.state.model.settings_types import ClusterSettings, Oidc, OidcRole
from node.state.state import Accepted, Refused, Result, State
from node.state.terms import SINGLE_KEY
from raft.formats import FORMAT
from tests.support.state.users import HASH, names, run, token

ADMINS = OidcRole("admins", ("admin",))
STAFF = OidcRole("staff", ("read", "heartbeat"))
PROVIDER = Oidc("https://id.test", "qdns", (ADMINS, STAFF))
OTHER_PROVIDER = replace(PROVIDER, issuer="https://other.test")
SECRET = SealedTable("oidc", SINGLE_KEY, b"sealed")
ACCOUNT = PutUser("alice", ("admin",), subject="https://id.test 1")
PASSWORD_ADMIN = PutUser("bob", ("admin",), HASH)


def attempt(state: State, command: Command) -> Result:
    return apply_entry(state, state.index + 1, Entry(command, 7, "admin")).result


@pytest.fixture(name="state")
def _state() -> State:
    """Return a cluster whose only user has logged in with single sign-on."""
    login = AddUserToken("alice", token("session"), account=ACCOUNT)
    return run(State(format=FORMAT), OIDC.put(PROVIDER), OIDC_SECRET.put(SECRET), login)


def test_stored_settings_replace_the_defaults() -> None:
    state = run(State(format=FORMAT), SETTINGS.put(ClusterSettings(("192.0.2.53:53",))))
    assert cluster_settings(state).also_notify == ("192.0.2.53:53",)


@pytest.mark.parametrize(
    "command",
    [OIDC.put(OTHER_PROVIDER), OIDC.delete(SINGLE_KEY), OIDC_SECRET.put(replace(SECRET, sealed=b"other"))],
    ids=["provider", "turned off", "secret"],
)
def test_change_of_single_sign_on_needs_another_way_to_log_in(state: State, command: Command) -> None:
    result = attempt(state, command)
    assert isinstance(result, Refused)
    assert "lock everyone out" in result.detail
    assert isinstance(attempt(run(state, PASSWORD_ADMIN), command), Accepted)


def test_force_changes_the_only_way_to_log_in(state: State) -> None:
    """A node sets it if it knows another way, such as a token in its cluster.toml."""
    assert OIDC.get(run(state, OIDC.put(OTHER_PROVIDER, force=True))) == OTHER_PROVIDER


def test_only_way_to_log_in_can_be_repeated_and_turned_on_again(state: State) -> None:
    assert isinstance(attempt(state, OIDC.put(PROVIDER)), Accepted)
    turned_off = run(state, OIDC.delete(SINGLE_KEY, force=True))
    assert isinstance(attempt(turned_off, OIDC.put(PROVIDER)), Accepted)


@pytest.mark.parametrize(
    ("command", "sessions"),
    [
        (OIDC.put(OTHER_PROVIDER), []),
        (OIDC.put(replace(PROVIDER, roles=(STAFF,))), []),
        (OIDC.put(replace(PROVIDER, roles=(ADMINS, replace(STAFF, scopes=("read",))))), []),
        (OIDC.delete(SINGLE_KEY), []),
        (OIDC.put(replace(PROVIDER, roles=(ADMINS, STAFF, OidcRole("guests", ("read",))))), ["session"]),
    ],
    ids=["other issuer", "role removed", "scope removed", "turned off", "role added"],
)
def test_users_of_the_provider_are_logged_out_if_somebody_may_lose_a_scope(
    state: State, command: Command, sessions: list[str]
) -> None:
    state = run(state, PASSWORD_ADMIN, AddUserToken("bob", token("session")), command)
    assert names(state) == sessions
    assert len(state.users["bob"].tokens) == 1


def test_login_is_refused_if_single_sign_on_changed_meanwhile(state: State) -> None:
    """Its scopes come from the former roles."""
    account = replace(ACCOUNT, oidc_index=OIDC.index_of(state, SINGLE_KEY))
    login = AddUserToken("alice", token("second"), account=account)
    assert isinstance(attempt(state, login), Accepted)

    changed = run(state, OIDC.put(replace(PROVIDER, roles=(STAFF,)), force=True))
    assert isinstance(attempt(changed, login), Refused)
