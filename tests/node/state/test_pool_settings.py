"""What the keys ``pool``, ``min_up`` and ``class_addresses`` do to the State, and maintenance above pools."""

from typing import Any

import pytest
from msgspec.structs import replace

from node.health.check import NO_CHECK, Check
from node.health.combinations import find_idle_settings
from node.health.fail_open import read_fail_open
from node.health.flap_damping import Failback
from node.health.service import Endpoint, mirrored_host
from node.state.apply.classes import CLASS
from node.state.endpoints import current_selection
from node.state.exposure import find_exposure, may_be_withdrawn
from node.state.model.class_types import ClientClass
from node.state.model.command import BatchCommand, Command, PutEndpoint, PutService
from node.state.model.command_types import ClearOverrides, EndpointKey, SetMaintenance, SetOverrides
from node.state.state import Refused
from node.zone.name import format_name, from_text
from tests.support.state.hosts import COM, ORG, alias, pool, unchecked
from tests.support.state.regions import APP, CUSTOMER, EU, EU_1, EU_2, US, US_1, US_2, TwoRegions

IN_EU = f"{EU_1} {EU_2}"
IN_US = f"{US_1} {US_2}"
APOLOGY = "192.0.2.9"
MANUAL = Failback("manual")
OWN_CHECKS = pytest.mark.parametrize("check", [NO_CHECK, Check("tcp", 443)], ids=["unchecked", "checked"])


def change(cluster: TwoRegions, name: str, **keys: Any) -> None:
    cluster.do(PutService(replace(cluster.stored(name).service, **keys)), allow_empty=True)
    pass_own_check(cluster)


def pass_own_check(cluster: TwoRegions) -> None:
    """Let the outer service find all its addresses up, if it has a check."""
    stored = cluster.stored(APP)
    for key, row in stored.endpoints if stored.service.check != NO_CHECK else ():
        if row.host:
            cluster.vote(APP, key, up=True)


def keys_of(name: str, *keys: str) -> tuple[EndpointKey, ...]:
    return tuple(EndpointKey(from_text(name), key) for key in keys)


def drain(name: str, *keys: str) -> SetOverrides:
    return SetOverrides(keys_of(name, *keys), "drain")


def refuse(cluster: TwoRegions, command: Command, tenant: Any = None) -> Refused:
    result = cluster.try_(command, tenant).result
    assert isinstance(result, Refused), result
    return result


# --- min_up ---------------------------------------------------------------------------------------


@OWN_CHECKS
def test_visitors_leave_a_short_pool_until_it_is_whole(check: Check) -> None:
    cluster = TwoRegions(min_up=2)
    change(cluster, APP, check=check)
    cluster.fail(EU_1)
    assert cluster.answer(CUSTOMER) == IN_US
    assert cluster.answer(EU) == EU_2
    assert dict(current_selection(cluster.stored(APP)).reasons)[EU] == "short"

    cluster.recover(EU_1)
    pass_own_check(cluster)
    assert cluster.answer(CUSTOMER) == IN_EU


@OWN_CHECKS
@pytest.mark.parametrize("cause", ["failure", "drain"])
def test_a_pool_that_was_short_waits_for_its_failback(check: Check, cause: str) -> None:
    cluster = TwoRegions(min_up=2)
    change(cluster, APP, check=check, failback=MANUAL)
    if cause == "failure":
        cluster.fail(EU_1)
    else:
        cluster.do(drain(EU, EU_1))
        cluster.do(ClearOverrides(keys_of(EU, EU_1)))
    cluster.recover(EU_1)
    pass_own_check(cluster)
    assert cluster.answer(EU) == IN_EU
    assert cluster.answer(APP) == IN_US
    assert dict(current_selection(cluster.stored(APP)).reasons)[EU] == "waiting"


def test_the_wait_for_a_failback_starts_again_if_the_pool_is_short_again() -> None:
    cluster = TwoRegions(min_up=2)
    change(cluster, APP, failback=Failback("after", 600_000))
    for _ in range(2):
        cluster.now_ms += 60_000
        cluster.fail(EU_1)
        cluster.recover(EU_1)
    assert dict(cluster.stored(APP).endpoints)[EU].hold.at_ms == cluster.now_ms


def test_the_last_server_of_a_short_pool_beats_a_fallback() -> None:
    cluster = TwoRegions(min_up=2)
    change(cluster, APP, when_down="fallback", fallback=(APOLOGY,))
    cluster.fail(EU_1, US_1)
    assert cluster.answer(APP) == EU_2
    cluster.fail(EU_2)
    assert cluster.answer(APP) == US_2


def test_neither_ipv6_nor_a_dead_address_makes_a_pool_whole() -> None:
    cluster = TwoRegions(min_up=2, fail_open=read_fail_open(3))
    cluster.do(PutEndpoint(from_text(EU), Endpoint("2001:db8::1")))
    cluster.vote(EU, "2001:db8::1", up=True)
    cluster.fail(EU_1)
    assert EU_1 in cluster.answer(EU)
    assert cluster.answer(APP) == IN_US


