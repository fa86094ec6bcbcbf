"""Find out whether a text is a zone file, and of which zone, before the origin for parsing it is known."""

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import dropwhile, islice

from node.zone.files.zone_file_entries import iter_entries, without_comments
from node.zone.name import ROOT
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import BadRdata, type_from_text

_COMMON_TYPES = ("A", "AAAA", "CNAME", "MX", "NS", "PTR", "SRV", "TXT")
ENTRIES_MAX = 100_000
"""Maximum number of entries in which to search for the SOA."""
INCLUDES_MAX = 100
HEADER_CHARACTERS = 1_000


@dataclass(slots=True)
class ZoneFileOutline:
    """The result of reading a text up to its SOA record.

    The SOA is not always the first record, because some tools sort by name.
    """

    has_soa: bool = False
    has_records: bool = False
    """Whether there is a valid record of a common type before the SOA. Keys and root hints do not count."""
    zone: str | None = None
    """The owner of the SOA; without one, the $ORIGIN of the first record. None if both are unknown."""


def outline(text: str, include: Callable[[str], str] | None = None) -> ZoneFileOutline:
    """Read any text. ``include`` returns the text of a file in $INCLUDE or raises ``OSError``."""
    reader = _OutlineReader(include)
    reader.read(text, None)
    return reader.outline


def find_cloudflare_zone(text: str) -> str | None:
    """Return the zone in the header of an export of Cloudflare, None for other texts."""
    fields = {}
    for line in text[:HEADER_CHARACTERS].splitlines():
        key, _, value = line.partition(":")
        fields[key] = value.strip()
    return fields.get(";; Domain") if ";; Exported" in fields else None


def iter_included_files(text: str) -> Iterator[str]:
    """Yield the file name of each $INCLUDE."""
    for _, entry in iter_entries(text):
        if entry[:8].upper() == "$INCLUDE":
            yield from (name.strip('"') for name in without_comments(entry).split()[1:2])


class _OutlineReader:
    def __init__(self, include: Callable[[str], str] | None) -> None:
        self.outline = ZoneFileOutline()
        self._include = include
        self._includes = 0
        self._is_first_record = True

    def read(self, text: str, origin: str | None) -> None:
        owner = None
        for _, entry in islice(iter_entries(text), ENTRIES_MAX):
            words = without_comments(entry).replace("(", " ").replace(")", " ").split()
            if words and words[0].endswith(".]"):  # knotc zone-read writes the zone before each record
                words.pop(0)
            if len(words) < 2:
                continue
            if words[0].upper() == "$ORIGIN":
                origin = _complete_name(words[1], origin)
            elif words[0].upper() == "$INCLUDE":
                self._read_included(words[1], _complete_name(words[2], origin) if words[2:] else origin)
            elif not words[0].startswith("$"):
                if not entry[0].isspace():
                    owner = _complete_name(words.pop(0), origin)
                self._read_record(words, owner, origin)
            if self.outline.has_soa:
                return

    def _read_included(self, name: str, origin: str | None) -> None:
        self._includes += 1
        if self._include is not None and self._includes <= INCLUDES_MAX:
            with contextlib.suppress(OSError):  # the parser reports it
                self.read(self._include(name.strip('"')), origin)

    def _read_record(self, words: list[str], owner: str | None, origin: str | None) -> None:
        """Read the words after the owner."""
        if self._is_first_record and origin != ".":
            self.outline.zone = origin
        self._is_first_record = False
        type_, *data = [*dropwhile(_is_ttl_or_class, words)] or [""]
        type_ = type_.upper()
        # The serial tells a record from a sentence such as "The SOA record is set by a script".
        if type_ == "SOA" and len(data) > 2 and data[2][0].isdigit():
            self.outline.has_soa = True
            self.outline.zone = owner or origin
        elif not self.outline.has_records and type_ in _COMMON_TYPES and not _is_root_hint(owner):
            self.outline.has_records = _is_valid(type_, " ".join(data))


def _is_ttl_or_class(word: str) -> bool:
    return word[0].isdigit() or word.upper() == "IN" or word.upper().startswith(("[AGE:", "[AGING:"))


def _is_root_hint(owner: str | None) -> bool:
    return owner is not None and (owner == "." or owner.lower().endswith(".root-servers.net."))


def _is_valid(type_: str, data: str) -> bool:
    if type_ == "TXT":  # without quotes, any sentence would be valid
        return data.startswith('"')
    try:
        rdata_from_text(type_from_text(type_), data, ROOT)
    except BadRdata:
        return False
    return True


def _complete_name(name: str, origin: str | None) -> str | None:
    """Complete a name; without an origin, one with a dot is absolute."""
    if name == "@":
        return origin
    if name.endswith("."):
        return name
    if origin is None:
        return f"{name}." if "." in name else None
    return f"{name}.{origin.lstrip('.')}"
