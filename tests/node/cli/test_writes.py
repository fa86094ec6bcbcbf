"""Requests of writing commands."""

from typing import Any

import pytest

from node.api_types.records import RRsetRow
from node.cli.commands.record import COLUMNS, ListedRecord, note
from node.cli.decoding import decode
from tests.node.cli.fake import Serve, complete, scene
from tests.support.cli.results import Qdns

RECORD = "/v1/zones/-/rrsets/www.example.net/A"
TXT = "/v1/zones/-/rrsets/example.net/TXT"

SENT: list[tuple[tuple[str, ...], str, str, Any]] = [
    (
        ("record", "set", "www.example.net", "a", "192.0.2.7"),
        "PUT",
        RECORD,
        {"rdatas": ["192.0.2.7"], "ttl": 300, "disabled": False},
    ),
    (
        ("record", "set", "www.example.net", "A", "192.0.2.7", "--ttl", "5m", "--comment", "", "--disabled"),
        "PATCH",
        RECORD,
        {"add": ["192.0.2.7"], "ttl": 300, "comment": "", "disabled": True},
    ),
    (
        ("record", "set", "new.example.net", "A", "192.0.2.7"),
        "PUT",
        "/v1/zones/-/rrsets/new.example.net/A",
        {"rdatas": ["192.0.2.7"], "disabled": False},
    ),
    (("record", "add", "www.example.net", "A", "192.0.2.7"), "PATCH", RECORD, {"add": ["192.0.2.7"]}),
    (
        ("record", "set", "new.example.net", "A", "192.0.2.7", "--lease", "90s"),
        "PUT",
        "/v1/zones/-/rrsets/new.example.net/A",
        {"rdatas": ["192.0.2.7"], "disabled": False, "lease_s": 90},
    ),
    (
        ("record", "add", "www.example.net", "A", "192.0.2.7", "--lease", "1m"),
        "PATCH",
        RECORD,
        {"add": ["192.0.2.7"], "lease_s": 60},
    ),
    (("record", "remove", "www.example.net", "A", "192.0.2.7"), "PATCH", RECORD, {"remove": ["192.0.2.7"]}),
    (("record", "remove", "www.example.net", "A"), "DELETE", RECORD, None),
    (
        ("record", "add", "example.net", "MX", "10", "mail"),
        "PATCH",
        "/v1/zones/-/rrsets/example.net/MX",
        {"add": ["10 mail"]},
    ),
    (
        ("record", "add", "example.net", "TXT", "v=spf1 mx -all", '"kept" "as is"'),
        "PATCH",
        TXT,
        {"add": ["v=spf1 mx -all", '"kept" "as is"']},
    ),
    (
        ("endpoint", "add", "www.example.com/192.0.2.12"),
        "PUT",
        "/v1/services/www.example.com/endpoints/192.0.2.12",
        None,
    ),
    (
        ("endpoint", "add", "www.example.com/2001:db8::1", "--priority", "2", "--name", "fra"),
        "PUT",
        "/v1/services/www.example.com/endpoints/2001%3Adb8%3A%3A1",
        {"priority": 2, "name": "fra"},
    ),
    (
        (
            *("service", "create", "new.example.com", "192.0.2.1", "--check", "tcp://{}:5432", "--ttl", "1m"),
            *("--interval", "500ms", "--probe-timeout", "0.2s", "--rise", "1", "--fall", "2"),
            *("--fail-open", "0%", "--mode", "active-standby", "--zone", "example.com"),
        ),
        "PUT",
        "/v1/services/new.example.com",
        {
            "healthcheck": "tcp://{}:5432",
            "endpoints": ["192.0.2.1"],
            "zone": "example.com",
            "ttl": 60,
            "interval": "500ms",
            "timeout": "0.2s",
            "rise": 1,
            "fall": 2,
            "fail_open": "0%",
            "mode": "active-standby",
        },
    ),
    (
        (
            *(
                "service",
                "create",
                "new.example.com",
                "192.0.2.1",
                "--check",
                "http://{}/up",
                "--method",
                "POST",
            ),
            *("--header", "Accept: text/plain", "--no-follow-redirects", "--credentials", "shop"),
        ),
        "PUT",
        "/v1/services/new.example.com",
        {
            "healthcheck": {
                "url": "http://{}:80/up",
                "method": "POST",
                "follow_redirects": False,
                "credentials": "shop",
                "headers": {"Accept": "text/plain"},
            },
            "endpoints": ["192.0.2.1"],
        },
    ),
    (
        ("service", "create", "www.example.net", "--check", "icmp://{}", "--replace"),
        "PUT",
        "/v1/services/www.example.net?replace_records=true",
        {"healthcheck": "icmp://{}", "endpoints": []},
    ),
    (
        ("service", "create", "old.example.com", "--check", "icmp://{}", "--replace"),
        "PUT",
        "/v1/services/old.example.com?replace_records=true",
        {"healthcheck": "icmp://{}", "endpoints": []},
    ),
    (
        ("service", "delete", "old.example.com", "--keep-records", "--yes"),
        "DELETE",
        "/v1/services/old.example.com?keep_records=true",
        None,
    ),
    (
        ("service", "create", "new.example.com", "192.0.2.1", "--check", "icmp://{}", "--min-voters", "2"),
        "PUT",
        "/v1/services/new.example.com",
        {
            "healthcheck": "icmp://{}",
            "endpoints": ["192.0.2.1"],
            "min_voters": 2,
        },
    ),
    (
        (
            *("service", "create", "new.example.com", "192.0.2.1", "--check", "icmp://{}"),
            *("--rule", "40%", "--min-voters", "0"),
        ),
        "PUT",
        "/v1/services/new.example.com",
        {
            "healthcheck": "icmp://{}",
            "endpoints": ["192.0.2.1"],
            "rule": "40%",
            "min_voters": 0,
        },
    ),
    (
        (
            *("service", "create", "new.example.com", "192.0.2.1", "--check", "icmp://{}"),
            *("--flap-limit", "6/10m/5m", "--failback", "90s"),
        ),
        "PUT",
        "/v1/services/new.example.com",
        {
            "healthcheck": "icmp://{}",
            "endpoints": ["192.0.2.1"],
            "flap_limit": {"changes": 6, "per": "10m", "hold": "5m"},
            "failback": "90s",
        },
    ),
    (
        ("service", "create", "new.example.com", "192.0.2.1", "--check", "icmp://{}", "--rule", "any"),
        "PUT",
        "/v1/services/new.example.com",
        {"healthcheck": "icmp://{}", "endpoints": ["192.0.2.1"], "rule": "any"},
    ),
    (
        (
            "zone",
            "create",
            "example.org",
            "--ns",
            "a.example.org",
            "--ns",
            "b.example.org",
            "--contact",
            "me@x.y",
        ),
        "PUT",
        "/v1/zones/example.org",
        {"nameservers": ["a.example.org", "b.example.org"], "contact": "me@x.y"},
    ),
]


