"""The member list as a log entry (Raft §6).

One change at a time, each entry with the full list: a majority of one list always overlaps a majority of
the next (Raft thesis §4.1).

With certificates, the list also has the keys with which each member has connected. They become removed keys when the
member is removed, or replaced by a machine with another key. A certificate for such a key may be valid for years.
"""

from functools import cached_property
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from raft.identity import parse_address

MEMBERSHIP: Final = b"\x02"
"""PySyncObj's prefix of a membership entry; the bytes after it are ours."""
NODES_MAX: Final = 99
NOTE_BYTES_MAX: Final = 16 * 1024
"""Maximum size of ``Membership.note``, which stays in the log and in every snapshot."""
MEMBER_KEYS_MAX: Final = 16
"""Beyond this number, the oldest key of a member becomes a removed key."""
REMOVED_KEYS_MAX: Final = 2000
"""Beyond this number, the oldest removed key is forgotten."""
JOINS_PER_NAME_MAX: Final = 50
"""Maximum number of joins under one name.

Each repeated join adds a removed key. Without this limit, one join token could push all other keys out of that
list.
"""

MemberRole = Literal["voter", "learner", "replica"]
"""A learner becomes a voter once it has caught up; a replica never does."""


class BadMembership(ValueError):
    """The bytes are not a membership or a membership change; the message says why."""


class RefusedChange(Exception):
    """The change is invalid or would lose the quorum. The message says why, and what to do."""


class RaftMember(msgspec.Struct, frozen=True, array_like=True):
    """One node of the cluster. ``address`` is ``HOST:PORT``."""

    name: str
    address: str
    role: MemberRole
    data_dir_id: str = ""
    """Identity of its data directory; empty until it first connects."""
    key_ids: tuple[str, ...] = ()
    """The keys of its certificates, oldest first: see ``raft.network.certificates.key_id``."""
    is_key_pinned: bool = False
    """It was admitted with its key, and has not connected yet. No other key may take its place."""

    def is_pinned_to_other(self, key_id: str) -> bool:
        return self.is_key_pinned and key_id not in self.key_ids


NodeKey = tuple[str, str]
"""The name of a node, and the ID of a key."""


class Membership(msgspec.Struct, frozen=True, array_like=True, dict=True):
    """All members of the cluster."""

    cluster_id: str
    """Random identity: distinguishes clusters with the same name, also after ``force_new_cluster``."""
    members: tuple[RaftMember, ...]
    note: bytes = b""
    """Extra data for the state machine."""
    at_ms: int = 0
    """The cluster's time, milliseconds since 1970 UTC; only for display."""
    created_ms: int = 0
    """``at_ms`` of the first membership of this log; ``force_new_cluster`` keeps it."""
    removed_keys: tuple[NodeKey, ...] = ()
    """The keys that never connect again, oldest first."""

    def refuses_key(self, name: str, key_id: str) -> bool:
        """Return whether a node must not connect with this key."""
        member = self.member(name)
        return (name, key_id) in self.removed_keys or (member is not None and member.is_pinned_to_other(key_id))

    def member(self, name: str) -> RaftMember | None:
        return self._by_name.get(name)

    @cached_property
    def _by_name(self) -> dict[str, RaftMember]:
        """Needed for every proposal and message, so cached. If a name occurs twice, the first entry counts."""
        return {member.name: member for member in reversed(self.members)}

    @cached_property
    def voters(self) -> tuple[str, ...]:
        return tuple(member.name for member in self.members if member.role == "voter")


class MembershipChange(msgspec.Struct, frozen=True, array_like=True):
    """A membership change. Only the leader itself uses ``promote`` and ``record``."""

    kind: Literal["add", "remove", "replace", "lead", "promote", "record"]
    """``lead`` hands the leadership to the node. ``record`` stores the data directory and key of a connected node."""
    name: str
    address: str = ""
    role: MemberRole = "learner"
    data_dir_id: str = ""
    note: bytes = b""
    key_id: str = ""
    """The key of the node; empty if it is not known yet, or if there are no certificates."""


