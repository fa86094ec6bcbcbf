"""The changes of incidents that the leader finds, what the log stores of them, and what a receiver gets."""

import re

import pytest
from immutables import Map
from msgspec.structs import replace

from node.config.schema import NotifyTable
from node.health.fail_open import FailOpen
from node.notify.grouping import group_events
from node.notify.incident_messages import without_outdated
from node.notify.incidents import JOIN_MS, find_changes, split_changes
from node.notify.links import make_link
from node.notify.past_outages import find_past_outages, list_outage_events
from node.notify.settings import Chat, Receiver, Subscription, Webhook
from node.state.apply.incidents import find_incident_progress
from node.state.changes.older_events import iter_kept_events, with_older_event
from node.state.incident_faults import find_suspects
from node.state.model.command import ENTRY_BYTES_MAX, DeleteService, Entry, encode
from node.state.model.command_types import EndpointKey, ReportNotification, SetMaintenance, SetOverrides
from node.state.model.incident_types import AlertChoice, AlertSwitch, IncidentProgress, ReportIncident
from node.state.notification import Notification, is_incident
from node.state.state import Event, State, ZoneView
from node.state.zone_view import update_view
from node.zone.name import format_name, from_text
from raft.formats import FORMAT
from tests.support.state.hoster import APP, Hoster, sited
from tests.support.state.hosts import COM, ORG
from tests.support.state.regions import EU, EU_1, US, US_1, US_2, TwoRegions

WWW = "www.example.org"
INCIDENTS = Subscription(alerts="incidents")
CHAT = Receiver("chat", Chat("ntfy://chat.example.net/dns"), INCIDENTS)
HOOK = Receiver("hook", Webhook("https://hooks.example.net/"), INCIDENTS)


def next_report(state: State) -> int:
    return (find_incident_progress(state) or IncidentProgress()).reports


def report(hoster: Hoster) -> list[Event]:
    """Do what the leader does, and return the events."""
    changes = find_changes(hoster.state, find_suspects(hoster.state), hoster.now_ms)
    return list(hoster.do(ReportIncident(next_report(hoster.state), changes=tuple(changes))).changed.events)


def switch_in_turn(hoster: Hoster, site: str, *, up: bool) -> list[Event]:
    events = []
    for server in hoster.servers[site]:
        hoster.switch(server, up=up)
        events += report(hoster)
    return events


def list_titles(receiver: Receiver, events: list[Event]) -> list[str]:
    return [
        Notification("prod", due.event).title for due in without_outdated(receiver, list(enumerate(events)))
    ]


def test_a_site_is_one_incident() -> None:
    hoster = Hoster(shops=10)
    events = switch_in_turn(hoster, "eu", up=False) + switch_in_turn(hoster, "eu", up=True)

    assert len({event.subject for event in events}) == 1
    assert {event.data["severity"] for event in events} == {"warning"}
    assert list_titles(CHAT, events[12:]) == [
        "Resolved: site eu: 12 servers were down (timeout); app.example.org and 12 names were served"
    ]
    assert not hoster.state.incidents


def test_an_old_incident_hides_no_new_outage() -> None:
    hoster = Hoster()
    (old, _) = switch_in_turn(hoster, "eu", up=False)
    hoster.now_ms += JOIN_MS + 1
    (_, new) = switch_in_turn(hoster, "us", up=False)

    assert new.subject != old.subject
    assert Notification("prod", new).title == (
        "app.example.org, c0.example.com and c1.example.com are down; "
        "site us: 192.0.3.1 and 192.0.3.2 are down (timeout)"
    )
    assert make_link({"ns1": "https://ns1.test"}, (), hoster.state, new).endswith(f"/services/{APP}")


def test_a_maintenance_ends_no_incident_but_a_drain_does() -> None:
    hoster = Hoster()
    name, address = hoster.servers["eu"][0]
    hoster.switch((name, address), up=False)
    report(hoster)

    hoster.do(SetMaintenance(from_text(name), True))
    assert not report(hoster)

    hoster.do(SetOverrides((EndpointKey(from_text(name), address),), "drain"))
    assert list_titles(CHAT, report(hoster))[0].startswith("Resolved: site eu: 192.0.2.1 was down (timeout)")


