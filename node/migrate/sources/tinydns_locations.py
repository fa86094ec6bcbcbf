"""The locations of tinydns as client classes.

tinydns gives a client the records without a location, and those of its own. A class replaces whole RRsets of the zone,
and it cannot hide any. So the zone gets an RRset only if every location has one of that name and type.
"""

import ipaddress
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from node.migrate.sources.source import Loss, SourceZoneBuilder
from node.migrate.sources.stored_records import StoredRecord, iter_wildcard_copies
from node.zone import name as names
from node.zone.name import Name
from node.zone.rrset import CNAME, NS, A

_CLASS_PREFIX = "tinydns-"
_REST = "others-of-tinydns"
"""The class of the clients outside all prefixes. It exists only if they have records that the zone cannot have."""
_CNAME = "a name cannot have a CNAME for some clients and other records for others"
_GLUE = "records at or below a delegation are the same for all clients"
_WILDCARD = "a wildcard, or a name that it covers, exists only for some locations"
_NOT_TRANSFERRED = "secondaries do not get records that exist only for some locations"
RRsets = dict[tuple[Name, int], list[StoredRecord]]


@dataclass(frozen=True, slots=True)
class Locations:
    """The locations that the ``%`` lines define. Clients without a location have the empty name."""

    default: str
    """The location of the clients outside all prefixes."""
    networks: dict[str, list[str]]
    """The networks of each location."""

    @property
    def with_clients(self) -> set[str]:
        """The locations that some client has."""
        return {self.default, *self.networks}


def read_locations(lines: Iterable[list[str]]) -> Locations:
    """Read the fields of all lines with ``%``. For the same prefix, the first line counts."""
    by_prefix: dict[bytes, str] = {}
    for fields in lines:
        numbers = re.findall("[0-9]+", re.split("[^0-9.]", fields[1])[0])
        by_prefix.setdefault(bytes(int(number[-8:]) % 256 for number in numbers), fields[0][:2])
    networks = defaultdict(list)
    for prefix, location in by_prefix.items():
        if 0 < len(prefix) <= 4:
            networks[location].append(str(ipaddress.IPv4Network((prefix.ljust(4, b"\0"), 8 * len(prefix)))))
    return Locations(by_prefix.get(b"", ""), dict(networks))


def add_class_records(
    zone: SourceZoneBuilder, apex: Name, records: list[StoredRecord], locations: Locations
) -> list[StoredRecord]:
    """Add the records of classes to a zone, and return those for the zone itself."""
    if not any(record.location for record in records):
        return records
    rrsets = _group(records)
    located = {key: rrset for key, rrset in rrsets.items() if any(record.location for record in rrset)}
    partial = {key for key in located if not all(_visible(rrsets[key], lo) for lo in locations.with_clients)}
    shared = {key: _visible(rrset, locations.default) for key, rrset in rrsets.items() if key not in partial}
    for key, kind in dict(_iter_conflicts(apex, rrsets, located, shared)).items():
        zone.losses += [Loss(kind, record.place, str(record)) for record in located.pop(key) if record.location]
        shared[key] = _visible(rrsets[key], locations.default)
    if partial & located.keys():
        zone.notes.append(_NOT_TRANSFERRED)
    shared_copies = (
        _wildcard_copies(apex, shared) if any(names.is_wildcard(name) for name, _ in located) else {}
    )
    classes = {_class_name(location): location for location in locations.networks}
    for class_name, location in (classes | {_REST: locations.default}).items():
        own = {key: _visible(rrset, location) for key, rrset in located.items()}
        if shared_copies:
            own |= _wildcard_copies(apex, shared | own)
        for key, rrset in own.items():
            if rrset != (shared.get(key) or shared_copies.get(key)):
                for record in rrset:
                    zone.add(str(record), record.place, class_name)
    if _REST in zone.classes:
        zone.classes[_REST]["networks"] = ["0.0.0.0/0", "::/0"]
    if zone.classes:
        zone.class_prefix = _CLASS_PREFIX
        # Also a class without records counts: its networks may lie within those of another one.
        for class_name, location in classes.items():
            zone.classes[class_name] = {"name": class_name, "networks": locations.networks[location]}
    return [record for rrset in shared.values() for record in rrset]


def _class_name(location: str) -> str:
    if re.fullmatch("[a-z0-9]*", location):
        return f"{_CLASS_PREFIX}{location or 'none'}"
    return f"{_CLASS_PREFIX}x{location.encode('latin-1').hex()}"


def _group(records: Iterable[StoredRecord]) -> RRsets:
    rrsets: RRsets = {}
    for record in records:
        rrsets.setdefault((record.name, record.type), []).append(record)
    return rrsets


def _visible(rrset: list[StoredRecord], location: str) -> list[StoredRecord]:
    """Return the RRset of a location. If its records depend on locations, they get the TTL that its clients use."""
    if not any(record.location for record in rrset):
        return rrset
    records = [record for record in rrset if record.location in ("", location)]
    if not records:
        return []
    ttl = records[-1].ttl if records[-1].type == A else min(record.ttl for record in records)
    return [replace(record, ttl=ttl) for record in records]


def _wildcard_copies(apex: Name, rrsets: RRsets) -> RRsets:
    return _group(iter_wildcard_copies(apex, [record for rrset in rrsets.values() for record in rrset], ()))


def _iter_conflicts(
    apex: Name, rrsets: RRsets, located: RRsets, shared: RRsets
) -> Iterator[tuple[tuple[Name, int], str]]:
    """Yield the RRsets that classes cannot have, each with its kind of loss."""
    cuts = {name for name, type_ in rrsets if type_ == NS and name != apex}
    below_wildcards = {names.parent(name) for name, _ in rrsets if names.is_wildcard(name)}
    cname_conflicts = {name for name, type_ in rrsets if type_ != CNAME and (name, CNAME) in rrsets}
    shared_names = {name for name, _ in shared}
    for key in located:
        name = key[0]
        if name in cname_conflicts:
            yield key, _CNAME
        elif not cuts.isdisjoint(names.iter_ancestors(name)):
            yield key, _GLUE
        elif name not in shared_names and not below_wildcards.isdisjoint(
            names.iter_ancestors(names.parent(name))
        ):
            yield key, _WILDCARD
