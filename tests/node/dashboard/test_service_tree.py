"""The tree on the page of a service."""

import pytest

from node.api_types.builders.services import service_row
from node.dashboard.badges import health_badge
from node.dashboard.service_texts import EndpointSummary, summarize_endpoint
from node.dashboard.service_tree import ALIASES_MAX, CHILDREN_MAX, ServiceTree, TreeRow, build_tree
from node.health.service import IpAddress
from node.state.state import State, ZoneView
from node.state.zone_view import update_view
from node.zone.name import from_text
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.state.hosts import COM, alias, pool, unchecked
from tests.support.state.regions import APP, CUSTOMER, EU, EU_1, EU_2, US, US_1, US_2, TwoRegions

OTHER = "other.example.org"
OWN = "own.example.com"


def tree_of(state: State, name: str) -> ServiceTree:
    tree = build_tree(state, state.services[from_text(name)])
    assert tree is not None
    return tree


def sketch(rows: list[TreeRow], indent: str = "") -> list[str]:
    lines = []
    for row in rows:
        lines.append(f"{indent}{row.label} {', '.join(text for text, _ in row.badges)} {row.share_text}")
        lines += sketch(row.children, indent + "  ")
    return lines


def test_pools_and_servers_have_their_state_and_share() -> None:
    regions = TwoRegions()
    regions.fail(EU_1)

    tree = tree_of(regions.state, APP)

    assert sketch(tree.above) == [f"{CUSTOMER} Degraded 100%"]
    assert sketch(tree.root.children) == [
        f"{EU} Degraded 100%",
        f"  {EU_1} Down 0%",
        f"  {EU_2} Up 100%",
        f"{US} Served, Standby 0%",
        f"  {US_1} Up 0%",
        f"  {US_2} Up 0%",
    ]


def test_a_name_above_has_the_share_of_its_visitors_that_reach_the_pool() -> None:
    regions = TwoRegions()
    regions.do(unchecked(OTHER, EU, US))

    assert sketch(tree_of(regions.state, US).above) == [
        f"{CUSTOMER} Served 0%",
        f"{APP} Served 0%",
        f"{OTHER} Served 50%",
    ]


def test_a_server_that_only_the_outer_service_has_drained_says_so() -> None:
    regions = TwoRegions()
    regions.override("drain", APP, EU_1)

    server = tree_of(regions.state, APP).root.children[0].children[0]

    assert sketch([server]) == [f"{EU_1} Drained 0%"]
    assert f"in {APP}" in server.notes


def test_a_fallback_that_answers_has_the_visitors() -> None:
    regions = TwoRegions(fallback=(IpAddress("198.51.100.1"),), when_down="fallback")
    regions.fail(EU_1, EU_2)

    assert sketch(tree_of(regions.state, EU).root.children)[-1] == "198.51.100.1 Fallback 100%"


def test_a_shared_pool_is_opened_once() -> None:
    regions = TwoRegions()
    regions.do(unchecked(OTHER, APP, EU))

    lines = sketch(tree_of(regions.state, OTHER).root.children)

    assert sum(EU_1 in line for line in lines) == 1


def test_many_names_above_are_counted_and_leave_room_for_the_services() -> None:
    regions = TwoRegions()
    for number in range(20):
        regions.do(alias(f"a{number}.example.com", APP))

    tree = tree_of(regions.state, EU)

    assert len(tree.above) == ALIASES_MAX + 1
    assert tree.above[-1].label == APP
    assert tree.omitted_above == 21 - ALIASES_MAX


def test_a_large_pool_keeps_its_failed_server_in_view() -> None:
    regions = TwoRegions()
    addresses = [f"198.51.100.{number}" for number in range(1, 31)]
    regions.do(pool(OTHER, *addresses))
    regions.do(alias(OWN, OTHER))
    regions.vote(OTHER, addresses[-1], up=False)

    root = tree_of(regions.state, OTHER).root

    assert root.children[-1].label == addresses[-1]
    assert root.omitted == len(addresses) - CHILDREN_MAX


def test_a_limited_client_sees_nothing_of_other_zones() -> None:
    regions = TwoRegions()
    regions.do(unchecked(OWN, APP))
    regions.do(alias(OTHER, OWN))
    regions.do(alias("www.example.com", OWN))
    view = update_view(ZoneView(readable=frozenset({COM})), regions.state)

    tree = tree_of(view, OWN)

    assert [row.label for row in tree.above] == ["www.example.com"]
    assert tree.omitted_above == 0
    assert [line.split()[0] for line in sketch(tree.root.children)] == [APP, EU_1, EU_2]


@pytest.mark.parametrize(("share", "text"), [(0.0001, "<0.1%"), (0.02, "2%"), (1 / 3, "33%"), (0.998, "99.8%")])
def test_a_small_share_does_not_vanish(share: float, text: str) -> None:
    assert TreeRow("", "", [], share).share_text == text


def test_only_a_service_with_pools_or_names_above_has_the_card() -> None:
    regions = TwoRegions()
    regions.do(pool(OTHER, EU_1))
    api = Api(FakeCluster(regions.state))

    assert "Where visitors go" in api.get(f"/services/{APP}").raise_for_status().text
    assert "Where visitors go" not in api.get(f"/services/{OTHER}").raise_for_status().text


def test_the_record_of_an_alias_shows_the_outage_of_its_tree() -> None:
    regions = TwoRegions()
    regions.fail(EU_1, EU_2)
    assert ">Outage<" not in Api(FakeCluster(regions.state)).get("/zones/example.com").raise_for_status().text

    regions.fail(US_1, US_2)

    assert ">Outage<" in Api(FakeCluster(regions.state)).get("/zones/example.com").text


def test_the_rows_of_a_service_do_not_call_a_dead_server_of_its_pool_up() -> None:
    regions = TwoRegions()
    regions.begin_maintenance(EU)
    regions.fail(EU_1)
    stored = regions.stored(APP)
    service = service_row(regions.state, stored)

    summaries = {row.address: summarize_endpoint(stored, service, row) for row in service.endpoints}

    assert summaries[EU_1].badge == "Down"
    assert summaries[EU].cause == "some addresses are down"
    assert health_badge(regions.state, stored) == ("Failing, 3 of 4 up", "bad")


def summarize_row(regions: TwoRegions, key: str) -> EndpointSummary:
    stored = regions.stored(APP)
    service = service_row(regions.state, stored)
    return summarize_endpoint(stored, service, next(row for row in service.endpoints if row.address == key))


def test_the_row_of_a_pool_does_not_count_only_the_servers_that_are_left() -> None:
    regions = TwoRegions(min_up=2)
    regions.fail(EU_1)

    summary = summarize_row(regions, EU)

    assert summary.badge == "Too few up"
    assert summary.cause == ""


def test_a_server_is_not_down_only_since_the_outage_of_its_pool() -> None:
    regions = TwoRegions()
    regions.fail(EU_1, EU_2)

    summary = summarize_row(regions, EU_1)

    assert summary.badge == "Down"
    assert summary.since_at is None


def test_home_does_not_miss_the_addresses_of_a_drained_pool() -> None:
    regions = TwoRegions(pool=True)
    regions.override("drain", EU, EU_1, EU_2)

    page = Api(FakeCluster(regions.state)).get("/").text

    assert "1 not in use" in page
    assert "missing addresses" not in page
