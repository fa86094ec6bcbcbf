"""Set quotas, and keep zones within theirs.

``refuse_excess`` looks at what an entry has led to, so it covers every way to write. It refuses only growth: a zone
above its quota can always shrink. ``node.cluster.write_rates`` has the quotas of clients.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from immutables import Map
from msgspec.structs import replace

from node.state.draft import Draft, services_in
from node.state.endpoints import count_endpoints
from node.state.kinds import Edit, Kind, store
from node.state.model.command import limiting_command, steps_of
from node.state.model.command_types import SignZone
from node.state.model.quota_types import DEFAULTS, LIMIT_MAX, Quota
from node.state.quota_limits import zone_limits
from node.state.state import Refused, State
from node.util.shell import quote_word
from node.zone.lease import LeaseKey
from node.zone.name import Name, format_name
from node.zone.zone import Zone

QUOTAS_MAX = 20_000
NAME_CHARACTERS_MAX = 1_024
NAME_BYTES = 64
"""Bytes of quota that each name uses. One record with 100 labels creates 100 names."""
SIGNED_RRSET_BYTES = 300
"""Estimated bytes that signing adds for an RRset: its signature, and an NSEC or NSEC3 record with its own."""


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
        return (
            f"{format_name(self.zone)} would have {what}, but its quota is {self.allowed:,}; "
            "an administrator can raise it"
        )

    @property
    def hint(self) -> str:
        """The command that raises it."""
        return f"qdns quota set --zone {quote_word(format_name(self.zone))} --{self.limit.replace('_', '-')} NUMBER"


def quota_problem(quota: Quota) -> str | None:
    """Return why a quota is invalid, or None."""
    if not 0 < len(quota.name) <= NAME_CHARACTERS_MAX:
        return f"the name of a {quota.kind} must have 1 to {NAME_CHARACTERS_MAX} characters"
    for limit, value in quota.limits:
        if limit not in DEFAULTS[quota.kind]:
            return f"a {quota.kind} has no limit {limit[:40]}; use one of: {', '.join(DEFAULTS[quota.kind])}"
        least = 1 if limit == "writes_per_s" else 0
        if not least <= value <= LIMIT_MAX:
            return f"{limit} must be a number from {least} to {LIMIT_MAX}"
    return None


def _apply(draft: Draft, edit: Edit[Quota]) -> None:
    """Store a quota, or delete it if it has no limits.

    A quota outlives its zone. Otherwise a client could get rid of it by deleting the zone and creating it
    again.
    """
    if edit.after is not None and not edit.after.limits:
        edit = Edit(QUOTA, edit.key, edit.before, None)
    store(draft, edit)
    # A higher quota may admit addresses of host names that were left out.
    draft.stale_publishers.update(fqdn for fqdn, stored in draft.state.services.items() if stored.omitted)


QUOTA: Kind[Quota] = Kind(
    name="quota",
    noun="quota",
    spec=Quota,
    table="quotas",
    key=lambda quota: quota.key,
    count_max=QUOTAS_MAX,
    list_command="qdns quota list",
    path="/v1/quotas",
    describe=lambda quota: ", ".join(f"{limit} {value}" for limit, value in quota.limits),
    event_values=lambda quota: {f"limit.{limit}": str(value) for limit, value in quota.limits},
    problem=quota_problem,
    apply=_apply,
    read_scope="cluster:admin",
    write_scope="cluster:admin",
    in_batch=(),
)


# --- usage ----------------------------------------------------------------------------------------


Amount = tuple[Name, str, int]
"""A zone, one of its limits, and how much of it something uses."""


def zone_size(zone: Zone | None) -> dict[str, int]:
    """Return the ``records``, ``bytes`` and ``aliases`` of a zone version."""
    if zone is None:
        return {"records": 0, "bytes": 0, "aliases": 0}
    names = len(zone.nodes) - len(zone.nsec3_owners)
    return {
        "records": zone.record_count,
        "bytes": zone.byte_count + NAME_BYTES * names,
        "aliases": len(zone.aliases),
    }


def zone_usage(state: State, zone: Name) -> dict[str, int]:
    """Return how much of each limit a zone uses."""
    size = zone_size(state.zones.get(zone))
    usage = state.whole.usage
    return {limit: size.get(limit, 0) + usage.get((zone, limit), 0) for limit in DEFAULTS["zone"]}


def with_usage(state: State) -> State:
    """Return a State from a snapshot or backup with its ``usage``."""
    totals: Counter[tuple[Name, str]] = Counter()
    amounts = _iter_amounts(state, state.services, state.leases, state.class_rrsets, state.secondary_zones)
    for zone, limit, amount in amounts:
        totals[zone, limit] += amount
    # The unary plus drops totals of 0, which ``update_usage`` does not store either.
    return replace(state, usage=Map(+totals))


def update_usage(draft: Draft) -> None:
    """Add what the entry changed to ``usage``. A later call in the same entry replaces the result."""
    before = draft.base
    after = draft.state
    if before.restored != after.restored:
        draft.state = with_usage(after)
        return

    secondaries = set(draft.touched_keys("secondary_zones"))
    if after.secondary_zones:
        secondaries.update(zone for zone in draft.changed_zones if zone in after.secondary_zones)
    changed = draft.changed_services, draft.changed_leases, draft.touched_keys("class_rrsets"), secondaries
    if not any(changed):
        return

    # Only what the entry touched is counted: subtract what it used before, and add what it uses now.
    growth: Counter[tuple[Name, str]] = Counter()
    for sign, state in ((-1, before), (1, after)):
        for zone, limit, amount in _iter_amounts(state, *changed):
            growth[zone, limit] += sign * amount

    usage = before.usage
    for (zone, limit), amount in growth.items():
        if amount:
            total = usage.get((zone, limit), 0) + amount
            usage = usage.set((zone, limit), total) if total else usage.delete((zone, limit))
        if amount > 0:
            draft.grown_zones.add(zone)
        elif amount and limit == "endpoints":
            # A dry run of a client that is limited to zones has no usage in its State.
            was_full = before.usage.get((zone, limit), 0) >= zone_limits(after, zone)[limit]
            if was_full:
                _schedule_omitted(draft, zone)

    if usage is not after.usage:
        draft.update(usage=usage)


def _schedule_omitted(draft: Draft, zone: Name) -> None:
    """Let ``ApplySchedule`` evaluate the services that left out addresses while the zone's quota was full."""
    services = draft.state.services
    stale = draft.state.stale_publishers
    fqdns = [fqdn for fqdn in services_in(draft, zone) if services[fqdn].omitted and fqdn not in stale]
    if fqdns:
        draft.update(stale_publishers=stale.update(dict.fromkeys(fqdns, draft.index)))


