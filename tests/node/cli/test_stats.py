"""``qdns stats``, ``record list --unused``, and the remark before a deletion."""

from typing import Any

import pytest

from node.cli import last_queried
from node.responses.records import RRsetRow
from node.responses.stats import LastQueried, Statistics
from tests.node.cli.conftest import Qdns, Serve
from tests.node.cli.fake import complete
from tests.support.sleeps import replace_sleep

MISSING = [{"node": "ns2", "reason": "no answer within 1 second"}]


def test_missing_node_is_named(qdns: Qdns, serve: Serve) -> None:
    items = [{"key": "\x1b[2Jwww.example.org", "queries": 1500}]
    reply = {"since": "2026-01-01T10:00:00.000Z", "queries": 2000, "items": items, "is_estimate": True}
    serve({"GET /v1/stats": {"body": complete(Statistics, **reply, missing=MISSING)}})
    result = qdns("stats", "--since", "7d", "--rcode", "nxdomain")
    assert (10, False, True) == (result.code, "\x1b" in result.out, "75.0%" in result.out)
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
    assert "10:00:00  ns1  192.0.2.0/24  udp  www.example.org  A  NOERROR  1 of 50\n" == result.out
    assert 2 == qdns("stats", "--by", "zone", "follow").code


def test_only_certainly_unused_names_are_listed(qdns: Qdns, serve: Serve) -> None:
    rows: list[dict[str, Any]] = [
        {"name": "idle.example.org", "days_ago": 40, "unused_s": 39 * 86_400, "reason": ""},
        {"name": "busy.example.org", "days_ago": 0, "unused_s": 0, "reason": ""},
        {"name": "odd.example.org", "days_ago": None, "unused_s": 0, "reason": "a DNAME record affects it"},
    ]
    rows = [complete(LastQueried, **row) for row in rows]
    rrsets = [complete(RRsetRow, name=f"{row['name']}.", type="A", rdatas=["192.0.2.1"]) for row in rows]
    replies = {
        "GET /v1/zones/example.org/rrsets": {"body": {"items": rrsets, "next": None}},
        "GET /v1/class-rrsets": {"body": {"items": [], "next": None}},
        "GET /v1/stats/last-queried": {"body": {"items": rows}},
    }
    serve(replies)
    result = qdns("record", "list", "example.org", "--unused", "30d", "-o", "name")
    assert (10, "idle.example.org. A\n") == (result.code, result.out)
    assert "cannot tell whether 1 name had queries: a DNAME record affects it" in result.err
    rows[0]["unused_s"] = rows[0]["days_ago"] = 0
    serve(replies)
    assert "no records are known to be unused\n" == qdns("record", "list", "example.org", "--unused", "30d").out


def test_last_query_is_shown_before_a_deletion(
    qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(last_queried, "_is_watched", lambda: True)
    sentence = "www.example.org was queried today."
    serve({"GET /v1/stats/last-queried": {"body": {"items": [complete(LastQueried, sentence=sentence)]}}})
    result = qdns("record", "remove", "www.example.org", "A")
    assert sentence in result.out + result.err
