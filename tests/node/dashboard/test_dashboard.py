"""Every page of the dashboard without a browser: what it says, what it offers to whom, and what its forms do."""

import gzip
import hashlib
import html
import re
from typing import Any

import pytest

from node.monitoring.context import Token
from node.push.comparison import Comparison
from node.push.delivery import PushReplacement
from node.push.errors import PushError
from node.state.model.command import PutZone
from node.state.model.command_types import EndpointKey, ReportNode, SetOverrides
from node.zone.name import from_text
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import A, make_rrset
from raft.proposal import NotCommitted
from tests.support.api.fake_cluster import SETTINGS, WWW, ZONE, Api, FakeCluster
from tests.support.api.forms import SERVICE, fields, send
from tests.support.api.pages import text

PAGES = (
    "/",
    "/services",
    "/schedule",
    SERVICE,
    f"{SERVICE}?range=24h",
    "/zones",
    "/zones/example.org",
    "/activity",
    "/activity/events",
    "/audit",
    "/activity?at=1",
    "/settings/push",
    "/settings/notifications",
    "/settings/tsig",
    "/settings/classes",
    "/nodes",
    "/settings/tokens",
    "/new-node",
    "/zones/example.org/delegation",
    "/new-zone",
    "/zones/example.org/settings",
    "/zones/example.org/history",
    "/zones/example.org/dnssec",
    "/new-service",
    f"{SERVICE}/settings",
    f"{SERVICE}/history",
    f"{SERVICE}/endpoints/192.0.2.10",
    "/records",
    "/api-reference",
    "/search",
    "/search?q=www",
    "/query",
    "/query?name=www.example.org",
    "/query?name=www.example.org&at=1",
)


@pytest.mark.parametrize("path", PAGES)
def test_pages_are_complete_and_small(api: Api, path: str) -> None:
    """Each has one heading, a command that tells the same, nothing inline, and a first load below 40 kB."""
    page = api.get(path)
    assert page.status_code == 200
    assert page.text.count("<h1") == 1
    assert "<code>qdns " in page.text
    assert page.headers["content-security-policy"].startswith("default-src 'none'; script-src 'self'")
    assert not re.search(
        r"\sstyle=|<style|\son[a-z]+=|javascript:|https?://(?!127|www\.w3|dns\.example\.net\b|\{|…)", page.text
    )
    files = set(re.findall(r'(?:href|src)="(/static/[^"]+)"', page.text))
    weight = sum(len(gzip.compress(each.content)) for each in [page, *map(api.get, sorted(files))])
    assert weight < 40_000
    labels = set(re.findall(r'<label[^>]* for="([^"]+)"', page.text))
    assert labels <= set(re.findall(r' id="([^"]+)"', page.text))
    ids = re.findall(r' id="([^"]+)"', page.text)
    assert len(set(ids)) == len(ids)


def test_override_forms(api: Api) -> None:
    """Drain, force, fail over and back: with reason and end, and what was committed is told on the page."""
    api.cluster.vote("192.0.2.10", True)
    sent = send(api, SERVICE, action="drain", endpoint="192.0.2.10", reason="CHG-1", **{"for": "1h"})
    assert sent.status_code == 303
    page = api.get(sent.headers["location"])
    assert "Undo" in text(page.text)
    override = api.get("/v1/services/www.example.org").json()["endpoints"][0]["override"]
    assert override["kind"] == "drain"
    assert override["reason"] == "CHG-1"
    assert override["author"] == "local"
    assert override["until_at"] == "2023-11-14T23:13:20.000Z"
    assert "Undrain" in page.text
    for action, kind in (("undrain", None), ("force-up", "up"), ("unforce", None), ("force-down", "down")):
        assert send(api, SERVICE, action=action, endpoint="192.0.2.10", reason="r").status_code == 303
        override = api.get("/v1/services/www.example.org").json()["endpoints"][0]["override"]
        assert (override and override["kind"]) == kind
    api.cluster.vote("192.0.2.10", True)  # the undrain has made it new
    assert send(api, SERVICE, action="failover", endpoint="192.0.2.10", reason="r").status_code == 303
    overrides = [each["override"] for each in api.get("/v1/services/www.example.org").json()["endpoints"]]
    assert [each and each["kind"] for each in overrides] == [None, "down", "down"]
    assert send(api, SERVICE, action="failback", reason="r").status_code == 303
    assert send(api, SERVICE, action="maintenance", reason="r", **{"for": "15m"}).status_code == 303
    assert "In maintenance until" in text(api.get(SERVICE).text)
    assert send(api, SERVICE, action="maintained", reason="r").status_code == 303


