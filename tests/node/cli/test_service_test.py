"""``qdns service test``."""

from typing import Any

import pytest

from node.api_types.probes import ProbeOutcome, ServiceTestRow
from node.cli import first_results
from node.cli.decoding import decode
from tests.node.cli.fake import Serve, complete
from tests.support.cli.results import Qdns, RunCommands

UP = complete(ProbeOutcome, address="192.0.2.1", result="up", latency_ms=7, evidence="HTTP 200")
DOWN = complete(ProbeOutcome, address="192.0.2.1", result="down", latency_ms=0, evidence="HTTP 503")


@pytest.mark.parametrize(
    ("code", "expected", "second"),
    [
        (0, "192.0.2.1 ns2 ● up 7 ms HTTP 200", {"probes": [UP], "error": ""}),
        (10, "192.0.2.1 ns2 ✕ down - HTTP 503", {"probes": [DOWN], "error": ""}),
        (10, "warning: ns2 did not run the test: timed out", {"probes": [], "error": "timed out"}),
    ],
)
def test_results(code: int, expected: str, second: dict[str, Any], qdns: Qdns, serve: Serve) -> None:
    nodes = [{"name": "ns1", "probes": [UP], "error": ""}, {"name": "ns2", **second}]
    serve({"POST /v1/services/www.example.org/test": {"service": "www.example.org", "nodes": nodes}})
    result = qdns("service", "test", "www.example.org")
    assert result.code == code
    assert expected in " ".join((result.out + result.err).split())


@pytest.mark.parametrize("option", ["", "--json"])
@pytest.mark.parametrize(("probes", "code"), [([DOWN, DOWN], 10), ([DOWN, UP], 0)])
def test_changed_check_that_fails_everywhere(
    run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch, probes: list[Any], code: int, option: str
) -> None:
    test = {"service": "www.example.org", "nodes": [{"name": "ns1", "probes": probes, "error": ""}]}
    monkeypatch.setattr(first_results, "request_test", lambda *_: decode(ServiceTestRow, test))
    (result,) = run_commands(f"service set www.example.org --check tcp://{{}}:81 {option}")
    assert result.code == code
    assert ("fails on all endpoints" in result.err) == bool(code)
