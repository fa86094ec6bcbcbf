"""Who administers a cluster for a time only is told before that time is over."""

import pytest
from immutables import Map
from msgspec.structs import replace

from node.api_types.times import DAY_MS
from node.monitoring.context import Token
from node.monitoring.trust_problems import EXPIRY_DAYS, find_token_problems
from node.state.apply.tokens import TOKEN
from node.state.model.command_types import ApiToken
from node.state.state import TokenState, UserState
from tests.support.api.fake_cluster import NOW_MS, FakeCluster
from tests.support.api.status import codes, read_status

READER = ("read",)
ADMIN = ("admin",)


@pytest.mark.parametrize(
    ("tokens", "in_file", "found"),
    [
        ([], [], []),
        ([(READER, 0)], [], []),
        ([(ADMIN, 0)], [], []),
        ([(ADMIN, 0), (ADMIN, NOW_MS + DAY_MS)], [], []),
        ([(ADMIN, NOW_MS + DAY_MS)], [ADMIN], []),
        ([(ADMIN, NOW_MS + DAY_MS)], [READER], [("administrator_ends", "warning")]),
        ([(ADMIN, NOW_MS + (EXPIRY_DAYS + 1) * DAY_MS)], [], [("administrator_ends", "note")]),
        ([(ADMIN, NOW_MS), (READER, 0)], [], [("no_administrator", "warning")]),
    ],
)
def test_last_admin_token_expires(
    cluster: FakeCluster,
    tokens: list[tuple[tuple[str, ...], int]],
    in_file: list[tuple[str, ...]],
    found: list[tuple[str, str]],
) -> None:
    """The last end that counts is told of, soon enough as a warning; no sentence names a token."""
    for number, (scopes, end_ms) in enumerate(tokens):
        cluster.do(TOKEN.put(ApiToken(f"secret-{number}", number.to_bytes(32), scopes, end_ms), force=True))
    file_tokens = [Token("file", "00" * 32, scopes) for scopes in in_file]
    told = list(find_token_problems(cluster.state, file_tokens, NOW_MS))
    assert [(each.code, each.severity) for each in told] == found
    assert not any("secret-" in each.text for each in told)


def test_status_reports_token_expiry(cluster: FakeCluster) -> None:
    """It stands among the problems of the status, with what to do; the doctor passes these on."""
    cluster.do(TOKEN.put(ApiToken("boss", b"\x01" * 32, ADMIN, NOW_MS + DAY_MS), force=True))
    (problem,) = [
        each for each in read_status(cluster.context(), {})["problems"] if each["code"] == "administrator_ends"
    ]
    assert "expires on 2023-11-15" in problem["text"]
    assert problem["next"] == ["qdns", "token", "create", "NAME", "--scope", "admin"]


def aged_token(age_days: int, unused_days: int, left_days: int) -> TokenState:
    token = ApiToken("secret-name", bytes(32), READER, NOW_MS + left_days * DAY_MS)
    return TokenState(token, 1, NOW_MS - age_days * DAY_MS, used_day=NOW_MS // DAY_MS - unused_days)


@pytest.mark.parametrize(
    ("token", "warns"),
    [
        (aged_token(age_days=83, unused_days=7, left_days=7), True),
        (aged_token(age_days=82, unused_days=0, left_days=8), False),
        (aged_token(age_days=83, unused_days=8, left_days=7), False),
        (aged_token(age_days=90, unused_days=0, left_days=0), False),
        (aged_token(age_days=13, unused_days=0, left_days=1), False),
    ],
)
def test_token_in_use_expires(cluster: FakeCluster, token: TokenState, warns: bool) -> None:
    cluster.state = replace(cluster.state, tokens=Map({token.spec.name: token}))
    status = read_status(cluster.context(), {})
    assert ("token_ends" in codes(status)) == warns
    assert token.spec.name not in str(status)


@pytest.mark.parametrize(("scopes", "warns"), [(ADMIN, True), (READER, False)])
def test_token_of_a_user_expires(cluster: FakeCluster, scopes: tuple[str, ...], warns: bool) -> None:
    user = UserState("alice", scopes, tokens=(aged_token(age_days=89, unused_days=0, left_days=1),))
    cluster.state = replace(cluster.state, users=Map({"alice": user}))
    assert ("token_ends" in codes(read_status(cluster.context(), {}))) == warns
