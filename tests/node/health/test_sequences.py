"""The promises about IPv4 outages and manual failback, in every sequence of failures, repairs and drains."""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

import pytest

from node.health.check import Check
from node.health.fail_open import FailOpen
from node.health.flap_damping import Failback, FlapLimit
from node.health.service import Endpoint, HostName, IpAddress, Service
from node.health.terms import is_ipv6
from node.state.model.command import (
    CastVotes,
    Command,
    HealthVote,
    Member,
    PutService,
    PutZone,
    Seed,
    ZoneSettings,
)
from node.state.model.command_types import ApplySchedule, ClearOverrides, EndHolds, SetOverrides
from node.state.publishers import record_values
from node.state.state import Accepted, EndpointState, Event, State
from node.zone.name import Name, from_text, to_text
from tests.support.state.services import ONE, TWO
from tests.support.state.strategies import WWW, ZONE, TimedState, endpoint_keys

NODE = "ns1"
ONE_V6 = "2001:db8::1"
FALLBACK = "198.51.100.1"
SHOP = from_text("shop.example.org")
SHOP_FALLBACK = "198.51.100.2"
HOLD_MS = 60_000


@dataclass(frozen=True)
class Moment:
    """The cluster after one log entry, and what the test knows about the servers."""

    state: State
    now_ms: int
    steps: tuple[str, ...] = ()
    events: tuple[Event, ...] = ()
    stopped: frozenset[str] = frozenset()
    drained: frozenset[str] = frozenset()
    unprobed: frozenset[str] = frozenset()
    """The addresses whose drain has ended, and that have no vote yet."""
    ever_failed: frozenset[str] = frozenset()
    """The addresses that have been down without a drain, or in DNS while they were down."""
    crashed: frozenset[str] = frozenset()
    """The addresses that have gone down in DNS, and have not served since."""
    is_ipv4_lost: bool = False
    """The IPv4 address has been down without a drain, and has not served since."""

    def apply(self, step: str, command: Command, **facts: frozenset[str]) -> "Moment":
        applied = TimedState(self.state, self.now_ms).try_(command, allow_empty=True)
        assert isinstance(applied.result, Accepted), applied.result
        events = tuple(applied.changed.events)
        after = replace(self, state=applied.state, steps=(*self.steps, step), events=events, **facts)

        dead = {address for address in after.stopped if after.is_dead(address)}
        ever_failed = self.ever_failed | dead | (after.stopped & after.answer())
        crashed = frozenset(
            address for address in self.crashed | (dead & self.answer()) if not after.serves(address)
        )
        is_ipv4_lost = (
            self.is_ipv4_lost or ONE in dead | (after.stopped & after.answer())
        ) and not after.serves(ONE)
        return replace(after, ever_failed=ever_failed, crashed=crashed, is_ipv4_lost=is_ipv4_lost)

    def probe(self, address: str) -> "Moment":
        is_up = address not in self.stopped
        command = CastVotes(NODE, (HealthVote(WWW, address, is_up),))
        return self.apply(
            f"{address} is {'up' if is_up else 'down'}", command, unprobed=self.unprobed - {address}
        )

    def stop_or_start(self, address: str) -> "Moment":
        return replace(self, stopped=self.stopped ^ {address}).probe(address)

    def drain_or_undrain(self, address: str) -> "Moment":
        keys = endpoint_keys(address)
        drained = self.drained ^ {address}
        if address in drained:
            return self.apply(f"drain {address}", SetOverrides(keys, "drain"), drained=drained)
        unprobed = self.unprobed | {address}
        return self.apply(
            f"undrain {address}", ClearOverrides(keys, ("drain",)), drained=drained, unprobed=unprobed
        )

    def wait_for_holds(self) -> "Moment":
        started = self.apply("set the ends of holds", ApplySchedule(self.now_ms))
        later = replace(self, state=started.state, now_ms=self.now_ms + HOLD_MS)
        return later.apply("wait", ApplySchedule(later.now_ms))

    def iter_next(self) -> Iterator["Moment"]:
        """Yield all that can happen next. After an undrain, anything can come before the first probe."""
        for address, _ in self.state.services[WWW].endpoints:
            yield self.stop_or_start(address)
            yield self.drain_or_undrain(address)
        yield from map(self.probe, sorted(self.unprobed))
        if "flapping" in (self.hold(ONE), self.hold(TWO)):
            yield self.wait_for_holds()

    def describe(self) -> tuple[object, ...]:
        """Return all that decides how the services go on, which leaves out times and log indexes."""
        facts: list[object] = [self.drained, self.unprobed, self.ever_failed & {ONE}, self.crashed & {ONE}]
        facts.append(self.is_ipv4_lost)
        for _, stored in sorted(self.state.services.items()):
            facts += [
                stored.published,
                stored.unproven,
                stored.is_down,
                stored.is_only_ipv4_down,
                stored.has_lost_ipv4,
                *((host.is_down, host.awaits_verdict, host.is_fallback) for host in stored.hosts.values()),
            ]
            for _, row in stored.endpoints:
                facts += [row.verdict, row.is_new, row.has_failed, row.hold and row.hold.kind, len(row.changes)]
        return tuple(facts)

    def answer(self, name: Name = WWW) -> set[str]:
        return set(map(str, record_values(self.state.services[name])))

    def ipv4_answer(self, name: Name = WWW) -> set[str]:
        return {address for address in self.answer(name) if not is_ipv6(address)}

    def works(self, address: str) -> bool:
        """Return whether the address is not drained, and known to be up."""
        return address not in self.stopped | self.drained | self.unprobed

    def is_dead(self, address: str) -> bool:
        """Return whether the address is not drained, and known to be down."""
        return address in self.stopped - self.drained - self.unprobed

    def serves(self, address: str) -> bool:
        return self.works(address) and address in self.answer()

    def hold(self, address: str) -> str:
        hold = dict(self.state.services[WWW].endpoints).get(address, EndpointState()).hold
        return hold.kind if hold else ""

    def has_event(self, kind: str, **values: str) -> bool:
        return any(event.kind == kind and values.items() <= event.data.items() for event in self.events)

    @property
    def is_down(self) -> bool:
        return self.state.services[WWW].is_down


