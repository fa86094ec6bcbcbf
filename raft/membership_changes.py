"""Adding, removing and replacing members on the leader.

A new node starts as a learner. The leader records its data directory ID, and makes it a voter once it has
caught up. A leader that is to be removed transfers leadership first, and the next leader removes it.
"""

from typing import Final

from raft.core import Core
from raft.membership import Change, Membership, RefusedChange, apply_change
from raft.pysyncobj_adapter import LEADER, Node

BEHIND_MAX: Final = 100
"""A learner with at most this many missing entries becomes a voter, unless it needs a snapshot."""

LogPosition = tuple[int, int]
"""Index and term of the entry for a change; term 0 if the index is enough."""


class MembershipChanges:
    """Changes the membership on the leader."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._complete: Membership | None = None
        """A membership without learners, in which all data directories are recorded."""

    @property
    def is_pending(self) -> bool:
        """Whether a change is not committed yet, or no entry of this leader's term is."""
        core = self._core
        return not core.has_committed_in_term or core.membership_log.index > core.commit_index

    def propose(self, change: Change) -> LogPosition | None:
        """Append a change; None if it has to wait. Raises ``RefusedChange``."""
        if self.is_pending:
            return None
        if change.kind in ("promote", "record"):
            raise RefusedChange(f"{change.kind} is decided by the leader alone")
        if change.kind == "lead":
            return self._transfer_leadership(change.name)
        wanted = apply_change(self._core.membership_log.current, change)
        if wanted is self._core.membership_log.current:
            return self._core.membership_log.index, 0
        if change.name == self._core.selfNode.id and change.kind in ("remove", "replace"):
            self._transfer_before(change.kind)
            return None
        self._require_securable(wanted)
        self._require_reachable(change, wanted)
        return self._core.append_membership(wanted)

    def _transfer_leadership(self, name: str) -> LogPosition:
        core = self._core
        if name != core.selfNode.id:
            if name not in core.membership_log.current.voters:
                raise RefusedChange(f"{name} is not a voter, so it cannot lead")
            if not core.transfer_leadership(name):
                raise RefusedChange(f"{name} is not connected or not up to date; try again when it is")
        return core.commit_index, 0

    def _transfer_before(self, kind: str) -> None:
        """Transfer leadership; the next leader makes the change."""
        if not self._core.transfer_leadership():
            raise RefusedChange(
                f"the leader can only {kind} itself after a leadership transfer, and no voter is connected and up to date; try again"
            )

    def _require_securable(self, wanted: Membership) -> None:
        """Raise ``RaftError`` for an address that needs more security: it would end every node that reads the entry."""
        for member in set(wanted.members) - set(self._core.membership_log.current.members):
            self._core.transport.check_member(member.name, member.address)

    def _require_reachable(self, change: Change, wanted: Membership) -> None:
        """Refuse a change after which no majority can be reached."""
        if change.kind not in ("remove", "replace"):
            return
        here = {str(self._core.selfNode.id), *(str(node.id) for node in self._core.connected)}
        voters = wanted.voters
        reached = [name for name in voters if name in here]
        if len(reached) < len(voters) // 2 + 1:
            missing = ", ".join(name for name in voters if name not in here)
            raise RefusedChange(
                f"the quorum would be lost: of the {len(voters)} remaining voters, {missing} cannot be reached. "
                f"Start {missing} first, or remove it instead"
            )

    def run(self) -> None:
        """Record data directories and promote learners that have caught up; one change at a time."""
        core = self._core
        core.drop_removed()
        current = core.membership_log.current
        if current is self._complete or all(
            each.data_dir_id and each.role != "learner" for each in current.members
        ):
            self._complete = current
            return
        if core.role != LEADER or core.is_transferring_leadership or self.is_pending or not core.data_dir_id:
            return
        change = next((found for node in self._nodes() if (found := self._due(node)) is not None), None)
        if change is not None:
            core.append_membership(apply_change(core.membership_log.current, change))

    def _nodes(self) -> list[Node]:
        core = self._core
        return sorted((core.voters | core.learners) & core.connected, key=lambda node: str(node.id))

    def _due(self, node: Node) -> Change | None:
        core, name = self._core, str(node.id)
        member = core.membership_log.current.member(name)
        if member is None:
            return None
        if not member.data_dir_id:
            directory = core.transport.data_dir_id_of(node)
            return Change("record", name, data_dir_id=directory) if directory else None
        matched = core.match_index.get(node, 0)
        if member.role == "learner" and matched >= max(core.base_index, core.commit_index - BEHIND_MAX):
            return Change("promote", name)
        return None