@pytest.mark.parametrize(
    ("receiver", "expected"),
    [
        (CHAT, ["critical", "warning"]),
        (HOOK, ["critical", "warning"]),
        (Receiver("pager", HOOK.channel, Subscription(severity="critical")), ["critical", "resolved"]),
    ],
)
def test_a_short_outage_is_not_replaced_by_a_later_description(receiver: Receiver, expected: list[str]) -> None:
    hoster = Hoster()
    events = switch_in_turn(hoster, "eu", up=False) + switch_in_turn(hoster, "us", up=False)
    events += switch_in_turn(hoster, "us", up=True)[:1]
    sent = [due.event for due in without_outdated(receiver, list(enumerate(events)))]

    assert [
        event.data["severity"] if event.kind == "incident.active" else "resolved" for event in sent
    ] == expected


def test_a_critical_incident_is_the_title_of_a_shared_message() -> None:
    hoster = Hoster()
    hoster.do(sited(WWW, {"192.0.4.1": ""}))
    events = switch_in_turn(hoster, "eu", up=False)[1:]
    hoster.switch((WWW, "192.0.4.1"), up=False)

    assert next(group_events("prod", events + report(hoster))).title.startswith(f"{WWW} is down")


def test_clients_of_a_zone_read_no_event_of_an_incident() -> None:
    hoster = Hoster()
    switch_in_turn(hoster, "eu", up=False)
    view = update_view(ZoneView(readable=frozenset({ORG, COM})), hoster.state)

    assert not any(map(is_incident, iter_kept_events(view)))
    assert not view.incidents


def test_the_report_of_a_former_leader_is_refused() -> None:
    hoster = Hoster()
    report(hoster)

    assert "came first" in hoster.refusal(ReportIncident(0))


def test_a_receiver_does_not_switch_past_a_failure_that_the_leader_has_not_seen() -> None:
    hoster = Hoster()
    hoster.do(ReportNotification("ops", "ns1", "started"))
    switches = (AlertSwitch("ops", AlertChoice(has_incidents=True)),)
    events_seen = hoster.state.events_next
    hoster.switch(hoster.servers["eu"][0], up=False)

    hoster.do(ReportIncident(0, switches=switches, events_seen=events_seen))
    assert not hoster.state.receivers["ops"].periods

    hoster.do(ReportIncident(1, switches=switches, events_seen=hoster.state.events_next))
    assert hoster.state.receivers["ops"].periods


def list_past_outages(state: State, first_number: int) -> set[str]:
    return set(map(format_name, find_past_outages(state, list_outage_events(state, first_number))))


def test_a_pool_that_failed_open_for_a_moment_has_harmed_its_user() -> None:
    regions = TwoRegions(fail_open=FailOpen(2, "endpoints"))
    first_number = regions.state.events_next
    regions.fail(EU_1)
    regions.recover(EU_1)

    assert list_past_outages(regions.state, first_number) == {EU, APP}


@pytest.mark.parametrize("is_standby_stopped", [False, True])
def test_a_pool_that_was_down_for_a_moment_has_harmed_its_user_only_without_a_standby(
    is_standby_stopped: bool,
) -> None:
    regions = TwoRegions()
    if is_standby_stopped:
        regions.begin_maintenance(US)
        regions.fail(US_1, US_2)
    first_number = regions.state.events_next
    regions.fail(EU_1, "192.0.2.2")
    regions.recover(EU_1)

    assert list_past_outages(regions.state, first_number) == ({EU, APP} if is_standby_stopped else {EU})


def test_an_incident_of_5000_names_and_servers_fits_into_an_entry() -> None:
    hoster = Hoster(customers=0)
    hoster.do(sited(WWW, {"192.0.4.1": "eu"}))
    hoster.switch((WWW, "192.0.4.1"), up=False)
    stored = hoster.state.services[from_text(WWW)]
    ((_, row),) = stored.endpoints
    services = {}
    for number in range(5000):  # the log would take long to create them
        address = f"198.18.{number // 256}.{number % 256}"
        service = sited(f"{'n' * 63}.{'a' * 63}.m{number}.example.org", {address: "eu"}).service
        services[service.fqdn] = replace(
            stored, service=service, endpoints=((address, row),), published=(address,)
        )
    state = replace(hoster.state, services=Map(services))

    ((change,),) = split_changes(find_changes(state, find_suspects(state), hoster.now_ms))

    assert (change.event_values["down_count"], change.event_values["servers_count"]) == ("5000", "5000")
    assert len(encode(Entry(ReportIncident(0, changes=(change,)), 1, ""))) < 100_000
    parts = split_changes([change] * 100)
    assert (
        max(len(encode(Entry(ReportIncident(0, changes=part), 1, ""))) for part in parts) < ENTRY_BYTES_MAX / 4
    )


