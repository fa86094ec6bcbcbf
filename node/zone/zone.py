"""Immutable versions of a zone, with its recent changes for IXFR.

``with_changes`` builds the next version, which shares all unchanged names.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from hashlib import blake2b
from heapq import merge
from itertools import chain, islice, takewhile
from operator import attrgetter
from typing import Annotated, Any, Final, overload

import msgspec
from immutables import Map

from node.util.since import Since
from node.zone import serial as serials
from node.zone.address_hints import SVCB_TYPES, auto_targets
from node.zone.budget import charge, charge_for_loop
from node.zone.lease import LeaseKey
from node.zone.name import Name, sort_key
from node.zone.name_sequence import NameSequence
from node.zone.name_tree import NO_NODE, NO_NSEC3, NameNode, Nodes, Nsec3Tree, TreeEditor, split_trees
from node.zone.rrset import ALIAS, CNAME, GENERATED_TYPES, MX, NS, NSEC, RRSIG, SOA, SRV, RRset, unserved_bytes

BLOCK: Final = 32
"""Number of elements in a block of a history: about the square root of the longest one."""


class SharedHistory[T](Sequence[T]):
    """A sequence like a tuple that shares its elements with the next version.

    Appending to a tuple copies all of it. This one has blocks, and copies at most two of them. Slices are tuples.
    """

    __slots__ = ("_blocks", "_count", "_last")

    def __init__(self, elements: Iterable[T] = ()) -> None:
        given = tuple(elements)
        whole = len(given) - len(given) % BLOCK
        self._blocks = tuple(given[begin : begin + BLOCK] for begin in range(0, whole, BLOCK))
        """Every block has ``BLOCK`` elements, except that the first may be shorter."""
        self._last = given[whole:]
        self._count = len(given)

    def with_appended(self, element: T, gone: int = 0) -> "SharedHistory[T]":
        """Return the history with one more element, and without the ``gone`` oldest ones."""
        after: SharedHistory[T] = SharedHistory.__new__(SharedHistory)
        blocks, last = self._without(gone) if gone else (self._blocks, self._last)
        last = (*last, element)
        if len(last) == BLOCK:
            blocks = (*blocks, last)
            last = ()
        after._blocks = blocks
        after._last = last
        after._count = self._count - gone + 1
        return after

    def _without(self, gone: int) -> tuple[tuple[tuple[T, ...], ...], tuple[T, ...]]:
        """Return the remaining blocks and last elements."""
        begin = 0
        while begin < len(self._blocks) and gone >= len(self._blocks[begin]):
            gone -= len(self._blocks[begin])
            begin += 1
        blocks = self._blocks[begin:]
        if blocks:
            return (blocks[0][gone:], *blocks[1:]), self._last
        return (), self._last[gone:]

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[T]:
        for block in self._blocks:
            yield from block
        yield from self._last

    @overload
    def __getitem__(self, place: int) -> T: ...
    @overload
    def __getitem__(self, place: slice) -> tuple[T, ...]: ...
    def __getitem__(self, place: int | slice) -> T | tuple[T, ...]:
        if isinstance(place, slice):
            return tuple(self)[place]
        position = place if place >= 0 else place + self._count
        if not 0 <= position < self._count:
            raise IndexError(f"there is no element {place} of {self._count}")
        if self._blocks:
            first = self._blocks[0]
            if position < len(first):
                return first[position]
            number, position = divmod(position - len(first), BLOCK)
            if number + 1 < len(self._blocks):
                return self._blocks[number + 1][position]
        return self._last[position]

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, SharedHistory | tuple):
            return NotImplemented
        return len(self) == len(other) and tuple(self) == tuple(other)

    def __hash__(self) -> int:
        return hash(tuple(self))

    def __repr__(self) -> str:
        return f"SharedHistory({list(self)!r})"


STEP = 1_000


def free_gradually(things: "dict[Any, Any] | list[Any]", pause: Callable[[], None]) -> None:
    """Empty a large dict or list in steps with pauses, as freeing it at once would stop all threads."""
    while things:
        if isinstance(things, list):
            del things[-STEP:]
        else:
            for _ in range(min(STEP, len(things))):
                things.popitem()
        pause()


HISTORY_DELTAS_MAX = 1_000
HISTORY_RRSETS_MAX = 10_000
RENEWAL_HISTORY_RRSETS = 100
"""After signatures were renewed, the history has at most this many RRsets more than the zone."""
_RENEWED_TYPES = GENERATED_TYPES | {SOA}
_HISTORY_BYTES_PER_RRSET = 2_000
_RRSET_OBJECT_BYTES = 250
_RECORD_OBJECT_BYTES = 55
_TEXT_OBJECT_BYTES = 180
"""The memory that Python needs for an RRset, a record and a comment or other text, besides their names and data."""
REFERENCE_BYTES = 256
"""Bytes that are counted for an RRset whose answers repeat the records of other names, as that of a CNAME does."""
_REFERRING_TYPES = frozenset({CNAME, NS, MX, SRV})
_RECORD_HEAD_BYTES = 10
_DIGEST_MODULUS = 2**128
_HASHED_BYTES_PER_STEP = 400
_type_of = attrgetter("type")
_SORT_BATCH = 1_000
"""Number of names to sort at a time, in 2 ms."""


class Delta(msgspec.Struct, frozen=True, omit_defaults=True):
    """The removed and added RRsets of one change, and the serials before and after (RFC 1995)."""

    serial_from: int
    serial_to: int
    index: int
    removed: tuple[RRset, ...]
    added: tuple[RRset, ...]
    expired: tuple[LeaseKey, ...] = ()
    """Expired leases that caused the change."""
    shares_serial: Annotated[bool, Since(6)] = False
    """Whether it is a further part of the change before it, with the same serials; see ``with_split_change``."""


NO_HISTORY: SharedHistory[Delta] = SharedHistory()
NO_NAMES = NameSequence()
Followers = tuple[tuple[Name, int], ...]
"""Names and types of RRsets, sorted."""


class Zone(msgspec.Struct, frozen=True, omit_defaults=True):
    """A zone version. The SOA is an ordinary RRset at the apex; its serial is also in ``serial``."""

    name: Name
    serial: int
    nodes: Nodes = Map()
    rrset_count: int = 0
    digest: int = 0
    """Sum of the RRsets' hashes modulo 2^128: equal for equal contents, in any order."""
    history: SharedHistory[Delta] = NO_HISTORY
    history_rrsets: int = 0
    history_bytes: int = 0
    """The size of the history, and its memory; see ``measure_delta``."""
    forgotten_index: int = 0
    """Log index of the newest change whose records the history lacks; 0 if it has all."""
    nsec_owners: NameSequence = NO_NAMES
    """The names with NSEC records."""
    nsec3_owners: Nsec3Tree = NO_NSEC3
    """The names with NSEC3 records: hashes of other names. This is a part of ``nodes``."""
    record_count: int = 0
    """Number of records, also disabled ones, without RRSIG, NSEC and NSEC3."""
    byte_count: int = 0
    """Length of all records without compression, with comments and ``REFERENCE_BYTES``."""
    aliases: "Map[Name, RRset]" = Map()
    """The enabled ALIAS records by name. They are in ``nodes``, too."""
    hint_followers: "Map[Name, Followers]" = Map()
    """The RRsets with automatic hints, by the name whose addresses they follow."""
    ttl_counts: "Map[int, int]" = Map()
    """The number of RRsets with each TTL."""

    @property
    def longest_ttl(self) -> int:
        """The longest TTL of an RRset in seconds."""
        return max(self.ttl_counts, default=0)

    @property
    def is_signed(self) -> bool:
        """Return whether the zone has signatures, of this cluster or of another signer."""
        return self.get(self.name, RRSIG) is not None

    def node(self, name: Name) -> NameNode | None:
        """Return the node, which may be an empty non-terminal, or None if the name does not exist."""
        return self.nodes.get(name)

    def get(self, name: Name, type_: int) -> RRset | None:
        """Return an RRset, or None."""
        node = self.nodes.get(name)
        return None if node is None else node.get(type_)

    def iter_rrsets(self) -> Iterator[RRset]:
        """Yield every RRset, the SOA first, the rest in canonical order of their names."""
        soa = self.get(self.name, SOA)
        if soa is not None:
            yield soa
        for name in sort_names(self.nodes):
            for rrset in self.nodes[name].rrsets:
                if rrset != soa:
                    yield rrset


