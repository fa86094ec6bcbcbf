"""The pages Activity and Nodes, and the DNSSEC tab of a zone."""

import html
import re
from typing import Any

import pytest
from immutables import Map
from msgspec.structs import replace

from node.api_types.node_status import NodeStatus
from node.dashboard.node_pages import sync_badge
from node.dashboard.sentences import activity_lines
from node.state.model.command import CastVotes, ChangeZone, HealthVote, PutZone
from node.state.model.command_types import PutRRset, ReportProblem
from node.state.state import Event
from node.util.failures import Failures
from node.zone.name import from_text
from node.zone.rrset import A, make_rrset
from tests.support.api.authentication import bearer, with_token
from tests.support.api.fake_cluster import NOW_MS, SETTINGS, ZONE, Api, FakeCluster
from tests.support.api.forms import send
from tests.support.api.pages import text
from tests.support.api.previews import commit

DNSSEC = "/zones/example.org/dnssec"


def add_record(cluster: FakeCluster, label: str, actor: str, zone: bytes = ZONE) -> None:
    cluster.do(
        ChangeZone(zone, (PutRRset(make_rrset(from_text(label, zone), A, 60, [bytes(4)])),)), actor=actor
    )


def sentences(api: Api, path: str) -> list[str]:
    return re.findall(r'<a class="plain" href="/activity\?at=\d+">([^<]*)', api.get(path).text)


def older_link(api: Api, path: str) -> str:
    (link,) = re.findall(r'href="([^"]+)">Older<', api.get(path).text)
    return html.unescape(link)


def test_one_failure_is_one_line(api: Api) -> None:
    api.cluster.vote("192.0.2.10", True)
    before = sentences(api, "/activity")
    api.cluster.vote("192.0.2.10", False, evidence="HTTP 503")
    assert sentences(api, "/activity") == ["www.example.org: 192.0.2.10 is down", *before]
    assert "nodes: HTTP 503)" in api.get("/activity").text


def test_failures_in_one_log_entry_get_a_line_each(cluster: FakeCluster) -> None:
    changes = [("a.", "undecided", "up"), ("b.", "up", "down"), ("c.", "up", "down")]
    events = [
        Event(
            9,
            number,
            NOW_MS,
            "verdict.changed",
            f"{name} 192.0.2.1",
            data={"before": before, "after": after},
        )
        for number, (name, before, after) in enumerate(changes)
    ]
    events.append(Event(9, 3, NOW_MS, "service.down", "c."))
    assert [line.text for line in activity_lines(cluster.state, reversed(events), Failures())] == [
        "c: 192.0.2.1 is down. c has no healthy endpoint",
        "b: 192.0.2.1 is down",
    ]


def test_loss_of_a_node_does_not_hide_the_failover_that_follows(cluster: FakeCluster) -> None:
    events = [
        Event(900, 0, NOW_MS, "node.votes_cleared", "ns3", {"node": "ns3", "why": "no contact"}, "ns1"),
        Event(900, 1, NOW_MS, "verdict.changed", "a. 192.0.2.1", {"before": "up", "after": "down"}, "ns1"),
    ]
    assert [line.text for line in activity_lines(cluster.state, reversed(events), Failures())] == [
        "a: 192.0.2.1 is down",
        "ns1 lost contact with ns3",
    ]


UNDRAINED = {"before": "down", "after": "down", "cause": "undrained"}


@pytest.mark.parametrize(
    ("kind", "subject", "data", "sentence"),
    [
        ("verdict.changed", "a. ::1", UNDRAINED, "a: ::1 is no longer drained, and is still down"),
        ("endpoint.override_cleared", "a. ::1", {"before": "drain"}, "ns1 undrained ::1 in a"),
        ("endpoint.override_cleared", "a. ::1", {"before": "up"}, "ns1 stopped forcing ::1 up in a"),
        ("node.votes_cleared", "ns3", {"node": "ns3", "why": "no contact"}, "ns1 lost contact with ns3"),
        ("node.votes_cleared", "ns3", {"node": "ns3", "why": "node halted"}, "ns3 has halted"),
        ("node.votes_cleared", "ns1", {"node": "ns1"}, "ns1 cannot reach any endpoint"),
    ],
)
def test_line_says_it_once(
    cluster: FakeCluster, kind: str, subject: str, data: dict[str, str], sentence: str
) -> None:
    event = Event(900, 0, NOW_MS, kind, subject, data, "ns1", data.get("why", ""))
    (line,) = activity_lines(cluster.state, [event], Failures())
    assert line.text == sentence
    assert line.detail == ""
    assert line.reason == ""