def test_form_errors(api: Api) -> None:
    """An unknown action, or a service left without records: a page says so and nothing changes."""
    index = api.cluster.state.index
    for more, sentence in (
        ({"action": "explode", "reason": "r"}, "must be one of"),
        ({"action": "drain", "endpoint": "192.0.2.99", "reason": "r"}, "has no endpoint 192.0.2.99"),
        ({"action": "drain", "endpoint": "192.0.2.10", "reason": "r", "for": "soon"}, "enter a duration"),
        ({"action": "drain", "endpoint": "192.0.2.10", "reason": "r", "for": "0s"}, "greater than 0"),
    ):
        refused = send(api, SERVICE, **more)
        assert refused.status_code >= 400
        assert sentence in text(refused.text).replace("&#39;", "'")
    assert api.cluster.state.index == index
    for address in ("192.0.2.10", "2001:db8::12"):
        send(api, SERVICE, action="drain", endpoint=address, reason="r")
    last = send(api, SERVICE, action="drain", endpoint="192.0.2.11", reason="r")
    assert last.status_code == 409
    more = {"action": "drain", "endpoint": "192.0.2.11", "reason": "r", "allow_empty": "on"}
    assert send(api, SERVICE, **more).status_code == 303


def test_csrf_token(api: Api) -> None:
    """Without the token of our own page, or from a foreign page, a form changes nothing."""
    good = fields(api.get(SERVICE), action="drain", endpoint="192.0.2.10", reason="r")
    index = api.cluster.state.index
    for data, headers in (
        (good | {"form_token": "0" * 64}, {}),
        ({key: value for key, value in good.items() if key != "form_token"}, {}),
        (good, {"Origin": "http://evil.example"}),
        (good, {"Sec-Fetch-Site": "cross-site"}),
    ):
        assert api.call("POST", SERVICE, data=data, headers=headers).status_code == 403
    assert api.cluster.state.index == index


@pytest.mark.parametrize(
    ("scope", "offered", "status"),
    [("read", False, 403), ("endpoints:operate", True, 303), ("admin", True, 303)],
)
def test_forms_need_scopes(cluster: FakeCluster, scope: str, offered: bool, status: int) -> None:
    """Log in, and the pages offer what the token may do; what it may not do is refused, too."""
    secret = f"qdns_{scope}"
    token = Token(scope, hashlib.sha256(secret.encode()).hexdigest(), (scope,))
    api = Api(cluster, tokens=(token, Token("x", "0" * 64, ("admin",))), trusted_loopback=False)
    assert api.get(SERVICE).status_code == 401
    headers = {"Cookie": f"qdns_token={secret}"}
    page = api.get(SERVICE, headers=headers)
    assert ("Drain 192.0.2.10" in page.text) == offered
    assert scope in text(page.text)
    # A reader's page holds no form of this kind, but what makes its token is known: the log-in and the key.
    more = {"action": "drain", "endpoint": "192.0.2.10", "reason": "r"}
    data = fields(page, **more) if offered else more
    answer = api.call("POST", SERVICE, data=data, headers=headers)
    assert answer.status_code == status
    other = {"Cookie": "qdns_token=guess"}
    assert api.call("POST", SERVICE, data=data, headers=other).status_code == 401
    if offered:
        assert (
            api.get("/v1/services/www.example.org", headers=headers).json()["endpoints"][0]["override"][
                "author"
            ]
            == scope
        )