def _iter_amounts(
    state: State,
    fqdns: Iterable[Name],
    leases: Iterable[LeaseKey],
    class_names: Iterable[Name],
    secondaries: Iterable[Name],
) -> Iterator[Amount]:
    """Yield what these services, leases, records of classes and secondary zones use, if they exist."""
    for service_state in filter(None, map(state.services.get, fqdns)):
        yield service_state.service.zone, "services", 1
        yield service_state.service.zone, "endpoints", count_endpoints(service_state)
    for key in leases:
        if key in state.leases:
            # Each RRset of a directory costs as much as one with its own lease: see ``node.cluster.lease_ttl``.
            yield key.zone, "leases", 1 + len(state.leases[key].rrsets)
    for name in class_names:
        for class_rrset in state.class_rrsets.get(name, ()):
            rdatas = class_rrset.rrset.rdatas
            yield class_rrset.zone, "class_records", len(rdatas)
            yield class_rrset.zone, "bytes", sum(map(len, rdatas))
    for secondary in filter(None, map(state.secondary_zones.get, secondaries)):
        if secondary.catalog is not None:  # else its primary could add thousands of full zones
            for limit, amount in zone_size(state.zones.get(secondary.spec.name)).items():
                yield secondary.catalog, limit, amount


# --- enforcing ------------------------------------------------------------------------------------


def refuse_excess(draft: Draft) -> Refused | None:
    """Refuse an entry that lets a zone grow beyond its quota."""
    if not limiting_command(draft.entry.command).has_quota:
        return None
    before = draft.base
    after = draft.state
    for zone in (*draft.changed_zones, *sorted(draft.grown_zones - draft.changed_zones.keys())):
        if zone not in draft.grown_zones and _surely_fits(after, zone):
            continue
        excess = find_excess(after, zone, zone_usage(before, zone), zone_usage(after, zone))
        if excess is not None:
            return draft.refused("forbidden", excess.detail, excess.hint)
    return None if after.signing is before.signing else _refuse_large_signing(draft)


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


def refuse_many_aliases(draft: Draft, zones: Iterable[Name]) -> Refused | None:
    """Refuse too many ALIAS records before their rows are made, which takes most of their time."""
    if not limiting_command(draft.entry.command).has_quota:
        return None
    for zone in zones:
        before, after = (zone_size(state.zones.get(zone)) for state in (draft.base, draft.state))
        excess = find_excess(draft.state, zone, before, {"aliases": after["aliases"]})
        if excess is not None:
            return draft.refused("forbidden", excess.detail, excess.hint)
    return None


def _surely_fits(state: State, name: Name) -> bool:
    """Return True if a quick estimate shows that the zone's records fit its quota.

    This runs for every write, and is faster than ``zone_usage``.
    """
    zone = state.zones.get(name)
    if zone is None:
        return True
    limits = zone_limits(state, name)
    return (
        (name, "bytes") not in state.usage
        and zone.record_count <= limits["records"]
        and len(zone.aliases) <= limits["aliases"]
        and zone.byte_count + NAME_BYTES * len(zone.nodes) <= limits["bytes"]
    )


def _refuse_large_signing(draft: Draft) -> Refused | None:
    """Apply ``refuse_signatures`` to the zones that the entry signs, as they were before it."""
    before = draft.base
    after = draft.state
    command = draft.entry.command
    steps = steps_of(command)
    for name in sorted({step.zone for step in steps if isinstance(step, SignZone)}):
        state = before if name in before.zones else after
        zone = state.zones.get(name)
        if (
            zone is not None
            and name not in before.signing
            and (refusal := refuse_signatures(draft, state, zone))
        ):
            return refusal
    return None


def refuse_signatures(draft: Draft, state: State, zone: Zone) -> Refused | None:
    """Refuse to sign a zone of ``state`` whose quota is too small for the signatures that later entries will add."""
    if zone.is_signed:
        return None
    usage = zone_usage(state, zone.name)
    signed = {"bytes": usage["bytes"] + SIGNED_RRSET_BYTES * zone.rrset_count}
    excess = find_excess(draft.state, zone.name, usage, signed)
    return None if excess is None else draft.refused("forbidden", excess.detail, excess.hint)
