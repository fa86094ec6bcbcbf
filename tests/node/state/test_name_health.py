"""What the visitors of a name get, through pools and ALIAS records."""

import gc
import weakref
from typing import Any

import pytest

from node.health.check import Check
from node.health.fail_open import read_fail_open
from node.health.service import IpAddress
from node.state import name_health
from node.state.health_report import health_of_service
from node.state.name_health import Cause, assess_name
from node.state.state import ZoneView
from node.state.tree import find_pools
from node.state.zone_view import update_view
from node.zone.name import from_text
from tests.support.state.hosts import COM, LB, alias, pool, unchecked
from tests.support.state.regions import APP, CUSTOMER, EU, EU_1, EU_2, US, US_1, US_2, TwoRegions, at_site

SORRY = "198.51.100.1"
OTHER = "other.example.org"


def keys_of_causes(regions: TwoRegions, name: str) -> list[str]:
    return [cause.key for cause in regions.health(name).causes]


@pytest.mark.parametrize("name", [APP, CUSTOMER])
@pytest.mark.parametrize(
    ("failed", "impact"),
    [
        ((), "served"),
        ((EU_1,), "degraded"),
        ((US_1,), "degraded"),
        ((EU_1, EU_2), "degraded"),
        ((EU_1, EU_2, US_1, US_2), "down"),
    ],
)
def test_a_name_has_the_impact_of_the_servers_below_it(name: str, failed: tuple[str, ...], impact: str) -> None:
    regions = TwoRegions()

    regions.fail(*failed)

    assert regions.health(name).impact == impact
    assert keys_of_causes(regions, name) == list(failed)
    assert regions.health(name).has_outage == (impact == "down")


def test_a_cause_has_its_service_and_the_site_that_is_written_nearest() -> None:
    regions = TwoRegions()
    regions.do(at_site(unchecked(OTHER, EU), "west"))

    regions.fail(EU_1)

    assert regions.health(APP).causes == (Cause(from_text(EU), EU_1, "eu", is_planned=False),)
    assert regions.health(OTHER).causes == (Cause(from_text(EU), EU_1, "west", is_planned=False),)


def test_the_fallback_of_a_dead_pool_is_a_fallback_above_it_and_not_dead() -> None:
    regions = TwoRegions(fallback=(IpAddress(SORRY),), when_down="fallback")

    regions.fail(EU_1, EU_2, US_1, US_2)

    health = regions.health(CUSTOMER)
    assert regions.answer(CUSTOMER) == SORRY
    assert health.impact == "fallback"
    assert health.dead == set()
    assert health.has_outage


def test_a_pool_in_maintenance_with_a_dead_server_is_a_planned_outage_above_it() -> None:
    regions = TwoRegions()
    regions.begin_maintenance(EU)
    assert not regions.health(CUSTOMER).is_in_maintenance

    regions.fail(EU_1)

    health = regions.health(CUSTOMER)
    assert health.impact == "down"
    assert health.dead == {EU_1}
    assert health.is_in_maintenance


def test_an_outage_with_one_cause_that_is_not_planned_is_not_planned() -> None:
    regions = TwoRegions()
    regions.begin_maintenance(US)

    regions.fail(US_1, US_2, EU_1, EU_2)

    assert regions.health(APP).impact == "down"
    assert not regions.health(APP).is_in_maintenance


def test_a_server_that_is_also_reached_without_a_maintenance_is_not_planned() -> None:
    regions = TwoRegions()
    regions.do(unchecked(OTHER, APP, EU))
    regions.begin_maintenance(APP)

    regions.fail(EU_1)

    assert [cause.is_planned for cause in regions.health(APP).causes] == [True]
    assert [cause.is_planned for cause in regions.health(OTHER).causes] == [False]


def test_a_pool_that_a_maintenance_keeps_down_starts_no_unplanned_outage_when_it_recovers() -> None:
    regions = TwoRegions()
    regions.do(unchecked(OTHER, EU, fallback=(IpAddress(SORRY),), when_down="fallback"))
    regions.fail(EU_1, EU_2)
    regions.begin_maintenance(EU)

    regions.recover(EU_1, EU_2)

    assert regions.health(OTHER).impact == "fallback"
    assert regions.health(OTHER).is_in_maintenance


def test_the_nearest_check_decides_whether_an_address_is_dead() -> None:
    regions = TwoRegions()
    regions.do(pool(OTHER, EU))
    regions.begin_maintenance(EU)
    regions.fail(EU_1)
    assert regions.health(OTHER).dead == {EU_1}

    regions.vote(OTHER, EU_1, up=True)

    assert regions.health(OTHER).dead == set()


