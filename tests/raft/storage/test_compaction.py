"""Compaction and the transfer of snapshots."""

import asyncio
from pathlib import Path

from raft.driver import Driver
from raft.storage.compaction import QUIET_BYTES, QUIET_S
from tests.raft.nodes import RecordingStateMachine, single_node_settings
from tests.raft.single_core import Clock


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
