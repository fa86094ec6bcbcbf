"""A validator of responses, written apart from the server: RFC 4035 section 5, RFC 5155 section 8."""

from collections.abc import Iterable, Iterator, Mapping

import dns.dnssec
import dns.message
import dns.name
import dns.rcode
import dns.rdatatype
import dns.rrset
from dns.rdatatype import CNAME, DNAME, DS, NS, NSEC, NSEC3, RRSIG, SOA

Names = dns.name.Name
Rrsets = list[dns.rrset.RRset]


class Bogus(Exception):
    """A validating resolver answers SERVFAIL; the text says why."""


def validate(
    response: dns.message.Message, name: Names, type_: int, zone: Names, keys: dns.rrset.RRset, now_s: int
) -> str:
    """Check a response from one zone; return ``answer``, ``nxdomain``, ``nodata``, ``insecure`` or ``outside``.

    ``outside``: aliases lead out of the zone, or in a circle. Raises ``Bogus``.
    """
    expanded = [*_verify(response.answer, zone, keys, now_s), *_verify(response.authority, zone, keys, now_s)]
    proof = _Proof(zone, response.authority)
    for owner, labels in expanded:
        next_closer = _last_labels(owner, labels + 2)
        if not proof.covers(next_closer if proof.is_hashed else owner):
            raise Bogus(f"{owner} comes from a wildcard, and nothing shows that it does not exist")
    name = _follow(response.answer, name, type_)
    if not name.is_subdomain(zone) or (type_ != CNAME and _find(response.answer, name, CNAME) is not None):
        return "outside"
    if _find(response.answer, name, type_) is not None:
        return "answer"
    cut = next((each for each in response.authority if each.rdtype == NS), None)
    if cut is not None:
        return proof.check_delegation(cut.name, has_ds=_find(response.authority, cut.name, DS) is not None)
    if response.rcode() == dns.rcode.NXDOMAIN:
        proof.check_nxdomain(name)
        return "nxdomain"
    proof.check_nodata(name, type_)
    return "nodata"


def _verify(section: Rrsets, zone: Names, keys: dns.rrset.RRset, now_s: int) -> Iterator[tuple[Names, int]]:
    """Verify all RRsets but name servers of a delegation and a DNAME's CNAME; yield names from wildcards."""
    for rrset in section:
        is_made = rrset.rdtype == CNAME and any(
            each.rdtype == DNAME and rrset.name.is_subdomain(each.name) and rrset.name != each.name
            for each in section
        )
        if rrset.rdtype == RRSIG or is_made or (rrset.rdtype == NS and rrset.name != zone):
            continue
        signatures = next((each for each in section if _covers_type(each, rrset)), None)
        if signatures is None:
            raise Bogus(f"{rrset.name} {dns.rdatatype.to_text(rrset.rdtype)} has no signature")
        owner = rrset.name
        if owner.is_wild() and signatures[0].labels < len(owner) - 2:
            owner = dns.name.Name((b"x", *owner.labels[1:]))  # dnspython refuses a * that comes from a wildcard
        try:
            dns.dnssec.validate((owner, rrset), (owner, signatures), {zone: keys}, now=now_s)
        except dns.dnssec.ValidationFailure as error:
            what = f"{rrset.name} {dns.rdatatype.to_text(rrset.rdtype)}"
            raise Bogus(f"{what}: {error}; {signatures[0]}") from None
        labels = signatures[0].labels
        if labels < len(rrset.name) - 1 - rrset.name.is_wild():
            yield rrset.name, labels


def _covers_type(signatures: dns.rrset.RRset, rrset: dns.rrset.RRset) -> bool:
    return (
        signatures.rdtype == RRSIG
        and signatures.name == rrset.name
        and signatures[0].type_covered == rrset.rdtype
    )


def _follow(answer: Rrsets, name: Names, type_: int) -> Names:
    """Return the name at the end of the aliases."""
    for _ in range(20):
        alias = _find(answer, name, CNAME)
        if alias is None or type_ == CNAME:
            break
        name = alias[0].target
    return name


def _find(section: Rrsets, name: Names, type_: int) -> dns.rrset.RRset | None:
    return next((each for each in section if each.name == name and each.rdtype == type_), None)


def _last_labels(name: Names, count: int) -> Names:
    return dns.name.Name(name.labels[-count:])


