"""The faults of a State, their groups, and the words for a group."""

from immutables import Map
from msgspec.structs import replace

from node.health.fail_open import FailOpen
from node.health.flap_damping import FlapLimit
from node.health.service import IpAddress
from node.state.incident_faults import Fault, find_failing_trees, find_faults, find_suspects, select_faults
from node.state.incident_groups import group_faults
from node.state.incident_values import describe_faults
from node.state.model.command import PutService
from node.state.model.command_types import ClearOverrides, EndpointKey, SetMaintenance, SetOverrides
from node.state.state import State, ZoneView
from node.state.texts.incidents import describe_incident, describe_past_incident, list_incident_details
from node.state.zone_view import update_view
from node.zone.name import format_name, from_text
from tests.support.state.hoster import APP, Hoster, Server, sited
from tests.support.state.hosts import COM

WWW = "www.example.org"


def describe(state: State, faults: list[Fault] | None = None) -> list[str]:
    """Return a line for each group of the faults that are not expected."""
    faults = [fault for fault in (find_faults(state) if faults is None else faults) if not fault.is_expected]
    return [describe_incident(describe_faults(state, group)) for group in group_faults(state, faults)]


def keys_of(*servers: Server) -> tuple[EndpointKey, ...]:
    return tuple(EndpointKey(from_text(name), address) for name, address in servers)


def test_a_working_cluster_has_no_suspects() -> None:
    hoster = Hoster()

    assert not find_suspects(hoster.state)
    assert not find_faults(hoster.state)


def test_the_loss_of_a_site_is_one_warning() -> None:
    hoster = Hoster(customers=3, shops=10)
    hoster.switch(*hoster.servers["eu"], up=False)

    assert describe(hoster.state) == [
        "site eu: 12 servers are down (timeout); app.example.org and 13 names now use site us; visitors are served"
    ]


def test_outages_come_first_and_leave_out_pools() -> None:
    hoster = Hoster(customers=5)
    hoster.switch(*hoster.servers["eu"], *hoster.servers["us"], up=False)
    values = describe_faults(hoster.state, find_faults(hoster.state))

    assert values["severity"] == "critical"
    assert describe_incident(values) == (
        "app.example.org and 5 names are down; sites eu and us: 4 servers are down (timeout)"
    )
    assert describe_past_incident(values) == (
        "Resolved: app.example.org and 5 names were down; sites eu and us: 4 servers were down (timeout)"
    )
    assert list_incident_details(values) == [
        "Down: app.example.org, c0.example.com, c1.example.com, c2.example.com and 2 more",
        "Servers: 192.0.2.1, 192.0.2.2, 192.0.3.1, 192.0.3.2",
    ]


def test_servers_have_their_display_names() -> None:
    hoster = Hoster(customers=0)
    pool = hoster.state.services[from_text("eu.example.org")].service
    endpoints = tuple(
        replace(endpoint, name=f"web{number}") for number, endpoint in enumerate(pool.endpoints, 1)
    )
    hoster.do(PutService(replace(pool, endpoints=endpoints)))
    hoster.switch(hoster.servers["eu"][0], up=False)

    assert describe(hoster.state) == ["site eu: web1 is down (timeout); app.example.org is still served"]


def test_unrelated_failures_stay_apart() -> None:
    hoster = Hoster(customers=0)
    hoster.do(sited(WWW, {"192.0.4.1": ""}))
    hoster.switch((WWW, "192.0.4.1"), *hoster.servers["eu"], up=False)

    assert describe(hoster.state) == [
        "site eu: 192.0.2.1 and 192.0.2.2 are down (timeout); app.example.org now uses site us, and is served",
        "www.example.org is down; 192.0.4.1 is down (timeout)",
    ]


def test_a_server_counts_with_the_sites_of_services_that_have_not_noticed_yet() -> None:
    hoster = Hoster(shops=1)
    hoster.do(sited(WWW, {"192.0.2.1": "", "192.0.3.1": ""}))
    hoster.switch((WWW, "192.0.2.1"), ("shop0.example.org", "192.0.2.10"), up=False)

    assert len(describe(hoster.state)) == 1


def test_a_fault_joins_the_first_open_group_that_fits() -> None:
    hoster = Hoster()
    hoster.switch(*hoster.servers["eu"], hoster.servers["us"][0], up=False)
    first, second, third = find_faults(hoster.state)

    assert group_faults(hoster.state, [third], [[], [second], [first]]) == [[], [third], []]


def test_a_maintenance_makes_failures_expected() -> None:
    hoster = Hoster()
    hoster.do(SetMaintenance(from_text("eu.example.org"), True))
    hoster.switch(*hoster.servers["eu"], up=False)

    assert find_faults(hoster.state)
    assert not describe(hoster.state)


