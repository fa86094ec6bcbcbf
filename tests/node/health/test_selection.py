"""Each numbered rule of ``node.health.selection``, with a case in which it decides."""

from typing import Any

import pytest

from node.health.fail_open import FailOpen
from node.health.selection import EndpointFacts, select
from tests.support.state.machine import service

A = "192.0.2.1"
B = "192.0.2.2"
C = "192.0.2.3"
IPV6 = "2001:db8::1"
STANDBY = {"mode": "active-standby"}
HALF = {"fail_open": FailOpen(50)}
FALLBACK = {"when_down": "fallback", "fallback": (C,)}


def up(key: str, **facts: Any) -> EndpointFacts:
    return EndpointFacts(key, verdict="up", **facts)


def down(key: str, **facts: Any) -> EndpointFacts:
    return EndpointFacts(key, verdict="down", **facts)


def busy(key: str, **facts: Any) -> EndpointFacts:
    return down(key, accepts_connections=True, **facts)


CASES: dict[str, tuple[dict[str, Any], list[EndpointFacts], list[str]]] = {
    "1 drained": ({}, [up(A, override="drain"), down(B)], [B]),
    "1 forced down": ({}, [up(A, override="down")], []),
    "1 unresolved": ({}, [up("lb.test", is_unresolved=True), up(B)], [B]),
    "2 beside one that is up": ({}, [up(A), EndpointFacts(B, is_new=True)], [A]),
    "2 beside a fallback": (FALLBACK, [down(A), EndpointFacts(B, is_new=True)], [C]),
    "2 forced up": ({}, [up(A), down(B, is_new=True, override="up")], [A, B]),
    "3": ({"fail_open": FailOpen(100)}, [up(A, host="lb.test"), down(IPV6, host="lb.test")], [A]),
    "3 keeps dead IPv4": ({}, [down(A, host="lb.test"), up(IPV6, host="lb.test")], [A, IPV6]),
    "4 down": ({}, [EndpointFacts(A), down(B)], [A]),
    "4 on hold": ({}, [up(A), up(B, hold="flapping")], [A]),
    "4 on hold but needed": ({}, [down(A), up(B, hold="flapping")], [B]),
    "4 on hold but needed for IPv4": (STANDBY, [down(A), up(IPV6), up(B, priority=2, hold="flapping")], [B]),
    "5 all down": ({}, [down(A), down(B)], [A, B]),
    "5 below the share": (HALF, [up(A), down(B), down(C)], [A, B, C]),
    "5 host name counts once": (HALF, [up(A), down(B, host="lb.test"), down(C, host="lb.test")], [A]),
    "6": (STANDBY, [up(A), up(B, priority=2)], [A]),
    "6 in fail-open": (STANDBY | HALF, [down(A), down(B), up(C, priority=2)], [C]),
    "6 without IPv4": (STANDBY, [down(A), up(IPV6), up(B, priority=2)], [B]),
    "6 drained IPv4": (STANDBY, [up(A, override="drain"), up(IPV6), up(B, priority=2)], [B]),
    "6 never had IPv4": (STANDBY, [up(IPV6), up(B, priority=2)], [IPV6]),
    "7": ({"selection": "weighted"}, [up(A, weight=0), up(B)], [B]),
    "7 in fail-open": ({"selection": "weighted"} | HALF, [up(A, weight=0), down(B), down(C)], [A]),
    "8": ({"max_answers": 1}, [up(A), up(B, weight=2), up(C, priority=2, weight=3)], [B]),
    "9": ({}, [down(A), busy(B)], [B]),
    "9 standby": (STANDBY, [down(A), busy(B, priority=2)], [A]),
    "9 standby has taken over": (STANDBY, [down(A), busy(B, priority=2, has_served=True)], [B]),
    "9 share": (HALF, [down(A), busy(B)], [A, B]),
    "10 fallback": (FALLBACK, [down(A), busy(B)], [C]),
    "10 fallbacks keep their order": (FALLBACK | {"fallback": (C, A)}, [down(A), down(B)], [C, A]),
    "10 nodata": ({"when_down": "nodata"}, [down(A)], []),
    "10 last good": ({"when_down": "last_good"}, [down(A), down(B)], [A]),
    "11": ({}, [down(A), busy(B), up(IPV6)], [B, IPV6]),
    "11 fallback": (FALLBACK, [down(A), up(IPV6)], [IPV6, C]),
    "11 active priority": (STANDBY, [down(A), up(IPV6), down(B, priority=2)], [A, IPV6]),
    "11 weight 0": ({"selection": "weighted"}, [up(A, weight=0), up(IPV6)], [A, IPV6]),
    "uncheckable": (FALLBACK, [down(A), EndpointFacts(IPV6, is_uncheckable=True)], [C]),
    "families": ({"separate_families": True}, [up(A), down(B), down(IPV6)], [A, IPV6]),
    "example": ({}, [up(A, override="drain"), down(B), EndpointFacts(C, is_new=True)], [C]),
    "example, later": ({}, [up(A, override="drain"), busy(B), down(C, is_new=True)], [B]),
}


@pytest.mark.parametrize("rule", CASES)
def test_rule(rule: str) -> None:
    settings, endpoints, expected = CASES[rule]
    definition = service(*(endpoint.key for endpoint in endpoints), **settings)
    assert list(select(definition, endpoints, last=[A]).published) == expected
