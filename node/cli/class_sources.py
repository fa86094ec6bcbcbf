"""Compile a map of client classes from an MMDB, CSV or geofeed (RFC 8805) file."""

import csv
import glob
import gzip
import ipaddress
import re
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import iso3166
import maxminddb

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

FILE_BYTES_MAX = 100_000_000
CSV_CHARACTERS_MAX = 1_000_000_000
_LINE_CHARACTERS_MAX = 10_000
_RANGES_MAX = 5_000_000
_STEPS_MAX = 20_000_000
_SMALLER = "use a database of countries or autonomous systems"
_FIELDS = {
    "country": (("country_code",), ("country", "iso_code"), ("country",)),
    "continent": (("continent_code",), ("continent", "code")),
    "asn": (("autonomous_system_number",), ("asn",)),
}
"""Paths to a value in the records of MaxMind, DB-IP, IPinfo and ip-location-db."""
_COLUMNS = {
    "country": ("country_code", "country_iso_code", "country"),
    "continent": ("continent_code", "continent"),
    "asn": ("autonomous_system_number", "asn"),
}
"""Headings of a value in the CSV files of MaxMind and IPinfo; the first wins, as "country" may be the full name."""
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


class _Grouping:
    """Gives each value of a file, such as a country, the number of its class. Without groups each is a class."""

    def __init__(self, by: str, groups: Sequence[str]) -> None:
        self.by = by
        self.members: dict[str, str] = {}
        for group in groups:
            name, _, texts = group.partition("=")
            if not name or not split_list(texts):
                raise ValueError(f"{group} is not a group; write it like --group near={_FORMS[by][1]}")
            for text in split_list(texts):
                value = text if text == _REST else self._read(text)
                if self.members.setdefault(value, name) != name:
                    raise ValueError(f"{value} is in both groups {self.members[value]} and {name}")
        self.classes = list(dict.fromkeys(self.members.values()))
        self.seen = {"": 0}
        """The class number of each value that was read; 0 means no class."""

    def _read(self, text: str) -> str:
        value = f"AS{text}" if self.by == "asn" and text.isdigit() else text.upper()
        if not re.fullmatch(_FORMS[self.by][0], value):
            raise ValueError(
                f"{text[:40]} does not fit --by {self.by}, which has values such as {_FORMS[self.by][1]}"
            )
        return value

    def number_of(self, text: str) -> int:
        """Return the class number of a value, 0 for none. Raises ``ValueError``."""
        if text not in self.seen:
            value = self._read(text)
            name = self.members.get(value, self.members.get(_REST)) if self.members else value.lower()
            if name and name not in self.classes:
                self.classes.append(name)
            if len(self.classes) > CLASSES_MAX:
                raise ValueError(
                    f"there are more than {CLASSES_MAX} classes; join or choose values with --group"
                )
            self.seen[text] = self.classes.index(name) + 1 if name else 0
        return self.seen[text]


def compile_map(path: Path, by: str, groups: Sequence[str]) -> CompiledMap:
    """Read a file; ``groups`` are like ``eu=DE,FR``. Raises ``OSError``, and ``ValueError`` with a sentence."""
    grouping = _Grouping(by, groups)
    with path.open("rb") as file:
        is_binary = path.suffix == ".mmdb" or (b"\0" in file.read(4096) and not path.name.endswith(".csv.gz"))
    if is_binary and path.stat().st_size >= FILE_BYTES_MAX:
        raise ValueError(f"it has {FILE_BYTES_MAX // 10**6} MB or more; {_SMALLER}")
    layer = make_layer(_read_mmdb(path, grouping) if is_binary else _read_csv(path, grouping))
    if len(grouping.seen) == 1:
        raise ValueError(f"it has no values for --by {by}; use another file or another --by")
    # This finds typing errors such as UK for GB. A code that the file itself uses is accepted, too.
    unknown = grouping.members.keys() - {_REST, *grouping.seen, *iso3166.countries_by_alpha2}
    if by == "country" and unknown:
        raise ValueError(f"{min(unknown)} is not a country code; use those of ISO 3166-1, such as GB or DE")
    if not count_ranges(layer):
        raise ValueError("none of its networks is in one of the groups")
    data = zlib.compress(layer)
    if len(data) > COMPRESSED_BYTES_MAX or len(layer) >= LAYER_BYTES_MAX:
        raise ValueError(f"{count_ranges(layer)} ranges are too many for a map; use fewer groups")
    return CompiledMap(grouping.classes, data, count_ranges(layer))


def _read_mmdb(path: Path, grouping: _Grouping) -> list[Range]:
    ranges: list[Range] = []
    try:
        with maxminddb.open_database(path) as database:
            kind = database.metadata().database_type
            if re.search("city|anonymous", kind, re.IGNORECASE):
                raise ValueError(f"it is of the kind {kind}; {_SMALLER}")
            numbers: dict[int, int] = {}
            for width, first, end, record in _iter_networks(path.read_bytes(), database.metadata()):
                if record not in numbers:
                    fields = database.get(ipaddress.ip_address(first.to_bytes(width)))
                    numbers[record] = grouping.number_of(_value_of(fields, grouping.by))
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
    except (maxminddb.InvalidDatabaseError, UnicodeDecodeError):
        raise ValueError("it is not a whole MMDB file; unpack it, or download it again") from None
    return ranges


