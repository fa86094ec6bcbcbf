"""What status, alerts, explanations and refusals say when IPv4 and IPv6 fail separately."""

import pytest
from msgspec.structs import replace

from node.api_types.problems import StatusProblem
from node.health.check import Check
from node.health.fail_open import FailOpen
from node.health.hosts import pack_address
from node.health.service import Endpoint, HostName, IpAddress, Service
from node.monitoring.service_problems import find_service_problems
from node.state.endpoints import why_needed
from node.state.event_queries import newest_events
from node.state.model.command import ChangeZone, PutService, PutZone, ZoneSettings
from node.state.model.command_types import PutRRset, SetOverrides, WithdrawnVote, WithdrawVotes
from node.state.publishers import record_values
from node.state.service_explanation import explain_service
from node.state.state import ServiceState
from node.state.texts.events import event_text
from node.state.texts.titles import write_title
from node.zone.name import from_text
from node.zone.rrset import AAAA, A, make_rrset
from tests.support.state.services import ONE, THREE, TWO, ServiceCluster
from tests.support.state.strategies import NODES, WWW, ZONE, endpoint_keys

ONE_V6 = "2001:db8::1"
TWO_V6 = "2001:db8::2"
SETTINGS = ZoneSettings((from_text("ns.example.com"),), from_text("hostmaster.example.com"))
HOUR_MS = 3_600_000
DOWN_FOR_IPV4 = "down for IPv4: no healthy IPv4 endpoint is in DNS"
WITH_FALLBACK = {"when_down": "fallback", "fallback": (IpAddress(THREE),)}


def make_cluster(*priorities: tuple[str, ...], unchecked: str = "", **fields: object) -> ServiceCluster:
    """Return a service with these addresses for each priority. All are up, except one that no node can check."""
    endpoints = tuple(
        Endpoint(IpAddress(address), priority=priority)
        for priority, addresses in enumerate(priorities, 1)
        for address in addresses
    )
    mode = "active-standby" if len(priorities) > 1 else "active-active"
    defaults = {"endpoints": endpoints, "mode": mode, "fail_open": FailOpen(1, "endpoints")}
    cluster = ServiceCluster(**defaults | fields)
    for endpoint in endpoints:
        for node in NODES:
            if endpoint.key == unchecked:
                cluster.do(WithdrawVotes(node, (WithdrawnVote(WWW, unchecked, "no route"),)))
            else:
                cluster.cast(endpoint.key, True, node)
    return cluster


def stored(cluster: ServiceCluster) -> ServiceState:
    return cluster.state.services[WWW]


def problems(cluster: ServiceCluster) -> dict[str, StatusProblem]:
    found = find_service_problems(cluster.state, stored(cluster), cluster.now_ms + HOUR_MS)
    return {problem.code: problem for problem in found}


def explanation(cluster: ServiceCluster, address: str) -> list[str]:
    explained = explain_service(cluster.state, stored(cluster))
    return [line.text for endpoint in explained if endpoint.address == address for line in endpoint.lines]


def outage_titles(cluster: ServiceCluster) -> list[str]:
    events = [event for event in newest_events(cluster.state) if event.kind in ("service.down", "service.up")]
    titles = [write_title([event], cluster.state) for event in reversed(events)]
    return [title.removeprefix("www.example.org: ") for title in titles]


def drain(*addresses: str) -> SetOverrides:
    return SetOverrides(endpoint_keys(*addresses), "drain")


@pytest.mark.parametrize(
    ("fields", "effect"),
    [
        ({}, f"{ONE} stays published"),
        (WITH_FALLBACK, f"the fallback {THREE} answers"),
        ({"when_down": "nodata"}, "A queries get no address"),
    ],
)
def test_service_is_down_for_ipv4(fields: dict[str, object], effect: str) -> None:
    cluster = make_cluster((ONE, ONE_V6), **fields)
    cluster.cast(ONE, False)

    problem = problems(cluster)["service_down"]
    assert problem.severity == "critical"
    assert problem.text == f"www.example.org is {DOWN_FOR_IPV4}; {effect}"
    assert outage_titles(cluster) == [DOWN_FOR_IPV4]
    assert f"is {DOWN_FOR_IPV4}; {effect}" in "\n".join(explanation(cluster, ONE))


