"""The zone check and the status warn of private addresses that a public zone gets from the resolvers of the nodes."""

import pytest

from node.api.v1.zone_files import finding_rows
from node.monitoring.private_lookups import find_private_lookup_problems
from node.state.model.command import PutZone, ZoneSettings
from node.state.state import State, ZoneView
from node.state.zone_view import update_view
from node.zone.name import from_text
from tests.support.state.hosts import LB, SETTINGS, HostCluster, alias, record, unchecked

SHOP = from_text("shop.zz")
PRIVATE = "172.31.0.5"
PUBLIC = "11.0.0.1"


@pytest.fixture(name="hosts")
def _hosts() -> HostCluster:
    hosts = HostCluster()
    hosts.do(PutZone(SHOP, SETTINGS))
    return hosts


def warned(state: State, zone: str = "shop.zz") -> list[tuple[str, str | None]]:
    rows = finding_rows(state, state.zones[from_text(zone)])
    return [(row.name, row.type) for row in rows if "private address" in row.text]


@pytest.mark.parametrize("address", [PRIVATE, "100.64.0.1", "fd00::1"])
def test_alias_with_a_private_address(hosts: HostCluster, address: str) -> None:
    hosts.do(alias("shop.zz", LB))
    hosts.agree("shop.zz", f"{PUBLIC} {address}")
    (row,) = [row for row in finding_rows(hosts.state, hosts.state.zones[SHOP]) if row.type == "ALIAS"]
    assert row.level == "warning"
    assert row.text.startswith(f"{LB} has the private address {address} ")

    hosts.agree("shop.zz", PUBLIC)
    assert warned(hosts.state) == []


@pytest.mark.parametrize(("answer", "expected"), [({}, [("www.shop.zz", None)]), ({"answer": "cname"}, [])])
def test_endpoint_is_reported_unless_visitors_look_it_up(
    hosts: HostCluster, answer: dict, expected: list
) -> None:
    hosts.do(unchecked("www.shop.zz", LB, **answer))
    hosts.agree("www.shop.zz", PRIVATE)
    assert warned(hosts.state) == expected


def test_typed_addresses_are_intended(hosts: HostCluster) -> None:
    hosts.do(record("vm.shop.zz", "A", PRIVATE))
    hosts.do(unchecked("www.shop.zz", "10.0.0.1", "vm.shop.zz"))
    hosts.do(alias("shop.zz", "www.shop.zz"))
    assert hosts.answer("shop.zz") == f"10.0.0.1 {PRIVATE}"
    assert warned(hosts.state) == []


def test_zone_with_a_reserved_name_is_internal(hosts: HostCluster) -> None:
    hosts.do(alias("example.org", LB))
    hosts.agree("example.org", PRIVATE)
    assert warned(hosts.state, "example.org") == []


def test_zone_with_private_name_servers_is_internal(hosts: HostCluster) -> None:
    hosts.do(PutZone(from_text("corp.zz"), ZoneSettings((from_text("ns.shop.zz"),), SETTINGS.contact)))
    hosts.do(record("ns.shop.zz", "A", "10.0.0.53"))
    hosts.do(alias("corp.zz", LB))
    hosts.agree("corp.zz", PRIVATE)
    assert warned(hosts.state, "corp.zz") == []


def test_lookup_in_another_zone_counts_if_the_client_can_read_that_zone(hosts: HostCluster) -> None:
    hosts.do(unchecked("pool.example.org", LB))
    hosts.agree("pool.example.org", PRIVATE)
    hosts.do(alias("shop.zz", "pool.example.org"))
    assert warned(hosts.state) == [("shop.zz", "ALIAS")]
    assert warned(update_view(ZoneView(readable=frozenset({SHOP})), hosts.state)) == []


def test_client_of_the_zone_does_not_learn_where_a_hidden_cname_leads(hosts: HostCluster) -> None:
    hosts.do(record("lb.example.org", "CNAME", f"{LB}."))
    hosts.do(alias("shop.zz", "lb.example.org"))
    hosts.agree("shop.zz", PRIVATE)
    view = update_view(ZoneView(readable=frozenset({SHOP})), hosts.state)
    assert warned(view) == [("shop.zz", "ALIAS")]
    assert LB not in str(finding_rows(view, view.zones[SHOP]))


def test_status_has_one_warning_for_each_zone(hosts: HostCluster) -> None:
    for name in ("shop.zz", "www.shop.zz"):
        hosts.do(alias(name, LB))
        hosts.agree(name, PRIVATE)
    (problem,) = find_private_lookup_problems(hosts.state)
    assert (problem.code, problem.severity, problem.subject) == ("private_address", "warning", "shop.zz")
    assert "shop.zz and 1 more: " in problem.text
    assert problem.text.endswith("qdns zone set shop.zz --allow-private")


def test_setting_ends_the_warnings(hosts: HostCluster) -> None:
    hosts.do(alias("shop.zz", LB))
    hosts.agree("shop.zz", PRIVATE)
    hosts.do(PutZone(SHOP, SETTINGS, allow_private=True))
    assert warned(hosts.state) == []
    assert list(find_private_lookup_problems(hosts.state)) == []
