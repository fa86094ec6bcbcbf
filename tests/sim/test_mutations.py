"""Remove each correction of PySyncObj, and expect a test to fail."""

from collections.abc import Callable
from contextlib import ExitStack
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest

import raft.request_dispatcher
from raft.compaction import Compaction
from raft.core import Core, Outbox
from raft.election import Election
from raft.member_tracker import MemberTracker
from raft.membership import MembershipLog
from raft.membership_changes import MembershipChanges
from raft.pysyncobj_adapter import FOLLOWER, LEADER, LibraryState
from raft.replication import Replication
from tests.sim import test_corrections, test_distance, test_members, test_scenarios
from tests.sim.run import run_seed

Patch = tuple[Any, str, Any]


class _CountingSet(set[str]):
    def __init__(self) -> None:
        self.count = 0

    def add(self, _name: str) -> None:
        self.count += 1

    def __len__(self) -> int:
        return self.count


def _truncate_after_match(self: Any, entries: list[Any], matched: int) -> int:
    self.log.deleteEntriesFrom(matched + 1 - self.base_index)
    last = matched
    for command, index, term in entries:
        if index > last:
            self.log.add(command, index, term)
            last = index
    return last


def _commit_during_snapshot(self: Any, node: Any, message: Any) -> None:
    _on_snapshot_piece(self, node, message)
    self.advance_commit(min(message["commit_index"], self.last_index))


def _accept_any_term(self: Any, node: Any, message: Any) -> None:
    _on_append_reply(self, node, message | {"term": self.term})


def _send_before_sync(self: Any, node: Any, message: Any) -> bool:
    if message["type"] == "append_entries":
        message["round"] = self._core.round
    return bool(self._send_now(node, message))


def _do_not_flush(_self: Any) -> None:
    pass


def _skip_pre_vote(self: Any) -> None:
    if self.leader is not None:
        self.step_down()
    self.start_election()


def _count_repeated_votes(self: Any, *, transfer: bool = False) -> None:
    _stand(self, transfer=transfer)
    self._votes = _CountingSet()


def _do_not_store_vote(self: Any, term: int, vote: str | None) -> None:
    self.term, self.voted_for = term, vote


def _always_reset_log(self: Any, read: Any) -> None:
    _install(self, read)
    if isinstance(read, tuple) and read[0].last_index == self.index < self._core.last_index:
        self._reset_log(read[0])


def _commit_any_term(self: Any) -> None:
    held = sorted([self.last_index, *(self.match_index.get(node, 0) for node in self.voters)], reverse=True)
    self.advance_commit(held[self.majority - 1])
    self.leader_commit_index = self.commit_index


def _count_unsynced_entries(self: Any) -> None:
    self.durable_index = self.last_index
    _commit_by_majority(self)


def _never_hear_leader(self: Any) -> bool:
    return bool(self.role == LEADER)


def _ignore_older_leader(self: Any, node: Any, message: Any) -> None:
    if message["term"] >= self.term:
        _on_append(self, node, message)


def _go_back_one_entry(self: Any, previous: int) -> int:
    return int(min(previous, self.last_index + 1))


def _do_not_check_majority(self: Any) -> None:
    assert self.role != FOLLOWER


_on_snapshot_piece = Core.on_snapshot_chunk
_on_append_reply = Replication.on_append_reply
_on_append = Replication.on_append_entries
_commit_by_majority = Replication.commit_by_majority
_stand = Election.start_election
_install = Compaction._install


def _do_not_truncate(_self: Any, _index: int) -> bool:
    return False


def _connect_to_current_members_only(self: Any) -> dict[str, Any]:
    own = str(self.selfNode.id)
    return {member.name: member for member in self.membership_log.current.members if member.name != own}


