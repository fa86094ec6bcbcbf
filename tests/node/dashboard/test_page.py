"""Home and the frame: problems, activity, messages, undo, policy, size and login."""

import gzip
import hashlib
import re
from dataclasses import replace

import httpx
import pytest

from node.api_types.times import format_time
from node.dashboard import home
from node.dashboard.layout import as_sentence, time_since
from node.dashboard.line_chart import line_chart
from node.dashboard.results import redirect_with_message
from node.health.service import Endpoint
from node.health.terms import PING_ADVICE
from node.metrics.counters import ProbeSummary
from node.monitoring.context import Token
from node.monitoring.problem_rows import problem_row
from node.state.model.command import PutEndpoint
from node.state.model.command_types import WithdrawnVote, WithdrawVotes
from tests.support.api.fake_cluster import CLOSED_PORT, NOW_MS, WWW, Api, FakeCluster
from tests.support.api.forms import fields, send
from tests.support.api.pages import text

SECRET = "qdns_reader_1234"


def test_home_shows_a_failure_once_with_its_cause(api: Api) -> None:
    api.cluster.vote("192.0.2.10", True)
    api.cluster.vote("2001:db8::12", False, "ns1", "ns2", evidence="HTTP 503")
    page = api.get("/")
    assert page.status_code == 200
    assert page.headers["content-type"] == "text/html; charset=utf-8"
    shown = text(page.text)
    for expected in (
        "2001:db8::12 is down. www.example.org points to 2 other endpoints. HTTP 503 from ns1, ns2",
        f"ns2 is connected; its status is unknown: connection refused 127.0.0.2:{CLOSED_PORT}",
        "Services 1 1 degraded",
        "www.example.org 1 of 3 up",
    ):
        assert expected in shown, expected
    assert 'href="/services/www.example.org">Open service' in page.text
    assert shown.partition("Recent activity")[2].count("2001:db8::12") == 1


@pytest.mark.parametrize(
    ("command", "subject", "expected"),
    [
        ("node show", "ns2", "For 6m Open nodes"),
        ("node list", "", "For 6m Open nodes"),
        ("service show", "www.example.org", "For 6m Open service"),
        ("service list", "", "For 6m Open services"),
        ("dnssec ds", "example.org", "For 6m Open DNSSEC"),
        ("schedule list", "", "For 6m Open schedule"),
        ("push show", "knot", "For 6m Open push targets"),
        ("explain", "alias.example.org", "For 6m Explain answer"),
        ("explain", "example.org", "qdns explain example.org · for 6m Open zone"),
        ("node replace", "ns2", "qdns node replace ns2 · for 6m Open nodes"),
        ("config show", "", "qdns config show · for 6m Open nodes"),
    ],
)
def test_banner_has_no_command_that_its_page_replaces(
    api: Api, monkeypatch: pytest.MonkeyPatch, command: str, subject: str, expected: str
) -> None:
    since_at = format_time(NOW_MS - 360_000)
    problem = problem_row("example", "warning", "it fails", f"qdns {command}", subject, since_at=since_at)
    monkeypatch.setattr(home, "merge_problems", lambda _status: [problem])
    assert f"It fails. {expected}" in text(api.get("/").text)


def test_checklist_ticks_what_is_done(api: Api) -> None:
    shown = text(api.get("/").text)
    assert "Add a health check (done)" in shown
    assert "Set up notifications Get alerts" in shown


def test_checklist_leaves_the_delegation_to_the_zones(api: Api) -> None:
    """Nodes do not look up the delegation, so they could never tick it off."""
    steps, _, rest = api.get("/").text.partition('<ol class="steps">')[2].partition("</ol>")
    assert steps.count("<li") == 3
    assert "delegation" not in steps
    assert "The steps are on each zone's Delegation tab" in text(rest)


@pytest.mark.parametrize(
    ("before", "after", "sentence"),
    [
        ([], ["1 a.test."], "local added an MX record at x.example.org"),
        (["1 a.test."], ["1 a.test.", "2 b.test.", "3 c.test."], "local added 2 MX records at x.example.org"),
        (["1 a.test."], ["2 a.test."], "local changed an MX record at x.example.org"),
        (["1 a.test.", "2 b.test."], ["1 a.test."], "local deleted an MX record at x.example.org"),
    ],
)
def test_change_of_records_in_a_sentence(api: Api, before: list[str], after: list[str], sentence: str) -> None:
    for rdatas in filter(None, (before, after)):
        api.put("/v1/zones/example.org/rrsets/x.example.org/MX", json={"rdatas": rdatas}).raise_for_status()
    assert f"What happened When {sentence} " in text(api.get("/").text)


def test_message_cannot_be_forged(api: Api) -> None:
    location = redirect_with_message("/zones?q=a", 1, "Zone created.").headers["location"]
    assert "Zone created." in api.get(location).text
    assert "Zone created." not in api.get(location.replace("done=1", "done=2")).text
    assert "Call 555" not in text(api.get("/zones?done=1&message=Call+555").text)


