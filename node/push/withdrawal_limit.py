"""Detects mass withdrawals, so that they are not pushed without an operator.

``Withdrawals`` compares the addresses withdrawn within the last minute with those published during that minute. Every
node checks this before it sends. The first one that detects a mass withdrawal proposes to hold the target (``HoldPush``).
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from node.state.endpoints import hosts_by_address
from node.state.model.command_types import Target
from node.state.state import Delivery, Publisher, ServiceState, State, find_publisher, has_publisher
from node.zone.name import Name

WINDOW_S = 60.0
RECORDS_MIN = 4
"""Minimum number of service records in a zone for the limit: with fewer, one outage may withdraw most of them."""
WITHDRAWN_MAX = 100_000
"""Maximum number of stored withdrawals for each zone; the oldest are dropped first."""

Record = tuple[Name, str]
"""The name of a service or ALIAS, and the key of one of its endpoints."""


@dataclass(frozen=True, slots=True)
class SuspectWithdrawal:
    """Most of a zone's service records are gone."""

    zone: Name
    withdrawn: int
    total: int
    index: int
    """Log index of the State."""


@dataclass(slots=True)
class _Zone:
    published: dict[Name, frozenset[Record]] = field(default_factory=dict)
    """The published records by service."""
    withdrawn: dict[Record, tuple[float, int]] = field(default_factory=dict)
    """Time and log index of each withdrawal, oldest first."""


class Withdrawals:
    """Recent withdrawals by zone."""

    def __init__(self) -> None:
        self._zones: dict[Name, _Zone] = {}
        self._index = 0

    def observe(self, state: State, fqdns: Iterable[Name] | None, now_s: float) -> None:
        """Process a State in which these services and ALIAS records may have changed; None means any."""
        self._index = state.index
        names = self._publisher_names(state) if fqdns is None else fqdns
        for fqdn in names:
            publisher = find_publisher(state, fqdn)
            own_zone = None if publisher is None else publisher.zone
            # A service that was deleted, or moved to another zone, withdraws all its records where it was.
            for zone in self._zones_with(fqdn):
                if zone != own_zone:
                    self._update(zone, fqdn, frozenset(), now_s)
            if publisher is not None:
                self._update(publisher.zone, fqdn, _published_records(publisher), now_s)

    def check_zone(
        self, zone: Name, percent_max: int, since_index: int, now_s: float
    ) -> SuspectWithdrawal | None:
        """Return the zone's withdrawals after ``since_index`` if they exceed the share, else None."""
        records_of_zone = self._zones.get(zone)
        if records_of_zone is None or percent_max >= 100:
            return None
        withdrawn = sum(
            1
            for at_s, index in records_of_zone.withdrawn.values()
            if index > since_index and now_s - at_s < WINDOW_S
        )
        # The share is of the withdrawn and the present records: 6 withdrawn and 4 remaining ones are 60 %.
        # New records count, too, so replacing every address is only 50 %.
        total = withdrawn + sum(len(records) for records in records_of_zone.published.values())
        if total < RECORDS_MIN or withdrawn * 100 <= total * percent_max:
            return None
        return SuspectWithdrawal(zone, withdrawn, total, self._index)

    def find(
        self, state: State, target: Target, now_s: float, since_index: int = 0
    ) -> SuspectWithdrawal | None:
        """Return the first mass withdrawal in the target's zones after ``since_index`` and its last release, or None."""
        since_index = max(since_index, state.deliveries.get(target.name, Delivery()).released_index)
        for zone in filter(target.covers, sorted(self._zones)):
            withdrawal = self.check_zone(zone, target.withdrawal_percent_max, since_index, now_s)
            if withdrawal is not None:
                return withdrawal
        return None

    def _publisher_names(self, state: State) -> list[Name]:
        """Return the publishers of the State, and those that had records and are gone."""
        deleted: set[Name] = set()
        for zone in self._zones.values():
            deleted.update(fqdn for fqdn in zone.published if not has_publisher(state, fqdn))
        return [*state.services, *state.aliases, *deleted]

    def _zones_with(self, fqdn: Name) -> list[Name]:
        return [name for name, zone in self._zones.items() if fqdn in zone.published]

    def _update(self, name: Name, fqdn: Name, records: frozenset[Record], now_s: float) -> None:
        zone = self._zones.setdefault(name, _Zone())
        before = zone.published.get(fqdn, frozenset())
        for record in sorted(before - records):
            zone.withdrawn.pop(record, None)  # so that it moves to the end: ``_forget`` relies on the order
            zone.withdrawn[record] = (now_s, self._index)
        for record in records:
            zone.withdrawn.pop(record, None)
        if records:
            zone.published[fqdn] = records
        else:
            zone.published.pop(fqdn, None)
        _forget(zone.withdrawn, now_s)


def _published_records(publisher: Publisher) -> frozenset[Record]:
    """Return one record for each published endpoint: a host name that gets other addresses is not withdrawn."""
    addresses = hosts_by_address(publisher) if isinstance(publisher, ServiceState) else {}
    return frozenset((publisher.definition.fqdn, key) for key in publisher.published if key not in addresses)


def _forget(withdrawn: dict[Record, tuple[float, int]], now_s: float) -> None:
    """Remove expired withdrawals, and the oldest ones above the limit."""
    for record, (at_s, _) in list(withdrawn.items()):
        if now_s - at_s < WINDOW_S and len(withdrawn) <= WITHDRAWN_MAX:
            return
        del withdrawn[record]
