"""Replicas: what they cost the leader, how far they lag, and whether they slow down failover.

Two clusters of real nodes run one after the other on loopback: three voters, and three voters with replicas. In
both, one record changes at a fixed rate, and its address counts the changes. The lag of a change on a replica
is the time from its request until that replica answers DNS queries with it, or with a later one.
"""

import argparse
import asyncio
import contextlib
import ipaddress
import json
import os
import socket
import statistics
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

import dns.message

from scripts.bench.support.http_client import HttpConnection, RequestFailed
from scripts.bench.support.process_usage import processor_s
from scripts.bench.support.progress import counted
from scripts.bench.support.raft_cluster import NODES
from scripts.bench.support.raft_quorumdns import OursHttp, address_of

NAME = "counter.bench.example"
POLL_S = 0.05
CATCH_UP_S = 30.0
SETTLE_S = 1.0
"""A restarted voter gets this time to connect to all replicas."""
REPLICA_NICENESS = 10
"""Replicas stand for other machines, so they must not take the processor from the voters."""
EXTRA_CORES_MAX = 0.25
LAG_S_MAX = 1.0


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--replicas", type=int, default=30, help="default %(default)s")
    parser.add_argument("--rate", type=float, default=20, help="changes a second (default %(default)s)")
    parser.add_argument("--seconds", type=float, default=20, help="of changes (default %(default)s)")
    parser.add_argument("--rounds", type=int, default=7, help="leaders killed (default %(default)s)")


@dataclass(frozen=True, slots=True)
class Figures:
    """The results for one cluster."""

    rate: float
    leader_cores: float
    lags_s: list[float]
    """The lag of each change on each replica, in seconds."""
    failovers_s: list[float]


class ReplicaWatch:
    """Queries one replica, and notes when it first shows each change."""

    def __init__(self, address: str, port: int) -> None:
        self._server = (address, port)
        self.shown_at_s: list[float] = []
        """The time at which each change was first seen, on ``time.monotonic``; the first is for change 1."""

    async def run(self) -> None:
        """Query until cancelled."""
        loop = asyncio.get_running_loop()
        query = dns.message.make_query(NAME, "A", use_edns=False).to_wire()
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.setblocking(False)
            sock.connect(self._server)
            loop.add_reader(sock, self._read, sock, len(query))
            try:
                while True:
                    sock.send(query)
                    await asyncio.sleep(POLL_S)
            finally:
                loop.remove_reader(sock)

    def _read(self, sock: socket.socket, question_end: int) -> None:
        response = sock.recv(512)
        if (
            response[6:8] == b"\0\1"
        ):  # one answer; its address follows 12 bytes of name pointer, type, TTL and so on
            number = int.from_bytes(response[question_end + 12 : question_end + 16], "big")
            self.shown_at_s += [time.monotonic()] * (number - len(self.shown_at_s))


