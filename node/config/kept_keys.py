"""Carry the keys that only a zone's file knows over to the export that replaces the file.

The cluster does not store ``ignore``, and an export has no ``dnssec``. Without the first, the next ``qdns apply`` would
delete the records of other programs.
"""

import textwrap
from collections.abc import Container, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import takewhile
from typing import Any

import tomli

from node.config.errors import ConfigError, Diagnostic
from node.config.export import PLACEHOLDERS_HEAD, write_records
from node.config.parse import Source, parse_toml
from node.config.toml import toml_document
from node.zone.files.zone_file import BadZoneFile, RRsetKey, open_text, parse
from node.zone.grant import Grant, GrantSet, grant_from_text
from node.zone.name import Name, format_name, from_text
from node.zone.rrset import DEFAULT_TTL, DS, NS, RRSIG, SOA


@dataclass(frozen=True, slots=True)
class KeptKeys:
    """What the former file says about a zone."""

    ignore: dict[str, Grant]
    """The patterns by their text."""
    dnssec: Any
    """As it is written; None if it is not."""
    listed: Container[RRsetKey]
    """The RRsets of the file. It manages these even if a pattern matches them."""


def read_kept_keys(sources: Iterable[Source]) -> dict[str, KeptKeys]:
    """Return the keys of the zones that have some in these files, by zone. Raises ``ConfigError``."""
    kept: dict[str, KeptKeys] = {}
    for source in sources:
        # A file without these words has nothing to lose, so it is replaced even if it is damaged.
        if "ignore" in source.text or "dnssec" in source.text:
            try:
                kept.update(_iter_kept_keys(source, parse_toml(source)))
            except ValueError, TypeError, KeyError, AttributeError:
                message = f"{source.name} has an invalid [[zones]] table; qdns plan shows where"
                raise ConfigError([Diagnostic(message, "invalid-value", source.name)]) from None
    return kept


def _iter_kept_keys(source: Source, tables: dict[str, Any]) -> Iterator[tuple[str, KeptKeys]]:
    for table in tables.get("zones", ()):
        if "ignore" in table or "dnssec" in table:
            apex = from_text(table["name"])
            written = table.get("ignore", ())
            ignore = {
                text: grant_from_text(text) for text in ([written] if isinstance(written, str) else written)
            }
            listed = _read_listed(source, table, apex) if ignore else ()
            yield format_name(apex), KeptKeys(ignore, table.get("dnssec"), listed)


def _read_listed(source: Source, table: dict[str, Any], apex: Name) -> Container[RRsetKey]:
    """Return the RRsets that a table lists, as far as they can be read."""
    text = textwrap.dedent(table.get("records", ""))
    if "file" in table and (path := source.base / table["file"]).is_file():
        with suppress(OSError):
            text = open_text(path.read_bytes()).read()
    try:
        return parse(text, apex, DEFAULT_TTL).places
    except BadZoneFile as bad:
        return bad.others.places if bad.others else ()


def with_kept_keys(text: str, kept: KeptKeys) -> str:
    """Return the exported file of one zone with these keys, and without the records that they ignore."""
    own, separator, placeholders = text.partition(PLACEHOLDERS_HEAD)
    tables = tomli.loads(own)
    (zone,) = tables["zones"]
    records = zone.pop("records", None)
    if records is None:  # it is a secondary zone now, which has neither key
        return text

    exported = [
        pattern for pattern in zone.pop("ignore", ()) if grant_from_text(pattern) not in kept.ignore.values()
    ]
    if patterns := [*kept.ignore, *exported]:
        zone["ignore"] = patterns
    if kept.dnssec is not None:
        zone["dnssec"] = kept.dnssec
    zone["records"] = _without_ignored(records, from_text(zone["name"]), kept) if kept.ignore else records
    head = "".join(takewhile(lambda line: line.startswith("#"), own.splitlines(keepends=True)))
    return head + toml_document(tables) + separator + placeholders


def _without_ignored(records: str, apex: Name, kept: KeptKeys) -> str:
    """Leave out the records of other programs, whose later updates ``qdns apply`` would revert."""
    try:
        contents = parse(records, apex, DEFAULT_TTL)
    except BadZoneFile:
        return records  # the check of the export reports it
    if (apex, RRSIG) in contents.places:  # the signatures of another signer need all records
        return records
    ignore = GrantSet(kept.ignore.values())

    def is_listed(name: Name, type_: int) -> bool:
        if (
            not ignore.covers(name, type_)
            or (name, type_) in kept.listed
            or (name == apex and type_ in (SOA, NS))
        ):
            return True
        return type_ == NS and (name, DS) in contents.places and is_listed(name, DS)

    listed = [rrset for rrset in contents.rrsets if is_listed(rrset.name, rrset.type)]
    return write_records(apex, listed, contents.default_ttl)
