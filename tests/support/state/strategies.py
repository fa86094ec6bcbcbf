"""A state with its clock, and Hypothesis strategies for votes, overrides and time."""

import msgspec
from hypothesis import strategies as st
from hypothesis.strategies import SearchStrategy

from node.health.flap_damping import Failback, FlapLimit
from node.state.machine import apply
from node.state.model.command import (
    CastVotes,
    ClearVotes,
    Command,
    Entry,
    HealthVote,
    Member,
    PutZone,
    Seed,
    ZoneSettings,
    encode,
)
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
from node.state.state import Accepted, Applied, Refused, State
from node.zone.name import from_text
from raft.formats import FORMAT

ZONE, WWW, NS = (from_text(each) for each in ("example.org", "www.example.org", "ns.example.org"))
NODES = ("n1", "n2", "n3")
SEED = Seed(tuple(Member(name) for name in NODES), (PutZone(ZONE, ZoneSettings((NS,), NS)),))
MIXED = ("192.0.2.1", "192.0.2.2", "2001:db8::1")
"""Endpoints of both families."""
FLAP_LIMITS = st.sampled_from([None, FlapLimit(2, 60_000, 30_000), FlapLimit(4, 10_000, 1_000)])
FAILBACKS = st.sampled_from([Failback(), Failback("after", 20_000), Failback("manual")])


def with_epoch(state: State, command: Command) -> Command:
    """Set the epoch of votes to the node's current one."""
    if not isinstance(command, CastVotes | WithdrawVotes):
        return command
    return msgspec.structs.replace(command, epoch=state.vote_epochs.get(command.node, 0))


EMPTY = State(format=FORMAT)
"""Before the first entry, where all nodes read the newest format."""


class TimedState:
    """A state and the time of its entries. Their actor is alice and their reason "work"."""

    def __init__(self, state: State = EMPTY, now_ms: int = 1_700_000_000_000) -> None:
        self.state = state
        self.now_ms = now_ms
        self.kinds: list[str] = []

    def try_(self, command: Command, *, allow_empty: bool = False) -> Applied:
        """Apply a command."""
        data = encode(
            Entry(with_epoch(self.state, command), self.now_ms, "alice", "work", allow_empty=allow_empty)
        )
        applied = apply(self.state, self.state.index + 1, data)
        self.state = applied.state
        self.kinds += [event.kind for event in applied.changed.events]
        return applied

    def do(self, command: Command, *, allow_empty: bool = False) -> None:
        """Apply a command that must be accepted."""
        result = self.try_(command, allow_empty=allow_empty).result
        assert isinstance(result, Accepted), result

    def do_refused(self, command: Command) -> Refused:
        """Apply a command that must be refused."""
        result = self.try_(command).result
        assert isinstance(result, Refused), result
        return result

    def cast(self, address: str, up: bool, *nodes: str) -> None:
        """Cast votes of these nodes, or of all, each in its own entry."""
        for name in nodes or NODES:
            self.do(CastVotes(name, (HealthVote(WWW, address, up, 12, "HTTP 200" if up else "HTTP 503"),)))


def endpoint_keys(*addresses: str) -> tuple[EndpointKey, ...]:
    return tuple(EndpointKey(WWW, address) for address in addresses)


def votes(addresses: tuple[str, ...]) -> SearchStrategy[Command]:
    return st.builds(
        lambda node, address, up: CastVotes(node, (HealthVote(WWW, address, up, 7, "HTTP 503"),)),
        st.sampled_from(NODES),
        st.sampled_from(addresses),
        st.booleans(),
    )


def interventions(addresses: tuple[str, ...], times_ms: SearchStrategy[int]) -> SearchStrategy[Command]:
    """Commands of operators, of the leader's schedule, and for lost leases."""
    endpoints = st.sampled_from(addresses).map(endpoint_keys)
    return st.one_of(
        st.builds(ClearVotes, st.sampled_from(NODES)),
        st.builds(
            lambda node, address: WithdrawVotes(node, (WithdrawnVote(WWW, address, "not tried for 7 s"),)),
            st.sampled_from(NODES),
            st.sampled_from(addresses),
        ),
        st.builds(ApplySchedule, times_ms),
        st.builds(EndHolds, endpoints),
        st.builds(
            SetOverrides,
            endpoints,
            st.sampled_from(["drain", "up", "down"]),
            st.sampled_from([0, 90_000]),
            st.booleans(),
        ),
        st.builds(ClearOverrides, endpoints),
        st.builds(SetMaintenance, st.just(WWW), st.booleans(), st.sampled_from([0, 10**9])),
    )
