"""The first sentence of a preview. It counts records as the list of a zone shows them, not RRsets."""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from node.api.record_index import count_records, group_services, records_of
from node.state.changes.plan_difference import PlanDifference
from node.state.model.command import DeleteZone, PutZone
from node.state.state import State
from node.util.cancellation import until_cancelled
from node.util.text import pluralize
from node.zone.rrset import GENERATED_TYPES, NS, SOA, RRset

_WORDS = ("added", "changed", "removed")


@dataclass(slots=True)
class Totals:
    """The numbers of added, changed and removed records, and of other objects."""

    records: Counter[str] = field(default_factory=Counter)
    others: Counter[str] = field(default_factory=Counter)

    def add_rrset(self, before: RRset | None, after: RRset | None) -> None:
        """Count the records that differ. One that takes the place of another is one changed record."""
        rrset = after or before
        if rrset is None or rrset.type in GENERATED_TYPES:
            return
        if rrset.type == SOA:
            self.others["changed"] += before is not None and after is not None
            return
        old = _read_records(before)
        new = _read_records(after)
        unchanged = len(old & new)
        self.records["changed"] += min(len(old), len(new)) - unchanged
        self.records["added" if len(new) > len(old) else "removed"] += abs(len(new) - len(old))

    def __str__(self) -> str:
        """Write "200 records: 180 added, 20 changed."; nothing if there is no change."""
        if not self.records.total():
            return _format(self.others, "change")
        others = f" {pluralize(self.others.total(), 'other change')}." if self.others.total() else ""
        return _format(self.records, "record") + others


def count_changes(state: State, differences: Iterable[PlanDifference], steps: Sequence[object] = ()) -> Totals:
    """Count the differences of a plan. A zone that comes or goes as a whole is one, and ``steps`` has its records."""
    totals = Totals()
    for difference in until_cancelled(differences):
        before = difference.before if isinstance(difference.before, RRset) else None
        after = difference.after if isinstance(difference.after, RRset) else None
        if difference.change == "left":
            continue
        if before or after:
            totals.add_rrset(before, after)
        else:
            totals.others[difference.change] += 1
    services = group_services(state)
    for step in steps:
        if isinstance(step, DeleteZone) and step.zone in state.zones:
            totals.records["removed"] += count_records(state, state.zones[step.zone], services)
        elif isinstance(step, PutZone) and step.zone not in state.zones:
            for rrset in until_cancelled(step.rrsets):
                totals.add_rrset(None, rrset)
            if not any((rrset.name, rrset.type) == (step.zone, NS) for rrset in step.rrsets):
                totals.records["added"] += len(step.settings.nameservers)
    return totals


def _read_records(rrset: RRset | None) -> set[tuple[bytes | None, int, bool, str]]:
    if rrset is None:
        return set()
    return {(record.rdata, rrset.ttl, record.is_disabled, record.comment) for record in records_of(rrset)}


def _format(counts: Counter[str], noun: str) -> str:
    parts = [f"{counts[word]:,} {word}" for word in _WORDS if counts[word]]
    total = counts.total()
    return f"{total:,} {noun}{'' if total == 1 else 's'}: {', '.join(parts)}." if parts else ""
