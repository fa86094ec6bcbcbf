"""The promises to visitors, checked against the responses.

The oracle does not compute which endpoints a service should choose, and uses none of the code that does. It knows the
condition of each address from the ``World``, and says which answers are wrong. Each name is compared with the names
that it follows, so the promises hold along whole chains.
"""

from collections.abc import Collection, Iterator, Mapping
from enum import Enum
from functools import cache
from typing import NamedTuple

from node.zone.name import format_name
from tests.visitors.messages import ADDRESS_TYPES, Record, type_of
from tests.visitors.nodes import RESOLVERS, Resolver
from tests.visitors.secondary import Secondary
from tests.visitors.world import (
    CLASS_SERVERS,
    FOREIGN_HOSTS,
    LITERAL_HINT,
    Pool,
    Standing,
    World,
    is_address,
    zone_of,
)

Answers = Mapping[Resolver, Mapping[str, set[Record]]]
"""All records that each resolver can get for each name."""


class BrokenPromise(AssertionError):
    """``promise`` is a few words that are the same for all failures of one kind."""

    def __init__(self, promise: str, detail: str) -> None:
        super().__init__(f"{promise}: {detail}")
        self.promise = promise


class Condition(Enum):
    HEALTHY = "healthy"
    UNDECIDED = "undecided"
    NEW = "new"
    """It has never been up, and another one is."""
    DOWN = "down"
    DRAINED = "drained"
    EMPTY = "without an address"


GOOD = (Condition.HEALTHY, Condition.UNDECIDED)


class Served(NamedTuple):
    """What a service has at one moment."""

    endpoints: list[str]
    given: dict[str, Condition]
    """All that resolvers and secondaries get. A fallback counts as healthy, unless it is a CNAME to nowhere."""
    trusted: set[str]
    """The addresses that an inner service has chosen. Its standby cannot be checked here before it takes over."""
    hosts: dict[str, str]
    """The endpoint of each address that the nodes probe."""
    up: set[str]
    """The addresses that the voters have found up."""
    is_all_down: bool
    replicas: list[str]


