"""One node's log and state in a process of its own. ``scripts.bench.raft`` sends it JSON lines on stdin.

The writers run here, as those of a node do: an event loop beside the log's thread.
"""

import asyncio
import gc
import json
import sys
import threading
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import structlog

from node.cluster.cluster import Cluster
from node.daemon.interpreter import tune_interpreter
from node.state.model.command import ChangeZone, Command, Member, PutZone, Seed, SetFormat, ZoneSettings
from node.state.model.command_types import PutRRset
from node.zone.name import Name, from_text
from node.zone.rrset import RRset
from raft.formats import FORMAT
from raft.proposal import Committed
from raft.settings import RaftSettings
from scripts.bench.support.load_loops import closed_loop, first_success

ZONE = from_text("bench.test")
SECRET = b"f4063a9d5c8eb7216f34d0a9c75b2e1836d94f0ca5127b8e3d60b49a27e8c1f5"
"""The same in every process of the benchmark, which uses loopback only."""

Act = Callable[..., Awaitable[dict[str, Any]]]


class MemberProcess:
    """The operations that the benchmark can request from a node."""

    def __init__(self, node: str, members: dict[str, str], folder: Path) -> None:
        settings = RaftSettings(node, members, members[node], "bench", folder, SECRET)
        self._members = tuple(members)
        self._cluster = Cluster(settings, on_fatal=sys.exit)
        self._number = 0

    async def start(self) -> None:
        """Load the data directory, and join the cluster."""
        await self._cluster.start()

    async def do(self, order: dict[str, Any]) -> dict[str, Any]:
        """Run one order, and return its result."""
        acts: dict[str, Act] = {
            "status": self.status,
            "seed": self.seed,
            "write": self.write,
            "read": self.read,
            "first": self.first,
        }
        return await acts[order.pop("do")](**order)

    async def status(self) -> dict[str, Any]:
        """Return whether this node leads, and whether it is ready."""
        status = self._cluster.status()
        return {
            "leads": status.role == "leader" and status.has_quorum,
            "is_ready": status.ready,
        }

    async def seed(self) -> dict[str, Any]:
        """Create the zone for all writes."""
        settings = ZoneSettings((from_text("ns.bench.test"),), from_text("hostmaster.bench.test"))
        members = tuple(Member(name) for name in self._members)
        await self._propose(SetFormat(FORMAT))
        await self._propose(Seed(members, (PutZone(ZONE, settings),)))
        return {}

    async def write(self, writers: int, seconds: float, records: int = 1) -> dict[str, Any]:
        """Let writers put ``records`` records per entry; each waits until its last entry is applied."""
        return await closed_loop(writers, seconds, lambda: self._put(records))

    async def read(self, readers: int, seconds: float) -> dict[str, Any]:
        """Let readers wait repeatedly until all committed entries are applied here."""

        async def barrier() -> None:
            outcome = await self._cluster.read_index()
            assert isinstance(outcome, Committed), outcome

        return await closed_loop(readers, seconds, barrier)

    async def first(self) -> dict[str, Any]:
        """Write until a write is committed; return that time."""
        return {"at_s": await first_success(lambda: self._put(1))}

    async def _put(self, records: int) -> None:
        await self._propose(self._command(records))

    def _command(self, records: int) -> ChangeZone:
        changes = []
        for _ in range(records):
            self._number += 1
            address = self._number.to_bytes(4, "big")
            label = b"h%d" % self._number
            name = Name(bytes((len(label),)) + label + ZONE)
            changes.append(PutRRset(RRset(name, 1, 300, (address,))))
        return ChangeZone(ZONE, tuple(changes))

    async def _propose(self, command: Command) -> None:
        outcome = await self._cluster.propose(command, timeout_s=30.0)
        assert isinstance(outcome, Committed), outcome


async def serve(process: MemberProcess) -> None:
    """Run the orders from stdin until it is closed."""
    gc.disable()
    await process.start()
    tune_interpreter()
    print(json.dumps({}), flush=True)
    loop = asyncio.get_running_loop()
    lines: asyncio.Queue[str] = asyncio.Queue()

    def read() -> None:
        for line in sys.stdin:
            loop.call_soon_threadsafe(lines.put_nowait, line)
        loop.call_soon_threadsafe(lines.put_nowait, "")

    threading.Thread(target=read, daemon=True).start()
    while line := await lines.get():
        print(json.dumps(await process.do(json.loads(line))), flush=True)


def main() -> None:
    order = json.loads(sys.argv[1])
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(50))
    process = MemberProcess(order["node"], order["members"], Path(order["folder"]))
    asyncio.run(serve(process))


if __name__ == "__main__":
    main()
