"""Set quotas, and keep zones within theirs.

``refuse_excess`` looks at what an entry has led to, so it covers every way to write. It refuses only growth: a zone
above its quota can always shrink. ``node.state.write_rates`` has the quotas of clients.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from node.state.class_types import ChangeClassRRset
from node.state.classes import iter_class_rrsets
from node.state.command import BatchCommand
from node.state.command_types import SignZone
from node.state.draft import Draft
from node.state.kinds import Edit, Kind, store
from node.state.quota_types import ALL, DEFAULTS, LIMIT_MAX, Quota, QuotaKind
from node.state.state import Refused, State, is_catalog
from node.zone.budget import charge, scan
from node.zone.name import Name, plain
from node.zone.zone import Zone

QUOTAS_MAX = 20_000
NAME_CHARACTERS_MAX = 1_024
NAME_BYTES = 64
"""Counted for each name. One record with 100 labels makes 100 names."""
SIGNED_RRSET_BYTES = 300
"""About what signing adds for an RRset: its signature, and an NSEC or NSEC3 record with its own."""


class Excess(NamedTuple):
    """An amount beyond a limit of a zone's quota."""

    zone: Name
    limit: str
    amount: int
    allowed: int

    @property
    def detail(self) -> str:
        """The limit, the amount, and who can raise it."""
        what = f"{self.amount:,} {self.limit.replace('_', ' ')}"
        return f"{plain(self.zone)} would have {what}, but its quota is {self.allowed:,}; an administrator can raise it"

    @property
    def hint(self) -> str:
        """The command that raises it."""
        return f"qdns quota set --zone {plain(self.zone)} --{self.limit.replace('_', '-')} NUMBER"


def quota_problem(quota: Quota) -> str | None:
    """Return why a quota is invalid, or None."""
    if not 0 < len(quota.name) <= NAME_CHARACTERS_MAX:
        return f"the name of a {quota.kind} has 1 to {NAME_CHARACTERS_MAX} characters"
    for limit, value in quota.limits:
        if limit not in DEFAULTS[quota.kind]:
            return f"the quota of a {quota.kind} has {', '.join(DEFAULTS[quota.kind])}, not {limit[:40]}"
        least = 1 if limit == "writes_per_s" else 0
        if not least <= value <= LIMIT_MAX:
            return f"{limit} is a number from {least} to {LIMIT_MAX}"
    return None


def _apply(draft: Draft, edit: Edit[Quota]) -> None:
    """Delete a quota that has no limits. It stays when its zone is deleted: else the zone's client could get rid of it."""
    if edit.after is not None and not edit.after.limits:
        edit = replace(edit, after=None)
    store(draft, edit)


QUOTA = Kind(
    name="quota",
    noun="quota",
    spec=Quota,
    table="quotas",
    key=lambda quota: quota.key,
    count_max=QUOTAS_MAX,
    list_command="qdns quota list",
    describe=lambda quota: ", ".join(f"{limit} {value}" for limit, value in quota.limits),
    problem=quota_problem,
    apply=_apply,
    read_scope="cluster:admin",
    write_scope="cluster:admin",
    in_batch=(),
    deletion_text="the defaults apply",
)


def limits_of(state: State, kind: QuotaKind, name: str) -> dict[str, int]:
    """Return all limits of a zone or client: its own, else those for all, else the defaults."""
    limits = dict(DEFAULTS[kind])
    for key in ((kind, ALL), (kind, name)):
        quota = state.whole.quotas.get(key)
        if quota is not None:
            limits.update(quota.spec.limits)
    return limits


def zone_limits(state: State, zone: Name) -> Mapping[str, int]:
    """Return all limits of a zone."""
    return limits_of(state, "zone", plain(zone)) if state.whole.quotas else DEFAULTS["zone"]


# --- usage ----------------------------------------------------------------------------------------


Usage = dict[Name, dict[str, int]]
"""Amounts by zone and limit."""


def zone_size(zone: Zone | None) -> dict[str, int]:
    """Return the ``records`` and ``bytes`` of a zone version."""
    if zone is None:
        return {"records": 0, "bytes": 0}
    names = len(zone.nodes) - len(zone.nsec3_owners)
    return {"records": zone.record_count, "bytes": zone.byte_count + NAME_BYTES * names}


def zone_usage(state: State, zone: Name) -> dict[str, int]:
    """Return how much of each limit a zone uses. This looks at all services and leases."""
    size = _catalog_size(state, zone) if is_catalog(state, zone) else zone_size(state.zones.get(zone))
    for count in (_count_services, _count_leases, _count_class_records):
        size |= count(state, [zone])[zone]
    return size


def _catalog_size(state: State, catalog: Name) -> dict[str, int]:
    """Return the size of a followed catalog with its members: its primary could add thousands of full zones."""
    total = zone_size(state.zones.get(catalog))
    for name, secondary in scan(state.secondary_zones).items():
        if secondary.catalog == catalog:
            charge(2)
            size = zone_size(state.zones[name])
            total["records"] += size["records"]
            total["bytes"] += size["bytes"]
    return total


def _count_services(state: State, zones: Collection[Name]) -> Usage:
    usage = {zone: {"services": 0, "endpoints": 0} for zone in zones}
    for service_state in scan(state.services).values():
        amounts = usage.get(service_state.service.zone)
        if amounts is not None:
            amounts["services"] += 1
            amounts["endpoints"] += len(service_state.endpoints)
    return usage


