"""The key of a lease: a record, an RRset, or a name with everything below it."""

from collections.abc import Iterator

import msgspec

from node.zone.budget import charge
from node.zone.name import Name, is_within, iter_ancestors
from node.zone.rrset import (
    RRset,
    charge_comparison,
    comparable_rdatas,
    lowercase_names,
    with_comments_of,
    with_records,
)

SUBTREE = 0
"""Type for everything at and below the name."""


class LeaseKey(msgspec.Struct, frozen=True, array_like=True, order=True):
    """The records that expire unless the lease is renewed.

    ``rdata`` selects one record of the RRset, with its names in lower case; empty means all records.
    """

    zone: Name
    name: Name
    type: int = SUBTREE
    rdata: bytes = b""

    def __post_init__(self) -> None:
        if self.rdata:
            msgspec.structs.force_setattr(self, "rdata", lowercase_names(self.type, self.rdata))

    def covers(self, zone: Name, name: Name, type_: int) -> bool:
        """Return whether the lease is on this RRset or one of its records."""
        if zone != self.zone:
            return False
        if self.type == SUBTREE:
            return is_within(name, self.name)
        return (name, type_) == (self.name, self.type)

    def applies_to(self, rrset: RRset | None) -> bool:
        """Return whether the RRset exists, with the record of this lease."""
        if rrset is None:
            return False
        if not self.rdata:
            return True
        charge(len(rrset.rdatas) // 32)
        return self.rdata in rrset.rdatas or self.rdata in comparable_rdatas(rrset.type, rrset.rdatas)


def leasable_rdatas(rrset: RRset | None) -> set[bytes]:
    """Return the enabled and disabled records of an RRset, in the form of ``LeaseKey.rdata``."""
    if rrset is None:
        return set()
    return {lowercase_names(rrset.type, rdata) for rdata in rrset.rdatas + rrset.disabled_rdatas}


def iter_lease_keys(zone: Name, rrset: RRset) -> Iterator[LeaseKey]:
    """Yield the key of each lease that would remove records of an RRset."""
    yield LeaseKey(zone, rrset.name, rrset.type)
    for rdata in leasable_rdatas(rrset):
        yield LeaseKey(zone, rrset.name, rrset.type, rdata)
    for name in iter_ancestors(rrset.name):
        if name == zone:
            break
        yield LeaseKey(zone, name)


def without_record(rrset: RRset | None, rdata: bytes) -> RRset | None:
    """Return the RRset without this record, or None if nothing is left; an empty ``rdata`` removes all."""
    if rrset is None or not rdata:
        return None
    charge_comparison(rrset.type, rrset.rdatas)
    remaining = tuple(record for record in rrset.rdatas if lowercase_names(rrset.type, record) != rdata)
    disabled = tuple(record for record in rrset.disabled_rdatas if lowercase_names(rrset.type, record) != rdata)
    if not remaining:
        return with_records(rrset, (), disabled) if disabled else None
    return with_comments_of(msgspec.structs.replace(rrset, rdatas=remaining, disabled_rdatas=disabled), rrset)
