"""The promises of the selection, on all states of small services. Nothing here repeats its rules."""

import itertools
from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any, NamedTuple

import pytest

from node.health.selection import EndpointFacts, Selection, select
from node.health.service import Service
from tests.support.state.machine import service

CONDITIONS: dict[str, dict[str, Any]] = {
    "up": {"verdict": "up"},
    "down": {"verdict": "down"},
    "accepting": {"verdict": "down", "accepts_connections": True},
    "undecided": {},
    "unchecked": {"is_uncheckable": True},
    "new": {"is_new": True},
    "drained": {"verdict": "up", "override": "drain"},
    "on hold": {"verdict": "up", "hold": "flapping"},
}
FAILED = ("down", "accepting")
READY = ("up", "undecided")
FALLBACKS = ("198.51.100.1", "2001:db8:f::1")


class Server(NamedTuple):
    address: str
    priority: int
    condition: str

    @property
    def version(self) -> int:
        return 6 if ":" in self.address else 4


class Outcome(NamedTuple):
    definition: Service
    servers: Sequence[Server]
    selection: Selection

    def given(self, version: int) -> list[Server]:
        published = self.selection.published
        return [server for server in self.servers if server.version == version and server.address in published]

    def having(self, version: int, *conditions: str) -> list[Server]:
        return [
            server for server in self.servers if server.version == version and server.condition in conditions
        ]

    @property
    def is_one_priority(self) -> bool:
        """Whether A and AAAA fail over together."""
        return self.definition.mode == "active-standby" and not self.definition.separate_families

    @property
    def is_ipv6_by_design(self) -> bool:
        """Whether the active priority has only IPv6, as have all better ones."""
        ipv4 = self.having(4, *CONDITIONS)
        active = self.given(6)
        return self.is_one_priority and any(
            all(six.priority < four.priority for four in ipv4) for six in active
        )


def iter_states(size: int, priorities: Sequence[int]) -> Iterator[list[Server]]:
    kinds = list(itertools.product(("192.0.2.", "2001:db8::"), priorities, CONDITIONS))
    for state in itertools.combinations_with_replacement(kinds, size):
        yield [
            Server(f"{prefix}{number}", priority, condition)
            for number, (prefix, priority, condition) in enumerate(state, 1)
        ]


@cache
def facts_of(server: Server) -> EndpointFacts:
    return EndpointFacts(server.address, priority=server.priority, **CONDITIONS[server.condition])


def check_working_ipv4_is_given(outcome: Outcome) -> None:
    if outcome.having(4, "up", "on hold") and not outcome.is_ipv6_by_design:
        assert any(server.condition not in FAILED for server in outcome.given(4))


def check_a_is_not_empty(outcome: Outcome) -> None:
    if outcome.definition.when_down != "auto":
        return
    eligible = outcome.having(4, *(CONDITIONS.keys() - {"new", "drained"}))
    if outcome.is_one_priority and outcome.given(6):
        eligible = [server for server in eligible if server.priority == outcome.given(6)[0].priority]
    assert outcome.given(4) or not eligible


def check_no_dead_address_beside_a_ready_one(outcome: Outcome) -> None:
    for version in (4, 6):
        dead = {server.priority for server in outcome.given(version) if server.condition in FAILED}
        assert dead.isdisjoint(server.priority for server in outcome.having(version, *READY, "on hold"))


def check_families_move_together(outcome: Outcome) -> None:
    has_when_down_answered = outcome.definition.when_down != "auto" and outcome.selection.is_all_down
    if outcome.is_one_priority and not has_when_down_answered:
        assert len({server.priority for server in (*outcome.given(4), *outcome.given(6))}) <= 1


def check_ready_primary_is_used(outcome: Outcome) -> None:
    primary = [server for server in outcome.servers if server.priority == 1]
    if all(server.condition in READY for server in primary):
        assert all(server.address in outcome.selection.published for server in primary)


def check_drained_is_not_given(outcome: Outcome) -> None:
    assert all(server.condition != "drained" for server in (*outcome.given(4), *outcome.given(6)))


def check_outage_is_reported(outcome: Outcome) -> None:
    if any(server.condition in (*READY, "on hold", "new") for server in outcome.given(4)):
        assert not outcome.selection.is_down
    elif outcome.having(4, *FAILED) and not outcome.having(4, "unchecked") and not outcome.is_ipv6_by_design:
        assert outcome.selection.is_down
    elif not outcome.having(4, *FAILED) and not outcome.having(6, *FAILED):
        assert not outcome.selection.is_down


def check_reasons_are_true(outcome: Outcome) -> None:
    for address, reason in outcome.selection.reasons:
        assert (address in outcome.selection.published) == (reason in ("up", "undecided", "kept"))


PROMISES = (
    check_working_ipv4_is_given,
    check_a_is_not_empty,
    check_no_dead_address_beside_a_ready_one,
    check_families_move_together,
    check_ready_primary_is_used,
    check_drained_is_not_given,
    check_outage_is_reported,
    check_reasons_are_true,
)


@pytest.mark.parametrize("when_down", ["auto", "nodata", "all", "last_good", "fallback"])
@pytest.mark.parametrize("mode", ["active-active", "active-standby"])
@pytest.mark.parametrize(
    ("sizes", "separate_families"),
    [
        pytest.param((1, 2, 3), False, id="three"),
        pytest.param((1, 2, 3), True, id="three separate", marks=pytest.mark.slow),
        pytest.param((4,), False, id="four", marks=pytest.mark.slow),
    ],
)
def test_promises_hold(sizes: Sequence[int], separate_families: bool, mode: str, when_down: str) -> None:
    fallback = FALLBACKS if when_down == "fallback" else ()

    @cache
    def define(*addresses: str) -> Service:
        return service(
            *addresses, mode=mode, when_down=when_down, fallback=fallback, separate_families=separate_families
        )

    for size in sizes:
        for servers in iter_states(size, (1, 2) if mode == "active-standby" else (1,)):
            definition = define(*(server.address for server in servers))
            # The last server was in DNS before, which matters to ``last_good``.
            selection = select(definition, list(map(facts_of, servers)), last=[servers[-1].address])
            outcome = Outcome(definition, servers, selection)
            for check in PROMISES:
                try:
                    check(outcome)
                except AssertionError:
                    pytest.fail(f"{check.__name__}: {servers} gives {selection}")
