"""Retries of writes with the same idempotency key."""

import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from node.cli.api_errors import PAUSE_S, TRIES_MAX, RetryLater, send_until_known
from node.cli.errors import ExitCode, Failure, NoTokenFailure
from node.cli.machine import systemd
from tests.node.cli.fake import Serve, problem, scene
from tests.support.cli.results import Qdns

SET = ("record", "set", "www.example.net", "A", "192.0.2.1")
PATH = "PUT /v1/zones/-/rrsets/www.example.net/A"
UNKNOWN = Failure("outcome unknown", ExitCode.UNKNOWN)
NO_LEADER = Failure("no leader", ExitCode.NO_QUORUM)
GONE = Failure("not found", ExitCode.NOT_FOUND)
NO_TOKEN = NoTokenFailure("a token is required", ExitCode.FORBIDDEN)
NOWHERE = Failure("no node answered", ExitCode.UNREACHABLE)


def send_with(urls: str, *script: Any) -> tuple[Any, str, list[float]]:
    """Return the result, the contacted nodes and the pauses."""
    steps = list(script)
    contacted = []
    pauses = []

    def send(url: str) -> str:
        contacted.append(url)
        step = steps.pop(0)
        if isinstance(step, Exception):
            raise step
        return str(step)

    try:
        result: Any = send_until_known(tuple(urls), send, pauses.append)
    except Failure as failure:
        result = failure
    return result, "".join(contacted), pauses


@pytest.mark.parametrize(
    ("urls", "script", "result", "contacted"),
    [
        ("abc", ["done"], "done", "a"),
        ("abc", [UNKNOWN, "done"], "done", "ab"),
        ("abc", [RetryLater("refused"), UNKNOWN, "done"], "done", "abc"),
        ("a", [UNKNOWN, "done"], "done", "aa"),
        ("a", [UNKNOWN, RetryLater("refused"), "done"], "done", "aaa"),
        ("ab", [UNKNOWN, NO_LEADER, "done"], "done", "aba"),
        ("ab", [UNKNOWN, GONE], GONE, "ab"),
        ("abc", [UNKNOWN, NO_TOKEN, NO_TOKEN, "done"], "done", "abca"),
        ("a", [NO_LEADER], NO_LEADER, "a"),
        ("abc", [NO_LEADER, "done"], "done", "ab"),
        ("abc", [NO_LEADER, RetryLater("refused"), NO_LEADER], NO_LEADER, "abc"),
        ("abc", [NO_LEADER, UNKNOWN, "done"], "done", "abc"),
        ("abc", [NO_LEADER, GONE], GONE, "ab"),
        ("abc", [GONE], GONE, "a"),
        ("ab", [UNKNOWN] * 3, UNKNOWN, "aba"),
        ("ab", [UNKNOWN, NO_LEADER, NO_LEADER], UNKNOWN, "aba"),
        ("ab", [UNKNOWN] + [RetryLater("refused")] * 4, UNKNOWN, "ababa"),
        ("ab", [RetryLater("refused")] * 2, NOWHERE, "ab"),
    ],
)
def test_order_of_nodes_and_outcome(urls: str, script: list[Any], result: Any, contacted: str) -> None:
    outcome, order, _ = send_with(urls, *script)
    assert str(outcome) == str(result)
    assert order == contacted


def test_pause_before_same_node() -> None:
    """There is no pause before another node."""
    assert send_with("ab", UNKNOWN, UNKNOWN, "done")[2] == [PAUSE_S]
    assert send_with("ab", UNKNOWN, "done")[2] == []


def test_retry_has_same_key(qdns: Qdns, serve: Serve) -> None:
    first = serve(scene("degraded") | {PATH: {"drop": True}})
    second = serve("degraded")
    for _ in range(2):
        assert qdns(*SET, "--api", f"{first.url},{second.url}").code == 0
    keys = [[each.headers["idempotency-key"] for each in node.writes] for node in (first, second)]
    assert keys[0] == keys[1]
    assert len(set(keys[0])) == 2


def test_retry_after_outcome_unknown(qdns: Qdns, serve: Serve) -> None:
    first = serve(
        scene("degraded") | {PATH: problem(503, "outcome_unknown", "outcome unknown: the leader went")}
    )
    second = serve("degraded")
    assert qdns(*SET, "--api", f"{first.url},{second.url}").code == 0
    assert len(first.writes) == 1
    assert len(second.writes) == 1


@pytest.mark.parametrize("answer", [{"drop": True}, problem(503, "no_quorum", "there is no leader")])
def test_dry_run_before_a_new_zone_goes_on_to_the_next_node(qdns: Qdns, serve: Serve, answer: Any) -> None:
    path = "PUT /v1/zones/example.com"
    first = serve({path: answer})
    second = serve(
        {
            f"{path}?dry_run=true": {"changed": True},
            path: {"index": 7, "serial": 1, "changed": True, "delegation": None},
        }
    )
    result = qdns("zone", "create", "example.com", "--api", f"{first.url},{second.url}")
    assert result.code == ExitCode.DONE, result.err
    assert second.writes[-1].target == "/v1/zones/example.com"


