"""Compares the DS records of a parent zone with the keys of its child."""

from collections.abc import Iterable

from node.zone.dnssec.keys import DS_DIGESTS, is_ds_of
from node.zone.rrset import DNSKEY
from node.zone.zone import Zone


def matches_no_key(zone: Zone, ds_rdatas: Iterable[bytes]) -> bool:
    """Return whether these DS records make resolvers refuse a zone, signed or not.

    One DS that matches is enough, and resolvers ignore digest types that they do not know (RFC 6840 section 5.2).
    """
    usable = [rdata for rdata in ds_rdatas if rdata[3] in DS_DIGESTS]
    keys = zone.get(zone.name, DNSKEY)
    dnskeys = () if keys is None or keys.disabled else keys.rdatas
    for dnskey in dnskeys:
        if any(is_ds_of(zone.name, dnskey, rdata) for rdata in usable):
            return False
    return bool(usable)
