"""Who administers a cluster for a time only is told before that time is over."""

import pytest

from node.monitoring.context import Token
from node.monitoring.trust_problems import EXPIRY_DAYS, find_token_problems
from node.responses.times import DAY_MS
from node.state.apply.tokens import TOKEN
from node.state.model.command_types import ApiToken
from tests.node.api.conftest import NOW_MS, FakeCluster
from tests.support.api.status import read_status

READER, ADMIN = ("read",), ("admin",)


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
    assert found == [(each.code, each.severity) for each in told]
    assert not any("secret-" in each.text for each in told)


def test_status_reports_token_expiry(cluster: FakeCluster) -> None:
    """It stands among the problems of the status, with what to do; the doctor passes these on."""
    cluster.do(TOKEN.put(ApiToken("boss", b"\x01" * 32, ADMIN, NOW_MS + DAY_MS), force=True))
    (problem,) = [
        each for each in read_status(cluster.context(), {})["problems"] if each["code"] == "administrator_ends"
    ]
    assert "expires on 2023-11-15" in problem["text"]
    assert ["qdns", "token", "create", "NAME", "--scope", "admin"] == problem["next"]
