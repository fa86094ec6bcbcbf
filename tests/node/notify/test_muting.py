"""Expected failures open no alert, and every alert gets its end."""

import pickle

import pytest
from immutables import Map

from node.health.fail_open import FailOpen
from node.health.flap_damping import FlapLimit
from node.notify.muting import MutedEvents
from node.notify.settings import Receiver, Subscription
from node.state.apply.push_targets import TARGET
from node.state.model.command import DeleteService, PutService
from node.state.model.command_types import (
    ClearOverrides,
    EndHolds,
    EndpointKey,
    ReportPush,
    SetMaintenance,
    SetOverrides,
    Target,
)
from node.state.notification import event_name
from node.state.state import Event, State
from tests.node.notify.world import HOOK, MAIL
from tests.support.notify.wanted import matching_events
from tests.support.push.memory_target import WWW, Log, service

A = "192.0.2.1"
B = "192.0.2.2"
COMMANDS = {
    "drain": SetOverrides((EndpointKey(WWW, A),), "drain"),
    "undrain": ClearOverrides((EndpointKey(WWW, A),)),
    "freeze": SetMaintenance(WWW, True),
    "thaw": SetMaintenance(WWW, False),
    "remove": PutService(service(B)),
    "limit": PutService(service(A, B, flap_limit=FlapLimit(changes=2))),
    "unlimit": PutService(service(A, B)),
    "failback": EndHolds((EndpointKey(WWW, A),)),
    "delete": DeleteService(WWW),
}


def sent_names(log: Log, receiver: Receiver, muted: MutedEvents, since: int = 0) -> list[str]:
    return [event_name(event) for _, event in matching_events(log.state, receiver, since, muted)]


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ("up", []),
        ("up drain down up down up undrain up", []),
        ("down drain up down up", ["endpoint.down", "endpoint.up"]),
        ("down drain remove", ["endpoint.down", "endpoint.left"]),
        ("up drain down remove", []),
        ("up drain down undrain up", []),
        ("up drain down drain undrain down", ["endpoint.down"]),
        ("up drain down undrain down drain up down", ["endpoint.down", "endpoint.up"]),
        ("down freeze up down up thaw", ["endpoint.down", "endpoint.up"]),
        ("up freeze down thaw up", ["endpoint.down", "endpoint.up"]),
        ("up freeze down thaw freeze thaw", ["endpoint.down"]),
        ("up freeze down thaw freeze up thaw", ["endpoint.down", "endpoint.up"]),
        ("down freeze thaw freeze drain undrain up thaw", ["endpoint.down", "endpoint.up"]),
        ("down freeze drain undrain down up", ["endpoint.down", "endpoint.up"]),
        ("down freeze up down thaw", ["endpoint.down", "endpoint.up", "endpoint.down"]),
        ("up freeze down drain thaw up", []),
        ("up freeze down drain undrain thaw up", []),
        ("up freeze down drain undrain thaw down", ["endpoint.down"]),
        ("up drain down freeze undrain down thaw", ["endpoint.down"]),
        ("up drain freeze down thaw up", []),
        ("limit up down up down up down up", ["endpoint.down"]),
        ("limit up down up down up failback", ["endpoint.down", "endpoint.up"]),
        ("limit up down up failback down", ["endpoint.down", "endpoint.up", "endpoint.down"]),
        ("limit up down up down failback", ["endpoint.down"]),
        ("limit up down up down failback up", ["endpoint.down", "endpoint.up"]),
        ("limit up down up unlimit", ["endpoint.down", "endpoint.up"]),
        (
            "limit up down up unlimit down drain undrain down",
            ["endpoint.down", "endpoint.up", "endpoint.down", "endpoint.down"],
        ),
        ("limit up down up remove", ["endpoint.down", "endpoint.left"]),
        ("limit up down up delete", ["endpoint.down", "endpoint.left"]),
        ("limit up down up drain down up failback", ["endpoint.down", "endpoint.up"]),
        ("limit up down up drain undrain up down up", ["endpoint.down"]),
        ("limit up down up drain undrain remove", ["endpoint.down", "endpoint.left"]),
        ("limit up freeze down up thaw failback", []),
        ("limit up freeze down up thaw down up failback", ["endpoint.down", "endpoint.up"]),
    ],
)
def test_alerts_of_an_endpoint(steps: str, expected: list[str]) -> None:
    log = Log(PutService(service(A, B)))
    muted = MutedEvents()
    log.vote(B, up=True)

    sent = []
    for step in steps.split():
        since = log.state.events_next
        if step in COMMANDS:
            log.do(COMMANDS[step])
        else:
            log.vote(A, up=step == "up")
        sent += sent_names(log, HOOK, muted, since)

    assert sent == expected
    assert sent_names(log, HOOK, MutedEvents()) == expected, "a node that has just started decides the same"


@pytest.mark.parametrize(
    ("events", "threshold", "expected"),
    [
        ("service.*", 1, "down up"),
        ("service.fail_open_*", 1, "fail_open_started fail_open_ended"),
        ("service.*", 2, "fail_open_started down up fail_open_ended"),
    ],
)
def test_people_hear_of_fail_open_only_if_it_is_news(events: str, threshold: int, expected: str) -> None:
    log = Log(PutService(service(A, B, fail_open=FailOpen(threshold, "endpoints"))))
    for is_up in (True, False, True):
        log.vote(A, up=is_up)
        log.vote(B, up=is_up)

    sent = sent_names(log, Receiver("team", MAIL.channel, Subscription((events,))), MutedEvents())

    assert [name.removeprefix("service.") for name in sent] == expected.split()