def _types(rdata: object) -> frozenset[int]:
    return frozenset(
        window * 256 + at * 8 + bit
        for window, bits in rdata.windows  # type: ignore[attr-defined]
        for at, byte in enumerate(bits)
        for bit in range(8)
        if byte & 0x80 >> bit
    )


class _Proof:
    """The NSEC or NSEC3 records of a response."""

    def __init__(self, zone: Names, section: Iterable[dns.rrset.RRset]) -> None:
        self._zone = zone
        records = [each for each in section if each.rdtype in (NSEC, NSEC3)]
        self.is_hashed = any(each.rdtype == NSEC3 for each in records)
        self._spans: Mapping[Names, tuple[Names, frozenset[int]]] = {
            each.name: (self._next(each[0]), _types(each[0])) for each in records
        }

    def _next(self, rdata: object) -> Names:
        if not self.is_hashed:
            return rdata.next  # type: ignore[attr-defined, no-any-return]
        return dns.name.from_text(rdata.next_name().to_text(), self._zone)  # type: ignore[attr-defined]

    def _owner(self, name: Names) -> Names:
        if not self.is_hashed:
            return name
        return dns.name.from_text(dns.dnssec.nsec3_hash(name, "", 0, 1).lower(), self._zone)

    def types(self, name: Names) -> frozenset[int] | None:
        """Return the types at a name whose record is there."""
        span = self._spans.get(self._owner(name))
        return None if span is None else span[1]

    def _span(self, name: Names) -> tuple[Names, Names] | None:
        """Return owner and next name of the record that shows that the name has no record."""
        wanted = self._owner(name)
        for owner, (end, types) in self._spans.items():
            is_inside = owner < wanted < end if owner < end else (wanted > owner or wanted < end)
            hides = not self.is_hashed and name.is_subdomain(owner) and _is_hiding(types)
            if is_inside and not hides:
                return owner, end
        return None

    def covers(self, name: Names) -> bool:
        """Return whether a record shows that a name has no record."""
        return self._span(name) is not None

    def _encloser(self, name: Names) -> Names:
        """Return the closest encloser of a name that does not exist."""
        if not self.is_hashed:
            span = self._span(name)
            if span is None:
                raise Bogus(f"nothing shows that {name} does not exist")
            return max((_common(name, each) for each in span), key=len)
        encloser = name
        below = name
        while self.types(encloser) is None:
            if encloser == self._zone:
                raise Bogus(f"nothing shows the closest encloser of {name}")
            encloser, below = encloser.parent(), encloser
        if encloser == name or not self.covers(below) or _is_hiding(self.types(encloser) or frozenset()):
            raise Bogus(f"nothing shows that {below} does not exist below {encloser}")
        return encloser

    def check_nxdomain(self, name: Names) -> None:
        """Require proof that neither the name nor a wildcard for it exists."""
        encloser = self._encloser(name)
        if encloser == name:
            raise Bogus(f"{name} is an empty non-terminal")
        if not self.covers(dns.name.Name((b"*", *encloser.labels))):
            raise Bogus(f"nothing shows that *.{encloser} does not exist")

    def check_nodata(self, name: Names, type_: int) -> None:
        """Require proof that the name, or the wildcard for it, lacks the type."""
        types = self.types(name)
        if types is None:
            encloser = self._encloser(name)
            if encloser == name:
                return  # an empty non-terminal
            types = self.types(dns.name.Name((b"*", *encloser.labels)))
            if types is None:
                raise Bogus(f"nothing shows the types of {name}")
        wrong_side = SOA in types and name != dns.name.root if type_ == DS else _is_hiding(types - {DNAME})
        if type_ in types or CNAME in types or wrong_side:
            raise Bogus(f"{name} has {sorted(types)}")

    def check_delegation(self, cut: Names, *, has_ds: bool) -> str:
        """Require the DS, or proof that there is none."""
        types = self.types(cut)
        if has_ds:
            return "secure-delegation"
        if types is None or NS not in types or types & {DS, SOA}:
            raise Bogus(f"nothing shows that {cut} has no DS")
        return "insecure"


def _is_hiding(types: frozenset[int]) -> bool:
    """Return whether names below belong to another zone, or to a DNAME (RFC 6840 section 4.1)."""
    return DNAME in types or (NS in types and SOA not in types)


def _common(first: Names, second: Names) -> Names:
    relation, _, count = first.fullcompare(second)
    del relation
    return _last_labels(first, count)
