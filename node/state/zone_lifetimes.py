"""The lifetimes of zones, and the serials with which a zone continues after a deleted one of its name."""

import msgspec

from node.state.state import State, ZoneLifetime
from node.zone import serial as serials
from node.zone.name import Name
from node.zone.zone import Zone, with_serial

DELETED_ZONES_MAX = 20_000
"""Limit of deleted zones in ``State.zone_lifetimes``."""
_EXPORT_STEP = 1_000_000
_UNIXTIME_STEP = 30 * _EXPORT_STEP


def zone_lifetime(state: State, name: Name) -> ZoneLifetime:
    """Return the lifetime of a zone. An unknown zone may be a forgotten one, so it begins after all of those."""
    whole = state.whole
    return whole.zone_lifetimes.get(name, ZoneLifetime(whole.forgotten_deletion_index + 1))


RESTORED = "restored"
"""The only key of ``State.serial_floor``."""


def continued_serial(state: State, name: Name, serial: int) -> int:
    """Return ``serial`` if it is newer than those of the deleted zones of this name, else the one after theirs.

    Secondaries may still have a deleted zone. One that has its serial 7 would ignore the new zone up to serial 7,
    and then apply the changes from 7 to 8 to the records of the deleted zone.

    A restored cluster does not know the zones that its backup lacked. So an unknown zone that would start at 1 starts
    above the restore's step. Any other serial stays: with a higher one, secondaries would ignore the zone's old primary
    after a rollback.
    """
    last = zone_lifetime(state, name).last_serial
    if serial == 1 and name not in state.whole.zone_lifetimes:
        last = state.whole.serial_floor.get(RESTORED)
    if last is None:
        return serial
    # The default, 1, is newer than 2701011451. But a policy may go on from there to 2027010100, which is older.
    return serial if serial != 1 and serials.is_newer(serial, last) else serials.add(last, 1)


def exported_serial(state: State, zone: Zone) -> int:
    """Return a round serial well above the zone's, with which a zone that is made from its export starts.

    The real serial would make exports differ after each change, and be too low after the next one. This one stays the
    same for a million changes, or for about a year if the serials are dates or times, and is at least as far ahead.
    """
    step = _UNIXTIME_STEP if state.serial_policies.get(zone.name) == "unixtime" else _EXPORT_STEP
    return (zone.serial // step + 2) * step % serials.MODULUS


def first_serial(state: State, name: Name, serial: int) -> int:
    """Return the serial of a new zone whose configuration file has this one.

    A restore may have raised the former zone above its ``exported_serial``. Other serials are the operator's choice.
    """
    is_exported = serial > 0 and serial % _EXPORT_STEP == 0
    return max(serial, continued_serial(state, name, 1)) if is_exported else serial


def with_continued_serial(state: State, zone: Zone) -> Zone:
    """Return a zone with its ``continued_serial``.

    The serial of a secondary zone is its primary's, and that of a zone with signatures is covered by them.
    """
    if zone.is_signed or zone.name in state.secondary_zones:
        return zone
    return with_serial(zone, continued_serial(state, zone.name, zone.serial), ())


def start_lifetime(state: State, zone: Zone, index: int, first_event: int, at_ms: int) -> ZoneLifetime:
    """Return the lifetime of a zone that is created."""
    last_serial = _unpassed_serial(state, zone)
    if zone.name in state.secondary_zones:  # until its first transfer, its serial means nothing
        last_serial = zone_lifetime(state, zone.name).last_serial
    return ZoneLifetime(index, first_event, at_ms, last_serial=last_serial)


def lifetime_with_serial(state: State, zone: Zone) -> ZoneLifetime:
    """Return the lifetime of a zone that is deleted or replaced, with the serial above which the next one starts."""
    unpassed = _unpassed_serial(state, zone)
    last_serial = zone.serial if unpassed is None else unpassed
    return msgspec.structs.replace(zone_lifetime(state, zone.name), last_serial=last_serial)


def _unpassed_serial(state: State, zone: Zone) -> int | None:
    """Return the last serial of the deleted zones of this name, unless the zone has a newer one.

    For example, a zone is deleted at serial 500, and a secondary zone with serial 10 takes its place. If that is
    deleted too, the next zone must still start above 500.
    """
    last = zone_lifetime(state, zone.name).last_serial
    return None if last is None or serials.is_newer(zone.serial, last) else last


def without_old_lifetimes(state: State) -> State:
    """At the limit, forget the older half of the deleted zones."""
    lifetimes = state.zone_lifetimes
    if len(lifetimes) - len(state.zones) <= DELETED_ZONES_MAX:
        return state
    # This is rare and not charged: a client with a small budget must still be able to delete its zone.
    deletions = sorted((row.deleted_index, zone) for zone, row in lifetimes.items() if row.deleted_index)
    forgotten = deletions[: DELETED_ZONES_MAX // 2]
    for _, zone in forgotten:
        lifetimes = lifetimes.delete(zone)
    newest_index, _ = forgotten[-1]
    return msgspec.structs.replace(state, zone_lifetimes=lifetimes, forgotten_deletion_index=newest_index)
