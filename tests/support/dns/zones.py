"""Zones from text, and short forms of queries and responses."""

from collections.abc import Iterable, Mapping

import dns.flags
import dns.message
import dns.rcode
import dns.rdatatype

from node.dns.lookup import Answer, lookup
from node.dns.query_types import QueryClient, RespondSettings, Send, View
from node.dns.respond import respond
from node.zone.files.zone_file import parse
from node.zone.name import Name, from_text, to_text
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import RRset, type_from_text, type_to_text
from node.zone.zone import Zone, new_zone

SOA_LINE = "@ 300 IN SOA ns1 hostmaster 1 7200 900 1209600 60\n@ NS ns1\nns1 A 192.0.2.1\n"


def zone(origin: str, text: str, *, with_apex: bool = True) -> Zone:
    """Build a zone from zone file lines. SOA, NS and the server's address are added."""
    name = from_text(origin)
    return new_zone(name, parse((SOA_LINE if with_apex else "") + text, name, 300).rrsets, 1)


def zones(texts: Mapping[str, str]) -> dict[Name, Zone]:
    return {from_text(origin): zone(origin, text) for origin, text in texts.items()}


def ask(zone_map: Mapping[Name, Zone], question: str, **options: bool) -> Answer:
    name, type_ = question.split()
    return lookup(zone_map, from_text(name), type_from_text(type_), **options)


def lines(rrsets: Iterable[RRset]) -> list[str]:
    """Return the records as ``"name type rdata"``, sorted."""
    return sorted(
        f"{to_text(rrset.name)} {type_to_text(rrset.type)} {rdata_to_text(rrset.type, rdata)}"
        for rrset in rrsets
        for rdata in rrset.rdatas
    )


def view(zone_map: Mapping[Name, Zone], settings: RespondSettings | None = None, *, ready: bool = True) -> View:
    return View(zone_map, ready, "ns1", settings or RespondSettings())


UDP = QueryClient("192.0.2.99", "udp")
TCP = QueryClient("192.0.2.99", "tcp")


def exchange(packet: bytes, view_: View, client: QueryClient = UDP, rotation: int = 0) -> dns.message.Message:
    """Answer a packet with ``respond`` and parse the response with dnspython."""
    outcome = respond(packet, client, view_, rotation)
    assert isinstance(outcome, Send), outcome
    return dns.message.from_wire(outcome.packet)


def query(question: str, **options: object) -> bytes:
    name, type_ = question.split()
    return dns.message.make_query(name, type_, **options).to_wire()  # type: ignore[arg-type]


def flags(answer: dns.message.Message) -> str:
    """Return the flags as dig prints them."""
    return dns.flags.to_text(answer.flags)


def texts(section: Iterable[object]) -> list[str]:
    """Return the records as ``"name ttl class type rdata"``, sorted."""
    return sorted(line for rrset in section for line in str(rrset).split("\n"))
