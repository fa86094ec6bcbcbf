"""Join tokens."""

from typing import Literal

import pytest

from node.state.apply.join_tokens import EXPIRED_KEPT_MS, JOIN_TOKEN, JOIN_TOKENS_MAX, join_actor
from node.state.apply.members import ClusterNode, MemberNote, change_members, encode_note
from node.state.machine import apply_entry
from node.state.model.command import Command, Entry, Member
from node.state.model.command_types import JoinToken, UseJoinToken
from node.state.state import Refused, State

EXPIRES_MS = 1_000
FIRST = ClusterNode("ns1", "192.0.2.1:7300", "voter")
SECOND = ClusterNode("ns2", "192.0.2.2:7300", "learner")


def digest(text: str) -> bytes:
    return text.encode().ljust(32)


class Log:
    def __init__(self, *tokens: str) -> None:
        self.state = State(seeded=True, members=(Member(FIRST.name, FIRST.raft),))
        for name in tokens:
            assert self.create(name) == ""

    def apply(self, command: Command, at_ms: int = 1) -> str:
        """Return the refusal, or an empty text."""
        applied = apply_entry(self.state, self.state.index + 1, Entry(command, at_ms, "admin"))
        self.state = applied.state
        return applied.result.detail if isinstance(applied.result, Refused) else ""

    def create(
        self, name: str, replaces: str = "", at_ms: int = 0, role: Literal["voter", "replica"] = "voter"
    ) -> str:
        token = JoinToken(name, digest(name), at_ms + EXPIRES_MS, role, replaces)
        return self.apply(JOIN_TOKEN.put(token), at_ms)

    def use(self, token: str, machine: str, node: str = "ns2", raft: str = SECOND.raft, at_ms: int = 1) -> str:
        return self.apply(UseJoinToken(digest(token), digest(machine), node, raft), at_ms)

    def set_members(self, *nodes: ClusterNode, actor: str = "admin", replaced: str = "") -> None:
        self.state = change_members(
            self.state, self.state.index + 1, nodes, encode_note(MemberNote(actor, replaced=replaced)), 1
        ).state


def test_token_works_for_one_machine_which_can_repeat_its_join() -> None:
    log = Log("a")
    assert log.use("a", "machine") == ""
    assert "already used by ns2" in log.use("a", "thief")
    log.set_members(FIRST, SECOND)
    assert log.use("a", "machine", raft="192.0.2.9:7300") == ""
    assert "is for the node ns2" in log.use("a", "machine", node="ns3")


def test_unknown_expired_and_revoked_tokens() -> None:
    log = Log("a")
    assert "does not know" in log.use("b", "machine")
    assert "expired" in log.use("a", "machine", at_ms=EXPIRES_MS)
    assert log.apply(JOIN_TOKEN.delete("a")) == ""
    assert "does not know" in log.use("a", "machine")


@pytest.mark.parametrize(
    ("node", "raft", "refusal"),
    [
        ("ns1", "192.0.2.3:7300", "already has a node named ns1"),
        ("ns3", FIRST.raft, "is the address of the node ns1"),
        ("ns2", "192.0.2.3:7300", "has begun to join as ns2"),
        ("ns3", SECOND.raft, "has begun to join as ns2"),
    ],
)
def test_taken_name_or_address_leaves_the_token_unused(node: str, raft: str, refusal: str) -> None:
    log = Log("a", "b")
    assert log.use("a", "second") == ""
    assert refusal in log.use("b", "third", node, raft)
    assert log.use("b", "fourth", "ns4", "192.0.2.4:7300") == ""


@pytest.mark.parametrize(("node", "raft"), [("", SECOND.raft), ("ns2", "")])
def test_machine_needs_a_name_and_an_address(node: str, raft: str) -> None:
    assert "needs a name, an address" in Log("a").use("a", "machine", node, raft)


def test_two_voters_can_join_from_one_host_at_the_same_time() -> None:
    log = Log("a", "b")
    assert log.use("a", "second", "ns2", "192.0.2.2:7300") == ""
    assert log.use("b", "third", "ns3", "192.0.2.2:7301") == ""


def test_token_can_be_revoked_at_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.state.apply.join_tokens.JOIN_TOKENS_MAX", 2)
    log = Log("a", "b")
    assert "which is the limit" in log.create("c")
    assert log.apply(JOIN_TOKEN.delete("a")) == ""
    assert set(log.state.join_tokens) == {"b"}


