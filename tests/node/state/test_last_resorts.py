"""What a service publishes when nothing is up: no switched-off fallback, no replica and no stranger."""

from typing import Any

import pytest

from node.health.service import HostName
from node.state.model.command import BatchCommand, CastVotes, HealthVote
from node.state.model.command_types import SetMaintenance, SetOverrides
from node.state.state import Refused
from node.zone.name import from_text
from tests.support.state.failures import FailureCluster, endpoint_keys
from tests.support.state.hosts import NODES, pool, record, unvalidated

HOST = "host.example.org"
APOLOGY_HOST = "sorry.example.org"
WWW = "www.example.org"
FIRST = "192.0.2.1"
SECOND = "192.0.2.2"
THIRD = "192.0.2.3"
APOLOGY = "198.51.100.1"
IPV6 = "2001:db8::1"


def fallbacks(*keys: str) -> dict[str, Any]:
    return {"fallback": tuple(map(unvalidated, keys)), "when_down": "fallback"}


@pytest.mark.parametrize(
    ("keys", "is_listening", "answer"),
    [
        pytest.param((FIRST,), False, SECOND, id="the endpoint in DNS stays"),
        pytest.param((HOST,), False, SECOND, id="by a host name"),
        pytest.param((FIRST, APOLOGY), False, APOLOGY, id="another fallback"),
        pytest.param((FIRST, IPV6), False, f"{FIRST} {IPV6}", id="none for its family"),
        pytest.param((FIRST,), True, FIRST, id="not switched off"),
    ],
)
def test_drained_fallback(keys: tuple[str, ...], is_listening: bool, answer: str) -> None:
    cluster = FailureCluster()
    cluster.do(record(HOST, "A", FIRST))
    cluster.create(pool(WWW, FIRST, SECOND, THIRD, **fallbacks(*keys)))
    cluster.down(WWW, THIRD, accepts_connections=True)
    cluster.drain(WWW, FIRST)
    cluster.down(WWW, FIRST, accepts_connections=is_listening)
    cluster.down(WWW, SECOND)
    assert cluster.answer(WWW) == answer


def test_drained_fallback_stays_if_nothing_else_is_in_dns() -> None:
    cluster = FailureCluster()
    cluster.create(pool(WWW, FIRST, **fallbacks(FIRST)))
    cluster.drain(WWW, FIRST)
    cluster.down(WWW, FIRST)
    assert cluster.answer(WWW) == FIRST


def with_dead_primary() -> FailureCluster:
    cluster = FailureCluster()
    cluster.create(pool(WWW, FIRST, SECOND, when_down="last_good"))
    cluster.down(WWW, SECOND, accepts_connections=True)
    cluster.down(WWW, FIRST)
    return cluster


def test_added_replica_never_gets_the_name() -> None:
    cluster = with_dead_primary()
    cluster.do(pool(WWW, FIRST, SECOND, THIRD, when_down="last_good"))
    assert cluster.answer(WWW) == FIRST
    cluster.down(WWW, THIRD, accepts_connections=True)
    assert cluster.answer(WWW) == FIRST
    cluster.up(WWW, THIRD)
    assert cluster.answer(WWW) == THIRD


def test_drain_of_the_dead_primary_empties_the_name_only_on_purpose() -> None:
    cluster = with_dead_primary()
    refusal = cluster.refusal(SetOverrides(endpoint_keys(WWW, FIRST), "drain"))
    assert f"last_good does not move to {SECOND}" in refusal
    cluster.drain(WWW, FIRST, allow_empty=True)
    assert cluster.answer(WWW) == ""


def with_stopped_replica() -> FailureCluster:
    cluster = with_dead_primary()
    cluster.drain(WWW, FIRST, allow_empty=True)
    cluster.down(WWW, SECOND)
    return cluster


def test_replica_that_restarts_does_not_get_the_empty_name() -> None:
    cluster = with_stopped_replica()
    assert cluster.answer(WWW) == ""
    cluster.down(WWW, SECOND, accepts_connections=True)
    assert cluster.answer(WWW) == ""
    cluster.up(WWW, SECOND)
    assert cluster.answer(WWW) == SECOND


@pytest.mark.parametrize(("primary", "replica", "other"), [(FIRST, SECOND, IPV6), (IPV6, "2001:db8::2", FIRST)])
def test_replica_that_restarts_does_not_get_an_empty_family(primary: str, replica: str, other: str) -> None:
    cluster = FailureCluster()
    cluster.create(pool(WWW, primary, replica, other, when_down="last_good", separate_families=True))
    cluster.down(WWW, replica, accepts_connections=True)
    cluster.down(WWW, primary)
    cluster.drain(WWW, primary, allow_empty=True)
    cluster.down(WWW, replica)
    assert cluster.answer(WWW) == other


def test_new_service_is_not_down_while_its_primary_awaits_the_first_verdict() -> None:
    cluster = FailureCluster()
    cluster.do(pool(WWW, FIRST, SECOND, THIRD, when_down="last_good", mode="active-standby"))
    cluster.down(WWW, THIRD, accepts_connections=True)
    cluster.down(WWW, FIRST, accepts_connections=True)
    assert cluster.answer(WWW) == SECOND
    assert cluster.alerts(WWW) == []


def test_pool_without_evidence_waits_beside_a_replica() -> None:
    cluster = FailureCluster()
    cluster.create(pool(HOST, THIRD, **fallbacks(APOLOGY)))
    cluster.create(pool(WWW, FIRST, SECOND, HOST, when_down="last_good", mode="active-standby"))
    cluster.down(WWW, SECOND, accepts_connections=True)
    cluster.drain(HOST, THIRD)
    cluster.up(WWW, APOLOGY)
    cluster.down(WWW, FIRST)
    assert cluster.answer(WWW) == FIRST


