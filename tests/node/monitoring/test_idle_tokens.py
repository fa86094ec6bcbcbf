"""The status announces the expiry of a token that an ACME client or a router uses only rarely."""

import pytest
from immutables import Map

from node.api_types.times import DAY_MS
from node.monitoring.trust_problems import find_expiring_tokens
from node.state.model.command_types import ApiToken
from node.state.state import State, TokenState
from tests.support.api.fake_cluster import NOW_MS

ACME = ("acme zone=example.org", "acme zone=example.com")


def token(scopes: tuple[str, ...], index: int, expires_ms: int, idle_days: int = 100) -> TokenState:
    spec = ApiToken(f"token-{index}", bytes(32), scopes, expires_ms)
    return TokenState(spec, index, NOW_MS - 200 * DAY_MS, used_day=NOW_MS // DAY_MS - idle_days)


def has_warning(*tokens: TokenState) -> bool:
    state = State(tokens=Map({row.spec.name: row for row in tokens}))
    return bool(list(find_expiring_tokens(state, NOW_MS)))


@pytest.mark.parametrize(
    ("scopes", "idle_days", "warns"),
    [
        (ACME, 90, True),
        (ACME, 91, False),
        (("records:write name=home.example.org",), 90, True),
        (("records:write zone=example.org",), 8, False),
        (("heartbeat name=www.example.org",), 8, False),
        ((*ACME, "write"), 8, False),
    ],
)
def test_idle_token_expires(scopes: tuple[str, ...], idle_days: int, warns: bool) -> None:
    assert has_warning(token(scopes, 5, NOW_MS + DAY_MS, idle_days)) == warns


@pytest.mark.parametrize(
    ("other", "warns"),
    [
        pytest.param(token(ACME, 6, NOW_MS + 90 * DAY_MS), False, id="newer"),
        pytest.param(token(ACME[::-1], 6, 0), False, id="scopes in another order"),
        pytest.param(token(ACME, 4, 0), True, id="older"),
        pytest.param(token(ACME, 6, NOW_MS), True, id="expired"),
        pytest.param(token(ACME[:1], 6, 0), True, id="other scopes"),
    ],
)
def test_replaced_token_may_expire(other: TokenState, warns: bool) -> None:
    assert has_warning(token(ACME, 5, NOW_MS + DAY_MS, idle_days=30), other) == warns


def test_replaced_token_that_is_still_used_gets_a_warning() -> None:
    assert has_warning(token(ACME, 5, NOW_MS + DAY_MS, idle_days=7), token(ACME, 6, 0))
