"""One function says how a service is, and all views show its result."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from node.api_types.builders.services import service_row
from node.cli.status_view import in_dns
from node.dashboard.badges import health_badge
from node.health.check import Check
from node.health.flap_damping import Failback
from node.health.service import Endpoint, IpAddress
from node.health.terms import OverrideKind
from node.monitoring.service_problems import find_service_problems
from node.state.endpoints import current_selection
from node.state.model.command import PutService
from node.state.model.command_types import SetMaintenance
from node.state.notification import Notification
from node.state.service_explanation import find_reasons
from node.state.texts.events import event_text
from node.zone.name import from_text
from tests.support.state.hosts import pool, record, unchecked
from tests.support.state.problems import service_and_host_problems
from tests.support.state.sites import EU, HOST, IPV6, NEW, ONE, SORRY, TWO, WITH_FALLBACK, WWW, Site

DATABASE: dict[str, Any] = {"when_down": "last_good"}


# --- the states -----------------------------------------------------------------------------------

STORIES: dict[str, tuple[dict[str, Any], Callable[[Site], object], str, str]] = {
    "up": ({}, lambda site: None, "ok", "is up"),
    "degraded": ({}, lambda site: site.fail(ONE), "warning", "is degraded: 1 of 2 endpoints are down"),
    "down": (
        WITH_FALLBACK,
        lambda site: site.fail(ONE, TWO),
        "critical",
        f"is down: every endpoint is down; the fallback {SORRY} answers",
    ),
    "overridden": ({}, lambda site: site.override("down", ONE), "note", "has drained or forced endpoints"),
    "no_address": (
        {},
        lambda site: site.override("drain", ONE, TWO),
        "warning",
        "has no address: every endpoint is drained or forced down",
    ),
    "fallback": (
        WITH_FALLBACK,
        lambda site: site.override("drain", ONE, TWO),
        "note",
        f"is not served by its endpoints: the fallback {SORRY} answers",
    ),
    "maintenance": (
        {},
        lambda site: site.do(SetMaintenance(from_text(WWW), True)),
        "note",
        "is in maintenance",
    ),
}


@pytest.mark.parametrize("state", STORIES)
def test_state_of_a_service(state: str) -> None:
    fields, act, severity, statement = STORIES[state]
    site = Site(**fields)
    act(site)
    assert site.health.state == state
    assert site.health.severity == severity
    assert site.health.summary == f"{WWW} {statement}"


def test_new_service_waits_for_its_first_verdict() -> None:
    site = Site(EU)
    site.do(pool(WWW, NEW))
    assert site.health.state == "checking"
    assert site.health.summary == f"{WWW} is not checked yet: it waits for a first verdict on {NEW}"


@pytest.mark.parametrize("kind", ["drain", "down"])
def test_name_without_an_address_is_a_warning(kind: OverrideKind) -> None:
    site = Site()
    site.override(kind, ONE)
    assert site.codes() == []
    site.override(kind, TWO)
    assert site.codes() == [("no_address", "warning")]
    assert not site.stored.is_down
    assert f"{WWW} has no address" in site.explanation()
    assert health_badge(site.state, site.stored)[1] == "warn"


def test_name_without_an_address_in_maintenance_has_the_code_that_is_not_sent() -> None:
    site = Site()
    site.do(SetMaintenance(from_text(WWW), True))
    site.override("drain", ONE, TWO)
    assert site.codes() == [("down_in_maintenance", "warning")]


@pytest.mark.parametrize("answer", ["addresses", "cname"])
def test_service_whose_only_pool_is_drained_has_no_address(answer: str) -> None:
    site = Site(EU)
    site.do(unchecked(WWW, EU, answer=answer))
    site.override("drain", ONE, TWO)
    assert site.codes() == [("no_address", "warning")]


@pytest.mark.parametrize("name", [WWW, EU], ids=["own", "of a pool"])
def test_name_whose_ipv4_endpoints_are_drained_is_a_warning(name: str) -> None:
    site = Site(name)
    site.do(pool(name, ONE, TWO, IPV6))
    site.vote(name, IPV6, up=True)
    if name == EU:
        site.do(unchecked(WWW, EU))
    site.override("drain", ONE)
    assert site.codes() == []
    site.override("drain", TWO)
    assert site.codes() == [("no_address", "warning")]
    assert site.health.summary.startswith(f"{WWW} has no IPv4 address")
    assert in_dns(service_row(site.state, site.stored)).endswith("(no IPv4)")


@pytest.mark.parametrize("standbys", [(), (NEW,)], ids=str)
def test_primary_that_has_only_ipv6_on_purpose_is_up(standbys: tuple[str, ...]) -> None:
    site = Site(EU)
    site.do(pool(WWW, IPV6, *standbys, mode="active-standby"))
    site.vote(WWW, IPV6, up=True)
    assert site.health.state == "up"


def test_fallback_behind_drains_is_a_note() -> None:
    site = Site(**WITH_FALLBACK)
    site.override("drain", ONE, TWO)
    problems = find_service_problems(site.state, site.stored, site.now_ms)
    assert ("fallback_answers", "note") in [(problem.code, problem.severity) for problem in problems]
    assert in_dns(service_row(site.state, site.stored)) == "0 of 2 (fallback)"


def test_fallback_that_works_as_an_endpoint_is_not_called_a_fallback() -> None:
    site = Site(fallback=(IpAddress(TWO),), when_down="fallback")
    site.fail(ONE)
    assert site.health.fallback == ()


def test_fallback_of_a_pool_is_named() -> None:
    site = Site(EU, **WITH_FALLBACK)
    site.do(unchecked(WWW, EU))
    site.override("drain", ONE, TWO)
    assert site.health.fallback == (SORRY,)
    assert site.health.awaited == ()


def test_outage_names_the_fallback_and_the_wait() -> None:
    site = Site(**WITH_FALLBACK)
    site.fail(ONE, TWO)
    site.do(pool(WWW, ONE, TWO, NEW, **WITH_FALLBACK))
    wait = f"it waits for a first verdict on {NEW}; the fallback {SORRY} answers"
    assert site.health.summary == f"{WWW} is still down: {wait}"


def test_wait_for_a_manual_failback_is_degraded() -> None:
    site = Site(failback=Failback("manual"))
    site.fail(ONE)
    site.vote(WWW, ONE, up=True)
    assert site.health.state == "degraded"
    assert site.why(ONE) == "it is up again, but on hold"


def test_pool_that_waits_for_a_manual_failback_is_degraded() -> None:
    site = Site(EU)
    site.do(unchecked(WWW, EU, NEW, failback=Failback("manual")))
    site.fail(ONE, TWO)
    site.vote(EU, ONE, up=True)
    assert site.codes() == [("failback", "warning")]
    assert site.health.state == "degraded"


def test_fallback_is_named_beside_a_failure() -> None:
    site = Site(fallback=(IpAddress(ONE),), when_down="fallback")
    site.fail(ONE, TWO)
    site.do(SetMaintenance(from_text(WWW), True))
    assert site.health.summary.endswith(f"that are down: {ONE}; the fallback {ONE} answers")


def test_pool_that_is_down_and_waits_does_not_break_the_status_of_a_service_that_checks_it() -> None:
    site = Site(EU)
    site.do(pool(WWW, EU, SORRY))
    site.vote(WWW, SORRY, up=True)
    site.fail(ONE, TWO)
    site.do(pool(EU, ONE, TWO, NEW, "192.0.2.4"))
    site.vote(WWW, NEW, up=True)
    assert site.codes() == []
    assert site.health.awaited == ("192.0.2.4",)


# --- verdicts that are overdue --------------------------------------------------------------------


def test_first_heartbeat_is_overdue_only_after_its_limit() -> None:
    site = Site(EU)
    site.do(pool(WWW, NEW, check=Check("push", 0, lease_s=600)))
    assert site.codes(after_s=590) == []
    assert site.codes(after_s=700) == [("undecided", "warning")]


@pytest.mark.parametrize("fields", [{}, WITH_FALLBACK], ids=["empty", "fallback"])
@pytest.mark.parametrize("check", [Check("tcp", 80), Check("push", 0, lease_s=10)], ids=["tcp", "push"])
def test_drained_pool_has_no_overdue_verdict(fields: dict[str, Any], check: Check) -> None:
    site = Site(EU, **fields)
    site.do(pool(WWW, NEW, EU, check=check))
    site.vote(WWW, NEW, up=True)
    site.override("drain", ONE, TWO)
    assert site.codes(after_s=700) == []
    assert site.health.awaited == ()


def test_unchecked_service_has_no_overdue_verdict() -> None:
    site = Site(EU, **WITH_FALLBACK)
    site.do(unchecked(WWW, EU, NEW))
    site.override("drain", ONE, TWO)
    assert site.codes(after_s=700) == []
    assert site.why(SORRY) == f"the pool {EU} publishes only a fallback, so it is only a last resort"


# --- why an endpoint is not in DNS ----------------------------------------------------------------


@pytest.mark.parametrize("when_down", ["auto", "last_good", "nodata"])
@pytest.mark.parametrize("fields", [{}, {"mode": "active-standby"}, {"max_answers": 1}], ids=str)
@pytest.mark.parametrize("other", [TWO, "2001:db8::2", HOST])
def test_shortcut_gives_the_reasons_of_the_selection(
    when_down: str, fields: dict[str, Any], other: str
) -> None:
    site = Site(EU)
    site.do(record(HOST, "A", ONE, NEW))
    site.do(pool(WWW, ONE, other, when_down=when_down, **fields))
    second = NEW if other == HOST else other
    for key, up in ((ONE, True), (second, True), (ONE, False), (second, False), (ONE, True)):
        site.vote(WWW, key, up=up)
        assert find_reasons(site.stored) == dict(current_selection(site.stored).reasons)


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"mode": "active-standby"}, "it is a standby with priority 2"),
        ({"max_answers": 1}, "an answer has at most 1 endpoint"),
    ],
)
def test_standby_is_explained(fields: dict[str, Any], cause: str) -> None:
    site = Site(**fields)
    assert site.why(ONE) == ""
    assert site.why(TWO) == f"other endpoints come first; {cause}"


def test_foreign_certificate_is_explained() -> None:
    site = Site()
    site.fail(ONE, is_foreign=True, accepts_connections=True)
    site.fail(TWO)
    assert "may be a stranger's server" in site.why(ONE)
    assert "accepts no connections" not in site.explanation()


def test_newcomer_beside_a_replica_is_explained() -> None:
    site = Site(**DATABASE)
    site.fail(TWO, accepts_connections=True)
    site.fail(ONE)
    site.do(pool(WWW, ONE, TWO, NEW, **DATABASE))
    assert "beside a server that may be a replica" in site.why(NEW)


def test_empty_answer_beside_a_replica_is_explained() -> None:
    site = Site(**DATABASE)
    site.fail(TWO, accepts_connections=True)
    site.override("drain", ONE)
    cause = "because last_good does not move to a server that may be a replica"
    assert site.health.summary.endswith(f"no address is published, {cause}")
    assert site.health.summary in site.explanation()


def test_dead_fallback_that_is_left_out_is_explained() -> None:
    site = Site(fallback=(IpAddress(ONE),), when_down="fallback")
    site.override("drain", ONE)
    site.fail(ONE, TWO)
    assert f"the fallback {ONE} is left out" in site.explanation()
    assert "every counted endpoint is down: the last published addresses stay" in site.explanation()


def test_drained_fallback_that_answers_is_explained() -> None:
    site = Site(fallback=(IpAddress(ONE),), when_down="fallback")
    site.override("drain", ONE)
    site.fail(TWO)
    assert f"{ONE} is published: it is drained, but it answers as the fallback" in site.explanation()


def test_drain_and_force_are_both_shown() -> None:
    site = Site()
    site.override("down", ONE)
    site.override("drain", ONE)
    notes = service_and_host_problems(site.state, site.now_ms)
    assert [note.code for note in notes] == ["drained", "forced"]
    assert site.why(ONE) == "it is drained and forced down"
    assert "forced down since" in site.explanation()


def test_running_and_planned_maintenance_are_both_shown() -> None:
    site = Site()
    site.do(SetMaintenance(from_text(WWW), True))
    site.do(SetMaintenance(from_text(WWW), True, from_ms=site.now_ms + 3_600_000))
    running, planned = service_and_host_problems(site.state, site.now_ms)
    assert (running.code, planned.code) == ("maintenance", "maintenance_planned")
    assert "off" not in planned.next
    assert "maintenance planned from" in site.explanation()


# --- messages -------------------------------------------------------------------------------------


def test_messages_name_the_pool_that_is_down() -> None:
    site = Site(EU)
    site.do(unchecked(WWW, EU, NEW))
    site.fail(ONE, TWO)
    assert event_text(site.last_verdict()) == f"up -> down (the pool {EU} is down)"
    assert [problem.text for problem in site.problems()] == [f"{WWW} {EU} is withdrawn: the pool {EU} is down"]


@pytest.mark.parametrize(("format_", "cause"), [(4, "it has no check"), (5, f"the pool {EU} has recovered")])
def test_recovered_pool_is_the_cause(format_: int, cause: str) -> None:
    site = Site(EU)
    site.state = replace(site.state, format=format_)
    site.do(unchecked(WWW, EU, NEW))
    site.fail(ONE, TWO)
    site.vote(EU, ONE, up=True)
    assert event_text(site.last_verdict()) == f"down -> up ({cause})"


@pytest.mark.parametrize(("key", "name"), [(ONE, "web1"), (TWO, "")])
def test_webhook_has_the_name_of_the_endpoint(key: str, name: str) -> None:
    site = Site()
    endpoints = (Endpoint(IpAddress(ONE), name="web1"), Endpoint(IpAddress(TWO)))
    site.do(PutService(replace(site.stored.service, endpoints=endpoints)))
    site.fail(key)
    assert Notification("prod", site.last_verdict(), state=site.state).body()["endpoint_name"] == name
