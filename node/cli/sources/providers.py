"""What the readers for Route 53, Cloudflare and octoDNS have in common."""

import re

import dns.exception
import dns.name

from node.cli.sources.source import Loss, ZoneBuilder
from node.zone.zone_file import ProblemKind
from node.zone.zone_file_entries import without_strings

ALIAS = "aliases are not available: use a service or plain records"
ROUTING = "routing policies are not taken over: create a service"
PROXIED = "Cloudflare answers with the addresses of its proxy, but the cluster would publish those behind it"
"""Kinds of losses."""
_OCTAL = re.compile(r"\\([0-3][0-7]{2})")


def unescape_octal(text: str) -> str:
    r"""Replace escapes such as ``\052``."""
    return _OCTAL.sub(lambda match: chr(int(match[1], 8)), text)


def quote_text(text: str) -> str:
    """Return a text as a quoted string of a zone file, which may be longer than 255 bytes."""
    return '"{}"'.format(text.replace("\\", "\\\\").replace('"', '\\"'))


def start_zone(name: str, place: str) -> ZoneBuilder:
    """Return an empty zone in which a target without a final dot is a full name, as it is for providers."""
    zone = ZoneBuilder(name)
    zone.add("$ORIGIN .", place)
    return zone


def add_record(
    zone: ZoneBuilder, owner: str, ttl: int, type_: str, data: str, place: str, comment: str = ""
) -> None:
    """Add a record of a provider, or a loss if a zone file would give it another meaning."""
    # In a zone file, "a;b.example" would end at the semicolon, and "@" would be the origin.
    unquoted = without_strings(data)
    problem = "its data has special characters of zone files"
    if not any(mark in unquoted for mark in ";()") and "@" not in unquoted.split():
        try:
            name = dns.name.from_text(owner)
            if name.is_subdomain(dns.name.from_text(zone.name)):
                zone.add(f"{name} {ttl} IN {type_} {data}" + (f" ; {comment}" if comment else ""), place)
                return
            problem = "it is not inside the zone"
        except dns.exception.DNSException as error:
            problem = str(error)
    zone.losses.append(Loss(str(ProblemKind.INVALID), place, f"{owner} {type_} {data}: {problem}"))
