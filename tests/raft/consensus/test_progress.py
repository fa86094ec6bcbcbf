"""When a follower is stuck. If that lasts while a majority works, it answers SERVFAIL."""

import pytest

from raft.consensus.pysyncobj_adapter import REGULAR
from tests.raft.single_core import Clock, CoreHarness


def lagging_follower(clock: Clock) -> CoreHarness:
    """Return a follower whose leader has just told it of entries that it lacks."""
    harness = CoreHarness(clock)
    harness.tick()
    hear_leader(harness, after_s=0.0)
    return harness


def hear_leader(harness: CoreHarness, after_s: float) -> None:
    harness.clock.now_s += after_s
    harness.append("n2", 1, (9, 1), commit=9)


def receive_part(harness: CoreHarness, size: int) -> None:
    hear_leader(harness, after_s=1.5)
    harness.receive("n2", type="part_received", size=size)


@pytest.mark.parametrize(("idle_s", "is_stuck"), [(1.9, False), (2.1, True)])
def test_heartbeats_without_the_missing_entries_are_no_progress(
    clock: Clock, idle_s: float, is_stuck: bool
) -> None:
    harness = lagging_follower(clock)
    hear_leader(harness, idle_s)
    assert harness.core.progress.is_stuck == is_stuck


def test_follower_that_lacks_nothing_is_not_stuck(clock: Clock) -> None:
    harness = CoreHarness(clock)
    for _ in range(5):
        clock.now_s += 1.5
        harness.append("n2", 1, (1, 0))
    assert not harness.core.progress.is_stuck


def test_new_entries_are_progress(clock: Clock) -> None:
    harness = lagging_follower(clock)
    hear_leader(harness, after_s=5.0)
    harness.append("n2", 1, (1, 0), (REGULAR + b"change", 2, 1), commit=9)
    assert not harness.core.progress.is_stuck


def test_applied_entry_is_progress(clock: Clock) -> None:
    harness = CoreHarness(clock)
    harness.append("n2", 1, (1, 0), (REGULAR + b"change", 2, 1))
    hear_leader(harness, after_s=5.0)
    assert harness.core.progress.is_stuck
    harness.append("n2", 1, (2, 1), commit=9)
    assert not harness.core.progress.is_stuck


@pytest.mark.parametrize(
    ("sizes", "is_stuck"),
    [((100, 200, 300, 400), False), ((400, 100, 200, 400), True)],
    ids=["slow link", "reconnections"],
)
def test_only_new_bytes_are_progress(clock: Clock, sizes: tuple[int, ...], is_stuck: bool) -> None:
    harness = lagging_follower(clock)
    for size in sizes:
        receive_part(harness, size)
    assert harness.core.progress.is_stuck == is_stuck


def test_bytes_of_the_next_message_count_from_zero(clock: Clock) -> None:
    harness = lagging_follower(clock)
    receive_part(harness, 900)
    harness.append("n2", 1, (1, 0), (REGULAR + b"large", 2, 1), commit=9)
    for size in (100, 200, 300):
        receive_part(harness, size)
    assert not harness.core.progress.is_stuck


def test_long_message_brings_the_leader_back_after_a_lost_packet(clock: Clock) -> None:
    harness = lagging_follower(clock)
    harness.tick(0.1)
    for size in (100, 200, 300):
        harness.tick(1.5)
        harness.tick(0.1)
        assert harness.core.engine.leader is None
        harness.receive("n2", type="part_received", size=size)
    assert harness.core.engine.leader is harness.peers["n2"]
    assert not harness.core.progress.is_stuck


@pytest.mark.parametrize(("sender", "term"), [("n3", 1), ("n2", 2)], ids=["other node", "earlier term"])
def test_long_message_makes_no_other_node_the_leader(clock: Clock, sender: str, term: int) -> None:
    harness = lagging_follower(clock)
    harness.core.election.adopt_term(term)
    harness.receive(sender, type="part_received", size=100)
    assert harness.core.engine.leader is None


@pytest.mark.parametrize(
    ("candidate", "is_granted"), [("n2", True), ("n3", False)], ids=["former leader", "other"]
)
def test_long_messages_of_a_former_leader_block_no_election(
    clock: Clock, candidate: str, is_granted: bool
) -> None:
    """A leader that has stepped down goes on sending its snapshot to a node that repairs its state."""
    harness = lagging_follower(clock)
    for size in (100, 200):
        harness.tick(1.5)
        harness.receive("n2", type="part_received", size=size)
        sent = harness.receive(candidate, type="pre_vote", term=2, last_log_index=9, last_log_term=1)
    assert [message["granted"] for _, message in sent if message["type"] == "pre_vote_reply"] == [is_granted]


def test_time_between_two_connections_counts(clock: Clock) -> None:
    harness = lagging_follower(clock)
    harness.tick(5.0)
    hear_leader(harness, after_s=0.0)
    assert harness.core.progress.idle_s == 5.0


def test_node_without_any_leader_is_not_stuck(clock: Clock) -> None:
    harness = lagging_follower(clock)
    harness.tick(11.0)
    assert not harness.core.progress.is_stuck


def test_node_that_repairs_its_state_is_not_stuck(clock: Clock) -> None:
    harness = lagging_follower(clock)
    harness.core.is_applying_paused = True
    hear_leader(harness, after_s=5.0)
    assert not harness.core.progress.is_stuck


def test_leader_is_not_stuck(clock: Clock) -> None:
    harness = CoreHarness(clock)
    harness.win_election()
    harness.core.election.note_leader_contact()  # as after a change of the leader
    for _ in range(15):
        clock.now_s += 0.2
        harness.acknowledge("n2", 1)
    assert harness.core.engine.leader is harness.core.engine.own
    assert not harness.core.progress.is_stuck


@pytest.mark.parametrize(("idle_s", "is_halted"), [(1.5, False), (2.5, True)])
def test_pings_of_a_stuck_node_say_that_it_does_not_follow(
    clock: Clock, idle_s: float, is_halted: bool
) -> None:
    """Otherwise a leader without DNS would count on two stuck servers, and both would stop answering."""
    harness = lagging_follower(clock)
    pings = [message for _, message in harness.tick(idle_s) if message["type"] == "ping"]
    assert {ping["halted"] for ping in pings} == {is_halted}


def test_slow_recovery_of_the_disk_does_not_prolong_a_halt(clock: Clock) -> None:
    """The leader sends nothing to a halted node until a ping says that the halt is over."""
    harness = lagging_follower(clock)
    harness.core.halt_for_disk("The disk is full.")
    harness.tick()
    clock.now_s += 3.0
    harness.core.resume()
    assert {message["halted"] for _, message in harness.tick() if message["type"] == "ping"} == {False}
