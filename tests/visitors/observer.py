"""Looks at the cluster after each step: as resolvers with caches, as a secondary, and as an operator."""

import random
from collections.abc import Iterator
from itertools import product
from typing import NamedTuple

from node.monitoring import service_problems
from node.state.exposure import find_exposure
from node.state.publishers import find_publisher
from node.state.wildcard_fallthrough import iter_fallthroughs
from node.zone.name import from_text
from tests.support.dns.validator import Bogus
from tests.visitors.failbacks import check_failbacks, note_failures
from tests.visitors.last_resorts import check_last_resorts, check_outage
from tests.visitors.messages import ADDRESS_TYPES, Record, Response
from tests.visitors.nodes import RESOLVERS, Nodes, Question, Resolver
from tests.visitors.oracle import BrokenPromise, Condition, Oracle, Served
from tests.visitors.push_target import PushTarget
from tests.visitors.secondary import Secondary
from tests.visitors.steps import Step
from tests.visitors.world import (
    CLASS_SERVERS,
    HINTED,
    LINK,
    OWN_HOSTS,
    PUBLISHERS,
    ZONES,
    Target,
    World,
    zone_of,
)

QUESTIONS = (
    *((name, type_) for name in (*PUBLISHERS, *OWN_HOSTS, LINK) for type_ in ADDRESS_TYPES),
    *((name, "HTTPS") for name in HINTED),
)
_SAMPLE_SIZE = 2
"""Changed answers whose explanation and signatures are checked after a step."""

Responses = dict[Question, set[Response]]


class AnswerChange(NamedTuple):
    resolver: Resolver
    name: str
    type: str
    before: set[Record]
    after: set[Record]
    former_ttl: int
    """For how long a cache keeps the former answer, also an empty one."""

    def __str__(self) -> str:
        before, after = (sorted(map(str, records)) for records in (self.before, self.after))
        return f"{self.resolver} had {before}, and has {after}"