def test_people_hear_the_end_of_fail_open_that_outlasts_the_outage() -> None:
    log = Log(PutService(service(A, B, fail_open=FailOpen(0))))
    log.vote(A, up=False)
    log.vote(B, up=False)
    log.do(PutService(service(A, B, fail_open=FailOpen(2, "endpoints"))))
    log.vote(A, up=True)
    log.vote(B, up=True)

    sent = sent_names(log, Receiver("team", MAIL.channel, Subscription(("service.*",))), MutedEvents())

    assert sent == ["service.down", "service.up", "service.fail_open_ended"]


def test_people_do_not_hear_of_fail_open_that_starts_later_in_an_outage() -> None:
    log = Log(PutService(service(A, fail_open=FailOpen(0))))
    log.vote(A, up=False)
    log.do(PutService(service(A, fail_open=FailOpen(1, "endpoints"))))

    assert sent_names(log, HOOK, MutedEvents())[-1] == "service.fail_open_started"
    assert sent_names(log, MAIL, MutedEvents()) == ["endpoint.down", "service.down"]


def test_alerts_of_a_service_are_sent_while_its_endpoint_flaps() -> None:
    log = Log(PutService(service(A, fail_open=FailOpen(0), flap_limit=FlapLimit(changes=2))))
    for is_up in (True, False, True, False, True):
        log.vote(A, up=is_up)

    assert sent_names(log, HOOK, MutedEvents()) == ["endpoint.down", *["service.down", "service.up"] * 2]


def test_one_failed_push_alerts_nobody() -> None:
    log = Log(TARGET.put(Target("bind", "rfc2136", server="192.0.2.53")))
    log.do(ReportPush(target="bind", node="ns1", index=1, ok=False, detail="timeout"))

    assert "push.failed" in [event.kind for event in log.state.events.values()]
    assert sent_names(log, HOOK, MutedEvents()) == []


@pytest.mark.parametrize(
    ("kind", "data", "is_sent"),
    [
        ("notification.failed", {"receiver": "other"}, True),
        ("notification.failed", {"receiver": "ops"}, False),
        ("notification.abandoned", {"receiver": "ops"}, False),
        ("vote.cast", {"maintenance": "yes"}, False),
        ("vote.withdrawn", {"maintenance": "yes"}, False),
        ("service.down", {"cause": "maintenance_ended"}, True),
        ("service.fail_open_started", {}, True),
        ("service.up", {}, True),  # its beginning is no longer known
        *((sent_as_alarm, {}, False) for sent_as_alarm in ("node.down", "node.up", "problem.ended")),
    ],
)
def test_single_event_for_a_receiver_of_everything(kind: str, data: dict[str, str], is_sent: bool) -> None:
    state = State(events=Map({0: Event(1, 0, 0, kind, "www", data)}), events_next=1)
    receiver = Receiver("ops", HOOK.channel, Subscription(severity="info"))
    assert any(matching_events(state, receiver, 0, MutedEvents())) == is_sent


def test_events_stay_muted_while_they_age_and_after_a_restore() -> None:
    down = Event(1, 0, 0, "service.down", "www", {"maintenance": "yes"})
    up = Event(2, 0, 0, "service.up", "www")
    muted = MutedEvents()
    for number in (0, 2, 4, 6, 0):
        state = State(older_events=Map({number: down}), events=Map({number + 1: up}), events_next=number + 2)
        assert muted.find_reason(state, number) == "maintenance"
        assert muted.find_reason(state, number + 1) == "maintenance"


def test_muted_events_are_forgotten_with_the_events() -> None:
    vote = Event(1, 0, 0, "vote.cast", "www", {"maintenance": "yes"})
    muted = MutedEvents()
    for number in range(10):
        state = State(events=Map({number: vote}), events_next=number + 1)
        assert muted.find_reason(state, number) == "maintenance"
    assert muted.find_reason(state, 0) is None


def test_end_stays_muted_after_its_beginning_has_left_the_events() -> None:
    down = Event(1, 0, 0, "service.down", "www", {"maintenance": "yes"})
    up = Event(2, 0, 0, "service.up", "www")
    muted = MutedEvents()
    muted.find_reason(State(events=Map({0: down}), events_next=1), 0)

    assert muted.find_reason(State(events=Map({20_000: up}), events_next=20_001), 20_000) == "maintenance"


@pytest.mark.parametrize("kind", ["vote.cast", "zone.refresh_failed"])
def test_subjects_that_come_and_go_do_not_fill_the_memory(kind: str) -> None:
    """The addresses of a host name change all the time, and so do the zones of a catalog."""
    muted = MutedEvents()
    for number in range(200):
        event = Event(number, 0, 0, kind, f"subject-{number}")
        muted.find_reason(State(events=Map({number: event}), events_next=number + 1), number)

    assert len(pickle.dumps(muted)) < 1_000


def test_flood_of_events_does_not_make_an_old_one_a_repetition_of_itself() -> None:
    failed = Event(1, 0, 0, "notification.failed", "other")
    change = Event(2, 0, 0, "zone.changed", "example.org")
    muted = MutedEvents()
    assert muted.find_reason(State(events=Map({0: failed}), events_next=1), 0) is None

    flooded = State(older_events=Map({0: failed}), events=Map({20_000: change}), events_next=20_001)
    assert muted.find_reason(flooded, 0) is None


def test_people_hear_when_an_outage_of_ipv4_becomes_total() -> None:
    ipv6 = "2001:db8::1"
    log = Log(PutService(service(A, ipv6, fail_open=FailOpen(0))))
    log.vote(ipv6, up=True)
    log.vote(A, up=False)
    log.vote(ipv6, up=False)

    assert sent_names(log, MAIL, MutedEvents()) == ["endpoint.down", "service.down"] * 2