MUTATIONS: dict[Callable[[], None], list[Patch]] = {
    test_corrections.test_late_append_entries_keeps_newer_entries: [
        (Replication, "_append_new_entries", _truncate_after_match)
    ],
    test_corrections.test_snapshot_transfer_does_not_commit_later_entries: [
        (Core, "on_snapshot_chunk", _commit_during_snapshot)
    ],
    test_corrections.test_acknowledgement_of_another_term_is_ignored: [
        (Replication, "on_append_reply", _accept_any_term)
    ],
    test_corrections.test_acknowledged_write_survives_a_power_loss_of_all_nodes: [
        (Outbox, "send", _send_before_sync),
        (Outbox, "flush", _do_not_flush),
    ],
    test_corrections.test_replaced_leader_answers_no_read: [
        (Core, "is_round_acknowledged", lambda _self, _number: True)
    ],
    test_corrections.test_repeated_vote_counts_once: [(Election, "start_election", _count_repeated_votes)],
    test_corrections.test_vote_survives_a_power_loss: [(LibraryState, "set_term", _do_not_store_vote)],
    test_corrections.test_late_snapshot_keeps_newer_entries: [(Compaction, "_install", _always_reset_log)],
    test_corrections.test_leader_commits_only_entries_of_its_own_term: [
        (Replication, "commit_by_majority", _commit_any_term)
    ],
    test_corrections.test_single_voter_commits_only_synced_entries: [
        (Replication, "commit_by_majority", _count_unsynced_entries)
    ],
    test_corrections.test_leader_adopts_the_later_term_of_a_follower: [
        (Replication, "on_append_entries", _ignore_older_leader)
    ],
    test_corrections.test_conflicting_entries_are_skipped_by_term: [
        (Replication, "_conflict_index", _go_back_one_entry)
    ],
    test_distance.test_large_entry_over_a_slow_link_causes_no_election: [
        (Replication, "on_part_received", lambda _self, _node, _message: None)
    ],
    test_members.test_one_membership_change_at_a_time: [(MembershipChanges, "is_pending", False)],
    test_members.test_truncated_membership_change_is_undone: [(MembershipLog, "truncate", _do_not_truncate)],
    test_members.test_node_with_an_emptied_data_directory_does_not_vote: [
        (MemberTracker, "may_vote", lambda _self, _message: True),
        (MemberTracker, "recorded_data_dir_id", lambda _self, _name: ""),
    ],
    test_members.test_node_with_an_uncommitted_removal_still_connects_to_the_leader: [
        (MemberTracker, "_other_members", _connect_to_current_members_only)
    ],
    test_members.test_isolated_replica_learns_of_new_members_from_others: [
        (Core, "_broadcast_members", lambda _self: None)
    ],
    test_members.test_node_that_was_down_learns_of_new_members_from_a_replaced_one: [
        (MemberTracker, "members_index", 0)
    ],
    test_scenarios.test_isolated_node_does_not_raise_the_term: [(Election, "_start_pre_vote", _skip_pre_vote)],
    test_scenarios.test_one_broken_link_does_not_depose_the_leader: [
        (Election, "hears_leader", _never_hear_leader)
    ],
    test_scenarios.test_isolated_leader_steps_down_within_an_election_timeout: [
        (Election, "_check_majority", _do_not_check_majority)
    ],
    test_scenarios.test_restarted_node_ignores_replies_to_its_former_process: [
        (raft.request_dispatcher, "os", SimpleNamespace(urandom=bytes))
    ],
}


def _apply(patches: list[Patch]) -> ExitStack:
    stack = ExitStack()
    for owner, attribute, value in patches:
        stack.enter_context(patch.object(owner, attribute, value))
    return stack


@pytest.mark.parametrize("test", MUTATIONS, ids=lambda test: test.__name__)
def test_removed_correction_fails_its_test(test: Callable[[], None]) -> None:
    with _apply(MUTATIONS[test]), pytest.raises(AssertionError):
        test()


def test_random_seeds_find_a_removed_correction() -> None:
    patches = MUTATIONS[test_corrections.test_late_append_entries_keeps_newer_entries]
    with _apply(patches), pytest.raises(Exception):  # noqa: B017
        _run_seeds()


def _run_seeds() -> None:
    for seed in range(20):
        run_seed(seed)
