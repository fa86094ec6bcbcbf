"""Each numbered rule of ``node.health.selection``, with a case in which it decides."""

from typing import Any

import pytest
from msgspec.structs import replace

from node.health.check import Check
from node.health.fail_open import FailOpen
from node.health.flap_damping import Failback
from node.health.selection import EndpointFacts, Selection, family_service, infer_holds, select, split_families
from node.health.service import HostName
from tests.support.state.machine import service

A = "192.0.2.1"
B = "192.0.2.2"
C = "192.0.2.3"
IPV6 = "2001:db8::1"
OTHER_IPV6 = "2001:db8::2"
WEB = "web.test"
CDN = "cdn.test"
STANDBY = {"mode": "active-standby"}
HALF = {"fail_open": FailOpen(50)}
ALL = {"fail_open": FailOpen(100)}
TWO = {"fail_open": FailOpen(2, "endpoints")}
MANUAL = {"failback": Failback("manual")}
FALLBACK = {"when_down": "fallback", "fallback": (C,)}
PUBLISHED_FALLBACK = FALLBACK | {"fallback": (A,)}
NAMED_FALLBACK = {"when_down": "fallback", "fallback": (HostName(CDN),)}
CNAME = {"answer": "cname"}
WEIGHTED = {"selection": "weighted"}
LAST_GOOD = {"when_down": "last_good"}
SEPARATE = {"separate_families": True}


def up(key: str, **facts: Any) -> EndpointFacts:
    return EndpointFacts(key, verdict="up", **facts)


def down(key: str, **facts: Any) -> EndpointFacts:
    return EndpointFacts(key, verdict="down", **facts)


def busy(key: str, **facts: Any) -> EndpointFacts:
    return down(key, accepts_connections=True, **facts)


def replica(key: str, **facts: Any) -> EndpointFacts:
    return busy(key, is_listening=True, **facts)


def foreign(key: str, **facts: Any) -> EndpointFacts:
    return busy(key, is_foreign=True, **facts)


def new(key: str) -> EndpointFacts:
    return EndpointFacts(key, is_new=True)


def unchecked(key: str) -> EndpointFacts:
    return EndpointFacts(key, is_uncheckable=True)


def ipv6_target(key: str, **facts: Any) -> EndpointFacts:
    return up(key, is_ipv6_target=True, **facts)


def apply_rules(settings: dict[str, Any], endpoints: list[EndpointFacts]) -> Selection:
    """Apply the rules to a service that has published A and lb.test so far."""
    return select(
        service(*(endpoint.key for endpoint in endpoints), **settings), endpoints, last=[A, "lb.test"]
    )


