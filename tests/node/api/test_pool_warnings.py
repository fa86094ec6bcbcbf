"""A write warns if it lets a pool or a fallback defeat a drain or a manual failback."""

from itertools import permutations

import pytest

from node.api.dispatch import WARNINGS_MAX
from node.api.review.pools import iter_fallback_warnings, iter_pool_warnings
from node.health.service import Failback, HostName, IpAddress
from node.state.model.command import Command, DeleteService
from node.state.model.command_types import ClearOverrides, EndpointKey, SetOverrides
from node.state.state import ZoneView
from node.state.zone_view import update_view
from node.zone.name import Name, from_text
from tests.support.api.fake_cluster import Api
from tests.support.api.review import make_outcome
from tests.support.state.hosts import COM, ORG, HostCluster, pool, record, unchecked

EU = "eu.example.com"
WWW = "www.example.org"
HOST = "host.example.org"
FIRST = "192.0.2.1"
SECOND = "192.0.2.2"
STANDBY = "192.0.2.3"
PLAIN_POOL = pool(EU, FIRST, SECOND)
POOL_WITH_FALLBACK = pool(EU, FIRST, SECOND, fallback=(IpAddress("192.0.2.9"),), when_down="fallback")
FIRST_AS_FALLBACK = pool(EU, FIRST, SECOND, fallback=(IpAddress(FIRST),), when_down="fallback")
OUTER = unchecked(WWW, EU, STANDBY, mode="active-standby", failback=Failback("manual"))
CHECKED_OUTER = pool(WWW, EU, STANDBY, mode="active-standby", failback=Failback("manual"))
FIRST_KEY = EndpointKey(from_text(EU), FIRST)


def drain(name: str, *keys: str) -> SetOverrides:
    return SetOverrides(tuple(EndpointKey(from_text(name), key) for key in keys), "drain")


def last_warnings(*commands: Command, readable: tuple[Name, ...] = (ORG, COM)) -> list[str]:
    """Apply the commands, and return the warnings about the last one."""
    cluster = HostCluster()
    cluster.do(record(HOST, "A", FIRST))
    for command in commands:
        before = cluster.state
        cluster.do(command, allow_empty=True)
    visible = update_view(ZoneView(readable=frozenset(readable)), cluster.state)
    outcome = make_outcome(before, cluster.state, command, visible=visible)
    return [*iter_fallback_warnings(outcome), *iter_pool_warnings(outcome)]


@pytest.mark.parametrize("commands", list(permutations((POOL_WITH_FALLBACK, OUTER))))
def test_pool_with_a_fallback(commands: tuple[Command, ...]) -> None:
    (warning,) = last_warnings(PLAIN_POOL, *commands)
    assert f"set the fallback on {WWW} instead" in warning


def test_drain_that_publishes_the_fallback_of_a_pool() -> None:
    (warning,) = last_warnings(POOL_WITH_FALLBACK, OUTER, drain(EU, FIRST, SECOND))
    assert f"{WWW} now publishes the fallback of {EU}" in warning


@pytest.mark.parametrize("commands", list(permutations((PLAIN_POOL, CHECKED_OUTER))))
def test_manual_failback_with_two_checks(commands: tuple[Command, ...]) -> None:
    (warning,) = last_warnings(unchecked(EU, FIRST), *commands)
    assert "without the manual failback" in warning


@pytest.mark.parametrize(
    "commands",
    [
        (FIRST_AS_FALLBACK, drain(EU, FIRST)),
        (PLAIN_POOL, drain(EU, FIRST), FIRST_AS_FALLBACK),
        (pool(EU, HOST, SECOND, fallback=(IpAddress(FIRST),), when_down="fallback"), drain(EU, HOST)),
        (pool(EU, FIRST, SECOND, fallback=(HostName(HOST),), when_down="fallback"), drain(EU, FIRST)),
    ],
)
def test_drained_fallback(commands: tuple[Command, ...]) -> None:
    (warning,) = last_warnings(*commands)
    assert f"{FIRST} will be published as the fallback" in warning


