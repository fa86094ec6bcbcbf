"""A zone as parts of a snapshot, small enough that other threads can run between them.

Parts have the nodes as they are in memory, so that nothing is counted, hashed or sorted at a restart. The new
version shares unchanged names with the former one, because freeing a million names at once would stop all
threads for as long as building them does.
"""

from collections.abc import Iterable, Iterator
from itertools import islice

import msgspec
from immutables import Map

from node.zone.name import Name
from node.zone.name_sequence import NameSequence
from node.zone.name_tree import NO_NSEC3, NameNode, Nodes, TreeEditor, join_trees, split_trees
from node.zone.rrset import RRset
from node.zone.zone import Delta, Followers, Zone, with_edits, with_history

Row = tuple[int, RRset]
"""The log index of the latest change at the name, and one of its RRsets."""


class ZonePart(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """Some nodes, some owners or the totals of a zone. All parts together make up the zone."""

    nodes: list[NameNode] = []
    """The nodes that have RRsets, from which their names can be read.

    Empty non-terminals have no RRsets, so ``empty_nodes`` stores them by name.
    """
    empty_nodes: dict[Name, NameNode] = {}
    nsec_owners: list[Name] = []
    nsec3_nodes: list[NameNode] = []
    """The owners of NSEC3 records, in canonical order. They are not in ``nodes``."""
    rrset_count: int = 0
    record_count: int = 0
    byte_count: int = 0
    aliases: list[RRset] = []
    hint_followers: dict[Name, Followers] = {}
    ttl_counts: dict[int, int] = {}


def iter_parts(zone: Zone, names_max: int) -> Iterator[ZonePart]:
    """Yield the parts of a zone; nodes come before the list of owners."""
    main, nsec3 = split_trees(zone.nodes)
    items = iter(main.items())
    while batch := list(islice(items, names_max)):
        nodes = [node for _, node in batch if node.name]
        empty_nodes = {}
        if len(nodes) < len(batch):
            empty_nodes = {name: node for name, node in batch if not node.name}
        yield ZonePart(nodes, empty_nodes)
    hashed = nsec3.iter_nodes()
    while nodes := list(islice(hashed, names_max)):
        yield ZonePart(nsec3_nodes=nodes)
    owners = iter(zone.nsec_owners)
    while names := list(islice(owners, names_max)):
        yield ZonePart(nsec_owners=names)
    aliases = iter(zone.aliases.values())
    while rrsets := list(islice(aliases, names_max)):
        yield ZonePart(aliases=rrsets)
    followers = iter(zone.hint_followers.items())
    while by_target := dict(islice(followers, names_max)):
        yield ZonePart(hint_followers=by_target)
    ttl_counts = iter(zone.ttl_counts.items())
    while by_ttl := dict(islice(ttl_counts, names_max)):
        yield ZonePart(ttl_counts=by_ttl)
    yield ZonePart(rrset_count=zone.rrset_count, record_count=zone.record_count, byte_count=zone.byte_count)


class ZoneBuilder:
    """Builds a zone from its parts in their order, or slowly from its RRsets in any order."""

    def __init__(
        self,
        name: Name,
        serial: int,
        digest: int,
        history: Iterable[Delta],
        former: Nodes = Map(),  # noqa: B008  # it is immutable
    ) -> None:
        self._zone = with_history(Zone(name, serial), history)
        self._digest = digest
        self._former = split_trees(former)[0]
        self._nodes = self._former.mutate()
        self._names: set[Name] = set()
        """The names in the parts so far, if there is a former version. ``finish`` removes its other names."""
        self._count = self._records = self._bytes = 0
        self._nsec_owners: list[Name] = []
        self._nsec3 = NO_NSEC3
        self._aliases: dict[Name, RRset] = {}
        self._followers: Map[Name, Followers] = Map()
        self._ttl_counts: dict[int, int] = {}

    def add_part(self, part: ZonePart) -> None:
        """Add the next part. Raises ``LookupError`` if it does not fit."""
        added = {node.name: node for node in part.nodes}
        added.update(part.empty_nodes)
        if self._former:
            self._names.update(added)
            # An unchanged node keeps its former object, so both versions share it.
            added = {name: node for name, node in added.items() if self._former.get(name) != node}
        self._nodes.update(added)
        self._count += part.rrset_count
        self._records += part.record_count
        self._bytes += part.byte_count
        self._aliases.update((alias.name, alias) for alias in part.aliases)
        self._followers = self._followers.update(part.hint_followers)
        self._ttl_counts.update(part.ttl_counts)
        self._nsec3 = self._nsec3.with_changes({node.name: node for node in part.nsec3_nodes})
        # A name with both kinds of records is in the second tree.
        self._nsec_owners += [(self._nsec3.get(name) or self._nodes[name]).name for name in part.nsec_owners]

    def add_rrsets(self, rows: list[Row]) -> None:
        """Add RRsets, as backups have them."""
        editor = TreeEditor(self._zone.name, self._zone.nodes)
        for index, rrset in rows:
            editor.put(rrset.name, rrset.type, rrset, index)
        self._zone = with_edits(self._zone, editor)

    def finish(self) -> Zone:
        """Return the zone."""
        if self._zone.nodes:  # add_rrsets has built it
            return self._zone
        for name in self._former:
            if name not in self._names:
                del self._nodes[name]
        return msgspec.structs.replace(
            self._zone,
            nodes=join_trees(self._nodes.finish(), self._nsec3),
            rrset_count=self._count,
            record_count=self._records,
            byte_count=self._bytes,
            digest=self._digest,
            nsec_owners=NameSequence(self._nsec_owners),
            nsec3_owners=self._nsec3,
            aliases=Map(self._aliases),
            hint_followers=self._followers,
            ttl_counts=Map(self._ttl_counts),
        )