def test_undo_at_once_returns_to_the_page(api: Api) -> None:
    api.put("/v1/zones/new.test", json={"nameservers": ["ns.example.org"]}).raise_for_status()
    path = f"/undo/{api.cluster.state.index}"
    location = send(api, path, next="/zones/new.test?q=a").headers["location"]
    assert location.startswith("/zones?done=")  # the zone's own page is gone
    assert "Change undone." in api.get(location).text
    assert api.get("/v1/zones/new.test").status_code == 404
    elsewhere = send(api, f"/undo/{api.cluster.state.index}", next="//evil.test/")
    assert elsewhere.headers["location"].startswith("/audit?")


def test_undo_that_deletes_a_signed_zone_asks_first(api: Api) -> None:
    body = {"nameservers": ["ns1.example.net"], "sign": True}
    index = api.call("PUT", "/v1/zones/signed.test", json=body).json()["index"]
    sent = api.call("POST", f"/undo/{index}", data=fields(api.get("/new-zone"), next="/zones"))
    assert api.cluster.state.index == index
    assert "This cannot be undone. It deletes a signed zone" in text(api.get(sent.headers["location"]).text)


def test_undo_of_something_changed_since_asks_first(api: Api) -> None:
    record = "/v1/zones/example.org/rrsets/x.example.org/A"
    for address in ("192.0.2.1", "192.0.2.2"):
        api.put(record, json={"rdatas": [address]}).raise_for_status()
    path = f"/undo/{api.cluster.state.index - 1}"
    sent = api.call("POST", path, data=fields(api.get("/new-zone"), next="/zones"))
    assert sent.headers["location"] == path
    assert api.get(record).json()["rdatas"] == ["192.0.2.2"]


@pytest.mark.parametrize(
    ("message", "sentence"),
    [
        ("backup is not a node of this cluster", "backup is not a node of this cluster."),
        ("alice lacks the scope admin", "alice lacks the scope admin."),
        ("ops rejected the test notification: timeout", "ops rejected the test notification: timeout."),
        ("example.org is not signed", "example.org is not signed."),
        ("gRPC checks need a port", "gRPC checks need a port."),
        ("the backup is too old", "The backup is too old."),
        ("there is no token backup", "There is no token backup."),
        ("ops timed out", "ops timed out."),
        ("signing is paused", "Signing is paused."),
        ("signed; add the DS", "Signed; add the DS."),
        ("try again", "Try again."),
    ],
)
def test_sentence_keeps_the_case_of_a_name(message: str, sentence: str) -> None:
    assert as_sentence(message, {"backup", "alice", "ops"}) == sentence


def test_line_chart_starts_with_the_data_and_leaves_gaps() -> None:
    chart = line_chart({"ns1": [None, None, 0, 230, None, 115]}, 1200, 3_600_000, "ms")
    assert chart is not None
    assert [label for _, label in chart.value_ticks] == ["0", "150", "300"]
    assert (50, "00:30") in chart.time_ticks
    assert chart.lines[0].path == "M0.0 100.0L333.3 23.3h0M1000.0 61.7h0"
    assert chart.lines[0].summary == "now 115 ms, between 0 and 230"
    assert line_chart({"ns1": [None]}, 60, 0) is None


def test_escapes(api: Api) -> None:
    """Whatever stands in names, evidence or reasons, it is text and never markup."""
    evil = '<script>alert("x")</script>'
    api.cluster.vote("192.0.2.10", False, "ns1", evidence=evil)
    api.cluster.do(PutEndpoint(WWW, Endpoint("192.0.2.99", name=evil)), actor=evil, reason=evil)
    page = api.get("/").text
    assert evil not in page
    assert "&lt;script&gt;" in page


@pytest.mark.parametrize("has_quorum", [False, True])
def test_pages_say_when_they_may_be_old(api: Api, has_quorum: bool) -> None:
    sentence = "ns1 has no contact with a leader. What you see may be out of date"
    assert sentence not in text(api.get("/").text)
    api.cluster.replica = replace(api.cluster.replica, leader=None, has_quorum=has_quorum)
    for path in ("/", "/zones"):
        assert sentence in text(api.get(path).text)


def test_pages_and_api_say_that_verdicts_are_frozen(api: Api) -> None:
    frozen = "ns1 has no quorum: its verdicts have been frozen since noon"
    api.cluster.vote("192.0.2.10", True)
    service = "/services/www.example.org"
    assert "frozen" not in text(api.get(service).text)
    api.context.dns.freshness.frozen_reason = lambda: frozen
    for path in ("/", "/services", service, "/zones/example.org"):
        page = text(api.get(path).text)
        assert frozen in page
        assert "1 of 3 up (frozen)" in page
    for path in (service, "/query?name=www.example.org"):
        assert "Up (frozen)" in text(api.get(path).text)
    assert api.get("/v1/status").json()["frozen"] == frozen
    for path in (
        "/services",
        service,
        f"{service}/endpoints",
        "/explain?name=www.example.org",
        "/search?q=www",
    ):
        assert api.get(f"/v1{path}").headers["Qdns-Warning"] == f'["{frozen}"]'