class WithReplicas(OursHttp):
    """Three voters, followed by replicas."""

    def __init__(self, folder: Path, replicas: int) -> None:
        super().__init__(folder, NODES + replicas)

    def _node_table(self, number: int) -> str:
        return super()._node_table(number) + ('role = "replica"\n' if number >= NODES else "")

    def _launch(self, number: int) -> None:
        super()._launch(number)
        if number >= NODES:
            os.setpriority(os.PRIO_PROCESS, self._processes[number].pid, REPLICA_NICENESS)

    async def measure(self, rate: float, seconds: float, rounds: int) -> Figures:
        """Change the record, then kill leaders. Raises ``RuntimeError`` if the figures would mislead."""
        watches = [ReplicaWatch(address_of(number), self.port) for number in range(NODES, self._size)]
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(watch.run()) for watch in watches]
            await asyncio.sleep(SETTLE_S)
            leader = await self.leader()
            term = await self._term(leader)
            begun_s = time.monotonic()
            used_s = processor_s(self.pids[leader])
            sent_at_s = await self._change_steadily(leader, rate, round(rate * seconds))
            took_s = time.monotonic() - begun_s
            used_s = processor_s(self.pids[leader]) - used_s
            if term != await self._term(leader):
                raise RuntimeError("there was an election during the changes; is the machine busy?")
            async with asyncio.timeout(CATCH_UP_S):
                while any(len(watch.shown_at_s) < len(sent_at_s) for watch in watches):  # noqa: ASYNC110
                    await asyncio.sleep(POLL_S)
            for task in tasks:
                task.cancel()
        lags_s = []
        for watch in watches:
            lags_s += [shown_s - sent_s for sent_s, shown_s in zip(sent_at_s, watch.shown_at_s, strict=True)]
        failovers_s = []
        for _ in counted(range(rounds), "failover"):
            failovers_s.append(await self.fail_over_s())
            await asyncio.sleep(SETTLE_S)
        return Figures(len(sent_at_s) / took_s, used_s / took_s, lags_s, failovers_s)

    async def _term(self, number: int) -> int | None:
        status = await self._status(number)
        return None if status is None else int(status["term"])

    async def _change_steadily(self, leader: int, rate: float, count: int) -> list[float]:
        """Return when each change was requested, on ``time.monotonic``."""
        sent_at_s = []
        begun_s = time.monotonic()
        with contextlib.closing(HttpConnection(address_of(leader), self.api_port)) as client:
            for _ in range(count):
                sent_at_s.append(time.monotonic())
                await self._change(client)
                await asyncio.sleep(begun_s + len(sent_at_s) / rate - time.monotonic())
        return sent_at_s

    async def _change(self, client: HttpConnection) -> None:
        self._number += 1
        body = {"ttl": 300, "rdatas": [str(ipaddress.IPv4Address(self._number))]}
        await client.request("PUT", f"/v1/zones/bench.example/rrsets/{NAME}/A", json.dumps(body).encode())

    async def _first_write(self, numbers: list[int]) -> float:
        voter = min(numbers)
        async with asyncio.timeout(CATCH_UP_S):
            with contextlib.closing(HttpConnection(address_of(voter), self.api_port)) as client:
                while True:
                    with contextlib.suppress(RequestFailed):
                        await self._change(client)
                        return time.monotonic()


async def _measure(arguments: argparse.Namespace, folder: Path, replicas: int) -> Figures:
    async with WithReplicas(folder / str(replicas), replicas) as cluster:
        return await cluster.measure(arguments.rate, arguments.seconds, arguments.rounds)


def run(arguments: argparse.Namespace) -> int:
    """Measure and print."""
    with tempfile.TemporaryDirectory(prefix="bench-replicas-") as home:
        alone = asyncio.run(_measure(arguments, Path(home), 0))
        together = asyncio.run(_measure(arguments, Path(home), arguments.replicas))
    print(f"| | 3 voters | with {arguments.replicas} replicas |\n|---|---|---|")
    print(f"| changes a second | {alone.rate:.1f} | {together.rate:.1f} |")
    print(f"| processor cores of the leader | {alone.leader_cores:.3f} | {together.leader_cores:.3f} |")
    print(f"| lag of the replicas, median (maximum) | - | {_summary(together.lags_s)} |")
    print(f"| failover, median (maximum) | {_summary(alone.failovers_s)} | {_summary(together.failovers_s)} |")
    extra_cores = together.leader_cores - alone.leader_cores
    lag_s = max(together.lags_s)
    ratio = statistics.median(together.failovers_s) / statistics.median(alone.failovers_s)
    print(f"\nadditional cores of the leader: {extra_cores:.3f} (target: at most {EXTRA_CORES_MAX})")
    print(f"largest lag: {lag_s:.2f} s (target: at most {LAG_S_MAX:g} s)")
    print(f"failover with replicas to without: {ratio:.2f}")
    print(f"load of the machine: {os.getloadavg()[0]:.1f} on {os.cpu_count()} processors")
    return 0


def _summary(times_s: list[float]) -> str:
    return f"{statistics.median(times_s):.2f} s ({max(times_s):.2f} s)"