def start(endpoints: Sequence[Endpoint], **fields: object) -> Moment:
    """Return a single node with a service whose endpoints are up."""
    cluster = TimedState()
    cluster.do(Seed((Member(NODE),)))
    cluster.do(PutZone(ZONE, ZoneSettings((from_text("ns.example.com"),), from_text("hostmaster.example.com"))))
    fail_open = FailOpen(1, "endpoints")
    cluster.do(
        PutService(Service(WWW, ZONE, Check("tcp", 80), tuple(endpoints), fail_open=fail_open, **fields))
    )

    moment = Moment(cluster.state, cluster.now_ms)
    for endpoint in endpoints:
        moment = moment.probe(endpoint.key)
    return replace(moment, steps=())


def play_all(first: Moment, promises: Sequence[Callable[[Moment, Moment], None]]) -> list[Moment]:
    """Check the promises for each step from each situation that can be reached, and return these situations.

    This covers sequences of any length. A failure names one of the shortest.
    """
    seen = {first.describe(): first}
    queue = deque([first])
    while queue:
        before = queue.popleft()
        for after in before.iter_next():
            for promise in promises:
                try:
                    promise(before, after)
                except AssertionError:
                    pytest.fail(f"{promise.__name__}: {', '.join(after.steps)} gives {after.answer()}")
            if seen.setdefault(after.describe(), after) is after:
                queue.append(after)
    return list(seen.values())


# --- the two addresses of one server ----------------------------------------------------------------


def check_drained_is_not_given(_: Moment, after: Moment) -> None:
    assert after.answer().isdisjoint(after.drained)


def check_working_ipv4_is_given(_: Moment, after: Moment) -> None:
    if after.works(ONE):
        assert after.ipv4_answer() == {ONE}
        assert not after.is_down