CASES: dict[str, tuple[dict[str, Any], list[EndpointFacts], list[str]]] = {
    "1 drained": ({}, [up(A, override="drain"), down(B)], [B]),
    "1 forced down": ({}, [up(A, override="down")], []),
    "1 unresolved": ({}, [up("lb.test", is_unresolved=True), up(B)], [B]),
    "2 beside one that is up": ({}, [up(A), new(B)], [A]),
    "2 beside a fallback": (FALLBACK, [down(A), new(B)], [C]),
    "2 beside a published fallback": (PUBLISHED_FALLBACK, [new(B)], [A]),
    "2 in DNS already": (FALLBACK, [new(A), down(B)], [A]),
    "2 in DNS already, and a fallback too": (
        FALLBACK | {"fallback": (HostName("lb.test"), A, C)},
        [EndpointFacts(A, is_new=True, host="lb.test")],
        [A],
    ),
    "2 in DNS beside the fallback": (
        FALLBACK | {"fallback": (HostName("lb.test"), C)},
        [new(A)],
        ["lb.test", C],
    ),
    "2 fallback without an address": (NAMED_FALLBACK, [new(B)], [B]),
    "2 fallback with an address": (FALLBACK | {"fallback": (HostName(CDN), C)}, [new(B)], [CDN, C]),
    "2 fallback of a CNAME": (CNAME | NAMED_FALLBACK, [new(WEB)], [CDN]),
    "2 beside one that is forced up": ({}, [down(A, override="up"), new(B)], [A]),
    "2 forced up": ({}, [up(A), down(B, is_new=True, override="up")], [A, B]),
    "3": (ALL, [up(A, host="lb.test"), down(IPV6, host="lb.test")], [A]),
    "3 only for host names": (ALL, [up(A), down(IPV6)], [A, IPV6]),
    "3 keeps dead IPv4": ({}, [down(A, host="lb.test"), up(IPV6, host="lb.test")], [A, IPV6]),
    "3 drained IPv4": ({}, [up(A, host=WEB, override="drain"), down(IPV6, host=WEB)], [IPV6]),
    "3 target has lost IPv4": (CNAME, [ipv6_target(WEB, lacks_ipv4=True), up(CDN, priority=2)], [CDN]),
    "3 target never had IPv4": (CNAME, [ipv6_target(WEB), up(CDN)], [WEB]),
    "3 better target has IPv4": (
        CNAME,
        [down("lb.test"), ipv6_target(WEB, priority=2), up(CDN, priority=3)],
        [CDN],
    ),
    "3 other target is down": (CNAME, [down(CDN), ipv6_target(WEB, priority=2)], [WEB]),
    "3 other target is drained": (CNAME, [up(CDN, override="drain"), ipv6_target(WEB, priority=2)], [WEB]),
    "4 down": ({}, [EndpointFacts(A), down(B)], [A]),
    "4 on hold": ({}, [up(A), up(B, hold="flapping")], [A]),
    "4 on hold but forced up": ({}, [up(A), up(B, hold="flapping", override="up")], [A, B]),
    "4 on hold but needed": ({}, [down(A), up(B, hold="flapping")], [B]),
    "4 on hold but needed for IPv4": (STANDBY, [down(A), up(IPV6), up(B, priority=2, hold="flapping")], [B]),
    "4 on hold but needed for the number": (TWO, [up(A), up(B, hold="flapping")], [A, B]),
    "4 standby on hold": (
        STANDBY,
        [up(A, hold="flapping"), up(B, priority=2, hold="flapping", has_served=True)],
        [A],
    ),
    "4 standby on hold, manual failback": (
        STANDBY | MANUAL,
        [up(A, hold="failback"), up(B, priority=2, hold="flapping", has_served=True)],
        [B],
    ),
    "4 held and steady ones are enough": (
        TWO | MANUAL,
        [up(A, hold="failback"), up(B, hold="flapping", has_served=True), up(C)],
        [B, C],
    ),
    "5 all down": ({}, [down(A), down(B)], [A, B]),
    "5 below the share": (HALF, [up(A), down(B), down(C)], [A, B, C]),
    "5 with a fallback": (ALL | FALLBACK, [up(A), down(B)], [A, B]),
    "5 enough addresses": (HALF, [up(A, host=WEB), up(B, host=WEB), down(C), down(IPV6)], [A, B]),
    "5 host name counts once": (HALF, [up(A), down(B, host="lb.test"), down(C, host="lb.test")], [A]),
    "6": (STANDBY, [up(A), up(B, priority=2)], [A]),
    "6 in fail-open": (STANDBY | HALF, [down(A), down(B), up(C, priority=2)], [C]),
    "6 in fail-open, only IPv6": (STANDBY | ALL, [down(IPV6), up(OTHER_IPV6, priority=2)], [OTHER_IPV6]),
    "6 without IPv4": (STANDBY, [down(A), up(IPV6), up(B, priority=2)], [B]),
    "6 first standby with IPv4": (STANDBY, [down(A), up(IPV6), up(B, priority=2), up(C, priority=3)], [B]),
    "6 drained IPv4": (STANDBY, [up(A, override="drain"), up(IPV6), up(B, priority=2)], [B]),
    "6 has lost IPv4": (STANDBY, [up(IPV6, host=WEB, lacks_ipv4=True), up(B, priority=2)], [B]),
    "6 never had IPv4": (STANDBY, [up(IPV6), up(B, priority=2)], [IPV6]),
    "7": (WEIGHTED, [up(A, weight=0), up(B)], [B]),
    "7 in fail-open": (WEIGHTED | HALF, [up(A, weight=0), down(B), down(C)], [A]),
    "7 needs a selection by weight": ({"max_answers": 2}, [up(A, weight=0), up(B)], [A, B]),
    "7 within a priority": (STANDBY | WEIGHTED, [up(A, weight=0), up(B, priority=2)], [A]),
    "8": ({"max_answers": 1}, [up(A), up(B, weight=2), up(C, priority=2, weight=3)], [B]),
    "8 by weight": (WEIGHTED | {"max_answers": 1}, [up(A), up(B)], [A]),
    "8 in fail-open": (HALF | {"max_answers": 1}, [down(A), down(B), up(C, priority=2)], [C]),
    "8 families": ({"max_answers": 1}, [up(A), up(IPV6)], [A]),
    "8 host name": ({"max_answers": 1}, [up(key, host=WEB) for key in (A, B, IPV6, OTHER_IPV6)], [A, IPV6]),
    "8 host name counts once": ({"max_answers": 2}, [up(A, host=WEB), up(IPV6, host=WEB), up(B)], [A, IPV6, B]),
    "8 CNAME": (CNAME, [up(WEB), up(CDN)], [WEB]),
    "8 CNAME by site": (CNAME | {"prefer": "site"}, [up(WEB), up(CDN)], [WEB, CDN]),
    "8 CNAME by weight": (CNAME | WEIGHTED, [up(WEB), up(CDN)], [WEB, CDN]),
    "8 CNAME by weight, with a standby": (CNAME | WEIGHTED, [up(WEB), up(CDN, priority=2)], [WEB]),
    "9": ({}, [down(A), busy(B)], [B]),
    "9 standby": (STANDBY, [down(A), busy(B, priority=2)], [A]),
    "9 standby has taken over": (STANDBY, [down(A), busy(B, priority=2, has_served=True)], [B]),
    "9 standby by weight": (WEIGHTED, [down(A), busy(B, weight=0)], [A]),
    "9 no standby if chosen": ({"max_answers": 2}, [down(A), busy(B, priority=2, weight=0)], [B]),
    "9 share": (HALF, [down(A), busy(B)], [A, B]),
    "10 fallback": (FALLBACK, [down(A), busy(B)], [C]),
    "10 fallbacks keep their order": (FALLBACK | {"fallback": (C, A)}, [down(A), down(B)], [C, A]),
    "10 nodata": ({"when_down": "nodata"}, [down(A)], []),
    "10 last good": ({"when_down": "last_good"}, [down(A), down(B)], [A]),
    "10 weight 0": (WEIGHTED | {"when_down": "all"}, [down(A, weight=0), down(B)], [B]),
    "11": ({}, [down(A), busy(B), up(IPV6)], [B, IPV6]),
    "11 fallback": (FALLBACK, [down(A), up(IPV6)], [IPV6, C]),
    "11 nothing is chosen": (STANDBY | FALLBACK, [down(A), down(IPV6)], [C]),
    "11 no IPv6 fallback": (FALLBACK | {"fallback": (C, OTHER_IPV6)}, [down(A), up(IPV6)], [IPV6, C]),
    "11 active priority": (STANDBY, [down(A), up(IPV6), down(B, priority=2)], [A, IPV6]),
    "11 weight 0": (WEIGHTED, [up(A, weight=0), up(IPV6)], [A, IPV6]),
    "11 any priority": ({"max_answers": 1}, [up(IPV6), up(A, priority=2)], [IPV6, A]),
    "11 not beside IPv4": (HALF, [up(A), down(B), down(C), up(IPV6), up(OTHER_IPV6)], [A, IPV6, OTHER_IPV6]),
    "13 new endpoint waits": (PUBLISHED_FALLBACK, [new(B), up(IPV6)], [IPV6, A]),
    "13 no endpoint waits": (PUBLISHED_FALLBACK, [up(B, override="drain"), up(IPV6)], [IPV6]),
    "13 IPv6 is enough": (STANDBY | PUBLISHED_FALLBACK, [up(IPV6), up(B, priority=2)], [IPV6]),
    "14": ({}, [down(A), foreign(B)], [A]),
    "14 beside one that is up": (TWO, [up(A), foreign(B)], [A]),
    # docs/limitations.md warns of this under "Wrong servers in DNS".
    "14 no other": ({}, [up(A, override="drain"), foreign(B)], [B]),
    "14 wrong check": ({}, [foreign(A), foreign(B), down(C)], [A, B]),
    "14 forced up": ({}, [up(A), foreign(B, override="up")], [A, B]),
    "15 newcomer": (LAST_GOOD, [down(A), replica(B), new(C)], [A]),
    "15 pool without a verdict": (LAST_GOOD, [down(A), replica(B), EndpointFacts(C, is_from_pool=True)], [A]),
    "15 newcomer without a replica": (LAST_GOOD, [down(A), down(B), new(C)], [C]),
    "15 newcomer that cannot be checked": (
        LAST_GOOD,
        [down(A), replica(B), EndpointFacts(C, is_new=True, is_uncheckable=True)],
        [C],
    ),
    "15 new address of the same server": (
        LAST_GOOD,
        [EndpointFacts(C, is_new=True, host="lb.test"), replica(B)],
        [C],
    ),
    "15 without the last server": (LAST_GOOD, [down(A, override="drain"), replica(B)], []),
    "15 without a replica": (LAST_GOOD, [down(A, override="drain"), down(B)], [B]),
    "15 drained replica": (LAST_GOOD, [down(A), replica(B, override="drain"), new(C)], [C]),
    "15 only server": (LAST_GOOD, [replica(B)], [B]),
    "15 promoted": (LAST_GOOD, [down(A), replica(B), up(C)], [C]),
    "15 beside IPv6": (LAST_GOOD, [replica(B), up(IPV6)], [B, IPV6]),
    "16": (TWO | FALLBACK, [down(A), up(IPV6)], [IPV6, C]),
    "16 without a fallback": (TWO, [down(A), up(IPV6)], [A, IPV6]),
    "16 standby by weight": (
        HALF | WEIGHTED,
        [down(A), down(C), down(OTHER_IPV6), up(B, weight=0), up(IPV6)],
        [OTHER_IPV6, B, IPV6],
    ),
    "uncheckable": (FALLBACK, [down(A), unchecked(IPV6)], [C]),
    "uncheckable beside one that is up": ({}, [down(A), up(B), unchecked(IPV6)], [B, IPV6]),
    "uncheckable IPv4": (FALLBACK, [unchecked(A), down(IPV6)], [C]),
    "uncheckable, unresolved": (FALLBACK, [down(A), up(WEB, is_unresolved=True), unchecked(IPV6)], [C]),
    "families": (SEPARATE, [up(A), down(B), down(IPV6)], [A, IPV6]),
    "example": ({}, [up(A, override="drain"), down(B), new(C)], [C]),
    "example, later": ({}, [up(A, override="drain"), busy(B), down(C, is_new=True)], [B]),
}


