"""The rules of ``node.state.apply.holds``: a failure is followed by its failback."""

from typing import Any

import pytest

from node.health.check import Check
from node.health.flap_damping import Failback
from node.state.model.command import CastVotes, HealthVote
from node.zone.name import from_text
from tests.support.state.failures import FailureCluster
from tests.support.state.hosts import NODES, pool, record, unchecked

EU = "eu.example.org"
HOST = "host.example.org"
OTHER_HOST = "other.example.org"
WWW = "www.example.org"
FIRST = "192.0.2.1"
SECOND = "192.0.2.2"
STANDBY = "192.0.2.3"
MANUAL: dict[str, Any] = {"mode": "active-standby", "failback": Failback("manual")}


def with_host_name(format_: int = 5) -> FailureCluster:
    cluster = FailureCluster(format_)
    cluster.do(record(HOST, "A", FIRST))
    cluster.create(pool(WWW, HOST, STANDBY, **MANUAL))
    return cluster


@pytest.mark.parametrize(("format_", "answer"), [(4, SECOND), (5, STANDBY)])
def test_host_name_that_fails_while_it_moves_waits(format_: int, answer: str) -> None:
    cluster = with_host_name(format_)
    cluster.do(record(HOST, "A", SECOND))
    cluster.down(WWW, FIRST)
    cluster.up(WWW, SECOND)
    assert cluster.answer(WWW) == answer


def test_failback_ends_the_memory_of_a_host_name() -> None:
    cluster = with_host_name()
    cluster.down(WWW, FIRST)
    cluster.up(WWW, FIRST)
    cluster.fail_back(WWW, HOST)
    cluster.do(record(HOST, "A", SECOND))
    cluster.up(WWW, SECOND)
    assert cluster.answer(WWW) == SECOND


def test_failure_of_a_drained_host_name_needs_no_failback() -> None:
    cluster = with_host_name()
    cluster.drain(WWW, HOST)
    cluster.down(WWW, FIRST)
    cluster.up(WWW, FIRST)
    cluster.undrain(WWW, HOST)
    cluster.up(WWW, FIRST)
    assert cluster.answer(WWW) == FIRST


def test_blind_outage_needs_no_failback_although_the_addresses_change() -> None:
    cluster = with_host_name()
    cluster.down(WWW, FIRST, STANDBY, is_blind=True)
    cluster.do(record(HOST, "A", SECOND))
    cluster.up(WWW, SECOND, STANDBY)
    assert cluster.answer(WWW) == SECOND


def test_second_server_of_a_pool_waits_with_the_first() -> None:
    cluster = FailureCluster()
    cluster.create(pool(EU, FIRST, SECOND))
    cluster.create(pool(WWW, EU, STANDBY, **MANUAL))
    cluster.down(EU, FIRST, SECOND)
    for address in (FIRST, SECOND):
        cluster.up(EU, address)
        cluster.up(WWW, address)
        assert cluster.answer(WWW) == STANDBY
    cluster.fail_back(WWW, EU)
    assert cluster.answer(WWW) == f"{FIRST} {SECOND}"


@pytest.mark.parametrize("voting_order", [(WWW, EU), (EU, WWW)])
def test_failed_pool_waits_although_it_gets_the_address_of_the_standby(voting_order: tuple[str, str]) -> None:
    cluster = FailureCluster()
    cluster.create(pool(EU, FIRST))
    cluster.create(pool(WWW, EU, STANDBY, **MANUAL))
    cluster.down(EU, FIRST)
    cluster.do(pool(EU, SECOND, STANDBY))
    for name in voting_order:
        cluster.up(name, SECOND, STANDBY)
    assert cluster.answer(WWW) == STANDBY
    cluster.fail_back(WWW, EU)
    assert cluster.answer(WWW) == SECOND


@pytest.mark.parametrize("make_outer", [pool, unchecked])
def test_failed_pool_waits_although_it_gets_an_address_of_a_standby_name(make_outer: Any) -> None:
    cluster = FailureCluster()
    cluster.do(record(HOST, "A", STANDBY))
    cluster.create(pool(EU, FIRST))
    cluster.create(make_outer(WWW, EU, HOST, **MANUAL))
    cluster.down(EU, FIRST)
    cluster.do(pool(EU, SECOND, STANDBY))
    cluster.up(EU, SECOND, STANDBY)
    cluster.up(WWW, SECOND)
    assert cluster.answer(WWW) == STANDBY
    cluster.fail_back(WWW, EU)
    assert cluster.answer(WWW) == f"{SECOND} {STANDBY}"


def test_failed_host_name_waits_after_it_had_only_the_address_of_the_standby() -> None:
    cluster = with_host_name()
    cluster.down(WWW, FIRST)
    cluster.do(record(HOST, "A", STANDBY))
    cluster.do(record(HOST, "A", SECOND))
    cluster.up(WWW, SECOND)
    assert cluster.answer(WWW) == STANDBY


