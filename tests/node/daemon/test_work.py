"""The work of a write, a health vote and a status call does not grow with the audit log or the zones.

A whole node runs in this process, so the count includes HTTP, Raft, the state machine, and all who follow the
State. Times would depend on the machine. Executed lines of Python do not, and allocated bytes reveal a copy or
a sort in C.

Periodic tasks add to a count, on a busy machine to most counts. They never lower it, so one count within the
limit is proof. The exceptions are in ``LINES_PER_ZONE_MAX``.
"""

import asyncio
import contextlib
import itertools
import math
import sys
import time
import tracemalloc
from collections.abc import Callable
from typing import Any, NamedTuple

import pytest

from node.api.http import worker_threads
from node.daemon.api_component import ApiComponent
from node.health.check import Check
from node.health.service import Endpoint, Service
from node.probe.prober import Prober
from node.state.changes import audit_log
from node.state.model.command import (
    CastVotes,
    ChangeZone,
    Command,
    HealthVote,
    PutService,
    PutZone,
    ZoneSettings,
)
from node.state.model.command_types import PutRRset
from node.zone.name import from_text
from node.zone.rrset import TXT, RRset
from raft.proposal import Committed
from scripts.bench.support.http_client import HttpConnection
from tests.support.probe.faulty_servers import eventually
from tests.support.running_node import running_node

ENTRIES = 4_000
ZONES = 1_000
LINES_TOLERANCE = 900
"""One more line for each zone or entry exceeds this."""
BYTES_TOLERANCE = 25_000
"""A list of the entries exceeds this."""
LINES_PER_ZONE_MAX = {"local status": 40, "status": 240}
"""The lines of Python that a status call may execute for each zone.

Both responses have a digest of all zones, and "status" also lists them. Nodes do not request them on
their own. "status" takes about 210 lines, including the search for problems of zones, which is cached
until the next change.
"""
OPERATIONS = ("write", "vote", "monitor status", "local status", "status")
STATUS_SCOPES = {"monitor status": "monitor", "local status": "local", "status": "cluster"}
REPEATS = 5
PATIENCE_S = 60
"""An operation is repeated for this long before its work counts as too much."""
ZONE = from_text("example.org")
WWW = from_text("www.example.org")
SETTINGS = ZoneSettings(nameservers=(from_text("ns.example.net"),), contact=from_text("host.example.net"))


class Work(NamedTuple):
    lines: int
    peak_bytes: float