def test_server_that_only_its_pool_has_checked_waits_beside_a_replica() -> None:
    added = "192.0.2.4"
    cluster = FailureCluster()
    cluster.create(pool(HOST, THIRD))
    cluster.create(pool(WWW, FIRST, SECOND, HOST, when_down="last_good", mode="active-standby"))
    cluster.down(WWW, SECOND, accepts_connections=True)
    cluster.down(WWW, THIRD, accepts_connections=True)
    cluster.down(WWW, FIRST)
    cluster.do(pool(HOST, THIRD, added))
    cluster.up(HOST, added)
    assert cluster.answer(WWW) == FIRST
    cluster.up(WWW, added)
    assert cluster.answer(WWW) == added


def test_address_in_dns_stays_beside_a_replica_if_it_moves_to_another_name() -> None:
    other_host = "other.example.org"
    moved = "192.0.2.4"
    cluster = FailureCluster()
    cluster.do(record(HOST, "A", FIRST))
    cluster.do(record(other_host, "A", THIRD))
    cluster.create(pool(WWW, other_host, HOST, SECOND, when_down="last_good"))
    cluster.down(WWW, FIRST, SECOND, THIRD)
    cluster.do(record(HOST, "A", moved))
    assert cluster.answer(WWW) == moved
    cluster.down(WWW, SECOND, accepts_connections=True)
    cluster.do(record(other_host, "A", moved))
    assert cluster.answer(WWW) == moved


def test_stopped_replica_is_forgotten_when_the_name_has_an_address_again() -> None:
    cluster = with_stopped_replica()
    cluster.undrain(WWW, FIRST)
    cluster.up(WWW, FIRST)
    cluster.down(WWW, FIRST)
    cluster.drain(WWW, FIRST)
    assert cluster.answer(WWW) == SECOND


def test_refused_replacement_of_the_dead_primary_has_a_hint_that_works() -> None:
    cluster = with_dead_primary()
    replacement = pool(WWW, THIRD, SECOND, when_down="last_good")
    refusal = cluster.try_(replacement).result
    assert isinstance(refusal, Refused)
    assert refusal.hint.startswith("add the new endpoint in a change of its own, and wait until it is up")

    cluster.do(pool(WWW, FIRST, SECOND, THIRD, when_down="last_good"))
    cluster.up(WWW, THIRD)
    cluster.do(replacement)
    assert cluster.answer(WWW) == THIRD


@pytest.mark.parametrize(("witnesses", "answer"), [(1, SECOND), (2, FIRST)])
def test_certificate_is_foreign_by_half_of_the_down_votes(witnesses: int, answer: str) -> None:
    cluster = FailureCluster()
    cluster.create(pool(WWW, FIRST, SECOND))
    for number, node in enumerate(NODES):
        vote = HealthVote(
            from_text(WWW), SECOND, False, accepts_connections=True, is_foreign=number < witnesses
        )
        cluster.do(CastVotes(node, (vote,)))
    cluster.down(WWW, FIRST)
    assert cluster.answer(WWW) == answer


def test_host_name_keeps_ipv4_if_its_address_is_also_a_standby() -> None:
    cluster = FailureCluster()
    cluster.do(record(HOST, "A", FIRST))
    cluster.do(record(HOST, "AAAA", IPV6))
    cluster.create(pool(WWW, HOST, FIRST, mode="active-standby"))
    assert FIRST in cluster.answer(WWW).split()


def test_name_keeps_ipv4_if_a_host_name_has_nothing_but_the_address_of_the_standby() -> None:
    cluster = FailureCluster()
    cluster.do(record(HOST, "A", FIRST))
    cluster.create(pool(WWW, HOST, IPV6, FIRST, mode="active-standby"))
    assert FIRST in cluster.answer(WWW).split()


def test_drain_is_refused_if_the_fallback_of_a_cname_does_not_resolve() -> None:
    cluster = FailureCluster()
    cluster.do(record(HOST, "A", FIRST))
    cluster.do(record(APOLOGY_HOST, "A", APOLOGY))
    cluster.create(pool(WWW, HOST, answer="cname", fallback=(HostName(APOLOGY_HOST),), when_down="fallback"))
    cluster.do(record(APOLOGY_HOST, "A"))
    assert "without a healthy endpoint" in cluster.refusal(SetOverrides(endpoint_keys(WWW, HOST), "drain"))


def test_entry_that_ends_a_maintenance_must_not_remove_the_recovered_server() -> None:
    cluster = FailureCluster()
    cluster.create(pool(WWW, FIRST, SECOND))
    cluster.down(WWW, SECOND)
    cluster.do(SetMaintenance(from_text(WWW), True))
    cluster.down(WWW, FIRST)
    cluster.up(WWW, SECOND)
    batch = BatchCommand((SetMaintenance(from_text(WWW), False), pool(WWW, FIRST)))
    assert "without a healthy endpoint" in cluster.refusal(batch)


@pytest.mark.parametrize("is_primary_up", [False, True])
def test_refused_drain_of_a_primary_advises_a_promotion(is_primary_up: bool) -> None:
    cluster = with_dead_primary()
    if is_primary_up:
        cluster.up(WWW, FIRST)
    refused = cluster.try_(SetOverrides(endpoint_keys(WWW, FIRST), "drain")).result
    assert refused.hint.startswith("promote or repair another server")
