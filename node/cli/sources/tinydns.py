"""Zones in the file ``data`` of tinydns (https://cr.yp.to/djbdns/tinydns-data.html)."""

import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path

from node.cli.sources.providers import unescape_octal
from node.cli.sources.source import Found, SourceOptions, SourceZone, plain_name, read_bytes


def read_tinydns(path: Path, options: SourceOptions) -> Found:
    """Read all zones that have an SOA record. Raises ``OSError``."""
    serial = int(path.stat().st_mtime)
    records: list[tuple[str, str]] = []
    notes: list[str] = []
    for number, line in enumerate(read_bytes(path).decode("latin-1").split("\n"), 1):
        kind, fields = line[:1], line[1:].rstrip().split(":")
        if not line.strip() or kind in "#-%":
            continue
        read = _TINYDNS.get(kind)
        if read is None:
            notes.append(f"left out: line {number}: {line[:60]}")
            continue
        try:
            # A line may omit its last fields. Its records are collected first, so that an error drops all of
            # them.
            line_records = list(read([*fields, *[""] * 12], serial))
        except ValueError as error:
            notes.append(f"left out: line {number}: {line[:60]}: {error}")
            continue
        records += line_records
    zones: dict[str, list[str]] = defaultdict(list)
    apexes = {name for name, record in records if " SOA " in record}
    for name, record in records:
        apex = next((ancestor for ancestor in _ancestors(name) if ancestor in apexes), None)
        if apex is None:
            notes.append(f"left out: {name or '.'} is in no zone of the file")
        else:
            zones[apex].append(f"{name}. {record}\n")
    for apex, lines in zones.items():
        if options.wants(apex):
            yield SourceZone(plain_name(apex), "".join(lines), notes=tuple(notes))
            notes = []  # they are about the whole file, so only the first zone gets them


def _ancestors(name: str) -> Iterator[str]:
    while name:
        yield name
        name = name.partition(".")[2]


def _host(fields: list[str], kind: str) -> str:
    """Return the name of a server: a name without a dot is below ``ns`` or ``mx``."""
    return fields[2].strip(".") if "." in fields[2] else f"{fields[2]}.{kind}.{_name(fields[0])}".strip(".")


def _name(text: str) -> str:
    name = unescape_octal(text).strip(".").lower()
    if re.search(r'[\s;"()]', name):
        raise ValueError("its name has unusual characters")
    return name


def _head(fields: list[str], ttl_field: int, default_s: int, type_: str) -> str:
    """Return TTL, class and type; after the TTL there can be a time and a location."""
    if fields[ttl_field + 1]:
        raise ValueError("it has a time stamp")
    if fields[ttl_field + 2]:
        raise ValueError("only some clients get it")
    return f"{int(fields[ttl_field] or default_s)} IN {type_}"


_Lines = Iterator[tuple[str, str]]
_DAY_S = 86_400


def _tinydns_ns(fields: list[str], _serial: int) -> _Lines:
    host = _host(fields, "ns")
    yield _name(fields[0]), f"{_head(fields, 3, 3 * _DAY_S, 'NS')} {host}."
    if fields[1]:
        yield host, f"{_head(fields, 3, 3 * _DAY_S, 'A')} {fields[1]}"


def _tinydns_zone(fields: list[str], serial: int) -> _Lines:
    name = _name(fields[0])
    yield name, f"2560 IN SOA {_host(fields, 'ns')}. hostmaster.{name}. {serial} 16384 2048 1048576 2560"
    yield from _tinydns_ns(fields, serial)


def _tinydns_soa(fields: list[str], serial: int) -> _Lines:
    defaults = (serial, 16_384, 2_048, 1_048_576, 2_560)
    numbers = " ".join(str(int(given or default)) for given, default in zip(fields[3:8], defaults, strict=True))
    yield (
        _name(fields[0]),
        f"{_head(fields, 8, 2_560, 'SOA')} {_name(fields[1])}. {_name(fields[2])}. {numbers}",
    )


def _tinydns_a(fields: list[str], _serial: int) -> _Lines:
    yield _name(fields[0]), f"{_head(fields, 2, _DAY_S, 'A')} {fields[1]}"


def _tinydns_host(fields: list[str], serial: int) -> _Lines:
    yield from _tinydns_a(fields, serial)
    reverse = ".".join(reversed(fields[1].split(".")))
    yield f"{reverse}.in-addr.arpa", f"{_head(fields, 2, _DAY_S, 'PTR')} {_name(fields[0])}."


def _tinydns_aaaa(fields: list[str], _serial: int) -> _Lines:
    address = ":".join(re.findall("....", fields[1]))
    yield _name(fields[0]), f"{_head(fields, 2, _DAY_S, 'AAAA')} {address}"


def _tinydns_host6(fields: list[str], serial: int) -> _Lines:
    yield from _tinydns_aaaa(fields, serial)
    yield (
        f"{'.'.join(reversed(fields[1].lower()))}.ip6.arpa",
        f"{_head(fields, 2, _DAY_S, 'PTR')} {_name(fields[0])}.",
    )


def _tinydns_mx(fields: list[str], _serial: int) -> _Lines:
    host = _host(fields, "mx")
    yield _name(fields[0]), f"{_head(fields, 4, _DAY_S, 'MX')} {int(fields[3] or 0)} {host}."
    if fields[1]:
        yield host, f"{_head(fields, 4, _DAY_S, 'A')} {fields[1]}"


def _tinydns_txt(fields: list[str], _serial: int) -> _Lines:
    data = "".join(f"\\{byte:03d}" for byte in unescape_octal(fields[1]).encode("latin-1"))
    yield _name(fields[0]), f'{_head(fields, 2, _DAY_S, "TXT")} "{data}"'


def _tinydns_generic(fields: list[str], _serial: int) -> _Lines:
    data = unescape_octal(fields[2]).encode("latin-1")
    yield _name(fields[0]), f"{_head(fields, 3, _DAY_S, f'TYPE{int(fields[1])}')} \\# {len(data)} {data.hex()}"


def _tinydns_target(type_: str) -> Callable[[list[str], int], _Lines]:
    def read(fields: list[str], _serial: int) -> _Lines:
        yield _name(fields[0]), f"{_head(fields, 2, _DAY_S, type_)} {_name(fields[1])}."

    return read


_TINYDNS: dict[str, Callable[[list[str], int], _Lines]] = {
    ".": _tinydns_zone,
    "&": _tinydns_ns,
    "Z": _tinydns_soa,
    "+": _tinydns_a,
    "=": _tinydns_host,
    "3": _tinydns_aaaa,
    "6": _tinydns_host6,
    "@": _tinydns_mx,
    "'": _tinydns_txt,
    ":": _tinydns_generic,
    "^": _tinydns_target("PTR"),
    "C": _tinydns_target("CNAME"),
}
