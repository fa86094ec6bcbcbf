"""Find out how far a secondary is behind, from the serial that it answers with."""

from typing import Literal

from node.responses.secondaries import SecondaryLag
from node.state.apply.catalogs import catalog_of
from node.state.model.zone_settings import settings_index, zone_settings
from node.state.state import State, iter_events_after
from node.zone.name import Name, plain
from node.zone.serial import is_newer

LATE_S = 60
"""Seconds that a secondary may be behind without a warning; less if the SOA refresh is shorter."""

UNSIGNED_TEXT = "answers without a valid TSIG signature; check its key and its clock"

Serial = int | Literal["missing", "unsigned", "unreachable"]
"""The serial in a secondary's answer, or why there is none."""


def find_lag(state: State, name: Name, secondary: str, serial: Serial, now_ms: int) -> SecondaryLag:
    """Compare the answer of a secondary (``ip:port``) with a zone of the State."""
    zone, text = state.zones[name], plain(name)
    if serial == zone.serial:
        return SecondaryLag(text, secondary, "current", zone.serial, zone.serial)
    if serial == "unreachable":
        return SecondaryLag(text, secondary, serial, None, zone.serial, None, f"{secondary} does not answer")
    if serial == "unsigned":
        return SecondaryLag(text, secondary, serial, None, zone.serial, None, f"{secondary} {UNSIGNED_TEXT}")
    oldest = zone.history[0].index if zone.history else settings_index(zone)
    index = next((delta.index for delta in zone.history if delta.serial_from == serial), oldest)
    event = next(iter_events_after(state, index - 1), None)
    # A change that has a time in the future must not hide a lag.
    behind_s = None if event is None else abs(now_ms - event.at_ms) // 1000
    is_late = behind_s is None or behind_s > min(LATE_S, zone_settings(zone).refresh_s)
    if serial == "missing":  # only a catalog says that the secondary should have the zone
        catalog = catalog_of(state, name)
        is_expected = is_late and catalog is not None and secondary in catalog.secondaries
        warning = f"{secondary} does not serve {text}" if is_expected else ""
        return SecondaryLag(text, secondary, serial, None, zone.serial, None, warning)
    warning = f"{secondary} has serial {serial} of {text}, the cluster has {zone.serial}"
    if is_newer(serial, zone.serial):
        return SecondaryLag(text, secondary, "ahead", serial, zone.serial, None, warning)
    return SecondaryLag(text, secondary, "behind", serial, zone.serial, behind_s, warning if is_late else "")
