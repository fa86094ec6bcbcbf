"""Select the part of an audit entry that concerns one name.

One entry can change many zones. Somebody who asks about one of them must not find its lines behind those of the others.
"""

from collections.abc import Collection

import msgspec
from msgspec.structs import replace

from node.state.changes.audit import EVENTS_MAX, AuditedChanges, object_changes, read_changes
from node.state.changes.service_kinds import OVERRIDE
from node.state.state import AuditEntry, EventValues
from node.zone.name import Name, format_name, from_text, is_within, to_text


class _ChangedZones(msgspec.Struct):
    """The names of the zones in ``AuditedChanges``. Decoding skips the values, which can be large."""

    zones: tuple[tuple[Name, msgspec.Raw, msgspec.Raw], ...] = ()
    records: tuple[tuple[Name, msgspec.Raw, msgspec.Raw], ...] = ()


def zones_of_entry(entry: AuditEntry) -> Collection[str]:
    """Return the zones that an entry changed, with final dots."""
    if entry.zones:
        return entry.zones
    zones = {event.subject for event in entry.events if event.kind.startswith(("zone.", "dnssec."))}
    if len(entry.events) == EVENTS_MAX and entry.changes:  # the events of further zones were not kept
        changed = msgspec.msgpack.decode(entry.changes, type=_ChangedZones)
        zones.update(map(to_text, {zone for zone, _, _ in (*changed.zones, *changed.records)}))
    return zones


def select_part(entry: AuditEntry, name: Name) -> AuditEntry | None:
    """Return an entry with only its changes at or below a domain name, or of an object with this name.

    The result is the entry itself if nothing was left out, and None if the entry is not about the name.
    """
    if entry.zones and all(is_within(from_text(zone), name) for zone in entry.zones):
        return entry

    text = format_name(name)
    whole = read_changes(entry)
    changes = _select_changes(whole, name)
    rrsets = tuple(key for key in entry.rrsets if is_within(key[0], name))
    has_event = any(_is_at_or_below(_subject_of(event), text) for event in entry.events)
    if not (has_event or rrsets or changes != AuditedChanges(missing=whole.missing)):
        return None

    # The event of a changed record names the zone, which is above the record's name.
    events = tuple(
        event
        for event in entry.events
        if _is_at_or_below(_subject_of(event), text) or _is_at_or_below(text, _subject_of(event))
    )
    if changes == whole and events == entry.events and rrsets == entry.rrsets:
        return entry
    encoded = b"" if changes == AuditedChanges() else msgspec.msgpack.encode(changes)
    return replace(entry, events=events, changes=encoded, rrsets=rrsets)


def _select_changes(whole: AuditedChanges, name: Name) -> AuditedChanges:
    text = format_name(name)
    object_names = (
        format_name(change.key[0]) if change.kind is OVERRIDE else change.name
        for change in object_changes(whole)
    )
    return AuditedChanges(
        zones=tuple(row for row in whole.zones if is_within(row[0], name)),
        records=tuple(
            (zone, before, after)
            for zone, before, after in whole.records
            if (rrset := before or after) and is_within(rrset.name, name)
        ),
        missing=whole.missing,
        class_rrsets=tuple(row for row in whole.class_rrsets if is_within(row[0][1], name)),
        class_maps=tuple(map_name for map_name in whole.class_maps if map_name == text),
        objects=tuple(
            change
            for change, object_name in zip(whole.objects, object_names, strict=True)
            if _is_at_or_below(object_name, text)
        ),
        limited=tuple(row for row in whole.limited if is_within(row[0], name)),
        metadata=tuple(row for row in whole.metadata if is_within(row[0], name)),
        leases=tuple(lease for lease in whole.leases if is_within(lease.key.name, name)),
    )


def _subject_of(event: EventValues) -> str:
    return event.subject.partition(" ")[0].rstrip(".")


def _is_at_or_below(text: str, parent: str) -> bool:
    return text == parent or text.endswith(f".{parent}")
