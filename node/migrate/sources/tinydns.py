"""Zones in the file ``data`` of tinydns (https://cr.yp.to/djbdns/tinydns-data.html).

Fields are read as ``tinydns-data`` reads them: a number ends at the first non-digit, and an invalid address
adds no record. The lines ``3`` and ``6`` are those of the common patch for IPv6.
"""

import re
import struct
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple

from node.migrate.sources.source import (
    Found,
    Loss,
    Skipped,
    SourceOptions,
    SourceZoneBuilder,
    file_line,
    read_bytes,
)
from node.migrate.sources.stored_records import StoredRecord, add_records
from node.migrate.sources.tinydns_locations import Locations, add_class_records, read_locations
from node.zone import name as names
from node.zone.name import BadName, Name
from node.zone.rrset import AAAA, CNAME, DNAME, DS, MX, NS, PTR, SOA, TXT, A, rdata_to_text

_DAY_S = 86_400
_SOA_TTL_S = 2_560
_SOA_TIMES_S = (16_384, 2_048, 1_048_576, 2_560)
_EXPIRING_TTL_S = 3_600
"""The TTL of a record until shortly before its time stamp."""
_TAI64_OF_1970 = 2**62 + 10
_STRING_BYTES = 127
_ADDRESSES_PER_ANSWER = 8
_FIELDS = 15
_TTL_FIELDS = {".": 3, "&": 3, "Z": 8, "+": 2, "=": 2, "3": 2, "6": 2, "@": 4, "'": 2, "^": 2, "C": 2, ":": 3}
"""For each kind of line, the position of its TTL. A time stamp and a location follow."""
_ESCAPE = r"\\([0-7]{1,3}|.|\Z)"
_LABEL = re.compile(r"(?:\\.?|[^.\\])+", re.DOTALL)


class _Record(NamedTuple):
    name: Name
    type: int
    ttl: int
    rdata: bytes


@dataclass(slots=True)
class _Line:
    """What one line adds to the answers, now."""

    text: str
    place: str
    owners: list[Name] = field(default_factory=list)
    """The names that the line is about, also if it adds no records."""
    records: list[_Record] = field(default_factory=list)
    location: str = ""
    loss: str = ""
    note: str = ""


def read_tinydns(path: Path, options: SourceOptions) -> Found:
    """Read all zones. Raises ``OSError``."""
    texts = [text.rstrip(" \t") for text in read_bytes(path).decode("latin-1").split("\n")]
    locations = read_locations(_split(text) for text in texts if text.startswith("%"))
    lines = list(_iter_lines(path, texts, locations))
    types_at: dict[Name, set[int]] = defaultdict(set)
    for line in lines:
        for record in line.records:
            types_at[record.name].add(record.type)
    zones = {
        name: SourceZoneBuilder(names.plain(name)) for name, types in types_at.items() if {SOA, NS} <= types
    }
    if not zones:
        yield Skipped(str(path), "it has no zone with SOA and NS records: import the whole file data")
    records: dict[Name, list[StoredRecord]] = defaultdict(list)
    for line in lines:
        apexes = {_find_apex(owner, zones) for owner in line.owners}
        for apex in filter(None, apexes):
            if line.loss:
                zones[apex].losses.append(Loss(line.loss, line.place, line.text))
            if line.note and line.note not in zones[apex].notes:
                zones[apex].notes.append(line.note)
        if not any(apexes) and (not line.owners or options.wants(names.plain(line.owners[0]))):
            yield _skip_line(line)
        for name, type_, ttl, rdata in line.records:
            # A DS record belongs to the zone above its name (RFC 4035 section 2.4).
            zone_above = _find_apex(names.parent(name), zones) if type_ == DS else None
            if zone_name := zone_above or _find_apex(name, zones):
                record_text = rdata_to_text(type_, rdata)
                stored = StoredRecord(name, type_, ttl, record_text, line.place, location=line.location)
                records[zone_name].append(stored)
    for apex, zone in zones.items():
        records[apex] = _served_records(zone, apex, add_class_records(zone, apex, records[apex], locations))
    for apex in sorted(zones, key=len):
        # The parent is no zone of the file if the nearest NS records above are those of a delegation.
        parent = next(
            (above for above in names.iter_ancestors(apex) if above != apex and NS in types_at[above]), None
        )
        if parent is not None and parent in zones:
            records[parent] += _delegation(apex, records[apex])
    for apex, zone in zones.items():
        if options.wants(zone.name):
            add_records(zone, apex, records[apex])
            yield zone.build()


