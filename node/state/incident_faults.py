"""The faults of which incidents consist. It is a view of the State; no log entry runs it.

A *fault* is a failed server of a service, or the *outage* of a public name: a failure has made it ``down`` or
``fallback``. A drained server is no fault, but one that is held for flapping is.

Finding them takes two steps. ``find_failing_trees`` does the work that is the same for everybody, and visits a service
once for all its ALIAS records. ``select_faults`` keeps what concerns the names of one client or receiver.
"""

import hashlib
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Literal, NamedTuple

from node.state.endpoints import drained_keys, effective_overrides, iter_voted_endpoints
from node.state.name_health import Cause, NameHealth, assess_name
from node.state.publishers import (
    find_followers,
    find_publisher,
    has_publisher,
    iter_publishers,
    published_addresses,
)
from node.state.state import AliasState, Publisher, ServiceState, State
from node.state.tree import find_pool, find_pools, is_public, iter_services
from node.util.object_cache import cache_on_argument
from node.zone.name import Name

Outage = Literal["whole", "ipv4", "partial", "fallback"]
"""What an outage is like. With ``partial``, the answer has dead addresses beside working ones."""
FAULT_ID_BYTES = 8
FaultKey = tuple[Name, str]
"""A service and its failed server, or a name and an empty text for its outage."""


class FailingTree(NamedTuple):
    """A service with a failure in its tree, or an ALIAS whose target outside the cluster has failed."""

    top: Name
    names: tuple[Name, ...]
    """``top``, and the ALIAS records that stand for it."""
    servers: tuple[Cause, ...]
    """The failed servers. ``is_planned`` is also set for one that has not been probed since its drain."""
    is_served: bool
    outage: Outage | None
    is_expected: bool
    """Whether the outage is planned, or may end as soon as the tree has followed a change of its pools."""


class Fault(NamedTuple):
    """A failed server of a service, or the outage of a name."""

    name: Name
    server: str
    """The key of the endpoint; empty for an outage."""
    site: str
    trees: list[FailingTree]
    """The trees that it affects, each with only the selected names. An outage has one."""
    is_expected: bool
    """An expected fault joins no incident. It stays in one, though: a maintenance must not announce a recovery."""

    @property
    def key(self) -> FaultKey:
        """What identifies the fault while it lasts."""
        return self.name, self.server

    @property
    def id(self) -> bytes:
        """A hash of the ``key``, by which a stored incident knows the fault."""
        return hashlib.blake2b(self.name + self.server.encode(), digest_size=FAULT_ID_BYTES).digest()


@cache_on_argument
def has_failure(publisher: Publisher) -> bool:
    """Return whether a service or ALIAS may cause a fault. This is quick, and does not look at its pools."""
    if publisher.is_down or isinstance(publisher, AliasState):
        return publisher.is_down
    return any(row.verdict == "down" or row.is_flapping for _, row in publisher.endpoints)


def find_suspects(state: State) -> set[Name]:
    """Return the services and ALIAS records that have a failure of their own."""
    return {fqdn for fqdn, publisher in iter_publishers(state) if has_failure(publisher)}


def find_faults(state: State) -> list[Fault]:
    """Return all faults. For a view, these are the outages of its names, and the failed servers of its services."""
    trees = find_failing_trees(state.whole, find_suspects(state.whole))
    if state is state.whole:
        return select_faults(state, trees)

    def is_seen(fqdn: Name) -> bool:
        return has_publisher(state, fqdn)

    own_trees = [
        tree._replace(servers=tuple(server for server in tree.servers if is_seen(server.service)))
        for tree in trees
        if any(map(is_seen, tree.names))
    ]
    return select_faults(state.whole, own_trees, is_seen)


def find_failing_trees(
    state: State, suspects: Collection[Name], past_outages: Collection[Name] = ()
) -> list[FailingTree]:
    """Return the trees that have a failure, by name. The work depends only on their size.

    ``suspects`` is the result of ``find_suspects``. The services in ``past_outages`` count as having an unplanned
    outage, even if they have recovered or no longer exist.
    """
    failed = {*suspects, *past_outages}
    names: dict[Name, list[Name]] = {}
    for fqdn in sorted(failed | find_followers(state, *failed)):
        names.setdefault(_find_top(state, fqdn), []).append(fqdn)

    trees = []
    for top in sorted(names):
        own_names = tuple(sorted(names[top], key=top.__ne__))
        tree = _assess_tree(state, top, own_names)
        if top in past_outages:
            tree = tree._replace(is_served=False, outage=tree.outage or "whole", is_expected=False)
        if tree.servers or tree.outage:
            trees.append(tree)
    return trees


