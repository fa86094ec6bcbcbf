"""Zones that Cloudflare exports.

They look like zone files, but the TTL 1 means "automatic", comments have settings, and the name of
the SOA record is wrong.
"""

import contextlib
import re
from pathlib import Path

from node.cli.zone_files import zone_of
from node.migrate.sources import providers
from node.migrate.sources.source import Loss, SourceZone, SourceZoneBuilder, file_line, plain_name
from node.migrate.sources.stored_records import StoredRecord, add_wildcard_copies
from node.zone.files.zone_file_entries import comment_of, iter_entries, without_comments
from node.zone.files.zone_file_outline import find_cloudflare_zone
from node.zone.name import BadName, from_text, is_within
from node.zone.rrset import NS, type_from_text

AUTOMATIC_TTL = 300
_TAGS = "cf_tags="
_PLACEHOLDER = "ME$WITH^YOUR@NAMESERVER."
"""Older exports have a name with this end in place of their name servers."""
_ADVANCED_SERVER = re.compile(r"\.foundationdns\.(com|net|org)\.$")
"""The name servers of Cloudflare's Foundation DNS, whose wildcards follow RFC 4592."""
_TARGET_TYPES = ("CNAME", "DNAME", "MX", "NS", "PTR", "SRV")
_EDITED = "the line is not in Cloudflare's export format, so its meaning is unclear"
_UNTAGGED = "older Cloudflare exports do not show proxied records: check that there are none"


def is_export(text: str) -> bool:
    """Return whether a text has the header or the tags of an export."""
    if find_cloudflare_zone(text) is not None:
        return True
    return _TAGS in text and any(_TAGS in comment_of(entry) for _, entry in iter_entries(text))


def read_export(path: Path, text: str, given: str | None) -> SourceZone:
    """Read an export; ``given`` names the zone if the header does not. Raises ``Failure``."""
    zone = SourceZoneBuilder(plain_name(zone_of(path, text, find_cloudflare_zone(text) or given)))
    added = [_add_entry(zone, entry, file_line(path, line)) for line, entry in iter_entries(text)]
    _copy_wildcards(zone, [record for record in added if record is not None])
    if _TAGS not in text:
        zone.notes.append(_UNTAGGED)
    return zone.build()


def _copy_wildcards(zone: SourceZoneBuilder, records: list[StoredRecord]) -> None:
    """Let wildcards cover the names that have only names below them, as Cloudflare's standard name servers do."""
    with contextlib.suppress(BadName):  # the command reports the zone's name
        apex = from_text(zone.name)
        inside = [record for record in records if is_within(record.name, apex)]
        servers = [record.data for record in inside if (record.name, record.type) == (apex, NS)]
        if not any(map(_ADVANCED_SERVER.search, servers)):
            add_wildcard_copies(zone, apex, inside, {record.name for record in inside})


def _add_entry(zone: SourceZoneBuilder, entry: str, place: str) -> StoredRecord | None:
    """Add an entry of the export. Return its record, unless it has none or cannot be read."""
    record = without_comments(entry)
    comment, _, tags = comment_of(entry).partition(_TAGS)
    fields = record.split(maxsplit=4)
    if fields == ["$ORIGIN", "."]:  # older exports have it, but all names are absolute anyway
        return None

    if len(fields) < 5 or entry[0].isspace() or not fields[1].isdigit() or fields[2] != "IN":
        zone.losses.append(Loss(_EDITED, place, " ".join(fields)))
        zone.add(f" {record}" if entry[0].isspace() else record, place)
        return None

    owner, ttl, _, type_, data = fields
    is_apex = owner == "@" or plain_name(owner) == zone.name
    if is_apex:
        owner = f"{zone.name}."
    if type_ == "NS" and data.endswith(_PLACEHOLDER):
        return None

    subject = f"{owner} {type_} {data}"
    if "cf-proxied:true" in tags:
        zone.losses.append(Loss(providers.PROXIED, place, subject))
    if not owner.endswith(".") or (type_ in _TARGET_TYPES and not data.endswith(".")):
        zone.losses.append(Loss(_EDITED, place, f"{subject}: a name has no final dot"))

    if type_ == "CNAME" and (is_apex or "cf-flatten-cname" in tags):
        type_ = "ALIAS"
    note = f" ; {comment.strip()}" if comment.strip() else ""
    if ttl == "1":
        ttl = str(AUTOMATIC_TTL)
    zone.add(f"{owner} {ttl} IN {type_} {data}{note}", place)
    try:
        return StoredRecord(from_text(owner), type_from_text(type_), int(ttl), data, place)
    except ValueError:  # the parser reports the line
        return None
