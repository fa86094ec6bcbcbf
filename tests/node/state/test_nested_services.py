"""A service whose endpoints are other services (pools) fails over as if it had their servers itself."""

from collections.abc import Sequence
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from node.health.service import Endpoint, IpAddress
from node.health.terms import is_ipv6
from node.state.model.command import DeleteService, DeleteZone, PutService
from node.state.model.command_types import ClearOverrides, EndpointKey, SetOverrides
from node.state.service_explanation import explain_service
from node.state.texts.events import event_text
from node.zone.name import from_text
from tests.support.seeds import read_seeds
from tests.support.state.hosts import COM, LB, HostCluster, alias, pool, record, unchecked, unvalidated

SHOP = "shop.example.org"
FLAT = "flat.example.org"
MIDDLE = "middle.example.org"
EU = "eu.example.com"
US = "us.example.org"
EU_V4 = "192.0.2.1"
EU_V6 = "2001:db8::1"
US_V4 = "192.0.2.2"
OTHER_V6 = "2001:db8::3"
FALLBACK = "192.0.2.9"


def by_priority(command: PutService, priorities: Sequence[Sequence[str]]) -> PutService:
    """Return the service in the mode ``active-standby``, with these endpoints for each priority."""
    endpoints = tuple(
        Endpoint(unvalidated(key), priority=priority)
        for priority, keys in enumerate(priorities, 1)
        for key in keys
    )
    return PutService(replace(command.service, endpoints=endpoints, mode="active-standby"))


def add_healthy(cluster: HostCluster, name: str, *addresses: str, **fields: Any) -> None:
    cluster.do(pool(name, *addresses, **fields))
    for address in addresses:
        cluster.vote(name, address, up=True)


def drain(cluster: HostCluster, name: str, address: str) -> None:
    cluster.do(SetOverrides((EndpointKey(from_text(name), address),), "drain"), allow_empty=True)


def undrain(cluster: HostCluster, name: str, address: str) -> None:
    cluster.do(ClearOverrides((EndpointKey(from_text(name), address),)), allow_empty=True)


def resolve(cluster: HostCluster, name: str) -> list[str]:
    """Return the addresses that a visitor gets, after all CNAMEs."""
    answer = cluster.answer(name)
    return resolve(cluster, answer) if ".example." in answer else answer.split()


def explanation(cluster: HostCluster) -> str:
    endpoints = explain_service(cluster.state, cluster.state.services[from_text(SHOP)])
    return "\n".join(line.text for endpoint in endpoints for line in endpoint.lines)


@pytest.fixture
def cluster() -> HostCluster:
    cluster = HostCluster()
    add_healthy(cluster, EU, EU_V4, EU_V6)
    add_healthy(cluster, US, US_V4)
    return cluster


# --- compared with a service that has no pools ----------------------------------------------------


def draw_priorities(random: Random) -> list[list[str]]:
    """Return the addresses of each priority. Some priorities have only one family."""
    priorities = []
    for number in range(1, random.randint(2, 3) + 1):
        candidates = [
            f"192.0.2.{number}1",
            f"192.0.2.{number}2",
            f"2001:db8::{number}1",
            f"2001:db8::{number}2",
        ]
        priorities.append(random.sample(candidates, random.randint(1, 3)))
    return priorities


def wrap(cluster: HostCluster, random: Random, name: str) -> str:
    """Return a name that leads to this one through up to two services or ALIAS records."""
    for _ in range(random.choice((0, 0, 1, 2))):
        outer = f"to-{name}"
        wrappers = (alias(outer, name), unchecked(outer, name), unchecked(outer, name, answer="cname"))
        cluster.do(random.choice(wrappers))
        name = outer
    return name