@pytest.mark.parametrize("is_timed", [False, True])
def test_failback_of_a_shared_address_ends_the_memory_of_a_host_name(is_timed: bool) -> None:
    failback = Failback("after", 60_000) if is_timed else Failback("manual")
    cluster = FailureCluster()
    cluster.do(record(HOST, "A", FIRST))
    cluster.create(pool(WWW, HOST, FIRST, STANDBY, mode="active-standby", failback=failback))
    cluster.down(WWW, FIRST)
    cluster.up(WWW, FIRST)
    if is_timed:
        cluster.wait(1)
        cluster.wait(60)
    else:
        cluster.fail_back(WWW, HOST, FIRST)
    cluster.do(record(HOST, "A", SECOND))
    cluster.up(WWW, SECOND)
    assert cluster.answer(WWW) == SECOND


def test_failed_host_name_waits_although_the_standby_that_it_shares_restarts() -> None:
    cluster = with_host_name()
    cluster.down(WWW, FIRST)
    cluster.do(record(HOST, "A", STANDBY))
    cluster.down(WWW, STANDBY)
    cluster.up(WWW, STANDBY)
    cluster.do(record(HOST, "A", SECOND))
    cluster.up(WWW, SECOND)
    assert cluster.answer(WWW) == STANDBY


def test_failback_returns_to_a_host_name_whose_address_a_later_name_shares() -> None:
    cluster = FailureCluster()
    cluster.do(record(HOST, "A", FIRST))
    cluster.do(record(OTHER_HOST, "A", FIRST))
    cluster.create(pool(WWW, HOST, STANDBY, OTHER_HOST, **MANUAL))
    cluster.down(WWW, FIRST)
    cluster.up(WWW, FIRST)
    cluster.fail_back(WWW, HOST)
    assert cluster.answer(WWW) == FIRST


def test_failback_releases_a_host_name_that_moved_to_an_idle_standby() -> None:
    cluster = FailureCluster()
    cluster.do(record(HOST, "A", FIRST))
    cluster.do(record(OTHER_HOST, "A", SECOND))
    cluster.create(pool(WWW, HOST, STANDBY, OTHER_HOST, **MANUAL))
    cluster.down(WWW, FIRST)
    cluster.do(record(HOST, "A", SECOND))
    assert cluster.answer(WWW) == STANDBY
    cluster.fail_back(WWW, HOST)
    assert cluster.answer(WWW) == SECOND


def test_host_name_with_heartbeats_waits_although_it_shares_an_address_in_dns() -> None:
    cluster = FailureCluster()
    cluster.do(record(HOST, "A", FIRST))
    cluster.do(record(OTHER_HOST, "A", SECOND, STANDBY))
    cluster.create(pool(WWW, HOST, OTHER_HOST, check=Check("push", 0), **MANUAL))
    cluster.down(WWW, HOST)
    cluster.do(record(HOST, "A", FIRST, STANDBY))
    cluster.up(WWW, HOST)
    assert FIRST not in cluster.answer(WWW).split()
    cluster.fail_back(WWW, HOST)
    assert cluster.answer(WWW) == f"{FIRST} {STANDBY}"


def test_host_name_follows_an_address_that_is_an_endpoint_further_down_at_once() -> None:
    cluster = FailureCluster()
    cluster.do(record(HOST, "A", FIRST))
    cluster.create(pool(WWW, HOST, FIRST, STANDBY))
    for node in NODES[:2]:
        cluster.do(CastVotes(node, (HealthVote(from_text(WWW), FIRST, False),)))
    assert dict(cluster.service(WWW).endpoints)[HOST].verdict == "down"


@pytest.mark.parametrize(
    ("fields", "answer"),
    [
        (MANUAL, STANDBY),
        (MANUAL | {"failback": Failback("after", 60_000)}, FIRST),
        (MANUAL | {"mode": "active-active"}, f"{FIRST} {STANDBY}"),
    ],
)
def test_blind_outage_from_which_the_standby_returns_first(fields: dict[str, Any], answer: str) -> None:
    cluster = FailureCluster()
    cluster.create(pool(WWW, FIRST, STANDBY, **fields))
    cluster.down(WWW, FIRST, STANDBY, is_blind=True)
    cluster.up(WWW, STANDBY)
    cluster.up(WWW, FIRST)
    assert cluster.answer(WWW) == answer


def test_standby_that_the_nodes_have_not_missed_yet_has_not_taken_over() -> None:
    cluster = FailureCluster()
    cluster.create(pool(WWW, FIRST, STANDBY, **MANUAL))
    cluster.down(WWW, FIRST, is_blind=True)
    cluster.down(WWW, STANDBY, is_blind=True)
    cluster.up(WWW, FIRST, STANDBY)
    assert cluster.answer(WWW) == FIRST
