"""The data of the records that a change has removed and added, for the lines and the filter of Activity."""

from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_address

from node.api.record_index import record_text, records_of
from node.state.changes.audit import read_changes
from node.state.state import AuditEntry
from node.state.texts.sentences import CHANGES_BYTES_MAX
from node.util.cancellation import until_cancelled
from node.util.text import and_more, has_any
from node.zone.name import format_name
from node.zone.rrset import SOA, RRset

VALUES_SHOWN = 3


def describe_values(entry: AuditEntry) -> str:
    """Return a text such as "192.0.2.1 → 192.0.2.2"; empty for a large change, or one that is not only of records."""
    if len(entry.changes) > CHANGES_BYTES_MAX:
        return ""
    changes = read_changes(entry)
    if changes.zones or changes.objects:
        return ""
    removed: list[str] = []
    added: list[str] = []
    kept: list[str] = []
    for _, before, after in changes.records:
        old = _read_values(before)
        new = _read_values(after)
        removed += (value for value in old if value not in new)
        added += (value for value in new if value not in old)
        kept += new
    # With a new TTL or comment, the data still says which records are meant.
    return " → ".join(map(_list_some, filter(None, (removed, added)))) or _list_some(kept)


def has_record(entry: AuditEntry, spellings: frozenset[str]) -> bool:
    """Return whether a word is in the name or data of a record that an entry has changed.

    Reading large changes, such as imports, would make the filter slow. They are searched only for a whole address.
    """
    addresses = set(_iter_addresses(spellings))
    if any(has_any(format_name(name), spellings) for name, _ in entry.rrsets):
        return True
    if len(entry.changes) > CHANGES_BYTES_MAX and not any(address in entry.changes for address in addresses):
        return False
    for _, before, after in until_cancelled(read_changes(entry).records):
        rrset = after or before
        assert rrset is not None
        old = _read_values(before)
        new = _read_values(after)
        if has_any(" ".join((format_name(rrset.name), *(old.keys() ^ new.keys() or new))).lower(), spellings):
            return True
    return False


def _iter_addresses(spellings: frozenset[str]) -> Iterator[bytes]:
    for word in spellings:
        with suppress(ValueError):
            yield ip_address(word).packed


def _read_values(rrset: RRset | None) -> dict[str, None]:
    return {} if rrset is None or rrset.type == SOA else dict.fromkeys(map(record_text, records_of(rrset)))


def _list_some(values: list[str]) -> str:
    distinct = list(dict.fromkeys(values))
    return ", ".join(distinct[:VALUES_SHOWN]) + and_more(len(distinct) - VALUES_SHOWN)