def test_activity_filters_and_undo(api: Api) -> None:
    api.cluster.vote("192.0.2.10", False)
    add_record(api.cluster, "new", "alice")
    index = api.cluster.state.index
    added = ["alice added an A record at new.example.org"]
    assert added == sentences(api, "/activity?q=Alice") == sentences(api, "/activity?q=alice&topic=zones")
    assert sentences(api, "/activity?topic=health") == ["www.example.org: 192.0.2.10 is down"]
    assert sentences(api, "/activity?q=new.example") == added
    assert "Nothing matches" in api.get("/activity?q=alice&topic=health").text
    assert api.get("/activity?topic=weather").status_code == 400
    assert f'href="/undo/{index}"' in api.get("/activity").text
    send(api, f"/undo/{index}")
    assert sentences(api, "/activity")[0].endswith(
        "undid a change, and so deleted an A record at new.example.org"
    )


def test_older_pages_keep_the_filter_and_skip_nothing(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.dashboard.activity.ENTRIES_READ_MAX", 2)
    monkeypatch.setattr("node.dashboard.audit.ENTRIES_READ_MAX", 2)
    for number, actor in enumerate(("carol", "alice", "bob", "bob")):
        add_record(api.cluster, f"host{number}", actor)
    for path in ("/activity?q=alice", "/audit?actor=alice"):
        assert "Older entries have not been searched yet." in api.get(path).text
        older = api.get(older_link(api, path)).text
        assert "alice added an A record" in older
        assert "carol added" not in older


def test_all_events(api: Api) -> None:
    for number in range(120):
        api.cluster.vote("192.0.2.10", number % 2 == 0, "ns1")
    path = "/activity/events?kind=vote.*"
    assert api.get(path).text.count(">vote.cast</th>") == 100
    assert api.get(older_link(api, path)).text.count(">vote.cast</th>") == 20
    assert api.get("/activity/events?before=x").status_code == 400


def test_a_wrong_audit_filter_is_explained_in_the_list(api: Api) -> None:
    assert "is not a time" in api.get("/audit?since=then").text.partition('id="rows"')[2]


@pytest.mark.parametrize("path", ["/activity", "/activity/events", "/audit"])
def test_a_client_of_one_zone_sees_only_that(cluster: FakeCluster, path: str) -> None:
    other = from_text("example.net")
    cluster.do(PutZone(other, SETTINGS))
    add_record(cluster, "new", "alice")
    add_record(cluster, "new", "mallory", other)
    shown = with_token(cluster, "write zone=example.org").get(path, headers=bearer()).text
    assert "alice" in shown
    assert "mallory" not in shown


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, "In sync"),
        ({"lag_entries": 2, "applied_index": 7, "state_digest": "b"}, "Behind"),
        ({"state_digest": "b"}, "Data differs"),
        ({"quorum": False}, "No leader"),
        ({"state": "unreachable"}, "Unreachable"),
        ({"state": "connected", "error": "its status is unknown"}, "Connected"),
    ],
)
def test_sync_badge(changes: dict[str, Any], expected: str) -> None:
    leader = NodeStatus("ns1", state="ready", quorum=True, applied_index=9, lag_entries=0, state_digest="a")
    assert sync_badge(replace(leader, **changes), leader)[0] == expected


def ticks(api: Api) -> list[bool]:
    steps = api.get(DNSSEC).text.partition('<ol class="steps">')[2].partition("</ol>")[0]
    return ["(done)" in step for step in steps.split("<li")[1:]]


def change_signing(api: Api, **changes: Any) -> None:
    state = api.cluster.state
    api.cluster.state = replace(state, signing=Map({ZONE: replace(state.signing[ZONE], **changes)}))