class Oracle:
    """The view of one moment. It must not be used after the world has changed."""

    def __init__(self, world: World, secondaries: Mapping[str, Secondary], answers: Answers) -> None:
        self._world = world
        self._secondaries = secondaries
        self._answers = answers
        self.resolve = cache(self._resolve)
        self.members = cache(self._members)
        self.conditions = cache(self._conditions)
        self.evidence = cache(self._evidence)
        self.standing = cache(self._standing)

    # --- what the names stand for -----------------------------------------------------------------

    def _in_zone(self, name: str) -> set[Record]:
        return self._secondaries[zone_of(name)].records_at(name)

    def published(self, name: str) -> set[str]:
        return {record.value for record in self._in_zone(name)}

    def _resolve(self, name: str) -> dict[str, int]:
        """Return the addresses of a host name, each with the lowest TTL on the way to it."""
        world = self._world
        if name in world.cnames:
            target, ttl = world.cnames[name]
            return {address: min(ttl, other) for address, other in self.resolve(target).items()}
        if not world.is_publisher(name):
            return world.hosts.get(world.follow(name), {})
        addresses = {}
        for record in self._in_zone(name):
            if record.type == "CNAME":
                return {address: min(record.ttl, ttl) for address, ttl in self.resolve(record.value).items()}
            addresses[record.value] = record.ttl
        return addresses

    def _members(self, name: str) -> dict[str, list[str]]:
        """Return what a service could answer with, each with the endpoints that have it now."""
        pool = self._world.pools[name]
        members = {}
        for key in pool.keys:
            if is_address(key) or pool.service.answer == "cname":
                members[key] = [key]  # this comes before a host name that has the address, too
                continue
            for address in self.resolve(key):
                if address not in pool.keys and pool.takes(address):
                    members.setdefault(address, []).append(key)
        return members

    def _is_down(self, host: str, reader: Pool | None = None) -> bool:
        """Return whether a host name leads to a service that is down, or down for IPv4 if the reader takes that."""
        name = self._world.follow(host)
        if name in self._world.aliases:
            if (name, self._world.aliases[name].target) in self._world.still_down:
                return True
            target = self._world.follow(self._world.aliases[name].target)
            return (
                self._is_down(target, reader) if self._world.is_publisher(target) else not self._in_zone(name)
            )
        if name not in self._world.pools:
            return False
        takes_ipv4 = reader is None or reader.service.family != "ipv6"
        return self._is_all_down(name) or (takes_ipv4 and self.is_down_for_ipv4(name))

    def _evidence(self, host: str) -> set[str]:
        """Return the record types in which a name gives a server that is known to work, or that nobody can doubt."""
        world = self._world
        name = world.follow(host)
        if name in world.aliases:
            target = world.aliases[name].target
            is_pool = world.is_publisher(world.follow(target))
            return self.evidence(target) if is_pool else set(map(type_of, self.published(name)))
        if name not in world.pools:
            return set(ADDRESS_TYPES)
        working = [value for value in self.published(name) if self._is_known_to_work(name, value)]
        return {
            type_ for value in working for type_ in ([type_of(value)] if is_address(value) else ADDRESS_TYPES)
        }

    def _is_known_to_work(self, name: str, value: str) -> bool:
        pool = self._world.pools[name]
        condition = self.conditions(name).get(value)
        if condition is None:
            return value not in pool.service.fallback_keys  # a deleted name has kept it, and there is no check
        if condition in (Condition.DRAINED, Condition.EMPTY):
            return False
        hosts = self._with_keeper(pool, value, self.members(name).get(value, []))
        if any(map(pool.is_forced_up, (value, *hosts))) and condition is Condition.HEALTHY:
            return True
        target = pool.targets.get(value)
        if target is not None and target.is_frozen_up and not pool.is_reported_down:
            return True
        if condition is Condition.DOWN or (target is not None and target.is_up is False):
            return False
        pools = [host for host in hosts if not is_address(host) and self.leads_to_pool(host)]
        for host in pools:
            is_passed = (
                type_of(value) in self.evidence(host) if is_address(value) else self._has_evidence(pool, host)
            )
            if is_passed and self._is_usable(pool, host):
                return True
        is_checked_here = target is not None and is_address(value)
        return condition is Condition.HEALTHY and (is_checked_here or len(pools) < len(hosts))

    def leads_to_pool(self, host: str) -> bool:
        return self._world.is_publisher(self._world.follow(host))

    def _has_evidence(self, reader: Pool | None, host: str) -> bool:
        """Return whether a pool has evidence for IPv4, or for IPv6 if the reader gets nothing else from it."""
        types = {type_of(address) for address in self.resolve(host) if reader is None or reader.takes(address)}
        return ("AAAA" if types == {"AAAA"} else "A") in self.evidence(host)

    def _inherited_fallbacks(self, host: str) -> set[str]:
        """Return what a name gives only because it is a fallback: its own, or that of a pool behind it."""
        world = self._world
        name = world.follow(host)
        if name in world.aliases:
            return self._inherited_fallbacks(world.aliases[name].target)
        if name not in world.pools:
            return set()
        pool = world.pools[name]
        fallbacks = set()
        for value in self.published(name):
            hosts = [key for key in self.members(name).get(value, ()) if not is_address(key)]
            if self._is_known_to_work(name, value):
                continue
            if value in pool.service.fallback_keys and self.conditions(name).get(value) not in GOOD:
                fallbacks |= {value} if is_address(value) else self.resolve(value).keys()
            for inherited in map(self._inherited_fallbacks, hosts):
                fallbacks |= inherited & {value} if is_address(value) else inherited
        return fallbacks

    def _standing(self, name: str, host: str) -> Standing:
        """Return what a service or ALIAS can know of a host name now. Drains and deletions repair nothing."""
        world = self._world
        reader = world.pools.get(name)
        former = world.standings.get((name, host), Standing.UNPROVEN if reader else Standing.TRUSTED)
        if world.has_old_format:
            former = Standing.TRUSTED  # it remembers nothing
        has_failed = former in (Standing.DOWN, Standing.FAILED)
        if self._is_down(host, reader) or (name, host) in world.still_down:
            return Standing.DOWN
        if not self.leads_to_pool(host):
            return (
                Standing.TRUSTED if self.resolve(host) else Standing.FAILED if has_failed else Standing.UNPROVEN
            )
        if self._is_awaited(host):
            return Standing.FAILED
        if self._has_evidence(reader, host):
            return Standing.TRUSTED
        inner = world.follow(host)
        if has_failed or any(
            self.standing(inner, key) is Standing.FAILED for key in self._published_hosts(inner)
        ):
            return Standing.FAILED
        return former if self.published(inner) and not self._inherited_fallbacks(host) else Standing.UNPROVEN

    def _published_hosts(self, name: str) -> set[str]:
        """Return the host names whose addresses a service or ALIAS gives."""
        if name in self._world.aliases:
            return {self._world.aliases[name].target}
        pool = self._world.pools[name]
        hosts = {key for value in self.published(name) for key in self.members(name).get(value, ())}
        return {key for key in hosts if not is_address(key) and not pool.is_withdrawn(key)}

    def find_standings(self) -> dict[tuple[str, str], Standing]:
        world = self._world
        pairs = [(name, key) for name, pool in world.pools.items() for key in pool.keys if not is_address(key)]
        pairs += [(name, alias.target) for name, alias in world.aliases.items()]
        return {pair: self.standing(*pair) for pair in pairs}

    def awaits_verdict(self, name: str) -> bool:
        """Return whether the outage of a service lasts because it has an undecided address, and gives no healthy one.

        A loss of IPv4 lasts likewise, counting only IPv4 addresses.
        """
        pool = self._world.pools[name]
        if not pool.was_all_down and not pool.was_down_for_ipv4:
            return False
        if pool.maintenance_until_ms:
            return pool.is_reported_waiting
        if not pool.is_reported_down and self._has_evidence(None, name):
            return False  # an inner service has found that address up, which is enough to end the outage
        conditions = self.conditions(name)
        given = self._given_endpoints(name)
        # A new endpoint may wait outside DNS, behind the fallback or beside a replica.
        waiting = [key for key in self.members(name) if conditions[key] is Condition.NEW and key not in given]
        given |= {
            key: Condition.UNDECIDED
            for key in waiting
            if key not in pool.targets or pool.targets[key].is_up is not False
        }
        return (pool.was_all_down and _is_undecided(given)) or (
            pool.was_down_for_ipv4 and _is_undecided(_without_ipv6(given))
        )

    def _given_endpoints(self, name: str) -> dict[str, Condition]:
        """Return what a service publishes, apart from what it gives only as its fallback."""
        conditions = self.conditions(name)
        fallbacks = set(self._world.pools[name].service.fallback_keys).difference(_good(conditions))
        # Without a check, the addresses that a deleted name has kept count as up.
        return {value: conditions.get(value, Condition.HEALTHY) for value in self.published(name) - fallbacks}

    def _is_awaited(self, host: str) -> bool:
        """Return whether a host name leads to a service whose outage only waits for a first verdict."""
        name = self._world.follow(host)
        if name in self._world.aliases:
            return self._is_awaited(self._world.aliases[name].target)
        return name in self._world.pools and self.awaits_verdict(name) and not self._is_down(name)

    def _find_awaited(self, name: str, members: Mapping[str, list[str]]) -> dict[str, bool]:
        """Return the members that only pools without evidence give, each with whether those pools have failed.

        The service's own verdict on an address comes first, but no check makes a pool with a fallback count as up.
        """
        pool = self._world.pools[name]
        awaited = {}
        for key, endpoints in members.items():
            usable = [
                endpoint
                for endpoint in self._with_keeper(pool, key, endpoints)
                if self._is_usable(pool, endpoint)
            ]
            if not usable or any(is_address(host) or not self.leads_to_pool(host) for host in usable):
                continue
            standings = {self.standing(name, host) for host in usable}
            has_failed = Standing.UNPROVEN not in standings
            is_up = pool.targets[key].is_up if key in pool.targets else None
            is_judged = is_address(key) and not all(map(self._inherited_fallbacks, usable))
            has_verdict = is_judged if is_up else is_up is False and (is_judged or not has_failed)
            is_forced = any(map(pool.is_forced_up, (key, *usable)))
            if Standing.TRUSTED not in standings and not has_verdict and not is_forced:
                awaited[key] = has_failed
        return awaited

    def _is_down_endpoint(self, pool: Pool, key: str) -> bool:
        """Return whether an endpoint is down whatever its probes find."""
        is_still_down = (format_name(pool.service.fqdn), key) in self._world.still_down
        return is_still_down or (not is_address(key) and self._is_down(key, pool))

    def _is_all_down(self, name: str) -> bool:
        pool = self._world.pools[name]
        if pool.maintenance_until_ms:
            return pool.is_reported_down and not pool.is_reported_waiting
        given = {record.value for record in self._in_zone(name)}
        if not pool.is_checked and given.difference(self.conditions(name), pool.service.fallback_keys):
            return False  # a deleted name has kept its addresses, and without a check they count as up
        conditions = set(self.conditions(name).values())
        # Whether a dead new address counts depends on its past: its verdict may be from before the end of a drain.
        has_failed = Condition.DOWN in conditions or (
            self._has_dead_new_address(name) and (pool.is_reported_down or self.has_only_failed_newcomers(name))
        )
        return conditions.isdisjoint(GOOD) and (has_failed or self._has_only_dead_names(name))

    def has_only_failed_newcomers(self, name: str) -> bool:
        """Return whether all that a service uses is new and has failed, by a verdict from after its last drain."""
        pool = self._world.pools[name]
        conditions = self.conditions(name)
        in_use = [key for key in conditions if conditions[key] is not Condition.DRAINED]
        targets = [pool.targets.get(key) for key in in_use]
        return (
            bool(targets)
            and all(
                target and target.is_new and target.is_up is False and not target.has_stale_verdict
                for target in targets
            )
            and not any(conditions[key] in GOOD for key in in_use)
        )

    def _has_dead_new_address(self, name: str) -> bool:
        targets = self._world.pools[name].targets
        new = [key for key, condition in self.conditions(name).items() if condition is Condition.NEW]
        return any(targets[key].is_up is False for key in new if key in targets)

    def is_down_for_ipv4(self, name: str) -> bool:
        """Return whether a service has or had a dead IPv4 address, and no good one in DNS apart from its fallback."""
        pool = self._world.pools[name]
        conditions = self.conditions(name)
        # A verdict from before the end of a drain starts no outage, unless the address is in DNS.
        stale = {key for key, target in pool.targets.items() if target.has_stale_verdict} - self.published(name)
        has_failed = pool.has_lost_ipv4 or any(
            conditions[key] is Condition.DOWN for key in _of_type("A", conditions).keys() - stale
        )
        if pool.maintenance_until_ms or not has_failed:
            return False
        given = self._given_endpoints(name)
        return not _good(_of_type("A", given)) and not self._is_ipv6_enough(name, _good(given))

    def _is_ipv6_enough(self, name: str, good_answer: Collection[str]) -> bool:
        """Return whether the operator has given no IPv4 endpoint to the active priority, nor to a better one."""
        pool = self._world.pools[name]
        if not pool.has_one_priority or not good_answer:
            return False
        active = max(pool.priorities[key] for key in good_answer)
        # A host name without any address may have lost an IPv4 one.
        unresolved = [key for key in pool.keys if not is_address(key) and key not in pool.keepers]
        # A name is meant for IPv4 also if its IPv4 address is another endpoint.
        names = [key for key in pool.keys if not is_address(key) and not pool.is_withdrawn(key)]
        names = [
            key
            for key in names
            if any(":" not in address and pool.takes(address) for address in self.resolve(key))
        ]
        ipv4 = [*_of_type("A", self.conditions(name)), *unresolved, *names]
        return all(pool.priorities[key] > active for key in ipv4)

    def _has_only_dead_names(self, name: str) -> bool:
        """Return whether a service has at most its fallback, and a host name that is down for lack of an address."""
        world = self._world
        pool = self._world.pools[name]
        if any(record.value not in pool.service.fallback_keys for record in self._in_zone(name)):
            return False  # a deleted name has kept its addresses

        def is_dead(host: str) -> bool:
            if world.is_publisher(world.follow(host)):
                return self._is_down(host, pool) or host in pool.dead_hosts
            return host not in pool.keepers

        return any(
            is_dead(key)
            for key in pool.keys
            if not (is_address(key) or pool.is_withdrawn(key) or self._has_addresses(pool, key))
        )

    def _conditions(self, name: str) -> dict[str, Condition]:
        """Return the condition of each member, and of each former address that is still probed, or down."""
        pool = self._world.pools[name]
        kept_down = [
            key for key, host in pool.hosts.items() if key != host and (name, host) in self._world.still_down
        ]
        members = {key: [] for key in (*pool.targets, *kept_down)} | self.members(name)
        conditions = {key: self._condition(pool, key, endpoints) for key, endpoints in members.items()}
        awaited = {
            key: has_failed
            for key, has_failed in self._find_awaited(name, members).items()
            if conditions[key] not in (Condition.DRAINED, Condition.EMPTY)
        }
        conditions |= dict.fromkeys(awaited, Condition.UNDECIDED)
        given = {record.value for record in self._in_zone(name)}
        for part in _split(pool, conditions):
            new = [key for key in part if key in pool.targets and pool.targets[key].is_new]
            # A pool that has not failed may be needed before this service's first verdict on its address.
            new = [key for key in new if key not in given or awaited.get(key) is not False]
            new += self._find_needless(pool, [key for key in part if awaited.get(key)], conditions)
            fallbacks = _in_family_of(pool, part, pool.service.fallback_keys)
            # A fallback that could answer displaces no new address that is in DNS already.
            has_fallback = not given.isdisjoint(fallbacks) or (fallbacks and given.isdisjoint(new))
            healthy = [key for key in part if conditions[key] is Condition.HEALTHY]
            if has_fallback or healthy or self.find_kept(name, conditions):
                for key in new:
                    if conditions[key] in (Condition.UNDECIDED, Condition.DOWN):
                        conditions[key] = Condition.NEW
            elif self.find_replicas(name, {key: conditions[key] for key in part}):
                waiting = [key for key in part if self._waits_beside_replica(name, key, conditions[key])]
                conditions |= dict.fromkeys(waiting, Condition.NEW)
            unproven = [key for key in part if awaited.get(key) is False]
            conditions |= dict.fromkeys(
                self._find_displaced(name, unproven, healthy, conditions), Condition.NEW
            )
        return conditions

    def _waits_beside_replica(self, name: str, key: str, condition: Condition) -> bool:
        """Return whether a newcomer still lacks a verdict. One from before the end of its drain does not count."""
        target = self._world.pools[name].targets.get(key)
        is_stale = condition is Condition.DOWN and target is not None and target.has_stale_verdict
        return (condition is Condition.UNDECIDED or is_stale) and self.is_newcomer(name, key)

    def _find_displaced(
        self, name: str, unproven: list[str], healthy: list[str], members: Collection[str]
    ) -> list[str]:
        """Return those members of pools that have not failed which give way to an endpoint that is up.

        One on hold displaces none. So beside one that may be on hold, both answers are right.
        """
        pool = self._world.pools[name]
        is_used = not self.published(name).isdisjoint(unproven)
        steady = [key for key in healthy if not (is_used and self.may_be_held(name, key))]
        steady += self.find_kept(name, members)
        return self._find_needless(pool, unproven, dict.fromkeys(steady, Condition.HEALTHY)) if steady else []

    def find_kept(self, name: str, members: Collection[str]) -> set[str]:
        """Return the addresses that a deleted name has kept, if the service has no check. They count as up."""
        pool = self._world.pools[name]
        return (
            set() if pool.is_checked else self.published(name).difference(members, pool.service.fallback_keys)
        )

    def may_be_held(self, name: str, key: str) -> bool:
        pool = self._world.pools[name]
        return not pool.may_be_held.isdisjoint((key, pool.hosts.get(key), *self.members(name).get(key, ())))

    def find_replicas(self, name: str, conditions: Mapping[str, Condition]) -> list[str]:
        """Return the members that refuse on purpose, as far as a service with ``last_good`` can tell."""
        pool = self._world.pools[name]
        if pool.service.when_down != "last_good" or len(pool.keys) < 2:
            return []
        return [
            key
            for key, target in pool.targets.items()
            if conditions.get(key) in (Condition.DOWN, Condition.NEW) and key not in pool.given
            if target.is_up is False and target.failure.accepts_connections
        ]

    def is_newcomer(self, name: str, key: str) -> bool:
        """Return whether an address was not in DNS at the last check, nor any other of its host name."""
        pool = self._world.pools[name]
        return key not in pool.given and pool.hosts.get(key) not in pool.given_hosts

    def _find_needless(self, pool: Pool, awaited: list[str], conditions: Mapping[str, Condition]) -> list[str]:
        """Return the awaited members that count as new. If only IPv6 is healthy, a pool with IPv4 is used."""
        healthy = [key for key, condition in conditions.items() if condition is Condition.HEALTHY]
        if pool.service.separate_families or not healthy or any(map(self._serves_ipv4, healthy)):
            return awaited
        needed = {pool.hosts[key] for key in awaited if self._serves_ipv4(key)}
        return [key for key in awaited if pool.hosts[key] not in needed]

    def _serves_ipv4(self, key: str) -> bool:
        addresses = [key] if is_address(key) else self.resolve(key)
        return not addresses or any(":" not in address for address in addresses)

    def _with_keeper(self, pool: Pool, key: str, endpoints: list[str]) -> list[str]:
        """Add the host name that keeps an address: a replaced one, or one that it had when it was deleted."""
        host = pool.hosts.get(key, key)
        is_deleted = not is_address(host) and not self._has_addresses(pool, host)
        return [*endpoints, host] if is_deleted or not endpoints else endpoints

    def _condition(self, pool: Pool, key: str, endpoints: list[str]) -> Condition:
        endpoints = self._with_keeper(pool, key, endpoints)
        in_use = [endpoint for endpoint in endpoints if not pool.is_withdrawn(endpoint)]
        if pool.is_withdrawn(key) or not in_use:
            return Condition.DRAINED
        # Of several host names with the same address, only one can force it up. An empty service is always skipped.
        inner = self._world.follow(key)
        is_empty_service = self._world.is_publisher(inner) and not self._in_zone(inner)
        if not is_empty_service and any(
            map(pool.is_forced_up, (key, pool.targets[key].host) if key in pool.targets else (key, *in_use))
        ):
            return Condition.HEALTHY
        if all(self._is_down_endpoint(pool, endpoint) for endpoint in in_use):
            return Condition.DOWN
        # If an inner service is forced up to a CNAME that leads nowhere, only probes can tell.
        is_inner_up = inner in self._world.pools and Condition.HEALTHY in self.conditions(inner).values()
        if is_empty_service or not (is_address(key) or is_inner_up or self.resolve(key)):
            return Condition.EMPTY
        is_up = pool.targets[key].is_up if key in pool.targets else not pool.is_checked or None
        return {True: Condition.HEALTHY, False: Condition.DOWN, None: Condition.UNDECIDED}[is_up]

    def served(self, name: str) -> Served:
        pool = self._world.pools[name]
        conditions = self.conditions(name)
        records = self._in_zone(name).union(*(answers[name] for answers in self._answers.values()))
        values = sorted({record.value for record in records}.difference(CLASS_SERVERS))
        given = {value: conditions.get(value, Condition.HEALTHY) for value in values}
        for value in given.keys() & pool.service.fallback_keys:
            given[value] = Condition.HEALTHY if is_address(value) or self.resolve(value) else Condition.EMPTY
        trusted = {key for key, host in pool.hosts.items() if self.leads_to_pool(host)}
        hosts = {key: target.host for key, target in pool.targets.items()}
        up = {key for key, target in pool.targets.items() if target.is_up}
        # A service that checks the name of a pool may have found it down before the wait.
        is_name_awaited = pool.is_checked and any(self._is_awaited(key) for key in given if not is_address(key))
        # A failed pool stays down while it gives its fallback.
        failed = [
            key for key in pool.keys if not is_address(key) and self.standing(name, key) is Standing.FAILED
        ]
        lent = {
            key for host in failed for address in self._inherited_fallbacks(host) for key in (host, address)
        }
        is_name_awaited = is_name_awaited or (not lent.isdisjoint(given) and lent.issuperset(_good(given)))
        return Served(
            pool.keys,
            given,
            trusted,
            hosts,
            up,
            self._is_all_down(name) or is_name_awaited,
            self.find_replicas(name, conditions),
        )

    # --- promises ---------------------------------------------------------------------------------

    def check(self) -> None:
        """Raise ``BrokenPromise`` for the first answer that is wrong."""
        world = self._world
        for name, pool in world.pools.items():
            if self.awaits_verdict(name) and not pool.is_reported_down:
                raise BrokenPromise(
                    "outage ends without a verdict", f"{name} has {_show(self.conditions(name))}"
                )
            self._check_service(name, pool, "a secondary", self._in_zone(name))
            for resolver in RESOLVERS:
                self._check_service(name, pool, str(resolver), self._answers[resolver][name])
        for resolver in RESOLVERS:
            for name in world.aliases:
                self._check_alias(name, resolver)
            for name in world.hints:
                self._check_hints(name, resolver)

    def _check_service(self, name: str, pool: Pool, server: str, records: set[Record]) -> None:
        conditions = self.conditions(name)
        where = f"{name} at {server}"
        given = sorted({record.value for record in records})
        if any(value in CLASS_SERVERS for value in given):
            return
        for record in sorted(records):
            self._check_service_ttl(pool, record, where)
        for part in _split(pool, conditions):
            shown = {key: conditions[key].value for key in part}
            answer = [key for key in given if key in part]
            has_good = any(conditions[key] in GOOD for key in part if key in self.members(name))
            has_good = has_good and not pool.maintenance_until_ms  # then only operators withdraw addresses
            for key in answer:
                if key in pool.service.fallback_keys and not _good(
                    _of_type(type_of(key), self._peers(name, key))
                ):
                    continue  # ``last_resorts.py`` says when an endpoint may answer as the fallback
                condition = conditions[key]
                is_dead = condition is Condition.DOWN or self._is_last_resort_for_ipv4(name, key)
                is_excused = is_dead and self._may_stay(name, key, part)
                if condition is Condition.DRAINED or (has_good and condition not in GOOD and not is_excused):
                    raise BrokenPromise(f"gives what is {condition.value}", f"{where} has {key}; {shown}")
            if has_good and not any(conditions[key] in GOOD for key in answer):
                raise BrokenPromise("gives nothing healthy", f"{where} has {given}; {shown}")
        if not pool.service.separate_families and not pool.maintenance_until_ms:
            self._check_families(name, given, where)
        for value in given:
            if value not in pool.service.fallback_keys:
                self._check_membership(name, pool, value, where)

    def _check_families(self, name: str, given: list[str], where: str) -> None:
        """A good IPv6 address is no substitute for IPv4."""
        pool = self._world.pools[name]
        conditions = self.conditions(name)
        members = self.members(name)
        answer = {key: conditions[key] for key in given if key in conditions}
        answer = {
            key: answer[key] for key in answer if answer[key] in GOOD or key not in pool.service.fallback_keys
        }
        good_answer = _good(answer)
        if not good_answer:
            return  # ``when_down`` answers
        shown = ", ".join(f"{key} ({conditions[key].value}, {pool.priorities[key]})" for key in conditions)
        detail = f"{where} has {given}; with priorities: {shown}"
        if pool.has_one_priority and len({pool.priorities[key] for key in answer}) > 1:
            raise BrokenPromise("mixes priorities", detail)
        if _good(_of_type("A", answer)) or self._is_ipv6_enough(name, good_answer):
            return

        # The model knows no holds, so an endpoint on hold must answer, too.
        has_good_ipv4 = any(key in members for key in _good(_of_type("A", conditions)))
        is_failing_open = _is_failing_open(pool, list(conditions.values())) and _of_type("A", answer)
        if has_good_ipv4 and not is_failing_open:
            raise BrokenPromise("gives nothing healthy over IPv4", detail)

        peers = _of_type("A", self._peers(name, good_answer[0]))
        has_dead_ipv4 = any(key in members and peers[key] is Condition.DOWN for key in peers)
        must_answer = keeps_dead_addresses(pool) or pool.service.when_down == "fallback"
        if has_dead_ipv4 and must_answer and "A" not in map(type_of, given):
            raise BrokenPromise("gives no IPv4 address", detail)

    def _peers(self, name: str, address: str) -> dict[str, Condition]:
        """Return the addresses that can be in DNS together with this one."""
        pool = self._world.pools[name]
        conditions = self.conditions(name)
        if not pool.has_one_priority:
            return conditions
        return {key: conditions[key] for key in conditions if pool.priorities[key] == pool.priorities[address]}

    def _is_last_resort_for_ipv4(self, name: str, address: str) -> bool:
        """Return whether this is a new IPv4 address that has failed, and all others are drained or new as well."""
        target = self._world.pools[name].targets.get(address)
        if (
            target is None
            or (target.is_up is not False and not target.is_inner_down)
            or type_of(address) != "A"
        ):
            return False
        return {*_of_type("A", self._peers(name, address)).values()} <= {Condition.NEW, Condition.DRAINED}

    def _may_stay(self, name: str, address: str, part: list[str]) -> bool:
        """Return whether a dead address may be given, although another one in its group is good."""
        pool = self._world.pools[name]
        conditions = self.conditions(name)
        is_failing_open = _is_failing_open(pool, [conditions[key] for key in part])
        if type_of(address) == "AAAA":
            return is_failing_open and not self._has_only_ipv4_left(name, address)
        peers = self._peers(name, address)
        if pool.service.separate_families or not _good(_of_type("AAAA", peers)):
            return is_failing_open

        # Beside a good IPv6 address, the IPv4 addresses are treated like a service of their own.
        ipv4 = _of_type("A", peers)
        if not _good(ipv4):
            self._world.reached["8: dead IPv4 beside IPv6"] += 1
            # In place of a fallback that is switched off, the last address stays.
            has_drained_fallback = Condition.DRAINED in map(conditions.get, pool.service.fallback_keys)
            return keeps_dead_addresses(pool) or (has_drained_fallback and address in pool.given)
        if is_failing_open:
            return True
        # With a good IPv4 address, that happens only if weights or ``max_answers`` can prefer IPv6 to it.
        may_prefer_ipv6 = pool.service.selection != "all" or pool.service.max_answers > 0
        return may_prefer_ipv6 and _is_failing_open(pool, list(ipv4.values()))

    def _has_only_ipv4_left(self, name: str, address: str) -> bool:
        """Return whether the host name of an IPv6 address is up over IPv4 only. Fail-open is no excuse then."""
        members = self.members(name)
        conditions = self.conditions(name)
        hosts = members.get(address, [])
        if len(hosts) != 1 or self._world.pools[name].service.separate_families:
            return False
        siblings = [key for key in conditions if hosts[0] in members.get(key, hosts)]
        good_types = {type_of(key) for key in siblings if conditions[key] in GOOD}
        is_up = any(conditions[key] is Condition.HEALTHY and members.get(key) == hosts for key in siblings)
        return is_up and type_of(address) not in good_types

    def _check_membership(self, name: str, pool: Pool, value: str, where: str) -> None:
        if pool.is_checked and value not in pool.targets:
            raise BrokenPromise("gives what nobody checks", f"{where} has {value}")
        members = self.members(name)
        conditions = self.conditions(name)
        if value in members:
            return
        # A replaced endpoint stays only until a successor is up.
        if pool.is_checked and pool.targets[value].host not in pool.keys:
            successors = [key for key in members if type_of(key) == type_of(value)] or members
            if all(conditions[key] is not Condition.HEALTHY for key in successors):
                return
        # An address outlives its name only until a successor is up: in that name, or anywhere if the name is gone.
        for host in [pool.targets[value].host] if pool.is_checked else pool.keys:
            if is_address(host):
                continue
            if not self._has_addresses(pool, host):
                if self._world.follow(host) in FOREIGN_HOSTS:
                    return  # only a name in our zones loses its addresses before an hour has passed
                usable = [
                    key
                    for key, hosts in members.items()
                    if any(self._is_usable(pool, other) for other in hosts)
                ]
                successors = _in_family_of(pool, [value], usable)
                if all(conditions[key] is not Condition.HEALTHY for key in successors):
                    return
            elif pool.is_checked and not any(
                target.is_up and target.host == host and key in members and type_of(key) == type_of(value)
                for key, target in pool.targets.items()
            ):
                return
        raise BrokenPromise("gives a former address", f"{where} has {value}")

    def _is_usable(self, pool: Pool, endpoint: str) -> bool:
        is_down = self._is_down_endpoint(pool, endpoint) and not pool.is_forced_up(endpoint)
        return not is_down and not pool.is_withdrawn(endpoint)

    def _has_addresses(self, pool: Pool, host: str) -> bool:
        return any(map(pool.takes, self.resolve(host)))

    def _check_service_ttl(self, pool: Pool, record: Record, where: str) -> None:
        if record.ttl > pool.service.ttl:
            raise BrokenPromise("outlives its service", f"{where} has {record}")
        hosts = [key for key in self.members(record.name).get(record.value, ()) if key != record.value]
        if self._with_keeper(pool, record.value, hosts) != hosts:
            return  # a kept address has the TTL that its name had last
        if hosts and record.ttl > max(self.resolve(host)[record.value] for host in hosts):
            raise BrokenPromise("outlives its host name", f"{where} has {record} from {hosts}")

    def _check_alias(self, name: str, resolver: Resolver) -> None:
        world = self._world
        where = f"{name} at {resolver}"
        alias = world.aliases[name]
        records = self._answers[resolver][name]
        target = world.follow(alias.target)
        followed = self.resolve(alias.target)
        # A service that answers with a CNAME passes on the choice of the pool that the zone's CNAME leads to.
        while (
            target in world.pools and world.pools[target].service.answer == "cname" and self.published(target)
        ):
            (inner,) = map(world.follow, self.published(target))
            if not world.is_publisher(inner):
                break
            target = inner
        if target in world.aliases or (target in world.pools and world.pools[target].service.answer != "cname"):
            followed = {record.value: record.ttl for record in self._answers[resolver][target]}
        elif not followed:
            return  # it keeps the last addresses for an hour
        given = {record.value for record in records}
        # In a signed zone, the records of a class only replace others.
        is_withheld = zone_of(name) in world.signed and not followed.keys().isdisjoint(CLASS_SERVERS)
        if given != followed.keys() and given.isdisjoint(CLASS_SERVERS) and not is_withheld:
            raise BrokenPromise(
                "ALIAS differs", f"{where} has {sorted(given)}, {target} has {sorted(followed)}"
            )
        for record in sorted(records):
            if record.value in followed and record.ttl > min(alias.ttl, followed[record.value]):
                raise BrokenPromise(
                    "ALIAS outlives its target", f"{where} has {record}, {target} has {followed}"
                )

    def _check_hints(self, name: str, resolver: Resolver) -> None:
        target, ttl = self._world.hints[name]
        answers = self._answers[resolver]
        followed = {record.value: record.ttl for record in answers[target] if record.type in ADDRESS_TYPES}
        for record in sorted(record for record in answers[name] if record.value != LITERAL_HINT):
            detail = f"{resolver} has {record}, {target} has {followed}"
            if record.value not in followed:
                raise BrokenPromise("hint differs", detail)
            if record.ttl > min(ttl, followed[record.value]):
                raise BrokenPromise("hint outlives its target", detail)

    def iter_servers(self) -> Iterator[tuple[str, Record]]:
        """Yield each address and host name to which visitors are sent now, with the record that does so."""
        for record in {
            record for answers in self._answers.values() for records in answers.values() for record in records
        }:
            if record.name not in self._world.cnames:  # an answer from a wildcard belongs to the wildcard
                record = record._replace(name=self._world.follow(record.name))  # noqa: PLW2901
            yield record.value, record
            if record.name in self._world.aliases and record.value in self.resolve(
                target := self._world.aliases[record.name].target
            ):
                yield target, record
            elif record.name in self._world.pools:
                endpoints = self.members(record.name).get(record.value, [])
                holders = self._with_keeper(self._world.pools[record.name], record.value, endpoints)
                if endpoints and len(set(holders)) == 1:
                    yield endpoints[0], record


