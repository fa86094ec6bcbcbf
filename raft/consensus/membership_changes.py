"""Adding, removing and replacing members on the leader.

A new node starts as a learner. The leader records its data directory ID and its key, and makes it a voter once it has
caught up. A leader that is to be removed transfers leadership first, and the next leader removes it.
"""

from typing import Final

from raft.consensus.core import Core
from raft.consensus.member_tracker import by_name
from raft.consensus.pysyncobj_adapter import Node
from raft.membership import Membership, MembershipChange, RaftMember, RefusedChange, apply_change

BEHIND_MAX: Final = 100
"""A learner with at most this many missing entries becomes a voter, unless it needs a snapshot."""

LogPosition = tuple[int, int]
"""Index and term of the entry for a change; term 0 if the index is enough."""


class MembershipChanges:
    """Changes the membership on the leader."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._complete: tuple[Membership, int, str] | None = None
        """The membership, connection count and key of this node when ``run`` last found nothing left to do."""

    @property
    def is_pending(self) -> bool:
        """Whether a change is not committed yet, or no entry of this leader's term is; True on a follower."""
        core = self._core
        # A former leader's uncommitted change may still be in another log. Together with a change of this leader, it
        # could give two majorities that do not overlap. A commit in this term makes sure that it can never win.
        return not core.leadership.has_committed_in_term or core.members.log.index > core.engine.commit_index

    def propose(self, change: MembershipChange) -> LogPosition | None:
        """Append a change; None if it has to wait. Raises ``RefusedChange``."""
        if self.is_pending:
            return None
        if change.kind in ("promote", "record"):
            raise RefusedChange(f"{change.kind} is decided by the leader alone")
        if change.kind == "lead":
            return self._transfer_leadership(change.name)
        changed = apply_change(self._core.members.log.current, change)
        if changed is self._core.members.log.current:
            return self._core.members.log.index, 0
        if change.name == self._core.engine.own.id and change.kind in ("remove", "replace"):
            self._transfer_before(change.kind)
            return None
        self._require_securable(changed)
        self._require_reachable(change, changed)
        return self._core.leadership.append_membership(changed)

    def _transfer_leadership(self, name: str) -> LogPosition | None:
        core = self._core
        if name != core.engine.own.id:
            if name not in core.members.log.current.voters:
                raise RefusedChange(f"{name} is not a voter, so it cannot lead")
            if not core.leadership.transfer(name):
                if core.sender.stop_batching():
                    return None  # the leader itself may have kept it behind
                raise RefusedChange(f"{name} is not connected or not up to date; try again when it is")
        return core.engine.commit_index, 0

    def _transfer_before(self, kind: str) -> None:
        """Transfer leadership; the next leader makes the change."""
        if not self._core.leadership.transfer():
            raise RefusedChange(
                f"the leader can only {kind} itself after a leadership transfer, "
                "and no voter is connected and up to date; try again"
            )

    def _require_securable(self, changed: Membership) -> None:
        """Raise ``RaftError`` if the connection security is too weak for an address.

        Every node that read a membership with this address would exit.
        """
        for member in set(changed.members) - set(self._core.members.log.current.members):
            self._core.transport.check_member(member.name, member.address)

    def _require_reachable(self, change: MembershipChange, changed: Membership) -> None:
        """Refuse a change after which no majority can be reached."""
        if change.kind not in ("remove", "replace"):
            return
        reachable = {str(self._core.engine.own.id), *(str(node.id) for node in self._core.halts.working_peers)}
        voters = changed.voters
        reached = [name for name in voters if name in reachable]
        if len(reached) < len(voters) // 2 + 1:
            missing = ", ".join(name for name in voters if name not in reachable)
            raise RefusedChange(
                f"the quorum would be lost: of the {len(voters)} remaining voters, {missing} cannot be reached. "
                f"Start {missing} first, or remove it instead"
            )

    def run(self) -> None:
        """Record data directories and keys, and promote learners that have caught up; one change at a time."""
        core = self._core
        core.members.drop_removed()
        current = core.members.log.current
        checked = current, core.members.connection_count, core.transport.own_key_id
        if checked == self._complete:
            return
        if self.is_pending or core.leadership.is_transferring or not core.members.data_dir_id:
            return
        if not core.members.is_voter:
            # It was elected before its own replacement was committed (Raft thesis §4.2.2). Only another leader can
            # make it a voter again.
            core.election.step_down()
            return
        own = _due_record(core.members.member, core.members.data_dir_id, core.transport.own_key_id)
        for change in (*map(self._due, by_name(core.members.connected)), own):
            if change is not None:
                core.leadership.append_membership(apply_change(current, change))
                return
        if all(member.data_dir_id and member.role != "learner" for member in current.members):
            self._complete = checked

    def _due(self, node: Node) -> MembershipChange | None:
        core = self._core
        name = str(node.id)
        member = core.members.log.current.member(name)
        key_id = core.transport.key_id_of(node)
        if core.members.refuses_key(name, key_id):
            return (
                None  # it is connected until the change is applied, and must not take the place of the new key
            )
        record = _due_record(member, core.transport.data_dir_id_of(node), key_id)
        if record is not None or member is None or not member.data_dir_id:
            return record
        matched = core.engine.match_index.get(node, 0)
        needed = max(core.engine.base_index, core.engine.commit_index - BEHIND_MAX)
        # A halted node confirms nothing. As the second voter, it would take the majority from the first.
        # A new connection says nothing about that yet. The node announces a halt before it answers the first ping.
        is_working = node in core.halts.working_peers and node in core.timeouts.round_trips_s
        if member.role == "learner" and matched >= needed and is_working:
            return MembershipChange("promote", name)
        return None


def _due_record(member: RaftMember | None, data_dir_id: str, key_id: str) -> MembershipChange | None:
    """Return the change that records a member's data directory ID and key; None if neither is new."""
    if member is None or not data_dir_id or member.data_dir_id not in ("", data_dir_id):
        return None
    if member.data_dir_id and key_id in ("", *member.key_ids):
        return None
    return MembershipChange("record", member.name, data_dir_id=data_dir_id, key_id=key_id)
