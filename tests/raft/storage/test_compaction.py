"""Compaction and the transfer of snapshots."""

import asyncio
from pathlib import Path

from raft.driver import Driver
from raft.membership import MembershipChange, apply_change, decode_membership, encode_membership
from raft.storage.compaction import QUIET_BYTES, QUIET_S, Compaction
from tests.raft.nodes import RecordingStateMachine, single_node_settings
from tests.raft.single_core import Clock, CoreHarness


def test_node_takes_no_snapshot_while_it_receives_one(tmp_path: Path) -> None:
    """It could not store the parts that arrive meanwhile, and the leader would send all of them again."""

    async def receive(clock: Clock) -> None:
        driver = Driver(single_node_settings(tmp_path), RecordingStateMachine(), asyncio.get_running_loop())
        driver.open()
        driver.core.election.start()
        for _ in range(2):
            driver.core.leadership.append(bytes(QUIET_BYTES))
        driver.core.tick()
        driver.compaction.run()
        for offset in range(3):
            driver.compaction.receive_chunk("snapshot", offset, 9, b"x")
            clock.now_s += QUIET_S / 2
            driver.compaction.run()
        await driver.close()

    with Clock().installed() as clock:
        asyncio.run(receive(clock))
    assert (tmp_path / "snapshot.part").read_bytes() == b"xxx"


def test_snapshot_has_the_applied_members(clock: Clock) -> None:
    """A new leader can still truncate the later membership."""
    harness = CoreHarness(clock)
    applied = harness.core.members.log.current
    uncommitted = apply_change(applied, MembershipChange("remove", "n3"))
    entries = [(encode_membership(applied), 2, 1), (encode_membership(uncommitted), 3, 1)]
    harness.append("n2", 1, (1, 0), *entries, commit=2)
    harness.tick()
    assert harness.core.members.log.current.voters == ("n1", "n2")
    compaction = Compaction(harness.core, RecordingStateMachine(), None, 10, lambda: None, "program")
    assert decode_membership(compaction._describe_state().membership).voters == ("n1", "n2", "n3")