@pytest.mark.parametrize("answer", ["addresses", "cname"])
def test_a_dead_address_that_an_inner_pool_keeps_does_not_count(answer: str) -> None:
    cluster = TwoRegions(fail_open=read_fail_open(2))
    cluster.do(unchecked("near.example.org", EU, min_up=2, answer=answer))
    cluster.do(unchecked("far.example.org", "near.example.org", US, mode="active-standby"))
    cluster.fail(EU_1)
    assert cluster.answer(EU) == IN_EU
    assert cluster.answer("far.example.org") == IN_US
    cluster.recover(EU_1)
    assert cluster.answer("far.example.org") == IN_EU


@pytest.mark.parametrize("between", [alias("near.example.org", EU), unchecked("near.example.org", EU)])
def test_a_name_that_has_only_a_short_pool_is_short(between: Command) -> None:
    cluster = TwoRegions(min_up=2)
    cluster.do(between)
    cluster.do(unchecked("far.example.org", "near.example.org", US, mode="active-standby"))
    cluster.fail(EU_1)
    assert cluster.answer("far.example.org") == IN_US
    cluster.recover(EU_1)
    assert cluster.answer("far.example.org") == IN_EU


def test_a_maintenance_does_not_send_the_visitors_back_to_a_short_pool() -> None:
    cluster = TwoRegions(min_up=2)
    cluster.fail(EU_1)
    cluster.begin_maintenance(APP)
    assert cluster.answer(APP) == IN_US


@pytest.mark.parametrize(("keys", "most"), [({"min_up": 3}, 2), ({"min_up": 2, "mode": "active-standby"}, 1)])
def test_a_minimum_that_the_pool_never_reaches_is_reported(keys: dict[str, Any], most: int) -> None:
    (conflict,) = find_idle_settings(pool(EU, EU_1, EU_2, **keys).service, 3)
    assert f"the pool publishes at most {most}" in conflict.message


# --- maintenance of an outer service without a check ----------------------------------------------


def test_a_maintenance_holds_the_failover_between_pools() -> None:
    cluster = TwoRegions(min_up=2)
    change(cluster, APP, failback=MANUAL)
    cluster.begin_maintenance(APP)
    cluster.fail(EU_1, EU_2)
    assert cluster.answer(APP) == IN_EU

    cluster.recover(EU_1, EU_2)
    cluster.do(SetMaintenance(from_text(APP), False))
    assert cluster.answer(APP) == IN_EU


def test_before_format_6_it_holds_nothing() -> None:
    cluster = TwoRegions()
    cluster.state = replace(cluster.state, format=5)
    cluster.do(unchecked("old.example.org", EU, US, mode="active-standby"))
    cluster.begin_maintenance("old.example.org")
    cluster.fail(EU_1, EU_2)
    assert cluster.answer("old.example.org") == IN_US


def test_the_end_of_the_maintenance_leaves_a_dead_pool() -> None:
    cluster = TwoRegions()
    cluster.begin_maintenance(APP)
    cluster.fail(EU_1, EU_2)
    cluster.do(SetMaintenance(from_text(APP), False))
    assert cluster.answer(APP) == IN_US


@pytest.mark.parametrize("first", [EU, "near.example.org"])
def test_a_maintenance_keeps_no_apology_of_a_pool(first: str) -> None:
    cluster = TwoRegions()
    change(cluster, EU, when_down="fallback", fallback=(APOLOGY,))
    cluster.do(unchecked("near.example.org", EU))
    cluster.do(unchecked("far.example.org", first, US, mode="active-standby"))
    cluster.begin_maintenance("far.example.org")
    cluster.fail(EU_1, EU_2)
    assert cluster.answer("far.example.org") == IN_US


def test_the_only_pool_returns_from_its_fallback_during_a_maintenance() -> None:
    cluster = TwoRegions(when_down="fallback", fallback=(APOLOGY,))
    cluster.do(unchecked("far.example.org", EU, when_down="fallback", fallback=("192.0.2.8",)))
    cluster.begin_maintenance("far.example.org")
    cluster.fail(EU_1, EU_2)
    cluster.recover(EU_1)
    assert cluster.answer("far.example.org") == EU_1


# --- drains of a pool that nobody visits ----------------------------------------------------------


def test_a_marked_pool_is_drained_while_its_users_are_served() -> None:
    cluster = TwoRegions(pool=True)
    cluster.do(drain(EU, EU_1, EU_2))
    assert cluster.answer(CUSTOMER) == IN_US
    assert f"leave {APP} without" in refuse(cluster, drain(US, US_1, US_2)).detail


def test_a_refused_drain_suggests_the_mark_only_if_that_helps() -> None:
    cluster = TwoRegions()
    assert refuse(cluster, drain(EU, EU_1, EU_2)).hint.endswith(f"qdns service set {EU} --pool")
    cluster.do(alias("direct.example.org", EU))
    assert "--pool" not in refuse(cluster, drain(EU, EU_1, EU_2)).hint


