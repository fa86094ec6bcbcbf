"""``qdns stats``."""

import pytest

from node.api_types.stats import Statistics
from tests.node.cli.fake import Serve, complete
from tests.support.cli.results import Qdns
from tests.support.sleeps import replace_sleep

MISSING = [{"node": "ns2", "reason": "no answer within 1 second"}]


def test_missing_node_is_named(qdns: Qdns, serve: Serve) -> None:
    items = [{"key": "\x1b[2Jwww.example.org", "queries": 1500}]
    reply = {"since": "2026-01-01T10:00:00.000Z", "queries": 2000, "items": items, "is_estimate": True}
    serve({"GET /v1/stats": {"body": complete(Statistics, **reply, missing=MISSING)}})
    result = qdns("stats", "--since", "7d", "--rcode", "nxdomain")
    assert result.code == 10
    assert "\x1b" not in result.out
    assert "75.0%" in result.out
    assert "queries to ns2 are missing" in result.err


def test_follow_prints_queries(qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(_seconds: float) -> None:
        raise KeyboardInterrupt

    row = {
        "time": "2026-01-01T10:00:00.000Z",
        "node": "ns1",
        "client": "192.0.2.0/24",
        "protocol": "udp",
        "weight": 50,
    }
    row |= {"name": "www.example.org", "type": "A", "rcode": "NOERROR", "class_name": ""}
    serve(
        {"GET /v1/stats/recent": {"body": {"items": [row], "next": "ns1:1", "has_gap": False, "missing": []}}}
    )
    replace_sleep(monkeypatch, interrupt)
    result = qdns("stats", "follow", "--name", "www.*")
    assert result.out == "10:00:00  ns1  192.0.2.0/24  udp  www.example.org  A  NOERROR  1 of 50\n"
    assert qdns("stats", "--by", "zone", "follow").code == 2
