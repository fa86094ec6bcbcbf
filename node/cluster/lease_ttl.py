"""The zones as DNS answers them: leased records with a limited TTL.

The log has the duration of a lease and the index of its grant, but no point in time. Every node measures from the
moment it applied the grant. A new leader does not know the time its predecessor measured, so all nodes start again:
a change of leader extends leases and never shortens them.

Near the end of a lease its records are answered with a shorter TTL, halved in steps so that changes are rare. After the
end their TTL is 1 until the leader removes them; a node without contact to a leader stops answering them. Transfers and
updates use the replicated zones, which are unchanged. Records that repeat leased addresses get the same limit.

The name of a service exists also while nothing is published there: the answer is NODATA. While a service or ALIAS lacks
addresses, that answer has at most its TTL, or an outage of seconds would last as long as the zone's negative TTL.
"""

import asyncio
import math
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple

import msgspec
import structlog

from node.cluster.cluster import Cluster
from node.cluster.lease_followers import FollowerLimits, find_follower_limits
from node.state.model.command import ExpireLeases, LeasePeriod
from node.state.publishers import find_publisher, has_publisher_in, lacks_addresses, record_values
from node.state.state import Changed, State
from node.state.zone_queries import keeps_referral
from node.util.tasks import is_pending
from node.util.timers import next_period
from node.zone.dnssec.signer import Signer
from node.zone.lease import SUBTREE, LeaseKey, without_record
from node.zone.name import ROOT, Name, iter_ancestors
from node.zone.rrset import AAAA, CNAME, GENERATED_TYPES, NEGATIVE_TTL_LIMIT, NS, SOA, A, RRset, with_ttl_limit
from node.zone.zone import Replacement, Zone, with_served_rrsets
from raft.proposal import Outcome

logger = structlog.get_logger()

PERIOD_S = 0.25
SLACK_S = 0.5
"""Seconds taken off the rest of a lease: a node starts to measure it slightly later than the leader."""
GRANTS_MAX = 500
"""Maximum number of expired leases in one log entry."""

Zones = Mapping[Name, Zone]
Listener = Callable[[Zones, Changed | None], None]


@dataclass(slots=True)
class _Lease:
    """A lease that can expire, as this node measures it."""

    names: set[Name]
    """Its name, and for a directory the names with records below."""
    index: int = -1
    duration_s: int = 0
    end_s: float = 0.0
    is_old: bool = False
    """This node did not see the grant, so the remaining time is unknown."""
    ttl: int = 0
    """The highest TTL of its records."""
    limit: int | None = None
    """The highest TTL allowed; 0 if the records are not answered."""


class _Lack(NamedTuple):
    """A service or ALIAS that lacks addresses."""

    zone: Name
    ttl: int
    is_empty: bool
    """It publishes nothing at all."""


