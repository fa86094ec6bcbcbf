"""Persistent tree of the names in a zone.

A name without RRsets but with names below it is an empty non-terminal (RFC 4592 section 2.2.2). Each name counts its
direct children, so that it exists as long as it has any. Disabled RRsets stay in the zone but are not served; a second
count has the children that responses may show.
"""

from collections import Counter
from collections.abc import Iterable
from functools import lru_cache
from operator import attrgetter
from struct import Struct

import msgspec
from immutables import Map

from node.zone.name import Name, parent
from node.zone.rrset import NSEC, RRSIG, RRset


class NameNode(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A name of the zone with its RRsets and the number of direct children."""

    plain: tuple[RRset, ...] = ()
    """The RRsets that are not in ``packed``."""
    children: int = 0
    index: int = 0
    """Log index of the latest change of an RRset here."""
    visible_children: int = 0
    """Number of direct children that responses may show."""
    packed: bytes = b""
    """The RRSIG and NSEC records of a signed name as bytes: this takes half the memory."""

    @property
    def rrsets(self) -> tuple[RRset, ...]:
        """The RRsets, sorted by type."""
        if not self.packed:
            return self.plain
        rrsets = (*self.plain, *_unpack(self.plain[0].name, self.packed))
        return rrsets if self.plain[-1].type < RRSIG else tuple(sorted(rrsets, key=_rrset_type))

    @property
    def exists(self) -> bool:
        """Return whether there is an RRset here or below."""
        return bool(self.plain) or self.children > 0

    @property
    def is_visible(self) -> bool:
        """Return whether responses may show the name: an RRset here or below is enabled."""
        if self.visible_children > 0 or self.packed:
            return True
        for rrset in self.plain:  # noqa: SIM110  # twice as fast as any(), and asked for at every change
            if not rrset.disabled:
                return True
        return False

    def get(self, type_: int) -> RRset | None:
        """Return the RRset of this type, or None."""
        for rrset in self.plain:
            if rrset.type == type_:
                return rrset
        for rrset in _unpack(self.plain[0].name, self.packed) if self.packed and type_ in _PACKED_TYPES else ():
            if rrset.type == type_:
                return rrset
        return None


_rrset_type = attrgetter("type")
_PACKED_TYPES = (RRSIG, NSEC)
_PACKED_RRSETS_MAX = 6
"""Names with more RRsets are rare, and the apex, which has more, changes all the time."""
_HEAD = Struct(">BIH")
"""Type, TTL and number of records of a packed RRset."""


def pack(node: NameNode) -> NameNode:
    """Return the node with its RRSIG and NSEC records in ``packed``, if other RRsets are left."""
    rrsets = node.plain
    if not 2 <= len(rrsets) <= _PACKED_RRSETS_MAX or node.packed:
        return node
    packed = [each for each in rrsets if each.type in _PACKED_TYPES and not (each.comment or each.disabled)]
    if not packed or len(packed) == len(rrsets):
        return node
    plain = tuple([each for each in rrsets if each not in packed])
    return NameNode(plain, node.children, node.index, node.visible_children, _pack(packed))


def _pack(rrsets: list[RRset]) -> bytes:
    parts = []
    for rrset in rrsets:
        parts.append(_HEAD.pack(rrset.type, rrset.ttl, len(rrset.rdatas)))
        for rdata in rrset.rdatas:
            parts += (len(rdata).to_bytes(2, "big"), rdata)
    return b"".join(parts)


@lru_cache(maxsize=2048)
def _unpack(name: Name, packed: bytes) -> list[RRset]:
    """Return the packed RRsets. A change looks at the same ones several times."""
    rrsets = []
    position = 0
    while position < len(packed):
        type_, ttl, count = _HEAD.unpack_from(packed, position)
        position += _HEAD.size
        rdatas = []
        for _ in range(count):
            end = position + 2 + (packed[position] << 8 | packed[position + 1])
            rdatas.append(packed[position + 2 : end])
            position = end
        rrsets.append(RRset(name, type_, ttl, tuple(rdatas)))
    return rrsets


NO_NODE = NameNode()
"""The node of a name that does not exist."""


class TreeEditor:
    """Collects changes of a zone's names, and applies them to the large map at once.

    A thousand changes below one name change that name only once.
    """

    def __init__(self, apex: Name, former: "Map[Name, NameNode]") -> None:
        self.removed: list[RRset] = []
        self.added: list[RRset] = []
        self._apex = apex
        self._former = former
        self._touched: dict[Name, NameNode] = {}
        self._new_names: list[Name] = []
        """New names with an enabled RRset: most changes are such."""
        self._children: dict[Name, int] = {}
        """Changes of the number of direct children, by parent."""
        self._visible: dict[Name, int] = {}
        """The same for visible children."""

    def get(self, name: Name) -> NameNode:
        """Return the changed node of a name; its children are counted at the end."""
        node = self._touched.get(name)
        return self._former.get(name, NO_NODE) if node is None else node

    def put(self, name: Name, type_: int, rrset: RRset | None, index: int | None = None) -> None:
        """Add, replace or remove one RRset. Without an index the name keeps its own."""
        before = self.get(name)
        old = before.get(type_)
        if old == rrset:
            return
        if old is not None:
            self.removed.append(old)
        if rrset is not None:
            self.added.append(rrset)
        index = before.index if index is None else index
        if before is NO_NODE and rrset is not None:
            self._touched[name] = NameNode((rrset,), 0, index, 0)
            if rrset.disabled:
                self._count(name, 1, 0)
            elif name != self._apex:
                self._new_names.append(name)
            return
        stays_packed = rrset is not None and type_ not in _PACKED_TYPES
        rrsets = _replace_type(before.plain if stays_packed else before.rrsets, type_, rrset)
        packed = before.packed if stays_packed else b""
        after = NameNode(rrsets, before.children, index if rrsets else 0, before.visible_children, packed)
        self._touched[name] = after
        if not before.visible_children:  # else its children make it exist and visible
            self._count(name, after.exists - before.exists, after.is_visible - before.is_visible)

    def put_generated(self, name: Name, signatures: RRset | None, type_: int, denial: RRset | None) -> None:
        """Put the RRSIG records of a name and its NSEC or NSEC3, like two calls of ``put``."""
        before = self.get(name)
        plain = before.plain
        is_usual = 0 < len(plain) <= _PACKED_RRSETS_MAX - 2 and plain[-1].type < RRSIG and not plain[0].disabled
        if before.packed or not is_usual or signatures is None or (denial and type_ != NSEC):
            self.put(name, type_, denial)
            self.put(name, RRSIG, signatures)
            return
        # The first signatures of a name change no counts, and can be packed at once.
        added = [signatures] if denial is None else [signatures, denial]
        self.added += reversed(added)
        self._touched[name] = msgspec.structs.replace(before, packed=_pack(added))

    def keep_name(self, name: Name) -> None:
        """Make a name exist even without RRsets, like an empty non-terminal."""
        self._children[name] = self._children.get(name, 0) + 1
        self._visible[name] = self._visible.get(name, 0) + 1

    def _count(self, name: Name, children: int, visible: int) -> None:
        """Record for the parent that a name appeared, disappeared, or changed its visibility."""
        if name == self._apex:
            return
        if children:
            above = parent(name)
            self._children[above] = self._children.get(above, 0) + children
        if visible:
            above = parent(name)
            self._visible[above] = self._visible.get(above, 0) + visible

    def _parents_of_new(self) -> Iterable[tuple[Name, int]]:
        if len(self._new_names) <= 1:
            return [(parent(name), 1) for name in self._new_names]
        return Counter([Name(name[1 + name[0] :]) for name in self._new_names]).items()

    def _update_parents(self, name: Name, children: int, visible: int) -> None:
        """Update the children counts of a name, and those above it.

        A missing parent becomes an empty non-terminal; one without children is removed. The order of the names makes no
        difference.
        """
        while children or visible:
            before = self.get(name)
            after = NameNode(
                before.plain,
                before.children + children,
                before.index,
                before.visible_children + visible,
                before.packed,
            )
            self._touched[name] = after
            if name == self._apex:
                return
            children, visible = after.exists - before.exists, after.is_visible - before.is_visible
            name = parent(name)

    def finish(self) -> "Map[Name, NameNode]":
        """Return the names with all changes so far; more can follow."""
        for name, added in self._parents_of_new():
            self._update_parents(name, added, added)
        for name, children in self._children.items():
            self._update_parents(name, children, 0)
        for name, visible in self._visible.items():
            self._update_parents(name, 0, visible)
        touched = {name: pack(node) for name, node in self._touched.items()}
        gone = [name for name, node in touched.items() if not node.plain and node.children <= 0]
        if gone:
            nodes = self._former.mutate()
            nodes.update(touched)
            for name in gone:
                del nodes[name]
            self._former = nodes.finish()
        else:
            self._former = self._former.update(touched)
        for done in (self._touched, self._new_names, self._children, self._visible):
            done.clear()
        return self._former


def _replace_type(rrsets: tuple[RRset, ...], type_: int, rrset: RRset | None) -> tuple[RRset, ...]:
    """Return the RRsets, sorted by type, with this one replaced or removed."""
    middle = () if rrset is None else (rrset,)
    for place, each in enumerate(rrsets):
        if each.type >= type_:
            return rrsets[:place] + middle + rrsets[place + (each.type == type_) :]
    return rrsets + middle