def test_explanation_says_why_a_priority_is_passed_over() -> None:
    cluster = make_cluster((ONE, ONE_V6), (TWO, TWO_V6))
    assert not any("passed over" in line for line in explanation(cluster, TWO_V6))

    cluster.cast(ONE, False)
    assert cluster.published == (TWO, TWO_V6)
    headline = explanation(cluster, ONE_V6)[0]
    assert headline.endswith("priority 1 is passed over, because it has no IPv4 endpoint that is ready")
    assert list(problems(cluster)) == ["endpoint_down"]
    assert outage_titles(cluster) == []


def test_unchecked_address_is_said_to_count_as_down() -> None:
    cluster = make_cluster((ONE, ONE_V6), (TWO, TWO_V6), unchecked=ONE_V6)
    assert "cannot be withdrawn by their own health check" in problems(cluster)["undecided"].text

    cluster.cast(ONE, False)
    assert (
        "such endpoints count as down, like the addresses of the other IP version"
        in problems(cluster)["undecided"].text
    )
    first, *_, last = explanation(cluster, ONE_V6)
    assert first.startswith(f"{ONE_V6} is not published: too few nodes can check it, so it counts as down")
    assert last == "it counts as up again when one of those addresses is up"


def test_withdrawn_vote_can_complete_an_outage() -> None:
    cluster = make_cluster((ONE,), endpoints=(Endpoint(IpAddress(ONE)), Endpoint(IpAddress(ONE_V6))))
    cluster.cast(ONE, False)
    cluster.do(WithdrawVotes(NODES[0], (WithdrawnVote(WWW, ONE_V6, "no route"),)))
    assert outage_titles(cluster) == [DOWN_FOR_IPV4, "every endpoint is down"]
    assert explanation(cluster, ONE_V6)[0].endswith("but it stays published")


def test_outage_alerts_again_when_it_widens_but_not_when_it_narrows() -> None:
    cluster = make_cluster((ONE, ONE_V6))
    for address, is_up in ((ONE, False), (ONE_V6, False), (ONE_V6, True), (ONE, True)):
        cluster.cast(address, is_up)
    assert outage_titles(cluster) == [DOWN_FOR_IPV4, "every endpoint is down", "an endpoint is up again"]


def test_removal_of_the_dead_ipv4_address_is_not_called_a_recovery() -> None:
    cluster = make_cluster((ONE, ONE_V6))
    cluster.cast(ONE, False)
    cluster.do(drain(ONE))
    assert outage_titles(cluster) == [DOWN_FOR_IPV4]

    cluster.do(PutService(replace(stored(cluster).service, endpoints=(Endpoint(IpAddress(ONE_V6)),))))
    assert outage_titles(cluster) == [DOWN_FOR_IPV4, "no IPv4 endpoint is in use any more"]


def test_drain_of_all_endpoints_is_not_called_a_recovery() -> None:
    cluster = make_cluster((ONE, ONE_V6), **WITH_FALLBACK)
    cluster.cast(ONE, False)
    cluster.do(drain(ONE, ONE_V6))
    event = next(event for event in newest_events(cluster.state) if event.kind == "service.up")
    assert event_text(event) == "no endpoint is in use any more"


def test_problem_says_that_only_ipv4_is_down() -> None:
    cluster = make_cluster((ONE, ONE_V6))
    cluster.cast(ONE, False)

    assert problems(cluster)["service_down"].state == "ipv4_down"


def test_fallback_host_name_gives_only_its_ipv4_addresses() -> None:
    cluster = make_cluster((ONE, ONE_V6))
    name = from_text("sorry.example.org")
    rrsets = (make_rrset(name, A, 5, [pack_address(TWO)]), make_rrset(name, AAAA, 5, [pack_address(TWO_V6)]))
    cluster.do(PutZone(ZONE, SETTINGS))
    cluster.do(ChangeZone(ZONE, tuple(map(PutRRset, rrsets))))
    service = replace(stored(cluster).service, when_down="fallback", fallback=(HostName("sorry.example.org"),))
    cluster.do(PutService(service))

    cluster.cast(ONE, False)
    assert set(record_values(stored(cluster))) == {TWO, ONE_V6}


