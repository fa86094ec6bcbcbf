"""Simulate a service with other settings: replay its past votes.

The events in the State are replayed through ``apply`` twice, with the present and with the other settings. The log has
votes but no probes. So a higher ``rise`` or ``fall`` can delay or drop a vote, but a lower one only moves it.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec
from immutables import Map

from node.health.hosts import HostState
from node.health.service import Service
from node.state.apply.health_evaluation import current_selection, evaluate_service
from node.state.apply.overrides import OVERRIDE_TEXTS, next_due_ms
from node.state.changes.history import oldest_index, state_at
from node.state.draft import Draft
from node.state.machine import apply_entry
from node.state.model.command import CastVotes, ClearVotes, Command, Entry, HealthVote
from node.state.model.command_types import (
    ApplySchedule,
    ClearOverrides,
    EndHolds,
    EndpointKey,
    SetMaintenance,
    SetOverrides,
    WithdrawnVote,
    WithdrawVotes,
)
from node.state.state import EndpointState, Event, ServiceState, State, events_since_ms
from node.util.text import pluralize
from node.zone.keys import NO_KEYRING
from node.zone.name import to_text

REPLAYED_MAX = 2_000
"""Number of events that are replayed, the newest ones."""
_STEPS_MAX = 10_000
_OVERRIDES = {f"endpoint.{text.replace(' ', '_')}": kind for kind, text in OVERRIDE_TEXTS.items()}


class PastVote(NamedTuple):
    """A vote in the log."""

    at_ms: int
    node: str
    address: str
    up: bool
    number: int
    """Its position among the events."""


class Withdrawal(msgspec.Struct, frozen=True):
    """A period in which an endpoint was not published; ``back_ms`` is 0 if it still is not."""

    address: str
    out_ms: int
    back_ms: int
    reason: str


class Comparison(msgspec.Struct, frozen=True):
    """The same withdrawal in both replays, or in one of them."""

    address: str
    present: Withdrawal | None
    other: Withdrawal | None


class Simulation(msgspec.Struct, frozen=True):
    """The result; times in milliseconds since 1970 UTC."""

    begins_ms: int
    """Start of the compared period: as asked for, or since all events are known."""
    votes: int
    rows: tuple[Comparison, ...]
    notes: tuple[str, ...]


def simulate(
    state: State, service_state: ServiceState, other: Service, since_ms: int, now_ms: int
) -> Simulation:
    """Replay a service's events up to now, with the present and with the other definition."""
    events = [state.events[number] for number in sorted(state.events)]
    all_own = [event for event in events if _concerns(event, service_state)]
    own = all_own[-REPLAYED_MAX:]
    votes = [_read_vote(number, event) for number, event in enumerate(own) if event.kind == "vote.cast"]
    present = _replay(state, service_state.service, own, votes, now_ms)
    moved = list(_move_votes(votes, service_state.service, other))
    different = _replay(state, other, own, moved, now_ms)
    known_ms = own[0].at_ms if len(own) < len(all_own) else events_since_ms(state)
    begins_ms = max(since_ms, now_ms if known_ms is None else known_ms)
    rows = _match_withdrawals(
        [withdrawal for withdrawal in present if withdrawal.out_ms >= begins_ms],
        [withdrawal for withdrawal in different if withdrawal.out_ms >= begins_ms],
    )
    return Simulation(
        begins_ms, sum(vote.at_ms >= begins_ms for vote in votes), tuple(rows), _notes(service_state, other)
    )


def _concerns(event: Event, service_state: ServiceState) -> bool:
    if event.kind == "node.votes_cleared":
        return True
    return event.data.get("service") == to_text(service_state.service.fqdn)


def _read_vote(number: int, event: Event) -> PastVote:
    data = event.data
    return PastVote(
        event.at_ms, data.get("node", ""), data.get("endpoint", ""), data.get("vote") == "up", number
    )