def _find_apex(name: Name, zones: dict[Name, SourceZoneBuilder]) -> Name | None:
    return next((ancestor for ancestor in names.iter_ancestors(name) if ancestor in zones), None)


def _skip_line(line: _Line) -> Skipped:
    """Describe a line that belongs to none of the zones."""
    if line.loss:
        return Skipped(line.place, line.loss)
    if any(record.type == SOA for record in line.records):
        return Skipped(line.place, "tinydns ignores a zone without NS records")
    return Skipped(line.place, "its name is not in any zone of the file", is_error=False)


def _served_records(zone: SourceZoneBuilder, apex: Name, records: list[StoredRecord]) -> list[StoredRecord]:
    """Return the records as tinydns sends them: only the first SOA, and all addresses with the TTL of the last."""
    soa = next(record for record in records if record.type == SOA and record.name == apex)
    address_ttls = {record.name: record.ttl for record in records if record.type == A}
    served = [soa]
    for record in records:
        if record.type == DNAME:
            zone.losses.append(Loss("tinydns does not follow DNAME records", record.place, str(record)))
        if record.type == A:
            served.append(replace(record, ttl=address_ttls[record.name]))
        elif record.type != SOA or record.name != apex:
            served.append(record)
    addresses = {(record.name, record.data) for record in records if record.type == A}
    if max(Counter(name for name, _ in addresses).values(), default=0) > _ADDRESSES_PER_ANSWER:
        zone.notes.append(f"answers have all addresses of a name, not {_ADDRESSES_PER_ANSWER} random ones")
    return served


def _delegation(apex: Name, records: list[StoredRecord]) -> list[StoredRecord]:
    """Return the NS records and glue of a zone for its parent: tinydns has them only once for both."""
    servers = [record for record in records if record.type == NS and record.name == apex]
    hosts = {names.from_text(record.data) for record in servers}
    return servers + [record for record in records if record.type in (A, AAAA) and record.name in hosts]


def _iter_lines(path: Path, texts: list[str], locations: Locations) -> Iterator[_Line]:
    serial = int(path.stat().st_mtime) % 2**32 or 1
    now_s = int(time.time())
    for number, text in enumerate(texts, 1):
        if not text.strip() or text[0] in "#-%":
            continue
        line = _Line(text.rstrip("\r"), file_line(path, number))
        try:
            _read_line(line, serial, now_s)
            if text != line.text and line.records and _differs_with_return(line.text, serial):
                line.loss = "tinydns treats the carriage return at the end of the line as data: remove it"
        except BadName as error:
            line.loss = f"the line has an invalid name: {error}"
        if line.records:
            _set_location(line, locations)
        yield line


def _set_location(line: _Line, locations: Locations) -> None:
    location = _split(line.text)[_TTL_FIELDS[line.text[0]] + 2][:2]
    if not location or locations.with_clients == {location}:
        return
    if location not in locations.with_clients:
        line.records = []
        line.note = "records of a location without clients are ignored, as in tinydns"
    elif any(record.type in (SOA, NS, DS, DNAME) for record in line.records):
        line.loss = "SOA, NS, DS and DNAME records are the same for all clients, so they cannot have a location"
        if location != locations.default:
            line.records = []
    else:
        line.location = location


def _differs_with_return(text: str, serial: int) -> bool:
    return list(_iter_records(f"{text}\r", serial)) != list(_iter_records(text, serial))


def _read_line(line: _Line, serial: int, now_s: int) -> None:
    """Fill in a line from its text. Raises ``BadName``."""
    kind, fields = line.text[0], _split(line.text)
    line.owners.append(_name(fields[0]))
    if kind not in _TTL_FIELDS:
        line.loss = "tinydns-data knows this kind of line only with a patch: write it as a line with ':'"
        return
    line.records = list(_iter_records(line.text, serial))
    line.owners += [record.name for record in line.records]
    if kind in ".&@+=36" and fields[1] and not any(record.type in (A, AAAA) for record in line.records):
        line.note = "invalid addresses are ignored, as in tinydns"
    stamp = fields[_TTL_FIELDS[kind] + 1][:16].ljust(16, "0")
    tai64 = int(re.sub("[^0-9a-f]", "0", stamp), 16)
    if not tai64 or not line.records:
        return
    # With TTL 0 the time stamp is the end of the record, otherwise its start.
    is_end = line.records[0].ttl == 0
    is_past = tai64 - _TAI64_OF_1970 < now_s
    if is_end == is_past:
        line.records = []
    elif is_end:
        line.records = [record._replace(ttl=_EXPIRING_TTL_S) for record in line.records]
    if not is_past:
        line.loss = "the record begins or ends at a time in the future"
    elif is_end:
        line.note = "expired records are ignored, as in tinydns"


