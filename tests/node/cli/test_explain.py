"""``qdns explain`` and ``qdns event show``."""

from tests.node.cli.fake import Serve
from tests.support.cli.results import Qdns

EXPLANATION = {
    "index": 7,
    "node": "ns1",
    "name": "www.example.org",
    "type": "A",
    "kind": "nodata",
    "rcode": 0,
    "records": [],
    "lines": [
        {"depth": 0, "text": "www.example.org. A is answered with NOERROR, no records"},
        {"depth": 1, "text": "www.example.org. exists"},
        {"depth": 0, "text": "elsewhere: knot has it"},
    ],
    "endpoints": [
        {
            "address": "192.0.2.1",
            "published": False,
            "reason": "down",
            "lines": [{"depth": 0, "text": "192.0.2.1 is not published"}, {"depth": 2, "text": "▼ ns1"}],
        }
    ],
}


def test_explain(qdns: Qdns, serve: Serve) -> None:
    node = serve({"GET /v1/explain": EXPLANATION})
    brief = qdns("explain", "www.example.org").out
    assert "192.0.2.1 is not published\n" in brief
    assert "▼ ns1" not in brief
    result = qdns("explain", "www.example.org", "-v")
    assert result.out == (
        "www.example.org. A is answered with NOERROR, no records.\n"
        "  www.example.org. exists\n\n"
        "192.0.2.1 is not published\n"
        "    ▼ ns1\n\n"
        "elsewhere: knot has it\n"
        "as seen by ns1\n"
    )
    assert node.requests[0].target == "/v1/explain?name=www.example.org&type=A"
    assert qdns("explain", "www.example.org/192.0.2.9").code == 2
    assert "192.0.2.1 is not published" in qdns("explain", "www.example.org/192.0.2.1").out
    assert "type=AAAA" in (qdns("explain", "www.example.org", "aaaa"), node.requests[-1].target)[1]


def test_event_show_with_omitted_records(qdns: Qdns, serve: Serve) -> None:
    record = {"zone": "example.org", "serial_from": 1, "serial_to": 2, "removed": [], "added": ["x"], "more": 9}
    entry = {"index": 7, "node": "ns1", "at": "2026-11-22T14:08:02.000Z", "actor": "alice", "reason": "work"}
    rest = {"events": [], "records": [record], "notes": ["what was before index 7 is not held"]}
    serve({"GET /v1/events/7": entry | rest})
    out = qdns("event", "show", "7").out
    assert 'change 7   14:08:02   by alice   "work"   (ns1)\n' in out
    assert "  + x\n  and 9 more records\n\nnote: what was before index 7 is not held\n" in out