def _notes(service_state: ServiceState, other: Service) -> tuple[str, ...]:
    now = service_state.service
    notes = []
    for word, before, after in (("bad", now.fall, other.fall), ("good", now.rise, other.rise)):
        if after < before:
            notes.append(
                f"runs of fewer than {pluralize(before, f'{word} probe')} were not recorded, so their effect cannot be simulated"
            )
    if now.check != other.check or (now.interval_ms, now.timeout_ms) != (other.interval_ms, other.timeout_ms):
        notes.append("checks, intervals and timeouts cannot be simulated: single probes are not stored")
    return tuple(notes)


# --- votes under other thresholds -----------------------------------------------------------------


def _move_votes(votes: Sequence[PastVote], now: Service, other: Service) -> Iterator[PastVote]:
    """Yield the votes as they would have been cast, in order for each node and endpoint."""
    if (now.rise, now.fall, now.recheck_ms) == (other.rise, other.fall, other.recheck_ms):
        yield from votes
        return
    by_voter: dict[tuple[str, str], list[PastVote]] = {}
    for vote in votes:
        by_voter.setdefault((vote.node, vote.address), []).append(vote)
    moved: list[PastVote] = []
    for casts in by_voter.values():
        moved += _move_votes_of_one(casts, now, other)
    yield from sorted(moved, key=lambda vote: (vote.at_ms, vote.number))


def _move_votes_of_one(casts: list[PastVote], now: Service, other: Service) -> Iterator[PastVote]:
    """Move each vote to the end of its streak under the other thresholds; drop it if the next streak begins before."""
    # A vote comes with the last probe of a streak. With fall = 3 and 2 s between rechecks, a vote at 10 s means that
    # the streak began at 6 s; with fall = 5 the vote would have come at 14 s.
    starts = [vote.at_ms - ((now.rise if vote.up else now.fall) - 1) * now.recheck_ms for vote in casts]
    last: bool | None = None
    for number, vote in enumerate(casts):
        needed = other.rise if vote.up else other.fall
        at_ms = starts[number] + (needed - 1) * other.recheck_ms
        is_over = number + 1 < len(casts) and at_ms >= starts[number + 1]
        if not is_over and vote.up != last:
            last = vote.up
            yield vote._replace(at_ms=at_ms)


# --- replaying ------------------------------------------------------------------------------------


class _Replay:
    """A State with one service, and its withdrawals so far."""

    def __init__(self, state: State) -> None:
        self.state = state
        self.fqdn = next(iter(state.services))
        self.withdrawals: list[Withdrawal] = []
        self._out: dict[str, Withdrawal] = {}
        self._steps = 0

    @property
    def service_state(self) -> ServiceState:
        return self.state.services[self.fqdn]

    def apply(self, command: Command, at_ms: int) -> None:
        before = self.service_state.published
        self.state = apply_entry(self.state, self.state.index + 1, Entry(command, at_ms)).state
        if before != self.service_state.published:
            self._record_moves(before, at_ms)

    def advance(self, at_ms: int) -> None:
        """Apply what the leader would have proposed until then."""
        while self._steps < _STEPS_MAX:
            due_ms = next_due_ms(self.service_state)
            if due_ms is None or due_ms > at_ms:
                return
            self._steps += 1
            now_ms = due_ms or at_ms
            self.apply(ApplySchedule(now_ms), now_ms)
            if due_ms and next_due_ms(self.service_state) == due_ms:
                return

    def finish(self) -> list[Withdrawal]:
        return sorted(
            (*self.withdrawals, *self._out.values()),
            key=lambda withdrawal: (withdrawal.out_ms, withdrawal.address),
        )

    def _record_moves(self, before: tuple[str, ...], at_ms: int) -> None:
        after = self.service_state.published
        reasons = dict(current_selection(self.service_state).reasons)
        for address, reason in reasons.items():
            if address in before and address not in after:
                self._out[address] = Withdrawal(address, at_ms, 0, reason)
            elif address in after and address in self._out:
                gone = self._out.pop(address)
                self.withdrawals.append(msgspec.structs.replace(gone, back_ms=at_ms))