def test_a_marked_pool_keeps_its_guard_for_an_alias_or_without_users() -> None:
    cluster = TwoRegions(pool=True)
    cluster.do(alias("direct.example.org", EU))
    cluster.do(pool("lone.example.org", EU_1, pool=True))
    assert f"leave {EU} without" in refuse(cluster, drain(EU, EU_1, EU_2)).detail
    assert "leave lone.example.org without" in refuse(cluster, drain("lone.example.org", EU_1)).detail


def test_a_marked_pool_keeps_its_guard_for_a_user_that_the_entry_is_not_checked_for() -> None:
    cluster = TwoRegions(pool=True)
    cluster.do(unchecked("www.example.com", EU))
    refusal = refuse(cluster, drain(EU, EU_1, EU_2), (ORG,))
    assert f"leave {EU} without" in refusal.detail
    assert format_name(COM) not in refusal.detail + refusal.hint


def test_a_marked_pool_must_not_give_its_users_a_dead_address() -> None:
    cluster = TwoRegions(pool=True, fail_open=read_fail_open("60%"))
    cluster.do(PutEndpoint(from_text(EU), Endpoint("192.0.2.5")))
    cluster.vote(EU, "192.0.2.5", up=True)
    cluster.vote(EU, "192.0.2.5", up=False)
    assert "publish 192.0.2.5, which is down" in refuse(cluster, drain(EU, EU_1)).detail


def test_a_marked_pool_must_not_leave_its_users_a_server_that_still_boots() -> None:
    cluster = TwoRegions(pool=True)
    cluster.do(PutEndpoint(from_text(EU), Endpoint("192.0.2.5")))
    assert f"leave {EU} without" in refuse(cluster, drain(EU, EU_1, EU_2)).detail


def test_marked_pools_inside_each_other_are_drained() -> None:
    cluster = TwoRegions(pool=True)
    cluster.do(unchecked("near.example.org", EU, pool=True))
    cluster.do(unchecked("far.example.org", "near.example.org", US, mode="active-standby"))
    cluster.do(drain(EU, EU_1, EU_2))
    assert cluster.answer("far.example.org") == IN_US


def test_the_mark_does_not_end_the_records_that_classes_inherit() -> None:
    assert mirrored_host(unchecked(APP, EU, pool=True).service) == EU


# --- addresses of classes -------------------------------------------------------------------------

PRIVATE = "10.0.0.1"
OFFICE = CLASS.put(ClientClass("office", ("10.0.0.0/8",)))


def put_addresses(*texts: str, key: Any = EU_1) -> PutEndpoint:
    return PutEndpoint(from_text(EU), Endpoint(key, class_addresses=texts))


def with_office() -> TwoRegions:
    cluster = TwoRegions()
    cluster.do(BatchCommand((put_addresses(f"office={PRIVATE}"), OFFICE)))
    return cluster


@pytest.mark.parametrize(
    ("texts", "problem"),
    [
        (["10.0.0.1"], "is not a class with an address"),
        (["=10.0.0.1"], "is not a class with an address"),
        (["office=vm.example.org"], "is not an IPv4 or IPv6 address"),
        (["office=fd00::1"], "must have an IPv4 address"),
        (["office=FD00::1"], "must be written office=fd00::1"),
        (["office=10.0.0.1", "office=10.0.0.2"], "only one address for each class"),
        (["lab=10.0.0.1"], "there is no such class"),
    ],
)
def test_invalid_addresses_of_classes_are_refused(texts: list[str], problem: str) -> None:
    assert problem in refuse(with_office(), put_addresses(*texts)).detail


def test_a_host_name_has_no_addresses_of_classes() -> None:
    cluster = with_office()
    endpoint = replace(cluster.stored(APP).service.endpoints[0], class_addresses=(f"office={PRIVATE}",))
    assert "cannot be set for a host name" in refuse(cluster, PutEndpoint(from_text(APP), endpoint)).detail


def test_a_class_with_addresses_cannot_be_deleted() -> None:
    cluster = with_office()
    assert f"it has addresses in the service {EU}" in refuse(cluster, CLASS.delete("office")).detail
    cluster.do(put_addresses())
    cluster.do(CLASS.delete("office"))


def test_the_address_of_a_class_is_found_in_all_names_of_its_tree() -> None:
    cluster = with_office()
    exposure = find_exposure(cluster.state, PRIVATE)
    assert {format_name(row.name) for row in exposure.published} == {EU, APP, CUSTOMER}
    assert exposure.services == {from_text(EU): {EU_1}}
    assert not may_be_withdrawn(cluster.state, PRIVATE)


@pytest.mark.parametrize("end", [drain(EU, EU_1), put_addresses(), put_addresses("office=10.0.0.2")])
def test_caches_may_still_have_the_address_of_a_class(end: Command) -> None:
    cluster = with_office()
    cluster.do(end)
    exposure = find_exposure(cluster.state, PRIVATE)
    assert exposure.published == []
    assert {format_name(row.name) for row in exposure.former} == {EU, APP, CUSTOMER}
    assert may_be_withdrawn(cluster.state, PRIVATE)