@pytest.mark.parametrize("rule", CASES)
def test_rule(rule: str) -> None:
    settings, endpoints, expected = CASES[rule]
    assert list(apply_rules(settings, endpoints).published) == expected


@pytest.mark.parametrize(
    ("rule", "reasons"),
    [
        ("1 unresolved", ["unresolved", "up"]),
        ("2 forced up", ["up", "forced up"]),
        ("3", ["up", "down"]),
        ("3 target has lost IPv4", ["standby", "up"]),
        ("9 standby", ["kept", "standby"]),
    ],
)
def test_reasons(rule: str, reasons: list[str]) -> None:
    settings, endpoints, _ = CASES[rule]
    assert [reason for _, reason in apply_rules(settings, endpoints).reasons] == reasons


@pytest.mark.parametrize(
    ("settings", "endpoints", "alerts"),
    [
        ({}, [down(A, override="drain")], set()),
        ({}, [down(WEB, is_unresolved=True)], {"is_down"}),
        ({}, [EndpointFacts(WEB, is_unresolved=True)], set()),
        ({}, [down(A)], {"is_down", "fail_open"}),
        (FALLBACK, [up(IPV6), down(A, priority=2)], {"is_down", "is_only_ipv4_down"}),
        (STANDBY, [up(IPV6), down(A, priority=2)], set()),
        (FALLBACK, [down(B, is_new=True)], {"is_down"}),
        (FALLBACK, [down(A), new(IPV6)], {"is_down"}),
        ({}, [up(IPV6), down(A, is_new=True, is_outdated=True)], set()),
        (FALLBACK, [up(IPV6), down(A, is_outdated=True)], {"is_down", "is_only_ipv4_down"}),
        (STANDBY, [up(IPV6), down(A)], {"is_down", "is_only_ipv4_down", "fail_open"}),
        (SEPARATE, [up(IPV6), down(A)], {"is_down", "is_only_ipv4_down", "fail_open"}),
    ],
)
def test_causes_of_alerts(settings: dict[str, Any], endpoints: list[EndpointFacts], alerts: set[str]) -> None:
    selection = apply_rules(settings, endpoints)
    assert {
        name for name in ("is_down", "is_only_ipv4_down", "fail_open") if getattr(selection, name)
    } == alerts


