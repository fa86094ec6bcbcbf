"""Find the records that an undo must leave out, because they conflict with later changes.

For example, a deleted address cannot come back at a name that is an ALIAS now. The log would refuse the whole undo
because of it.
"""

from collections.abc import Callable, Container, Iterable, Iterator, Sequence

from msgspec.structs import replace

from node.health.selection import SERVICE_TYPES
from node.state.apply.zones import apply_changes
from node.state.changes.record_changes import Pair, key_of
from node.state.draft import Draft
from node.state.model.command import ChangeZone, Entry
from node.state.model.command_types import Change, DeleteRRset, PutRRset
from node.state.name_servers import other_name_servers
from node.state.state import Refused, State
from node.state.zone_queries import parent_zone
from node.zone.dnssec.keys import Keyring
from node.zone.name import Name, format_name
from node.zone.rrset import DS, NS, ZONEMD, RRset
from node.zone.zone import Zone


class UndoConflicts:
    """Tries changes of one zone by the rules of the log, as the zone is after the undo's earlier steps."""

    def __init__(
        self,
        state: State,
        zone: Zone,
        *,
        deleted_services: Iterable[Name],
        deleted_zones: Container[Name],
        delegations: Sequence[RRset],
    ) -> None:
        """``delegations`` are the NS records that the cluster adds for the zones that the undo brings back."""
        self._state = state
        self._zone = zone
        self._deleted_zones = deleted_zones
        self._earlier: dict[Name, list[Change]] = {rrset.name: [PutRRset(rrset)] for rrset in delegations}
        """The changes that the earlier steps make, by name."""
        services = state.services
        for fqdn in deleted_services:
            if services[fqdn].zone == zone.name:
                self._earlier[fqdn] = [DeleteRRset(fqdn, type_) for type_ in SERVICE_TYPES]
                services = services.delete(fqdn)
        entry = Entry(ChangeZone(zone.name, ()), 0)
        self._draft = Draft(replace(state, services=services), state.index, entry, Keyring())

    def find(self, pairs: Sequence[Pair], pause: Callable[[], None]) -> dict[tuple[Name, int], str]:
        """Return the reason for each change that must be left out, by its name and type."""
        reasons = {key_of(pair): reason for pair in pairs if (reason := self._why_harmful(pair))}
        rest = [pair for pair in pairs if key_of(pair) not in reasons]
        if not self._why_refused(rest):
            return reasons
        by_name: dict[Name, list[Pair]] = {}
        for pair in rest:
            by_name.setdefault(key_of(pair)[0], []).append(pair)
        for at_name in by_name.values():
            pause()
            reasons.update(self._iter_conflicts(at_name))
        return reasons

    def _iter_conflicts(self, pairs: list[Pair]) -> Iterator[tuple[tuple[Name, int], str]]:
        """Yield the changes of one name that must be left out, each with its reason."""
        conflict = self._why_refused(pairs)
        possible: list[Pair] = []
        # NS records come before a DS, which needs them.
        for pair in sorted(pairs, key=key_of) if conflict else ():
            # Nothing is deleted here, as the records that it made way for may not come back.
            is_deletion = pair[1] is None
            reason = conflict if is_deletion else self._why_refused([*possible, pair])
            if reason:
                yield key_of(pair), reason
            else:
                possible.append(pair)

    def _why_refused(self, pairs: Sequence[Pair]) -> str:
        changes: list[Change] = []
        for name in {key_of(pair)[0] for pair in pairs}:
            changes += self._earlier.get(name, ())
        changes += (DeleteRRset(*key_of(pair)) if pair[1] is None else PutRRset(pair[1]) for pair in pairs)
        result = apply_changes(self._draft, self._zone, ChangeZone(self._zone.name, tuple(changes)))
        return result.detail if isinstance(result, Refused) else ""

    def _why_harmful(self, pair: Pair) -> str:
        """Return why a change would break the zone's digest or a subzone; empty if it would not."""
        name, type_ = key_of(pair)
        is_served = pair[1] is not None and not pair[1].disabled
        if name == self._zone.name:
            return "the digest is that of a former serial" if type_ == ZONEMD and is_served else ""
        child = self._state.zones.get(name)
        if child is None or name in self._deleted_zones or parent_zone(self._state, name) is not self._zone:
            return ""
        if type_ == NS and not is_served and self._zone.name in self._state.signing:
            return f"the zone {format_name(name)} needs this delegation now"
        if type_ == DS and is_served and pair[0] is None and self._is_unsigned_here(child):
            return f"resolvers would reject {format_name(name)} with it, as that zone is no longer signed"
        return ""

    def _is_unsigned_here(self, child: Zone) -> bool:
        """Return whether resolvers ask the nodes for a subzone that has no signatures, or is about to lose them."""
        signing = self._state.signing.get(child.name)
        is_signed = child.is_signed and (signing is None or signing.step not in ("withdraw-ds", "unsign"))
        is_delegated = self._zone.get(child.name, NS) is not None
        return (
            is_delegated and not is_signed and not other_name_servers(self._state.whole, self._zone, child.name)
        )