def _split(pool: Pool, keys: Collection[str]) -> list[list[str]]:
    """Return the groups of members that stand in for each other."""
    if not pool.service.separate_families:
        return [list(keys)]
    return [[key for key in keys if type_of(key) == type_] for type_ in ADDRESS_TYPES]


def _in_family_of(pool: Pool, part: list[str], keys: Collection[str]) -> list[str]:
    """Return those of ``keys`` that can stand in for a group of members."""
    types = set(map(type_of, part)) if pool.service.separate_families else ADDRESS_TYPES
    return [key for key in keys if type_of(key) in types]


def _of_type(type_: str, conditions: Mapping[str, Condition]) -> dict[str, Condition]:
    return {key: condition for key, condition in conditions.items() if type_of(key) == type_}


def _good(conditions: Mapping[str, Condition]) -> list[str]:
    return [key for key, condition in conditions.items() if condition in GOOD]


def _without_ipv6(conditions: Mapping[str, Condition]) -> dict[str, Condition]:
    return {key: condition for key, condition in conditions.items() if ":" not in key}


def _is_undecided(conditions: Mapping[str, Condition]) -> bool:
    return Condition.UNDECIDED in conditions.values() and Condition.HEALTHY not in conditions.values()


def keeps_dead_addresses(pool: Pool) -> bool:
    """Return whether a service answers with its endpoints when all of them are down."""
    if pool.service.when_down == "auto":
        return pool.service.fail_open.minimum > 0
    return pool.service.when_down in ("all", "last_good")