def test_replacing_token_is_for_its_node_only() -> None:
    log = Log()
    log.create("a", replaces="ns1")
    assert "is for the node ns1" in log.use("a", "machine")
    assert log.use("a", "machine", "ns1", FIRST.raft) == ""


@pytest.mark.parametrize(("actor", "may_repeat"), [("admin", False), (join_actor("a"), True)])
def test_removed_node_cannot_repeat_its_join_unless_it_cancelled(actor: str, may_repeat: bool) -> None:
    log = Log("a")
    log.use("a", "machine")
    log.set_members(FIRST, SECOND)
    log.set_members(FIRST, actor=actor)
    assert (log.use("a", "machine") == "") == may_repeat


def test_expired_tokens_are_removed() -> None:
    log = Log(*map(str, range(JOIN_TOKENS_MAX)))
    assert "which is the limit" in log.create("a")
    assert log.create("a", at_ms=EXPIRES_MS) == ""
    assert log.create("b", at_ms=2 * EXPIRES_MS) == ""
    assert set(log.state.join_tokens) == {"a", "b"}
    assert log.create("c", at_ms=2 * EXPIRES_MS + EXPIRED_KEPT_MS) == ""
    assert set(log.state.join_tokens) == {"b", "c"}


@pytest.mark.parametrize(
    ("node", "raft"),
    [
        ("edge", "192.0.2.1:7301"),
        ("edge", "api.example.net.:7300"),
        ("edge", "ns1:7300"),
        ("NS1", "192.0.2.9:7300"),
    ],
)
def test_replica_gets_no_host_of_another_node(node: str, raft: str) -> None:
    """With a certificate for that host, it could intercept the join of a voter, and so get the key of the CA."""
    log = Log()
    log.state = State(seeded=True, members=(Member(FIRST.name, FIRST.raft, "https://api.example.net:7380"),))
    log.create("a", role="replica")
    assert "belongs to the node ns1" in log.use("a", "machine", node, raft)
    assert log.use("a", "machine", "edge", "192.0.2.9:7300") == ""


@pytest.mark.parametrize("is_member", [False, True])
def test_voter_gets_no_host_of_a_replica(is_member: bool) -> None:
    log = Log("b")
    log.create("a", role="replica")
    assert log.use("a", "machine", "edge", "192.0.2.9:7301") == ""
    if is_member:
        log.set_members(FIRST, ClusterNode("edge", "192.0.2.9:7301", "replica"))
    assert "belongs to the node edge" in log.use("b", "other", "ns2", "192.0.2.9:7300")
    assert log.use("b", "other", "ns2", "192.0.2.1:7301") == ""  # voters have the same rights


def test_replica_token_yields_certificates_for_one_name_and_host() -> None:
    log = Log()
    log.create("a", role="replica")
    assert log.use("a", "machine", "edge", "192.0.2.9:7300") == ""
    assert "already used by edge at 192.0.2.9" in log.use("a", "machine", "edge", "192.0.2.2:7300")
    assert "already used by edge at 192.0.2.9" in log.use("a", "machine", "ns2", "192.0.2.9:7300")
    assert log.use("a", "machine", "edge", "192.0.2.9:7301") == ""


def test_replica_token_does_not_replace_a_voter_that_got_its_name() -> None:
    log = Log()
    log.create("a", role="replica")
    assert log.use("a", "machine") == ""
    log.set_members(FIRST, ClusterNode("ns2", "192.0.2.3:7300", "voter"))
    assert "already has a node named ns2" in log.use("a", "machine")


def test_replaced_machine_cannot_repeat_its_join() -> None:
    log = Log()
    edge = ClusterNode("edge", "192.0.2.9:7300", "replica")
    log.create("old", role="replica")
    assert log.use("old", "machine", edge.name, edge.raft) == ""
    log.set_members(FIRST, edge)
    for name in ("new", "spare"):
        log.create(name, replaces="edge", role="replica")
    assert log.use("new", "other", edge.name, edge.raft) == ""
    log.set_members(FIRST, edge, actor=join_actor("new"), replaced="edge")
    assert "does not know the join token" in log.use("old", "machine", edge.name, edge.raft)
    assert set(log.state.join_tokens) == {"new", "spare"}
