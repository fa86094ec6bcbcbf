"""Finds the answer, authority and additional sections of a response.

The algorithm is that of RFC 1034 section 4.3.2. The functions only read the zones, so any thread may call them.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import Enum

import msgspec

from node.dns.slots import Choice
from node.dns.tree_walk import (
    TARGET_LABELS_MAX,
    NameLocation,
    NameStatus,
    VaryingNode,
    addresses_for,
    as_owner,
    count_labels,
    enabled_rrset,
    glue_for,
    locate,
    signatures,
)
from node.dns.zone_chain import Proof, ZoneChain, has_chain
from node.zone.budget import charge
from node.zone.name import NAME_BYTES_MAX, ROOT, Name, iter_ancestors, parent
from node.zone.name_tree import NameNode
from node.zone.rrset import ANY, CNAME, DNAME, DS, NEGATIVE_TTL_LIMIT, NS, NSEC, RRSIG, SOA, RRset
from node.zone.zone import Zone, negative_ttl

STEPS_MAX = 16
"""Maximum number of CNAMEs and DNAMEs that are followed for one question."""
FOLLOWED_VARIANTS_MAX = 16
"""Maximum number of variants of an alias's target. The answer table has each of them again for each alias."""


class AnswerKind(Enum):
    """Result of a lookup, with its rcode."""

    ANSWER = "answer", 0
    NODATA = "nodata", 0
    REFERRAL = "referral", 0
    NXDOMAIN = "nxdomain", 3
    OVERFLOW = "overflow", 6
    """A DNAME would make the name too long (RFC 6672 section 2.2)."""
    OUTSIDE = "outside", 5
    """The name is in none of our zones."""
    BROKEN = "broken", 2
    """The zone has no SOA, or it is disabled."""

    @property
    def rcode(self) -> int:
        """The rcode of RFC 1035 section 4.1.1 and RFC 2136 section 2.2."""
        return self.value[1]


@dataclass(frozen=True, slots=True)
class Answer:
    """The sections of a response, with the RRsets in the order they are sent.

    A referral needs all of ``glue``; ``additional`` records are optional (RFC 9471).
    """

    kind: AnswerKind
    authoritative: bool
    answer: tuple[RRset, ...] = ()
    authority: tuple[RRset, ...] = ()
    glue: tuple[RRset, ...] = ()
    additional: tuple[RRset, ...] = ()
    source: Name = ROOT
    """The name, wildcard, delegation or denying zone that the answer comes from."""
    choice: Choice | None = None
    """The variants of the last RRset in ``answer``. A response must have one of them in its place."""

    def with_variant(self, number: int) -> "Answer":
        """Return the answer with one variant of ``choice``, signed if its RRset is."""
        assert self.choice is not None
        is_signed = self.answer[-1].type == RRSIG
        variant = msgspec.structs.replace(self.choice.rrset, rdatas=self.choice.variants[number])
        owner = self.answer[-1].name
        # Keep the aliases that led here. Replace the last RRset, and its RRSIG if one follows.
        aliases = self.answer[:-2] if is_signed else self.answer[:-1]
        rrsets = [*aliases, as_owner(variant, owner)]
        if is_signed:
            rrsets.append(RRset(owner, RRSIG, variant.ttl, self.choice.sign(variant)))
        return replace(self, answer=tuple(rrsets), choice=None)


def lookup(zones: Mapping[Name, Zone], name: Name, type_: int, *, dnssec: bool = False) -> Answer:
    """Answer a query of class IN, following CNAMEs and DNAMEs within the zone.

    ``dnssec`` adds signatures and denial of existence (RFC 4035 section 3.1). A name outside all zones is no
    error: its answer has the kind ``OUTSIDE``. Raises ``OverBudget`` if the caller has set a ``Budget`` and the
    lookup exceeds it.
    """
    zone = zone_for(zones, name, type_)
    if zone is None:
        return Answer(AnswerKind.OUTSIDE, authoritative=True)
    walk = _Walk(zones, zone, type_, dnssec=dnssec)
    labels = 0
    for _ in range(STEPS_MAX + 1):
        target = walk.step(name)
        if target is None or not is_followed(zones, zone, target, type_):
            break
        labels += count_labels(target)
        if target in walk.seen or labels > TARGET_LABELS_MAX:
            break  # a resolver follows the rest of the aliases itself
        name = target
    return walk.answer()


def is_followed(zones: Mapping[Name, Zone], zone: Zone, target: Name, type_: int) -> bool:
    """Say whether a response goes on at the target of a zone's CNAME or DNAME: only if that zone answers for it.

    BIND and Knot do the same, and resolvers ask again for records of another zone (RFC 2181 section 5.4.1). So a
    failover in one zone changes no response of another, however many CNAMEs lead there.
    """
    target_zone = zone_for(zones, target, type_)
    return target_zone is not None and target_zone.name == zone.name