@pytest.mark.parametrize("answer", ["addresses", "cname"])
@pytest.mark.parametrize("seed", read_seeds("QDNS_NESTED_SEEDS", range(12)))
def test_pools_give_working_ipv4_whenever_a_flat_service_does(seed: int, answer: str) -> None:
    """This knows none of the rules, so it cannot share a mistake with them."""
    random = Random(seed)
    priorities = draw_priorities(random)
    pools = {f"pool{number}.example.org": addresses for number, addresses in enumerate(priorities)}
    when_down = random.choice(("auto", "auto", "nodata", "last_good"))

    cluster = HostCluster()
    cluster.do(by_priority(pool(FLAT, when_down=when_down), priorities))
    for name, addresses in pools.items():
        add_healthy(cluster, name, *addresses, when_down=when_down)
        for address in addresses:
            cluster.vote(FLAT, address, up=True)
    endpoints = [wrap(cluster, random, name) for name in pools]
    cluster.do(unchecked(SHOP, *endpoints, mode="active-standby", answer=answer))

    dead: set[str] = set()
    drained: set[str] = set()
    history = [f"priorities {priorities}, endpoints {endpoints}, when_down {when_down}"]

    def gives_working_ipv4(name: str) -> bool:
        return any(not is_ipv6(address) for address in set(resolve(cluster, name)) - dead - drained)

    for _ in range(30):
        pool_name = random.choice(list(pools))
        address = random.choice(pools[pool_name])
        if random.random() < 0.5:
            dead ^= {address}
        else:
            drained ^= {address}
            change = drain if address in drained else undrain
            change(cluster, FLAT, address)
            change(cluster, pool_name, address)
        cluster.vote(FLAT, address, up=address not in dead)
        cluster.vote(pool_name, address, up=address not in dead)

        history.append(f"dead {sorted(dead)}, drained {sorted(drained)}: {resolve(cluster, SHOP)}")
        assert gives_working_ipv4(SHOP) or not gives_working_ipv4(FLAT), "\n".join(history)


# --- a pool without its IPv4 addresses ------------------------------------------------------------

OUTER_SETTINGS = [
    {"mode": "active-standby"},
    {"answer": "cname"},
    {"mode": "active-standby", "answer": "cname"},
]


@pytest.mark.parametrize("fields", OUTER_SETTINGS)
def test_drain_of_the_dead_address_keeps_the_failover(cluster: HostCluster, fields: dict[str, str]) -> None:
    cluster.do(unchecked(SHOP, EU, US, **fields))
    cluster.vote(EU, EU_V4, up=False)
    drain(cluster, EU, EU_V4)
    assert resolve(cluster, SHOP) == [US_V4]
    assert "eu.example.com is not published: it is down" in explanation(cluster)

    undrain(cluster, EU, EU_V4)
    assert resolve(cluster, SHOP) == [US_V4]

    cluster.vote(EU, EU_V4, up=True)
    assert resolve(cluster, SHOP) == [EU_V4, EU_V6]


@pytest.mark.parametrize("fields", OUTER_SETTINGS)
def test_explanation_says_why_a_pool_is_passed_over(cluster: HostCluster, fields: dict[str, str]) -> None:
    cluster.do(unchecked(SHOP, EU, US, **fields))
    drain(cluster, EU, EU_V4)
    assert "priority 1 is passed over, because it has no IPv4 endpoint that is ready" in explanation(cluster)


@pytest.mark.parametrize("fields", OUTER_SETTINGS)
def test_pool_without_ipv4_is_better_than_a_dead_one(cluster: HostCluster, fields: dict[str, str]) -> None:
    cluster.do(unchecked(SHOP, EU, US, **fields))
    drain(cluster, EU, EU_V4)
    cluster.vote(US, US_V4, up=False)
    assert resolve(cluster, SHOP) == [EU_V6]


def test_weighted_cname_passes_over_a_pool_of_the_same_priority(cluster: HostCluster) -> None:
    cluster.do(by_priority(unchecked(SHOP, answer="cname", selection="weighted"), [[EU, US]]))
    assert cluster.state.services[from_text(SHOP)].published == (EU, US)

    drain(cluster, EU, EU_V4)
    assert cluster.state.services[from_text(SHOP)].published == (US,)
    assert "has none of its IPv4 endpoints in DNS" in explanation(cluster)


