"""Titles and links of messages for people."""

import pytest
from msgspec.structs import replace

from node.health.fail_open import FailOpen
from node.health.service import Endpoint
from node.notify.links import make_link
from node.notify.mail import build_message
from node.state.event_queries import newest_events
from node.state.model.command import PutService
from node.state.model.command_types import EndpointKey, ReportProblem, SetMaintenance, SetOverrides
from node.state.notification import Notification, local_event
from node.state.state import Event
from node.state.texts.events import event_text
from node.state.texts.sentences import describe_event
from tests.node.notify.world import MAIL
from tests.support.push.memory_target import WWW, Log, service

A = "192.0.2.1"
B = "192.0.2.2"


def latest(log: Log, kind: str) -> Notification:
    event = next(event for event in newest_events(log.state) if event.kind == kind)
    return Notification("prod", event, state=log.state)


@pytest.mark.parametrize(
    ("kind", "subject", "detail", "title"),
    [
        ("problem.started", "disk_low ns3", "ns3: its disk is small", "ns3: its disk is small"),
        ("problem.ended", "node_halted ns3", "ns3 has halted", "Resolved: node halted (ns3)"),
        ("problem.ended", "memory_low", "memory is low", "Resolved: memory low"),
        ("problem.started", "push_failing knot", "it refuses updates", "knot: it refuses updates"),
        ("problem.started", "memory_low", "memory is low", "memory is low"),
    ],
)
def test_title_of_a_problem_has_no_code(kind: str, subject: str, detail: str, title: str) -> None:
    notification = Notification("prod", local_event(kind, 1, 1, subject, "key", detail=detail))
    assert notification.title == title
    assert notification.incident == f"prod problem.ended {subject}"


@pytest.mark.parametrize(
    ("subject", "name"), [("probes_stale ns1", "probes stale (ns1)"), ("memory_low", "memory low")]
)
def test_alert_has_the_name_that_its_end_has(subject: str, name: str) -> None:
    alert = Notification("prod", local_event("problem.started", 1, 1, subject, "key", detail="ns1 is slow"))
    end = Notification("prod", local_event("problem.ended", 2, 2, subject, "key"))
    assert alert.lines_below(alert.title) == [f"Problem: {name}"]
    assert end.lines_below("") == [f"Resolved: {name}"]


def test_event_list_quotes_the_text_of_a_resolved_problem() -> None:
    log = Log(PutService(service(A)))
    log.do(ReportProblem("node_halted", "ns3", "Its disk is full.", 0, 60_000))

    assert event_text(latest(log, "problem.ended").event) == (
        'resolved (1970-01-01 00:00:00 to 00:01:00 UTC): node halted (ns3); the alert said "Its disk is full."'
    )


def test_drain_is_not_called_a_recovery() -> None:
    log = Log(PutService(replace(service(A), endpoints=(Endpoint(A, name="web1"),))))
    log.vote(A, up=False)
    down = latest(log, "verdict.changed")
    assert down.title == "www.example.org: web1 is down"
    assert down.body() == Notification("prod", down.event).body() | {"endpoint_name": "web1"}

    log.do(SetOverrides((EndpointKey(WWW, A),), "drain"))
    log.vote(A, up=True)
    assert [latest(log, kind).title for kind in ("service.up", "verdict.changed")] == [
        "www.example.org: no endpoint is in use any more",
        "www.example.org: web1 passes its check again, but stays drained",
    ]


def test_name_that_two_endpoints_share_comes_with_the_address() -> None:
    log = Log(PutService(replace(service(A, B), endpoints=(Endpoint(A, name="web"), Endpoint(B, name="web")))))
    log.vote(A, up=False)
    assert latest(log, "verdict.changed").title == f"www.example.org: web ({A}) is down"


def test_undrained_endpoint_is_called_by_its_name() -> None:
    log = Log(PutService(replace(service(A, B), endpoints=(Endpoint(A, name="web1"), Endpoint(B)))))
    log.do(SetOverrides((EndpointKey(WWW, A),), "drain"))
    drained = latest(log, "endpoint.drained").event
    assert describe_event(drained, log.state).endswith(" drained web1 in www.example.org")

    data = {**drained.data, "before": "down", "after": "down", "cause": "undrained"}
    still_down = Notification("prod", replace(drained, kind="verdict.changed", data=data), state=log.state)
    assert still_down.title == "www.example.org: web1 is no longer drained, and is still down"


def test_endpoint_is_still_down_after_a_maintenance() -> None:
    log = Log(PutService(service(A, B)))
    log.do(SetMaintenance(WWW, True))
    log.vote(A, up=False)
    log.do(SetMaintenance(WWW, False))

    down = latest(log, "verdict.changed")

    assert down.title == f"www.example.org: {A} is still down after the maintenance"
    assert describe_event(down.event) == down.title
    assert down.body()["text"] == "it is still down after the maintenance"
    assert down.body()["data"]["cause"] == "maintenance_ended"


def test_title_of_a_change_says_what_happened() -> None:
    log = Log(PutService(replace(service(A, B), endpoints=(Endpoint(A, name="web1"), Endpoint(B)))))
    assert latest(log, "service.created").title == "www.example.org: service created (2 endpoints)"

    log.do(SetOverrides((EndpointKey(WWW, A),), "drain"))
    title = latest(log, "service.records_changed").title
    assert title == "www.example.org: web1 withdrawn (drained); 1 address is in DNS"


@pytest.mark.parametrize("kind", ["dnssec.ds_seen", "dnssec.ds_missing"])
def test_node_only_reports_the_ds_of_the_parent_zone(kind: str) -> None:
    event = Event(1, 0, 0, kind, "example.org.", {"tags": "7"}, actor="ns1")
    notification = Notification("prod", event)
    assert notification.lines_below(notification.title) == ["Reported by ns1"]


def test_recovery_says_that_fail_open_continues() -> None:
    log = Log(PutService(service(A, B, fail_open=FailOpen(2, "endpoints"))))
    for address, is_up in ((A, False), (B, False), (A, True)):
        log.vote(address, up=is_up)
    assert (
        latest(log, "service.up").title
        == "www.example.org: an endpoint is up again, but failed ones stay published"
    )


def test_mail_links_to_a_node_that_is_still_reachable() -> None:
    log = Log(PutService(service(A)))
    event = latest(log, "service.created").event
    link = make_link({"ns1": "https://one", "ns2": "https://two"}, {"ns2"}, log.state, event)

    mail = build_message(MAIL.channel, [Notification("prod", event, link=link)])

    assert mail.get_content().splitlines()[-1] == "https://two/open?page=/services/www.example.org"


@pytest.mark.parametrize(
    ("event", "page"),
    [
        (Event(7, 0, 0, "zone.expired", "example.org."), "/activity%3Fat%3D7"),
        (Event(7, 0, 0, "service.up", "deleted.test.", {"service": "deleted.test."}), "/activity%3Fat%3D7"),
        (local_event("quorum.lost", 7, 0, "cluster", "key"), "/nodes"),
        (local_event("problem.started", 7, 0, "node_halted ns3", "key"), "/nodes"),
        (local_event("problem.started", 7, 0, "push_failing knot", "key"), "/"),
    ],
)
def test_message_links_to_the_page_of_its_event(event: Event, page: str) -> None:
    assert make_link({"ns1": "https://one"}, {"ns1"}, Log().state, event) == f"https://one/open?page={page}"


def test_title_of_a_test_does_not_name_the_receiver() -> None:
    event = local_event("notification.test", 1, 1, "night", "key", detail="Test notification from ns1")
    assert Notification("prod", event).title == "Test notification from ns1"