def encode_membership(membership: Membership) -> bytes:
    return MEMBERSHIP + msgspec.msgpack.encode(membership)


def decode_membership(command: bytes) -> Membership:
    """Decode a log entry. Raises ``BadMembership``."""
    try:
        return msgspec.msgpack.decode(memoryview(command)[len(MEMBERSHIP) :], type=Membership)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise BadMembership(f"not a list of members: {error}") from None


def encode_change(change: MembershipChange) -> bytes:
    return msgspec.msgpack.encode(change)


def decode_change(data: bytes) -> MembershipChange:
    """Decode a change. Raises ``BadMembership``."""
    try:
        return msgspec.msgpack.decode(data, type=MembershipChange)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise BadMembership(f"not a change of members: {error}") from None


def apply_change(membership: Membership, change: MembershipChange) -> Membership:
    """Return the new membership, or the same object if nothing changes. Raises ``RefusedChange``."""
    member = membership.member(change.name)
    if len(change.note) > NOTE_BYTES_MAX:
        text = (
            f"the note has {len(change.note)} bytes, but the limit is {NOTE_BYTES_MAX}; give a shorter reason"
        )
        raise RefusedChange(text)
    if change.key_id and change.kind in ("add", "replace"):
        _check_new_key(membership, change)
    if change.kind == "add":
        return _added(membership, member, change)
    if member is None:
        raise RefusedChange(f"{change.name} is not a node of this cluster; `qdns node list` shows the members")
    if change.kind == "remove":
        return _removed(membership, member, change.note)
    if change.address:  # the replacement may have a new one
        _check_address(membership, change)
    return _put(membership, _changed_member(member, change), change.note)


def _changed_member(member: RaftMember, change: MembershipChange) -> RaftMember:
    """Return the member after a change of role, address, data directory or key."""
    if change.kind == "promote":
        return replace(member, role="voter")
    if change.kind == "record":
        key_ids = _keys_after_record(member, change.key_id)
        return RaftMember(member.name, member.address, member.role, change.data_dir_id, key_ids)
    # The kind is "replace". The new node has no log yet, so a voter starts again as a learner.
    role: MemberRole = "replica" if member.role == "replica" else "learner"
    # The keys stay for now: the same machine may come back with an empty data directory.
    replaced = RaftMember(member.name, change.address or member.address, role, key_ids=member.key_ids)
    return _pin_key(replaced, change.key_id)


def _keys_after_record(member: RaftMember, key_id: str) -> tuple[str, ...]:
    if not key_id or key_id in member.key_ids:
        return member.key_ids
    if not member.data_dir_id:  # another machine has taken its place
        return (key_id,)
    return (*member.key_ids, key_id)[-MEMBER_KEYS_MAX:]  # the operator has issued a new certificate


def _pin_key(member: RaftMember, key_id: str) -> RaftMember:
    return replace(member, key_ids=(key_id,), is_key_pinned=True) if key_id else member


def _added(membership: Membership, member: RaftMember | None, change: MembershipChange) -> Membership:
    """Add a learner or replica, or change the address of a member."""
    _check_address(membership, change)
    if member is not None:
        if (member.role == "replica") != (change.role == "replica"):
            raise RefusedChange(f"{member.name} is already a {member.role}; remove it first")
        return _put(membership, replace(member, address=change.address), change.note)
    if len(membership.members) >= NODES_MAX:
        raise RefusedChange(f"the cluster has {NODES_MAX} nodes, which is the maximum")
    if change.role == "voter":
        raise RefusedChange("a new node is a learner; it becomes a voter once it has caught up")
    added = _pin_key(RaftMember(change.name, change.address, change.role), change.key_id)
    return _put(membership, added, change.note)


def _check_new_key(membership: Membership, change: MembershipChange) -> None:
    removed = [key_id for name, key_id in membership.removed_keys if name == change.name]
    if change.key_id in removed:
        raise RefusedChange(f"this key of {change.name} was removed from the cluster; create a new one")
    if len(removed) >= JOINS_PER_NAME_MAX:
        raise RefusedChange(f"{len(removed)} machines have had the name {change.name}; choose another name")


