"""Names, types and zones in paths and bodies."""

import ipaddress
import re
from collections.abc import Iterable
from functools import lru_cache
from heapq import nsmallest

from node.api.http.problem_details import Problem, invalid_body
from node.state.model.command import ZoneSettings
from node.state.model.zone_settings import zone_settings
from node.state.state import State, ZoneView
from node.state.zone_defaults import initial_settings
from node.util.shell import quote_word
from node.util.text import and_more
from node.zone.contact import contact_problem, extract_address
from node.zone.name import (
    TEXT_CHARACTERS_MAX,
    BadName,
    Name,
    encode_labels,
    format_name,
    from_labels,
    from_text,
    iter_ancestors,
    iter_labels,
    sort_key,
    to_text,
    unescape_hyphen,
)
from node.zone.octal_escapes import refuse_octal_escapes
from node.zone.rdata_text import rdata_from_input
from node.zone.reverse import reverse_zones
from node.zone.rrset import BadRdata, type_from_text
from node.zone.zone import Zone

_SHOWN_ZONES_MAX = 5
_URL = re.compile(r"://|[/:][^.]*$")
"""A scheme, or a path or port after the last dot. Other labels may have a slash (RFC 2317)."""


@lru_cache(maxsize=256)  # most requests name one of a few zones
def read_name(text: str, origin: Name | None = None) -> Name:
    """Read a name; the final dot may be left out. Raises ``Problem``."""
    try:
        refuse_octal_escapes(text)
        return from_text(text, origin) if text == "@" else from_text(text)
    except BadName as error:
        raise Problem("invalid", f"{text[:TEXT_CHARACTERS_MAX]!r} is not a valid name: {error}") from None


def read_pattern(text: str) -> str:
    """Read a pattern of names; return it in ASCII and in lower case. Raises ``Problem``."""
    try:
        return encode_labels(unescape_hyphen(text)).lower()
    except BadName as error:
        detail = f"{text[:TEXT_CHARACTERS_MAX]!r} is not a valid pattern: {error}"
        raise Problem("invalid", detail, "write each international label in full, without * or ?") from None


def require_zone_name(state: State, apex: Name) -> None:
    """Raise ``Problem`` if a new zone would be named after an IP address, a network or a URL."""
    if apex in state.zones:
        return
    # The advice is part of the detail, because fields of forms show no hints.
    text = format_name(apex)
    if network := _as_network(text.partition("%")[0]):
        first, *others = reverse_zones(network)
        zones = f"the zones {first} to {others[-1]}" if others else f"the zone {first}"
        what = "a network" if "/" in text else "an IP address"
        raise Problem("invalid", f"{text} is {what}, not a zone name; for reverse DNS, create {zones}")
    if _URL.search(text):
        raise Problem("invalid", f"{text} is not a zone name; enter only the domain, such as example.com")


def _as_network(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network | None:
    try:
        return ipaddress.ip_network(text, strict=False)
    except ValueError:
        return None


def read_host(text: str, zone: Name) -> Name:
    """Read the name of a host: one without a dot lies in the zone, others are absolute. Raises ``Problem``."""
    if "." in text or text == "@":
        return read_name(text, zone)
    return read_name(f"{text}.{to_text(zone).lstrip('.')}")


def read_type(text: str) -> int:
    """Read a record type. Raises ``Problem``."""
    try:
        return type_from_text(text.upper())
    except BadRdata as error:
        hint = "a mnemonic such as AAAA, or TYPE65"
        if text[:1].isdigit() or text.upper() == "IN":
            hint = (
                "the type follows the name, without TTL and class: qdns record set NAME A 192.0.2.1 --ttl 300"
            )
        raise Problem("invalid", str(error), hint) from None


def read_rdatas(type_: int, texts: Iterable[str], origin: Name | None, where: str) -> list[bytes]:
    """Read records of this type; ``where`` is the list in the body. Raises ``Problem`` with all errors."""
    rdatas: list[bytes] = []
    faults: list[tuple[str, str]] = []
    for position, text in enumerate(texts):
        try:
            rdatas.append(rdata_from_input(type_, text, origin))
        except BadRdata as error:
            faults.append((f"{where}/{position}", str(error)))
    if faults:
        raise invalid_body(faults)
    return rdatas


def read_contact(text: str, zone: Name) -> Name:
    """Read an SOA's mailbox: a name, or an e-mail address (RFC 1035 section 8). Raises ``Problem``."""
    local, at, domain = extract_address(text).rpartition("@")
    # An escaped @ is part of a name. Clients send such a stored contact back when they change another setting.
    if not at or text == "@" or local.endswith("\\"):
        return read_host(text, zone)
    try:
        return from_labels([local.encode(), *iter_labels(from_text(domain))])
    except BadName as error:
        raise Problem("invalid", f"{text!r} is not a valid mailbox: {error}") from None


def require_valid_contact(state: State, apex: Name, contact: Name) -> None:
    """Raise ``Problem`` if a zone would get a new contact that no mail can reach."""
    problem = contact_problem(contact, apex)
    if problem and (apex not in state.zones or zone_settings(state.zones[apex]).contact != contact):
        raise Problem("invalid", problem)


def closest_zone(state: State, name: Name) -> Zone | None:
    """Return the longest of our zones that holds the name, or None."""
    for ancestor in iter_ancestors(name):
        zone = state.zones.get(ancestor)
        if zone is not None:
            return zone
    return None


def named_zone(state: State, text: str, name: Name | None = None) -> Zone:
    """Return the zone that a path names; ``-`` is the longest that holds ``name``. Raises ``Problem``."""
    if text == "-" and name is not None:
        zone = closest_zone(state, name)
        if zone is None:
            raise no_zone_problem(state, name)
        return zone
    apex = read_name(text)
    zone = state.zones.get(apex)
    if zone is None:
        above = closest_zone(state, apex)
        if above:
            hint = (
                f"it is in the zone {format_name(above.name)}: qdns record show {quote_word(format_name(apex))}"
            )
        else:
            hint = _zones_hint(state)
        raise Problem("not_found", f"there is no zone {format_name(apex)}", hint)
    return zone


def default_settings(apex: Name, servers: tuple[Name, ...]) -> ZoneSettings:
    """Return the default settings for a zone with these name servers. Raises ``Problem``."""
    try:
        return initial_settings(apex, servers)
    except BadName as error:
        raise Problem("invalid", str(error), "choose a shorter name") from None


def no_zone_problem(state: State, name: Name) -> Problem:
    """Return the problem for a name in none of our zones."""
    return Problem(
        "not_found",
        f"{format_name(name)} is not in any zone of this cluster",
        _zones_hint(state),
    )


def _zones_hint(state: State) -> str:
    names = [format_name(name) for name in sorted(nsmallest(_SHOWN_ZONES_MAX, state.zones), key=sort_key)]
    if isinstance(state, ZoneView):
        return f"your scopes are only for: {', '.join(sorted(map(format_name, state.readable)))}"
    if not names:
        return "there are no zones yet; create one: qdns zone create NAME"
    more = len(state.zones) - len(names)
    shown = ", ".join(names) + and_more(more)
    return f"the zones are: {shown}"
