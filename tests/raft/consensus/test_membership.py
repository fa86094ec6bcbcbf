"""Membership changes as data: which are valid, and which membership is in force."""

import pytest

from raft.errors import RaftError
from raft.membership import (
    JOINS_PER_NAME_MAX,
    NODES_MAX,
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


def test_cluster_has_a_maximum_size() -> None:
    full = Membership(
        "h", tuple(RaftMember(f"n{n}", f"127.0.0.2:{n + 1}", "replica") for n in range(NODES_MAX))
    )
    with pytest.raises(RefusedChange, match="maximum"):
        apply_change(full, MembershipChange("add", "c", "127.0.0.1:3"))


def test_replica_moves_but_does_not_become_a_learner() -> None:
    membership = apply_change(BOTH, MembershipChange("add", "c", "127.0.0.1:3", "replica"))
    moved = apply_change(membership, MembershipChange("add", "c", "127.0.0.1:9", "replica"))
    assert moved.member("c") == RaftMember("c", "127.0.0.1:9", "replica")
    with pytest.raises(RefusedChange, match="already a replica"):
        apply_change(membership, MembershipChange("add", "c", "127.0.0.1:3"))


def test_removed_keys_count_against_their_own_name_only() -> None:
    membership = Membership(
        "h", (A, B), removed_keys=tuple(("d", f"key {n}") for n in range(JOINS_PER_NAME_MAX))
    )
    assert not membership.refuses_key("c", "new")
    assert apply_change(membership, MembershipChange("add", "c", "127.0.0.1:3", key_id="new")).member("c")


def test_note_is_recorded_even_if_the_members_stay() -> None:
    assert apply_change(BOTH, MembershipChange("add", "b", "127.0.0.1:2", note=b"why")).note == b"why"


@pytest.mark.parametrize(("commit_index", "removed_at"), [(4, None), (5, 5), (9, 5)])
def test_node_is_removed_only_once_that_is_committed(commit_index: int, removed_at: int | None) -> None:
    """The next leader may overwrite the entry, and then need this node for its majority."""
    log = MembershipLog(BOTH)
    for index, members in ((2, (A, B)), (5, (A,)), (7, (A, C))):
        log.append(index, Membership("h", members))
    assert log.removal_of("b", "db", commit_index) == removed_at
