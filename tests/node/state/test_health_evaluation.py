"""Evaluation of health: published addresses, holds and flap damping."""

from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.health.check import Check
from node.health.fail_open import read_fail_open
from node.health.flap_damping import Failback, FlapLimit, Hold, changes_within, hold_duration_ms
from node.health.service import Endpoint, IpAddress, Service
from node.state.apply.overrides import next_due_ms
from node.state.machine import apply
from node.state.model.command import CastVotes, Entry, HealthVote, Member, PutService, Seed, encode
from node.state.model.command_types import ApplySchedule, EndpointKey, SetOverrides
from node.state.service_explanation import explain_service
from node.state.snapshot import digest, dump, load
from node.state.state import State
from node.state.texts.events import event_text
from raft.formats import FORMAT
from tests.support.state.hosts import LB, NODES, HostCluster, pool, unchecked
from tests.support.state.strategies import (
    EMPTY,
    FAILBACKS,
    FLAP_LIMITS,
    MIXED,
    SEED,
    WWW,
    ZONE,
    interventions,
    votes,
    with_epoch,
)

TIMES = st.integers(-5, 200).map(lambda seconds: seconds * 1000)
SERVICES = st.builds(
    lambda **fields: PutService(Service(WWW, ZONE, endpoints=tuple(map(Endpoint, MIXED)), ttl=60, **fields)),
    check=st.sampled_from([Check("tcp", 80), Check("push", 0)]),
    flap_limit=FLAP_LIMITS,
    failback=FAILBACKS,
    fail_open=st.sampled_from(["0%", "50%", "100%", 1, 2, 3]).map(read_fail_open),
    separate_families=st.booleans(),
    ttl_min=st.sampled_from([0, 5]),
    mode=st.sampled_from(["active-active", "active-standby"]),
)
COMMANDS = st.one_of(SERVICES, votes(MIXED), interventions(MIXED, TIMES))


@given(SERVICES, st.lists(st.tuples(COMMANDS, TIMES), max_size=40), st.integers(0, 40))
def test_replicas_agree(service: PutService, commands: list[Any], restarted_at: int) -> None:
    """Also after a restart from a snapshot, and with clocks that go back."""
    first_replica = second_replica = EMPTY
    for number, (command, at_ms) in enumerate([(SEED, 0), (service, 0), *commands]):
        data = encode(Entry(with_epoch(first_replica, command), at_ms))
        first_replica, second_replica = (
            apply(each, each.index + 1, data).state for each in (first_replica, second_replica)
        )
        if number == restarted_at:
            second_replica = load(dump(second_replica))
        check_consistency(first_replica)
    assert digest(first_replica) == digest(second_replica)
    assert load(dump(first_replica)) == first_replica


def check_consistency(state: State) -> None:
    """Check published addresses, holds and records of the service."""
    service_state = state.services.get(WWW)
    if service_state is None:
        return
    assert set(service_state.published) <= set(MIXED)
    for address, each in service_state.endpoints:
        if each.hold is None:
            continue
        if each.hold.kind == "failback":
            assert service_state.service.failback.kind != "auto"
            # The end of a drain calls for new probes, but is no failback.
            assert each.verdict == "up" or (each.verdict == "undecided" and each.undrained_index)
        assert each.hold.kind == "failback" or service_state.service.flap_limit is not None
        # An undecided endpoint may be the last resort. One that is up would lose its hold instead.
        if each.hold.kind == "failback" and each.verdict == "up" and service_state.maintenance is None:
            assert address not in service_state.published
    node = state.zones[ZONE].node(WWW)
    assert bool(service_state.published) == (node is not None and bool(node.rrsets))


def test_next_due_time_of_holds() -> None:
    state = State(format=FORMAT)
    endpoints = tuple(map(Endpoint, MIXED))
    service = Service(WWW, ZONE, Check("tcp", 80), endpoints, failback=Failback("after", 20_000))
    votes = [CastVotes("n1", (HealthVote(WWW, MIXED[0], up),)) for up in (True, False, True)]
    for command in (Seed((Member("n1"),)), PutService(service), *votes):
        state = apply(state, state.index + 1, encode(Entry(command, 1_000))).state
    assert next_due_ms(state.services[WWW]) == 0
    state = apply(state, state.index + 1, encode(Entry(ApplySchedule(5_000), 0))).state
    assert next_due_ms(state.services[WWW]) == 25_000
    manual = msgspec.structs.replace(service, failback=Failback("manual"))
    state = apply(state, state.index + 1, encode(Entry(PutService(manual), 0))).state
    assert next_due_ms(state.services[WWW]) is None
    assert MIXED[0] not in state.services[WWW].published


@given(st.lists(st.integers(0, 10**6), max_size=30), st.integers(2, 8), st.integers(1_000, 10**6))
def test_changes_within_window(times: list[int], count: int, per_ms: int) -> None:
    limit = FlapLimit(count, per_ms)
    service_state = ()
    times_: list[int] = []
    for at_ms in sorted(times):
        service_state = changes_within(limit, service_state, at_ms)
        times_.append(at_ms)
        assert tuple([each for each in times_ if at_ms - each < per_ms][-count:]) == service_state


