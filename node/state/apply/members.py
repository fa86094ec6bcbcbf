"""Apply changes of the Raft membership: voters in elections are also the voters on health."""

from typing import Literal

import msgspec

from node.state.apply import join_tokens
from node.state.apply.votes import update_voters
from node.state.changes.audit import finish_with_audit
from node.state.draft import Draft
from node.state.model.command import Entry, Member, Seed, decode_as
from node.state.state import Applied, Learner, State
from node.util import stable_msgpack
from node.zone.dnssec.keys import NO_KEYRING, Keyring
from node.zone.name import ROOT
from raft.formats import FORMAT


class ClusterNode(msgspec.Struct, frozen=True):
    """A node in the Raft membership; ``raft`` is its address."""

    name: str
    raft: str
    role: Literal["voter", "learner", "replica"]


class MemberNote(msgspec.Struct, frozen=True):
    """Sent with a membership change: the author, the reason, and facts that Raft does not have."""

    actor: str = ""
    reason: str = ""
    member: Member | None = None
    replaced: str = ""
    """The node whose machine or data directory is replaced."""


def encode_note(note: MemberNote) -> bytes:
    """Encode a note for the log."""
    return msgspec.msgpack.encode(note)


def decode_note(data: bytes, format_: int = FORMAT) -> MemberNote:
    """Decode a note; an invalid one is empty, as the membership change applies anyway."""
    try:
        stable_msgpack.require_shallow(data)
        return decode_as(data, MemberNote, format_) if data else MemberNote()
    except msgspec.DecodeError, ValueError:
        return MemberNote()


def change_members(
    state: State,
    index: int,
    nodes: tuple[ClusterNode, ...],
    note: bytes,
    at_ms: int,
    keyring: Keyring = NO_KEYRING,
) -> Applied:
    """Make the Raft membership the State's list of nodes. Raises ``CannotSign``."""
    details = decode_note(note, state.format)
    draft = Draft(state, index, Entry(Seed(()), at_ms, details.actor, details.reason), keyring)
    by_name = {member.name: member for member in state.all_members}
    if details.member is not None:
        by_name[details.member.name] = details.member
    members = tuple(_member(by_name, node) for node in nodes if node.role == "voter")
    learners = tuple(Learner(_member(by_name, node), node.role) for node in nodes if node.role != "voter")
    if details.replaced:
        join_tokens.forget_tokens_of(draft, details.replaced, keeps_unused=True)
    if (members, learners) == (state.members, state.learners) and draft.state.join_tokens is state.join_tokens:
        return draft.finish(draft.accepted())
    draft.update(members=members, learners=learners)
    _report_changes(draft, state, nodes)
    if _names(members) != _names(state.members):
        update_voters(draft, ROOT)
        draft.make_later_changes()
    return finish_with_audit(draft, draft.accepted())


def _member(members: dict[str, Member], node: ClusterNode) -> Member:
    return msgspec.structs.replace(members.get(node.name, Member(node.name)), raft=node.raft)


def _names(members: tuple[Member, ...]) -> tuple[str, ...]:
    return tuple(member.name for member in members)


def _report_changes(draft: Draft, before: State, nodes: tuple[ClusterNode, ...]) -> None:
    roles = {member.name: ("voter", member.raft) for member in before.members}
    roles |= {learner.member.name: (learner.role, learner.member.raft) for learner in before.learners}
    for node in nodes:
        old_role, old_raft = roles.pop(node.name, (None, None))
        if old_role is None:
            draft.add_event("node.added", node.name, node=node.name, role=node.role)
        elif old_role != node.role:
            draft.add_event("node.role_changed", node.name, node=node.name, role=node.role, before=old_role)
        elif old_raft != node.raft:
            draft.add_event("node.address_changed", node.name, node=node.name, address=node.raft)
    for name in sorted(roles):
        role, _ = roles[name]
        draft.add_event("node.removed", name, node=name, before=role)
        join_tokens.forget_tokens_of(draft, name)


def seeded_learners(state: State, planned: tuple[Member, ...]) -> tuple[Learner, ...]:
    """Return the nodes that do not vote, with details from the seed."""
    details = {member.name: member for member in planned}
    return tuple(
        Learner(
            msgspec.structs.replace(details.get(learner.member.name, learner.member), raft=learner.member.raft),
            learner.role,
        )
        for learner in state.learners
    )


def seeded_members(state: State, planned: tuple[Member, ...]) -> tuple[Member, ...]:
    """Return the Raft members with details from the seed, or the members in the seed if there are none."""
    if not state.members:
        return planned
    details = {member.name: member for member in planned}
    return tuple(
        msgspec.structs.replace(details.get(member.name, member), raft=member.raft) for member in state.members
    )