@pytest.mark.parametrize(("words", "method", "path", "body"), SENT, ids=lambda case: str(case)[:50])
def test_requests(words: tuple[str, ...], method: str, path: str, body: Any, qdns: Qdns, serve: Serve) -> None:
    ok = {"index": 1, "delegation": None, "serial": 1, "changed": True, "longer_ttl_s": 0}
    node = serve(scene("degraded") | {f"{method} {path}": ok})
    assert qdns(*words).code == 0
    (sent,) = (each for each in node.writes if not each.target.endswith(("/test", "?dry_run=true")))
    assert sent.method == method
    assert sent.target == path
    assert sent.body == body


@pytest.mark.parametrize(
    ("values", "is_told"), [(("hello", "world"), True), (("hello world",), False), (("v=1", "w=2"), False)]
)
def test_unquoted_text(values: tuple[str, ...], is_told: bool, qdns: Qdns, serve: Serve) -> None:
    """The shell makes two records of two words."""
    serve(scene("degraded") | {f"PATCH {TXT}": {"index": 1, "serial": 1, "changed": True}})
    done = qdns("record", "add", "example.net", "TXT", *values)
    assert ("for a single one use quotes: 'hello world'" in done.out) == is_told


def test_changed_endpoint_keeps_its_other_settings(qdns: Qdns, serve: Serve) -> None:
    answers = scene("degraded")
    path = "/v1/services/api.example.com"
    standby = answers[f"GET {path}"]["endpoints"][-1]
    ok = {"index": 1, "serial": 1, "changed": True}
    node = serve(answers | {f"PUT {path}/endpoints/{standby['address']}": ok})
    assert qdns("endpoint", "set", f"api.example.com/{standby['address']}", "--tag", "rack7").code == 0
    body = node.writes[0].body
    assert body["priority"] == 2
    assert standby["name"] == body["name"]
    assert body["tags"] == ["rack7"]


