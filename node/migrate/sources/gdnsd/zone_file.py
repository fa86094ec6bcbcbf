"""Zone files of gdnsd (gdnsd.zonefile(5)).

They differ from those of BIND in the types DYNA and DYNC, the names ``@Z`` and ``@F``, and in how TTLs are limited.
This module rewrites each record with full names and its real TTL. The usual parser then checks its data.
"""

import re
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, Self

from node.cli.errors import os_reason
from node.migrate.sources.gdnsd.syntax import ConfigurationFiles, Value, unescape
from node.migrate.sources.source import Loss, SourceZoneBuilder, file_line
from node.zone import name as names
from node.zone.files.zone_file import INCLUDE_DEPTH_MAX, ProblemKind
from node.zone.files.zone_file_entries import IncludeLimit, TooManyIncludes, iter_entries, without_comments
from node.zone.name import Name

_WORD = re.compile(r'"(?:[^"\\]|\\.)*+"?|(?:[^\s()"\\]|\\.?)++', re.ASCII)
_TTL = re.compile(r"([0-9]{1,10})([mhdw]?)", re.IGNORECASE)
_UNITS_S = {"": 1, "m": 60, "h": 3_600, "d": 86_400, "w": 604_800}
_NAME_FIELDS = {"NS": (0,), "CNAME": (0,), "PTR": (0,), "MX": (1,), "SRV": (3,), "NAPTR": (5,), "SOA": (0, 1)}
"""For each type, the positions of names in its data."""
_OTHER_TYPES = re.compile("A|AAAA|TXT|CAA|TYPE[0-9]+")


class TtlOptions(NamedTuple):
    """The options of gdnsd for TTLs, in seconds."""

    default: int
    lowest: int
    highest: int
    highest_negative: int
    acme_challenge: int

    @classmethod
    def read(cls, options: Value) -> Self:
        """Read the hash ``options``. Raises ``BadConfiguration``."""
        return cls(
            options.get("zones_default_ttl", "86400").number(),
            options.get("min_ttl", "5").number(),
            options.get("max_ttl", "3600000").number(),
            options.get("max_ncache_ttl", "10800").number(),
            options.get("acme_challenge_dns_ttl", "0").number(),
        )

    def clamp(self, ttl: int) -> int:
        """Return a TTL within the limits."""
        return max(self.lowest, min(ttl, self.highest))


class DynamicRecord(NamedTuple):
    """A DYNA or DYNC record. The TTLs are in seconds."""

    name: Name
    ttl_max: int
    ttl_min: int
    resource: str
    """As ``plugin!resource``."""
    allows_cname: bool
    place: str


@dataclass(slots=True)
class _File:
    """The state while one file is read. An included file does not change it."""

    path: Path
    depth: int
    first_origin: Name
    origin: Name
    owner: Name
    default_ttl: int