def _is_failing_open(pool: Pool, conditions: list[Condition]) -> bool:
    good = sum(condition in GOOD for condition in conditions)
    down = conditions.count(Condition.DOWN)
    minimum = pool.service.fail_open.minimum
    unit = pool.service.fail_open.unit
    return good < minimum if unit == "endpoints" else 100 * good < minimum * (good + down)


def check_not_worse(name: str, pool: Pool, before: Served, after: Served) -> None:
    """Raise ``BrokenPromise`` if a write has taken the last good answer from a service, or added a dead one."""
    if before.given and not after.given and after.replicas:
        raise BrokenPromise(
            "write empties a name", f"{name} had {_show(before.given)}, beside {after.replicas}"
        )
    if before.is_all_down:
        return  # any other change may be the repair
    for part in _split(pool, before.given | after.given):
        old, new = ({key: given[key] for key in part if key in given} for given in (before.given, after.given))
        if old.keys() == new.keys() or not any(condition in GOOD for condition in old.values()):
            continue
        detail = f"{name} had {_show(old)}, and has {_show(new)}"
        trusted = [key for key in new if key in old or key in after.trusted]
        if Condition.HEALTHY not in new.values() and not any(new[key] in GOOD for key in trusted):
            raise BrokenPromise("write takes the last healthy endpoint", detail)
        added_down = [key for key, condition in new.items() if condition is Condition.DOWN and key not in old]
        # A dead pool may make room for another one, or for as many dead addresses as it had.
        if left := [
            key
            for key in old.keys() - new.keys()
            if key in before.trusted and (old[key] is Condition.DOWN or pool.is_forced_up(key))
        ]:
            added_down = [key for key in added_down if key not in after.trusted][len(left) :]
        # A records that are all dead may change, too.
        if (added_down and _good(_of_type("A", old))) or "AAAA" in map(type_of, added_down):
            raise BrokenPromise("write publishes what is down", detail)


def check_successors(name: str, pool: Pool, before: Served, after: Served) -> None:
    """Raise ``BrokenPromise`` if a host name has given up its healthy addresses for some that were never up."""
    for address, host in before.hosts.items():
        if (
            before.given.get(address) is not Condition.HEALTHY
            or address in pool.targets
            or address in before.trusted
        ):
            continue
        successors = [
            key for key in after.hosts if after.hosts[key] == host and type_of(key) == type_of(address)
        ]
        if any(map(pool.is_forced_up, successors)):
            continue  # the operator has said that it works, whatever its check finds
        if successors and address in before.up and all(pool.targets[key].is_new for key in successors):
            raise BrokenPromise(
                "drops a healthy address", f"{name} had {address}, and {successors} were never up"
            )


def _show(conditions: Mapping[str, Condition]) -> str:
    return ", ".join(f"{key} ({condition.value})" for key, condition in conditions.items()) or "nothing"
