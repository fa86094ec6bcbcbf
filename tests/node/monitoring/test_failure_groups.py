"""The status of names above pools: one line for each cause, and what a limited client learns."""

from types import SimpleNamespace
from typing import cast

import pytest
from msgspec.structs import replace

from node.api_types.problem_summary import describe_services, merge_problems
from node.api_types.problems import StatusProblem
from node.api_types.status import ClusterStatus
from node.dns.explain import explain
from node.health.fail_open import read_fail_open
from node.health.service import IpAddress
from node.monitoring.failure_groups import find_failure_groups
from node.state.event_queries import newest_events
from node.state.health_report import health_of_service
from node.state.state import State, ZoneView
from node.state.texts.events import event_text
from node.state.zone_view import update_view
from node.zone.name import from_text
from node.zone.rrset import A
from tests.support.state.hosts import COM, HostCluster, pool, record, unchecked
from tests.support.state.problems import service_and_host_problems
from tests.support.state.regions import APP, CUSTOMER, EU, EU_1, EU_2, US, US_1, US_2, TwoRegions

_SEVERITIES = ("critical", "warning", "note")


def status_of(state: State) -> ClusterStatus:
    problems = service_and_host_problems(state, 0)
    problems.sort(key=lambda problem: _SEVERITIES.index(problem.severity))
    groups = find_failure_groups(state, problems)
    return cast("ClusterStatus", SimpleNamespace(problems=problems, failure_groups=groups, behind="", nodes=[]))


def lines_of(state: State) -> list[StatusProblem]:
    return [problem for problem in merge_problems(status_of(state)) if problem.severity != "note"]


def customer_view(regions: TwoRegions) -> ZoneView:
    return update_view(ZoneView(readable=frozenset({COM})), regions.state)


def test_the_loss_of_a_region_is_one_warning_with_its_effect() -> None:
    regions = TwoRegions(pool=True)

    regions.fail(EU_1, EU_2)

    (line,) = lines_of(regions.state)
    assert line.severity == "warning"
    assert line.text.startswith(f"site eu: {EU_1} and {EU_2} are down")
    assert line.text.endswith(f"{APP} and {CUSTOMER} now use site us; visitors are served")


def test_the_loss_of_both_regions_is_one_critical_line() -> None:
    regions = TwoRegions(pool=True)

    regions.fail(EU_1, EU_2, US_1, US_2)

    (line,) = lines_of(regions.state)
    assert line.severity == "critical"
    assert line.text.startswith(f"{APP} and {CUSTOMER} are down")


@pytest.mark.parametrize(
    ("reasons", "expected"),
    [
        (("timeout", "timeout", "timeout"), "(timeout)"),
        (("timeout", "HTTP 503", "HTTP 503"), "(HTTP 503 or timeout)"),
        (("timeout", "HTTP 503", "HTTP 500"), "or another reason)"),
    ],
)
def test_a_line_does_not_give_one_reason_for_different_failures(
    reasons: tuple[str, ...], expected: str
) -> None:
    regions = TwoRegions(pool=True)

    for service, server, reason in zip((EU, EU, US), (EU_1, EU_2, US_1), reasons, strict=True):
        regions.vote(service, server, up=False, evidence=reason)

    (line,) = lines_of(regions.state)
    assert expected in line.text


def test_a_pool_without_the_mark_stays_critical() -> None:
    regions = TwoRegions()

    regions.fail(EU_1, EU_2)

    (line,) = lines_of(regions.state)
    assert line.severity == "critical"
    assert line.text.startswith(f"{EU} is down")


def test_a_line_names_every_dead_server_of_its_services() -> None:
    cluster = HostCluster()
    services = {"main": (EU_1, EU_2), "a": (EU_1, US_1), "b": (EU_1, US_1)}
    for name, addresses in services.items():
        cluster.do(pool(f"{name}.example.org", *addresses))
        for address in addresses:
            cluster.vote(f"{name}.example.org", address, up=address == US_1)

    (line,) = lines_of(cluster.state)

    assert line.text.startswith(f"main.example.org is down; {EU_1} and {EU_2} are down")


def test_failures_that_share_nothing_keep_their_own_problems() -> None:
    cluster = HostCluster()
    for name, address in (("a.example.org", EU_1), ("b.example.org", US_1)):
        cluster.do(pool(name, address))
        cluster.vote(name, address, up=False)

    assert [line.subject for line in lines_of(cluster.state)] == ["a.example.org", "b.example.org"]