def _count_leases(state: State, zones: Collection[Name]) -> Usage:
    counts = Counter(key.zone for key in scan(state.leases))
    return {zone: {"leases": counts[zone]} for zone in zones}


def _count_class_records(state: State, zones: Collection[Name]) -> Usage:
    counts: Counter[Name] = Counter()
    for class_rrset in iter_class_rrsets(state):
        counts[class_rrset.zone] += len(class_rrset.rrset.rdatas)
    return {zone: {"class_records": counts[zone]} for zone in zones}


# --- enforcing ------------------------------------------------------------------------------------


def refuse_excess(draft: Draft) -> Refused | None:
    """Refuse an entry that lets a zone grow beyond its quota."""
    if not draft.entry.command.has_quota:
        return None
    for zone, before, after in _iter_growth(draft):
        excess = find_excess(draft.state, zone, before, after)
        if excess is not None:
            return draft.refused("forbidden", excess.detail, excess.hint)
    return None


def find_excess(state: State, zone: Name, before: Mapping[str, int], after: Mapping[str, int]) -> Excess | None:
    """Return the first amount that has grown and is beyond the zone's quota, or None."""
    limits = zone_limits(state, zone)
    for limit, amount in after.items():
        if amount > limits[limit] and amount > before[limit]:
            return Excess(zone, limit, amount, limits[limit])
    return None


def refuse_large_copy(draft: Draft, copy: Zone) -> Refused | None:
    """Refuse a part of an import after which the commit could not succeed.

    Later parts may still delete all that the zone has now, so only the rest counts.
    """
    present = zone_size(draft.state.zones.get(copy.name))
    added = {limit: amount - present[limit] for limit, amount in zone_size(copy).items()}
    excess = find_excess(draft.state, copy.name, present, added)
    return None if excess is None else draft.refused("forbidden", excess.detail, excess.hint)


Growth = tuple[Name, Mapping[str, int], Mapping[str, int]]
"""A zone with some of its amounts before and after an entry."""


def _iter_growth(draft: Draft) -> Iterator[Growth]:
    """Yield what may have grown. Amounts that have to be counted are left out unless the entry added to them."""
    before, after = draft.base, draft.state
    for zone in draft.changed_zones:
        version, secondary = after.zones.get(zone), after.secondary_zones.get(zone)
        if version is None or (secondary is None and _surely_fits(version, zone_limits(after, zone))):
            continue
        old, new = zone_size(before.zones.get(zone)), zone_size(version)
        yield zone, old, new
        if secondary is not None and secondary.catalog is not None and new != old:
            total = _catalog_size(after, secondary.catalog)
            yield secondary.catalog, {limit: total[limit] - new[limit] + old[limit] for limit in total}, total
    if after.services is not before.services:
        yield from _iter_counted(draft, _count_services, _zones_with_more_endpoints(draft))
    if after.leases is not before.leases:
        leasing = {key.zone for key in draft.changed_leases if key not in before.leases}
        zones = [zone for zone in leasing if len(after.leases) > zone_limits(after, zone)["leases"]]
        yield from _iter_counted(draft, _count_leases, zones)
    if after.class_rrsets is not before.class_rrsets or after.signing is not before.signing:
        yield from _iter_growth_by_steps(draft)


def _surely_fits(zone: Zone, limits: Mapping[str, int]) -> bool:
    """Return True for most zones, faster than ``zone_size`` would: this runs for every write."""
    return (
        zone.record_count <= limits["records"]
        and zone.byte_count + NAME_BYTES * len(zone.nodes) <= limits["bytes"]
    )


def _iter_counted(
    draft: Draft, count: Callable[[State, Collection[Name]], Usage], zones: Collection[Name]
) -> Iterator[Growth]:
    """Yield the zones that are beyond a limit, with one pass over the State for all of them."""
    after = count(draft.state, zones) if zones else {}
    beyond = [zone for zone in sorted(zones) if find_excess(draft.state, zone, Counter(), after[zone])]
    before = count(draft.base, beyond) if beyond else {}
    for zone in beyond:
        yield zone, before[zone], after[zone]


def _zones_with_more_endpoints(draft: Draft) -> set[Name]:
    zones = set()
    for fqdn in draft.changed_services:
        old, new = draft.base.services.get(fqdn), draft.state.services.get(fqdn)
        if new is None:
            continue
        if old is None or old.service.zone != new.service.zone or len(new.endpoints) > len(old.endpoints):
            zones.add(new.service.zone)
    return zones


def _iter_growth_by_steps(draft: Draft) -> Iterator[Growth]:
    """Yield the growth by records of classes, and by the signatures that later entries will add."""
    before, after, command = draft.base, draft.state, draft.entry.command
    steps = command.steps if isinstance(command, BatchCommand) else (command,)
    zones = {step.key[0] for step in steps if isinstance(step, ChangeClassRRset)}
    yield from _iter_counted(draft, _count_class_records, zones)
    for name in sorted({step.zone for step in steps if isinstance(step, SignZone)}):
        zone = before.zones.get(name) or after.zones.get(name)
        if zone is not None and name not in before.signing and not zone.is_signed:
            size = zone_size(zone)
            yield name, size, {"bytes": size["bytes"] + SIGNED_RRSET_BYTES * zone.rrset_count}