def test_dnssec_steps(api: Api) -> None:
    assert ticks(api) == [False, False, False]
    commit(api, DNSSEC, dnssec="sign")
    assert ticks(api) == [True, False, False]
    assert re.search(r"Add the DS below after [-\d]+ \d\d:\d\d UTC", text(api.get(DNSSEC).text))
    change_signing(api, next_s=0)
    assert ticks(api) == [True, True, False]
    tag = api.cluster.state.signing[ZONE].ds_key.tag
    change_signing(api, ds_tags=(tag ^ 1,), ds_s=NOW_MS // 1000)
    assert ticks(api) == [True, True, False]
    assert "Resolvers may reject this zone." in api.get(DNSSEC).text
    commit(api, DNSSEC, dnssec="ds-seen", tag=str(tag))
    assert ticks(api) == [True, True, True]

    commit(api, DNSSEC, dnssec="roll")
    assert ticks(api) == [False, False, False]
    change_signing(api, step="replace-ds", next_s=0)
    assert ticks(api) == [True, False, False]
    commit(api, DNSSEC, dnssec="ds-seen", tag=str(api.cluster.state.signing[ZONE].ds_key.tag))
    assert ticks(api) == [True, True, False]

    commit(api, DNSSEC, dnssec="unsign")
    assert "Remove the DS at your registrar" in api.get(DNSSEC).text
    assert ticks(api) == [False, False, False]


@pytest.mark.parametrize(
    ("count", "sentence"),
    [
        (2, "alice added 2 A records at h0.example.org and h1.example.org"),
        (9, "alice added 9 A records at h0.example.org and 8 other names"),
        (600, "alice changed example.org, including records at h0.example.org"),
    ],
)
def test_a_change_of_many_names(api: Api, count: int, sentence: str) -> None:
    rrsets = [make_rrset(from_text(f"h{number}", ZONE), A, 60, [bytes(4)]) for number in range(count)]
    api.cluster.do(ChangeZone(ZONE, tuple(map(PutRRset, rrsets))), actor="alice")
    assert sentences(api, "/activity")[0] == sentence


def test_problem_has_a_line_with_its_start(api: Api, cluster: FakeCluster) -> None:
    cluster.do(ReportProblem("node_halted", "ns3", "ns3 has halted.", 86_399_000, 86_460_000), actor="ns1")
    assert sentences(api, "/activity?topic=health") == [
        "Resolved (1970-01-01 23:59:59 to 1970-01-02 00:01:00 UTC): node halted (ns3)"
    ]


def test_votes_and_automatic_serials_are_shown_on_request(api: Api, cluster: FakeCluster) -> None:
    add_record(cluster, "new", "alice")
    service = cluster.state.services[from_text("www", ZONE)].service
    for node in ("ns1", "ns2"):
        cluster.do(CastVotes(node, (HealthVote(service.fqdn, service.endpoints[0].key, up=False),)))

    usual = api.get("/activity/events").text
    everything = api.get("/activity/events?kind=*").text

    assert [everything.count(kind) - usual.count(kind) for kind in (">vote.cast<", ">zone.changed<")] == [2, 1]
    assert "by alice" in usual


@pytest.mark.parametrize(
    ("page", "target"),
    [("/activity?at=7", "/activity?at=7"), ("//evil.example", "/"), ("/login/oidc?confirm", "/")],
)
def test_link_of_a_message_opens_only_harmless_pages(api: Api, page: str, target: str) -> None:
    assert api.get("/open", params={"page": page}).headers["Refresh"] == f"0; url={target}"


def test_filter_finds_an_address_in_a_large_change(api: Api) -> None:
    file = "\n".join(f"host{number} 60 A 10.0.{number // 256}.{number % 256}" for number in range(900))
    api.put("/v1/zones/example.org/file", content=file).raise_for_status()
    assert "imported example.org" in api.get("/activity?q=10.0.3.7").text
    assert "imported example.org" not in api.get("/activity?q=10.0.4.7").text


def test_filter_finds_the_address_of_a_new_endpoint(api: Api) -> None:
    api.put("/v1/services/www.example.org/endpoints/192.0.2.77", json={}).raise_for_status()
    assert "Nothing matches" not in api.get("/activity?q=192.0.2.77").text