def test_service_that_takes_only_ipv6_ignores_an_inner_outage_for_ipv4() -> None:
    cluster = make_cluster((ONE, ONE_V6))
    outer = from_text("six.example.org")
    cluster.do(PutZone(ZONE, SETTINGS))
    endpoints = (Endpoint(HostName("www.example.org")),)
    cluster.do(PutService(Service(outer, ZONE, Check("none", 0), endpoints, family="ipv6", when_down="nodata")))

    cluster.cast(ONE, False)
    assert record_values(cluster.state.services[outer]) == (ONE_V6,)
    cluster.cast(ONE_V6, False)
    assert record_values(cluster.state.services[outer]) == ()


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"when_down": "nodata"}, "no other IPv4 endpoint is healthy"),
        (WITH_FALLBACK, ""),
    ],
)
def test_drained_server_is_needed_for_ipv4_unless_a_fallback_answers(
    fields: dict[str, object], reason: str
) -> None:
    cluster = make_cluster((ONE, TWO, TWO_V6), **fields)
    cluster.do(drain(ONE))
    cluster.cast(TWO, False)
    assert why_needed(stored(cluster), {ONE}) == reason


def test_dead_a_records_may_change_only_if_none_worked() -> None:
    cluster = make_cluster((ONE, ONE_V6), (TWO, TWO_V6))
    cluster.cast(TWO, False)
    assert f"publish {TWO}, which is down" in cluster.do_refused(drain(ONE, ONE_V6)).detail

    cluster.cast(ONE, False)
    cluster.do(drain(ONE, ONE_V6))
    assert cluster.published == (TWO, TWO_V6)


@pytest.mark.parametrize(("fields", "answer"), [({}, TWO), (WITH_FALLBACK, THREE)])
def test_first_ipv4_address_that_is_down_starts_an_outage(fields: dict[str, object], answer: str) -> None:
    cluster = make_cluster((ONE_V6,), **fields)
    endpoints = (Endpoint(IpAddress(ONE_V6)), Endpoint(IpAddress(TWO)))
    cluster.do(PutService(replace(stored(cluster).service, endpoints=endpoints)))
    assert cluster.published == (ONE_V6,)

    cluster.cast(TWO, False)
    assert cluster.published == (ONE_V6, answer)
    assert outage_titles(cluster) == [DOWN_FOR_IPV4]


def test_fallback_gives_the_a_records_beside_a_standby_without_ipv4() -> None:
    cluster = make_cluster((ONE, ONE_V6), (TWO_V6,), **WITH_FALLBACK)
    cluster.cast(ONE, False)
    cluster.cast(ONE_V6, False)
    assert cluster.published == (TWO_V6, THREE)


def test_fallback_leaves_with_the_last_ipv4_endpoint() -> None:
    cluster = make_cluster((ONE, ONE_V6), **WITH_FALLBACK)
    cluster.cast(ONE, False)
    cluster.do(
        PutService(replace(stored(cluster).service, endpoints=(Endpoint(IpAddress(ONE_V6)),))), allow_empty=True
    )
    assert cluster.published == (ONE_V6,)


def test_fallback_that_is_added_during_the_repair_answers() -> None:
    cluster = make_cluster((ONE, ONE_V6))
    cluster.cast(ONE, False)
    cluster.do(drain(ONE))
    cluster.do(PutService(replace(stored(cluster).service, **WITH_FALLBACK)))
    assert cluster.published == (ONE_V6, THREE)


def test_host_name_without_addresses_keeps_no_outage_open() -> None:
    cluster = make_cluster((ONE_V6,))
    endpoints = (Endpoint(IpAddress(ONE_V6)), Endpoint(HostName("gone.example.net")))
    cluster.do(PutService(replace(stored(cluster).service, endpoints=endpoints)))
    cluster.cast(ONE_V6, False)
    cluster.cast(ONE_V6, True)
    assert outage_titles(cluster) == ["every endpoint is down", "an endpoint is up again"]
