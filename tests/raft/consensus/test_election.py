"""When a node gives up on the others (docs/reference/sites.md), and when it starts an election."""

from collections.abc import Callable
from math import inf

import pytest

from raft.consensus.pysyncobj_adapter import LEADER, Node
from tests.raft.single_core import Clock, CoreHarness, Message, membership_of

STEP_S = 0.01
HEARTBEAT: Message = {"type": "append_entries", "term": 1, "round": 1, "commit_index": 1}
HEARTBEAT |= {"prevLogIdx": 1, "prevLogTerm": 0, "entries": []}
PRE_VOTE: Message = {"type": "pre_vote", "term": 2, "last_log_index": 1, "last_log_term": 0}
GRANT: Message = {"type": "pre_vote_reply", "term": 1, "asked": 2, "granted": True}


def seconds_while(harness: CoreHarness, condition: Callable[[], bool]) -> float:
    for step in range(500):
        if not condition():
            return step * STEP_S
        harness.tick(STEP_S)
    pytest.fail("the condition holds for ever")


def asks_for_pre_votes(sent: list[tuple[str, Message]]) -> bool:
    return any(message["type"] == "pre_vote" for _, message in sent)


@pytest.mark.parametrize(
    ("far_node", "last_message", "sync_s", "timeout_s"),
    [
        ("n3", HEARTBEAT, 0.0, 0.3),
        ("n2", HEARTBEAT, 0.0, 0.3 + 2 * 0.2),
        ("n3", HEARTBEAT | {"degraded": True}, 0.0, 3 * 0.3),
        ("n3", HEARTBEAT, 0.1, 0.3 + 4 * 0.1),
        ("n3", {"type": "part_received"}, 0.0, 0.3),
    ],
)
def test_follower_waits_for_a_silent_leader(
    clock: Clock, far_node: str, last_message: Message, sync_s: float, timeout_s: float
) -> None:
    harness = CoreHarness(clock)
    core = harness.core
    assert core.election.leader_contact_s == -inf  # the status must not call its data fresh
    harness.receive(far_node, type="pong", clock_ms=0, sent_us=round((clock.now_s - 0.2) * 1e6))
    for message in (HEARTBEAT, HEARTBEAT, last_message):
        clock.now_s += 0.2
        harness.receive("n2", **message)
    harness.journal.slowest_sync_s = sync_s
    harness.tick()
    assert timeout_s <= core.engine.election_deadline_s - clock.now_s <= 1.5 * timeout_s
    assert seconds_while(harness, core.election.hears_leader) == pytest.approx(timeout_s, abs=2 * STEP_S)
    assert seconds_while(harness, lambda: core.engine.leader is not None) <= timeout_s / 2 + STEP_S
    # Without a leader, the farthest voter counts.
    assert core.election.current_timeout_s() == pytest.approx(0.3 + 2 * 0.2 + 4 * sync_s)


@pytest.mark.parametrize(
    ("nodes", "replying", "stay_connected", "timeouts"),
    [(2, 1, True, 2), (3, 2, True, 2), (3, 1, True, 3), (3, 1, False, 2), (5, 3, True, 2), (5, 2, True, 3)],
)
def test_leader_waits_longer_for_a_bare_majority(
    clock: Clock, nodes: int, replying: int, stay_connected: bool, timeouts: int
) -> None:
    harness = CoreHarness(clock, nodes=nodes)
    harness.win_election()
    for _ in range(5):
        harness.tick(0.1)
        for name in list(harness.peers)[:replying]:
            harness.acknowledge(name, 2)
    if not stay_connected:
        harness.transport._onNodeDisconnected(harness.peers["n2"])
    waited_s = seconds_while(harness, lambda: harness.core.engine.role == LEADER)
    assert waited_s == pytest.approx(timeouts * 0.3, abs=2 * STEP_S)


@pytest.mark.parametrize("ticks", [4, 5])
def test_paused_leader_gets_one_turn_to_read_its_messages(clock: Clock, ticks: int) -> None:
    harness = CoreHarness(clock)
    harness.win_election()
    for _ in range(ticks):
        harness.tick(0.1)
    harness.tick(0.3)
    assert harness.core.engine.role == LEADER
    harness.tick(0.3)
    assert harness.core.engine.role != LEADER


@pytest.mark.parametrize(
    ("sync_s", "stands_aside", "asks"), [(0, False, True), (0.3, False, False), (0, True, False)]
)
def test_follower_asks_for_pre_votes_unless_it_is_slow_or_diverged(
    clock: Clock, sync_s: float, stands_aside: bool, asks: bool
) -> None:
    harness = CoreHarness(clock)
    harness.receive("n2", **HEARTBEAT)
    harness.tick(0.2)
    harness.journal.slowest_sync_s = sync_s
    harness.core.election.stands_aside = stands_aside
    assert asks_for_pre_votes(harness.tick(0.3)) == asks