def _iter_networks(data: bytes, metadata: Any) -> Iterator[Range]:
    """Yield the networks in the search tree of an MMDB file, each with the number of its record instead of a class.

    The library's iterator decodes a record for each network: a million times for a few hundred countries.
    """
    count, size = metadata.node_count, metadata.record_size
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
            waiting.append((right, first + (1 << bits - 1), bits - 1))
            waiting.append((left, first, bits - 1))
    raise ValueError("it has too many networks")


def _value_of(record: Any, by: str) -> str:
    for keys in _FIELDS.get(by, ()):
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
            ranges += _read_rows(blocks, grouping, locations) if blocks.exists() else []
        except ValueError as error:
            raise ValueError(f"{blocks.name}, {error}") from None
    return ranges


def _iter_rows(path: Path) -> Iterator[tuple[int, list[str]]]:
    """Yield the cells of each line with its number; the file may be compressed with gzip. Raises ``ValueError``."""
    opener = gzip.open if path.suffix == ".gz" else open
    line, characters = 0, 0
    try:
        with opener(path, "rt", encoding="utf-8-sig", errors="replace") as file:
            while text := file.readline(_LINE_CHARACTERS_MAX):
                line, characters = line + 1, characters + len(text)
                if len(text) == _LINE_CHARACTERS_MAX:
                    raise ValueError(f"line {line}: it is too long")
                if characters > CSV_CHARACTERS_MAX:
                    raise ValueError(f"it has more than {CSV_CHARACTERS_MAX // 10**6} MB; {_SMALLER}")
                cells = [cell.strip() for cell in next(csv.reader([text.partition("#")[0]]))]
                if any(cells):
                    yield line, cells
    except csv.Error as error:
        raise ValueError(f"line {line}: {error}") from None
    except (EOFError, gzip.BadGzipFile, zlib.error):
        raise ValueError("it is not a whole gzip file; download it again") from None


def _find_column(heading: list[str], by: str) -> int | None:
    return next((heading.index(name) for name in _COLUMNS.get(by, ()) if name in heading), None)


def _read_locations(blocks: Path, edition: str, by: str) -> dict[str, str]:
    """Return the value of each ``geoname_id`` of GeoLite2. The codes are the same in the files of all languages."""
    path = min(blocks.parent.glob(f"{glob.escape(edition)}-Locations-*.csv"), default=None)
    if path is None:
        raise ValueError(f"its countries are in {edition}-Locations-en.csv; put that file beside it")
    rows = (cells for _, cells in _iter_rows(path))
    column = _find_column(next(rows, []), by)
    return {cells[0]: "" if column is None else "".join(cells[column : column + 1]) for cells in rows}


def _read_rows(path: Path, grouping: _Grouping, locations: dict[str, str] | None) -> list[Range]:
    """Read lines that begin with ``NETWORK`` or ``FIRST,LAST``. A heading may say which column has the value."""
    ranges: list[Range] = []
    column, is_database = None, False
    for line, cells in _iter_rows(path):
        if line == 1 and not re.search("[.:0-9]", cells[0]):
            heading = [cell.lower() for cell in cells]
            is_database = not _DATABASE_COLUMNS.isdisjoint(heading)
            column = _find_column(heading, grouping.by)
            if "geoname_id" in heading and column is None:
                if locations is None:
                    raise ValueError("keep the names of GeoLite2's files, and load the one with Blocks-IPv4")
                column = heading.index("geoname_id")
            continue
        try:
            width, first, end, value = _read_row([*cells, "", "", ""], grouping.by, column)
            number = grouping.number_of(locations[value] if locations is not None and value else value)
        except KeyError:
            text = f"{value[:40]} is not in the file of locations; use the files of one download"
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
    """Return the bytes of an address, the first address, the one after the last, and the value."""
    # Without a heading, the value follows the addresses; a geofeed has the region after the country.
    offset = 1 if by == "region" else 0
    if cells[0].isdigit() and cells[1].isdigit():
        width, first, last = _read_numbers(int(cells[0]), int(cells[1]))
        position = (
            3 if by == "asn" and "/" in cells[2] else 2
        )  # IP2Location has the network before the AS number
    elif "/" in cells[0] or not re.fullmatch("[0-9a-fA-F]*[.:][0-9a-fA-F.:]*", cells[1]):
        width, first, end, _ = network_range(ipaddress.ip_network(cells[0]), 0)
        last, position = end - 1, 1 + offset
    else:
        low, high = ipaddress.ip_address(cells[0]), ipaddress.ip_address(cells[1])
        if low.version != high.version or int(low) > int(high):
            raise ValueError(f"{low} to {high} is not a range of addresses")
        width, first, last, position = len(low.packed), int(low), int(high), 2 + offset
    if column is not None:
        position = column
    value = "".join(cells[position : position + 1])
    return width, first, last + 1, "" if value == "-" else value


def _read_numbers(first: int, last: int) -> tuple[int, int, int]:
    """Return the bytes of an address and a range of IP2Location, whose IPv6 files have IPv4 as ::ffff:0:0/96."""
    if not first <= last < 2**128:
        raise ValueError(f"{first} to {last} is not a range of addresses")
    if first >> 32 == last >> 32 and last >> 32 in (0, 0xFFFF):
        return 4, first % 2**32, last % 2**32
    return 16, first, last
