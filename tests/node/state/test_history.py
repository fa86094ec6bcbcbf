"""The state at earlier log indexes."""

from collections.abc import Iterator
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.health.check import Check
from node.health.fail_open import FailOpen
from node.health.flap_damping import Failback, FlapLimit
from node.health.service import Endpoint, Service
from node.health.verdict import Rule
from node.state.apply.members import ClusterNode, MemberNote, change_members, encode_note
from node.state.changes.history import HistoryUnavailable, oldest_index, state_at
from node.state.machine import apply
from node.state.model.command import (
    BatchCommand,
    CastVotes,
    ChangeZone,
    Command,
    DeleteService,
    DeleteZone,
    Entry,
    HealthVote,
    PutService,
    encode,
)
from node.state.model.command_types import DeleteRRset, PutRRset
from node.state.service_explanation import explain_service
from node.state.snapshot import dump, load
from node.state.state import ServiceState, State
from node.zone.name import from_text
from node.zone.rrset import A, make_rrset
from node.zone.zone import Zone
from tests.node.state.conftest import rrset
from tests.node.state.strategies import EMPTY, MIXED, NODES, SEED, WWW, ZONE, interventions, votes, with_epoch

SERVICES = st.builds(
    lambda endpoints, **fields: PutService(Service(WWW, ZONE, endpoints=tuple(endpoints), **fields)),
    st.lists(
        st.builds(Endpoint, st.sampled_from(MIXED), priority=st.integers(1, 2)),
        min_size=1,
        unique_by=lambda each: each.address,
    ),
    check=st.sampled_from([Check("tcp", 80), Check("tcp", 80), Check("push", 0)]),
    flap_limit=st.sampled_from([None, FlapLimit(2, 60_000, 30_000)]),
    failback=st.sampled_from([Failback(), Failback("manual")]),
    fail_open=st.sampled_from([0, 50, 100]).map(FailOpen),
    ttl=st.just(60),
    ttl_min=st.sampled_from([0, 5]),
    rule=st.sampled_from([Rule(), Rule("any")]),
    mode=st.sampled_from(["active-active", "active-standby"]),
)
RRSETS = st.builds(
    lambda name, number: PutRRset(
        make_rrset(from_text(f"{name}.example.org"), A, 60, [bytes([192, 0, 2, number])])
    ),
    st.sampled_from("ab"),
    st.integers(1, 3),
)
MEMBERSHIPS = st.sets(st.sampled_from(NODES), min_size=1).map(
    lambda names: tuple(ClusterNode(name, "", "voter") for name in sorted(names))
)
STEPS = st.one_of(
    SERVICES,
    *[votes(MIXED)] * 4,
    *[interventions(MIXED, st.integers(0, 200_000))] * 4,
    MEMBERSHIPS,
    st.builds(DeleteService, st.just(WWW), keep_records=st.booleans()),
    st.builds(lambda change: ChangeZone(ZONE, (change,)), RRSETS),
    st.builds(lambda one, two: BatchCommand((one, two)), SERVICES, SERVICES),
)


def apply_step(state: State, step: Any, number: int) -> State:
    """Apply a command or a membership change."""
    if isinstance(step, tuple):
        note = encode_note(MemberNote("alice", "work"))
        return change_members(state, state.index + 1, step, note, number * 1000).state
    command: Command = step
    entry = encode(Entry(with_epoch(state, command), number * 1000, "alice", f"work {number}"))
    return apply(state, state.index + 1, entry).state


def without_hold_ends(service_state: ServiceState | None) -> object:
    """Remove the ends of holds, which no event has."""
    if service_state is None:
        return None
    endpoints = tuple(
        (
            address,
            msgspec.structs.replace(each, hold=each.hold and msgspec.structs.replace(each.hold, until_ms=0)),
        )
        for address, each in service_state.endpoints
    )
    return msgspec.structs.replace(service_state, endpoints=endpoints)


