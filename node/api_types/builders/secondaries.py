"""Find out how far a secondary is behind, from the serial that it answers with."""

from functools import partial
from typing import Literal

from node.api_types.secondaries import SecondaryLag
from node.state.apply.catalogs import catalog_of
from node.state.event_queries import iter_events_after
from node.state.model.zone_settings import apex_index, zone_settings
from node.state.state import State
from node.state.zone_lifetimes import zone_lifetime
from node.state.zone_queries import is_read_only, why_read_only
from node.util.shell import quote_word
from node.zone.name import Name, format_name
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import SOA
from node.zone.serial import MODULUS, add, is_newer
from node.zone.zone import Zone, soa_with_serial

LATE_S = 60
"""Seconds that a secondary may be behind without a warning; less if the SOA refresh is shorter."""

_SERIAL_MARGIN = 1000
"""How far the advised serial exceeds that of the secondary.

The very next serial would not do, because another secondary may already use it for other data.
"""
_INCREMENT_MAX = MODULUS // 2 - 1
"""A serial that is raised by more does not count as newer (RFC 1982 section 3.1)."""

UNSIGNED_TEXT = "answers without a valid TSIG signature; check its key and its clock"

Serial = int | Literal["missing", "failing", "unsigned", "unreachable"]
"""The serial in a secondary's answer, or why there is none. "failing" is SERVFAIL for a zone that it should have."""


def find_lag(state: State, name: Name, secondary: str, serial: Serial, now_ms: int) -> SecondaryLag:
    """Compare the answer of a secondary (``ip:port``) with a zone of the State."""
    zone = state.zones[name]
    text = format_name(name)
    make_lag = partial(SecondaryLag, zone=text, secondary=secondary, serial=None, cluster_serial=zone.serial)
    if serial == zone.serial:
        return make_lag(state="current", serial=zone.serial)
    if serial == "unreachable":
        return make_lag(state=serial, warning=f"{secondary} does not answer")
    if serial == "unsigned":
        return make_lag(state=serial, warning=f"{secondary} {UNSIGNED_TEXT}")

    late_s = min(LATE_S, zone_settings(zone).refresh_s)
    if serial == "failing":  # this is normal until the first transfer of a new zone
        is_new = abs(now_ms - zone_lifetime(state, name).created_ms) <= 1000 * late_s
        warning = "" if is_new else f"{secondary} answers SERVFAIL for {text}; check its transfers"
        return make_lag(state="missing", warning=warning)

    oldest = zone.history[0].index if zone.history else apex_index(zone)
    index = next((delta.index for delta in zone.history if delta.serial_from == serial), oldest)
    event = next(iter_events_after(state, index - 1), None)
    # A change that has a time in the future must not hide a lag.
    behind_s = None if event is None else abs(now_ms - event.at_ms) // 1000
    is_late = behind_s is None or behind_s > late_s
    if serial == "missing":  # only a catalog says that the secondary should have the zone
        catalog = catalog_of(state, name)
        is_expected = is_late and catalog is not None and secondary in catalog.secondaries
        return make_lag(state=serial, warning=f"{secondary} does not serve {text}" if is_expected else "")

    warning = f"{secondary} has serial {serial} of {text}, the cluster has {zone.serial}"
    # At a distance of exactly 2^31, neither serial is newer, and the secondary does not transfer either.
    if not is_newer(zone.serial, serial):
        warning += f": it is ahead and ignores our changes. {_advise_on_higher_serial(state, zone, serial)}"
        return make_lag(state="ahead", serial=serial, warning=warning)
    return make_lag(state="behind", serial=serial, behind_s=behind_s, warning=warning if is_late else "")


def _advise_on_higher_serial(state: State, zone: Zone, serial: int) -> str:
    """Say how to make a secondary with this serial transfer the zone.

    The secondary's answer may be forged, so the decision is left to the operator.
    """
    name = format_name(zone.name)
    force = f"force a transfer on the secondary; with BIND: rndc retransfer {quote_word(name)}"
    if is_read_only(state, zone):
        return f"The zone is {why_read_only(state, zone.name)}, so {force}"
    distance = (serial - zone.serial) % MODULUS
    if distance >= _INCREMENT_MAX:
        return f"One change cannot raise our serial that far, so {force}"

    soa = zone.get(zone.name, SOA)
    assert soa is not None
    raised = add(zone.serial, min(distance + _SERIAL_MARGIN, _INCREMENT_MAX))
    value = rdata_to_text(SOA, soa_with_serial(soa, raised).rdatas[0])
    command = f"qdns record set {quote_word(name)} SOA {quote_word(value)}"
    return f"If the cluster has the right data, raise its serial: {command}"
