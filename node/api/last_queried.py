"""Tells when names were last queried. If in doubt it says "unknown", because people delete records based on it.

A response sets only the bit of the name that was asked for. But it can also carry the target of a CNAME, the addresses
of a mail server, or glue, and then resolvers need not ask for those. So a name counts as queried whenever a name that
leads to it was.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import chain, islice

from node.api.context import ApiContext
from node.api.last_query_cache import References
from node.api.traffic import Traffic, ask_nodes
from node.dns.tree_walk import NAME_STARTS, NameStatus, locate, targets_of
from node.responses.stats import LastQueried
from node.state.state import (
    State,
    iter_publishers,
)
from node.stats.database import NAME_DAYS
from node.stats.reader import TrafficQuestion
from node.stats.samples import DAY_S, name_bit, transfer_mark
from node.util.text import pluralize
from node.zone.name import Name, is_within, iter_ancestors, parent, plain
from node.zone.name_tree import NO_NODE
from node.zone.rrset import CNAME, DNAME, A, RRset
from node.zone.zone import Zone, deltas_since

SOURCES_MAX = 100
"""Names that are followed back from one name."""
BITS_MAX = 5_000
"""Maximum number of bits to ask for, because more do not fit into the URL of one request."""
REFRESH_S = 30.0
"""Pages ask the nodes again about a name after this time."""
_CACHED_ZONES_MAX = 8
_CACHED_NAMES_MAX = 5_000
_SEARCHES_MAX = 4


def _find_answering(zone: Zone, name: Name) -> list[Name]:
    """Return a name of the zone, and the wildcard, delegation or DNAME that answers for it."""
    return list(dict.fromkeys((name, locate(zone, name, A).owner)))


def _iter_targets(zone: Zone, rrset: RRset) -> Iterator[Name]:
    """Yield the names in the zone whose records a response with this RRset can have."""
    targets = [Name(rrset.rdatas[0].lower())] if rrset.type in (CNAME, DNAME) else targets_of(rrset)
    return (target for target in targets if is_within(target, zone.name))


def _find_references(zone: Zone, old: References | None) -> References:
    """Return the references of a zone. With those of an earlier version, only the changed names are read."""
    if old is not None and old.digest == zone.digest:
        return old
    log_index = zone.history[-1].index if zone.history else 0
    references, nodes = References(log_index, zone.digest), zone.nodes
    deltas = None if old is None else deltas_since(zone, old.log_index, old.digest)
    if old is not None and deltas is not None:
        changed = {rrset.name for delta in deltas for rrset in (*delta.removed, *delta.added)}
        nodes = {name: zone.nodes[name] for name in changed if name in zone.nodes}
        references.dnames = {name: target for name, target in old.dnames.items() if name not in changed}
        references.owners = dict(old.owners)
        removed = chain.from_iterable(delta.removed for delta in deltas)
        for target in {target for rrset in removed for target in _iter_targets(zone, rrset)}:
            if owners := references.owners.pop(target, set()) - changed:
                references.owners[target] = owners
    added = defaultdict[Name, set[Name]](set)
    for name, node in nodes.items():
        for rrset in node.plain:
            if rrset.type == DNAME:
                references.dnames[name] = Name(rrset.rdatas[0].lower())
            if rrset.type in (CNAME, DNAME) or rrset.type in NAME_STARTS:
                for target in _iter_targets(zone, rrset):
                    added[target].add(name)
    for target, owners in added.items():
        references.owners[target] = owners.union(references.owners.get(target, ()))
    references.covered = _find_covered(zone, references.owners)  # any change can add or hide a wildcard
    return references


def _find_covered(zone: Zone, targets: Iterable[Name]) -> dict[Name, list[Name]]:
    """Return the targets that a wildcard, delegation or DNAME answers for, by its name."""

    @lru_cache(maxsize=1024)
    def hides_children(name: Name) -> bool:
        return zone.get(name, DNAME) is not None or locate(zone, name, A).status != NameStatus.EXACT

    covered: dict[Name, list[Name]] = {}
    for target in targets:
        node = zone.nodes.get(target, NO_NODE)
        # Most targets answer for themselves, and this test is faster than ``locate``.
        if target == zone.name or (node.plain and node.is_visible and not hides_children(parent(target))):
            continue
        covered.setdefault(locate(zone, target, A).owner, []).append(target)
    return covered


def _find_sources(zone: Zone, references: References, name: Name) -> list[Name]:
    """Return the name, and those whose answers can have its records. The search ends after ``SOURCES_MAX``."""
    sources = _find_answering(zone, name)
    seen = set(sources)
    for source in sources:  # the list grows meanwhile
        targets = (source, *references.covered.get(source, ()))
        for owner in chain.from_iterable(references.owners.get(target, ()) for target in targets):
            if len(sources) > SOURCES_MAX:
                return sources
            if owner not in seen:
                seen.add(owner)
                sources.append(owner)
    return sources


def _find_unseen_uses(state: State, zone: Zone) -> set[str]:
    """Return the names in the zone that the cluster reads without a query, and those that classes lead to."""
    names: set[str] = set()
    for _, publisher in iter_publishers(state.whole):
        for host_name, host in publisher.hosts.items():
            names.add(host_name.removesuffix("."))
            for name in host.names:
                if is_within(name, zone.name):
                    names.update(map(plain, _find_answering(zone, name)))
    for class_rrsets in state.class_rrsets.values():
        for rrset in (row.rrset for row in class_rrsets if row.zone == zone.name):
            for target in _iter_targets(zone, rrset):
                names.update(map(plain, _find_answering(zone, target)))
    return names


def _is_in_child_zone(state: State, zone: Zone, name: Name) -> bool:
    return any(len(above) > len(zone.name) and above in state.whole.zones for above in iter_ancestors(name))


def _find_other_servers(context: ApiContext, zone: Name) -> str:
    """Return why other servers answer for the zone too; an empty text if none is known to."""
    state = context.state().whole
    if any(zone in row.spec.zones for row in state.targets.values()):
        return "the zone is pushed to other servers"
    if zone in state.secondary_zones:
        return "the zone's primary answers queries too"
    return "the zone has secondaries" if context.dns.monitor.has_secondaries(zone) else ""


async def _update_references(context: ApiContext, zone: Zone) -> References:
    cache = context.last_queries.references
    references = await asyncio.to_thread(_find_references, zone, cache.get(zone.name))
    cache.pop(zone.name, None)
    cache[zone.name] = references
    if len(cache) > _CACHED_ZONES_MAX:
        del cache[next(iter(cache))]
    return references


def _find_bits(
    state: State, zone: Zone, references: References, names: Iterable[Name]
) -> tuple[dict[Name, list[int]], dict[Name, str]]:
    """Return the bits that record queries for each name, and for some names the reason why queries may be missed."""
    unseen_uses, bits, doubts = _find_unseen_uses(state, zone), {}, {}
    redirected = {*references.dnames, *references.dnames.values()}
    for name in names:
        sources = _find_sources(zone, references, name)
        # The bits of a child zone's names tell of its traffic, and it may be another client's.
        own_sources = [source for source in sources if not _is_in_child_zone(state, zone, source)]
        bits[name] = [name_bit(source) for source in own_sources]
        if name not in own_sources:
            doubts[name] = "another zone answers for it"
        elif sources == [name] and name not in zone.nodes and name not in state.class_rrsets:
            doubts[name] = "it does not exist"
        elif len(sources) > SOURCES_MAX:
            doubts[name] = "too many records point at it"
        elif unseen_uses and any(plain(source) in unseen_uses for source in sources):
            doubts[name] = "an ALIAS, a service or a record for a class points at it"
        elif redirected and any(redirected.intersection(iter_ancestors(source)) for source in sources):
            doubts[name] = "a DNAME record affects it"
    return bits, doubts


def _choose_bits(transfer_bit: int, bits: dict[Name, list[int]]) -> frozenset[int]:
    """Return the bits to ask the nodes for. If they are too many, the first one of each name has priority."""
    first_bits = [name_bits[0] for name_bits in bits.values() if name_bits]
    wanted = dict.fromkeys(chain([transfer_bit], first_bits, *bits.values()))
    return frozenset(islice(wanted, BITS_MAX))


def _find_last_day(traffic: Traffic, bits: list[int], created_s: int) -> int | None:
    """Return the last day on which a node set one of the bits, since the zone was created."""
    days = [report.days[bit] for report in traffic.reports for bit in bits if bit in report.days]
    return max((day for day in days if day >= created_s // DAY_S), default=None)


def _find_zone_doubt(context: ApiContext, zone: Name, traffic: Traffic, transfer_day: int | None) -> str:
    """Return why queries for any name of the zone may be missing; an empty text if none are."""
    if reason := _find_other_servers(context, zone):
        return reason
    if transfer_day is not None and traffic.question.now_s // DAY_S - transfer_day <= NAME_DAYS:
        return "the zone was transferred, so it may have secondaries"
    if traffic.missing:
        return f"no statistics from {', '.join(node.node for node in traffic.missing)}"
    return ""


def _find_known_period(traffic: Traffic, created_s: int) -> tuple[int, str]:
    """Return the arguments ``known_s`` and ``limit`` of ``_describe``."""
    now_s = traffic.question.now_s
    youngest = max(traffic.reports, key=lambda report: report.complete_since_s)
    known_s = max(0, min(int(now_s - youngest.complete_since_s), NAME_DAYS * DAY_S))
    zone_age_s = max(0, now_s - created_s)
    if zone_age_s // DAY_S < known_s // DAY_S:
        return zone_age_s, "the zone has been in this cluster for"
    return min(known_s, zone_age_s), f"{youngest.name} has statistics for"


async def find_last_queried(context: ApiContext, zone: Zone, names: Iterable[Name]) -> dict[Name, LastQueried]:
    """Return when these names of a zone were last queried, on any node. Pass at most 1,000 names."""
    now_s, state = context.cluster.now_ms() // 1000, context.state()
    references = await _update_references(context, zone)
    bits, doubts = await asyncio.to_thread(_find_bits, state, zone, references, names)
    transfer_bit = name_bit(transfer_mark(zone.name))
    asked = _choose_bits(transfer_bit, bits)
    traffic = await ask_nodes(context, TrafficQuestion(now_s, bits=tuple(sorted(asked))))

    created_s = state.whole.zone_created_ms.get(zone.name, 0) // 1000
    transfer_day = _find_last_day(traffic, [transfer_bit], created_s)
    zone_doubt = _find_zone_doubt(context, zone.name, traffic, transfer_day)
    known_s, limit = _find_known_period(traffic, created_s)
    rows = {}
    for name, name_bits in bits.items():
        doubt = zone_doubt or doubts.get(name, "")
        if not asked.issuperset(name_bits):
            doubt = doubt or "too many records point at it"
        day = _find_last_day(traffic, name_bits, created_s)
        rows[name] = _describe(name, now_s, day, 0 if doubt else known_s, doubt, limit)
    return rows


async def refresh_last_queried(context: ApiContext, zone: Zone, names: Iterable[Name], wait_s: float) -> None:
    """Renew ``context.last_queries`` for these names, but wait at most ``wait_s``.

    So a silent node does not slow down a page. The search continues, and the page's next update shows its result.
    """
    cache, started_s = context.last_queries, time.monotonic()
    outdated = [name for name in set(names) if cache.get(zone.name, name, REFRESH_S) is None]
    if not outdated or len(cache.searches) >= _SEARCHES_MAX:
        return

    async def search() -> None:
        for name, row in (await find_last_queried(context, zone, outdated)).items():
            cache.rows.pop((zone.name, name), None)
            cache.rows[zone.name, name] = (started_s, row)
        for key in list(islice(cache.rows, max(0, len(cache.rows) - _CACHED_NAMES_MAX))):
            del cache.rows[key]

    task = asyncio.create_task(search())
    cache.searches.add(task)
    task.add_done_callback(cache.searches.discard)
    await asyncio.wait([task], timeout=wait_s)


def _describe(name: Name, now_s: int, day: int | None, known_s: int, doubt: str, limit: str) -> LastQueried:
    """Describe when a name was last queried.

    ``known_s`` is the period for which all queries are known. ``limit`` is the start of the text that explains
    why this period is not longer.
    """
    days_ago = None if day is None else max(0, now_s // DAY_S - day)
    if day is not None and days_ago is not None and days_ago <= NAME_DAYS:
        idle_s = max(0, now_s - (day + 1) * DAY_S)
        if idle_s <= known_s:
            text = {0: "today", 1: "yesterday"}.get(days_ago, f"{days_ago} days ago")
            return LastQueried(plain(name), days_ago, idle_s, text, "", f"{plain(name)} was queried {text}.")
    whole_days = known_s // DAY_S
    age = pluralize(whole_days, "day") if whole_days else "less than a day"
    reason = doubt or f"{limit} {age}"
    if whole_days:
        text, sentence = f"not in {age}", f"{plain(name)} was not queried in the last {age}."
    else:
        text, sentence = "unknown", f"It is unknown when {plain(name)} was last queried: {reason}."
    return LastQueried(plain(name), days_ago, known_s, text, reason, sentence)