def _find_top(state: State, fqdn: Name) -> Name:
    alias = state.aliases.get(fqdn)
    pool = None if alias is None else find_pool(state, alias.host)
    return fqdn if pool is None else pool.service.fqdn


def _assess_tree(state: State, top: Name, names: tuple[Name, ...]) -> FailingTree:
    publisher = find_publisher(state, top)
    if publisher is None:
        return FailingTree(top, names, (), is_served=False, outage=None, is_expected=False)

    health = assess_name(state, publisher)
    servers = tuple(_iter_servers(state, publisher, health))
    is_served = health.impact not in ("down", "fallback")
    if not health.has_outage:
        return FailingTree(top, names, servers, is_served, outage=None, is_expected=False)

    is_expected = health.is_in_maintenance
    if not publisher.is_down:
        has_only_planned_causes = bool(servers) and all(server.is_planned for server in servers)
        is_expected = is_expected or has_only_planned_causes or _is_behind(state, publisher)
    return FailingTree(top, names, servers, is_served, _classify_outage(publisher, health), is_expected)


def _iter_servers(state: State, publisher: Publisher, health: NameHealth) -> Iterator[Cause]:
    overridden = [stored for stored in iter_services(state, publisher) if stored.overrides]
    forced = [cause for stored in overridden for cause in _iter_forced(state, stored)]
    if health.is_in_maintenance:
        forced = [cause._replace(is_planned=True) for cause in forced]
    for cause in (*health.causes, *forced):
        is_unprobed = cause.key in _find_unprobed(state.services[cause.service])
        yield cause._replace(is_planned=True) if is_unprobed else cause


def _iter_forced(state: State, stored: ServiceState) -> Iterator[Cause]:
    """Yield the failed servers that a service has forced up or down, by themselves or with their pool.

    The force decides the answer, so they are no causes. But one that is forced up gets visitors, and one that is forced
    down cannot take them back.
    """
    forced = effective_overrides(stored).keys() - drained_keys(stored)
    if not forced:
        return
    pools = find_pools(state, stored)
    for endpoint, row in iter_voted_endpoints(stored):
        if endpoint.key in forced and row.verdict == "down" and (row.host or endpoint.key) not in pools:
            yield Cause(stored.service.fqdn, endpoint.key, endpoint.site, stored.is_in_maintenance)
    for key, pool in pools.items():
        for cause in assess_name(state, pool).causes:
            if key in forced or cause.key in forced:
                yield cause._replace(is_planned=cause.is_planned or stored.is_in_maintenance)


@cache_on_argument
def _find_unprobed(stored: ServiceState) -> Collection[str]:
    """Return the rows whose verdicts are from before the end of a drain. After a deploy, they are out of date."""
    return {key for key, row in stored.endpoints if row.index < row.undrained_index}


def _is_behind(state: State, publisher: Publisher) -> bool:
    """Return whether a log entry had no time left to let the tree follow a change of its pools."""
    stale = state.stale_publishers
    return bool(stale) and any(stored.service.fqdn in stale for stored in iter_services(state, publisher))


def _classify_outage(publisher: Publisher, health: NameHealth) -> Outage:
    if health.impact == "fallback":
        return "fallback"
    if isinstance(publisher, AliasState):
        return "whole"
    if publisher.is_only_ipv4_down:
        return "ipv4"
    has_live_address = not health.dead.issuperset(published_addresses(publisher))
    return "partial" if health.dead and has_live_address and not publisher.is_down else "whole"


def select_faults(
    state: State, trees: Iterable[FailingTree], is_wanted: Callable[[Name], bool] = lambda _: True
) -> list[Fault]:
    """Return the faults that concern the wanted names. Only wanted users make a pool one that nobody visits."""
    faults: dict[FaultKey, Fault] = {}
    for whole_tree in trees:
        names = tuple(filter(is_wanted, whole_tree.names))
        stored = state.services.get(whole_tree.top)
        if names == (whole_tree.top,) and stored is not None and not is_public(state, stored, is_wanted):
            continue
        if not names:
            continue

        tree = whole_tree if names == whole_tree.names else whole_tree._replace(names=names)
        for name in names if tree.outage else ():
            faults[name, ""] = Fault(name, "", "", [tree], tree.is_expected)
        for server in tree.servers:
            key = server.service, server.key
            fault = faults.get(key)
            if fault is None:
                fault = faults[key] = Fault(server.service, server.key, server.site, [], server.is_planned)
            elif fault.is_expected and not server.is_planned:
                fault = faults[key] = fault._replace(is_expected=False)
            fault.trees.append(tree)
    return list(faults.values())
