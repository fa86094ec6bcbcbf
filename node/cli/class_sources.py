"""Compile a map of client classes from an MMDB, CSV or geofeed (RFC 8805) file."""

import csv
import glob
import gzip
import ipaddress
import re
import zlib
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import iso3166
import maxminddb

from node.util.paths import exists
from node.util.text import split_list
from node.zone.class_map import (
    CLASSES_MAX,
    COMPRESSED_BYTES_MAX,
    LAYER_BYTES_MAX,
    Range,
    count_ranges,
    make_layer,
    network_range,
)

FILE_BYTES_MAX = 300_000_000
CSV_CHARACTERS_MAX = 1_000_000_000
_OTHER_SEPARATORS = {";": "semicolons", "\t": "tabs", "|": "vertical bars"}
_OTHER_SEPARATOR = re.compile(f"[{''.join(_OTHER_SEPARATORS)}]")
_LINE_CHARACTERS_MAX = 10_000
_RANGES_MAX = 5_000_000
_STEPS_MAX = 60_000_000
_SMALLER = "use a smaller database"
_FIELDS = {
    "country": (("country_code",), ("country", "iso_code"), ("country",)),
    "continent": (("continent_code",), ("continent", "code")),
    "region": (("region_code",),),
    "asn": (("autonomous_system_number",), ("asn",)),
}
"""Paths to a value in the records of MaxMind, DB-IP, IPinfo and ip-location-db."""
_COLUMNS = {
    "country": ("country_code", "country_iso_code", "country"),
    "continent": ("continent_code", "continent"),
    "asn": ("autonomous_system_number", "asn"),
}
"""Headings of a value in the CSV files of MaxMind and IPinfo; the first wins, as "country" may be the full name."""
_REGION_COLUMNS = ("subdivision_1_iso_code", "subdivision_2_iso_code", "region_code")
"""Headings of the codes of regions without their country, the larger region first."""
_DATABASE_COLUMNS = frozenset(("geoname_id", "autonomous_system_number", "as_domain", "continent_name"))
"""Headings that only the files of MaxMind and IPinfo have."""
_BLOCKS = re.compile(r"(?P<edition>.+)-Blocks-IPv[46]\.csv")
_FORMS = {
    "country": ("[A-Z]{2}", "DE"),
    "continent": ("AF|AN|AS|EU|NA|OC|SA", "EU"),
    "region": ("[A-Z]{2}-[A-Z0-9]{1,3}", "US-CA"),
    "asn": ("AS[0-9]{1,10}", "AS64496"),
    "class": ("[A-Z][A-Z0-9_-]{0,62}", "office"),
}
"""A pattern and an example of the values, for each choice of --by."""
_REST = "*"
"""The member of a group that stands for all values that no group names."""


@dataclass(frozen=True, slots=True)
class CompiledMap:
    """The names of the classes 1, 2 and so on, the compressed layer, and its number of ranges."""

    classes: list[str]
    data: bytes
    ranges: int
    unused_regions: list[str]
    """The regions of groups that got no network."""


_Values = tuple[str, ...]
"""The values that a file has for one network. Only regions can have several, the larger one first: GB-ENG, GB-LND."""


def _make_values(by: str, codes: Iterable[str], country: str = "") -> _Values:
    """Return the values of a database, which has a region such as US-CA in two fields."""
    texts = [code for code in codes if code not in ("", "-")]
    if by == "region" and country:
        texts = [text if "-" in text else f"{country}-{text}" for text in texts]
    return tuple(texts)


class _Grouping:
    """Maps each value of a file, such as a country, to a class number.

    Without groups, each value becomes its own class.
    """

    def __init__(self, by: str, groups: Sequence[str]) -> None:
        self.by = by
        self.members: dict[str, str] = {}
        for group in groups:
            name, _, texts = group.partition("=")
            if not name or not split_list(texts):
                raise ValueError(f"{group} is not a group; write it like --assign near={_FORMS[by][1]}")
            for text in split_list(texts):
                value = text if text == _REST else self._read(text)
                if self.members.setdefault(value, name) != name:
                    raise ValueError(f"{value} is in both groups {self.members[value]} and {name}")
        self.classes = list(dict.fromkeys(self.members.values()))
        self.seen: set[str] = set()
        """The values that were read."""
        self.used_members: set[str] = set()
        self._numbers: dict[_Values, int] = {}

    def _read(self, text: str) -> str:
        value = f"AS{text}" if self.by == "asn" and text.isdigit() else text.upper()
        if not re.fullmatch(_FORMS[self.by][0], value):
            raise ValueError(
                f"{text[:40]} does not match --by {self.by}, which has values such as {_FORMS[self.by][1]}"
            )
        return value

    def number_of(self, values: _Values) -> int:
        """Return the class number of a network, 0 for none. Raises ``ValueError``."""
        if values not in self._numbers:
            name = self._class_of([self._read(text) for text in values])
            if name and name not in self.classes:
                self.classes.append(name)
            if len(self.classes) > CLASSES_MAX:
                raise ValueError(
                    f"there are more than {CLASSES_MAX} classes; combine or select values with --assign"
                )
            self._numbers[values] = self.classes.index(name) + 1 if name else 0
        return self._numbers[values]

    def _class_of(self, values: list[str]) -> str | None:
        if not values:
            return None
        self.seen.update(values)
        if not self.members:
            return values[0].lower()
        for value in values:
            if value in self.members:
                self.used_members.add(value)
                return self.members[value]
        return self.members.get(_REST)


