"""A secondary that knows only zone transfers (RFC 1995, RFC 5936) and the lookup of RFC 1034 and RFC 4592."""

from collections.abc import Callable, Iterable

import dns.message
import dns.rdata
import dns.rrset
from dns.rdatatype import CNAME, SOA

from tests.visitors.messages import Record, Response, iter_records


class Secondary:
    """The copy of one zone."""

    def __init__(self, zone: str) -> None:
        self.zone = zone
        self.serial = 0
        """0 before the first transfer."""
        self._nodes: dict[str, set[tuple[int, dns.rdata.Rdata]]] = {}
        """The records of each name, with their TTLs."""

    def refresh(self, transfer: Callable[[bytes], Iterable[bytes]]) -> None:
        """Ask for AXFR the first time, and then for IXFR. ``transfer`` returns the messages for a query."""
        query = dns.message.make_query(self.zone, "IXFR" if self.serial else "AXFR", id=0)
        if self.serial:
            query.authority.append(
                dns.rrset.from_text(f"{self.zone}.", 0, "IN", "SOA", f". . {self.serial} 0 0 0 0")
            )
        messages = (
            dns.message.from_wire(packet, one_rr_per_rrset=True) for packet in transfer(query.to_wire())
        )
        first, *rrsets = (rrset for message in messages for rrset in message.answer)
        if rrsets and rrsets[0].rdtype != SOA:
            self._nodes.clear()  # the whole zone follows
        is_adding = True
        for rrset in rrsets:
            if rrset.rdtype == SOA:
                is_adding = not is_adding
                continue
            records = self._nodes.setdefault(rrset.name.to_text(omit_final_dot=True), set())
            if is_adding:
                records.add((rrset.ttl, rrset[0]))
            else:
                records.remove((rrset.ttl, rrset[0]))
        self._nodes = {name: records for name, records in self._nodes.items() if records}
        self.serial = first[0].serial

    def ask(self, name: str, type_: str) -> Response:
        """Return the records at the name itself: those of the type, or its CNAME."""
        encloser = name
        while not self._exists(encloser):
            encloser = encloser.partition(".")[2]
        owner = name if encloser == name else f"*.{encloser}"
        if not self._exists(owner):
            return Response("NXDOMAIN", frozenset())
        records = (
            record
            for ttl, rdata in self._nodes.get(owner, ())
            if rdata.rdtype == CNAME or rdata.rdtype.name == type_
            for record in iter_records(name, ttl, rdata)
        )
        return Response("NOERROR", frozenset(records))

    def records_at(self, name: str) -> set[Record]:
        """Return the addresses or the CNAME that the zone has at exactly this name."""
        return {record for ttl, rdata in self._nodes.get(name, ()) for record in iter_records(name, ttl, rdata)}

    def _exists(self, name: str) -> bool:
        return name in self._nodes or any(other.endswith(f".{name}") for other in self._nodes)
