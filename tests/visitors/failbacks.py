"""The promises for failbacks: a failure is followed by its failback, and nothing else makes a server wait.

The oracle does not compute holds. It knows which servers must wait, and which ones cannot have a reason to.
"""

from tests.visitors.messages import type_of
from tests.visitors.oracle import BrokenPromise, Condition, Oracle
from tests.visitors.world import Pool, Standing, World, is_address


def check_failbacks(world: World, oracle: Oracle, name: str) -> None:
    pool = world.pools[name]
    if pool.maintenance_until_ms:
        return
    conditions = oracle.conditions(name)
    members = oracle.members(name)
    given = oracle.published(name)
    healthy = [key for key in members if conditions[key] is Condition.HEALTHY]
    steady = [key for key in healthy if not oracle.may_be_held(name, key) and _suits_all(pool, oracle, key)]
    detail = f"{name} had {sorted(pool.given)}, and has {sorted(given)}; these must wait: {sorted(pool.owed_failbacks)}"

    # A server on hold also answers if it is needed for ``fail_open``, or for its own IP version.
    has_standby = pool.given.intersection(steady) and pool.service.fail_open.minimum <= 1
    for key in healthy if has_standby and not pool.service.separate_families else ():
        if _must_wait(world, pool, key, members[key]):
            world.reached["4: host name waits" if key not in pool.keys else "4: endpoint waits"] += 1
            if key in given - pool.given:
                raise BrokenPromise("returns without a failback", detail)

    if pool.has_one_priority and steady and given.intersection(healthy):
        best = min(pool.priorities[key] for key in steady)
        if all(
            min(pool.priorities[host] for host in members[key]) > best for key in given.intersection(healthy)
        ):
            raise BrokenPromise("waits without a failure", f"{detail}; these have not failed: {steady}")


def _suits_all(pool: Pool, oracle: Oracle, key: str) -> bool:
    """Return whether a server can take all visitors of a service. IPv6 is no substitute for IPv4."""
    return pool.service.family == "ipv6" or "A" in map(
        type_of, [key] if is_address(key) else oracle.resolve(key)
    )


def _must_wait(world: World, pool: Pool, key: str, hosts: list[str]) -> bool:
    """Return whether each endpoint that has this address still owes a failback."""
    failback = pool.service.failback
    if failback.kind == "auto" or any(map(pool.is_forced_up, (key, *hosts))):
        return False
    owed = pool.owed_failbacks
    return all(
        host in owed and (failback.kind == "manual" or world.now_ms < owed[host] + failback.after_ms)
        for host in hosts
    )


def note_failures(world: World, oracle: Oracle, name: str) -> None:
    """Update which endpoints of a service must wait for a failback, and which ones may."""
    pool = world.pools[name]
    conditions = oracle.conditions(name)
    members = oracle.members(name)
    given = oracle.published(name)
    serving = {key for key in given if conditions.get(key) is Condition.HEALTHY}

    for key, condition in conditions.items():
        target = pool.targets.get(key)
        has_failed = condition is Condition.DOWN or (target is not None and target.is_up is False)
        if has_failed and (not _is_blind(pool, key) or _has_taken_writes(pool, key, serving)):
            pool.may_be_held |= {key, pool.hosts.get(key, key), *members.get(key, ())}
    for host in pool.keys:
        if not is_address(host) and oracle.standing(name, host) is not Standing.TRUSTED:
            pool.may_be_held.add(host)

    for host in pool.keys:
        keys = [key for key in conditions if host in members.get(key, [pool.hosts.get(key)])]
        own = {key: conditions[key] for key in keys}
        is_dead_pool = not is_address(host) and oracle.standing(name, host) is Standing.DOWN
        if not own and is_dead_pool and not pool.is_withdrawn(host):
            own = {host: Condition.DOWN}  # it publishes nothing while it is down
        _note_endpoint(world, pool, host, own, given, serving)

    pool.just_failed = set()
    pool.working &= set(pool.keys)
    pool.owed_failbacks = {host: at_ms for host, at_ms in pool.owed_failbacks.items() if host in pool.keys}
    if pool.service.failback.kind == "auto":
        pool.may_be_held = {key for key in pool.may_be_held if key not in serving}
    if pool.service.failback.kind == "auto" or pool.maintenance_until_ms or world.has_old_format:
        pool.owed_failbacks = {}


def _note_endpoint(
    world: World, pool: Pool, host: str, conditions: dict[str, Condition], given: set[str], serving: set[str]
) -> None:
    """An endpoint owes a failback once it has failed in DNS, and another one has its visitors."""
    if not serving.isdisjoint(conditions) or any(map(pool.is_forced_up, (host, *conditions))):
        pool.owed_failbacks.pop(host, None)
        pool.working.add(host)
        return
    left = set(conditions.values())
    if left != {Condition.DOWN} and not (host in pool.just_failed and left <= {Condition.DOWN, Condition.NEW}):
        if not conditions.keys() & given and host not in pool.owed_failbacks:
            pool.working.discard(host)  # it has left DNS without a failure, for example by a drain
        return
    if host in pool.owed_failbacks:
        pool.owed_failbacks[host] = world.now_ms
    elif host in pool.working and serving and given.isdisjoint(conditions):
        blind = [key for key in conditions if _is_blind(pool, key)]
        if all(_has_taken_writes(pool, key, serving) for key in blind):
            world.reached["5: standby returns first"] += bool(blind)
            pool.owed_failbacks[host] = world.now_ms
        pool.working.discard(host)


def _is_blind(pool: Pool, key: str) -> bool:
    return key in pool.targets and pool.targets[key].failure.is_blind


def _has_taken_writes(pool: Pool, key: str, serving: set[str]) -> bool:
    """Return whether a standby is in DNS whose "up" is later than this "down", and the failback is manual."""
    is_manual = pool.service.mode == "active-standby" and pool.service.failback.kind == "manual"
    return is_manual and any(
        pool.priorities[other] > pool.priorities[key]
        and pool.targets[other].verdict_index > pool.targets[key].verdict_index
        for other in serving
    )
