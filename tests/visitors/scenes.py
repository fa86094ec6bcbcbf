"""Short histories that lead to the rarer rules, which random steps alone would almost never reach.

A scene sets up its own services, and has random settings and random steps between its own.
"""

import random
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from node.health.check import NO_CHECK
from node.health.fail_open import FailOpen
from node.health.service import Endpoint, Service, parse_endpoint
from node.state.model.command import BatchCommand
from node.state.model.command_types import EndHolds, EndpointKey, SetMaintenance
from node.zone.name import from_text
from tests.visitors.messages import type_of
from tests.visitors.nodes import Nodes
from tests.visitors.steps import CHECK, FAIL_OPEN, FAILBACKS, Step, Steps
from tests.visitors.world import OWN_HOSTS, PUBLISHERS, SERVERS, Failure, World, zone_of

Scene = Iterator[Step | None]

_INNER, _, _MIDDLE, _OUTER, _ = PUBLISHERS
_APOLOGY = "198.51.100.9"
_IPV6_APOLOGY = "2001:db8:8::1"
_GONE = Failure()
_REFUSING = Failure(accepts_connections=True)
_STRANGER = Failure(accepts_connections=True, is_foreign=True)
_BLIND = Failure(is_blind=True)


class Scenes(Steps):
    """Each scene is a generator, so a step is made when the world is as the former steps have left it."""

    def __init__(
        self, rng: random.Random, world: World, addresses_of: Callable[[str], list[str]], nodes: Nodes
    ) -> None:
        super().__init__(rng, world, addresses_of)
        self._nodes = nodes

    def all_scenes(self) -> list[Callable[[], Scene]]:
        return [
            self.repair_of_a_pool,
            self.replacement,
            self.failback,
            self.undo,
            self.power_cut,
            self.drained_fallback,
            self.database,
            self.stranger,
            self.loss_of_ipv4,
            self.service_for_ipv6,
            self.two_dead_pools,
            self.maintenances,
            self.missing_fallback,
        ]

    def play(self, scene: Callable[[], Scene]) -> Scene:
        """Yield the steps of a scene, after deleting all that was there."""
        for name in reversed(PUBLISHERS):
            yield self.delete_publisher(name)
        yield self._recover(*sorted(self._world.dead))
        others = [self.fail_or_recover, self.override, self.end_override, self.set_service, self.fail_back]
        for step in scene():
            yield step
            if self._is_chosen(0.15):
                yield self._rng.choice(others)()

    # --- scenes -----------------------------------------------------------------------------------

    def repair_of_a_pool(self) -> Scene:
        """The primary is a pool, perhaps behind an ALIAS or another service, whose servers fail or are drained."""
        first, second, spare, standby = self._pick_servers("A", 4)
        servers = [first, *self._rng.choice([[], [], [second], self._pick_servers("AAAA", 1)])]
        yield self._define(_INNER, servers, **self._perhaps_fallback(_APOLOGY))
        primary = self._rng.choice([_INNER, _INNER, _MIDDLE])
        if primary == _MIDDLE and self._is_chosen(0.5):
            yield self._set_pointer(self._world.aliases, _MIDDLE, "ALIAS", _INNER)
        elif primary == _MIDDLE:
            yield self._define(_MIDDLE, [_INNER], check=NO_CHECK)
        check = self._rng.choice([NO_CHECK, NO_CHECK, CHECK])
        yield self._define_standby([primary], [standby], check=check, **self._perhaps_fallback("198.51.100.8"))
        yield self._fail(standby) if self._is_chosen(0.35) else None
        yield self._fail(*servers) if self._is_chosen(0.7) else None
        if self._is_chosen(0.5):
            for server in servers:
                yield self._drain(_INNER, server)
        elif self._is_chosen(0.7):
            for server in servers:
                yield self._remove(_INNER, server)
        else:
            yield self.delete_publisher(_INNER)
            yield self._define(_INNER, servers)
        yield self._fail(spare) if self._is_chosen(0.5) else None
        yield self._add(_INNER, spare)
        yield self._recover(*servers, spare)
        for server in servers:
            yield self._release(_INNER, server)
        yield self.fail_back()

    def replacement(self) -> Scene:
        """The only server dies. Its successor waits behind the fallback, and may fail too, or be deleted again."""
        type_ = self._rng.choice(["A", "AAAA", "AAAA"])
        server, successor = self._pick_servers(type_, 2)
        yield self._define(_OUTER, [server], **_fallback(_APOLOGY if type_ == "A" else _IPV6_APOLOGY))
        yield self._fail(server, successor)
        add = partial(self._add, _OUTER, successor)
        withdraw = partial(self._rng.choice([self._drain, self._remove]), _OUTER, server)
        for make_step in self._rng.sample([add, withdraw], 2):
            yield make_step()
        yield self._release(_OUTER, server)
        yield self._remove(_OUTER, successor) if self._is_chosen(0.5) else self._recover(successor)

    def failback(self) -> Scene:
        """The primary fails, and is drained, forced down or given another address before it works again."""
        first, second, third, standby = self._pick_servers("A", 4)
        primary = self._rng.choice([first, OWN_HOSTS[0], OWN_HOSTS[0]])
        yield self._set_addresses(OWN_HOSTS[0], [first])
        yield self._define_standby([primary], [standby], failback=self._rng.choice(FAILBACKS[1:]))
        if self._is_chosen(0.3):  # the name moves to a server that still boots, and then the former one dies
            yield self._fail(second)
            yield self._set_addresses(OWN_HOSTS[0], [second])
        yield self._fail(first) if self._is_chosen(0.85) else None
        kinds = self._rng.sample(["drain", "down"], self._rng.choice([0, 1, 2, 2]))
        for kind in kinds:
            yield self._override(_OUTER, primary, kind, self._rng.choice([0, 0, 5]))
        moves = self._rng.choice([[], [[second]], [[], [second]], *[[[second], [third]]] * 3])
        makers = [partial(self._set_addresses, OWN_HOSTS[0], addresses) for addresses in moves]
        makers += [partial(self._release, _OUTER, primary, kind) for kind in kinds]
        makers.append(partial(self._recover, first, second))
        for make_step in makers if self._is_chosen(0.6) else self._rng.sample(makers, len(makers)):
            yield make_step()
        yield self.fail_back()
        yield self._set_addresses(OWN_HOSTS[0], [first])

    def undo(self) -> Scene:
        """The primary, perhaps a pool, is deleted from its service by mistake, and an undo returns it."""
        server, standby = self._pick_servers("A", 2)
        primary = self._rng.choice([server, _INNER])
        check = self._rng.choice([CHECK, NO_CHECK]) if primary == _INNER else CHECK
        yield self._define(_INNER, [server]) if primary == _INNER else None
        yield self._define_standby([primary], [standby], check=check, failback=self._rng.choice(FAILBACKS[1:]))
        if self._is_chosen(0.5):
            yield self._fail(server)
            yield self._recover(server)
        pool = self._world.pools[_OUTER]
        removal = self._remove(_OUTER, primary)
        if removal is None or pool.overrides:
            return  # the undo would bring back overrides, too
        service = pool.service
        indexes = []
        yield removal._replace(effect=lambda: (removal.effect(), indexes.append(self._nodes.state.index)))
        yield self._fail(standby) if self._is_chosen(0.3) else None
        others = tuple(endpoint for endpoint in service.endpoints if endpoint.key != primary)
        if pool.service != replace(service, endpoints=others):
            return  # the deletion was refused, or a random step has changed the service since

        def restore() -> None:
            pool.service = service
            pool.may_be_held.add(primary)
            if not self._world.has_old_format:
                pool.owed_failbacks[primary] = self._world.now_ms
                self._world.reached["undo returns an endpoint"] += 1

        yield Step(
            f"undo the deletion of {_OUTER}/{primary}",
            self._nodes.plan_undo(indexes[0]),
            restore,
            is_guarded=True,
        )
        yield self._recover(standby)
        yield self.fail_back()

    def power_cut(self) -> Scene:
        """All servers fall silent at once. They return together, or the standby does first."""
        primary, standby = self._pick_servers("A", 2)
        failback = self._rng.choice([FAILBACKS[1], *FAILBACKS])
        yield self._define_standby([primary], [standby], failback=failback, **self._perhaps_fallback(_APOLOGY))
        yield self._fail(primary, standby, failure=_BLIND)
        yield self._recover(standby) if self._is_chosen(0.6) else None
        yield self._recover(primary, standby)
        yield self.fail_back()

    def drained_fallback(self) -> Scene:
        """A server is also a fallback. It is drained, and perhaps switched off, before the others fail."""
        drained, other = self._pick_servers("A", 2)
        (ipv6,) = self._pick_servers("AAAA", 1)
        others = self._rng.choice([[other], [other], [other, ipv6], [ipv6]])
        fallbacks = [drained, *self._rng.choice([[], [], [_APOLOGY], [_IPV6_APOLOGY]])]
        yield self._define(_OUTER, [drained, *others], **_fallback(*fallbacks))
        yield self._drain(_OUTER, drained)
        yield (
            self._fail(drained, failure=self._rng.choice([_GONE, _GONE, _REFUSING]))
            if self._is_chosen(0.8)
            else None
        )
        yield self._fail(*others)
        yield self._release(_OUTER, drained)

    def database(self) -> Scene:
        """With ``last_good``, the primary dies beside a server that refuses on purpose, or is gone as well."""
        primary, replica, newcomer = self._pick_servers("A", 3)
        mode = self._rng.choice(["active-standby", "active-active"])
        yield self._define(_OUTER, [primary, replica], mode=mode, when_down="last_good", fallback=())
        yield self._fail(replica, newcomer, failure=self._rng.choice([_REFUSING, _REFUSING, _GONE]))
        yield self._fail(primary)
        add = partial(self._add, _OUTER, newcomer)
        withdraw = partial(self._rng.choice([self._drain, self._remove]), _OUTER, primary)
        for make_step in self._rng.sample([add, withdraw], 2):
            yield make_step()
        yield self._recover(self._rng.choice([replica, newcomer]))

    def stranger(self) -> Scene:
        """An address gets a foreign certificate, or the check expects a wrong name of all. Then the others die."""
        servers = self._pick_servers("A", self._rng.randint(2, 3))
        yield self._define(_OUTER, servers, fail_open=self._rng.choice(FAIL_OPEN))
        count = self._rng.choice([1, 1, 1, len(servers)])
        yield self._fail(*servers[:count], failure=_STRANGER)
        for server in servers[1:]:
            yield self._fail(server, failure=self._rng.choice([_GONE, _REFUSING]))
        yield self._remove(_OUTER, servers[-1])

    def loss_of_ipv4(self) -> Scene:
        """All IPv4 addresses die beside a working IPv6 address, or the only one is also a standby."""
        ipv4 = self._pick_servers("A", 2)
        (ipv6,) = self._pick_servers("AAAA", 1)
        if self._is_chosen(0.3):
            yield self._set_addresses(OWN_HOSTS[0], [ipv4[0], ipv6])
            yield self._define_standby([OWN_HOSTS[0]], ipv4[:1])
        else:
            yield self._define(
                _OUTER, [*ipv4, ipv6], fail_open=self._rng.choice(FAIL_OPEN), **_fallback(_APOLOGY)
            )
        yield self._fail(*ipv4)
        yield self._recover(ipv4[0])

    def service_for_ipv6(self) -> Scene:
        """A service takes only the IPv6 addresses of a pool, perhaps through an ALIAS. The pool loses IPv4 first."""
        (ipv4,) = self._pick_servers("A", 1)
        ipv6, standby = self._pick_servers("AAAA", 2)
        yield self._define(_INNER, [ipv4, ipv6])
        primary = self._rng.choice([_INNER, _MIDDLE, _MIDDLE])
        yield self._set_pointer(self._world.aliases, _MIDDLE, "ALIAS", _INNER) if primary == _MIDDLE else None
        service = _make_service(_OUTER, [[primary], [standby]])
        yield self._create(_OUTER, replace(service, check=NO_CHECK, mode="active-standby", family="ipv6"))
        yield self._fail(ipv4)
        yield self._fail(ipv6)

    def two_dead_pools(self) -> Scene:
        """A service fails open with a working server and two dead pools. One of them gets a working server."""
        first, second, own, spare = self._pick_servers("A", 4)
        yield self._define(_INNER, [first])
        yield self._define(_MIDDLE, [second])
        service = replace(
            _make_service(_OUTER, [[own, _INNER, _MIDDLE]]), check=self._rng.choice([CHECK, NO_CHECK])
        )
        yield self._create(_OUTER, replace(service, fail_open=FailOpen(2, "endpoints"), max_answers=2))
        yield self._fail(first, second)
        repair = self._add(_INNER, spare)
        yield repair and repair._replace(is_repair=self._world.pools[_INNER].is_reported_down)

    def maintenances(self) -> Scene:
        """A maintenance runs and another is planned. The servers swap roles, and a batch ends the running one."""
        first, second = self._pick_servers("A", 2)
        yield self._define(_OUTER, [first, second])
        yield self._fail(second)
        for is_planned in self._rng.sample([False, True], 2):
            yield self._plan_maintenance(_OUTER) if is_planned else self._start_maintenance(_OUTER, 3600)
        yield self._fail(first)
        yield self._recover(second)
        if (
            self._is_chosen(0.5)
            and (removal := self._remove(_OUTER, second))
            and (end := self.end_maintenance())
        ):
            yield Step(
                f"batch: {end.text}; {removal.text}",
                BatchCommand((end.command, removal.command)),
                lambda: (end.effect(), removal.effect()),
                is_guarded=True,
            )
        yield self.end_maintenance()
        yield from (self.fail_or_recover() for _ in range(3))

    def missing_fallback(self) -> Scene:
        """The fallback of a CNAME is a name that has been deleted, and then the only target is drained."""
        target, fallback = OWN_HOSTS
        for host, server in zip(OWN_HOSTS, self._pick_servers("A", 2), strict=True):
            yield self._set_addresses(host, [server])
        yield self._create(
            _OUTER, replace(_make_service(_OUTER, [[target]]), answer="cname", **_fallback(fallback))
        )
        yield self._set_addresses(fallback, []) if self._is_chosen(0.7) else None
        yield self._drain(_OUTER, target)

    # --- steps ------------------------------------------------------------------------------------

    def fail_back(self) -> Step | None:
        """End the hold of an endpoint that must wait, once all its addresses are up."""
        waiting = [
            (name, key) for name, pool in self._world.pools.items() for key in sorted(pool.owed_failbacks)
        ]
        if not waiting:
            return None
        name, host = self._rng.choice(waiting)
        pool = self._world.pools[name]
        keys = [key for key, owner in pool.hosts.items() if owner == host]
        is_up = all(key in pool.targets and pool.targets[key].is_up for key in keys) or not pool.is_checked
        if not keys or not is_up or any(map(pool.is_withdrawn, (host, *keys))):
            return None

        def end_holds() -> None:
            del pool.owed_failbacks[host]
            pool.may_be_held.difference_update(keys)

        command = EndHolds(tuple(EndpointKey(pool.service.fqdn, key) for key in keys))
        return Step(f"endpoint failback {name}/{host}", command, end_holds)

    def _plan_maintenance(self, name: str) -> Step | None:
        if self._world.has_old_format:
            return None
        pool = self._world.pools[name]
        from_ms = self._world.now_ms + 1000 * self._rng.choice([40, 86_400])
        until_ms = from_ms + 7_200_000
        return Step(
            f"service maintenance {name} on --at +{(from_ms - self._world.now_ms) // 1000}s --for 2h",
            SetMaintenance(pool.service.fqdn, True, from_ms, until_ms),
            lambda: setattr(pool, "planned_ms", (from_ms, until_ms)),
        )

    def _pick_servers(self, type_: str, count: int) -> list[str]:
        return self._rng.sample([server for server in SERVERS if type_of(server) == type_], count)

    def _perhaps_fallback(self, address: str) -> dict[str, Any]:
        return _fallback(address) if self._is_chosen(0.4) else {}

    def _define(self, name: str, keys: Sequence[str], **settings: Any) -> Step:
        is_ranked = settings.get("mode") == "active-standby"
        service = _make_service(name, [[key] for key in keys] if is_ranked else [keys])
        return self._create(name, replace(self._with_random_settings(service), **settings))

    def _define_standby(self, primary: Sequence[str], standby: Sequence[str], **settings: Any) -> Step:
        service = replace(_make_service(_OUTER, [primary, standby]), failback=self._rng.choice(FAILBACKS))
        return self._create(
            _OUTER, replace(self._with_random_settings(service), mode="active-standby", **settings)
        )

    def _with_random_settings(self, service: Service) -> Service:
        for _ in range(self._rng.randrange(3)):
            service = self._with_random_setting(service)
        return service

    def _fail(self, *servers: str, failure: Failure | None = None) -> Step:
        world = self._world

        def fail() -> None:
            world.dead.update(servers)
            world.failures |= dict.fromkeys(servers, failure) if failure else {}

        return Step(f"{', '.join(servers)} fail{f' with {failure}' if failure else ''}", effect=fail)

    def _recover(self, *servers: str) -> Step:
        return Step(
            f"{', '.join(servers) or 'all'} recover", effect=lambda: self._world.dead.difference_update(servers)
        )

    def _has(self, name: str, key: str) -> bool:
        return name in self._world.pools and key in self._world.pools[name].keys

    def _add(self, name: str, key: str) -> Step | None:
        if name not in self._world.pools or self._has(name, key):
            return None
        return self._put_endpoint(name, Endpoint(parse_endpoint(key)))

    def _remove(self, name: str, key: str) -> Step | None:
        return self._delete_endpoint(name, key)._replace(insistence=0.8) if self._has(name, key) else None

    def _drain(self, name: str, key: str) -> Step | None:
        return self._override(name, key, "drain")._replace(insistence=0.8) if self._has(name, key) else None

    def _release(self, name: str, key: str, kind: str = "drain") -> Step | None:
        has_override = name in self._world.pools and (key, kind) in self._world.pools[name].overrides
        return self._end_override(name, key, kind) if has_override else None


def _fallback(*keys: str) -> dict[str, Any]:
    return {"when_down": "fallback", "fallback": tuple(map(parse_endpoint, keys))}


def _make_service(name: str, keys_by_priority: Sequence[Sequence[str]]) -> Service:
    endpoints = tuple(
        Endpoint(parse_endpoint(key), priority=priority)
        for priority, keys in enumerate(keys_by_priority, 1)
        for key in keys
    )
    return Service(from_text(name), from_text(zone_of(name)), CHECK, endpoints)