@pytest.mark.parametrize(
    ("type_", "fields", "expected"),
    [
        ("chat", {}, "incidents"),
        ("mail", {}, "incidents"),
        ("mail", {"events": ("service.*",)}, "events"),
        ("chat", {"alerts": "events"}, "events"),
        ("webhook", {}, "events"),
        ("script", {}, "events"),
        ("webhook", {"alerts": "incidents"}, "incidents"),
    ],
)
def test_default_of_alerts(type_: str, fields: dict[str, object], expected: str) -> None:
    assert NotifyTable("ops", type_, **fields).effective_alerts == expected


def test_a_pattern_for_incidents_needs_the_key() -> None:
    table = NotifyTable("ops", "webhook", events=("incident.*",), url="https://hooks.example.net/")

    assert [key for key, _ in table.problems()] == ["events"]
    assert not list(replace(table, alerts="incidents").problems())


def subscribe(hoster: Hoster, *services: str) -> None:
    hoster.do(ReportNotification("ops", "ns1", "started"))
    switches = (AlertSwitch("ops", AlertChoice(has_incidents=True, services=services)),)
    hoster.do(ReportIncident(0, switches=switches, events_seen=hoster.state.events_next))


def test_a_filter_learns_only_the_number_of_the_servers_in_other_zones() -> None:
    hoster = Hoster()
    subscribe(hoster, "c0.example.com")
    events = switch_in_turn(hoster, "eu", up=False) + switch_in_turn(hoster, "us", up=False)
    events += switch_in_turn(hoster, "us", up=True) + switch_in_turn(hoster, "eu", up=True)
    own = [event for event in events if "filter" in event.data]

    assert not re.findall(r"192\.0|example\.org|timeout|\b(?:eu|us|c1)\b", str([event.data for event in own]))
    assert Notification("prod", own[0]).title == "c0.example.com: 1 server is down; visitors are still served"
    assert Notification("prod", own[3]).title == "c0.example.com is down; 4 servers are down"


@pytest.mark.parametrize("services", [(APP,), ("c0.example.com", "eu.example.org")])
def test_a_filter_learns_the_servers_in_its_zones(services: tuple[str, ...]) -> None:
    hoster = Hoster()
    subscribe(hoster, *services)
    own = [event for event in switch_in_turn(hoster, "eu", up=False) if "filter" in event.data]

    assert own[0].data["servers"] == "192.0.2.1"


def test_a_later_description_still_says_that_the_outage_is_over() -> None:
    hoster = Hoster()
    switch_in_turn(hoster, "eu", up=False)
    switch_in_turn(hoster, "us", up=False)
    (due,) = without_outdated(HOOK, list(enumerate(switch_in_turn(hoster, "us", up=True))))

    assert due.event.data["before"] == "critical"
    assert due.event.data["servers_count"] == "2"


@pytest.mark.parametrize("is_deleted", [False, True])
def test_the_end_of_fail_open_is_told_only_if_checks_decide_again(is_deleted: bool) -> None:
    hoster = Hoster()
    servers = [(WWW, f"192.0.4.{number}") for number in (1, 2, 3)]
    hoster.do(sited(WWW, {address: "" for _, address in servers}, fail_open=FailOpen(2, "endpoints")))
    hoster.switch(*servers, up=True)
    hoster.switch(*servers[1:], up=False)
    report(hoster)
    if is_deleted:
        hoster.do(DeleteService(from_text(WWW)), allow_empty=True)
    else:
        hoster.switch(servers[1], up=True)
    (event,) = report(hoster)

    assert ("health checks decide again" in str(Notification("prod", event).lines_below(""))) != is_deleted


def test_a_page_that_waits_outlasts_the_events_of_many_zones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.state.changes.older_events.OLDER_EVENTS_MAX", 100)
    page = Event(1, 0, 0, "incident.active", "id", {"severity": "critical"})
    older = Map({0: page})
    for number in range(1, 300):
        zone = f"c{number}.example."
        older = with_older_event(
            older, number, replace(page, kind="service.records_changed", zone=zone), FORMAT
        )

    assert older.get(0) == page