def test_reason_header(qdns: Qdns, serve: Serve) -> None:
    """It cannot add another header."""
    node = serve("degraded")
    assert qdns("record", "remove", "www.example.net", "A", "--reason", "größer\r\nX-Evil: 1").code == 0
    sent = node.writes[0].headers
    assert sent["qdns-reason"].encode("latin-1").decode() == "größer X-Evil: 1"
    assert "x-evil" not in sent


def test_create_needs_replace_for_existing_service(qdns: Qdns, serve: Serve) -> None:
    node = serve("degraded")
    words = ("service", "create", "new.example.com", "192.0.2.1", "--check", "http://{}:80/")
    qdns(*words)
    qdns(*words, "--replace")
    assert [each.headers.get("if-none-match") for each in node.writes if each.method == "PUT"] == ["*", None]


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("--rule", "most", "--min-voters", "2"), '"most" is not a rule'),
        (("--rule", "101%", "--min-voters", "2"), "needs a number from 1 to 100"),
        (("--min-voters", "100"), "--min-voters"),
    ],
)
def test_invalid_rule(words: tuple[str, ...], message: str, qdns: Qdns, serve: Serve) -> None:
    node = serve("degraded")
    result = qdns("service", "create", "new.example.com", "192.0.2.1", "--check", "icmp://{}", *words)
    assert result.code == 2
    assert len(node.requests) == 0
    assert message in result.err


def test_delete_confirmation(qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch) -> None:
    node = serve("degraded")
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    typed = iter(["www.example.org", "WWW.example.com."])
    monkeypatch.setattr("click.prompt", lambda *_, **__: next(typed))
    assert qdns("service", "delete", "www.example.com").code == 2
    assert len(node.writes) == 0
    assert qdns("service", "delete", "www.example.com").code == 0
    assert len(node.writes) == 1


def test_pagination(qdns: Qdns, serve: Serve) -> None:
    row = scene("degraded")["GET /v1/zones"]["items"][0]
    node = serve(
        {
            "GET /v1/zones?limit=1000": {"items": [row | {"zone": "a.test"}], "next": "a.test"},
            "GET /v1/zones?limit=1000&after=a.test": {"items": [row | {"zone": "b.test"}], "next": None},
        }
    )
    assert qdns("zones", "-o", "name").out == "a.test\nb.test\n"
    assert len(node.requests) == 2


def test_note_with_lease() -> None:
    row = decode(RRsetRow, complete(RRsetRow, lease_s=90, lease_left_s=41.7, comment="rack 4"))
    assert note(row, "192.0.2.1") == "lease 90 seconds, 41 seconds left; rack 4"
    leases = [{"rdata": "192.0.2.2", "lease_s": 30, "lease_left_s": 12.0}]
    row = decode(RRsetRow, complete(RRsetRow, record_leases=leases))
    notes = next(column for column in COLUMNS if column.title == "NOTE")
    assert [notes.cell(ListedRecord(row, f"192.0.2.{last}")) for last in (1, 2)] == [
        "",
        "lease 30 seconds, 12 seconds left",
    ]


@pytest.mark.parametrize("words", [("add", "ns4", "--raft", "192.0.2.4:7300"), ("replace", "ns3")])
def test_invalid_api_url(words: tuple[str, ...], qdns: Qdns, serve: Serve) -> None:
    node = serve("degraded")
    for url in ("192.0.2.4:7380", "https://192.0.2.4", "https://192.0.2.4:7380/v1"):
        result = qdns("node", *words, "--url", url)
        assert result.code == 2
        assert len(node.requests) == 0
        assert f"--url: '{url}' is not an API address; write" in result.err


@pytest.mark.parametrize(("text", "is_warned"), [("site-verification=abc", True), ("v=spf1 -all", False)])
def test_set_that_removes_the_spf_record(text: str, is_warned: bool, qdns: Qdns, serve: Serve) -> None:
    answers = scene("degraded")
    present = answers[f"GET {RECORD}"] | {"type": "TXT", "rdatas": ['"v=spf1 mx -all"']}
    serve(answers | {f"GET {TXT}": present, f"PUT {TXT}": {"index": 1, "serial": 1, "changed": True}})
    done = qdns("record", "set", "example.net", "TXT", text)
    assert done.code == 0
    assert ("removes the SPF record" in done.err) == is_warned