def test_all_names_above_a_pool_in_maintenance_show_its_dead_server() -> None:
    regions = TwoRegions()
    regions.begin_maintenance(EU)

    regions.fail(EU_1)

    problems = status_of(regions.state).problems
    assert {problem.subject for problem in problems if problem.code == "down_in_maintenance"} == {
        EU,
        APP,
        CUSTOMER,
    }
    (line,) = lines_of(regions.state)
    assert line.text.endswith("a maintenance prevents the failover")
    assert health_of_service(regions.state, regions.stored(APP)).dead == (EU_1,)


@pytest.mark.parametrize(("is_marked", "severity"), [(True, "note"), (False, "warning")])
def test_an_empty_pool_is_only_a_note_if_nobody_visits_it(is_marked: bool, severity: str) -> None:
    regions = TwoRegions(pool=is_marked)

    regions.override("drain", EU, EU_1, EU_2)

    status = status_of(regions.state)
    assert [problem.severity for problem in status.problems if problem.code == "no_address"] == [severity]
    assert describe_services(status) == ("" if is_marked else f"{EU} is missing addresses")


def test_a_name_is_degraded_by_a_server_that_only_its_pool_knows() -> None:
    regions = TwoRegions()

    regions.fail(EU_1)

    health = health_of_service(regions.state, regions.stored(APP))
    assert health.state == "degraded"
    assert health.summary.endswith(f"{EU_1} of {EU} is down")
    assert [cause.site for cause in health.causes] == ["eu"]


def test_a_customer_learns_of_the_outage_of_her_alias_but_not_of_the_pools() -> None:
    regions = TwoRegions()
    regions.fail(EU_1, EU_2, US_1, US_2)
    view = customer_view(regions)

    (line,) = lines_of(view)
    explanation = " ".join(line.text for line in explain(view, from_text(CUSTOMER), A).lines)

    assert line.subject == CUSTOMER
    assert line.severity == "critical"
    assert "impact down" in explanation
    assert EU not in line.text + explanation
    assert US_1 not in line.text + explanation


def test_the_service_of_a_customer_has_no_cause_of_another_zone() -> None:
    regions = TwoRegions()
    regions.do(unchecked("own.example.com", APP))
    regions.fail(US_1)
    view = customer_view(regions)

    health = health_of_service(view, view.services[from_text("own.example.com")])

    assert health.impact == "degraded"
    assert health.causes == ()
    assert US_1 not in health.summary


def test_the_kept_health_of_an_administrator_does_not_reach_a_customer() -> None:
    regions = TwoRegions()
    regions.do(unchecked("own.example.com", APP))
    regions.fail(US_1)
    stored = regions.stored("own.example.com")
    assert health_of_service(regions.state, stored).causes

    view = replace(
        customer_view(regions), services=customer_view(regions).services.set(stored.service.fqdn, stored)
    )

    assert health_of_service(view, stored).causes == ()


def test_the_events_of_a_name_do_not_call_a_failed_server_of_its_pool_removed() -> None:
    regions = TwoRegions()

    regions.fail(EU_1)

    event = next(event for event in newest_events(regions.state) if event.subject == f"{APP}.")
    assert event_text(event).startswith(f"{EU_1} withdrawn (dropped by its pool or host name, or deleted here)")


def test_a_line_follows_a_change_that_leaves_the_problems_as_they_are() -> None:
    regions = TwoRegions(pool=True)
    regions.fail(EU_1)
    assert CUSTOMER in lines_of(regions.state)[0].text

    regions.do(record(CUSTOMER, "ALIAS"))

    assert CUSTOMER not in lines_of(regions.state)[0].text


def test_a_name_is_failing_if_a_pool_fails_open_to_the_fallback_of_another() -> None:
    regions = TwoRegions(pool=True, fallback=(IpAddress("198.51.100.1"),), when_down="fallback")
    regions.do(unchecked("both.example.org", EU, US, pool=True, fail_open=read_fail_open("100%")))
    regions.do(unchecked("top.example.org", "both.example.org"))

    regions.fail(EU_1, EU_2)

    problems = status_of(regions.state).problems
    assert [problem.text for problem in problems if problem.severity == "critical"] == [
        "top.example.org is failing: the fallback 198.51.100.1 answers"
    ]


def test_a_line_says_that_its_names_are_down_only_for_ipv4() -> None:
    cluster = HostCluster()
    for name in ("api.example.org", "www.example.org"):
        cluster.do(pool(name, EU_1, "2001:db8::1"))
        cluster.vote(name, "2001:db8::1", up=True)
        cluster.vote(name, EU_1, up=False)

    (line,) = lines_of(cluster.state)

    assert line.text.startswith("api.example.org and www.example.org are down for IPv4")