@pytest.mark.parametrize("fields", OUTER_SETTINGS)
@pytest.mark.parametrize(
    "primary",
    [
        pytest.param(unchecked(MIDDLE, EU_V6), id="no IPv4 endpoint"),
        pytest.param(unchecked(MIDDLE, EU, US, family="ipv6"), id="family"),
        pytest.param(unchecked(MIDDLE, EU_V6, EU_V4, mode="active-standby"), id="IPv4 only as a standby"),
    ],
)
def test_pool_with_only_ipv6_by_design_stays_active(
    cluster: HostCluster, primary: PutService, fields: dict[str, str]
) -> None:
    cluster.do(primary)
    cluster.do(unchecked(SHOP, MIDDLE, US, **fields))
    assert resolve(cluster, SHOP) == [EU_V6]


def test_ipv4_of_a_standby_counts_once_it_has_taken_over(cluster: HostCluster) -> None:
    cluster.do(by_priority(pool(MIDDLE), [[OTHER_V6], [EU_V4, EU_V6]]))
    cluster.do(unchecked(SHOP, MIDDLE, US, mode="active-standby"))
    drain(cluster, MIDDLE, EU_V4)
    assert resolve(cluster, SHOP) == [OTHER_V6]

    cluster.vote(MIDDLE, OTHER_V6, up=False)
    assert resolve(cluster, SHOP) == [US_V4]


def test_ipv4_of_any_priority_counts_with_separate_families(cluster: HostCluster) -> None:
    add_healthy(cluster, MIDDLE, EU_V6, EU_V4, mode="active-standby", separate_families=True)
    cluster.do(unchecked(SHOP, MIDDLE, US, mode="active-standby"))
    drain(cluster, MIDDLE, EU_V4)
    assert resolve(cluster, SHOP) == [US_V4]


def test_removal_of_the_drained_address_reaches_the_outermost_service(cluster: HostCluster) -> None:
    """The ALIAS in between keeps the same addresses."""
    cluster.do(alias(MIDDLE, EU))
    cluster.do(unchecked(SHOP, MIDDLE, US, mode="active-standby"))
    drain(cluster, EU, EU_V4)
    assert resolve(cluster, SHOP) == [US_V4]

    cluster.do(pool(EU, EU_V6))
    assert resolve(cluster, SHOP) == [EU_V6]


def test_deleted_host_name_that_had_ipv4_still_counts(cluster: HostCluster) -> None:
    cluster.do(record("web.example.org", "A", EU_V4))
    cluster.do(unchecked(MIDDLE, "web.example.org", EU_V6))
    cluster.do(unchecked(SHOP, MIDDLE, US, mode="active-standby"))

    cluster.do(record("web.example.org", "A"))
    assert resolve(cluster, SHOP) == [US_V4]

    cluster.do(unchecked(MIDDLE, "web.example.org", EU_V6, family="ipv6"))
    assert resolve(cluster, SHOP) == [EU_V6]


def test_drained_ipv4_address_of_a_host_name_still_counts(cluster: HostCluster) -> None:
    cluster.do(record("web.example.org", "A", EU_V4))
    cluster.do(unchecked(MIDDLE, "web.example.org", EU_V6))
    cluster.do(unchecked(SHOP, MIDDLE, US, mode="active-standby"))
    assert resolve(cluster, SHOP) == [EU_V4, EU_V6]

    drain(cluster, MIDDLE, EU_V4)
    assert resolve(cluster, SHOP) == [US_V4]


def test_outage_for_ipv4_ends_when_the_outer_service_takes_only_ipv6(cluster: HostCluster) -> None:
    cluster.do(unchecked(SHOP, EU))
    cluster.vote(EU, EU_V4, up=False)
    assert cluster.state.services[from_text(SHOP)].is_down

    cluster.do(unchecked(SHOP, EU, family="ipv6"))
    assert not cluster.state.services[from_text(SHOP)].is_down
    assert "has none of its IPv4 endpoints in DNS" not in explanation(cluster)


def test_pool_with_only_ipv6_stays_active_when_a_host_name_is_deleted(cluster: HostCluster) -> None:
    cluster.do(record("web.example.org", "AAAA", OTHER_V6))
    cluster.do(unchecked(MIDDLE, "web.example.org", EU_V6))
    cluster.do(unchecked(SHOP, MIDDLE, US, mode="active-standby"))

    cluster.do(record("web.example.org", "AAAA"))
    assert resolve(cluster, SHOP) == [EU_V6]


# --- a deleted pool -------------------------------------------------------------------------------