def test_host_name_without_an_address_keeps_no_outage_of_ipv4_open() -> None:
    endpoints = [up(IPV6), down(WEB, is_unresolved=True)]
    assert not select(service(IPV6, WEB), endpoints, had_lost_ipv4=True).is_down


def test_each_endpoint_counts_once() -> None:
    selection = apply_rules({}, [up(A), up(B), down(C), down(WEB, is_unresolved=True)])
    assert selection.counted == 4
    assert selection.down == 2


def test_separate_families_are_like_two_services() -> None:
    assert split_families(service(A, IPV6, **SEPARATE)) == (service(A), service(IPV6))
    assert family_service(service(A, IPV6, **SEPARATE), IPV6) == service(IPV6)


def test_server_that_fails_a_program_may_be_a_replica() -> None:
    """Rule 15."""
    definition = replace(service(A, B, **LAST_GOOD), check=Check("exec", 0))
    assert select(definition, [down(A, override="drain"), down(B)], last=[A]).published == ()


@pytest.mark.parametrize(("format_", "is_down"), [(4, False), (5, True)])
def test_service_with_only_failed_newcomers_is_down(format_: int, is_down: bool) -> None:
    """Rule 17."""
    definition = service(IPV6, when_down="fallback", fallback=(OTHER_IPV6,))
    assert select(definition, [down(IPV6, is_new=True)], format_=format_).is_down is is_down


def test_verdict_from_before_an_undrain_takes_no_service_down() -> None:
    definition = service(IPV6, when_down="fallback", fallback=(OTHER_IPV6,))
    assert not select(definition, [down(IPV6, is_new=True, is_outdated=True)]).is_down


@pytest.mark.parametrize(("others", "hold"), [([], "failback"), ([up(OTHER_IPV6)], None)])
def test_address_that_cannot_be_checked_shares_the_hold(others: list[EndpointFacts], hold: str | None) -> None:
    """Rule 18."""
    first, *_ = infer_holds([unchecked(A), up(IPV6, hold="failback"), *others])
    assert first.hold == hold