def _check_address(membership: Membership, change: MembershipChange) -> None:
    for other in membership.members:
        if other.address == change.address and other.name != change.name:
            raise RefusedChange(f"{change.address} is the address of {other.name}; give every node its own")
    parse_address(change.address)


def _removed(membership: Membership, member: RaftMember, note: bytes) -> Membership:
    if membership.voters == (member.name,):
        raise RefusedChange(f"{member.name} is the only voter; a cluster needs at least one")
    kept = tuple(other for other in membership.members if other is not member)
    return _next_membership(membership, kept, note)


def _put(membership: Membership, member: RaftMember, note: bytes) -> Membership:
    if membership.member(member.name) == member and not note:
        return membership
    kept = [other for other in membership.members if other.name != member.name]
    return _next_membership(membership, tuple(sorted([*kept, member], key=lambda other: other.name)), note)


def _next_membership(membership: Membership, members: tuple[RaftMember, ...], note: bytes) -> Membership:
    """Return the membership with these members. The keys that they no longer have become removed keys."""
    kept = set(_list_keys(members))
    removed = (*membership.removed_keys, *(key for key in _list_keys(membership.members) if key not in kept))
    return Membership(membership.cluster_id, members, note, removed_keys=removed[-REMOVED_KEYS_MAX:])


def _list_keys(members: tuple[RaftMember, ...]) -> list[NodeKey]:
    return [(member.name, key_id) for member in members for key_id in member.key_ids]


class MembershipLog:
    """The memberships in the log. The newest one is valid, committed or not."""

    def __init__(self, initial: Membership) -> None:
        self._initial = initial
        self._entries: list[tuple[int, Membership]] = []
        """The memberships with their log indexes, oldest first."""

    @property
    def is_bootstrapping(self) -> bool:
        """Whether the log has no membership, so that the configuration counts."""
        return not self._entries

    @property
    def current(self) -> Membership:
        return self._entries[-1][1] if self._entries else self._initial

    @property
    def index(self) -> int:
        """Log index of the valid membership; 0 for the configuration's."""
        return self._entries[-1][0] if self._entries else 0

    def at(self, index: int) -> Membership | None:
        """Return the membership that is valid at this index; None if the log has none."""
        for entry_index, membership in reversed(self._entries):
            if entry_index <= index:
                return membership
        return None

    def index_at(self, index: int) -> int:
        """Return the index of the membership that is valid at this index; 0 if the log has none."""
        for entry_index, _ in reversed(self._entries):
            if entry_index <= index:
                return entry_index
        return 0

    def removal_of(self, name: str, data_dir_id: str, until_index: int) -> int | None:
        """Return the index at which the node with this data directory was removed; None if it was not.

        The removal of an earlier node with the same name does not count, nor does a removal after ``until_index``.
        """
        has_joined = False
        removed_at = None
        for index, membership in self._entries:
            member = membership.member(name)
            if member is not None and member.data_dir_id == data_dir_id:
                has_joined = True
                removed_at = None
            elif member is None and has_joined and removed_at is None and index <= until_index:
                removed_at = index
        return removed_at

    def append(self, index: int, membership: Membership) -> None:
        self._entries.append((index, membership))

    def truncate(self, index: int) -> bool:
        """Remove the memberships from this index on; return whether there were any."""
        kept = [entry for entry in self._entries if entry[0] < index]
        is_cut = len(kept) != len(self._entries)
        self._entries = kept
        return is_cut

    def reset(self, index: int, membership: Membership | None, *, keep_later: bool) -> None:
        """Start with the membership of a snapshot; later ones may stay."""
        entries = [] if membership is None else [(index, membership)]
        if keep_later:
            entries += [entry for entry in self._entries if entry[0] > index]
        self._entries = entries

    def compact(self, index: int) -> None:
        """Remove older memberships, except the one that is valid at this index."""
        older = [entry for entry in self._entries if entry[0] <= index]
        self._entries = older[-1:] + [entry for entry in self._entries if entry[0] > index]
