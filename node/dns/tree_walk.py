"""Finds names in a zone: closest encloser, wildcards and additional records (RFC 1034 section 4.3.2).

Additional records come from the same zone only. The functions only read the zone, so any thread may call them.

Searches call ``charge``, so they raise ``OverBudget`` if the caller has set a budget. A query has one only while its
zone has used up its time (``node.dns.server.time_limit``).
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import Enum
from itertools import islice

import msgspec

from node.dns.slots import Choice
from node.zone.budget import charge
from node.zone.name import (
    LABEL_BYTES_MAX,
    NAME_BYTES_MAX,
    ROOT,
    Name,
    is_within,
    wildcard_of,
)
from node.zone.name_tree import NameNode
from node.zone.rrset import AAAA, DNAME, DS, MESSAGE_BYTES_MAX, MX, NS, NSEC3, RRSIG, SRV, A, RRset, served_ttl
from node.zone.zone import Zone

_NOTHING = NameNode()


class NameStatus(Enum):
    """Result of the search for a name in a zone."""

    EXACT = "the name exists, perhaps as an empty non-terminal"
    WILDCARD = "a wildcard stands for the name"
    MISSING = "the name does not exist"
    CUT = "the name is delegated, or lies below a delegation"
    DNAME = "the name lies below a DNAME"


@dataclass(frozen=True, slots=True)
class NameLocation:
    """Node at which the search for a name ended.

    ``owner`` and ``node`` are those of the name, the wildcard, the delegation or the DNAME. ``encloser`` is the
    closest encloser (RFC 4592 section 3.3.1).
    """

    status: NameStatus
    owner: Name
    node: NameNode
    encloser: Name


class VaryingNode(NameNode, frozen=True, gc=False):
    """A name whose records differ by client class, or from one response to the next."""

    common: NameNode | None = None
    """The node as the zone itself has it, or None."""
    choices: Mapping[int, Choice] = {}
    """By type: the variants of which a response has one."""
    is_selected_alias: bool = False
    """A service selects the target of its CNAME."""


def enabled_rrset(node: NameNode | None, type_: int) -> RRset | None:
    """Return the RRset of this type if it is served."""
    rrset = None if node is None else node.get(type_)
    return rrset if rrset is not None and rrset.is_served else None


def locate(zone: Zone, name: Name, type_: int) -> NameLocation:
    """Find a name in its zone. A DS at a delegation belongs to this zone (RFC 4035 section 3.1.4.1)."""
    encloser = zone.name
    node = zone.node(zone.name) or _NOTHING
    path = _names_down_to(name, zone.name)
    charge(len(path))
    # Go from the apex down: the highest delegation or DNAME hides everything below it.
    for ancestor in path:
        child_node = zone.node(ancestor)
        if child_node is not None and child_node.visible_children and not child_node.plain:
            # This is an empty non-terminal, as most names above a deep one are.
            encloser = ancestor
            node = child_node
            continue
        if child_node is None or not child_node.is_visible or is_nsec3_only(child_node):
            return _locate_missing(zone, name, encloser)
        encloser = ancestor
        node = child_node
        if ancestor != zone.name and enabled_rrset(node, NS) and not (ancestor == name and type_ == DS):
            return NameLocation(NameStatus.CUT, ancestor, node, ancestor)
        if ancestor != name and enabled_rrset(node, DNAME):
            return NameLocation(NameStatus.DNAME, ancestor, node, ancestor)
    return NameLocation(NameStatus.EXACT, name, node, encloser)


def signatures(node: NameNode, rrset: RRset) -> list[RRset]:
    """Return the RRSIGs of an RRset, with its owner and TTL (RFC 4034 section 3)."""
    signed = enabled_rrset(node, RRSIG)
    if signed is None:
        return []
    covering = rrset.type.to_bytes(2, "big")
    # The rdatas are sorted, and start with the covered type.
    start = bisect_left(signed.rdatas, covering)
    rdatas = signed.rdatas[start : bisect_right(signed.rdatas, covering, start, key=lambda rdata: rdata[:2])]
    return [RRset(rrset.name, RRSIG, served_ttl(rrset), rdatas)] if rdatas else []


def as_owner(rrset: RRset, owner: Name) -> RRset:
    """Return the RRset with another owner, as in the expansion of a wildcard."""
    return rrset if rrset.name == owner else msgspec.structs.replace(rrset, name=owner)


def _names_down_to(name: Name, apex: Name) -> list[Name]:
    """Return the names from the apex down to ``name``."""
    path = [name]
    position = 0
    apex_start = len(name) - len(apex)
    while position < apex_start:
        position += 1 + name[position]
        path.append(Name(name[position:]))
    path.reverse()
    return path


def _locate_missing(zone: Zone, name: Name, encloser: Name) -> NameLocation:
    """Return the wildcard of the closest encloser for a name that does not exist, if there is one."""
    if len(encloser) + 2 <= NAME_BYTES_MAX:
        source = wildcard_of(encloser)
        node = zone.node(source)
        if node is not None and node.is_visible:
            return NameLocation(NameStatus.WILDCARD, source, node, encloser)
    return NameLocation(NameStatus.MISSING, name, _NOTHING, encloser)


def is_nsec3_only(node: NameNode) -> bool:
    """Say whether the node has only an NSEC3 record, so that its name does not exist (RFC 5155 section 7.2.8)."""
    # RRsets are sorted by type, so the first one rules out most nodes.
    if node.children or (node.plain and node.plain[0].type < RRSIG) or node.get(NSEC3) is None:
        return False
    return {rrset.type for rrset in node.rrsets} <= {NSEC3, RRSIG}


SVCB = 64
HTTPS = 65
NAME_STARTS = {NS: 0, MX: 2, SRV: 6, SVCB: 2, HTTPS: 2}
"""Offset of the target name in the rdata, for the types whose answers have additional records."""
ADDITIONAL_TARGETS_MAX = 32
"""Maximum number of targets per RRset for which additional records are added."""
_MESSAGE_ADDRESSES_MAX = MESSAGE_BYTES_MAX // 16
"""An address record takes at least 16 bytes."""
TARGET_LABELS_MAX = 320
"""Maximum number of labels in the targets that are looked up, for an RRset or a chain of aliases. Each takes a step."""


def count_labels(name: Name) -> int:
    """Return the number of labels without the root."""
    count = position = 0
    while length := name[position]:
        count = count + 1
        position = position + 1 + length
    return count


def addresses_for(zone: Zone, rrset: RRset, *, dnssec: bool) -> list[RRset]:
    """Return the addresses that the zone has for the targets of an RRset."""
    additional: list[RRset] = []
    labels = 0
    for target in islice(targets_of(rrset), ADDITIONAL_TARGETS_MAX):
        if not is_within(target, zone.name):
            continue
        labels += count_labels(target)
        if labels > TARGET_LABELS_MAX:
            break
        location = locate(zone, target, A)
        if location.status not in (NameStatus.EXACT, NameStatus.WILDCARD):
            if location.status is NameStatus.CUT:
                additional += _glue(zone, target)
            continue
        # Resolvers keep additional records for all their clients (RFC 7871 section 7.3.1), and would not ask for an
        # answer by class or weight.
        if _is_varying(zone, target, location):
            continue
        for type_ in (A, AAAA, *((rrset.type,) if rrset.type in (SVCB, HTTPS) else ())):
            addresses = enabled_rrset(location.node, type_)
            if addresses is not None:
                shown = as_owner(addresses, target)
                additional.append(shown)
                if dnssec:
                    additional += signatures(location.node, shown)
    return additional


def _is_varying(zone: Zone, name: Name, location: NameLocation) -> bool:
    """Say whether the records for a name differ by client class or by weight."""
    # A wildcard does not stand for the name in a class that has the next closer name.
    return isinstance(location.node, VaryingNode) or (
        location.status is NameStatus.WILDCARD
        and isinstance(zone.node(_names_down_to(name, location.encloser)[1]), VaryingNode)
    )


def glue_for(zone: Zone, servers: RRset) -> tuple[tuple[RRset, ...], list[RRset]]:
    """Return the required glue of a delegation, and optional addresses (RFC 9471)."""
    needed: list[RRset] = []
    optional: list[RRset] = []
    records = 0
    for number, target in enumerate(targets_of(servers)):
        if records > _MESSAGE_ADDRESSES_MAX:
            break  # the response is truncated anyway
        if is_within(target, servers.name):
            for rrset in _glue(zone, target):
                needed.append(rrset)
                records += len(rrset.rdatas)
        elif number < ADDITIONAL_TARGETS_MAX and is_within(target, zone.name):
            optional += _glue(zone, target)
    return tuple(needed), optional


def _glue(zone: Zone, target: Name) -> list[RRset]:
    """Return the addresses at exactly this name, even below a delegation."""
    node = zone.node(target)
    # Glue is the same for all classes.
    node = node.common if isinstance(node, VaryingNode) else node
    if node is None:
        return []
    return [rrset for rrset in node.plain if rrset.type in (A, AAAA) and not rrset.disabled]


def targets_of(rrset: RRset) -> Iterator[Name]:
    """Yield the unique target names in an RRset."""
    start = NAME_STARTS.get(rrset.type)
    if start is None:
        return
    targets: set[Name] = set()
    is_last_field = rrset.type not in (SVCB, HTTPS)
    for rdata in rrset.rdatas:
        charge(2 + len(rdata) // 32)
        name = Name(rdata[start:].lower()) if is_last_field else _name_at(rdata, start)
        if name is None:
            continue
        # RFC 9460 section 2.5.2: a SVCB record's "." means the owner, unless the record is an alias (priority 0).
        if name == ROOT and rrset.type in (SVCB, HTTPS):
            if rdata[:2] == b"\x00\x00":
                continue
            name = rrset.name
        if name not in targets:
            targets.add(name)
            yield name


def _name_at(rdata: bytes, start: int) -> Name | None:
    """Return the uncompressed name at an offset in an rdata, in lower case; None if there is no valid one."""
    position = start
    end = min(len(rdata), start + NAME_BYTES_MAX)
    while position < end and 0 < (length := rdata[position]) <= LABEL_BYTES_MAX:
        position += 1 + length
    if position >= end or rdata[position]:
        return None
    return Name(rdata[start : position + 1].lower())