def deltas_since(zone: Zone, index: int, digest: int) -> list[Delta] | None:
    """Return the changes since the zone had this digest at this log index; None if its history does not have all."""
    deltas = list(takewhile(lambda delta: delta.index > index, reversed(zone.history)))
    new_digest = zone.digest
    for delta in deltas:
        digest = digest_with(digest, delta.added)
        new_digest = digest_with(new_digest, delta.removed)
    # old + added = new + removed holds only if these deltas are the whole difference.
    return deltas[::-1] if digest == new_digest else None


def sort_names(names: Iterable[Name], key: Callable[[Name], tuple[bytes, ...]] = sort_key) -> Iterator[Name]:
    """Yield names in canonical order, or by another key, sorted in short runs that are then merged.

    Sorting a million names at once would stop all other threads for seconds.
    """
    rest = iter(names)
    runs = list(iter(lambda: sorted(islice(rest, _SORT_BATCH), key=key), []))
    return merge(*runs, key=key) if len(runs) > 1 else chain.from_iterable(runs)


class Replacement(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """A new RRset for a name and type, or None to delete it."""

    name: Name
    type: int
    rrset: RRset | None
    index: int = 0
    """The log index for its name, if that is not the entry's."""


def list_replacements(rrsets: Mapping[tuple[Name, int], RRset | None]) -> list[Replacement]:
    """Return a replacement for each name and type, in the same order."""
    return [Replacement(name, type_, rrset) for (name, type_), rrset in rrsets.items()]


def with_changes(
    zone: Zone,
    replacements: Iterable[Replacement],
    index: int,
    *,
    serial: int | None = None,
    expired: tuple[LeaseKey, ...] = (),
) -> Zone:
    """Return the next version of the zone, or the same object if nothing changes.

    The serial becomes the given one, else the next one (RFC 1982).
    """
    editor = TreeEditor(zone.name, zone.nodes)
    put_all(editor, replacements, index)
    if not editor.removed and not editor.added:
        return zone
    next_serial = serials.add(zone.serial, 1) if serial is None else serial
    set_serial(zone, editor, next_serial)
    return next_version(zone, editor, next_serial, index, expired)


def put_all(editor: TreeEditor, replacements: Iterable[Replacement], index: int) -> None:
    """Make changes of the entry at this log index.

    A name keeps its index if only its signatures change, so that conditional writes still succeed.
    """
    for replacement in replacements:
        new_index = None if replacement.type in GENERATED_TYPES else replacement.index or index
        editor.put(replacement.name, replacement.type, replacement.rrset, new_index)


def with_served_rrsets(zone: Zone, replacements: Iterable[Replacement], kept: Iterable[Name] = ()) -> Zone:
    """Return the zone with other RRsets, but the same serial and history.

    The names ``kept`` exist even without records.
    """
    editor = TreeEditor(zone.name, zone.nodes)
    for replacement in replacements:
        editor.put(replacement.name, replacement.type, replacement.rrset)
    for name in kept:
        editor.keep_name(name)
    return with_edits(zone, editor)


def zone_at(zone: Zone, index: int) -> Zone:
    """Return the zone right after the entry at this log index, as far as its history goes back."""
    deltas = list(takewhile(lambda delta: delta.index > index, reversed(zone.history)))
    former: dict[tuple[Name, int], RRset | None] = {}
    for delta in deltas:  # from new to old: the oldest change decides
        former |= {(rrset.name, rrset.type): None for rrset in delta.added}
        former |= {(rrset.name, rrset.type): rrset for rrset in delta.removed}
    if not deltas:
        return zone
    replacements = [Replacement(name, type_, rrset) for (name, type_), rrset in former.items()]
    serial = deltas[-1].serial_to if deltas[-1].shares_serial else deltas[-1].serial_from
    return msgspec.structs.replace(with_served_rrsets(zone, replacements), serial=serial)


def new_zone(name: Name, rrsets: Iterable[RRset], index: int, serial: int = 1) -> Zone:
    """Return the first version of a zone; the RRsets include its SOA."""
    empty = Zone(name, (serial - 1) % serials.MODULUS)
    zone = with_changes(empty, (Replacement(rrset.name, rrset.type, rrset) for rrset in rrsets), index)
    return with_history(zone, ())


def with_serial(zone: Zone, serial: int, history: tuple[Delta, ...]) -> Zone:
    """Return the zone with another serial and history."""
    editor = TreeEditor(zone.name, zone.nodes)
    set_serial(zone, editor, serial)
    return with_history(msgspec.structs.replace(with_edits(zone, editor), serial=serial), history)


def with_history(zone: Zone, deltas: Iterable[Delta]) -> Zone:
    """Return the zone with another history."""
    history = SharedHistory(deltas)
    size = memory = 0
    for delta in history:
        delta_size, delta_memory = measure_delta(delta)
        size += delta_size
        memory += delta_memory
    return msgspec.structs.replace(zone, history=history, history_rrsets=size, history_bytes=memory)


def with_new_rrsets(zone: Zone, rrsets: Collection[RRset], index: int) -> Zone:
    """Return the zone with more RRsets, but the same serial and history."""
    editor = TreeEditor(zone.name, zone.nodes)
    for rrset in rrsets:
        editor.put(rrset.name, rrset.type, rrset, index)
    return with_edits(zone, editor)


def with_edits(zone: Zone, editor: TreeEditor) -> Zone:
    """Return the zone with the editor's changes, but the same serial and history."""
    removed = editor.removed
    added = editor.added
    nodes = editor.finish()
    records_added, bytes_added = measure_rrsets(added)
    records_removed, bytes_removed = measure_rrsets(removed)
    charge(15 + 2 * (len(removed) + len(added)))
    return msgspec.structs.replace(
        zone,
        nodes=nodes,
        rrset_count=zone.rrset_count + len(added) - len(removed),
        digest=(zone.digest + _sum_hashes(added) - _sum_hashes(removed)) % _DIGEST_MODULUS,
        nsec_owners=_change_owners(zone.nsec_owners, removed, added),
        nsec3_owners=split_trees(nodes)[1],
        record_count=zone.record_count + records_added - records_removed,
        byte_count=zone.byte_count + bytes_added - bytes_removed,
        aliases=_change_aliases(zone.aliases, nodes, removed + added),
        hint_followers=_change_followers(zone.hint_followers, removed, added),
        ttl_counts=_change_ttl_counts(zone.ttl_counts, removed, added),
    )


def _change_ttl_counts(counts: "Map[int, int]", removed: list[RRset], added: list[RRset]) -> "Map[int, int]":
    """Return ``Zone.ttl_counts`` after a change."""
    # Most changes replace one RRset and the SOA, and keep their TTLs.
    if len(removed) == len(added) == 2 and removed[0].ttl == added[0].ttl and removed[1].ttl == added[1].ttl:
        return counts
    differences: dict[int, int] = {}
    for rrset in added:
        differences[rrset.ttl] = differences.get(rrset.ttl, 0) + 1
    for rrset in removed:
        differences[rrset.ttl] = differences.get(rrset.ttl, 0) - 1
    for ttl, difference in differences.items():
        if difference:
            count = counts.get(ttl, 0) + difference
            counts = counts.set(ttl, count) if count else counts.delete(ttl)
    return counts


def _change_followers(
    followers: "Map[Name, Followers]", removed: list[RRset], added: list[RRset]
) -> "Map[Name, Followers]":
    """Return ``Zone.hint_followers`` after a change."""
    if SVCB_TYPES.isdisjoint(map(_type_of, removed + added)):
        return followers
    # An RRset that is put twice is in both lists, so only the sum tells whether it is there in the end.
    counts: dict[Name, Counter[tuple[Name, int]]] = {}
    for rrsets, step in ((removed, -1), (added, 1)):
        for rrset in rrsets:
            for target in auto_targets(rrset.name, rrset.rdatas) if rrset.type in SVCB_TYPES else ():
                if target not in counts:
                    counts[target] = Counter(charge_for_loop(followers.get(target, ())))
                counts[target][rrset.name, rrset.type] += step
    for target, count in counts.items():
        if remaining := tuple(sorted(count.elements())):
            followers = followers.set(target, remaining)
        elif target in followers:
            followers = followers.delete(target)
    return followers


def _change_aliases(aliases: "Map[Name, RRset]", nodes: Nodes, changed: list[RRset]) -> "Map[Name, RRset]":
    """Return ``Zone.aliases`` after a change; the same object if no ALIAS was added or removed."""
    for name in [rrset.name for rrset in changed if rrset.type == ALIAS]:
        alias = nodes.get(name, NO_NODE).get(ALIAS)
        if alias is not None and not alias.disabled:
            aliases = aliases.set(name, alias)
        elif name in aliases:
            aliases = aliases.delete(name)
    return aliases


def measure_rrsets(rrsets: list[RRset]) -> tuple[int, int]:
    """Return what RRsets add to ``Zone.record_count`` and ``Zone.byte_count``."""
    records = size = 0
    for rrset in rrsets:
        head = len(rrset.name) + _RECORD_HEAD_BYTES
        for rdata in rrset.rdatas:
            size += head + len(rdata)
        if rrset.comments or rrset.disabled_rdatas or rrset.written:
            size += unserved_bytes(rrset)
            records += len(rrset.disabled_rdatas)
            # A common comment is stored once, but one record without it gives each of the others a copy.
            if isinstance(rrset.comments, str):
                copies = max(0, len(rrset.rdatas) + len(rrset.disabled_rdatas) - 1)
                size += copies * len(rrset.comments.encode())
        if rrset.type in _REFERRING_TYPES:
            size += REFERENCE_BYTES
        if rrset.type not in GENERATED_TYPES:
            records += len(rrset.rdatas)
    return records, size


def _change_owners(owners: NameSequence, removed: list[RRset], added: list[RRset]) -> NameSequence:
    """Return the owners of NSEC records after a change. A replaced record is in both lists, and its owner stays."""
    if NSEC not in map(_type_of, removed + added):
        return owners
    gone = {rrset.name for rrset in removed if rrset.type == NSEC and not rrset.disabled}
    new = {rrset.name: None for rrset in added if rrset.type == NSEC and not rrset.disabled}
    return owners.with_changes([name for name in new if name not in gone], gone.difference(new))


def digest_with(digest: int, rrsets: Iterable[RRset]) -> int:
    """Return a zone's digest after these RRsets were added."""
    return (digest + _sum_hashes(rrsets)) % _DIGEST_MODULUS


def serial_of(soa: RRset) -> int:
    """Return the serial in an SOA."""
    return int.from_bytes(soa.rdatas[0][-20:-16], "big")


def negative_ttl(soa: RRset) -> int:
    """Return the seconds for which resolvers keep a negative response (RFC 2308 section 5)."""
    return min(soa.ttl, int.from_bytes(soa.rdatas[0][-4:], "big"))


def soa_with_serial(soa: RRset, serial: int) -> RRset:
    """Return the SOA with another serial (RFC 1035 section 3.3.13: five 32-bit numbers end the rdata)."""
    rdata = soa.rdatas[0]
    return msgspec.structs.replace(soa, rdatas=(rdata[:-20] + serial.to_bytes(4, "big") + rdata[-16:],))


def set_serial(zone: Zone, editor: TreeEditor, serial: int) -> None:
    """Write the serial of the next version into its SOA."""
    current = editor.get(zone.name).get(SOA)
    if current is None:
        return
    soa = soa_with_serial(current, serial)
    is_changed = id(current) in map(id, editor.added)  # by this entry
    editor.put(zone.name, SOA, soa)  # without an index: conditions on the apex must still hold
    if soa != current and is_changed:
        # The editor now lists the entry's SOA as added and as removed. No version had it, so IXFR must not show it.
        for rrsets in (editor.removed, editor.added):
            rrsets[:] = [rrset for rrset in rrsets if rrset is not current]


def next_version(
    zone: Zone, editor: TreeEditor, serial: int, index: int, expired: tuple[LeaseKey, ...] = ()
) -> Zone:
    """Return the next version of the zone, with the editor's changes in its history.

    The oldest changes beyond the limits are removed.
    """
    delta = Delta(zone.serial, serial, index, tuple(editor.removed), tuple(editor.added), expired)
    return _with_delta(zone, with_edits(zone, editor), delta)


def with_split_change(before: Zone, after: Zone, indexes: Mapping[Name, int]) -> Zone:
    """Return the version ``after``, whose one change since ``before`` is now a delta for each name of ``indexes``.

    Each has the log index of its name; those must rise. The first also has the SOA and all other names.
    """
    whole = after.history[-1]
    parts: dict[Name, tuple[list[RRset], list[RRset]]] = {name: ([], []) for name in indexes}
    first = next(iter(parts.values()))
    for side, rrsets in enumerate((whole.removed, whole.added)):
        for rrset in rrsets:
            parts.get(rrset.name, first)[side].append(rrset)
    zone = before
    for name, (removed, added) in parts.items():
        delta = Delta(
            before.serial, after.serial, indexes[name], tuple(removed), tuple(added), (), zone is not before
        )
        zone = _with_delta(zone, after, delta)
    return zone


def _with_delta(zone: Zone, after: Zone, delta: Delta) -> Zone:
    """Return the records of ``after`` with the history of ``zone`` and one more change."""
    serial = delta.serial_to
    size, memory = measure_delta(delta)
    if size > HISTORY_RRSETS_MAX:  # secondaries get the whole zone
        return msgspec.structs.replace(with_history(after, ()), serial=serial, forgotten_index=delta.index)

    # New signatures alone would fill the history: within a year, 4 MB for a zone of ten records. IXFR never sends more
    # than the zone has, so that much is enough. Writes keep the longer history, which watches of busy zones need.
    size_max = HISTORY_RRSETS_MAX
    if _RENEWED_TYPES.issuperset(map(_type_of, delta.added + delta.removed)):
        size_max = min(size_max, RENEWAL_HISTORY_RRSETS + after.rrset_count)

    history = zone.history
    count = len(zone.history)
    size += zone.history_rrsets
    memory += zone.history_bytes
    forgotten_index = zone.forgotten_index
    gone = 0
    while gone < count and (size > size_max or count - gone >= HISTORY_DELTAS_MAX):
        oldest = history[gone]
        oldest_size, oldest_memory = measure_delta(oldest)
        size -= oldest_size
        memory -= oldest_memory
        forgotten_index = oldest.index
        gone += 1

    return msgspec.structs.replace(
        after,
        serial=serial,
        history=history.with_appended(delta, gone),
        history_rrsets=size,
        history_bytes=memory,
        forgotten_index=forgotten_index,
    )


def measure_delta(delta: Delta) -> tuple[int, int]:
    """Return the size of a change for ``HISTORY_RRSETS_MAX``, and its memory in bytes.

    The size is in RRsets, of which long ones count as several. The memory is that after a restart. Until then it is
    about a third, because the zone and its changes share their records.
    """
    rrsets = delta.removed + delta.added
    length = objects = 0
    for rrset in rrsets:
        for rdata in rrset.rdatas:
            length += len(rdata)
        objects += _RRSET_OBJECT_BYTES + len(rrset.name) + _RECORD_OBJECT_BYTES * len(rrset.rdatas)
        if rrset.comments or rrset.disabled_rdatas or rrset.written:
            length += unserved_bytes(rrset)
            objects += _RECORD_OBJECT_BYTES * len(rrset.disabled_rdatas)
            objects += _TEXT_OBJECT_BYTES * _count_texts(rrset)

    memory = length + objects
    return max(len(rrsets), memory // _HISTORY_BYTES_PER_RRSET), memory


def _count_texts(rrset: RRset) -> int:
    count = 0 if isinstance(rrset.comments, str) else len(rrset.comments)
    if rrset.written is not None:
        count += len(rrset.written.texts) + len(rrset.written.comments)
    return count


def _sum_hashes(rrsets: Iterable[RRset]) -> int:
    total = 0
    for rrset in rrsets:
        data = _encode(rrset)
        if len(data) >= _HASHED_BYTES_PER_STEP:  # TreeEditor charges for small ones
            charge(len(data) // _HASHED_BYTES_PER_STEP + len(rrset.rdatas) // 5)
        total += _number(blake2b(data, digest_size=16).digest(), "big")
    return total


def rrset_hash(rrset: RRset) -> int:
    return _number(blake2b(_encode(rrset), digest_size=16).digest(), "big")


_encode = msgspec.msgpack.Encoder().encode
_number = int.from_bytes