def test_a_server_that_an_outer_check_finds_down_is_planned_if_its_pool_is_in_maintenance() -> None:
    regions = TwoRegions()
    regions.do(pool(OTHER, EU))
    regions.begin_maintenance(EU)

    regions.vote(OTHER, EU_1, up=False)

    assert [cause.is_planned for cause in regions.health(OTHER).causes] == [True]


def test_a_cname_has_the_dead_addresses_of_its_target() -> None:
    regions = TwoRegions()
    regions.do(unchecked(OTHER, EU, US, mode="active-standby", answer="cname"))
    regions.begin_maintenance(EU)

    regions.fail(EU_1)

    assert regions.health(OTHER).dead == {EU_1}


@pytest.mark.parametrize("drained", [EU, EU_1])
def test_a_server_that_is_drained_above_its_pool_is_no_cause(drained: str) -> None:
    regions = TwoRegions()
    regions.override("drain", APP, drained)

    regions.fail(EU_1)

    assert regions.health(APP).impact == "served"
    assert keys_of_causes(regions, EU) == [EU_1]


def test_a_drain_of_all_servers_leaves_the_name_down_without_an_outage() -> None:
    regions = TwoRegions()

    regions.override("drain", EU, EU_1, EU_2)

    assert regions.health(EU).impact == "down"
    assert not regions.health(EU).has_outage
    assert regions.health(APP).impact == "served"


def test_an_answer_that_nothing_checks_is_unknown() -> None:
    regions = TwoRegions()
    regions.do(unchecked(OTHER, SORRY))
    regions.do(alias("cdn.example.com", LB))
    regions.agree("cdn.example.com", SORRY)

    assert regions.health(OTHER).impact == "unknown"
    assert regions.health("cdn.example.com").impact == "unknown"


def test_a_limited_client_gets_the_impact_without_the_causes_of_other_zones() -> None:
    regions = TwoRegions()
    regions.fail(EU_1, EU_2, US_1, US_2)
    view = update_view(ZoneView(readable=frozenset({COM})), regions.state)

    health = assess_name(view, view.aliases[from_text(CUSTOMER)])

    assert health.impact == "down"
    assert health.causes == ()


def test_only_a_tree_that_has_changed_is_judged_again() -> None:
    regions = TwoRegions()
    regions.do(unchecked(OTHER, US))
    regions.fail(US_1)
    before = regions.health(OTHER)

    regions.fail(EU_1)

    assert regions.health(OTHER) is before
    assert keys_of_causes(regions, APP) == [EU_1, US_1]


def test_a_shared_pool_is_visited_once(monkeypatch: pytest.MonkeyPatch) -> None:
    regions = TwoRegions()
    middle = [f"middle{number}.example.org" for number in range(5)]
    upper = [f"upper{number}.example.org" for number in range(5)]
    for name in middle:
        regions.do(unchecked(name, EU, US))
    for name in upper:
        regions.do(unchecked(name, *middle))
    regions.do(unchecked(OTHER, *upper))
    visited = []
    monkeypatch.setattr(
        name_health, "find_pools", lambda state, stored: visited.append(stored) or find_pools(state, stored)
    )

    regions.health(OTHER)

    assert len(visited) == len(middle) + len(upper) + 1


def test_a_kept_result_does_not_keep_an_earlier_state_alive() -> None:
    regions = TwoRegions()
    regions.health(APP)
    earlier = weakref.ref(regions.state.services)

    regions.fail(US_1)
    gc.collect()

    assert earlier() is None


def test_a_pool_that_a_drain_has_made_too_small_degrades_the_names_above_it() -> None:
    regions = TwoRegions(min_up=2)

    regions.override("drain", EU, EU_1)

    assert regions.health(CUSTOMER).impact == "degraded"


@pytest.mark.parametrize(
    "keys", [{"answer": "cname", "mode": "active-standby"}, {"check": Check("push", 0, lease_s=30)}]
)
def test_a_check_of_a_pool_as_a_whole_does_not_clear_its_dead_server(keys: dict[str, Any]) -> None:
    regions = TwoRegions(fail_open=read_fail_open("100%"))
    regions.do(pool(OTHER, EU, **keys))
    regions.vote(OTHER, EU, up=True)

    regions.fail(EU_1)

    assert regions.health(OTHER).dead == {EU_1}
    assert regions.health(OTHER).has_outage


def test_a_maintenance_that_keeps_a_recovered_pool_is_not_said_to_keep_a_dead_server() -> None:
    regions = TwoRegions()
    regions.do(pool(OTHER, EU))
    regions.begin_maintenance(OTHER)
    regions.fail(EU_1, EU_2)
    regions.begin_maintenance(EU)

    regions.recover(EU_1, EU_2)

    assert health_of_service(regions.state, regions.stored(OTHER)).state == "maintenance"