def check_dead_ipv4_is_an_outage(_: Moment, after: Moment) -> None:
    if after.is_dead(ONE):
        assert after.is_down
        assert after.ipv4_answer() == (set(after.state.services[WWW].service.fallback_keys) or {ONE})


def check_drain_ends_no_outage(before: Moment, after: Moment) -> None:
    if before.state.services[WWW].is_only_ipv4_down and ONE_V6 in after.answer() and ONE not in after.answer():
        assert after.is_down


def check_outage_returns_with_ipv6_alone(before: Moment, after: Moment) -> None:
    if before.is_dead(ONE) and ONE in after.drained:
        later = after if ONE_V6 in after.drained else after.drain_or_undrain(ONE_V6)
        assert later.drain_or_undrain(ONE_V6).probe(ONE_V6).is_down


def check_drain_starts_no_outage(_: Moment, after: Moment) -> None:
    if after.serves(ONE_V6) and not after.is_ipv4_lost:
        assert not after.is_down


def check_repaired_server_pages_nobody(_: Moment, after: Moment) -> None:
    if after.drained == {ONE, ONE_V6} and not after.stopped:
        undrained = after.apply("undrain both", ClearOverrides(endpoint_keys(ONE, ONE_V6)))
        assert not undrained.is_down
        assert not undrained.probe(ONE_V6).is_down


def check_fallback_stays_until_ipv4_is_back(before: Moment, after: Moment) -> None:
    if FALLBACK in before.answer() and (ONE not in after.drained or after.is_down):
        assert FALLBACK in after.answer() or after.serves(ONE)


def check_fallback_needs_a_reason(before: Moment, after: Moment) -> None:
    """An outer service could not tell it from a healthy address, and would prefer it to a standby."""
    is_waiting = FALLBACK in before.answer() and ONE in after.unprobed - after.drained
    if ONE_V6 in after.answer() and not after.is_down and not is_waiting:
        assert FALLBACK not in after.answer()


def check_outage_is_named_rightly(_: Moment, after: Moment) -> None:
    is_only_ipv4_down = after.state.services[WWW].is_only_ipv4_down
    if after.serves(ONE_V6):
        assert after.is_down == is_only_ipv4_down
    elif after.is_dead(ONE_V6) or ONE_V6 in after.drained:
        assert not is_only_ipv4_down


def check_pages(before: Moment, after: Moment) -> None:
    assert after.has_event("service.up", service=to_text(WWW)) == (before.is_down and not after.is_down)
    if before.is_down != after.is_down or not after.is_down:  # an outage that widens is reported again
        assert after.has_event("service.down", service=to_text(WWW)) == after.is_down


def check_outer_service_follows(before: Moment, after: Moment) -> None:
    was_on_fallback = before.answer(SHOP) == {SHOP_FALLBACK}
    if after.is_down:
        assert after.answer(SHOP) == {SHOP_FALLBACK}
    elif after.serves(ONE) or (after.ipv4_answer() and not was_on_fallback):
        assert after.answer(SHOP) == after.answer()
    elif after.ipv4_answer() and before.state.services[SHOP].is_down:  # a pool that has failed needs evidence
        assert after.answer(SHOP) == {SHOP_FALLBACK}


IPV4_PROMISES = (
    check_drained_is_not_given,
    check_working_ipv4_is_given,
    check_dead_ipv4_is_an_outage,
    check_drain_ends_no_outage,
    check_outage_returns_with_ipv6_alone,
    check_drain_starts_no_outage,
    check_repaired_server_pages_nobody,
    check_fallback_stays_until_ipv4_is_back,
    check_outage_is_named_rightly,
    check_pages,
)