def test_hold_duration() -> None:
    limit = FlapLimit(hold_ms=7_000)
    flapping = Hold("flapping", 1, 1)
    failback = Hold("failback", 1, 1)
    assert hold_duration_ms(flapping, limit, Failback()) == 7_000
    assert hold_duration_ms(failback, None, Failback("after", 9_000)) == 9_000
    assert hold_duration_ms(failback, limit, Failback("manual")) == 0


def test_event_of_a_verdict_counts_the_agreeing_votes() -> None:
    cluster = HostCluster()
    cluster.do(pool("www.example.org", "192.0.2.1", "192.0.2.2"))
    cluster.vote("www.example.org", "192.0.2.1", up=True)

    vote = HealthVote(WWW, "192.0.2.1", up=False, evidence="refused")
    cluster.do(CastVotes("ns1", (vote,)))
    events = cluster.do(CastVotes("ns2", (vote,))).changed.events
    assert "up -> down (2 of 3 nodes: refused)" in [event_text(event) for event in events]


@pytest.mark.parametrize(("is_blind", "answer"), [(True, "192.0.2.1 192.0.2.2"), (False, "192.0.2.2")])
def test_blind_votes_start_no_hold(answer: str, *, is_blind: bool) -> None:
    cluster = HostCluster()
    cluster.do(pool("www.example.org", "192.0.2.1", "192.0.2.2", failback=Failback("manual")))
    for address in ("192.0.2.1", "192.0.2.2"):
        cluster.vote("www.example.org", address, up=True)

    for node in NODES:
        cluster.do(CastVotes(node, (HealthVote(WWW, "192.0.2.1", up=False, is_blind=is_blind),)))
    cluster.vote("www.example.org", "192.0.2.1", up=True)
    assert cluster.answer("www.example.org") == answer


def test_outage_of_an_inner_service_starts_a_hold() -> None:
    cluster = HostCluster()
    cluster.do(pool("inner.example.org", "192.0.2.1"))
    cluster.vote("inner.example.org", "192.0.2.1", up=True)
    cluster.do(unchecked("www.example.org", "inner.example.org", "192.0.2.2", failback=Failback("manual")))
    assert cluster.answer("www.example.org") == "192.0.2.1 192.0.2.2"

    cluster.vote("inner.example.org", "192.0.2.1", up=False)
    cluster.vote("inner.example.org", "192.0.2.1", up=True)
    assert cluster.answer("www.example.org") == "192.0.2.2"


def test_plain_addresses_beside_a_host_name_are_separate_servers() -> None:
    """If they were one server with a dead family, fail-open would not keep the IPv6 address."""
    cluster = HostCluster()
    cluster.do(pool("www.example.org", LB, "192.0.2.2", "2001:db8::3", fail_open=read_fail_open("100%")))
    cluster.agree("www.example.org", "192.0.2.1")
    for address in ("192.0.2.1", "192.0.2.2", "2001:db8::3"):
        cluster.vote("www.example.org", address, up=True)

    cluster.vote("www.example.org", "2001:db8::3", up=False)
    assert cluster.answer("www.example.org") == "192.0.2.1 192.0.2.2 2001:db8::3"


def test_explanation_names_the_fallbacks_of_both_families() -> None:
    cluster = HostCluster()
    fallback = (IpAddress("192.0.2.9"), IpAddress("2001:db8::9"))
    cluster.do(
        pool(
            "www.example.org",
            "192.0.2.1",
            when_down="fallback",
            fallback=fallback,
            fail_open=read_fail_open("0%"),
        )
    )
    cluster.vote("www.example.org", "192.0.2.1", up=False)

    lines = [line.text for line in explain_service(cluster.state, cluster.state.services[WWW])[0].lines]
    assert "every counted endpoint is down: 192.0.2.9, 2001:db8::9 are published instead" in lines


def test_drained_host_name_without_addresses_does_not_count() -> None:
    cluster = HostCluster()
    cluster.do(unchecked("www.example.org", "missing.example.org"), allow_empty=True)
    assert cluster.state.services[WWW].is_down

    cluster.do(SetOverrides((EndpointKey(WWW, "missing.example.org"),), "drain"), allow_empty=True)
    assert not cluster.state.services[WWW].is_down


def test_weight_zero_is_published_only_without_other_endpoints() -> None:
    cluster = HostCluster()
    endpoints = (Endpoint("192.0.2.1", weight=1), Endpoint("192.0.2.2", weight=0))
    cluster.do(PutService(Service(WWW, ZONE, Check("tcp", 80), endpoints, selection="weighted")))
    for endpoint in endpoints:
        cluster.vote("www.example.org", endpoint.key, up=True)
    assert cluster.answer("www.example.org") == "192.0.2.1"

    cluster.vote("www.example.org", "192.0.2.1", up=False)
    assert cluster.answer("www.example.org") == "192.0.2.2"
