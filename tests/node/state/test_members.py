"""Members of the state after membership changes of the log."""

import msgspec
import pytest

from node.health.check import Check
from node.health.service import Endpoint, Service
from node.state.apply import votes
from node.state.apply.members import ClusterNode, MemberNote, change_members, decode_note, encode_note
from node.state.machine import apply_entry
from node.state.model.command import CastVotes, Entry, HealthVote, Member, PutService, Seed
from node.state.model.command_types import ApplySchedule
from node.state.snapshot import digest, dump, load
from node.state.state import Accepted, Learner, State
from node.zone.name import from_text
from raft.formats import FORMAT

ZONE = from_text("example.org")
WWW = from_text("www.example.org")
ADDRESSES = ("192.0.2.1", "192.0.2.2")


def membership(*names: str, **others: str) -> tuple[ClusterNode, ...]:
    voters = [ClusterNode(name, f"{name}:7300", "voter") for name in names]
    rest = [
        ClusterNode(name, f"{name}:7300", "replica" if role == "replica" else "learner")
        for name, role in others.items()
    ]
    return tuple(sorted([*voters, *rest], key=lambda node: node.name))


def with_members(state: State, *members: ClusterNode, note: bytes = b"") -> State:
    return change_members(state, state.index + 1, members, note, 1_000).state


def do(state: State, command: object) -> State:
    applied = apply_entry(state, state.index + 1, Entry(command, 1_000))  # type: ignore[arg-type]
    assert isinstance(applied.result, Accepted), applied.result
    return applied.state


def with_votes() -> State:
    """Five members; two voted the first endpoint down."""
    state = with_members(State(format=FORMAT), *membership("n1", "n2", "n3", "n4", "n5"))
    state = do(state, Seed((Member("n1", api="http://n1"), Member("n9"))))
    service = Service(WWW, ZONE, Check("tcp", port=80), tuple(Endpoint(each) for each in ADDRESSES))
    state = do(state, PutService(service))
    for name in ("n1", "n2"):
        state = do(state, CastVotes(name, (HealthVote(WWW, ADDRESSES[0], up=False),)))
    return state


def verdict(state: State) -> str:
    return dict(state.services[WWW].endpoints)[ADDRESSES[0]].verdict


def test_seed_adds_details_to_members() -> None:
    """It adds no members."""
    state = with_votes()
    assert tuple(member.name for member in state.members) == ("n1", "n2", "n3", "n4", "n5")
    assert state.members[0].api == "http://n1"
    assert state.members[0].raft == "n1:7300"


def test_many_services_get_new_verdicts_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    """No heartbeats are sent while an entry is applied. The leader lets ``ApplySchedule`` go on."""
    monkeypatch.setattr(votes, "EVALUATED_MAX", 1)
    state = with_votes()
    other = from_text("x.example.org")
    state = do(state, PutService(msgspec.structs.replace(state.services[WWW].service, fqdn=other)))
    for name in ("n1", "n2"):
        state = do(state, CastVotes(name, (HealthVote(other, ADDRESSES[0], up=False),)))
    state = with_members(state, *membership("n1", "n2", "n3"))
    assert max(WWW, other) == WWW
    assert verdict(state) == "undecided"
    state = load(list(dump(state)))
    assert state.evaluate_from == WWW
    state = do(state, ApplySchedule(0))
    assert state.evaluate_from is None
    assert verdict(state) == "down"


def test_new_replica_starts_no_evaluation_of_all_services(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(votes, "EVALUATED_MAX", 1)
    state = with_votes()
    other = from_text("x.example.org")
    state = do(state, PutService(msgspec.structs.replace(state.services[WWW].service, fqdn=other)))
    state = with_members(state, *membership("n1", "n2", "n3", "n4", "n5", n6="replica"))
    assert len(state.learners) == 1
    assert state.evaluate_from is None


def test_verdict_changes_with_smaller_majority() -> None:
    state = with_votes()
    assert verdict(state) == "undecided"
    assert verdict(with_members(state, *membership("n1", "n2", "n3", "n4"))) == "undecided"
    after = with_members(state, *membership("n1", "n2", "n3"))
    assert verdict(after) == "down"
    assert after.services[WWW].published == (ADDRESSES[1],)


def test_removed_member_loses_votes() -> None:
    state = with_members(with_votes(), *membership("n2", "n3", "n4"))
    assert [name for name, _ in dict(state.services[WWW].endpoints)[ADDRESSES[0]].votes] == ["n2"]
    assert verdict(with_members(state, *membership("n1", "n2", "n3"))) == "undecided"


def test_learner_cannot_cast_health_votes() -> None:
    state = with_members(with_votes(), *membership("n1", "n2", "n3", n4="learner", n5="replica"))
    assert tuple((each.member.name, each.role) for each in state.learners) == (
        ("n4", "learner"),
        ("n5", "replica"),
    )
    applied = apply_entry(
        state, state.index + 1, Entry(CastVotes("n4", (HealthVote(WWW, ADDRESSES[0], up=True),)), 0)
    )
    assert not isinstance(applied.result, Accepted)
    assert "n4" in {member.name for member in with_members(state, *membership("n1", "n2", "n3", "n4")).members}


def test_membership_change_has_events() -> None:
    note = encode_note(MemberNote("alice", "new machine", Member("n6", api="http://n6", site="fra")))
    applied = change_members(with_votes(), 99, membership("n1", "n2", "n3", n6="learner"), note, 5_000)
    assert Learner(Member("n6", "n6:7300", "http://n6", "fra"), "learner") in applied.state.learners
    kinds = [(event.kind, event.subject, event.actor, event.reason) for event in applied.changed.events]
    assert ("node.added", "n6", "alice", "new machine") in kinds
    assert ("node.removed", "n4", "alice", "new machine") in kinds
    promoted = change_members(applied.state, 100, membership("n1", "n2", "n3", "n6"), b"", 6_000)
    assert [event.kind for event in promoted.changed.events] == ["node.role_changed"]
    assert promoted.state.members[3].api == "http://n6"


def test_invalid_note_is_ignored() -> None:
    """The membership changed already, and the state must follow."""
    assert decode_note(b"\xc1") == MemberNote()
    assert len(with_members(with_votes(), *membership("n1", "n2", "n3"), note=b"\xff").members) == 3


def test_same_membership_changes_nothing() -> None:
    state = with_votes()
    applied = change_members(state, state.index + 1, membership("n1", "n2", "n3", "n4", "n5"), b"", 0)
    assert digest(state) == digest(applied.state)
    assert applied.changed.events == ()


def test_learners_in_snapshot_and_digest() -> None:
    state = with_votes()
    with_learner = with_members(state, *membership("n1", "n2", "n3", "n4", "n5", n6="replica"))
    assert load(dump(with_learner)) == with_learner
    assert digest(state) != digest(with_learner)
