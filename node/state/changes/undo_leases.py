"""Find the leases with which the records of an undo come back.

Without its lease, the address of a machine that is long gone would stay in DNS for ever. The audit log does not know
how much of a lease was left, so each starts again at its full length.
"""

from collections.abc import Callable, Iterable, Iterator

from node.state.changes.audit import AuditedChanges, FormerLease
from node.state.model.command import ChangeZone, PutZone, Step
from node.state.model.command_types import LeaseRequest, PutRRset
from node.state.state import State
from node.zone.lease import SUBTREE, LeaseKey, iter_lease_keys, leasable_rdatas
from node.zone.name import Name
from node.zone.rrset import RRset
from node.zone.zone import Zone


def find_returning_leases(
    state: State, changes: AuditedChanges, steps: Iterable[Step], pause: Callable[[], None]
) -> list[LeaseRequest]:
    """Return the leases to grant after the steps that undo these changes."""
    if not changes.leases:
        return []
    leases = {lease.key: lease for lease in changes.leases}
    former = {(zone, rrset.name, rrset.type): rrset for zone, rrset, _ in changes.records if rrset is not None}
    durations: dict[LeaseKey, int] = {}
    for zone, restored in _iter_written(steps):
        pause()
        before = former.get((zone, restored.name, restored.type))
        if before is None:
            continue
        for lease in filter(None, map(leases.get, iter_lease_keys(zone, before))):
            for key in _select_keys(state.zones.get(zone), lease, before, restored):
                durations[key] = min(lease.ttl_s, durations.get(key, lease.ttl_s))
    return [LeaseRequest(key, ttl_s) for key, ttl_s in sorted(durations.items())]


def _iter_written(steps: Iterable[Step]) -> Iterator[tuple[Name, RRset]]:
    for step in steps:
        if isinstance(step, PutZone):
            yield from ((step.zone, rrset) for rrset in step.rrsets)
        elif isinstance(step, ChangeZone):
            yield from ((step.zone, change.rrset) for change in step.changes if isinstance(change, PutRRset))


def _select_keys(zone: Zone | None, lease: FormerLease, before: RRset, restored: RRset) -> list[LeaseKey]:
    """Return the keys that cover what a former lease covered of an RRset, and no record that was written since."""
    key = lease.key
    if key.type == SUBTREE and (zone is None or zone.node(key.name) is None):
        return [key]
    rdatas = leasable_rdatas(restored) & ({key.rdata} if key.rdata else leasable_rdatas(before))
    if zone is not None and not lease.is_ended:
        # A record that is still there has lost its lease to a later write, which stays.
        rdatas -= leasable_rdatas(zone.get(before.name, before.type))
    if not key.rdata and rdatas == leasable_rdatas(restored):
        return [LeaseKey(key.zone, before.name, before.type)]
    return [LeaseKey(key.zone, before.name, before.type, rdata) for rdata in rdatas]
