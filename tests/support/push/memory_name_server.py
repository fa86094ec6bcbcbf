"""A name server in memory that follows the RFCs for queries, dynamic updates and zone transfers."""

from collections.abc import Callable, Iterator
from typing import Any

import dns.flags
import dns.message
import dns.name
import dns.opcode
import dns.query
import dns.rcode
import dns.rdataclass
import dns.rrset
import dns.tsig
import pytest
from dns.rdatatype import AAAA, CNAME, DNAME, NS, SOA, A

from node.push import rfc2136
from tests.support.push.servers import KEY_NAME, SECRET

APEX = dns.name.from_text("example.org")
_KEY = dns.tsig.Key(KEY_NAME, SECRET, "hmac-sha256")
_UDP_BYTES_MAX = 512
_CHAIN_MAX = 4


def parse_line(line: str) -> dns.rrset.RRset:
    """Return the record of a line such as ``www 60 A 192.0.2.1``; names are relative to example.org."""
    name, ttl, type_, text = line.split(maxsplit=3)
    owner = dns.name.from_text(name, APEX)
    return dns.rrset.from_text_list(owner, int(ttl), "IN", type_, [text], origin=APEX, relativize=False)


class MemoryNameServer:
    """Serves example.org to ``node.push.rfc2136``, in place of the network."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *lines: str) -> None:
        self.rrsets: dict[tuple[dns.name.Name, int], dns.rrset.RRset] = {}
        self.allows_transfers = True
        self.has_child_zones = False
        """Whether it also serves the delegated zones, which have only an SOA and an NS record."""
        self.find_error: Callable[[dns.message.Message], int] = lambda _: dns.rcode.NOERROR
        """Returns the response code with which a query or update fails. It may also raise ``TimeoutError``."""
        self.add("@ 60 SOA ns1 host 7 3600 600 86400 30", *lines)
        monkeypatch.setattr(rfc2136, "exchange_udp", self._exchange_udp)
        monkeypatch.setattr(rfc2136, "exchange_tcp", self._exchange_tcp)
        monkeypatch.setattr(dns.query, "xfr", self._transfer)

    def add(self, *lines: str) -> None:
        for line in lines:
            self._add(parse_line(line))

    def lines(self) -> set[str]:
        """Return the records except the SOA, in the form of ``parse_line``."""
        return {
            f"{name.relativize(APEX)} {rrset.ttl} {rrset.rdtype.name} {rdata.to_text(origin=APEX)}"
            for (name, type_), rrset in self.rrsets.items()
            for rdata in rrset
            if type_ != SOA
        }

    async def _exchange_udp(self, wire: bytes, *_: Any) -> bytes:
        response = self._respond(wire)
        return response.to_wire(max_size=_UDP_BYTES_MAX, prefer_truncation=True)

    async def _exchange_tcp(self, wire: bytes, *_: Any) -> bytes:
        return self._respond(wire).to_wire(max_size=65_535)

    def _transfer(self, *_: Any, **_options: Any) -> Iterator[dns.message.Message]:
        """Yield one record in each message (RFC 5936 section 2.2)."""
        if not self.allows_transfers:
            raise dns.query.TransferError(dns.rcode.REFUSED)
        for rrset in self.rrsets.values():
            for rdata in rrset:
                message = dns.message.Message()
                message.answer = [dns.rrset.from_rdata(rrset.name, rrset.ttl, rdata)]
                yield message

    def _respond(self, wire: bytes) -> dns.message.Message:
        request = dns.message.from_wire(wire, keyring=_KEY)
        response = dns.message.make_response(request)
        rcode = self.find_error(request)
        if not rcode and request.opcode() == dns.opcode.UPDATE:
            rcode = self._update(request)
        elif not rcode:
            response.flags |= dns.flags.AA
            rcode = self._answer(response, request.question[0].name, request.question[0].rdtype)
        response.set_rcode(dns.rcode.Rcode(rcode))
        return response

    # --- queries: RFC 1034 section 4.3.2, and RFC 6672 section 3.2 ---

    def _answer(self, response: dns.message.Message, name: dns.name.Name, type_: int) -> int:
        for _ in range(_CHAIN_MAX):
            if not name.is_subdomain(APEX):
                return dns.rcode.NOERROR
            cut = self._find_cut(name)
            if cut is not None and self.has_child_zones and (name, type_) == (cut.name, NS):
                response.answer.append(parse_line(f"{name} 60 NS child.example.net."))
                return dns.rcode.NOERROR
            if cut is not None and cut.rdtype == NS:
                self._refer(response, cut)
                return dns.rcode.NOERROR

            if cut is None:
                source = self._find_source(name)
                answer = self.rrsets.get((source, type_)) or self.rrsets.get((source, CNAME))
            else:
                response.answer.append(cut)
                try:
                    answer = parse_line(f"@ 60 CNAME {name.relativize(cut.name).concatenate(cut[0].target)}")
                except dns.name.NameTooLong:
                    return dns.rcode.YXDOMAIN
            if answer is None:
                response.authority.append(self.rrsets[APEX, SOA])
                return dns.rcode.NOERROR if self._has_name(source) else dns.rcode.NXDOMAIN

            response.answer.append(dns.rrset.from_rdata_list(name, answer.ttl, answer))
            if answer.rdtype == type_:
                return dns.rcode.NOERROR
            name = answer[0].target
        response.answer.clear()
        return dns.rcode.SERVFAIL

    def _find_cut(self, name: dns.name.Name) -> dns.rrset.RRset | None:
        for depth in range(len(APEX), len(name) + 1):
            above = name.split(depth)[1]
            if above != APEX and (above, NS) in self.rrsets:
                return self.rrsets[above, NS]
            if above != name and (above, DNAME) in self.rrsets:
                return self.rrsets[above, DNAME]
        return None

    def _refer(self, response: dns.message.Message, delegation: dns.rrset.RRset) -> None:
        if self.has_child_zones:
            response.authority.append(dns.rrset.from_rdata_list(delegation.name, 60, self.rrsets[APEX, SOA]))
            return
        if not response.answer:
            response.flags &= ~dns.flags.AA
        response.authority.append(delegation)
        glue_keys = [(rdata.target, type_) for rdata in delegation for type_ in (A, AAAA)]
        response.additional += [self.rrsets[key] for key in glue_keys if key in self.rrsets]

    def _has_name(self, name: dns.name.Name) -> bool:
        return any(owner.is_subdomain(name) for owner, _ in self.rrsets)

    def _find_source(self, name: dns.name.Name) -> dns.name.Name:
        """Return the name if it exists, or else the wildcard that may answer for it (RFC 4592 section 3.3.1)."""
        encloser = name
        while not self._has_name(encloser):
            encloser = encloser.parent()
        return name if encloser == name else dns.name.from_text("*", encloser)

    # --- updates: RFC 2136 sections 3.2 and 3.4.2 ---

    def _update(self, request: Any) -> int:
        wanted_rdatas: dict[tuple[dns.name.Name, int], set[Any]] = {}
        for condition in request.prerequisite:
            key = condition.name, condition.rdtype
            if condition.deleting == dns.rdataclass.NONE and key in self.rrsets:
                return dns.rcode.YXRRSET
            if condition.deleting != dns.rdataclass.NONE and key not in self.rrsets:
                return dns.rcode.NXRRSET
            if condition.deleting is None:
                wanted_rdatas.setdefault(key, set()).update(condition)
        if any(set(self.rrsets[key]) != rdatas for key, rdatas in wanted_rdatas.items()):
            return dns.rcode.NXRRSET

        for change in request.update:
            if change.deleting is None:
                self._add(change)
            else:
                self._delete(change)
        return dns.rcode.NOERROR

    def _add(self, record: dns.rrset.RRset) -> None:
        types = {type_ for name, type_ in self.rrsets if name == record.name}
        if types and (CNAME in types) != (record.rdtype == CNAME):
            return
        key = record.name, record.rdtype
        present = list(self.rrsets.get(key, ()))
        if record[0] not in present:  # Knot DNS takes a TTL only from a new record
            self.rrsets[key] = dns.rrset.from_rdata_list(record.name, record.ttl, [*present, *record])

    def _delete(self, change: dns.rrset.RRset) -> None:
        key = change.name, change.rdtype
        present = self.rrsets.get(key)
        if present is None:
            return
        kept = [rdata for rdata in present if change.deleting == dns.rdataclass.NONE and rdata not in change]
        if kept:
            self.rrsets[key] = dns.rrset.from_rdata_list(change.name, present.ttl, kept)
        elif key != (APEX, NS):
            del self.rrsets[key]