def test_policy_and_size(api: Api) -> None:
    """Nothing is loaded from elsewhere, nothing is inline, and a first visit costs at most 40 kB without the font."""
    page = api.get("/")
    policy = page.headers["content-security-policy"]
    assert policy.startswith("default-src 'none'")
    assert "unsafe" not in policy
    assert not re.search(r"\sstyle=|<style|\son[a-z]+=|javascript:|https?://(?!127)", page.text)
    files = set(re.findall(r'(?:href|src)="(/static/[^"]+)"', page.text))
    weight = len(gzip.compress(page.content))
    for path in files:
        found = api.get(path)
        assert found.status_code == 200
        assert found.headers["cache-control"] == "max-age=31536000, immutable"
        weight += len(gzip.compress(found.content))
    assert weight < 40_000
    for name in re.findall(r'url\("(.*?)"\)', api.get("/static/style.css").text):
        assert "immutable" in api.get(f"/static/{name}").headers["cache-control"]
    assert api.get("/static/..%2Fserver.py").status_code == 404


def test_login(cluster: FakeCluster) -> None:
    """Where a token is asked for, a form takes it; the cookie lets read the page and change nothing."""
    token = Token("reader", hashlib.sha256(SECRET.encode()).hexdigest(), ("admin",))
    api = Api(cluster, tokens=(token,), trusted_loopback=False)
    asked = api.get("/")
    assert asked.status_code == 401
    assert '<form method="post" action="/login"' in asked.text
    assert api.call("GET", "/login").headers["Location"] == "/"
    wrong = api.call("POST", "/login", data={"token": "guess"})
    assert wrong.status_code == 401
    assert "expired token" in wrong.text
    right = api.call("POST", "/login", data={"token": SECRET})
    assert right.status_code == 303
    assert right.headers["location"] == "/"
    cookie = right.headers["set-cookie"]
    assert cookie.endswith("HttpOnly; SameSite=Strict")
    headers = {"Cookie": cookie.partition(";")[0]}
    assert api.get("/", headers=headers).status_code == 200
    path = "/v1/zones/example.org/rrsets/a.example.org/A"
    assert api.put(path, json={"rdatas": ["192.0.2.1"]}, headers=headers).status_code == 401
    assert "Max-Age=0" in api.call("POST", "/logout").headers["set-cookie"]
    assert api.call("POST", "/login", data={"token": SECRET}, headers={"Origin": "http://x"}).status_code == 403


def test_wrong_tokens_in_form(cluster: FakeCluster) -> None:
    """Wrong tokens in the form are counted like those in headers, and a right one is let in."""
    token = Token("ci", hashlib.sha256(SECRET.encode()).hexdigest(), ("read",))
    api = Api(cluster, trusted_loopback=False, tokens=(token,))

    async def guess(client: httpx.AsyncClient) -> list[int]:
        tokens = [*(f"{n}" for n in range(11)), SECRET]
        return [(await client.post("/login", data={"token": each})).status_code for each in tokens]

    assert api.run(guess) == [401] * 10 + [429, 303]


def test_ago() -> None:
    """Ages are told in their leading units."""
    moment = "2023-11-14T22:13:20.000Z"
    assert [
        time_since(NOW_MS + after * 1000, at)
        for after, at in (
            (-5, moment),
            (59, moment),
            (60, moment),
            (3660, moment),
            (183_700, moment),
            (5, None),
        )
    ] == ["0s", "59s", "1m", "1h 1m", "2d 3h", ""]


def test_home_does_not_count_a_fallback_as_an_endpoint(api: Api) -> None:
    path = "/v1/services/www.example.org"
    definition = api.get(path).json()["definition"]
    api.put(
        path, json=definition | {"separate_families": True, "fallback": ["2001:db8::99"]}
    ).raise_for_status()
    api.cluster.vote("192.0.2.10", True)
    api.cluster.vote("2001:db8::12", False)
    assert "2001:db8::99" in api.cluster.state.services[WWW].published
    assert "points to 2 other endpoints" in text(api.get("/").text)


def test_home_gives_the_ping_advice_once(cluster: FakeCluster) -> None:
    reason = f"this node may not ping: {PING_ADVICE}"
    cluster.vote("192.0.2.10", True)
    for node in ("ns1", "ns2"):
        cluster.do(WithdrawVotes(node, (WithdrawnVote(WWW, "192.0.2.10", reason),)))
    api = Api(cluster, prober__summary=lambda: ProbeSummary(stale=1, why_stale=reason))

    shown = text(api.get("/").text)
    assert shown.count("may not ping") >= 2
    assert shown.count("ping_group_range") == 1
    assert "`" not in shown