@pytest.mark.parametrize("has_fallback", [False, True], ids=["no fallback", "fallback"])
@pytest.mark.parametrize("layout", ["plain", "pool", "active-standby", "separate families"])
def test_ipv4_outages(layout: str, has_fallback: bool) -> None:
    fields: dict[str, object] = {"separate_families": layout == "separate families"}
    if has_fallback:
        fields |= {"when_down": "fallback", "fallback": (IpAddress(FALLBACK),)}
    if layout == "active-standby":
        fields["mode"] = layout
    moment = start([Endpoint(IpAddress(ONE)), Endpoint(IpAddress(ONE_V6))], **fields)

    promises = list(IPV4_PROMISES)
    if layout != "separate families":  # there, a drain of all IPv4 addresses is enough for the fallback
        promises.append(check_fallback_needs_a_reason)
    if layout == "pool":
        pools = (Endpoint(HostName("www.example.org")),)
        shop = Service(
            SHOP, ZONE, Check("none", 0), pools, when_down="fallback", fallback=(IpAddress(SHOP_FALLBACK),)
        )
        moment = moment.apply("create shop", PutService(shop))
        promises.append(check_outer_service_follows)

    situations = play_all(moment, promises)
    assert {situation.is_down for situation in situations} == {False, True}


# --- a primary and its standby ----------------------------------------------------------------------


def check_failed_primary_waits(before: Moment, after: Moment) -> None:
    if ONE in before.crashed - before.answer() and before.serves(TWO) and after.works(TWO):
        assert ONE not in after.answer()


def check_only_a_failed_primary_waits(_: Moment, after: Moment) -> None:
    if after.works(ONE) and ONE not in after.ever_failed:
        assert after.serves(ONE)


def check_failback_ends_the_wait(_: Moment, after: Moment) -> None:
    if after.works(ONE):
        assert after.apply("failback", EndHolds(endpoint_keys(ONE))).serves(ONE)


def check_wait_is_reported(before: Moment, after: Moment) -> None:
    if after.hold(ONE) == "failback" and before.hold(ONE) != "failback":
        assert after.has_event("endpoint.hold_started", endpoint=ONE, hold="failback")


FAILBACK_PROMISES = (
    check_drained_is_not_given,
    check_failed_primary_waits,
    check_only_a_failed_primary_waits,
    check_failback_ends_the_wait,
    check_wait_is_reported,
)
FLAP_LIMIT = FlapLimit(2, 3_600_000, HOLD_MS)


def start_with_standby(failback: Failback, flap_limit: FlapLimit | None) -> Moment:
    endpoints = [Endpoint(IpAddress(ONE), priority=1), Endpoint(IpAddress(TWO), priority=2)]
    return start(endpoints, mode="active-standby", failback=failback, flap_limit=flap_limit)


@pytest.mark.parametrize(
    "flap_limit", [None, pytest.param(FLAP_LIMIT, marks=pytest.mark.slow)], ids=["no flap limit", "flap limit"]
)
def test_manual_failback(flap_limit: FlapLimit | None) -> None:
    moments = play_all(start_with_standby(Failback("manual"), flap_limit), FAILBACK_PROMISES)
    assert any(moment.works(ONE) and moment.serves(TWO) for moment in moments)


def test_manual_failback_follows_a_hold_for_flapping() -> None:
    flapping = start_with_standby(Failback("manual"), FLAP_LIMIT).stop_or_start(ONE).stop_or_start(ONE)
    assert flapping.hold(ONE) == "flapping"
    assert flapping.wait_for_holds().hold(ONE) == "failback"


def test_timed_failback_follows_a_drain() -> None:
    moment = start_with_standby(Failback("after", HOLD_MS), None)
    drained = moment.stop_or_start(ONE).drain_or_undrain(ONE)
    undrained = drained.stop_or_start(ONE).drain_or_undrain(ONE).probe(ONE)
    assert undrained.answer() == {TWO}
    assert undrained.wait_for_holds().serves(ONE)


def test_timed_failback_follows_a_hold_for_flapping() -> None:
    flapping = start_with_standby(Failback("after", HOLD_MS), FLAP_LIMIT).stop_or_start(ONE).stop_or_start(ONE)
    assert flapping.hold(ONE) == "flapping"
    waiting = flapping.wait_for_holds()
    assert waiting.answer() == {TWO}
    assert waiting.wait_for_holds().serves(ONE)
