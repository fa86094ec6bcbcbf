"""A long request waits for a node that is busy, but not for one that hangs."""

import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from node.api_types.plans import PlanCounts, TriedPlan
from node.cli.client import Client
from node.cli.errors import ExitCode
from tests.node.cli.fake import Serve, complete
from tests.support.cli.results import Qdns

NO_DIFFERENCES = {"body": complete(TriedPlan, counts=complete(PlanCounts))}
PLAN = ("plan", "-f", "dns.toml")


@pytest.fixture(autouse=True)
def _write_file(fixed_environment: None) -> None:
    Path("dns.toml").write_text('[[zones]]\nname = "example.org"\nnameservers = ["ns1.example.net"]\n')


@pytest.fixture(name="hung_url")
def fixture_hung_url() -> Iterator[str]:
    """A URL that accepts connections, and never answers."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"http://127.0.0.1:{listener.getsockname()[1]}"


@pytest.mark.parametrize(
    ("method", "path", "is_timeout_given"),
    [
        ("POST", "/v1/plan", False),
        ("POST", "/v1/apply", False),
        ("POST", "/v1/records/apply", False),
        ("GET", "/v1/audit/7/undo", False),
        ("GET", "/v1/search", False),
        ("DELETE", "/v1/zones/example.org", False),
        ("GET", "/v1/export", False),
        ("GET", "/v1/zones/example.org/check", True),
    ],
)
def test_long_request_outlasts_the_timeout(
    serve: Serve, monkeypatch: pytest.MonkeyPatch, method: str, path: str, is_timeout_given: bool
) -> None:
    node = serve({})
    has_timeout_passed = threading.Event()

    def answer(_method: str, target: str) -> dict[str, Any]:
        if target == "/ca.pem":
            has_timeout_passed.set()
        return {"body": {"has_waited": has_timeout_passed.wait(30)}}

    monkeypatch.setattr(node, "answer", answer)
    client = Client((node.url,), token=None, timeout_s=1.5, environ={}, is_timeout_given=is_timeout_given)
    assert client.request(method, path).value == {"has_waited": True}


@pytest.mark.parametrize("words", [PLAN, ("undo", "7"), ("zone", "show", "example.org")])
def test_given_timeout_limits_a_long_request(
    qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch, words: tuple[str, ...]
) -> None:
    node = serve({})
    is_released = threading.Event()

    def answer(_method: str, target: str) -> dict[str, Any]:
        if target == "/ca.pem":
            is_released.set()
        is_released.wait(30)
        return {"body": {}}

    monkeypatch.setattr(node, "answer", answer)
    result = qdns(*words, "--api", node.url, "--timeout", "200ms")
    has_waited_longer = is_released.is_set()
    is_released.set()
    assert not has_waited_longer
    assert "timed out" in result.err


def test_plan_goes_on_to_the_next_node_if_one_hangs(
    qdns: Qdns, serve: Serve, hung_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.cli.session.TIMEOUT_S", 1.5)
    working = serve({"POST /v1/plan": NO_DIFFERENCES})
    assert qdns(*PLAN, "--api", f"{hung_url},{working.url}").code == ExitCode.DONE


@pytest.mark.parametrize("words", [PLAN, ("zone", "list"), ("endpoint", "drain", "*/192.0.2.1")])
def test_silent_node_gets_the_advice_of_a_longer_timeout(
    qdns: Qdns, hung_url: str, words: tuple[str, ...]
) -> None:
    assert "with --timeout 60s" in qdns(*words, "--api", hung_url, "--timeout", "200ms").err


def test_stopped_node_gets_no_such_advice(qdns: Qdns, free_url: str) -> None:
    assert "--timeout" not in qdns(*PLAN, "--api", free_url).err
