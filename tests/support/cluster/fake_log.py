"""A replicated log and a clock that the test controls."""

from dataclasses import dataclass, field, replace

from node.state.machine import apply_entry
from node.state.model.command import Command, Entry, Member, Seed
from node.state.node_tags import NodeTags
from node.state.state import State
from raft.proposal import Committed, Outcome
from raft.status import PeerStatus, RaftStatus
from tests.support.state.machine import service

SEED = Seed(tuple(Member(name) for name in ("ns1", "ns2", "ns3")), (), (service("192.0.2.1", "192.0.2.2"),))
PEER = PeerStatus(
    name="ns2",
    address="127.0.0.2:7300",
    connected=True,
    last_contact_s=0.1,
    match_index=None,
    tags=NodeTags(reads_format=1).encode(),
)
LEADER = RaftStatus(
    node="ns1",
    role="leader",
    leader="ns1",
    term=1,
    commit_index=1,
    applied_index=1,
    last_index=1,
    snapshot_index=0,
    log_bytes=0,
    has_quorum=True,
    ready=True,
    voters=("ns1", "ns2", "ns3"),
    peers=(PEER, replace(PEER, name="ns3")),
)


@dataclass
class FakeLog:
    """The log of one replica, which applies commands at once."""

    role: RaftStatus
    state: State = field(default_factory=State)
    proposed: tuple[Command, ...] = ()

    def status(self) -> RaftStatus:
        return self.role

    async def propose(self, command: Command, *, actor: str = "", reason: str = "") -> Outcome:
        applied = apply_entry(self.state, self.state.index + 1, Entry(command, 0, actor, reason))
        self.state = applied.state
        self.proposed += (command,)
        return Committed(applied.state.index, applied.result)


class Clock:
    now_s = 100.0

    def __call__(self) -> float:
        return self.now_s
