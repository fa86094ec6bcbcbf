"""DNS messages as a resolver or a secondary sees them, read by dnspython."""

from collections.abc import Iterator
from functools import cache, lru_cache
from typing import NamedTuple

import dns.message
import dns.rcode
import dns.rdata
import dns.rdatatype
from dns.rdtypes.svcbbase import ParamKey

ADDRESS_TYPES = ("A", "AAAA")


class Record(NamedTuple):
    """A record that leads visitors somewhere. An HTTPS record counts as one for each address in its hints."""

    name: str
    type: str
    value: str
    ttl: int

    def __str__(self) -> str:
        return f"{self.name} {self.ttl} {self.type} {self.value}"


class Response(NamedTuple):
    rcode: str
    records: frozenset[Record]
    negative_ttl: int = 0
    """For how long a resolver keeps the lack of records."""


def type_of(address: str) -> str:
    return "AAAA" if ":" in address else "A"


@cache
def make_query(name: str, type_: str, *, dnssec: bool = False) -> bytes:
    return dns.message.make_query(name, type_, use_edns=0, want_dnssec=dnssec, id=0).to_wire()


@lru_cache(maxsize=20_000)  # most responses are the same after a step, and dnspython is slow
def read_response(packet: bytes) -> Response:
    message = dns.message.from_wire(packet)
    records = (
        record
        for rrset in message.answer
        for rdata in rrset
        for record in iter_records(rrset.name.to_text(omit_final_dot=True), rrset.ttl, rdata)
    )
    soas = (rrset for rrset in message.authority if rrset.rdtype == dns.rdatatype.SOA)
    negative_ttl = max((min(soa.ttl, soa[0].minimum) for soa in soas), default=0)
    return Response(dns.rcode.to_text(message.rcode()), frozenset(records), negative_ttl)


def iter_records(name: str, ttl: int, rdata: dns.rdata.Rdata) -> Iterator[Record]:
    type_ = dns.rdatatype.to_text(rdata.rdtype)
    if type_ in (*ADDRESS_TYPES, "CNAME"):
        yield Record(name, type_, rdata.to_text().removesuffix("."), ttl)
    elif type_ == "HTTPS":
        for key in (ParamKey.IPV4HINT, ParamKey.IPV6HINT):
            for address in rdata.params[key].addresses if key in rdata.params else ():
                yield Record(name, type_, address, ttl)
