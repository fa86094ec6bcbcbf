"""The NSEC or NSEC3 records of a signed zone. An unsigned zone gives no proofs."""

from node.dns.denial import Chain
from node.dns.tree_walk import enabled_rrset, signatures
from node.zone.name import Name
from node.zone.rrset import NSEC, NSEC3, NSEC3PARAM, RRset
from node.zone.signer import hashed_owner, read_parameters
from node.zone.zone import Zone

Proof = tuple[RRset, ...]
"""An NSEC or NSEC3 record with its signatures."""


def has_chain(zone: Zone) -> bool:
    """Say whether the zone has an NSEC or NSEC3 chain."""
    apex = zone.node(zone.name)
    return enabled_rrset(apex, NSEC) is not None or read_parameters(enabled_rrset(apex, NSEC3PARAM)) is not None


class ZoneChain(Chain[Proof]):
    """Finds the records in the zone."""

    def __init__(self, zone: Zone) -> None:
        self.zone = zone
        self.parameters = read_parameters(enabled_rrset(zone.node(zone.name), NSEC3PARAM))
        """Iterations and salt of NSEC3."""
        super().__init__(zone.name, is_hashed=self.parameters is not None)
        self.type = NSEC3 if self.is_hashed else NSEC
        self.owners = zone.nsec3_owners if self.is_hashed else zone.nsec_owners

    def find(self, name: bytes, *, is_exact: bool = False) -> list[Proof]:
        """See ``Chain.find``."""
        owner: Name | None = Name(name)
        if self.parameters is not None:
            owner = hashed_owner(Name(name), self.zone.name, *self.parameters)
        if owner is None or not self.owners:
            return []
        proof = self.proof(owner if is_exact else self.owners.at_or_before(owner))
        return [proof] if proof else []

    def proof(self, owner: Name) -> Proof:
        """Return the record of an owner with its signatures; empty if there is none."""
        rrset, node = self.zone.get(owner, self.type), self.zone.node(owner)
        return () if node is None or rrset is None or rrset.disabled else (rrset, *signatures(node, rrset))
