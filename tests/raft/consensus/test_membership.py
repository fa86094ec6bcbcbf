"""Membership changes as data: which are valid, and which membership is in force."""

import pytest

from raft.errors import RaftError
from raft.membership import (
    NOTE_BYTES_MAX,
    BadMembership,
    Membership,
    MembershipChange,
    MembershipLog,
    RaftMember,
    RefusedChange,
    apply_change,
    decode_change,
    decode_membership,
    encode_change,
    encode_membership,
)

A = RaftMember("a", "127.0.0.1:1", "voter", "da")
B = RaftMember("b", "127.0.0.1:2", "voter", "db")
C = RaftMember("c", "127.0.0.1:3", "learner")
BOTH = Membership("h", (A, B))
TRIO = Membership("h", (A, B, C))


def test_added_node_is_a_learner() -> None:
    assert apply_change(BOTH, MembershipChange("add", "c", "127.0.0.1:3")).members == (A, B, C)


def test_added_replica_is_no_learner() -> None:
    members = apply_change(BOTH, MembershipChange("add", "c", "127.0.0.1:3", "replica")).members
    assert members[2].role == "replica"


def test_adding_a_member_again_changes_nothing() -> None:
    assert apply_change(BOTH, MembershipChange("add", "b", "127.0.0.1:2")) is BOTH


def test_adding_a_member_with_another_address_moves_it() -> None:
    moved = apply_change(BOTH, MembershipChange("add", "b", "127.0.0.1:9")).member("b")
    assert moved == RaftMember("b", "127.0.0.1:9", "voter", "db")


def test_replaced_node_is_a_learner_without_data_dir_id() -> None:
    assert apply_change(BOTH, MembershipChange("replace", "b", "127.0.0.1:9")).member("b") == RaftMember(
        "b", "127.0.0.1:9", "learner"
    )


def test_promoted_learner_keeps_its_data_dir_id() -> None:
    recorded = apply_change(TRIO, MembershipChange("record", "c", data_dir_id="dc"))
    assert apply_change(recorded, MembershipChange("promote", "c")).member("c") == RaftMember(
        "c", "127.0.0.1:3", "voter", "dc"
    )


@pytest.mark.parametrize(
    ("change", "words"),
    [
        (MembershipChange("remove", "x"), "x is not a node of this cluster"),
        (MembershipChange("replace", "x"), "x is not a node of this cluster"),
        (MembershipChange("add", "c", "127.0.0.1:2"), "is the address of b"),
        (MembershipChange("replace", "a", "127.0.0.1:2"), "is the address of b"),
        (MembershipChange("add", "b", "127.0.0.1:2", "replica"), "remove it first"),
        (MembershipChange("add", "c", "127.0.0.1:3", "voter"), "a new node is a learner"),
        (MembershipChange("remove", "b", note=b"x" * (NOTE_BYTES_MAX + 1)), "give a shorter reason"),
    ],
)
def test_invalid_change_is_refused(change: MembershipChange, words: str) -> None:
    with pytest.raises(RefusedChange, match=words):
        apply_change(BOTH, change)


def test_removal_of_the_only_voter_is_refused() -> None:
    with pytest.raises(RefusedChange, match="is the only voter"):
        apply_change(Membership("h", (A, C)), MembershipChange("remove", "a"))


def test_address_without_port_is_refused() -> None:
    with pytest.raises(RaftError, match="not the address"):
        apply_change(BOTH, MembershipChange("add", "c", "somewhere"))


def test_encode_and_decode() -> None:
    assert decode_membership(encode_membership(TRIO)) == TRIO
    change = MembershipChange("add", "c", "127.0.0.1:3", note=b"n")
    assert decode_change(encode_change(change)) == change
    with pytest.raises(BadMembership):
        decode_membership(b"\x02garbage")
    with pytest.raises(BadMembership):
        decode_change(b"\xc1")


def test_newest_membership_of_the_log_is_in_force() -> None:
    membership_log = MembershipLog(Membership("", (A,)))
    assert membership_log.is_bootstrapping
    membership_log.append(2, BOTH)
    membership_log.append(7, TRIO)
    assert membership_log.current == TRIO
    assert membership_log.index == 7
    assert membership_log.at(6) == BOTH
    assert membership_log.index_at(6) == 2
    assert not membership_log.truncate(8)
    assert membership_log.truncate(7)
    assert BOTH is membership_log.current
    assert membership_log.truncate(2)
    assert membership_log.is_bootstrapping


def test_compaction_keeps_one_older_membership() -> None:
    membership_log = MembershipLog(Membership("", (A,)))
    for index in (2, 4, 6):
        membership_log.append(index, BOTH)
    membership_log.append(9, TRIO)
    membership_log.compact(7)
    assert membership_log.index_at(8) == 6
    assert membership_log.at(5) is None
    assert membership_log.at(7) == BOTH
    assert membership_log.current == TRIO
    assert membership_log.index == 9


def test_snapshot_replaces_the_membership() -> None:
    membership_log = MembershipLog(Membership("", (A,)))
    membership_log.append(2, BOTH)
    membership_log.append(9, TRIO)
    membership_log.reset(5, BOTH, keep_later=True)
    assert membership_log.current == TRIO
    assert membership_log.at(5) == BOTH
    membership_log.reset(7, BOTH, keep_later=False)
    assert membership_log.current == BOTH
    assert membership_log.index == 7