@pytest.fixture
def on_fallback(cluster: HostCluster) -> HostCluster:
    cluster.do(unchecked(SHOP, EU, when_down="fallback", fallback=(IpAddress(FALLBACK),)))
    cluster.vote(EU, EU_V4, up=False)
    cluster.vote(EU, EU_V6, up=False)
    return cluster


def test_deleted_pool_stays_down_until_its_name_resolves(on_fallback: HostCluster) -> None:
    events = on_fallback.do(DeleteService(from_text(EU))).changed.events
    assert resolve(on_fallback, SHOP) == [FALLBACK]
    (warning,) = (event_text(event) for event in events if event.kind == "endpoint.unresolved")
    assert warning.endswith("it stays down")
    assert "it stays down" in explanation(on_fallback)
    assert "it was down, and has not resolved since" in explanation(on_fallback)
    assert "that service is down" not in explanation(on_fallback)

    on_fallback.do(record(EU, "A", US_V4))
    assert resolve(on_fallback, SHOP) == [US_V4]


def test_pool_of_a_deleted_zone_stays_down_until_the_voters_find_its_name(on_fallback: HostCluster) -> None:
    on_fallback.do(DeleteService(from_text(EU)))
    on_fallback.do(DeleteZone(COM))
    assert resolve(on_fallback, SHOP) == [FALLBACK]

    on_fallback.agree(SHOP, "", EU)
    assert resolve(on_fallback, SHOP) == [FALLBACK]

    on_fallback.agree(SHOP, US_V4, EU)
    assert resolve(on_fallback, SHOP) == [US_V4]


def test_deleted_pool_that_was_up_keeps_its_addresses(on_fallback: HostCluster) -> None:
    on_fallback.vote(EU, EU_V4, up=True)
    on_fallback.do(DeleteService(from_text(EU)))
    assert resolve(on_fallback, SHOP) == [EU_V4]


def test_alias_that_leaves_a_dead_pool_stays_down_until_its_new_target_is_known(cluster: HostCluster) -> None:
    cluster.do(alias(MIDDLE, US))
    cluster.do(unchecked(SHOP, MIDDLE, when_down="fallback", fallback=(IpAddress(FALLBACK),)))
    cluster.vote(US, US_V4, up=False)

    cluster.do(alias(MIDDLE, LB))
    assert resolve(cluster, SHOP) == [FALLBACK]

    cluster.agree(MIDDLE, EU_V4)
    assert resolve(cluster, SHOP) == [EU_V4]


def test_alias_that_leaves_a_drained_pool_lacks_ipv4_until_its_new_target_is_known(
    cluster: HostCluster,
) -> None:
    cluster.do(alias(MIDDLE, EU))
    cluster.do(unchecked(SHOP, MIDDLE, US, mode="active-standby"))
    drain(cluster, EU, EU_V4)

    cluster.do(alias(MIDDLE, LB))
    assert resolve(cluster, SHOP) == [US_V4]

    cluster.agree(MIDDLE, OTHER_V6)
    assert resolve(cluster, SHOP) == [OTHER_V6]


def test_alias_that_leaves_a_pool_with_only_ipv6_by_design_stays_active(cluster: HostCluster) -> None:
    cluster.do(unchecked("six.example.org", OTHER_V6))
    cluster.do(alias(MIDDLE, "six.example.org"))
    cluster.do(unchecked(SHOP, MIDDLE, US, mode="active-standby"))

    cluster.do(alias(MIDDLE, LB))
    assert resolve(cluster, SHOP) == [OTHER_V6]

    cluster.agree(MIDDLE, EU_V6)
    assert resolve(cluster, SHOP) == [EU_V6]


def test_cname_target_that_leaves_a_dead_pool_needs_no_lookup(cluster: HostCluster) -> None:
    cluster.do(record(MIDDLE, "CNAME", US))
    cluster.do(unchecked(SHOP, MIDDLE, answer="cname", when_down="nodata"))
    cluster.vote(US, US_V4, up=False)
    assert cluster.answer(SHOP) == ""

    cluster.do(record(MIDDLE, "CNAME", LB))
    assert cluster.answer(SHOP) == MIDDLE