@pytest.mark.parametrize(
    ("received", "term"),
    [
        ([("n3", GRANT)], 2),
        ([("n3", GRANT | {"granted": False})], 1),
        ([("n3", GRANT | {"granted": False, "term": 7})], 7),
        ([("n3", GRANT | {"asked": 1})], 1),
        ([("guest", GRANT)], 1),
        ([("n2", GRANT)], 1),
        ([("n4", HEARTBEAT), ("n3", GRANT)], 1),
        ([("n4", PRE_VOTE), ("n3", GRANT)], 2),  # of two that ask, the first by name continues
    ],
)
def test_election_needs_the_pre_votes_of_a_majority(
    clock: Clock, received: list[tuple[str, Message]], term: int
) -> None:
    """The node has two of five before these messages: its own, and that of n2 (Raft thesis §9.6)."""
    harness = CoreHarness(clock, nodes=5)
    harness.peers["guest"] = Node("guest")
    harness.receive("n4", **HEARTBEAT)
    harness.tick(0.2)
    assert asks_for_pre_votes(harness.tick(0.3))
    for name, message in [("n2", GRANT), *received]:
        sent = harness.receive(name, **message)
        assert not any(request.get("transfer") for _, request in sent)
    for _ in range(10):  # after a lost election, the next one needs pre-votes again
        harness.tick(0.1)
    assert harness.core.engine.term == term
    assert harness.core.election.count == (term == 2)


@pytest.mark.parametrize(("term", "granted"), [(1, False), (2, True)])
def test_pre_vote_is_granted_only_for_a_later_term(clock: Clock, term: int, granted: bool) -> None:
    harness = CoreHarness(clock)
    harness.core.election.adopt_term(1)
    assert [reply["granted"] for _, reply in harness.receive("n2", **PRE_VOTE | {"term": term})] == [granted]


@pytest.mark.parametrize(
    ("last_term", "last_index", "granted"), [(3, 3, True), (2, 6, True), (2, 5, False), (1, 9, False)]
)
def test_pre_vote_compares_the_last_term_before_the_length_of_the_log(
    clock: Clock, last_term: int, last_index: int, granted: bool
) -> None:
    """This node's log ends with entry 6 of term 2 (Raft §5.4.1)."""
    harness = CoreHarness(clock, [(b"x", 2)] * 5)
    sent = harness.receive("n2", type="pre_vote", term=4, last_log_index=last_index, last_log_term=last_term)
    assert [reply["granted"] for _, reply in sent] == [granted]


@pytest.mark.parametrize(
    ("data_dir_id", "stands_aside", "term"),
    [("data of n1", False, 2), ("emptied", False, 1), ("data of n1", True, 1)],
)
def test_emptied_or_diverged_follower_does_not_take_over(
    clock: Clock, data_dir_id: str, stands_aside: bool, term: int
) -> None:
    harness = CoreHarness(clock)
    harness.core.members.data_dir_id = data_dir_id
    harness.core.election.stands_aside = stands_aside
    harness.append("n2", 1, (1, 0), (membership_of(n1="voter", n2="voter", n3="voter"), 2, 1), commit=2)
    harness.receive("n2", type="timeout_now", term=1)
    assert harness.core.engine.term == term


@pytest.mark.parametrize("may_bootstrap", [True, False])
def test_node_that_lists_only_itself_leads_only_if_it_may_create_a_cluster(
    clock: Clock, may_bootstrap: bool
) -> None:
    harness = CoreHarness(clock, nodes=1, may_bootstrap=may_bootstrap)
    for _ in range(10):
        harness.tick(0.1)
    assert (harness.core.engine.role == LEADER) == may_bootstrap


@pytest.mark.parametrize("commit", [1, 2])
def test_new_node_starts_no_election_before_its_log_lists_it(clock: Clock, commit: int) -> None:
    """The leader fails while the node receives the entries from before it was added."""
    harness = CoreHarness(clock)
    harness.append("n2", 1, (1, 0), (membership_of(n2="voter", n3="voter"), 2, 1), commit=commit)
    assert not any(asks_for_pre_votes(harness.tick(0.1)) for _ in range(10))


@pytest.mark.parametrize(
    ("data_dir_id", "roles", "granted"),
    [
        ("data of n1", {"n1": "voter", "n2": "voter"}, True),
        ("emptied", {"n1": "voter", "n2": "voter"}, False),
        ("data of n1", {"n2": "voter"}, False),
        ("data of n1", {"n1": "voter", "n2": "replica"}, False),
    ],
)
def test_pre_vote_needs_a_voter_on_both_sides(
    clock: Clock, data_dir_id: str, roles: dict[str, str], granted: bool
) -> None:
    """A log with members shows that the cluster exists, even if the candidate believes that it creates one."""
    harness = CoreHarness(clock)
    members = harness.core.members
    members.data_dir_id = data_dir_id
    harness.append("n3", 1, (1, 0), (membership_of(**roles, n3="voter"), 2, 1))
    (harness.peers["n2"],) = (node for node in members.voters | members.learners if node.id == "n2")
    clock.now_s += 1.0
    sent = harness.receive("n2", **PRE_VOTE | {"last_log_index": 2, "last_log_term": 1, "bootstrapping": True})
    assert [reply["granted"] for _, reply in sent if reply["type"] == "pre_vote_reply"] == [granted]


@pytest.mark.parametrize(("replicas", "granted"), [((), True), (("n1",), False)])
def test_replica_does_not_help_to_create_a_cluster(
    clock: Clock, replicas: tuple[str, ...], granted: bool
) -> None:
    harness = CoreHarness(clock, replicas=frozenset(replicas))
    harness.core.members.data_dir_id = "data of n1"
    sent = harness.receive("n2", **PRE_VOTE, bootstrapping=True)
    assert [reply["granted"] for _, reply in sent] == [granted]