def compile_map(path: Path, by: str, groups: Sequence[str]) -> CompiledMap:
    """Read a file; ``groups`` are like ``eu=DE,FR``. Raises ``OSError``, and ``ValueError`` with a sentence."""
    grouping = _Grouping(by, groups)
    with path.open("rb") as file:
        is_binary = path.suffix == ".mmdb" or (b"\0" in file.read(4096) and not path.name.endswith(".csv.gz"))
    if is_binary and path.stat().st_size >= FILE_BYTES_MAX:
        raise ValueError(f"it has {FILE_BYTES_MAX // 10**6} MB or more; {_SMALLER}")
    layer = make_layer(_read_mmdb(path, grouping) if is_binary else _read_csv(path, grouping))
    _check_members(grouping)
    if not count_ranges(layer):
        raise ValueError("none of its networks is in any of the groups")
    data = zlib.compress(layer)
    if len(data) > COMPRESSED_BYTES_MAX or len(layer) >= LAYER_BYTES_MAX:
        raise ValueError(f"{count_ranges(layer)} ranges are too many for a map; use fewer groups")
    unused_regions = sorted(grouping.members.keys() - {_REST, *grouping.used_members}) if by == "region" else []
    return CompiledMap(grouping.classes, data, count_ranges(layer), unused_regions)


def _check_members(grouping: _Grouping) -> None:
    """Raise ``ValueError`` if the file that was read cannot tell the groups apart."""
    if not grouping.seen and grouping.by == "region":
        raise ValueError("it has no region codes; use a geofeed, or a city database such as GeoLite2-City")
    if not grouping.seen:
        raise ValueError(f"it has no values for --by {grouping.by}; use another file or another --by")
    for value in sorted(grouping.members.keys() - {_REST}):
        # This finds typing errors such as UK for GB. A code that the file itself uses is accepted, too.
        is_country = value in grouping.seen or value in iso3166.countries_by_alpha2
        if grouping.by == "country" and not is_country:
            raise ValueError(f"{value} is not a country code; use ISO 3166-1 codes, such as GB or DE")


def _read_mmdb(path: Path, grouping: _Grouping) -> list[Range]:
    ranges: list[Range] = []
    try:
        with maxminddb.open_database(path) as database:
            kind = database.metadata().database_type
            if "anonymous" in kind.lower():
                raise ValueError(f"its type is {kind}; use a location or ASN database")
            numbers: dict[int, int] = {}
            for width, first, end, record in _iter_networks(path.read_bytes(), database.metadata()):
                if record not in numbers:
                    fields = database.get(ipaddress.ip_address(first.to_bytes(width)))
                    numbers[record] = grouping.number_of(_values_of(fields, grouping.by))
                number = numbers[record]
                if not number:
                    continue
                # The networks come in order, so neighbours of the same class are joined right away.
                if ranges:
                    last_width, last_first, last_end, last_number = ranges[-1]
                    if (last_width, last_end, last_number) == (width, first, number):
                        ranges[-1] = (width, last_first, end, number)
                        continue
                ranges.append((width, first, end, number))
                if len(ranges) > _RANGES_MAX:
                    raise ValueError(f"it has more than {_RANGES_MAX} ranges; use fewer groups")
    except maxminddb.InvalidDatabaseError, UnicodeDecodeError:
        raise ValueError("it is not a complete MMDB file; unpack it, or download it again") from None
    return ranges


