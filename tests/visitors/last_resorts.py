"""The promises for outages: when one ends, and what a service may give while none of its servers is healthy."""

from tests.visitors.messages import ADDRESS_TYPES, type_of
from tests.visitors.oracle import GOOD, BrokenPromise, Condition, Oracle, keeps_dead_addresses
from tests.visitors.world import Pool, Standing, World, is_address


def check_outage(world: World, oracle: Oracle, name: str) -> None:
    """An outage ends only with evidence, or when nothing is in use. Failed newcomers alone are an outage."""
    pool = world.pools[name]
    if pool.maintenance_until_ms:
        return
    conditions = oracle.conditions(name)
    in_use = [
        key for key in oracle.members(name) if conditions[key] not in (Condition.DRAINED, Condition.EMPTY)
    ]
    if pool.was_down and in_use and not oracle.evidence(name) and Condition.DOWN not in conditions.values():
        world.reached["3: outage without evidence"] += 1
        if not pool.is_reported_down:
            raise BrokenPromise("outage ends without evidence", _describe(world, oracle, name))
    if oracle.has_only_failed_newcomers(name):
        world.reached["3: only failed newcomers"] += 1
        if not pool.is_reported_down:
            raise BrokenPromise("failed newcomers are no outage", _describe(world, oracle, name))
    for key in pool.keys:
        if not is_address(key) and oracle.leads_to_pool(key):
            standing = oracle.standing(name, key)
            if standing in (Standing.UNPROVEN, Standing.FAILED) and oracle.resolve(key):
                world.reached[f"2: {standing.value} pool"] += 1


def check_last_resorts(world: World, oracle: Oracle, name: str) -> None:
    """Raise ``BrokenPromise`` if a service gives a wrong server, or nothing although it has a better choice."""
    pool = world.pools[name]
    conditions = oracle.conditions(name)
    if pool.maintenance_until_ms or oracle.find_kept(name, conditions):
        return
    given = oracle.published(name)
    types = [[type_] for type_ in ADDRESS_TYPES] if pool.service.separate_families else [ADDRESS_TYPES]
    for part_types in types:
        part = {key: condition for key, condition in conditions.items() if type_of(key) in part_types}
        answer = {key for key in given if type_of(key) in part_types}
        fallbacks = {key for key in pool.service.fallback_keys if type_of(key) in part_types}
        if answer:
            pool.types_beside_replica.difference_update(part_types)
        elif oracle.find_replicas(name, part):
            pool.types_beside_replica.update(part_types)
        promise = (
            _find_stranger(world, pool, part, answer)
            or _find_wrong_fallback(world, pool, part, answer, fallbacks)
            or _find_replica(world, oracle, name, part, answer)
        )
        if promise:
            raise BrokenPromise(promise, _describe(world, oracle, name))


def _find_stranger(world: World, pool: Pool, part: dict[str, Condition], answer: set[str]) -> str:
    """A foreign certificate keeps a server out, unless the check may be wrong or there is no other."""
    in_use = {key for key in part if part[key] in (*GOOD, Condition.DOWN)}
    strangers = {
        key
        for key, target in pool.targets.items()
        if part.get(key) is Condition.DOWN and target.failure.is_foreign
    }
    if not strangers:
        return ""
    is_all_down = all(part[key] is Condition.DOWN for key in in_use)
    if in_use == strangers or (is_all_down and strangers & pool.given):
        world.reached["9: foreign certificate is excused"] += 1
        must_answer = is_all_down and keeps_dead_addresses(pool) and pool.service.when_down != "last_good"
        return "certificate empties the name" if must_answer and not answer else ""
    world.reached["9: foreign certificate"] += 1
    return "gives a stranger" if answer & strangers.difference(pool.service.fallback_keys) else ""


def _find_wrong_fallback(
    world: World, pool: Pool, part: dict[str, Condition], answer: set[str], fallbacks: set[str]
) -> str:
    """The fallback answers in an outage, except one that is switched off while something else can answer."""
    if (
        not fallbacks
        or Condition.DOWN not in part.values()
        or any(condition in GOOD for condition in part.values())
    ):
        return ""
    switched_off = {
        key
        for key in fallbacks.intersection(pool.targets)
        if part[key] is Condition.DRAINED and (key, "drain") in pool.overrides
        if pool.targets[key].is_up is False and not pool.targets[key].failure.accepts_connections
    }
    others = set(pool.service.fallback_keys) - switched_off
    if others:
        left_out = {key for key in switched_off if type_of(key) in map(type_of, others)}
    else:
        last_types = {type_of(key) for key in pool.given if part.get(key) in (Condition.DOWN, Condition.NEW)}
        left_out = switched_off if last_types.issuperset(map(type_of, switched_off)) else set()
    if any(part.get(key) is Condition.DRAINED for key in fallbacks):
        world.reached["6: fallback is switched off" if left_out else "6: drained fallback stays"] += 1
    if answer & left_out:
        return "gives a fallback that is switched off"
    if left_out and not others:
        return "" if answer and answer <= pool.given else "leaves the last good answer"
    return "" if answer >= fallbacks - left_out else "withholds its fallback"


def _find_replica(world: World, oracle: Oracle, name: str, part: dict[str, Condition], answer: set[str]) -> str:
    """Beside a replica, ``last_good`` moves only to a server that is up. Without one, the name is not empty."""
    pool = world.pools[name]
    if pool.service.when_down != "last_good" or Condition.HEALTHY in part.values():
        return ""
    # Another address of the host name in DNS is the same server.
    if not any(oracle.is_newcomer(name, key) for key in oracle.find_replicas(name, part)):
        if pool.types_beside_replica.intersection(map(type_of, part)):  # it stays one while it restarts
            return ""
        if not any(part[key] is Condition.DOWN and (is_address(key) or oracle.resolve(key)) for key in part):
            return ""
        world.reached["7: last_good without a replica"] += 1
        return "" if answer else "is empty without a replica"
    stays = any(part.get(key, Condition.DRAINED) is not Condition.DRAINED for key in pool.given)
    world.reached["7: replica beside the last server" if stays else "7: replica without the last server"] += 1
    return "moves to what may be a replica" if any(oracle.is_newcomer(name, key) for key in answer) else ""


def _describe(world: World, oracle: Oracle, name: str) -> str:
    shown = {key: condition.value for key, condition in oracle.conditions(name).items()}
    return f"{name} had {sorted(world.pools[name].given)}, and has {sorted(oracle.published(name))}; {shown}"
