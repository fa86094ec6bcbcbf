"""The reason why a node is not ready yet."""

import asyncio
from dataclasses import replace

import pytest
import structlog.testing

from node.cluster import startup
from node.cluster.startup import log_wait, waits_for
from node.state.machine import apply_entry
from node.state.model.command import Entry, StartRestore
from node.state.node_tags import DEFAULT_TAGS, NodeTags
from node.state.state import State
from raft.consensus.halt import Halt
from raft.status import RaftStatus
from tests.support.cluster.fake_log import LEADER, PEER, SEED

AWAY = replace(PEER, name="ns3", connected=False)
STARTING = replace(LEADER, ready=False)
EMPTY = State()
SEEDED = apply_entry(EMPTY, 1, Entry(SEED, 0)).state
RESTORING = apply_entry(
    EMPTY, 1, Entry(StartRestore("f11e", SEED.members, 1, 1, "prod from 2023-11-14"), 0)
).state


@pytest.mark.parametrize(
    ("state", "replica", "own", "reason"),
    [
        (SEEDED, LEADER, DEFAULT_TAGS, ""),
        (
            EMPTY,
            replace(STARTING, node="replica", leader=None, voters=("ns3",), peers=(AWAY,)),
            DEFAULT_TAGS,
            "1 of 1 node must be connected, but 0 are; start ns3, or check the network and the firewall",
        ),
        (
            EMPTY,
            replace(
                STARTING,
                leader=None,
                peers=(replace(AWAY, name="ns2"), AWAY),
                refusals=(("ns3", "wrong secret"),),
            ),
            DEFAULT_TAGS,
            (
                "2 of 3 nodes must be connected, but 1 is; start ns2, or check the network and the firewall; "
                "no connection to ns3 (wrong secret)"
            ),
        ),
        (
            EMPTY,
            replace(STARTING, node="replica", leader=None, peers=(replace(AWAY, name="ns1"), PEER, AWAY)),
            DEFAULT_TAGS,
            "2 of 3 nodes must be connected, but 1 is; start ns1, ns3, or check the network and the firewall",
        ),
        (SEEDED, replace(STARTING, halt=Halt(1, "Upgrade it.")), DEFAULT_TAGS, ""),
        (EMPTY, replace(STARTING, halt=Halt(1, "Upgrade it.")), DEFAULT_TAGS, "Upgrade it."),
        (SEEDED, replace(STARTING, leader=None), DEFAULT_TAGS, "no contact with a leader yet"),
        (
            SEEDED,
            replace(STARTING, commit_index=9),
            DEFAULT_TAGS,
            "catching up with the leader, 8 changes to go",
        ),
        (
            RESTORING,
            STARTING,
            NodeTags(restore_format=1),
            "the backup of prod from 2023-11-14 is being restored, 0 pieces so far",
        ),
        (
            RESTORING,
            STARTING,
            DEFAULT_TAGS,
            (
                "the restore of the backup of prod from 2023-11-14 has stopped, 0 pieces so far: "
                "no connected node has the file; "
                "start the node that had it with qdns restore again"
            ),
        ),
        (
            EMPTY,
            STARTING,
            NodeTags(reads_format=2, restore_format=2),
            "a backup cannot be restored before ns2, ns3 runs the version that wrote it: upgrade it",
        ),
        (
            EMPTY,
            replace(STARTING, peers=(PEER, AWAY)),
            DEFAULT_TAGS,
            "the leader ns1 is waiting a few seconds for ns3",
        ),
    ],
)
def test_reason(state: State, replica: RaftStatus, own: NodeTags, reason: str) -> None:
    assert waits_for(state, replica, own) == reason


def test_each_reason_is_logged_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(startup, "POLL_S", 0)
    reasons = iter(["no majority", "no majority", "a restore", ""])
    with structlog.testing.capture_logs() as lines:
        asyncio.run(log_wait(lambda: next(reasons)))
    assert [line["detail"] for line in lines] == ["no majority", "a restore"]