def test_unknown_zone(api: Api) -> None:
    assert api.get("/zones/example.net").status_code == 404


def test_push_targets(cluster: FakeCluster) -> None:
    """Each with its state; the difference is read when asked for; steering is a form."""

    async def diff(_target: str) -> Comparison:
        rrset = make_rrset(WWW, A, 5, [rdata_from_text(A, "192.0.2.10", ZONE)])
        return Comparison([(ZONE, PushReplacement(from_text("www.example.org"), A, None, rrset))], [])

    async def unreadable(target: str) -> Comparison:
        raise PushError("retryable", "network", f"{target} refused the connection")

    api = Api(cluster, pusher__diff=diff)
    assert "added: 5 192.0.2.10" in text(api.get("/settings/push/knot/diff").text)
    assert (
        "knot refused the connection"
        in Api(cluster, pusher__diff=unreadable).get("/settings/push/knot/diff").text
    )
    assert api.get("/settings/push/nothing/diff").status_code == 404
    assert send(api, "/settings/push", name="knot", action="pause", reason="r").status_code == 303
    assert "Paused" in text(api.get("/settings/push").text)
    assert "knot Paused" in text(api.get("/services/www.example.org").text)
    assert send(api, "/settings/push", name="knot", action="burn", reason="r").status_code == 400


def test_transfer_leader(cluster: FakeCluster) -> None:
    """The form asks the leader to hand over, with the reason."""
    asked: list[tuple[str, str, str]] = []

    async def change(kind: str, name: str, **more: Any) -> Any:
        from raft.proposal import Committed

        asked.append((kind, name, more["reason"]))
        return Committed(7, None)

    api = Api(cluster, cluster__change_nodes=change)
    sent = send(api, "/nodes", node="ns2", reason="kernel")
    assert "Leadership transferred to ns2." in api.get(sent.headers["location"]).text
    assert asked == [("lead", "ns2", "kernel")]


def test_entry_page(api: Api) -> None:
    """Each event links to all about its entry: who, why, the evidence and the records."""
    api.cluster.vote("192.0.2.10", False, "ns1", "ns2", evidence="HTTP 503")
    index = api.cluster.state.index
    api.cluster.vote("192.0.2.10", True)
    (link,) = set(re.findall(rf'href="(/activity\?at={index})"', api.get(f"{SERVICE}/history").text))
    page = api.get(link)
    seen = text(page.text)
    for words in (
        f"qdns event show {index}",
        "verdict.changed",
        "ns2 voted down: HTTP 503",
        "2 of 3 nodes: HTTP 503",
        "removed: www.example.org. 5 A 192.0.2.10",
    ):
        assert words in seen
    assert api.get("/activity?at=99").status_code == 404


def test_events_name_no_node_that_only_noticed_them(api: Api) -> None:
    api.cluster.do(ReportNode("ns3", False, "ns3 is unreachable"), actor="ns1")
    api.cluster.do(SetOverrides((EndpointKey(WWW, "192.0.2.10"),), "drain"), actor="alice")
    shown = text(api.get("/activity/events").text)
    assert "ns3 is unreachable" in shown
    assert "ns3 is unreachable by" not in shown
    assert "drained by alice" in shown


def test_commands_are_quoted(api: Api) -> None:
    """Whoever made the link chose the name; in a shell it stays one word."""
    shown = text(api.get("/activity/events?kind=%3Bid%3B%27%60id%60").text)
    assert """qdns event list --kind ';id;'"'"'`id`'""" in html.unescape(shown)