def missing_votes(state: State, service_then: ServiceState | None) -> list[str]:
    """Return the reasons for missing votes."""
    endpoints = explain_service(state, service_then) if service_then is not None else ()
    return sorted(line.text for endpoint in endpoints for line in endpoint.lines if "no vote" in line.text)


def contents(zone: Zone | None) -> object:
    return None if zone is None else (zone.serial, zone.digest, list(zone.iter_rrsets()), sorted(zone.nodes))


@given(SERVICES, st.lists(STEPS, max_size=25))
def test_state_at_agrees_with_past_states(first: PutService, steps: list[Any]) -> None:
    """Also on a node that restored a snapshot."""
    states = [EMPTY]
    for number, step in enumerate([SEED, first, *steps], 1):
        states.append(apply_step(states[-1], step, number))
    current = load(dump(states[-1]))
    for past in states[1:]:
        result = state_at(current, past.index)
        service_then, service_found = past.services.get(WWW), result.state.services.get(WWW)
        assert without_hold_ends(service_then) == without_hold_ends(service_found), past.index
        assert missing_votes(past, service_then) == missing_votes(result.state, service_found)
        assert contents(past.zones.get(ZONE)) == contents(result.state.zones.get(ZONE))
        assert past.members == result.state.members
        assert {} == result.notes


def states_with_votes(count: int) -> Iterator[State]:
    """Yield states with more and more votes."""
    state = apply_step(
        apply_step(State(), SEED, 1), PutService(Service(WWW, ZONE, Check("tcp", 80), (Endpoint(MIXED[0]),))), 2
    )
    for number in range(count):
        vote = HealthVote(WWW, MIXED[0], number % 2 == 0)
        state = apply_step(state, CastVotes("n1", (vote,)), 3 + number)
        yield state


def test_unavailable_indexes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.state.draft.EVENTS_MAX", 5)
    *_, state = states_with_votes(20)
    oldest = oldest_index(state)
    assert oldest > 2
    with pytest.raises(
        HistoryUnavailable, match=f"index {oldest - 1} is too old: the history begins at index {oldest}"
    ):
        state_at(state, oldest - 1)
    with pytest.raises(HistoryUnavailable, match="index 99 does not exist yet: the newest is 22"):
        state_at(state, 99)
    result = state_at(state, oldest).state.services[WWW]
    assert [("n1", oldest)] == [(name, vote.index) for name, vote in result.endpoints[0][1].votes]


def test_notes_for_missing_history() -> None:
    """For a too large definition and a deleted zone."""
    state = apply_step(State(), SEED, 1)
    many = tuple(Endpoint(f"2001:db8::{number:x}", name="n" * 150) for number in range(1, 257))
    state = apply_step(state, PutService(Service(WWW, ZONE, Check("tcp", 80), many)), 2)
    index = state.index
    state = apply_step(state, PutService(Service(WWW, ZONE, Check("tcp", 81), many[:1])), 3)
    result = state_at(state, index)
    assert "before index 3 is unknown" in result.notes[WWW][0]
    assert 1 == len(result.state.services[WWW].service.endpoints)
    state = apply_step(apply_step(state, DeleteService(WWW), 4), DeleteZone(ZONE), 5)
    result = state_at(state, index)
    assert ("the zone was deleted at index 5, its records are unknown",) == result.notes[ZONE]
    assert result.state.services[WWW].published


def test_notes_for_short_zone_history(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.zone.zone.HISTORY_DELTAS_MAX", 3)
    state = apply_step(State(), SEED, 1)
    for number in range(2, 8):
        change = PutRRset(rrset("www", "A", f"192.0.2.{number}"))
        state = apply_step(state, ChangeZone(ZONE, (change,)), number)
    assert {} == state_at(state, 4).notes
    assert "before index 5 are unknown" in state_at(state, 3).notes[ZONE][0]
    state = apply_step(state, ChangeZone(ZONE, (DeleteRRset(WWW, A),)), 8)
    assert state_at(state, 7).state.zones[ZONE].get(WWW, A) is not None
