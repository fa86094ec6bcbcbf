"""A cluster on loopback that is measured: ours, or etcd."""

import asyncio
import os
import signal
import socket
import subprocess
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from scripts.bench.support import http_client
from scripts.bench.support.load_loops import closed_loop
from scripts.bench.support.process_usage import process_tree, processor_s

NODES = 3
READY_S = 300.0


@dataclass(frozen=True, slots=True)
class Load:
    """The results of a closed loop."""

    rate: float
    p50_ms: float
    p99_ms: float
    longest_ms: float
    processor_us: float
    """Processor time of all nodes for one request, in microseconds."""


class BenchmarkCluster:
    """The base of both kinds of cluster: it runs the processes and times them."""

    name = ""

    def __init__(self, folder: Path, size: int = NODES) -> None:
        self._size = size
        self._folder = folder
        self._processes: dict[int, subprocess.Popen[str]] = {}

    async def __aenter__(self) -> Self:
        try:
            await self.start()
        except BaseException:
            self.stop()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        self.stop()

    async def start(self) -> None:
        """Start all nodes; return when one leads."""
        self._folder.mkdir(parents=True)
        await self._start_all()

    async def _start_all(self) -> None:
        for number in range(self._size):
            self._launch(number)
        for number in range(self._size):
            await self._wait_ready(number)

    def stop(self) -> None:
        """Kill the remaining processes."""
        for number in self._processes:
            self._kill(number)

    @property
    def pids(self) -> list[int]:
        """The first process of each node."""
        return [process.pid for process in self._processes.values()]

    async def write(self, writers: int, seconds: float, records: int = 1) -> Load:
        """Let writers put ``records`` records in every entry."""
        raise NotImplementedError

    def _launch(self, number: int) -> None:
        raise NotImplementedError

    async def _wait_ready(self, number: int) -> None:
        raise NotImplementedError

    async def leader(self) -> int:
        """Return the number of the leader."""
        raise NotImplementedError

    async def _first_write(self, numbers: list[int]) -> float:
        """Return when a write was committed, on ``time.monotonic``."""
        raise NotImplementedError

    async def fail_over_s(self) -> float:
        """Kill the leader, and restart it later; return the seconds until the next write was committed."""
        dead = await self.leader()
        self._kill(dead)
        begun_s = time.monotonic()
        at_s = await self._first_write([number for number in range(self._size) if number != dead])
        self._launch(dead)
        await self._wait_ready(dead)
        return at_s - begun_s

    async def idle_percents(self, seconds: float) -> list[float]:
        """Wait, and return how much of a core each node used meanwhile."""
        before_s = [processor_s(pid) for pid in self.pids]
        began_s = time.monotonic()
        await asyncio.sleep(seconds)
        used_s = [processor_s(pid) - was_s for pid, was_s in zip(self.pids, before_s, strict=True)]
        return [100 * node_s / (time.monotonic() - began_s) for node_s in used_s]

    async def restart_s(self) -> float:
        """Kill all processes of the first node and start it; return the seconds until it serves a record."""
        self._kill(0)
        begun_s = time.monotonic()
        self._launch(0)
        await self._first_read()
        return time.monotonic() - begun_s

    async def _first_read(self) -> None:
        raise NotImplementedError

    def _kill(self, number: int) -> None:
        if self._processes[number].poll() is not None:
            return
        # A running node could start a worker after the listing, and that one would survive.
        self._processes[number].send_signal(signal.SIGSTOP)
        for pid in reversed(process_tree(self._processes[number].pid)):
            os.kill(pid, signal.SIGKILL)
        self._processes[number].wait()

    def _processor_s(self) -> float:
        return sum(map(processor_s, self.pids))

    async def _loaded(self, work: Callable[[], Awaitable[dict[str, Any]]]) -> Load:
        before_s = self._processor_s()
        done = await work()
        used_s = self._processor_s() - before_s
        took = done["took_ms"]
        count = done["count"]
        return Load(count / done["seconds"], took["p50"], took["p99"], took["max"], used_s / count * 1e6)


async def http_loop(
    host: str,
    port: int,
    connections: int,
    seconds: float,
    act: Callable[[http_client.HttpConnection], Awaitable[None]],
) -> dict[str, Any]:
    """Let each connection send one request after the other."""
    idle = [http_client.HttpConnection(host, port) for _ in range(connections)]

    async def once() -> None:
        client = idle.pop()
        await act(client)
        idle.append(client)

    try:
        return await closed_loop(connections, seconds, once)
    finally:
        for client in idle:
            client.close()


def free_ports(count: int) -> list[int]:
    """Return loopback ports that are not in use."""
    sockets = [socket.socket() for _ in range(count)]
    for sock in sockets:
        sock.bind(("127.0.0.1", 0))
    ports = [int(sock.getsockname()[1]) for sock in sockets]
    for sock in sockets:
        sock.close()
    return ports
