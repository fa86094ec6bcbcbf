"""Plan one change of many records in all zones."""

from collections.abc import Callable, Container, Sequence
from functools import cached_property

import msgspec

from node.health.selection import SERVICE_TYPES
from node.state.apply.subzones import is_kept
from node.state.changes.left_matches import HasOldAddress, LeftMatches
from node.state.changes.plan import Plan, PlanBuilder, record_name
from node.state.changes.record_selection import DataChange, RecordSelection
from node.state.state import State
from node.state.zone_queries import is_read_only, why_read_only
from node.zone.dnssec.signer import SIGNING_TYPES
from node.zone.name import Name, sort_key
from node.zone.rrset import DS, NS, SOA, RRset, with_rdatas
from node.zone.zone import Zone, sort_names

Pair = tuple[RRset | None, RRset | None]
"""An RRset as it is and as it should be; None if there is none."""


def any_version(pair: Pair) -> RRset:
    """Return one of the RRsets of a change, which both have the same name and type."""
    rrset = pair[0] or pair[1]
    assert rrset is not None
    return rrset


def key_of(pair: Pair) -> tuple[Name, int]:
    """Return the name and type that a change is for."""
    rrset = any_version(pair)
    return rrset.name, rrset.type


class RecordPlanBuilder(PlanBuilder):
    """Collects changes of records, and says why some stay."""

    @cached_property
    def managed(self) -> Container[Name]:
        """Names whose addresses a service or ALIAS decides."""
        return {*self.state.services, *self.state.aliases}

    def select_editable(self, zone: Zone, pairs: Sequence[Pair], own: Container[Name] = ()) -> list[Pair]:
        """Return the changes of a zone, except for records that are managed automatically or cannot be edited.

        ``own`` has the names whose NS and DS records are left to the cluster.
        """
        changed: list[Pair] = []
        is_foreign = is_read_only(self.state, zone)
        for before, after in pairs:
            rrset = before or after
            assert rrset is not None
            if rrset.type in SERVICE_TYPES and rrset.name in self.managed:
                continue
            if is_foreign:
                why = f"the zone is {why_read_only(self.state, zone.name)}"
            elif rrset.type in (NS, DS) and rrset.name in own:
                why = "the cluster writes it for another of its zones"
            elif self.is_leased(zone.name, rrset):
                why = "it is leased"
            else:
                changed.append((before, after))
                continue
            self.keep("record", record_name(rrset.name, rrset.type), why)
        return changed


def plan_change(
    state: State,
    selected: RecordSelection,
    data_in: Callable[[Name], DataChange],
    ttl: int | None,
    pause: Callable[[], None],
    why_skipped: Callable[[Name, RRset], str | None] = lambda _zone, _rrset: None,
    has_old_address: HasOldAddress | None = None,
) -> Plan:
    """Plan to change the data of the selected records and to set the TTL of their RRsets; None keeps it.

    ``data_in`` returns the change for a zone, as names in the data may be relative. ``why_skipped`` returns the
    reason for which an RRset of a zone is only listed. Raises ``TooManyDifferences``.
    """
    builder = RecordPlanBuilder(state, pause)
    is_named = selected.matcher()
    for apex in sort_names(state.zones if selected.zones is None else selected.zones):
        zone = state.zones[apex]
        data = data_in(apex)
        pairs: list[tuple[RRset, RRset]] = []
        for name, node in zone.nodes.items():
            pause()
            for rrset in node.plain:
                after = _changed(rrset, data, ttl) if _has_type(rrset, selected.type) else rrset
                if after != rrset and is_named(name, apex):
                    pairs.append((rrset, after))
        pairs.sort(key=lambda pair: (sort_key(pair[0].name), pair[0].type))
        own = {rrset.name for rrset, _ in pairs if is_kept(state, apex, rrset)}
        permitted = []
        for pair in builder.select_editable(zone, pairs, own):
            if why := why_skipped(apex, any_version(pair)):
                builder.keep("record", record_name(*key_of(pair)), why)
            else:
                permitted.append(pair)
        builder.change_records(apex, permitted)
    plan = builder.finish()
    # These come first, because a long preview is cut off. They are not in the digest, so that the user can edit
    # them and then still confirm the plan.
    left = LeftMatches(state, selected, data_in, has_old_address, pause).find()
    return msgspec.structs.replace(plan, differences=(*left, *plan.differences))


def _has_type(rrset: RRset, type_: int | None) -> bool:
    return type_ in (None, rrset.type) and rrset.type != SOA and rrset.type not in SIGNING_TYPES


def _changed(rrset: RRset, data: DataChange, ttl: int | None) -> RRset:
    """Return the RRset after the change; as it is if none of its records is selected."""
    results = [data.apply(rrset.type, rdata) for rdata in rrset.rdatas]
    if results.count(None) == len(results):
        return rrset
    rdatas = tuple(result or rdata for result, rdata in zip(results, rrset.rdatas, strict=True))
    return with_rdatas(rrset, rdatas, rrset.ttl if ttl is None else ttl)
