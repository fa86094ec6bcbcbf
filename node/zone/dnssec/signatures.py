"""Check the DNSSEC signatures and the NSEC or NSEC3 chain of a zone."""

import base64
import warnings
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from itertools import chain
from typing import Literal, NamedTuple

import dns.exception
import dns.name
import dns.rdata
import dns.rdataclass
import dns.rdataset
import dns.rdatatype

from node.zone.dnssec.signer import hashed_owner, read_parameters
from node.zone.name import Name, iter_ancestors, iter_labels, to_text
from node.zone.rdata_text import dnspython_name
from node.zone.rrset import (
    DNAME,
    DNSKEY,
    DS,
    NS,
    NSEC,
    NSEC3,
    NSEC3PARAM,
    RRSIG,
    RRset,
    served_rrset,
    type_to_text,
)
from node.zone.zone import sort_names

Names = Mapping[Name, Mapping[int, RRset]]

SOON_S = 3 * 86_400
_OPT_OUT = 1
_NO_DENIAL = "there is none, so resolvers reject negative responses for this name"
_KEYS_OF_TAG_MAX = 4
_SIGNATURES_TRIED_MAX = 8
"""Resolvers also try few keys with the same tag, and few signatures of an RRset (CVE-2023-50387)."""
_PAUSE_SIGNATURES = 10
"""Number of signatures that are verified between two pauses, in about 2 ms."""


Level = Literal["error", "warning"]


class Finding(NamedTuple):
    """A problem at a name; ``type`` is 0 if it is about no single RRset."""

    level: Level
    name: Name
    type: int
    text: str

    def __str__(self) -> str:
        what = f" {type_to_text(self.type)}" if self.type else ""
        return f"{self.level}: {to_text(self.name)}{what}: {self.text}"