def _split(text: str) -> list[str]:
    return [*text[1:].split(":"), *[""] * _FIELDS]


def _iter_records(text: str, serial: int) -> Iterator[_Record]:
    """Yield the records of a line, whatever its time stamp and location. Raises ``BadName``."""
    kind, fields = text[0], _split(text)
    name = _name(fields[0])
    default_ttl = {".": 3 * _DAY_S, "&": 3 * _DAY_S, "Z": _SOA_TTL_S}.get(kind, _DAY_S)
    ttl = _number(fields[_TTL_FIELDS[kind]], default_ttl)
    if kind in ".&@":
        yield from _iter_server_records(kind, fields, ttl, serial)
    elif kind in "+=36":
        yield from _iter_host_records(kind, name, fields[1], ttl)
    elif kind == "Z":
        numbers = map(_number, fields[3:8], (serial, *_SOA_TIMES_S))
        yield _Record(name, SOA, ttl, _name(fields[1]) + _name(fields[2]) + struct.pack("!5I", *numbers))
    elif kind == "'":
        data = _unescape(fields[1])
        strings = [data[start : start + _STRING_BYTES] for start in range(0, len(data), _STRING_BYTES)]
        yield _Record(name, TXT, ttl, b"".join(bytes([len(string)]) + string for string in strings))
    elif kind == ":":
        yield _Record(name, _number(fields[1], 0) % 2**16, ttl, _unescape(fields[2]))
    else:
        yield _Record(name, CNAME if kind == "C" else PTR, ttl, _name(fields[1]))


def _iter_server_records(kind: str, fields: list[str], ttl: int, serial: int) -> Iterator[_Record]:
    name = _name(fields[0])
    role = "mx" if kind == "@" else "ns"
    host = _name(fields[2] if "." in fields[2] else f"{fields[2]}.{role}.{fields[0]}")
    if kind == ".":
        rdata = host + _name(f"hostmaster.{fields[0]}") + struct.pack("!5I", serial, *_SOA_TIMES_S)
        yield _Record(name, SOA, _SOA_TTL_S if ttl else 0, rdata)
    if kind == "@":
        yield _Record(name, MX, ttl, struct.pack("!H", _number(fields[3], 0) % 2**16) + host)
    else:
        yield _Record(name, NS, ttl, host)
    yield from _iter_host_records("+", host, fields[1], ttl)


def _iter_host_records(kind: str, name: Name, text: str, ttl: int) -> Iterator[_Record]:
    if kind in "+=" and (match := re.match(r"([0-9]+)\.([0-9]+)\.([0-9]+)\.([0-9]+)", text)):
        address = bytes(_number(number, 0) % 256 for number in match.groups())
        yield _Record(name, A, ttl, address)
        if kind == "=":
            yield _Record(_name(f"{'.'.join(map(str, reversed(address)))}.in-addr.arpa"), PTR, ttl, name)
    elif kind in "36" and (match := re.match("[0-9a-fA-F]{32}", text)):
        yield _Record(name, AAAA, ttl, bytes.fromhex(match[0]))
        if kind == "6":
            yield _Record(_name(f"{'.'.join(reversed(match[0]))}.ip6.arpa"), PTR, ttl, name)


def _number(text: str, default: int) -> int:
    """Return the 32-bit number at the start of a field."""
    match = re.match("[0-9]+", text)
    return int(match[0][-32:]) % 2**32 if match else default


def _name(text: str) -> Name:
    """Parse a name; empty labels are left out. Raises ``BadName``."""
    labels = map(_unescape, _LABEL.findall(text))
    return names.from_labels([label for label in labels if label])


def _unescape(text: str) -> bytes:
    r"""Decode escapes: ``\`` with up to three octal digits is that byte, and ``\X`` is the character X."""

    def replace_escape(match: re.Match[str]) -> str:
        return chr(int(match[1], 8) % 256) if re.match("[0-7]", match[1]) else match[1]

    return re.sub(_ESCAPE, replace_escape, text, flags=re.DOTALL).encode("latin-1")