def zone_for(zones: Mapping[Name, Zone], name: Name, type_: int) -> Zone | None:
    """Return the zone that answers for a name and type, or None if we have none.

    This is the closest enclosing zone. The DS at an apex is an exception: the parent zone answers for it, if
    that zone is ours (RFC 4035 section 3.1.4.1).
    """
    if type_ == DS and name in zones:
        above = _closest_zone(zones, parent(name))
        if above is not None and name != above.name:
            return above
    return _closest_zone(zones, name)


def _closest_zone(zones: Mapping[Name, Zone], name: Name) -> Zone | None:
    return next((zones[ancestor] for ancestor in iter_ancestors(name) if ancestor in zones), None)


class _Walk:
    """One lookup across the CNAMEs and DNAMEs of a zone, with the sections so far."""

    def __init__(self, zones: Mapping[Name, Zone], zone: Zone, type_: int, *, dnssec: bool) -> None:
        self.zones = zones
        self.zone = zone
        self.type = type_
        self.dnssec = dnssec
        self.seen: set[Name] = set()
        self.kind = AnswerKind.OUTSIDE
        self.source = ROOT
        self.authoritative = True
        self.answers: list[RRset] = []
        self.authorities: list[RRset] = []
        self.expansions: list[Proof] = []
        """Proofs that the names answered by wildcards do not exist. The proof for the queried name comes last."""
        self.glue: tuple[RRset, ...] = ()
        self.additional: list[RRset] = []
        self.choice: Choice | None = None

    def step(self, name: Name) -> Name | None:
        """Look up one name; return the next name to look up, or None at the end."""
        self.seen.add(name)
        zone = self.zone
        soa = enabled_rrset(zone.node(zone.name), SOA)
        if soa is None:
            self.kind = AnswerKind.BROKEN
            return None
        location = locate(zone, name, self.type)
        self.source = location.owner
        match location.status:
            case NameStatus.CUT:
                self._add_referral(zone, location)
            case NameStatus.DNAME:
                return self._follow_dname(location, name)
            case NameStatus.MISSING:
                self._add_denial(self._missing_kind(zone, name), zone, soa, location, name)
            case NameStatus.EXACT | NameStatus.WILDCARD:
                return self._answer_from_node(zone, soa, location, name)
        return None

    def answer(self) -> Answer:
        """Return the sections without duplicate additional records."""
        for proof in self.expansions:
            self._add_proof([proof])
        present = {(rrset.name, rrset.type) for rrset in (*self.answers, *self.authorities, *self.glue)}
        additional = {
            (rrset.name, rrset.type, rrset.rdatas): rrset
            for rrset in self.additional
            if rrset.type == RRSIG or (rrset.name, rrset.type) not in present
        }
        return Answer(
            self.kind,
            self.authoritative,
            tuple(self.answers),
            tuple(self.authorities),
            self.glue,
            tuple(additional.values()),
            self.source,
            self.choice,
        )

    def _answer_from_node(self, zone: Zone, soa: RRset, location: NameLocation, name: Name) -> Name | None:
        """Answer from the node of the name, or of the wildcard for it (RFC 4592 section 3.3)."""
        rrset = _select_rrset(location.node, self.type)
        if rrset is None:
            alias = enabled_rrset(location.node, CNAME)
            if alias is None:
                self._add_denial(AnswerKind.NODATA, zone, soa, location, name)
                return None
            self._add_answer(zone, location, alias, name)
            if isinstance(location.node, VaryingNode) and location.node.is_selected_alias:
                return None  # the resolver follows it, so that no answer needs two choices
            return Name(alias.rdatas[0].lower())
        if self.type == RRSIG:
            self.kind = AnswerKind.ANSWER
            self.answers += _split_by_ttl(rrset, name)
            self._prove_expansion(zone, location, name)
            return None
        self._add_answer(zone, location, rrset, name)
        # With the queried name as owner: the target "." of an SVCB record means the owner (RFC 9460 section 2.5).
        self.additional += addresses_for(zone, as_owner(rrset, name), dnssec=self.dnssec)
        return None

    def _add_answer(self, zone: Zone, location: NameLocation, rrset: RRset, owner: Name) -> None:
        self.kind = AnswerKind.ANSWER
        choice = location.node.choices.get(rrset.type) if isinstance(location.node, VaryingNode) else None
        if choice is not None and self.answers and len(choice.variants) > FOLLOWED_VARIANTS_MAX:
            return  # the resolver asks for the target of the last alias itself
        self.choice = choice
        self.answers += self._signed(location.node, rrset, owner)
        self._prove_expansion(zone, location, owner)

    def _prove_expansion(self, zone: Zone, location: NameLocation, owner: Name) -> None:
        """If a wildcard answers, prove that the name itself does not exist (RFC 4035 section 3.1.3.3)."""
        if self.dnssec and location.status is NameStatus.WILDCARD and has_chain(zone):
            self.expansions = ZoneChain(zone).prove_expansion(owner, location.encloser) + self.expansions

    def _follow_dname(self, location: NameLocation, name: Name) -> Name | None:
        """Answer with a DNAME and the CNAME made from it (RFC 6672 section 3.1)."""
        rrset = enabled_rrset(location.node, DNAME)
        assert rrset is not None
        if rrset not in self.answers:  # an RRset has no duplicates (RFC 2181 section 5)
            self.answers += self._signed(location.node, rrset, rrset.name)
        target = Name(name[: -len(location.owner)] + rrset.rdatas[0].lower())
        if len(target) > NAME_BYTES_MAX:
            self.kind = AnswerKind.OVERFLOW
            return None
        self.kind = AnswerKind.ANSWER
        self.answers.append(RRset(name, CNAME, rrset.ttl, (target,)))
        return None if self.type == CNAME else target

    def _add_referral(self, zone: Zone, location: NameLocation) -> None:
        """Refer the client to the name servers of a delegation (RFC 1034 section 4.3.2 step 3b)."""
        if not self.answers:
            # AA is about the first name in the answer. So it stays set if an alias of ours led here.
            self.authoritative = False
        self.kind = AnswerKind.REFERRAL
        servers = enabled_rrset(location.node, NS)
        assert servers is not None
        self.authorities.append(servers)
        if self.dnssec and has_chain(zone):
            ds = enabled_rrset(location.node, DS)
            if ds is None:
                # A validator accepts an unsigned child only with a proof that there is no DS (RFC 4035 section
                # 3.1.4).
                self._add_proof(ZoneChain(zone).prove_nodata(location.owner))
            else:
                self.authorities += self._signed(location.node, ds, location.owner)
        self.glue, optional_addresses = glue_for(zone, servers)
        self.additional += optional_addresses

    def _missing_kind(self, zone: Zone, name: Name) -> AnswerKind:
        """Return NODATA for the DS of a child zone of ours that the parent does not delegate.

        NXDOMAIN would deny all names below it, too (RFC 8020). A signed parent can only prove that the name
        does not exist.
        """
        is_apex = self.type == DS and name in self.zones and name != zone.name
        return AnswerKind.NODATA if is_apex and not has_chain(zone) else AnswerKind.NXDOMAIN

    def _add_denial(self, kind: AnswerKind, zone: Zone, soa: RRset, location: NameLocation, name: Name) -> None:
        """Add the SOA and the proof for NXDOMAIN or NODATA; the SOA has the negative TTL (RFC 2308 section 3)."""
        self.kind = kind
        self.source = zone.name
        limit = location.node.get(NEGATIVE_TTL_LIMIT)
        ttl = negative_ttl(soa) if limit is None else min(negative_ttl(soa), limit.ttl)
        apex = zone.node(zone.name)
        assert apex is not None
        self.authorities += self._signed(apex, msgspec.structs.replace(soa, ttl=ttl), zone.name)
        if not self.dnssec or not has_chain(zone):
            return
        chain = ZoneChain(zone)
        if kind is AnswerKind.NXDOMAIN:
            self._add_proof(chain.prove_nxdomain(name, location.encloser))
        elif location.status is NameStatus.WILDCARD:
            self._add_proof(chain.prove_wildcard_nodata(name, location.encloser))
        else:
            self._add_proof(chain.prove_nodata(name))

    def _signed(self, node: NameNode, rrset: RRset, owner: Name) -> list[RRset]:
        """Return an RRset with this owner, and its signatures if the client wants DNSSEC."""
        shown = as_owner(rrset, owner)
        return [shown, *signatures(node, shown)] if self.dnssec else [shown]

    def _add_proof(self, proofs: list[Proof]) -> None:
        for proof in proofs:
            self.authorities += [rrset for rrset in proof if rrset not in self.authorities]


def _select_rrset(node: NameNode, type_: int) -> RRset | None:
    """Return the RRset that answers the type; for ANY one RRset is enough (RFC 8482 section 4.1)."""
    if type_ != ANY:
        return enabled_rrset(node, type_)
    shown = [rrset for rrset in node.rrsets if rrset.is_served]
    plain = [rrset for rrset in shown if rrset.type not in (RRSIG, NSEC)]
    return next(iter(plain or shown), None)


def _split_by_ttl(signed: RRset, owner: Name) -> list[RRset]:
    """Return signatures with the TTL of the covered RRset, which is a field of each (RFC 4034 section 3.1.4)."""
    charge(len(signed.rdatas))
    groups: dict[int, list[bytes]] = {}
    for rdata in signed.rdatas:
        groups.setdefault(int.from_bytes(rdata[4:8], "big"), []).append(rdata)
    return [RRset(owner, RRSIG, ttl, tuple(rdatas)) for ttl, rdatas in groups.items()]
