"""Which NSEC or NSEC3 records prove that a name or type does not exist (RFC 4035 section 3.1.3, RFC 5155 section 7.2).

The records of a zone form a sorted chain, in which each one names the next. So a record whose span contains a name
proves that the name does not exist: ``a.example. NSEC d.example.`` denies ``b.example.``. NXDOMAIN also needs a
proof that no wildcard stands for the name. The only wildcard that could is the one below the closest encloser,
which is the longest ancestor that exists.

NSEC3 sorts hashes, which do not show where the closest encloser is. So NXDOMAIN for ``x.y.example.`` takes up to
three records: one that matches ``example.``, one whose span contains the next closer name ``y.example.``, and one
whose span contains ``*.example.``.

An unsigned zone gives no proofs. A proof takes at most 11 hashed names. ``worker/denial.c`` has the same rules.
"""

from functools import lru_cache

from node.dns.tree_walk import enabled_rrset, signatures
from node.zone.budget import charge
from node.zone.dnssec.signer import hashed_owner, read_parameters
from node.zone.name import NAME_BYTES_MAX, Name, iter_ancestors, parent
from node.zone.rrset import NSEC, NSEC3, NSEC3PARAM, RRset
from node.zone.zone import Zone

Proof = tuple[RRset, ...]
"""An NSEC or NSEC3 record with its signatures."""

_FIND_STEPS = 10
"""The steps that a search for an NSEC3 record costs in a ``Budget``, without its iterations."""

cached_owner = lru_cache(maxsize=256)(hashed_owner)
"""``hashed_owner`` with a cache, because the answers of one name repeat the same proofs for each type."""


def has_chain(zone: Zone) -> bool:
    """Say whether the zone has an NSEC or NSEC3 chain."""
    apex = zone.node(zone.name)
    return enabled_rrset(apex, NSEC) is not None or read_parameters(enabled_rrset(apex, NSEC3PARAM)) is not None


class ZoneChain:
    """The NSEC or NSEC3 records of a zone in canonical order.

    A proof may name a record twice. The record that denies the name itself comes last.
    """

    def __init__(self, zone: Zone) -> None:
        self.zone = zone
        self.parameters = read_parameters(enabled_rrset(zone.node(zone.name), NSEC3PARAM))
        """Iterations and salt of NSEC3."""
        self.apex = zone.name
        self.is_hashed = self.parameters is not None
        self.type = NSEC3 if self.is_hashed else NSEC
        self.owners = zone.nsec3_owners if self.is_hashed else zone.nsec_owners

    def find(self, name: Name, *, is_exact: bool = False) -> list[Proof]:
        """Return the name's record, or else the one whose span contains the name, unless ``is_exact``."""
        owner: Name | None = name
        if self.parameters is not None:
            charge(_FIND_STEPS + self.parameters[0])
            owner = cached_owner(name, self.zone.name, *self.parameters)
        if owner is None or not self.owners:
            return []
        # The chain is a ring: a hash before the first owner is in the span of the last record.
        proof = self.proof(owner if is_exact else self.owners.at_or_before(owner))
        return [proof] if proof else []

    def proof(self, owner: Name) -> Proof:
        """Return the record of an owner with its signatures; empty if there is none."""
        rrset = self.zone.get(owner, self.type)
        node = self.zone.node(owner)
        if node is None or rrset is None or rrset.disabled:
            return ()
        return rrset, *signatures(node, rrset)

    def prove_nxdomain(self, name: Name, encloser: Name) -> list[Proof]:
        """Prove that neither the name nor a wildcard for it exists."""
        encloser, exists, denied = self._deny(name, encloser)
        wildcard = Name(b"\x01*" + encloser)
        if len(wildcard) > NAME_BYTES_MAX:
            return exists + denied
        return exists + self.find(wildcard) + denied

    def prove_expansion(self, name: Name, encloser: Name) -> list[Proof]:
        """Prove that the name does not exist, so that a wildcard answers for it."""
        # The closest encloser needs no proof: the number of labels in the answer's RRSIG shows it.
        return self._deny(name, encloser)[2]

    def prove_wildcard_nodata(self, name: Name, encloser: Name) -> list[Proof]:
        """Prove that the wildcard that answers for the name does not have the type."""
        _, exists, denied = self._deny(name, encloser)
        return exists + self.find(Name(b"\x01*" + encloser), is_exact=self.is_hashed) + denied

    def prove_nodata(self, name: Name) -> list[Proof]:
        """Prove that a name does not have the type. Empty non-terminals have no NSEC, opt-out delegations no NSEC3."""
        own_proof = self.find(name, is_exact=self.is_hashed)
        if own_proof or name == self.apex:
            return own_proof
        # Without a record of its own, the name is in an opt-out span (RFC 5155 section 7.2.4).
        _, exists, denied = self._deny(name, parent(name))
        return exists + denied

    def _deny(self, name: Name, encloser: Name) -> tuple[Name, list[Proof], list[Proof]]:
        """Return the closest provable encloser, the proof that it exists, and the proof that the name does not."""
        if not self.is_hashed:
            # The two names in an NSEC record show the closest encloser, too.
            return encloser, [], self.find(name)
        # This list goes from the name up, so the entry before an encloser is its next closer name.
        names = list(iter_ancestors(name))
        absent = names.index(encloser)
        if exists := self.find(encloser, is_exact=True):
            return encloser, exists, self.find(names[absent - 1])
        # With opt-out, the lower names may have no record. Bisect: to try each of 127 labels would take as many hashes.
        present = apex = names.index(self.apex)
        if absent == apex:
            return encloser, [], self.find(names[absent - 1])
        while present - absent > 1:
            middle = (absent + present) // 2
            if self.find(names[middle], is_exact=True):
                present = middle
            else:
                absent = middle
        return names[present], self.find(names[present], is_exact=True), self.find(names[absent])