class SignatureCheck:
    """Checks signatures and denial of existence of a zone; times are in seconds since 1970 UTC."""

    def __init__(self, names: Names, origin: Name, now_s: int, signatures_max: int) -> None:
        self._names = names
        self._origin = origin
        self._now_s = now_s
        self._signatures_max = signatures_max
        self._cuts = {name for name, types in names.items() if NS in types and name != origin}
        self._hiding = self._cuts | {name for name, types in names.items() if DNAME in types}
        self._keys: dict[int, list[dns.rdata.Rdata]] = {}
        """The DNSKEY records by key tag."""
        self._ends: list[tuple[int, Name, int]] = []
        """For each RRset the latest end of a signature, with name and type."""

    def findings(self, pause: Callable[[], None]) -> Iterator[Finding]:
        """Yield what resolvers would reject; nothing for an unsigned zone."""
        apex = self._names.get(self._origin, {})
        if not any(RRSIG in types for types in self._names.values()):
            return
        if DNSKEY not in apex:
            yield Finding("error", self._origin, DNSKEY, "there is none, but the zone has signatures")
            return
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # cryptography warns of DSA, which dnspython can verify too
            import dns.dnssec  # noqa: PLC0415 - few nodes need its memory
        for key in _library_rdataset(apex[DNSKEY]):
            self._keys.setdefault(dns.dnssec.key_id(key), []).append(key)
        signed = {
            name: types for name, types in self._names.items() if NSEC3 in types or not self._is_hidden(name)
        }
        yield from self._signatures(signed, pause)
        yield from self._times()
        parameters = read_parameters(apex.get(NSEC3PARAM))
        if parameters is not None:
            yield from self._hashed_chain(signed, parameters, pause)
        elif NSEC in apex:
            yield from self._chain(signed, pause)
        else:
            yield Finding(
                "error",
                self._origin,
                NSEC,
                "there is none and no usable NSEC3PARAM, so resolvers reject negative responses",
            )

    def _is_hidden(self, name: Name) -> bool:
        """Return whether a name is below a delegation or DNAME: only its NSEC3 has a signature (RFC 5155)."""
        return any(above in self._hiding for above in self._up_to_origin(name) if above != name)

    # --- signatures -------------------------------------------------------------------------------

    def _signatures(self, signed: Names, pause: Callable[[], None]) -> Iterator[Finding]:
        count = 0
        # SOA and keys first: without them no other signature is valid.
        for name in dict.fromkeys((self._origin, *signed)):
            types = signed[name]
            for type_, rrset in types.items():
                if type_ == RRSIG or (name in self._cuts and type_ not in (DS, NSEC)):
                    continue
                if count >= self._signatures_max:
                    yield Finding(
                        "warning", self._origin, 0, f"only the first {count} signatures were verified"
                    )
                    return
                count += 1
                if count % _PAUSE_SIGNATURES == 0:
                    pause()
                problem = self._signature_problem(rrset, types.get(RRSIG))
                if problem is not None:
                    yield Finding("error", name, type_, problem)

    def _signature_problem(self, rrset: RRset, signatures: RRset | None) -> str | None:
        """Return why no signature of an RRset is valid."""
        import dns.dnssec  # noqa: PLC0415 - few nodes need its memory

        covering = rrset.type.to_bytes(2, "big")
        rdatas = [rdata for rdata in (signatures.rdatas if signatures else ()) if rdata[:2] == covering]
        problem = "it has no signature"
        # The latest end first. Each signature is verified at its own begin, so that ``_times`` can report all expired
        # ones in one finding.
        for rdata in sorted(rdatas, key=lambda record: record[8:12], reverse=True)[:_SIGNATURES_TRIED_MAX]:
            signature = _library_rdata(RRSIG, rdata)
            tag = int.from_bytes(rdata[16:18], "big")
            keys = self._keys.get(tag, [])[:_KEYS_OF_TAG_MAX]
            begin_s, end_s = (int.from_bytes(rdata[at : at + 4], "big") for at in (12, 8))
            try:
                dns.dnssec.validate_rrsig(
                    (dnspython_name(rrset.name), _library_rdataset(rrset)),
                    signature,  # type: ignore[arg-type]
                    {dnspython_name(self._origin): dns.rdataset.from_rdata_list(0, keys)} if keys else {},
                    now=begin_s,
                    policy=dns.dnssec.allow_all_policy,
                )
            except (dns.exception.DNSException, ValueError) as error:
                problem = f"its signature by the key {tag} is not valid: {error}"
                continue
            if begin_s > self._now_s:
                problem = f"its signature is not valid before {_date(begin_s)}"
                continue
            self._ends.append((end_s, rrset.name, rrset.type))
            return None
        return problem

    def _times(self) -> Iterator[Finding]:
        """Yield one finding for all expired signatures, and one if others expire soon."""
        ended = [end for end in self._ends if end[0] < self._now_s]
        if ended:
            end_s, name, type_ = min(ended)
            text = f"its signature expired on {_date(end_s)}"
            more = f", and those of {len(ended) - 1} other RRsets" if len(ended) > 1 else ""
            yield Finding("error", name, type_, f"{text}{more}; sign the zone again")
        ending = [end for end in self._ends if self._now_s <= end[0] < self._now_s + SOON_S]
        if ending:
            end_s, name, type_ = min(ending)
            yield Finding(
                "warning", name, type_, f"its signature expires on {_date(end_s)}; sign the zone again"
            )

    # --- denial of existence ----------------------------------------------------------------------

    def _types_at(self, name: Name, types: Mapping[int, RRset]) -> set[int]:
        """Return the types that a name's NSEC or NSEC3 must list. NSEC3 is never among them (RFC 5155 section 7.1)."""
        return {*types} & {NS, DS, RRSIG, NSEC} if name in self._cuts else {*types} - {NSEC3}

    def _chain(self, signed: Names, pause: Callable[[], None]) -> Iterator[Finding]:
        """Check that each name's NSEC leads to the next name and lists its types (RFC 4034 section 4)."""
        owners = list(sort_names(signed))
        for number, (name, following) in enumerate(zip(owners, [*owners[1:], *owners[:1]], strict=True)):
            if number % 1000 == 0:
                pause()
            denial = signed[name].get(NSEC)
            if denial is None:
                yield Finding("error", name, NSEC, _NO_DENIAL)
                continue
            rdata = denial.rdatas[0]
            end = _name_end(rdata)
            if rdata[:end].lower() != following:
                text = (
                    f"it leads to {to_text(Name(rdata[:end]))} and not to the next name, {to_text(following)}"
                )
                yield Finding("error", name, NSEC, text)
            yield from _bitmap_problem(name, NSEC, rdata[end:], self._types_at(name, signed[name]))

    def _hashed_chain(
        self, signed: Names, parameters: tuple[int, bytes], pause: Callable[[], None]
    ) -> Iterator[Finding]:
        """Check that each NSEC3 leads to the next one, and each name has one with its types (RFC 5155 section 7.1)."""
        owners = list(sort_names(name for name, types in signed.items() if NSEC3 in types))
        is_opt_out = any(signed[owner][NSEC3].rdatas[0][1] & _OPT_OUT for owner in owners)
        for owner, following in zip(owners, [*owners[1:], *owners[:1]], strict=True):
            next_hash, _ = _read_nsec3(signed[owner][NSEC3])
            if base64.b32hexencode(next_hash).lower() != next(iter_labels(following)):
                yield Finding("error", owner, NSEC3, f"it does not lead to the next one, {to_text(following)}")

        own = {
            name: types for name, types in signed.items() if NSEC3 not in types or types.keys() - {NSEC3, RRSIG}
        }
        existing = dict.fromkeys(chain.from_iterable(map(self._up_to_origin, own)))  # with empty non-terminals
        surplus: set[Name | None] = set(owners)

        for number, name in enumerate(existing):
            if number % 1000 == 0:
                pause()
            hashed = hashed_owner(name, self._origin, *parameters)
            denial = None if hashed is None else signed.get(hashed, {}).get(NSEC3)
            surplus.discard(hashed)
            if denial is not None:
                types = self._types_at(name, own.get(name, {}))
                yield from _bitmap_problem(name, NSEC3, _read_nsec3(denial)[1], types)
            elif not is_opt_out or (name in own and (name not in self._cuts or DS in own[name])):
                # With opt-out, only empty non-terminals and delegations without DS may lack one (RFC 5155 section 7.1).
                yield Finding("error", name, NSEC3, _NO_DENIAL)

        for owner in owners:
            if owner in surplus:
                yield Finding("error", owner, NSEC3, "it belongs to no name of the zone")

    def _up_to_origin(self, name: Name) -> Iterator[Name]:
        """Yield a name and those above it in the zone."""
        for ancestor in iter_ancestors(name):
            yield ancestor
            if ancestor == self._origin:
                return