class CountedNode:
    """A running node, and the operations whose work is counted."""

    def __init__(self, api: ApiComponent, api_port: int) -> None:
        self._api = api
        context = api._context
        self._tracer = None
        self.cluster = context.cluster
        self.delegations = context.delegations
        self._name = context.node
        self._api_port = api_port
        self._numbers = itertools.count()
        self._lines = 0
        self._is_up = False

    async def commit(self, command: Command) -> None:
        outcome = await self.cluster.propose(command, actor="filler", timeout_s=60)
        assert isinstance(outcome, Committed), outcome
        assert outcome.result.changed, outcome

    async def change_record(self) -> None:
        text = b"\x08%08d" % next(self._numbers)
        await self.commit(ChangeZone(ZONE, (PutRRset(RRset(from_text("text.example.org"), TXT, 60, (text,))),)))

    async def write(self, client: HttpConnection) -> None:
        """Another client's write is committed right after this one, as on a busy node: its entry is not the newest."""
        propose = self.cluster.propose

        async def propose_two(command: Command, **options: Any) -> Any:
            self.cluster.propose = propose
            outcome = await propose(command, **options)
            await self.change_record()
            return outcome

        self.cluster.propose = propose_two
        body = b'{"rdatas": ["2001:db8::%x"]}' % next(self._numbers)
        await client.request("PUT", "/v1/zones/example.org/rrsets/a.example.org/AAAA", body)

    async def vote(self) -> None:
        self._is_up = not self._is_up
        epoch = self.cluster.state.vote_epochs.get(self._name, 0)
        await self.commit(CastVotes(self._name, (HealthVote(WWW, "127.0.0.1", self._is_up),), epoch))

    async def least_work(self, operation: str) -> Work:
        counts = [await self._count(operation) for _ in range(REPEATS)]
        return Work(*map(min, zip(*counts, strict=True)))

    async def assert_work_within(self, operation: str, limit: Work, growth: str) -> None:
        ends_s = time.monotonic() + PATIENCE_S
        least = await self._count(operation)
        while least.lines > limit.lines or least.peak_bytes > limit.peak_bytes:
            assert time.monotonic() < ends_s, f"{operation} grows with {growth}: {least} exceeds {limit}"
            least = Work(*map(min, least, await self._count(operation), strict=True))

    async def _count(self, operation: str) -> Work:
        """Count an operation right after a change, when no result is cached."""
        # The node would close a connection that waits while the State is filled.
        with contextlib.closing(HttpConnection("127.0.0.1", self._api_port)) as client:
            await client.request("GET", "/v1/status?scope=monitor", b"")
            await self.change_record()
            await self._trace(self._count_line)
            tracemalloc.start()
            try:
                self._lines = 0
                await self._perform(operation, client)
                return Work(self._lines, tracemalloc.get_traced_memory()[1])
            finally:
                tracemalloc.stop()
                await self._trace(None)

    async def _perform(self, operation: str, client: HttpConnection) -> None:
        if operation == "write":
            await self.write(client)
        elif operation == "vote":
            await self.vote()
        else:
            await client.request("GET", f"/v1/status?scope={STATUS_SCOPES[operation]}", b"")

    async def _trace(self, function: Any) -> None:
        self._tracer = function
        sys.settrace(function)
        await self._api._thread.run(_set_trace(function))
        self.cluster._raft._call(lambda _driver: sys.settrace(function))
        await self.cluster.read_index(60)  # the Raft thread takes its calls in order

    def call_traced(self, work: Callable[[], Any]) -> Any:
        """Do a job in a worker thread of the API."""
        sys.settrace(self._tracer)
        try:
            return work()
        finally:
            sys.settrace(None)

    def _count_line(self, _frame: object, event: str, _argument: object) -> Any:
        self._lines += event == "line"
        return self._count_line


async def _set_trace(function: Any) -> None:
    sys.settrace(function)


async def count_while_growing(monkeypatch: pytest.MonkeyPatch) -> None:
    """Count on a new node, then with a full audit log, then also with many zones."""
    monkeypatch.setattr(audit_log, "ACTOR_ENTRIES_MAX", ENTRIES)
    monkeypatch.setattr(Prober, "_run_due", lambda _self: 1.0)  # only the test votes
    async with running_node(monkeypatch) as api:
        node = CountedNode(api, int(api.url.rpartition(":")[2]))
        monkeypatch.setattr(worker_threads, "call_charged", node.call_traced)
        await node.commit(PutZone(ZONE, SETTINGS))
        endpoints = (Endpoint("127.0.0.1"),)
        await node.commit(PutService(Service(fqdn=WWW, zone=ZONE, check=Check("tcp", 1), endpoints=endpoints)))
        for operation in OPERATIONS:
            await node.least_work(operation)  # the first requests fill caches
        small = {operation: await node.least_work(operation) for operation in OPERATIONS}
        assert all(work.lines > LINES_TOLERANCE for work in small.values()), f"too little is counted: {small}"

        for _ in range(ENTRIES // 100):
            await asyncio.gather(*(node.change_record() for _ in range(100)))
        assert node.cluster.state.audit.dropped, "the audit log must be full"
        for operation, work in small.items():
            limit = Work(work.lines + LINES_TOLERANCE, work.peak_bytes + BYTES_TOLERANCE)
            await node.assert_work_within(operation, limit, "the audit log")

        for first in range(0, ZONES, 100):
            names = (from_text(f"zone{number}.example") for number in range(first, first + 100))
            await asyncio.gather(*(node.commit(PutZone(name, SETTINGS)) for name in names))
        # Each zone gets a view only in the next round of the delegation checks.
        await eventually(lambda: len(node.delegations.views) > ZONES, PATIENCE_S)
        for operation, work in small.items():
            lines_max = work.lines + LINES_TOLERANCE + ZONES * LINES_PER_ZONE_MAX.get(operation, 0)
            await node.assert_work_within(operation, Work(lines_max, math.inf), "the zones")


def test_work_does_not_grow(monkeypatch: pytest.MonkeyPatch) -> None:
    asyncio.run(count_while_growing(monkeypatch))