def test_a_real_failure_beside_a_stopped_standby_is_an_outage() -> None:
    hoster = Hoster(customers=0)
    hoster.do(SetMaintenance(from_text("us.example.org"), True))
    hoster.switch(*hoster.servers["us"], *hoster.servers["eu"], up=False)

    assert describe(hoster.state) == [
        "app.example.org is down; site eu: 192.0.2.1 and 192.0.2.2 are down (timeout)"
    ]


def test_a_drained_server_is_no_fault_until_it_is_probed_again() -> None:
    hoster = Hoster()
    server = hoster.servers["eu"][0]
    hoster.do(SetOverrides(keys_of(server), "drain"))
    hoster.switch(server, up=False)
    assert not find_faults(hoster.state)

    hoster.do(ClearOverrides(keys_of(server)))
    assert not describe(hoster.state)

    hoster.switch(server, up=False)
    assert describe(hoster.state)


def test_a_forced_server_that_fails_is_a_fault() -> None:
    hoster = Hoster()
    server = hoster.servers["eu"][0]
    hoster.do(SetOverrides(keys_of(server), "up"))
    hoster.switch(server, up=False)

    assert [fault.server for fault in find_faults(hoster.state) if fault.server] == ["192.0.2.1"]


def test_a_failover_by_hand_does_not_hide_the_servers_of_a_pool() -> None:
    hoster = Hoster()
    hoster.switch(hoster.servers["eu"][0], up=False)
    hoster.do(SetOverrides(keys_of((APP, "eu.example.org")), "down"))

    assert [fault.server for fault in find_faults(hoster.state)] == ["192.0.2.1"]


def test_a_server_that_is_held_for_flapping_stays_a_fault() -> None:
    hoster = Hoster()
    hoster.do(sited(WWW, {"192.0.4.1": "", "192.0.4.2": ""}, flap_limit=FlapLimit(changes=2)))
    hoster.switch((WWW, "192.0.4.2"), up=True)
    for is_up in (True, False, True, False, True):
        hoster.switch((WWW, "192.0.4.1"), up=is_up)

    assert describe(hoster.state) == ["www.example.org: 192.0.4.1 is flapping; visitors are still served"]


def test_the_kind_of_an_outage_is_named() -> None:
    hoster = Hoster()
    hoster.do(sited(WWW, {"192.0.4.1": ""}, fallback=(IpAddress("192.0.9.9"),), when_down="fallback"))
    hoster.do(sited("api.example.org", {"192.0.5.1": "", "192.0.5.2": ""}, fail_open=FailOpen(2, "endpoints")))
    hoster.switch(("api.example.org", "192.0.5.2"), up=True)
    hoster.switch((WWW, "192.0.4.1"), ("api.example.org", "192.0.5.1"), up=False)

    assert describe(hoster.state) == [
        "api.example.org is partly down; 192.0.5.1 is down (timeout)",
        "www.example.org is down, and a fallback answers; 192.0.4.1 is down (timeout)",
    ]


def test_a_name_that_has_yet_to_follow_its_pool_pages_nobody() -> None:
    hoster = Hoster()
    app = from_text(APP)
    before = hoster.state.services[app]
    hoster.switch(*hoster.servers["eu"], up=False)
    services = hoster.state.services.set(app, before)
    behind = replace(hoster.state, services=services, stale_publishers=Map({app: hoster.state.index}))

    assert [fault.is_expected for fault in find_faults(behind) if not fault.server] == [True] * 3


def test_a_filter_has_its_own_names_and_its_own_public_pools() -> None:
    hoster = Hoster()
    hoster.switch(*hoster.servers["eu"], up=False)
    trees = find_failing_trees(hoster.state, find_suspects(hoster.state))

    def describe_for(name: str) -> list[str]:
        return describe(
            hoster.state, select_faults(hoster.state, trees, lambda fqdn: format_name(fqdn) == name)
        )

    servers = "site eu: 192.0.2.1 and 192.0.2.2 are down (timeout)"
    assert describe_for("c1.example.com") == [f"{servers}; c1.example.com now uses site us, and is served"]
    assert describe_for("eu.example.org") == [f"eu.example.org is down; {servers}"]
    assert describe_for("us.example.org") == []


def test_a_limited_client_sees_only_the_outages_of_its_names() -> None:
    hoster = Hoster()
    view = ZoneView(readable=frozenset({COM}))
    hoster.switch(*hoster.servers["eu"], up=False)
    assert not find_faults(update_view(view, hoster.state))

    hoster.switch(*hoster.servers["us"], up=False)
    assert describe(update_view(view, hoster.state)) == ["c0.example.com and c1.example.com are down"]