def test_query_page(api: Api) -> None:
    """The answer with its reasons; what is wrong with a question is said beside the form."""
    assert "192.0.2.10: in DNS" in text(api.get("/query?name=www.example.org").text)
    assert (bad := api.get("/query?name=a..b")).status_code == 200
    assert "is not a valid name" in bad.text


@pytest.mark.parametrize(
    ("page", "typed", "reason"),
    [
        (
            "/zones/example.org",
            {"action": "save", "name": "a", "type": "A", "ipv4": "300.1.1.1", "comment": "new"},
            "300.1.1.1 is not",
        ),
        (
            "/zones/example.org",
            {"action": "save", "name": "a", "type": "A", "ipv4": "192.0.2.1", "ttl": "long"},
            "nter a time such as",
        ),
        (SERVICE, {"form_id": "maintenance-form", "action": "maintenance", "for": "soon"}, "enter a duration"),
        ("/records", {"data": "192.0.2.10", "new_data": "300.1.1.1", "name": "www.*"}, "300.1.1.1 is not"),
        ("/records", {"data": "192.0.2.10", "new_ttl": "long"}, "nter a time such as"),
        ("/new-zone", {"name": "example.org", "nameservers": "ns1"}, "example.org already exists"),
        ("/new-zone", {"name": "2.0.192.in-addr.arpa"}, "enter at least one name server"),
        (
            "/new-zone",
            {"name": "n.example", "nameservers": "ns1", "endpoints": "192.0.2.1"},
            "enter a health check",
        ),
        ("/new-zone", {"name": "n.example", "nameservers": "ns1", "check": "icmp://{}"}, "enter the addresses"),
        ("/settings/push", {"action": "explode", "name": "knot", "reason": "CHG-7"}, "is none of"),
    ],
)
def test_refused_form_keeps_its_content(api: Api, page: str, typed: dict[str, str], reason: str) -> None:
    """The page comes again with the form filled, and with the reason beside the field."""
    refused = send(api, page, **typed)
    assert refused.status_code >= 400
    assert reason in text(refused.text).replace("&#39;", "'")
    for value in (value for name, value in typed.items() if name != "action"):
        assert f'"{value}"' in refused.text or f">{value}<" in refused.text
    api.cluster.refusal = NotCommitted("no-leader", "an election is in progress")
    again = send(api, page, **(typed | {"reason": "r", "step": "commit"}))
    assert again.status_code >= 400


def test_zone_page_by_scope(cluster: FakeCluster) -> None:
    """A token for TXT records of one zone gets no forms for other records and other zones."""
    cluster.do(PutZone(from_text("other.example"), SETTINGS))
    secret = "qdns_txt"
    token = Token(
        "txt", hashlib.sha256(secret.encode()).hexdigest(), ("records:write zone=example.org type=TXT",)
    )
    api = Api(cluster, tokens=(token,), trusted_loopback=False)
    headers = {"Cookie": f"qdns_token={secret}"}
    own = api.get("/zones/example.org", headers=headers).text
    assert "Add record" in own
    assert ">Edit<" not in own
    assert "Add record" not in api.get("/zones/other.example", headers=headers).text


def test_nodes_fold_away_the_numbers_of_raft(api: Api) -> None:
    shown, _, folded = api.get("/nodes").text.partition("<summary>Terms, indexes and digests")
    for word in ("Term", "Applied index", "Committed index", "State digest"):
        assert word not in shown
        assert word in folded


def test_long_reason_is_cut_with_a_warning_after_a_question(api: Api) -> None:
    send(api, SERVICE, action="drain", endpoint="192.0.2.10")
    drain = {"action": "drain", "endpoint": "192.0.2.11"}
    question = send(api, SERVICE, **drain, reason="x" * 201)
    (repeated,) = re.findall(r'name="reason"[^>]*>\n([^<]*)<', question.text)
    reply = send(api, SERVICE, **drain, reason=repeated, allow_empty="on")
    assert "the reason was cut to 200 characters" in api.get(reply.headers["Location"]).text
