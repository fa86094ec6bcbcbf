"""The addresses that have transferred a zone with a TSIG key. They get NOTIFY without being configured.

Many providers take their copies at other addresses than their name servers have.

1. An address is remembered for the zone's expiry, from its last transfer or its last answer with the current serial.
2. It counts as a secondary only once it has answered with one of our serials. It may have been ``dig``.
3. It is forgotten when its key may no longer transfer.
4. Only the leader sends NOTIFY, so the voters merge each other's lists. To keep those short, an address with many
   zones stands for all zones, like one in ``also_notify``.
"""

import contextlib
import itertools
from collections import Counter
from collections.abc import Callable, Collection, Iterable
from ipaddress import ip_address

import msgspec

from node.dns.server.name_servers import PORT
from node.dns.sockets import ListenAddress
from node.state.model.zone_settings import zone_settings
from node.zone.name import BadName, Name, from_text, to_text
from node.zone.zone import Zone

ZONES_MAX = 50
ROWS_MAX = 400
_SHARED_BYTES_MAX = 64 * 1024
"""The status that carries the list has a limit, too."""
_ALL_ZONES = Name(b"")
_RENEWAL_S_MAX = 3_600

SharedClient = tuple[str, str, str, int, bool]
"""The zone, which is empty for all zones, the address, and the fields of ``_Client`` with the key as a text."""


class _Client(msgspec.Struct, frozen=True):
    key: Name
    until_s: int
    """The Unix time at which it is forgotten."""
    has_answered: bool = False


_Rows = dict[tuple[Name, str], _Client]


class TransferClients:
    """Change it in the main loop. Any thread may read it, as its tables are replaced and never changed."""

    def __init__(
        self, keys: Callable[[], Collection[Name]] = tuple, now_ms: Callable[[], int] = lambda: 0
    ) -> None:
        """``keys`` returns the keys that may transfer zones."""
        self._keys = keys
        self._now_ms = now_ms
        self._rows: _Rows = {}
        self._by_zone: dict[Name, dict[str, _Client]] = {}
        self.on_merged: Callable[[Name | None], None] = lambda _zone: None
        """Called with a zone, or None for all, for which ``merge`` has brought a new address."""

    def find(self, zone: Name, *, has_answered: bool = False) -> list[ListenAddress]:
        """Return the addresses of a zone; with ``has_answered``, only those of rule 2."""
        return [
            ListenAddress(address, PORT)
            for address, client in self._find_clients(zone).items()
            if client.has_answered or not has_answered
        ]

    def note_transfer(self, zone: Zone, address: str, key: Name) -> None:
        if key in self._keys():
            self._update(zone, address, _Client(key, self._find_end_s(zone)))

    def note_answer(self, zone: Zone, address: str, serial: int) -> None:
        """Note the serial with which an address has answered for a zone."""
        client = self._find_clients(zone.name).get(address)
        if client is None:
            return
        if serial == zone.serial:
            self._update(zone, address, _Client(client.key, self._find_end_s(zone), has_answered=True))
        elif any(delta.serial_from == serial for delta in zone.history):
            self._update(zone, address, _Client(client.key, client.until_s, has_answered=True))

    def share(self) -> list[SharedClient]:
        """Return the list for other nodes, and for this one after a restart."""
        rows = [
            (to_text(zone) if zone else "", address, to_text(client.key), client.until_s, client.has_answered)
            for (zone, address), client in self._rows.items()
            if self._is_valid(client)
        ]
        sizes = itertools.accumulate(len(msgspec.json.encode(row)) for row in rows)
        return [row for row, size in zip(rows, sizes, strict=True) if size <= _SHARED_BYTES_MAX]

    def merge(self, shared: object) -> None:
        """Add a result of ``share`` that was read from JSON. Anything else is ignored."""
        rows = []
        with contextlib.suppress(msgspec.ValidationError, BadName, ValueError):
            for zone, address, key, until_s, has_answered in msgspec.convert(shared, list[SharedClient]):
                place = from_text(zone) if zone else _ALL_ZONES, str(ip_address(address))
                rows.append((place, _Client(from_text(key), until_s, has_answered)))
        former = self._rows
        self._add(rows)
        for name in {name for name, _ in self._rows.keys() - former.keys()}:
            self.on_merged(name or None)

    def _find_clients(self, zone: Name) -> dict[str, _Client]:
        by_zone = self._by_zone
        if not by_zone:  # as in most clusters, and each change of a zone comes here
            return {}
        clients = by_zone.get(_ALL_ZONES, {}) | by_zone.get(zone, {})
        return {address: client for address, client in clients.items() if self._is_valid(client)}

    def _is_valid(self, client: _Client) -> bool:
        return client.until_s * 1000 > self._now_ms() and client.key in self._keys()

    def _find_end_s(self, zone: Zone) -> int:
        return self._now_ms() // 1000 + zone_settings(zone).expire_s

    def _update(self, zone: Zone, address: str, client: _Client) -> None:
        """Store a client, unless that only prolongs it a little: each change is written to every voter's disk."""
        known = self._find_clients(zone.name).get(address)
        if known is not None and known.key == client.key and known.has_answered >= client.has_answered:
            left_s = known.until_s - self._now_ms() // 1000
            if client.until_s - known.until_s <= min(_RENEWAL_S_MAX, left_s // 10):
                return
        self._add([((zone.name, address), client)])

    def _add(self, added: Iterable[tuple[tuple[Name, str], _Client]]) -> None:
        news = [(place, client) for place, client in added if self._rows.get(place) != client]
        if not news:
            return
        valid = [(place, client) for place, client in (*self._rows.items(), *news) if self._is_valid(client)]
        places = {place for place, _ in valid}
        zone_counts = Counter(address for _, address in places)

        rows: _Rows = {}
        for (zone, address), client in valid:
            has_all = zone_counts[address] > ZONES_MAX or (_ALL_ZONES, address) in places
            place = _ALL_ZONES if has_all else zone, address
            rows[place] = _join(rows.get(place, client), client)

        # A backup job with a new address each time must not displace a secondary.
        kept = sorted(
            rows, key=lambda place: (rows[place].has_answered, rows[place].until_s, place), reverse=True
        )
        self._rows = {place: rows[place] for place in kept[:ROWS_MAX]}
        by_zone: dict[Name, dict[str, _Client]] = {}
        for (zone, address), client in self._rows.items():
            by_zone.setdefault(zone, {})[address] = client
        self._by_zone = by_zone


def _join(first: _Client, second: _Client) -> _Client:
    """The result does not depend on the order, so that all nodes come to the same list."""
    until_s, key = max((first.until_s, first.key), (second.until_s, second.key))
    return _Client(key, until_s, first.has_answered or second.has_answered)