HARMLESS = {
    "documented set-up": (PLAIN_POOL, OUTER),
    "pool without a check": (unchecked(EU, FIRST), CHECKED_OUTER),
    "automatic failback": (PLAIN_POOL, pool(WWW, EU, STANDBY, mode="active-standby")),
    "only endpoint": (POOL_WITH_FALLBACK, unchecked(WWW, EU)),
    "last resort": (POOL_WITH_FALLBACK, unchecked(WWW, STANDBY, EU, mode="active-standby")),
    "unrelated change": (PLAIN_POOL, CHECKED_OUTER, pool(EU, FIRST, SECOND, ttl=17)),
    "partial drain": (POOL_WITH_FALLBACK, OUTER, drain(EU, FIRST)),
    "pool is drained first": (POOL_WITH_FALLBACK, OUTER, drain(WWW, EU), drain(EU, FIRST, SECOND)),
    "deletion": (POOL_WITH_FALLBACK, OUTER, DeleteService(from_text(WWW))),
    "drain of another endpoint": (FIRST_AS_FALLBACK, drain(EU, FIRST), drain(EU, SECOND)),
    "undrain": (FIRST_AS_FALLBACK, drain(EU, FIRST), ClearOverrides((FIRST_KEY,), ("drain",))),
    "force up": (FIRST_AS_FALLBACK, SetOverrides((FIRST_KEY,), "up")),
}


@pytest.mark.parametrize("case", HARMLESS)
def test_write_without_a_new_risk_gets_no_warning(case: str) -> None:
    assert last_warnings(*HARMLESS[case]) == []


def test_warning_needs_the_right_to_read_both_services() -> None:
    assert last_warnings(POOL_WITH_FALLBACK, OUTER, readable=(ORG,)) == []
    assert last_warnings(PLAIN_POOL, OUTER, POOL_WITH_FALLBACK, readable=(COM,)) == []


def test_api_sends_the_warning_about_a_pool(api: Api) -> None:
    api.cluster.do(unchecked("eu.example.org", FIRST, fallback=(IpAddress(SECOND),), when_down="fallback"))
    body = {"endpoints": [{"address": "eu.example.org"}, {"address": STANDBY}], "healthcheck": "none"}
    response = api.put("/v1/services/shop.example.org", json=body)
    assert response.is_success, response.text
    assert "that pool's fallback" in response.headers["Qdns-Warning"]


@pytest.mark.parametrize("query", ["", "?dry_run=true"])
def test_api_sends_the_warning_about_a_drained_fallback(api: Api, query: str) -> None:
    api.cluster.do(
        unchecked("eu.example.org", FIRST, SECOND, fallback=(IpAddress(FIRST),), when_down="fallback")
    )
    response = api.put(f"/v1/services/eu.example.org/endpoints/{FIRST}/drain{query}", json={})
    assert response.is_success, response.text
    assert "published as the fallback" in response.headers["Qdns-Warning"]


@pytest.mark.parametrize("query", ["", "&dry_run=true"])
def test_advice_on_fallbacks_does_not_hide_an_outage(api: Api, query: str) -> None:
    for number in range(WARNINGS_MAX):
        name = f"a{number}.example.org"
        api.cluster.do(unchecked(name, FIRST, SECOND, fallback=(IpAddress(FIRST),), when_down="fallback"))
    shop = "shop.example.org"
    api.cluster.do(pool(shop, FIRST, STANDBY))
    api.cluster.vote(FIRST, True, "ns1", "ns2", fqdn=from_text(shop))
    api.cluster.vote(STANDBY, False, "ns1", "ns2", fqdn=from_text(shop))
    body = {"endpoints": [f"*/{FIRST}"], "action": "drain"}
    response = api.call("POST", f"/v1/overrides?allow_empty=true{query}", json=body)
    assert f"{shop} has no healthy endpoint" in response.headers["Qdns-Warning"]