def _bitmap_problem(name: Name, type_: int, bitmap: bytes, expected: set[int]) -> Iterator[Finding]:
    """Compare the listed types with those at the name (RFC 4034 section 4.1.2)."""
    listed = set()
    while len(bitmap) > 2:
        window = bitmap[0]
        length = bitmap[1]
        for at, bits in enumerate(bitmap[2 : 2 + length]):
            listed |= {window * 256 + at * 8 + bit for bit in range(8) if bits & 0x80 >> bit}
        bitmap = bitmap[2 + length :]
    if listed != expected:
        yield Finding(
            "error", name, type_, f"it lists {_types_text(listed)}, and the name has {_types_text(expected)}"
        )


def _types_text(types: set[int]) -> str:
    return " ".join(map(type_to_text, sorted(types))) or "nothing"


def _read_nsec3(rrset: RRset) -> tuple[bytes, bytes]:
    """Return the next hash and the type bitmap of an NSEC3 (RFC 5155 section 3.2)."""
    rest = rrset.rdatas[0][5 + rrset.rdatas[0][4] :]
    return rest[1 : 1 + rest[0]], rest[1 + rest[0] :]


def _name_end(rdata: bytes) -> int:
    position = 0
    while rdata[position]:
        position += 1 + rdata[position]
    return position + 1


def _date(time_s: int) -> str:
    return f"{datetime.fromtimestamp(time_s, UTC):%Y-%m-%d %H:%M} UTC"


def _library_rdata(type_: int, rdata: bytes) -> dns.rdata.Rdata:
    return dns.rdata.from_wire(dns.rdataclass.IN, dns.rdatatype.RdataType.make(type_), rdata, 0, len(rdata))


def _library_rdataset(rrset: RRset) -> dns.rdataset.Rdataset:
    rrset = served_rrset(rrset)
    rdatas = [_library_rdata(rrset.type, rdata) for rdata in rrset.rdatas]
    return dns.rdataset.from_rdata_list(rrset.ttl, rdatas)