def _iter_networks(data: bytes, metadata: Any) -> Iterator[Range]:
    """Yield the networks in the search tree of an MMDB file, each with the number of its record instead of a class.

    The library's iterator is not used, because it decodes a record for each network: a million times for a few
    hundred countries.
    """
    count = metadata.node_count
    size = metadata.record_size
    ipv4 = None
    # The walk is depth first. An entry has a tree node, its first address, and the number of bits below it.
    waiting = [(0, 0, 128 if metadata.ip_version == 6 else 32)]
    for _ in range(_STEPS_MAX):
        if not waiting:
            return
        node, first, bits = waiting.pop()
        # A number above the node count points to a record, and the count itself means "no data".
        if node > count:
            end = first + (1 << bits)
            yield 4 if end <= 2**32 else 16, first, end, node
        elif node < count and bits and node != ipv4:  # IPv6 prefixes such as 6to4 lead to the IPv4 part again
            if (first, bits) == (0, 32):
                ipv4 = node
            # A node is two numbers of ``size`` bits: its children for a 0 bit and for a 1 bit.
            left, right = divmod(int.from_bytes(data[node * size // 4 : (node + 1) * size // 4]), 1 << size)
            if size == 28:  # the highest four bits are in the middle
                left = left >> 4 | (left & 15) << 24
            half_size = 1 << (bits - 1)
            waiting.append((right, first + half_size, bits - 1))
            waiting.append((left, first, bits - 1))
    raise ValueError("it has too many networks")


def _values_of(record: Any, by: str) -> _Values:
    codes = [_find_field(record, _FIELDS.get(by, ()))]
    if by == "region" and isinstance(record, dict) and isinstance(record.get("subdivisions"), list):
        codes = [_find_field(subdivision, [("iso_code",)]) for subdivision in record["subdivisions"]]
    return _make_values(by, codes, _find_field(record, _FIELDS["country"]))


def _find_field(record: Any, paths: Iterable[tuple[str, ...]]) -> str:
    for keys in paths:
        value = record
        for key in keys:
            value = value.get(key) if isinstance(value, dict) else None
        if isinstance(value, str | int):
            return str(value)
    return ""


def _read_csv(path: Path, grouping: _Grouping) -> list[Range]:
    """Read a CSV file, and the other files of its database if it is from GeoLite2."""
    match = _BLOCKS.fullmatch(path.name)
    if match is None:
        return _read_rows(path, grouping, None)
    _, heading = next(_iter_rows(path), (0, []))
    locations = _read_locations(path, match["edition"], grouping.by) if "geoname_id" in heading else None
    ranges = []
    for version in "46":
        blocks = path.with_name(f"{match['edition']}-Blocks-IPv{version}.csv")
        try:
            ranges += _read_rows(blocks, grouping, locations) if exists(blocks) else []
        except ValueError as error:
            raise ValueError(f"{blocks.name}, {error}") from None
    return ranges


def _iter_rows(path: Path) -> Iterator[tuple[int, list[str]]]:
    """Yield the cells of each line with its number; the file may be compressed with gzip. Raises ``ValueError``."""
    opener = gzip.open if path.suffix == ".gz" else open
    line = 0
    characters = 0
    try:
        with opener(path, "rt", encoding="utf-8-sig", errors="replace") as file:
            while text := file.readline(_LINE_CHARACTERS_MAX):
                line += 1
                characters += len(text)
                if len(text) == _LINE_CHARACTERS_MAX:
                    raise ValueError(f"line {line}: it is too long")
                if characters > CSV_CHARACTERS_MAX:
                    raise ValueError(f"it has more than {CSV_CHARACTERS_MAX // 10**6} MB; {_SMALLER}")
                cells = [cell.strip() for cell in next(csv.reader([text.partition("#")[0]]))]
                if cells and (separator := _OTHER_SEPARATOR.search(cells[0])):
                    used = _OTHER_SEPARATORS[separator[0]]
                    raise ValueError(
                        f"line {line}: its values are separated by {used}; save the file with commas"
                    )
                if any(cells):
                    yield line, cells
    except csv.Error as error:
        raise ValueError(f"line {line}: {error}") from None
    except EOFError, gzip.BadGzipFile, zlib.error:
        raise ValueError("it is not a complete gzip file; download it again") from None


class _Columns:
    """The positions of the values in a CSV file with this heading."""

    def __init__(self, heading: list[str], by: str) -> None:
        def find(names: Iterable[str]) -> list[int]:
            return [heading.index(name) for name in names if name in heading]

        self._by = by
        self._country = find(_COLUMNS["country"])[:1]
        self.positions = find(_REGION_COLUMNS) if by == "region" else find(_COLUMNS.get(by, ()))[:1]

    def read(self, cells: list[str]) -> _Values:
        """Return the values of a line."""
        codes, country = (
            [cells[position] for position in positions if position < len(cells)]
            for positions in (self.positions, self._country)
        )
        return _make_values(self._by, codes, "".join(country))


def _read_locations(blocks: Path, edition: str, by: str) -> dict[str, _Values]:
    """Return the value of each ``geoname_id`` of GeoLite2. The codes are the same in the files of all languages."""
    path = min(blocks.parent.glob(f"{glob.escape(edition)}-Locations-*.csv"), default=None)
    if path is None:
        raise ValueError(
            f"its countries are in {edition}-Locations-en.csv; put that file in the same directory"
        )
    rows = (cells for _, cells in _iter_rows(path))
    columns = _Columns(next(rows, []), by)
    return {"": ()} | {cells[0]: columns.read(cells) for cells in rows}


def _read_rows(path: Path, grouping: _Grouping, locations: dict[str, _Values] | None) -> list[Range]:
    """Read lines that begin with ``NETWORK`` or ``FIRST,LAST``. A heading may say which column has the value."""
    ranges: list[Range] = []
    columns = _Columns([], grouping.by)
    location_column = None
    is_database = False

    for line, cells in _iter_rows(path):
        if line == 1 and not re.search("[.:0-9]", cells[0]):
            heading = [cell.lower() for cell in cells]
            is_database = not _DATABASE_COLUMNS.isdisjoint(heading)
            columns = _Columns(heading, grouping.by)
            if "geoname_id" in heading and not columns.positions:
                if locations is None:
                    raise ValueError("keep the original GeoLite2 file names, and load the Blocks-IPv4 file")
                location_column = heading.index("geoname_id")
            elif is_database and not columns.positions and grouping.by == "region":
                return []
            continue

        try:
            width, first, end, value = _read_row([*cells, "", "", ""], grouping.by, location_column)
            if locations is not None and location_column is not None:
                values = locations[value]
            else:
                values = columns.read(cells) if columns.positions else _make_values(grouping.by, [value])
            number = grouping.number_of(values)
        except KeyError:
            text = f"{value[:40]} is not in the locations file; use files from the same download"
            raise ValueError(f"line {line}: {text}") from None
        except ValueError as error:
            raise ValueError(f"line {line}: {str(error)[:200]}") from None

        # A database has millions of networks, and none inside another one. Joining them early saves memory.
        if is_database and ranges and (ranges[-1][0], *ranges[-1][2:]) == (width, first, number):
            first = ranges.pop()[1]
        if number or not is_database:
            ranges.append((width, first, end, number))
        if len(ranges) > _RANGES_MAX:
            raise ValueError(f"it has more than {_RANGES_MAX} ranges; {_SMALLER}")
    return ranges


def _read_row(cells: list[str], by: str, column: int | None) -> tuple[int, int, int, str]:
    """Return the address length in bytes, the first address, the one after the last, and the value."""
    # Without a heading, the value follows the addresses; a geofeed has the region after the country.
    offset = 1 if by == "region" else 0
    if cells[0].isdigit() and cells[1].isdigit():
        width, first, last = _read_numbers(int(cells[0]), int(cells[1]))
        position = (
            3 if by == "asn" and "/" in cells[2] else 2
        )  # IP2Location has the network before the AS number
    elif "/" in cells[0] or not re.fullmatch("[0-9a-fA-F]*[.:][0-9a-fA-F.:]*", cells[1]):
        width, first, end, _ = network_range(ipaddress.ip_network(cells[0]), 0)
        last = end - 1
        position = 1 + offset
    else:
        low = ipaddress.ip_address(cells[0])
        high = ipaddress.ip_address(cells[1])
        if low.version != high.version or int(low) > int(high):
            raise ValueError(f"{low} to {high} is not an address range")
        width = len(low.packed)
        first = int(low)
        last = int(high)
        position = 2 + offset
    if column is not None:
        position = column
    return width, first, last + 1, "".join(cells[position : position + 1])


def _read_numbers(first: int, last: int) -> tuple[int, int, int]:
    """Return the address length in bytes and the range in a line of IP2Location.

    Its IPv6 files store IPv4 addresses in ::ffff:0:0/96.
    """
    if not first <= last < 2**128:
        raise ValueError(f"{first} to {last} is not an address range")
    if first >> 32 == last >> 32 and last >> 32 in (0, 0xFFFF):
        return 4, first % 2**32, last % 2**32
    return 16, first, last
