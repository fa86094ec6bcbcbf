"""Signed zones of any kind, with signatures that nobody verifies: servers only copy them."""

import base64
import hashlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from node.zone.dnssec.keys import ZoneKey
from node.zone.dnssec.name_hash import hash_label
from node.zone.dnssec.signer import Signer
from node.zone.name import Name, from_labels, iter_ancestors, iter_labels, parent, sort_key
from node.zone.rrset import (
    DNAME,
    DS,
    GENERATED_TYPES,
    NS,
    NSEC,
    NSEC3,
    NSEC3PARAM,
    RRSIG,
    SOA,
    RRset,
    make_rrset,
)
from node.zone.zone import Zone, new_zone


def signer(apex: Name, *, is_hashed: bool) -> Signer:
    """Return a signer of this cluster whose signatures are hashes."""
    keys = [(ZoneKey(13, bytes(64), b""), lambda data: hashlib.sha512(data).digest())]
    return Signer(apex, keys, keys, 1_900_000_000, is_hashed=is_hashed)


@dataclass(frozen=True)
class Elsewhere:
    """A signer outside the cluster; with ``iterations`` it uses NSEC3."""

    keys: int = 1
    iterations: int | None = None
    salt: bytes = b""
    has_opt_out: bool = False
    signature_bytes: int = 64

    def sign(self, zone: Zone) -> Zone:
        """Return the zone, signed."""
        rrsets = [each for each in zone.iter_rrsets() if each.type not in (*GENERATED_TYPES, NSEC3PARAM)]
        if self.iterations is not None:
            head = b"\1\0" + self.iterations.to_bytes(2, "big") + bytes((len(self.salt),)) + self.salt
            rrsets.append(RRset(zone.name, NSEC3PARAM, 0, (head,)))
        rrsets = [each for each in rrsets if not each.disabled]
        types: dict[Name, set[int]] = {}
        for rrset in rrsets:
            if not self._is_hidden(zone, rrset.name):
                types.setdefault(rrset.name, set()).add(rrset.type)
        rrsets += self._denials(zone.name, types)
        signed = [each for each in rrsets if each.name in types or each.type == NSEC3]
        cuts = {name for name, present in types.items() if NS in present and name != zone.name}
        signed = [each for each in signed if each.name not in cuts or each.type in (DS, NSEC)]
        return new_zone(zone.name, [*rrsets, *self._signatures(zone.name, signed)], 1, zone.serial)

    def _is_hidden(self, zone: Zone, name: Name) -> bool:
        for above in iter_ancestors(parent(name)):
            node = zone.node(above) if len(above) >= len(zone.name) else None
            found = [] if node is None else [each.type for each in node.plain if not each.disabled]
            if DNAME in found or (NS in found and above != zone.name):
                return True
        return False

    def _denials(self, apex: Name, types: dict[Name, set[int]]) -> Iterator[RRset]:
        if self.iterations is None:
            names = sorted(types, key=sort_key)
            for name, after in zip(names, [*names[1:], *names[:1]], strict=True):
                yield RRset(name, NSEC, 60, (after + b"\0\1" + bytes((max(types[name]) & 255,)),))
            return
        shown = {
            name for name, present in types.items() if not self.has_opt_out or present != {NS} or name == apex
        }
        shown |= {above for name in shown for above in iter_ancestors(name) if len(above) >= len(apex)}
        labels = sorted({hash_label(name, self.iterations, self.salt) for name in shown})
        head = (
            bytes((1, self.has_opt_out))
            + self.iterations.to_bytes(2, "big")
            + bytes((len(self.salt),))
            + self.salt
        )
        for label, next_label in zip(labels, [*labels[1:], *labels[:1]], strict=True):
            rdata = head + b"\x14" + base64.b32hexdecode(next_label.upper())
            yield RRset(from_labels([label, *iter_labels(apex)]), NSEC3, 60, (rdata,))

    def _signatures(self, apex: Name, rrsets: Iterable[RRset]) -> Iterator[RRset]:
        found: dict[Name, list[bytes]] = {}
        for rrset in rrsets:
            for key in range(self.keys if rrset.type != SOA or self.keys < 3 else 1):
                digest = hashlib.shake_128(repr(rrset).encode() + bytes((key,))).digest(self.signature_bytes)
                rdata = rrset.type.to_bytes(2, "big") + bytes((8, key)) + bytes(14) + apex + digest
                found.setdefault(rrset.name, []).append(rdata)
        return (make_rrset(name, RRSIG, 60, rdatas) for name, rdatas in found.items())
