"""Persistent tree of the names in a zone.

A name without RRsets but with names below it is an empty non-terminal (RFC 4592 section 2.2.2). Each name counts its
direct children, so that it exists as long as it has any. Disabled RRsets stay in the zone but are not served; a second
count has the children that responses may show.

The tree has no pointers: it is a map from each name to its node, and a name's parent is the name without its first
label. With records at example.com and a.b.example.com only:

    example.com        SOA, NS    1 child
    b.example.com      nothing    1 child     an empty non-terminal: NODATA, not NXDOMAIN
    a.b.example.com    A          0 children

Deleting the A record removes both lower names. Disabling it keeps them, but makes them invisible.

Owners of NSEC3 records are in a second tree, as in BIND and Knot DNS. It is sorted, and takes half the memory.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import lru_cache
from itertools import chain, starmap
from operator import attrgetter

import msgspec
from immutables import Map

from node.zone.budget import charge, with_pauses
from node.zone.name import Name, parent
from node.zone.name_sequence import SortedNames
from node.zone.rrset import NSEC, NSEC3, RRSIG, SOA, RRset

_NO_NAME = Name(b"")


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
    """The RRSIG, NSEC and NSEC3 records as bytes: this takes half the memory."""
    packed_name: Name = _NO_NAME
    """The owner name of the packed records, if there is no plain RRset to read it from.

    This is the case for most owners of NSEC3 records.
    """

    @property
    def name(self) -> Name:
        """The owner of the RRsets; empty if there are none. Other objects share it to save memory."""
        return self.plain[0].name if self.plain else self.packed_name

    @property
    def rrsets(self) -> tuple[RRset, ...]:
        """The RRsets, sorted by type."""
        plain = self.plain
        if not self.packed:
            return plain
        rrsets = (*plain, *_unpack(self.name, self.packed).values())
        # Packed types are RRSIG or higher, so the RRsets of most names are in order already. But some plain
        # types, such as HTTPS and CAA, are higher still.
        if plain and plain[-1].type > RRSIG:
            return tuple(sorted(rrsets, key=_rrset_type))
        return rrsets

    @property
    def exists(self) -> bool:
        """Return whether there is an RRset here or below."""
        return bool(self.plain or self.packed) or self.children > 0

    @property
    def is_visible(self) -> bool:
        """Return whether responses may show the name: an RRset here or below is enabled."""
        if self.visible_children > 0 or self.packed:
            return True
        for rrset in self.plain:  # noqa: SIM110  # twice as fast as any(), and asked for at every change
            if rrset.is_served:
                return True
        return False

    def get(self, type_: int) -> RRset | None:
        """Return the RRset of this type, or None."""
        if self.packed and type_ in _PACKED_TYPES:
            unpacked = _unpack(self.name, self.packed).get(type_)
            if unpacked is not None:
                return unpacked
        for rrset in self.plain:
            if rrset.type == type_:
                return rrset
        return None


def node_steps(node: NameNode) -> int:
    """Return the steps that it takes to go through the RRsets of a name."""
    return len(node.plain) // _FEW_TYPES + (5 + len(node.packed) // 200 if node.packed else 0)


_FEW_TYPES = 4
_NSEC3_STEPS = 40
"""Steps to decode and encode the block of a name in the ``Nsec3Tree``."""
_rrset_type = attrgetter("type")
_PACKED_TYPES = frozenset({RRSIG, NSEC, NSEC3})
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(list[tuple[int, int, tuple[bytes, ...]]]).decode


def _to_bytes(value: object) -> bytes:
    return bytes(memoryview(_encode(value)))  # the copy has no spare capacity


def _with_packed(node: NameNode) -> NameNode:
    """Return the node with its RRSIG, NSEC and NSEC3 records in ``packed``.

    Those of the apex change with every serial, so they stay plain.
    """
    plain = []
    packed = []
    for rrset in node.plain:
        # The packed form cannot hold a comment or disabled records.
        if rrset.type in _PACKED_TYPES and not (rrset.comments or rrset.disabled or rrset.disabled_rdatas):
            packed.append(rrset)
        elif rrset.type == SOA:
            return node
        else:
            plain.append(rrset)
    return _packed_node(node, tuple(plain), packed) if packed else node


def _packed_node(node: NameNode, plain: tuple[RRset, ...], packed: list[RRset]) -> NameNode:
    data = _to_bytes([(rrset.type, rrset.ttl, rrset.rdatas) for rrset in packed])
    name = _NO_NAME if plain else node.name or packed[0].name
    return NameNode(plain, node.children, node.index, node.visible_children, data, name)


@lru_cache(maxsize=1024)
def _unpack(name: Name, packed: bytes) -> Mapping[int, RRset]:
    """Return the packed RRsets by type. A change looks at the same ones several times."""
    return {type_: RRset(name, type_, ttl, rdatas) for type_, ttl, rdatas in _decode(packed)}


NO_NODE = NameNode()
"""The node of a name that does not exist."""


class Nsec3Tree(SortedNames[bytes]):
    """The owners of enabled NSEC3 records with their nodes. A block is an encoded dict of them."""

    __slots__ = ("_lengths",)
    BLOCK_NAMES = 48

    def __init__(self) -> None:
        super().__init__()
        self._lengths: frozenset[int] = frozenset()
        """The lengths of the owners. All hashes are equally long, so a search for most other names decodes no block."""

    def _names(self, number: int) -> tuple[Name, ...]:
        return tuple(_decode_block(self._blocks[number].content))

    def get(self, name: Name) -> NameNode | None:
        """Return the node of an owner, or None."""
        if len(name) not in self._lengths or not self._blocks:
            return None
        stored = _decode_block(self._blocks[self._block_of(name)].content).get(name)
        return None if stored is None else _from_stored(name, stored)

    def iter_nodes(self) -> Iterator[NameNode]:
        """Yield the nodes in canonical order."""
        for block in self._blocks:
            yield from starmap(_from_stored, _decode_block(block.content).items())

    def names_beyond(self, other: "Nsec3Tree") -> Iterator[Name]:
        """Yield the names of the blocks that the other tree does not have."""
        shared = {block.content for block in other._blocks}  # noqa: SLF001 - of this class
        for block in self._blocks:
            if block.content not in shared:
                yield from _decode_block(block.content)

    def with_changes(self, nodes: Mapping[Name, NameNode], removed: Collection[Name] = ()) -> "Nsec3Tree":
        """Return the tree with these new or changed nodes, and without the names ``removed``."""
        if not nodes and not removed:
            return self
        new = {name: _to_stored(node) for name, node in nodes.items()}

        def encode(number: int, names: list[Name]) -> bytes:
            former = _decode_block(self._blocks[number].content) if self else {}
            return _to_bytes({name: new[name] if name in new else former[name] for name in names})

        after = self._with_changes(nodes, removed, encode)
        after._lengths = self._lengths.union(map(len, nodes))  # noqa: SLF001 - of this class
        return after


NO_NSEC3 = Nsec3Tree()
_decode_block = lru_cache(maxsize=32)(msgspec.msgpack.Decoder(dict[Name, bytes | NameNode]).decode)


def _to_stored(node: NameNode) -> bytes | NameNode:
    """Return only the packed records if the node has nothing else."""
    return node if node.plain or node.children or node.index or node.visible_children else node.packed


def _from_stored(name: Name, stored: bytes | NameNode) -> NameNode:
    return NameNode((), 0, 0, 0, stored, name) if isinstance(stored, bytes) else stored


Nodes = Mapping[Name, NameNode]
"""All names of a zone. Equal nodes need not be the same object."""


class _BothTrees(Nodes):
    """The names of a zone that has NSEC3 records."""

    __slots__ = ("main", "nsec3")

    def __init__(self, main: "Map[Name, NameNode]", nsec3: Nsec3Tree) -> None:
        self.main = main
        self.nsec3 = nsec3

    def get(self, name: Name, default: NameNode | None = None) -> NameNode | None:  # type: ignore[override]
        return self.main.get(name) or self.nsec3.get(name) or default

    def __getitem__(self, name: Name) -> NameNode:
        node = self.get(name)
        if node is None:
            raise KeyError(name)
        return node

    def __iter__(self) -> Iterator[Name]:
        return chain(self.main, self.nsec3)

    def __len__(self) -> int:
        return len(self.main) + len(self.nsec3)

    # Those of the base class would search for each name.
    def values(self) -> Iterator[NameNode]:  # type: ignore[override]
        return chain(self.main.values(), self.nsec3.iter_nodes())

    def items(self) -> Iterator[tuple[Name, NameNode]]:  # type: ignore[override]
        return chain(self.main.items(), ((node.name, node) for node in self.nsec3.iter_nodes()))


def join_trees(main: "Map[Name, NameNode]", nsec3: Nsec3Tree) -> Nodes:
    """Return the names of both trees; no name is in both."""
    return _BothTrees(main, nsec3) if nsec3 else main


def split_trees(nodes: Nodes) -> "tuple[Map[Name, NameNode], Nsec3Tree]":
    """Return the trees that ``join_trees`` got."""
    if isinstance(nodes, Map):
        return nodes, NO_NSEC3
    assert isinstance(nodes, _BothTrees)
    return nodes.main, nodes.nsec3


def differing_names(old: Nodes, new: Nodes, pause: Callable[[], None] = lambda: None) -> Collection[Name]:
    """Return the names whose nodes differ, and perhaps some more. This is fast for versions that share most nodes."""
    old_main, old_nsec3 = split_trees(old)
    new_main, new_nsec3 = split_trees(new)
    return dict.fromkeys(
        chain(
            (name for name, node in with_pauses(new_main.items(), pause) if old_main.get(name) is not node),
            (name for name in with_pauses(old_main, pause) if name not in new_main),
            with_pauses(new_nsec3.names_beyond(old_nsec3), pause),
            with_pauses(old_nsec3.names_beyond(new_nsec3), pause),
        )
    )


class TreeEditor:
    """Collects changes of a zone's names, and applies them to the large map at once.

    ``put`` changes the node of its own name, and only notes what that means for the parent. ``finish`` then updates the
    parents, so a thousand changes below one name change that name only once. ``removed`` and ``added`` list the RRsets
    for the zone's history and digest.
    """

    def __init__(self, apex: Name, former: Nodes) -> None:
        self.removed: list[RRset] = []
        self.added: list[RRset] = []
        self._apex = apex
        self._former = former
        self._has_nsec3 = not isinstance(former, Map)
        self._touched: dict[Name, NameNode] = {}
        self._new_names: list[Name] = []
        """New names with an enabled RRset, which is the most common kind of change."""
        self._children: dict[Name, int] = {}
        """Changes of the number of direct children, by parent."""
        self._visible: dict[Name, int] = {}
        """Changes of the number of visible children, by parent."""

    def get(self, name: Name) -> NameNode:
        """Return the changed node of a name; its children are counted at the end."""
        node = self._touched.get(name)
        return self._former.get(name, NO_NODE) if node is None else node

    def put(self, name: Name, type_: int, rrset: RRset | None, index: int | None = None) -> None:
        """Add, replace or remove one RRset. Without an index the name keeps its own."""
        before = self.get(name)
        if before.packed or len(before.plain) > _FEW_TYPES:
            charge(node_steps(before))
        old = before.get(type_)
        if old == rrset:
            return

        if old is not None:
            self.removed.append(old)
        if rrset is not None:
            self.added.append(rrset)
            self._has_nsec3 |= type_ == NSEC3

        index = before.index if index is None else index
        if before is NO_NODE and rrset is not None:
            self._touched[name] = NameNode((rrset,), 0, index, 0)
            if not rrset.is_served:
                self._count(name, 1, 0)
            elif name != self._apex:
                self._new_names.append(name)
            return

        # Adding or replacing a plain RRset leaves the packed bytes alone. Any other change unpacks them, and ``finish``
        # packs them again: for example, the last plain RRset may go, and with it the node's only copy of its name.
        stays_packed = rrset is not None and type_ not in _PACKED_TYPES and bool(before.plain)
        if stays_packed:
            rrsets = _replace_type(before.plain, type_, rrset)
            packed = before.packed
        else:
            rrsets = _replace_type(before.rrsets, type_, rrset)
            packed = b""
        after = NameNode(rrsets, before.children, index if rrsets else 0, before.visible_children, packed)
        self._touched[name] = after

        is_alike = old is not None and rrset is not None and old.disabled == rrset.disabled
        # The parent is not affected if an RRset only got other data, or if visible children keep this name anyway.
        if not (is_alike or before.visible_children):
            children = _count_change(before.exists, after.exists)
            visible = _count_change(before.is_visible, after.is_visible)
            self._count(name, children, visible)

    def put_generated(self, name: Name, signatures: RRset | None, type_: int, denial: RRset | None) -> None:
        """Put the RRSIG records of a name and its NSEC or NSEC3, like two calls of ``put``."""
        before = self.get(name)
        plain = before.plain
        # The shortcut below needs a new name, or a visible one without generated RRsets among the plain ones.
        is_usual = before is NO_NODE or (plain and plain[-1].type < RRSIG and not plain[0].disabled)
        if before.packed or not is_usual or signatures is None or name == self._apex:
            self.put(name, type_, denial)
            self.put(name, RRSIG, signatures)
            return
        # The first signatures of a name can be packed at once.
        added = [signatures] if denial is None else [signatures, denial]
        self.added += reversed(added)
        self._has_nsec3 |= type_ == NSEC3
        self._touched[name] = _packed_node(before, plain, added)
        if before is NO_NODE:
            self._new_names.append(name)

    def keep_name(self, name: Name) -> None:
        """Make a name exist even without RRsets, like an empty non-terminal."""
        # The name counts a child that does not exist.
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
        """Return the parents of the new names, each with the number of its new children."""
        if len(self._new_names) <= 1:
            return [(parent(name), 1) for name in self._new_names]
        return Counter([Name(name[1 + name[0] :]) for name in self._new_names]).items()

    def _update_parents(self, name: Name, children: int, visible: int) -> None:
        """Update the children counts of a name, and those above it.

        A missing parent becomes an empty non-terminal; one without children is removed. The order of the names makes no
        difference.
        """
        while children or visible:
            charge(3)
            before = self.get(name)
            after = NameNode(
                before.plain,
                before.children + children,
                before.index,
                before.visible_children + visible,
                before.packed,
                before.packed_name,
            )
            self._touched[name] = after
            if name == self._apex:
                return
            # Only a name that appears or disappears changes its parent. So a second child ends the loop here.
            children = _count_change(before.exists, after.exists)
            visible = _count_change(before.is_visible, after.is_visible)
            name = parent(name)

    def finish(self) -> Nodes:
        """Return the names with all changes so far; more can follow."""
        for name, added in self._parents_of_new():
            self._update_parents(name, added, added)
        for name, children in self._children.items():
            self._update_parents(name, children, 0)
        for name, visible in self._visible.items():
            self._update_parents(name, 0, visible)
        touched = self._touched
        gone = self._pack_touched()
        main, nsec3 = split_trees(self._former)
        if self._has_nsec3:
            # A name is in the tree that fits its new node: it moves when it gets or loses its NSEC3 record.
            owners = {name: node for name, node in touched.items() if _owns_nsec3(node)}
            others = [name for name in touched if name not in owners and name not in main]
            charge(_NSEC3_STEPS * len(owners) + _NSEC3_STEPS // 4 * len(others))
            nsec3 = nsec3.with_changes(owners, [name for name in others if nsec3.get(name)])
            gone += owners
        if gone:
            charge(2 * len(gone))
        self._former = join_trees(_update(main, touched, gone), nsec3)
        for changes in (self._touched, self._new_names, self._children, self._visible):
            changes.clear()
        return self._former

    def _pack_touched(self) -> list[Name]:
        """Pack the generated RRsets of the changed nodes. Return the names that no longer exist."""
        touched = self._touched
        gone = []
        charge(2 * len(touched))
        for name, node in touched.items():
            if node.packed:
                continue
            if not node.plain and node.children <= 0:
                gone.append(name)
            elif (
                node.plain and node.plain[-1].type >= RRSIG
            ):  # sorted by type, and RRSIG is the lowest packed one
                touched[name] = _with_packed(node)
                if touched[name] is not node:
                    charge(node_steps(touched[name]))
        return gone


def _owns_nsec3(node: NameNode) -> bool:
    rrset = node.get(NSEC3)
    return rrset is not None and not rrset.disabled


def _update(
    main: "Map[Name, NameNode]", nodes: dict[Name, NameNode], gone: list[Name]
) -> "Map[Name, NameNode]":
    """Return the tree with these nodes, except for the names ``gone``, which it also removes from ``nodes``."""
    for name in gone:
        del nodes[name]
        if name in main:
            main = main.delete(name)
    return main.update(nodes)


def _replace_type(rrsets: tuple[RRset, ...], type_: int, rrset: RRset | None) -> tuple[RRset, ...]:
    """Return the RRsets, sorted by type, with this one replaced or removed."""
    middle = () if rrset is None else (rrset,)
    for place, present in enumerate(rrsets):
        if present.type == type_:
            return rrsets[:place] + middle + rrsets[place + 1 :]
        if present.type > type_:
            return rrsets[:place] + middle + rrsets[place:]
    return rrsets + middle


def _count_change(was_counted: bool, is_counted: bool) -> int:
    """Return how a name changes its parent's count of children: 1 if it appears, -1 if it disappears, else 0."""
    if was_counted == is_counted:
        return 0
    return 1 if is_counted else -1