class LeaseAwareZones:
    """The zones to answer from. On the leader it also ends expired leases."""

    def __init__(self, cluster: Cluster, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._cluster = cluster
        self._monotonic_s = monotonic_s
        self._listeners: list[Listener] = []
        self._watchers: list[Callable[[float], None]] = []
        self._leases: dict[LeaseKey, _Lease] = {}
        self._keys_at: dict[tuple[Name, Name], set[LeaseKey]] = {}
        """The leases on each name, without those on directories above it."""
        self._limited: dict[Name, set[LeaseKey]] = {}
        """Leases with a limit, by zone."""
        self._followers: FollowerLimits = {}
        self._followed_index = -1
        """The index of the State in which ``_followers`` were found."""
        self._lacks: dict[Name, _Lack] = {}
        self._cache: dict[Name, tuple[Zone, Signer | None, Zone]] = {}
        """The replicated zones and their signers, with the adjusted zones that are served in their place."""
        self._shown: tuple[State, Zones] | None = None
        self._unserved: dict[Name, Zone] = {}
        self._unserved_tables: tuple[object, object] = (None, None)
        """The tables of the State from which ``_unserved`` was made."""
        self._referred: set[Name] = set()
        """The unserved zones that are left out, so that their parents answer with the delegation."""
        self._leader: tuple[int, str] | None = None
        self._has_caught_up = False
        self._has_leader = False
        self._ending: asyncio.Task[Outcome] | None = None

    @property
    def zones(self) -> Zones:
        """The zones to answer from, for the newest State."""
        state = self._cluster.state
        shown = self._shown
        if (
            shown is None
            or shown[0].zones is not state.zones
            or shown[0].signing is not state.signing
            or shown[0].secondary_zones is not state.secondary_zones
        ):
            affected = {*self._limited, *self._followers, *(lack.zone for lack in self._lacks.values())}
            changed = {name: self._served(state, state.zones[name]) for name in affected if name in state.zones}
            changed |= self._empty_zones(state)
            zones = state.zones.update(changed) if changed else state.zones
            for name in self._referred:
                zones = zones.delete(name) if name in zones else zones
            shown = self._shown = (state, zones)
        return shown[1]

    def subscribe(self, listener: Listener) -> None:
        """Call the listener with the zones and the changed names whenever answers change."""
        self._listeners.append(listener)

    def watch(self, watcher: Callable[[float], None]) -> None:
        """Call the watcher at every step with the seconds for which answers with leased records stay correct."""
        self._watchers.append(watcher)

    def is_leased(self, name: Name) -> bool:
        """Return whether a name has a record with a lease that can expire. For any thread."""
        if not self._leases:
            return False
        above = tuple(iter_ancestors(name))
        return any(
            (zone, name) in self._keys_at
            or any(LeaseKey(zone, directory) in self._leases for directory in above)
            for zone in above
        )

    def names_of(self, key: LeaseKey) -> tuple[Name, ...]:
        """Return the names of a lease that can expire. For any thread."""
        lease = self._leases.get(key)
        return () if lease is None else tuple(lease.names)

    def keys(self) -> tuple[LeaseKey, ...]:
        """Return the leases that can expire. For any thread."""
        return tuple(self._leases)

    def left_s(self, key: LeaseKey) -> float | None:
        """Return the remaining seconds of a lease, at least 0; None if there is no lease that can expire."""
        lease = self._leases.get(key)
        return None if lease is None else max(0.0, lease.end_s - self._monotonic_s())

    def state_changed(self, state: State, changed: Changed | None) -> None:
        """Called in the event loop for each change of the State."""
        places = self._read_all(state) if changed is None else self._read_changes(state, changed)
        if (switched := self._follow_referrals(state, changed)) and changed is not None:
            changed = msgspec.structs.replace(changed, zones=tuple(dict.fromkeys((*changed.zones, *switched))))
        self._notify(changed, places)

    def step(self) -> None:
        """Follow changes of leader, shorten TTLs, and end expired leases if this node is the leader."""
        status = self._cluster.status()
        now_s = self._monotonic_s()
        self._has_leader = status.has_quorum
        if status.leader is not None and status.has_quorum and self._leader != (status.term, status.leader):
            self._leader = (status.term, status.leader)
            for lease in self._leases.values():  # all nodes start to measure again
                lease.end_s = now_s + lease.duration_s
                lease.is_old = False
        if not self._has_caught_up:
            self._mark_old()
            self._has_caught_up = status.ready
        places = self._limit(self._leases)
        # Not at each change of the State: that would slow down writes, and SLACK_S covers the delay.
        if places or self._followed_index != self._cluster.state.index:
            places += self._limit_followers(self._cluster.state)
        if places:
            self._notify(Changed(), places)
        if status.role == "leader" and status.has_quorum:
            self._end_due(status.node)
        # An answer is correct while its TTL ends before the lease does. With 100 s left and a TTL of 30, that
        # is for 70 s less the slack. Workers need this time, in case the main process stops.
        ends_s = (
            lease.end_s - SLACK_S - (lease.ttl if lease.limit is None else lease.limit)
            for lease in self._leases.values()
        )
        unchanged_s = max(0.0, min(ends_s, default=math.inf) - now_s)
        for watcher in self._watchers:
            watcher(unchanged_s)

    async def run(self) -> None:
        while True:
            try:
                self.step()
            except Exception:
                logger.exception("lease.failed")
            await next_period(PERIOD_S)

    def _end_due(self, node: str) -> None:
        """Propose the end of expired leases, the oldest first."""
        if is_pending(self._ending):
            return
        now_s = self._monotonic_s()
        due = sorted((lease.end_s, key) for key, lease in self._leases.items() if lease.end_s <= now_s)
        if due:
            # The index names the grant that expired, so that a renewal which is committed first keeps the
            # lease.
            grants = tuple(LeasePeriod(key, self._leases[key].index) for _, key in due[:GRANTS_MAX])
            proposal = self._cluster.propose(ExpireLeases(grants), actor=node, reason="not renewed")
            self._ending = asyncio.ensure_future(proposal)

    def _mark_old(self) -> None:
        is_old = self._cluster.status().role != "leader"
        for lease in self._leases.values():
            lease.is_old = is_old

    # --- following the State ----------------------------------------------------------------------

    def _read_all(self, state: State) -> list[tuple[Name, Name]]:
        """Read all leases and services; return (zone, name) of changed answers."""
        for key in (*self._leases, *state.leases):
            self._read_lease(state, key)
        self._mark_old()
        self._update_ttls(state, self._leases)
        return [
            *self._limit(self._leases),
            *self._read_publishers(state, (*self._lacks, *state.services, *state.aliases)),
        ]

    def _read_changes(self, state: State, changed: Changed) -> list[tuple[Name, Name]]:
        affected = dict.fromkeys(changed.leases)
        places = []
        for key in changed.leases:
            places += self._read_lease(state, key)
        if self._leases:
            for zone_name, name in changed.names:
                affected |= dict.fromkeys(self._directories_above(zone_name, name))
                affected |= dict.fromkeys(self._keys_at.get((zone_name, name), ()))
            unnamed = set(changed.zones) - {zone_name for zone_name, _ in changed.names}
            if unnamed:  # a whole zone came or went
                affected |= dict.fromkeys(key for key in self._leases if key.zone in unnamed)
        present = [key for key in affected if key in self._leases]
        self._update_ttls(state, present)
        return [*places, *self._limit(present), *self._read_publishers(state, changed.publishers)]

    def _read_lease(self, state: State, key: LeaseKey) -> list[tuple[Name, Name]]:
        """Start, renew or forget a lease; return (zone, name) where a limit ended."""
        granted = state.leases.get(key)
        lease = self._leases.get(key)
        place = (key.zone, key.name)
        if granted is None or granted.ttl_s <= 0:
            if lease is None:
                return []
            del self._leases[key]
            self._keys_at[place].discard(key)
            if not self._keys_at[place]:
                del self._keys_at[place]
            return self._set_limit(key, lease, None)
        if lease is None:
            lease = self._leases[key] = _Lease({key.name})
            self._keys_at.setdefault(place, set()).add(key)
        if key.type == SUBTREE:
            lease.names = {key.name, *(name for name, _ in granted.rrsets)}
        if lease.index != granted.index:
            lease.index, lease.duration_s, lease.is_old = granted.index, granted.ttl_s, False
            lease.end_s = self._monotonic_s() + granted.ttl_s
        return []

    def _directories_above(self, zone: Name, name: Name) -> list[LeaseKey]:
        """Return the leased directories at and above a name."""
        candidates = (LeaseKey(zone, above) for above in iter_ancestors(name))
        return [key for key in candidates if key in self._leases]

    def _read_publishers(self, state: State, fqdns: Iterable[Name]) -> list[tuple[Name, Name]]:
        """Update which services and ALIAS records lack addresses; return (zone, name) where that changed."""
        places = []
        for fqdn in fqdns:
            publisher = find_publisher(state, fqdn)
            before = self._lacks.pop(fqdn, None)
            if publisher is not None and lacks_addresses(publisher):
                self._lacks[fqdn] = _Lack(publisher.zone, publisher.ttl, not record_values(publisher))
            after = self._lacks.get(fqdn)
            if before != after:
                places += [(lack.zone, fqdn) for lack in (before, after) if lack is not None]
        for zone, _ in places:
            self._forget_served(zone)
        return places

    def _update_ttls(self, state: State, keys: Iterable[LeaseKey]) -> None:
        for key in keys:
            self._leases[key].ttl = max((rrset.ttl for rrset in self._iter_rrsets(state, key)), default=0)

    def _iter_rrsets(self, state: State, key: LeaseKey) -> Iterable[RRset]:
        """Return the RRsets of a lease, without those that a service, an ALIAS or the signer manages."""
        zone = state.zones.get(key.zone)
        if zone is None:
            return ()
        if key.type != SUBTREE:
            rrset = zone.get(key.name, key.type)
            return () if rrset is None else (rrset,)
        rrsets: list[RRset] = []
        for name in self._leases[key].names:
            node = zone.node(name)
            if node is not None:
                managed = (A, AAAA, CNAME) if has_publisher_in(state, key.zone, name) else ()
                rrsets += [
                    rrset
                    for rrset in node.plain
                    if rrset.type not in managed and rrset.type not in GENERATED_TYPES
                ]
        return rrsets

    # --- TTL limits ------------------------------------------------------------------------------

    def _limit(self, keys: Iterable[LeaseKey]) -> list[tuple[Name, Name]]:
        """Update the TTL limits of these leases; return (zone, name) of changed answers."""
        now_s = self._monotonic_s()
        places = []
        for key in keys:
            lease = self._leases[key]
            places += self._set_limit(key, lease, self._ttl_limit(lease, lease.end_s - now_s))
        return places

    def _set_limit(self, key: LeaseKey, lease: _Lease, limit: int | None) -> list[tuple[Name, Name]]:
        if limit == lease.limit:
            return []
        lease.limit = limit
        keys = self._limited.setdefault(key.zone, set())
        if limit is None:
            keys.discard(key)
        else:
            keys.add(key)
        if not keys:
            del self._limited[key.zone]
        self._forget_served(key.zone)
        return [(key.zone, name) for name in lease.names]

    def _limit_followers(self, state: State) -> list[tuple[Name, Name]]:
        """Pass the TTL limits on to the records that follow leased names; return (zone, name) of changed answers."""
        limits: dict[tuple[Name, Name], int] = {}
        for apex, keys in self._limited.items():
            zone = state.zones.get(apex)
            if zone is None or not (zone.hint_followers or (apex, "below") in state.watchers):
                continue
            for key in keys:
                lease = self._leases[key]
                limit = lease.limit or 1  # only the log takes an address from a follower
                for name in lease.names if key.type in (A, AAAA, CNAME, SUBTREE) else ():
                    limits[apex, name] = min(limit, limits.get((apex, name), limit))
        before = self._followers
        self._followers = find_follower_limits(state, limits)
        self._followed_index = state.index
        places = []
        for apex in before.keys() | self._followers.keys():
            if changes := before.get(apex, {}).items() ^ self._followers.get(apex, {}).items():
                self._forget_served(apex)
                places += [(apex, name) for name in {name for (name, _), _ in changes}]
        return places

    def _ttl_limit(self, lease: _Lease, left_s: float) -> int | None:
        """Return the highest TTL allowed for the remaining time; None if no limit is needed."""
        # Without a leader nobody removes the records, so stop answering with them. With one, they stay until
        # the log says so: a renewal may be on its way.
        if left_s <= 0 and not self._has_leader:
            return 0
        if left_s <= 0 or lease.is_old:
            return 1
        sure_s = left_s - SLACK_S
        if sure_s >= lease.ttl:
            return None
        # Each new limit rebuilds the answers, so a limit is half of the remaining time and stays until that is used
        # up. With 60 s left the TTL is 30; with less than 30 s left it is halved again. A renewal may raise it.
        if lease.limit and lease.limit <= sure_s < 4 * lease.limit:
            return lease.limit
        return max(1, int(sure_s / 2))

    # --- zones to answer from --------------------------------------------------------------------

    def _follow_referrals(self, state: State, changed: Changed | None) -> list[Name]:
        """Update ``_referred``, and return the zones that have joined or left it."""
        endings = (ROOT,) if changed is None else changed.zones
        switched = [
            name
            for name in self._empty_zones(state).keys() | self._referred
            if name.endswith(endings) and keeps_referral(state, name) != (name in self._referred)
        ]
        if switched:
            self._referred.symmetric_difference_update(switched)
            self._shown = None
        return switched

    def _empty_zones(self, state: State) -> dict[Name, Zone]:
        """Return an empty zone for each one that is not served: UDP workers leave its queries to ``respond``."""
        catalogs, secondary_zones = self._unserved_tables
        if catalogs is not state.catalogs or secondary_zones is not state.secondary_zones:
            self._unserved_tables = (state.catalogs, state.secondary_zones)
            hidden = [
                name
                for name, secondary in state.secondary_zones.items()
                if secondary.status != "loaded" or secondary.spec.is_catalog
            ]
            self._unserved = {
                name: self._unserved.get(name) or Zone(name, 0) for name in (*state.catalogs, *hidden)
            }
        return self._unserved

    def _forget_served(self, zone: Name) -> None:
        self._cache.pop(zone, None)
        self._shown = None

    def _served(self, state: State, base: Zone) -> Zone:
        # A signer with a new signing time makes signatures that end later.
        cached = self._cache.get(base.name)
        signer = self._cluster.signer(base.name) if base.name in state.signing else None
        if cached is None or cached[0] is not base or cached[1] is not signer:
            lacks = {fqdn: lack for fqdn, lack in self._lacks.items() if lack.zone == base.name}
            empty = [fqdn for fqdn, lack in lacks.items() if lack.is_empty]
            replacements = self._replacements(state, base)
            if signer is None:
                served = with_served_rrsets(base, replacements, empty)
            else:
                # A signature stays valid with a lower TTL (RFC 4035 section 5.3.3). Making 5,000 new ones would
                # take a second, after each change of the zone.
                shortened = [change for change in replacements if _has_same_records(base, change)]
                others = [change for change in replacements if not _has_same_records(base, change)]
                served = signer.with_served_rrsets(with_served_rrsets(base, shortened), others, empty)
            served = with_served_rrsets(served, _iter_negative_limits(served, signer, lacks))
            cached = self._cache[base.name] = (base, signer, served)
        return cached[2]

    def _replacements(self, state: State, zone: Zone) -> list[Replacement]:
        shown: dict[tuple[Name, int], RRset | None] = {}
        for place, limit in self._followers.get(zone.name, {}).items():
            if follower := zone.get(*place):
                shown[place] = with_ttl_limit(follower, limit)
        for key in self._limited.get(zone.name, ()):
            for rrset in self._iter_rrsets(state, key):
                place = (rrset.name, rrset.type)
                if rrset.name != zone.name or rrset.type not in (SOA, NS):
                    shown[place] = _limit_rrset(
                        shown.get(place, rrset), key.rdata, self._leases[key].limit or 0
                    )
        return [Replacement(name, type_, rrset) for (name, type_), rrset in shown.items()]

    def _notify(self, changed: Changed | None, places: list[tuple[Name, Name]]) -> None:
        if changed is not None and places:
            changed = msgspec.structs.replace(
                changed,
                names=tuple(dict.fromkeys((*changed.names, *places))),
                zones=tuple(dict.fromkeys((*changed.zones, *(zone for zone, _ in places)))),
            )
        for listener in self._listeners:
            listener(self.zones, changed)


def _iter_negative_limits(
    zone: Zone, signer: Signer | None, lacks: Mapping[Name, _Lack]
) -> Iterator[Replacement]:
    """Yield the RRsets that limit the TTL of negative responses for these names."""
    for fqdn, lack in lacks.items():
        limit = RRset(fqdn, NEGATIVE_TTL_LIMIT, lack.ttl, (), disabled=True)
        yield Replacement(fqdn, limit.type, limit)
        # A validating resolver would deny the addresses from its copy of the NSEC or NSEC3 record (RFC 8198).
        if denial := signer and signer.find_denial(zone, fqdn):
            yield Replacement(denial.name, denial.type, with_ttl_limit(denial, lack.ttl))


def _has_same_records(zone: Zone, change: Replacement) -> bool:
    present = zone.get(change.name, change.type)
    return present is not None and change.rrset is not None and present.rdatas == change.rrset.rdatas


def _limit_rrset(rrset: RRset | None, rdata: bytes, limit: int) -> RRset | None:
    """Return an RRset with a limited TTL; with limit 0, without the leased record."""
    if rrset is None:
        return None
    if limit:
        return with_ttl_limit(rrset, limit)
    remaining = without_record(rrset, rdata)
    return None if remaining is None or remaining.disabled else remaining