def test_refused_dry_run_is_reported_after_a_dropped_connection(qdns: Qdns, serve: Serve) -> None:
    path = "PUT /v1/zones/example.com"
    first = serve({path: {"drop": True}})
    second = serve({path: problem(403, "forbidden", "you may not create this zone")})
    result = qdns("zone", "create", "example.com", "--dry-run", "--api", f"{first.url},{second.url}")
    assert "you may not create this zone" in result.err
    assert len(first.writes) == 1
    assert len(second.writes) == 1


def test_number_of_tries_is_limited() -> None:
    contacted: list[str] = []

    def send(url: str) -> None:
        contacted.append(url)
        raise UNKNOWN

    pause: Callable[[float], None] = lambda _: None  # noqa: E731
    with pytest.raises(Failure):
        send_until_known(tuple("abcdefgh"), send, pause)
    assert len(contacted) == TRIES_MAX


def test_write_to_next_node_if_first_is_not_ready(qdns: Qdns, serve: Serve) -> None:
    first = serve(scene("degraded") | {PATH: problem(503, "not_ready", "this node has not caught up")})
    second = serve("degraded")
    assert qdns(*SET, "--api", f"{first.url},{second.url}").code == 0
    assert len(first.writes) == 1
    assert len(second.writes) == 1


@pytest.mark.parametrize(
    "refusal", [problem(401, "unauthorized", "a token is required"), problem(403, "forbidden", "no tokens")]
)
@pytest.mark.parametrize(
    ("words", "path", "code", "exit_code"),
    [
        (SET, PATH, "no_quorum", ExitCode.NO_QUORUM),
        (SET, PATH, "not_ready", ExitCode.UNREACHABLE),
        (("service", "list"), "GET /v1/status", "not_ready", ExitCode.UNREACHABLE),
    ],
)
def test_missing_token_for_other_nodes_does_not_hide_the_cause(
    qdns: Qdns, serve: Serve, refusal: Any, words: tuple[str, ...], path: str, code: str, exit_code: ExitCode
) -> None:
    own = serve(scene("degraded") | {path: problem(503, code, "there is no quorum")})
    other = serve(scene("degraded") | {path: refusal})
    result = qdns(*words, "--api", f"{own.url},{other.url}")
    assert result.code == exit_code
    assert "there is no quorum" in result.err
    assert "token" not in result.err
    assert qdns(*words, "--api", f"{other.url},{own.url}").code == ExitCode.FORBIDDEN


def test_write_to_the_socket_of_a_dead_node_was_not_sent(qdns: Qdns, tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(tmp_path / "s"))
    result = qdns(*SET, "--api", f"unix:{tmp_path}/s")
    assert result.code == ExitCode.UNREACHABLE
    assert "connection refused" in result.err


def test_service_list_warns_of_frozen_verdicts(qdns: Qdns, serve: Serve) -> None:
    answers = scene("degraded")
    status = answers["GET /v1/status"]
    node = serve(
        answers | {"GET /v1/status": status | {"body": status["body"] | {"frozen": "ns1 has no quorum"}}}
    )
    assert qdns("service", "list", "--api", node.url).err == "warning: ns1 has no quorum\n"


def write_joined_config(own_url: str, other_url: str) -> str:
    """Write the configuration of ns2, and return its path."""
    Path("joined.toml").write_text(
        f'[cluster]\nnode = "ns2"\n[[nodes]]\nname = "ns1"\napi = "{other_url}"\n'
        f'[[nodes]]\nname = "ns2"\napi = "{own_url}"\n'
    )
    return "joined.toml"


@pytest.mark.parametrize("has_systemd", [True, False])
@pytest.mark.parametrize("words", [("status",), SET, ("backup", "create", "backup.qdns")])
def test_stopped_own_node_is_named_instead_of_the_token(
    qdns: Qdns,
    serve: Serve,
    free_url: str,
    monkeypatch: pytest.MonkeyPatch,
    words: tuple[str, ...],
    has_systemd: bool,
) -> None:
    monkeypatch.setattr(systemd, "is_run_by_systemd", lambda _: has_systemd)
    refusal = problem(401, "unauthorized", "a token is required")
    other = serve(dict.fromkeys(("GET /v1/status", "GET /v1/backup", PATH), refusal))
    monkeypatch.delenv("QDNS_API", raising=False)

    result = qdns(*words, "-c", write_joined_config(free_url, other.url))

    assert result.err.startswith("error: this machine's node ns2 did not answer\n")
    assert result.code == ExitCode.UNREACHABLE
    assert ("systemctl status quorumdns" in result.err) == has_systemd


@pytest.mark.parametrize("token", ["", "secret"])
def test_command_goes_on_to_a_node_that_accepts_it(
    qdns: Qdns, serve: Serve, free_url: str, monkeypatch: pytest.MonkeyPatch, token: str
) -> None:
    other = serve("degraded")
    monkeypatch.delenv("QDNS_API", raising=False)
    monkeypatch.setenv("QDNS_TOKEN", token)
    assert qdns(*SET, "-c", write_joined_config(free_url, other.url)).code == 0
    assert len(other.writes) == 1