def _replay(
    state: State,
    service: Service,
    events: Sequence[Event],
    votes: Sequence[PastVote],
    now_ms: int,
) -> list[Withdrawal]:
    replay = _Replay(_first_state(state, service, events))
    steps: list[tuple[int, int, Event | PastVote]] = [(vote.at_ms, vote.number, vote) for vote in votes]
    steps += [(event.at_ms, number, event) for number, event in enumerate(events) if event.kind != "vote.cast"]
    steps.sort(key=lambda step: step[:2])
    for at_ms, _, step in steps:
        replay.advance(at_ms)
        command = _command(replay, step)
        if command is not None:
            replay.apply(command, at_ms)
            replay.advance(at_ms)
    replay.advance(now_ms)
    return replay.finish()


def _command(replay: _Replay, step: Event | PastVote) -> Command | None:
    """Return the command behind an event, None if it follows from votes."""
    if isinstance(step, PastVote):
        vote = HealthVote(replay.fqdn, step.address, step.up)
        return CastVotes(step.node, (vote,), replay.state.vote_epochs.get(step.node, 0))
    endpoint = EndpointKey(replay.fqdn, step.data.get("endpoint", ""))
    if step.kind in _OVERRIDES:
        return SetOverrides((endpoint,), _OVERRIDES[step.kind], allow_empty=True)
    match step.kind:
        case "vote.withdrawn":
            node = step.data.get("node", "")
            return WithdrawVotes(
                node, (WithdrawnVote(endpoint.fqdn, endpoint.address),), replay.state.vote_epochs.get(node, 0)
            )
        case "node.votes_cleared":
            return ClearVotes(step.data.get("node", ""))
        case "endpoint.override_cleared":
            return ClearOverrides((endpoint,))
        case "endpoint.hold_ended" if step.data.get("cause") == "operator":
            return EndHolds((endpoint,))
        case "maintenance.started" | "maintenance.ended":
            return SetMaintenance(replay.fqdn, step.kind == "maintenance.started")
        case _:
            return None


def _first_state(state: State, service: Service, events: Sequence[Event]) -> State:
    """Return the State before the first event, as far as it is known, with this service alone."""
    index = max(events[0].index - 1, oldest_index(state)) if events else state.index
    past = state_at(state, index, (service.fqdn,)).state.services.get(service.fqdn)
    states = {} if past is None else dict(past.endpoints)
    endpoints = tuple(
        (address, msgspec.structs.replace(states.get(address, EndpointState()), hold=None, changes=()))
        for address in (endpoint.address for endpoint in service.endpoints)
    )
    # Only votes are replayed, so host names have their present addresses throughout.
    present = state.services[service.fqdn].hosts if service.fqdn in state.services else {}
    hosts = {key: HostState(host.addresses, lookup=key) for key, host in present.items()}
    services = Map({service.fqdn: ServiceState(service, endpoints, (), fail_open=False, index=0, hosts=hosts)})
    draft = Draft(
        State(seeded=True, members=state.members, services=services), 1, Entry(ApplySchedule(0), 0), NO_KEYRING
    )
    evaluate_service(draft, service.fqdn)
    return draft.finish(draft.accepted()).state


# --- comparing ------------------------------------------------------------------------------------


def _match_withdrawals(present: list[Withdrawal], other: list[Withdrawal]) -> Iterator[Comparison]:
    """Pair overlapping withdrawals; yield all by time."""
    unmatched = list(other)
    rows: list[Comparison] = []
    for withdrawal in present:
        twin = next((candidate for candidate in unmatched if _overlaps(withdrawal, candidate)), None)
        if twin is not None:
            unmatched.remove(twin)
        rows.append(Comparison(withdrawal.address, withdrawal, twin))
    rows += [Comparison(withdrawal.address, None, withdrawal) for withdrawal in unmatched]
    yield from sorted(rows, key=lambda row: ((row.present or row.other or _NO_WITHDRAWAL).out_ms, row.address))


_NO_WITHDRAWAL = Withdrawal("", 0, 0, "")


def _overlaps(first: Withdrawal, second: Withdrawal) -> bool:
    if first.address != second.address:
        return False
    return (not first.back_ms or second.out_ms <= first.back_ms) and (
        not second.back_ms or first.out_ms <= second.back_ms
    )