class ZoneReader:
    """Adds the plain records of a zone to ``zone``, and collects the others in ``dynamic_records``."""

    def __init__(
        self, zone: SourceZoneBuilder, apex: Name, ttls: TtlOptions, files: ConfigurationFiles
    ) -> None:
        self.dynamic_records: list[DynamicRecord] = []
        self.has_soa = False
        self._zone = zone
        self._apex = apex
        self._ttls = ttls
        self._files = files
        self._limit = IncludeLimit()
        self._rrset_ttls: dict[tuple[Name, str], int] = {}

    def read(self, path: Path) -> None:
        """Read the zone's file. Raises ``OSError`` and ``TooManyIncludes``."""
        self._read_file(_File(path, 0, self._apex, self._apex, self._apex, self._ttls.default))

    def _read_file(self, file: _File) -> None:
        text = self._limit.read(str(file.path), lambda _: self._files.server_files.read_zone_file(file.path))
        for line, entry in iter_entries(text):
            words = _WORD.findall(without_comments(entry))
            if not words:
                continue
            place = file_line(file.path, line)
            try:
                if entry.startswith("$"):
                    self._read_directive(file, words)
                else:
                    if not entry[0].isspace():
                        file.owner = self._qualify(file, words.pop(0))
                    self._read_record(file, words, place)
            except TooManyIncludes:
                raise
            except ValueError as error:
                self._zone.losses.append(Loss(str(ProblemKind.INVALID), place, str(error)))

    def _read_directive(self, file: _File, words: list[str]) -> None:
        match [words[0].upper(), *words[1:]]:
            case ["$TTL", ttl]:
                file.default_ttl = _read_ttl(ttl)
            case ["$ORIGIN", name]:
                file.origin = self._qualify(file, name)
            case ["$INCLUDE", name]:
                self._include(file, name, file.origin)
            case ["$INCLUDE", name, origin]:
                self._include(file, name, self._qualify(file, origin))
            case _:
                raise ValueError("gdnsd 3 has only $TTL TIME, $ORIGIN NAME and $INCLUDE FILE [NAME]")

    def _include(self, file: _File, name: str, origin: Name) -> None:
        if file.depth == INCLUDE_DEPTH_MAX:
            raise TooManyIncludes(f"$INCLUDE has more than {INCLUDE_DEPTH_MAX} levels")
        path = self._files.locate(unescape(_unquote(name)), file.path.parent)
        try:
            self._read_file(_File(path, file.depth + 1, origin, origin, origin, file.default_ttl))
        except OSError as error:
            raise ValueError(f"cannot read {path}: {os_reason(error)}") from None

    def _qualify(self, file: _File, word: str) -> Name:
        # gdnsd takes the bytes of a name as they are, and does not convert them by IDNA.
        text = "".join(chr(byte) if 32 < byte < 127 else f"\\{byte:03}" for byte in _unquote(word).encode())
        head, _, last_label = text.rpartition(".")
        origin = {"@Z": self._apex, "@F": file.first_origin}.get(last_label.upper())
        if origin is not None:
            return names.from_text(head, origin) if head else origin
        return file.origin if text in ("@", "") else names.from_text(text, file.origin)

    def _read_record(self, file: _File, words: list[str], place: str) -> None:
        ttl, ttl_min = file.default_ttl, 0
        while words and (words[0].upper() == "IN" or words[0][0].isdigit()):
            first, _, second = words.pop(0).partition("/")
            if first.upper() != "IN":
                ttl, ttl_min = _read_ttl(first), _read_ttl(second or "0")
        if len(words) < 2:
            raise ValueError("the record has no type or no data")
        type_, fields = words[0].upper(), words[1:]
        if type_ in ("DYNA", "DYNC") and len(fields) == 1:
            ttl_max = self._ttls.clamp(ttl)
            ttl_min = min(max(ttl_min or ttl // 2, self._ttls.lowest), ttl_max)
            record = DynamicRecord(file.owner, ttl_max, ttl_min, fields[0], type_ == "DYNC", place)
            self.dynamic_records.append(record)
            return
        if type_ not in _NAME_FIELDS and not _OTHER_TYPES.fullmatch(type_):
            raise ValueError("gdnsd 3 does not know this type of record")
        for position in _NAME_FIELDS.get(type_, ()):
            if position < len(fields):
                fields[position] = names.to_text(self._qualify(file, fields[position]))
        ttl = self._ttls.clamp(ttl)
        if type_ == "SOA":
            negative_ttl = max(self._ttls.lowest, min(_read_ttl(fields[-1]), self._ttls.highest_negative))
            ttl, fields[-1] = min(ttl, negative_ttl), str(negative_ttl)
            self.has_soa = True
        elif type_ == "TXT" and next(names.iter_labels(file.owner), b"") == b"_acme-challenge":
            ttl = self._ttls.acme_challenge
        ttl = self._rrset_ttls.setdefault((file.owner, type_), ttl)  # the first record sets it for the RRset
        self._zone.add(f"{names.to_text(file.owner)} {ttl} IN {type_} {' '.join(fields)}", place)


def _unquote(word: str) -> str:
    return word[1:-1] if word.startswith('"') else word


def _read_ttl(word: str) -> int:
    match = _TTL.fullmatch(word)
    if match is None:
        raise ValueError("a TTL is a number, perhaps with one of the units M, H, D and W")
    return int(match[1]) * _UNITS_S[match[2].lower()]