class Observer:
    """Checks the promises after each step.

    ``oracle`` and ``served`` are those of the last ``check``.
    """

    def __init__(self, rng: random.Random, world: World, nodes: Nodes) -> None:
        self._rng = rng
        self._world = world
        self._nodes = nodes
        self._secondaries = {zone: Secondary(zone) for zone in ZONES}
        self._responses = {resolver: nodes.ask_all(resolver, QUESTIONS) for resolver in RESOLVERS}
        self._push_target = PushTarget()
        self._changes: list[AnswerChange] = []
        self._publishers: set[str] = set()
        self._aliases: set[str] = set()
        self._published: set[tuple[str, Record]] = set()
        self._cache: dict[tuple[str, Record], int] = {}
        """Until when the unluckiest cache has a server: it has asked just before the record went or changed."""
        self.oracle = Oracle(world, self._secondaries, {})
        self.served: dict[str, Served] = {}

    def check(self) -> None:
        """Ask for everything, and raise ``BrokenPromise`` for the first thing that is wrong."""
        world = self._world
        nodes = self._nodes
        before = self._responses
        for secondary in self._secondaries.values():
            if secondary.serial != nodes.state.zones[from_text(secondary.zone)].serial:
                secondary.refresh(nodes.transfer)
        self._responses = {resolver: nodes.ask_all(resolver, QUESTIONS) for resolver in RESOLVERS}
        self._changes = list(_iter_changes(before, self._responses))
        answers = {resolver: _by_owner(responses) for resolver, responses in self._responses.items()}
        self.oracle = Oracle(world, self._secondaries, answers)
        self.served = {name: self.oracle.served(name) for name in world.pools}
        if not world.has_old_format:
            self.oracle.check()
            for name in world.pools:
                check_outage(world, self.oracle, name)
                check_last_resorts(world, self.oracle, name)
                check_failbacks(world, self.oracle, name)
        self._check_waits()
        self._check_negative_caching()
        self._check_push_target()
        self._check_status()
        for name, type_ in QUESTIONS:
            self._check_secondary(name, type_)
        for resolver, name, type_, *_ in self._rng.sample(self._changes, min(len(self._changes), _SAMPLE_SIZE)):
            self._check_explanation(resolver, name, type_)
            if zone_of(name) in world.signed and self._rng.random() < 0.3:
                self._check_signatures(resolver, name, type_)
        self._remember()

    def _remember(self) -> None:
        """Keep in the world what the next check must know of this moment."""
        world = self._world
        oracle = self.oracle
        world.standings = oracle.find_standings()
        for name, pool in world.pools.items():
            note_failures(world, oracle, name)
            pool.given = oracle.published(name)
            pool.given_hosts = {pool.hosts[key] for key in pool.given if key in pool.hosts}
            pool.was_down = pool.is_reported_down

    def check_write(self, step: Step) -> None:
        """Check what the operator is told of a write. It must be the only entry that the last ``check`` has seen."""
        self._check_dry_run(self._changes)
        self._check_write_wait(step, self._changes)

    def frozen_answers(self, changing: list[Target]) -> dict[str, set[Record]]:
        """Return the records of the services in maintenance that new results for these targets must not change."""
        frozen = {}
        for name, pool in self._world.pools.items():
            # An endpoint is not frozen while it is new or on hold, and an inner service is not frozen at all.
            has_inner = any(self._world.is_publisher(self._world.follow(key)) for key in pool.keys)
            # An address that its host name has replaced stays only until it fails.
            given = self.served[name].given.keys() & self.oracle.members(name)
            is_settled = all(
                key in given and target.is_up and not target.is_new
                for key, target in pool.targets.items()
                if any(target is other for other in changing)
            )
            if pool.maintenance_until_ms and is_settled and not has_inner:
                frozen[name] = self._secondaries[zone_of(name)].records_at(name)
        return frozen

    def check_frozen(self, frozen: dict[str, set[Record]]) -> None:
        for name, records in frozen.items():
            if records != self._secondaries[zone_of(name)].records_at(name):
                raise BrokenPromise("check acts during maintenance", f"{name} had {sorted(map(str, records))}")

    def _check_status(self) -> None:
        """A service must have a critical problem while it gives an address that is voted down, or is down for IPv4."""
        state = self._nodes.state
        for name, served in self.served.items():
            targets = self._world.pools[name].targets
            stored = state.services[from_text(name)]
            if stored.is_in_maintenance and not self._world.pools[name].maintenance_until_ms:
                raise BrokenPromise("maintenance does not end", name)
            if self._world.pools[name].maintenance_until_ms and not stored.is_in_maintenance:
                raise BrokenPromise("maintenance is lost", name)
            if self._world.has_old_format:
                continue
            self._world.reached["running and planned maintenance"] += bool(
                stored.is_in_maintenance and self._world.pools[name].planned_ms
            )
            dead = [
                key
                for key, condition in served.given.items()
                if condition is Condition.DOWN and key in targets and targets[key].is_up is False
            ]
            if dead and not self._has_critical_problem(name):
                raise BrokenPromise("status hides a dead address", f"{name} has {dead}")
            if self.oracle.is_down_for_ipv4(name) and not self._has_critical_problem(name):
                raise BrokenPromise("status hides the loss of IPv4", f"{name} has {sorted(served.given)}")

    def _has_critical_problem(self, name: str) -> bool:
        state = self._nodes.state
        stored = state.services[from_text(name)]
        problems = service_problems.find_service_problems(state, stored, self._world.now_ms)
        return any(problem.severity == "critical" for problem in problems)

    def _check_push_target(self) -> None:
        """After a push, the target has the same records as a secondary."""
        if not self._push_target.receive(self._nodes.state):
            return
        for name in PUBLISHERS:
            pushed = self._push_target.records_at(name)
            copy = self._secondaries[zone_of(name)].records_at(name)
            if pushed != copy:
                detail = f"it has {sorted(map(str, pushed))}, a secondary {sorted(map(str, copy))}"
                raise BrokenPromise("push target differs", detail)

    def _check_waits(self) -> None:
        """``qdns wait SERVER`` must not succeed while an answer or a cache has the server."""
        now_ms = self._world.now_ms
        before = self._published
        self._published = set(self.oracle.iter_servers())
        for server, record in before - self._published:
            self._cache[server, record] = now_ms + 1000 * record.ttl
        for server in sorted({server for server, _ in before ^ self._published}):
            exposure = find_exposure(self._nodes.state, server)
            if exposure.published:
                continue
            for record in sorted(record for other, record in self._published if other == server):
                raise BrokenPromise("wait ends while published", f"{server} is in {record}")
            ends_ms = max([now_ms, *(row.until_ms for row in exposure.former)])
            for (other, record), until_ms in sorted(self._cache.items()):
                if other == server and until_ms > ends_ms:
                    early_s = (until_ms - ends_ms) // 1000
                    raise BrokenPromise(
                        "wait ends early", f"{server} is cached for {early_s} s more in {record}"
                    )

    def _check_negative_caching(self) -> None:
        """If a service or ALIAS loses its addresses, caches may keep the empty answer no longer than its TTL."""
        for change in self._changes:
            limit = self._ttl_limit(change.name)
            if limit is None or change.after or change.name not in self._publishers:
                continue  # a new service has not lost what a wildcard answered before
            if change.type == "AAAA" and change.name in self._aliases and change.name in self._world.pools:
                continue  # nor the IPv6 addresses of the ALIAS that it replaces
            for response in self._responses[change.resolver][change.name, change.type]:
                if response.negative_ttl > limit:
                    raise BrokenPromise("empty answer is cached", f"for {response.negative_ttl} s: {change}")
        self._publishers = set(filter(self._world.is_publisher, PUBLISHERS))
        self._aliases = set(self._world.aliases)

    def _ttl_limit(self, name: str) -> int | None:
        """Return the TTL of a service, or of an ALIAS and the service behind it; None for another name."""
        world = self._world
        if name in world.aliases:
            alias = world.aliases[name]
            target = world.pools.get(world.follow(alias.target))
            return alias.ttl if target is None else min(alias.ttl, target.service.ttl)
        return world.pools[name].service.ttl if name in world.pools else None

    def _check_dry_run(self, changes: list[AnswerChange]) -> None:
        """``--dry-run`` must list each service and ALIAS whose answer a write changes."""
        listed = self._nodes.list_changed_names() if changes else ()
        for change in changes:
            if self._world.is_publisher(change.name) and change.name not in listed:
                raise BrokenPromise("dry run misses an answer", str(change))

    def _check_write_wait(self, step: Step, changes: list[AnswerChange]) -> None:
        """After ``--wait expired``, no cache may have an answer that the write has changed, or what it withdraws."""
        now_ms = self._world.now_ms
        end_ms = self._nodes.find_write_end_ms(step.command, now_ms)
        for change in changes:
            if change.type == "HTTPS" and not change.before:
                continue  # it may have been there without hints, with a TTL that the model does not see
            if step.is_withdrawal and self._keeps_servers(change):
                continue  # a drain waits for the servers that leave DNS, and not for those that take over
            is_ttl_raised = {record.value for record in change.before} == {
                record.value for record in change.after
            }
            is_ttl_raised = is_ttl_raised and _ttl_of(change.after) > _ttl_of(change.before)
            if not is_ttl_raised and end_ms < now_ms + 1000 * change.former_ttl:
                raise BrokenPromise("write waits too briefly", f"{(end_ms - now_ms) // 1000} s for {change}")
        for (server, record), until_ms in sorted(self._cache.items()):
            if (record.name, server) in step.withdrawn and until_ms > end_ms:
                detail = (
                    f"{(end_ms - now_ms) // 1000} s, but {record} is cached for {(until_ms - now_ms) // 1000} s"
                )
                raise BrokenPromise("write waits too briefly", detail)

    def _keeps_servers(self, change: AnswerChange) -> bool:
        """Return whether a name still publishes all servers of its former answer, and its TTL has not fallen.

        With ``prefer``, a server may stay published although this resolver now gets another site.
        """
        published = change.after | self._secondaries[zone_of(change.name)].records_at(change.name)
        return all(
            any(new.value == old.value and new.ttl >= old.ttl for new in published) for old in change.before
        )

    def _check_secondary(self, name: str, type_: str) -> None:
        """A secondary has the same answer. Where nodes choose by site or weight, it has all that they choose from."""
        publisher = find_publisher(self._nodes.state, from_text(name))
        is_empty = publisher is not None and not self._secondaries[zone_of(name)].records_at(name)
        if is_empty and any(iter_fallthroughs(self._nodes.state, [publisher])):
            return  # a transfer cannot have an empty name, so operators are warned of the wildcard
        copy = self._secondaries[zone_of(name)].ask(name, type_)
        may_vary = self._may_vary(name)
        for resolver, responses in self._responses.items():
            if any(
                record.value in CLASS_SERVERS
                for record in _own_records(responses.get((name, "A"), set()), name)
            ):
                continue  # secondaries have no classes
            records = _own_records(responses[name, type_], name)
            if may_vary:
                is_subset = all(record in copy.records for record in records if record.type != "CNAME")
                is_equal = is_subset and bool(records) == bool(copy.records)
            else:
                is_equal = records == copy.records
            if not is_equal:
                detail = (
                    f"{resolver} has {sorted(map(str, records))}, a secondary {sorted(map(str, copy.records))}"
                )
                raise BrokenPromise("secondary differs", detail)

    def _may_vary(self, name: str) -> bool:
        world = self._world
        if name in world.aliases:
            return self._may_vary(world.follow(world.aliases[name].target))
        if name not in world.pools:
            return False
        pool = world.pools[name]
        if (pool.service.prefer, pool.service.selection) != ("none", "all"):
            return True
        # A pool that is on standby, drained or down must not change the answer.
        published = self._nodes.state.services[from_text(name)].published
        keys = {*pool.keys, *pool.service.fallback_keys}.intersection(published)
        return any(self._may_vary(world.follow(key)) for key in keys)

    def _check_explanation(self, resolver: Resolver, name: str, type_: str) -> None:
        responses, explained = self._nodes.explain(resolver, name, type_)
        answered = {record for response in responses for record in response.records}
        if explained.records != answered or {response.rcode for response in responses} != {explained.rcode}:
            detail = (
                f"{resolver} has {sorted(map(str, answered))}, "
                f"explain {explained.rcode} {sorted(map(str, explained.records))}"
            )
            raise BrokenPromise("explain differs", detail)

    def _check_signatures(self, resolver: Resolver, name: str, type_: str) -> None:
        try:
            self._nodes.validate(resolver, zone_of(name), name, type_)
        except Bogus as error:
            raise BrokenPromise("bogus", f"{name} {type_} at {resolver}: {error}") from None


def _iter_changes(
    before: dict[Resolver, Responses], after: dict[Resolver, Responses]
) -> Iterator[AnswerChange]:
    for resolver, (name, type_) in product(RESOLVERS, QUESTIONS):
        old, new = (_own_records(responses[resolver][name, type_], name) for responses in (before, after))
        if old != new:
            negative_ttl = max(response.negative_ttl for response in before[resolver][name, type_])
            yield AnswerChange(resolver, name, type_, old, new, _ttl_of(old) if old else negative_ttl)


def _ttl_of(records: set[Record]) -> int:
    return max((record.ttl for record in records), default=0)


def _own_records(responses: set[Response], name: str) -> set[Record]:
    return {record for response in responses for record in response.records if record.name == name}


def _by_owner(responses: Responses) -> dict[str, set[Record]]:
    """Return the records of each name, also those that follow a CNAME in a response for another name."""
    records: dict[str, set[Record]] = {name: set() for name, _ in QUESTIONS}
    for variants in responses.values():
        for response in variants:
            for record in response.records:
                records[record.name].add(record)
    return records
