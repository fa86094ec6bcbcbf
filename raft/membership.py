"""The member list as a log entry (Raft §6).

One change at a time, each entry with the full list: a majority of one list always overlaps a majority of
the next (Raft thesis §4.1).
"""

from functools import cached_property
from typing import Final, Literal

import msgspec

from raft.identity import parse_address

MEMBERSHIP: Final = b"\x02"
"""PySyncObj's prefix of a membership entry; the bytes after it are ours."""
NODES_MAX: Final = 99
NOTE_BYTES_MAX: Final = 16 * 1024
"""The note stays in the log and in every snapshot."""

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
    name: str
    address: str = ""
    role: MemberRole = "learner"
    data_dir_id: str = ""
    note: bytes = b""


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
    if change.kind == "add":
        return _added(membership, member, change)
    if member is None:
        raise RefusedChange(f"{change.name} is not a node of this cluster; `qdns node list` shows the members")
    if change.kind == "remove":
        return _removed(membership, member, change.note)
    return _put(membership, _changed_member(member, change), change.note)


def _changed_member(member: RaftMember, change: MembershipChange) -> RaftMember:
    """Return the member after a change of role, address or data directory."""
    if change.kind == "promote":
        return RaftMember(member.name, member.address, "voter", member.data_dir_id)
    if change.kind == "record":
        return RaftMember(member.name, member.address, member.role, change.data_dir_id)
    role: MemberRole = "replica" if member.role == "replica" else "learner"
    return RaftMember(member.name, change.address or member.address, role)


def _added(membership: Membership, member: RaftMember | None, change: MembershipChange) -> Membership:
    """Add a learner or replica, or change the address of a member."""
    _check_address(membership, change)
    if member is not None:
        if (member.role == "replica") != (change.role == "replica"):
            raise RefusedChange(f"{member.name} is already a {member.role}; remove it first")
        return _put(
            membership, RaftMember(member.name, change.address, member.role, member.data_dir_id), change.note
        )
    if len(membership.members) >= NODES_MAX:
        raise RefusedChange(f"the cluster has {NODES_MAX} nodes, which is the maximum")
    if change.role == "voter":
        raise RefusedChange("a new node is a learner; it becomes a voter once it has caught up")
    return _put(membership, RaftMember(change.name, change.address, change.role), change.note)


def _check_address(membership: Membership, change: MembershipChange) -> None:
    for other in membership.members:
        if other.address == change.address and other.name != change.name:
            raise RefusedChange(f"{change.address} is the address of {other.name}; give every node its own")
    parse_address(change.address)


def _removed(membership: Membership, member: RaftMember, note: bytes) -> Membership:
    if membership.voters == (member.name,):
        raise RefusedChange(f"{member.name} is the only voter; a cluster needs at least one")
    kept = tuple(other for other in membership.members if other is not member)
    return Membership(membership.cluster_id, kept, note)


def _put(membership: Membership, member: RaftMember, note: bytes) -> Membership:
    if membership.member(member.name) == member and not note:
        return membership
    kept = [other for other in membership.members if other.name != member.name]
    return Membership(membership.cluster_id, tuple(sorted([*kept, member], key=lambda other: other.name)), note)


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

    def removal_of(self, name: str, directory: str, until: int) -> int | None:
        """Return the index at which the node with this data directory was removed; None if it was not.

        The removal of an earlier node with the same name does not count.
        """
        has_joined, removed_at = False, None
        for index, membership in self._entries:
            member = membership.member(name)
            if member is not None and member.data_dir_id == directory:
                has_joined, removed_at = True, None
            elif member is None and has_joined and removed_at is None and index <= until:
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
