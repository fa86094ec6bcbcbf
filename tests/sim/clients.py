"""Clients on every node. They write through the proposer of a real node, and read the newest value."""

import random
from collections.abc import Callable
from dataclasses import dataclass

from node.cluster.proposer import Proposer
from node.state.model.command import ChangeZone, Entry, RequestId, encode
from node.state.state import Accepted, Refused
from raft.future import RaftFuture
from raft.proposal import Committed, NotCommitted, Outcome, Unknown
from tests.sim import records
from tests.sim.checker import ValueIndexes, Violation
from tests.sim.linearizable import Operation
from tests.sim.simulation import Process, SimulatedCluster

TIMEOUT_S = 1.5
GRACE_S = 0.05
"""By how much an outcome may come later than its timeout: never, but for what the loop does first."""
ASKED_MAX = 4
"""How many nodes a client with a key of its own asks."""


@dataclass
class Write:
    """A write of one client, through one or more nodes."""

    operation: Operation
    command: ChangeZone
    style: str
    """``once``, ``node`` (tried again by the node), or ``key`` (by the client as well)."""
    number: int
    asked: int = 0
    is_in_doubt: bool = False


class Clients:
    """Clients that each do one operation at a time."""

    def __init__(
        self, cluster: SimulatedCluster, rng: random.Random, count: int, keys: int, think_s: float
    ) -> None:
        self._cluster = cluster
        self._rng = rng
        self._keys = [f"k{number}" for number in range(keys)]
        self._think_s = think_s
        self._number = 0
        self._over = False
        self._values = ValueIndexes()
        self.history: list[Operation] = []
        self.committed = self.refused = self.unknown = self.reads = self.swaps = 0
        for _ in range(count):
            self._next()

    def end(self) -> None:
        """Start no further operation."""
        self._over = True

    def _next(self) -> None:
        self._cluster.after(self._rng.expovariate(1 / self._think_s), self._act)

    def _act(self) -> None:
        if self._over:
            return
        process = self._running()
        if process is None:
            self._next()
            return
        key = self._rng.choice(self._keys)
        if self._rng.random() < 0.35:
            self._read(process, key)
        else:
            self._propose(self._draw_write(process, key), process)

    def _running(self) -> Process | None:
        running = self._cluster.running()
        return self._cluster.machines[self._rng.choice(running)].process if running else None

    # --- writes ---------------------------------------------------------------------------------------

    def _draw_write(self, process: Process, key: str) -> Write:
        """Return a random write; a conditional one expects the value that the node has now."""
        self._number += 1
        value = str(self._number)
        moment = self._cluster.next_moment()
        kind = self._rng.choices(("put", "swap", "delete"), (5, 4, 1))[0]
        if kind == "swap":
            state = process.machine.state
            expected = records.value_of(state, key)
            command = records.put(key, value, self._values.seen(state, key, expected))
            operation = Operation("swap", key, value, moment, expected=expected)
        elif kind == "delete":
            command = records.delete(key)
            operation = Operation("write", key, None, moment)
        else:
            command = records.put(key, value)
            operation = Operation("write", key, value, moment)
        self.history.append(operation)
        style = self._rng.choices(("once", "node", "key"), (2, 4, 4))[0]
        return Write(operation, command, style, self._number)

    def _propose(self, write: Write, process: Process) -> None:
        write.asked += 1
        ended = self._cluster.guarded(self._answered)
        asked = write.asked

        async def attempt() -> None:
            outcome = await self._send(process, write)
            if write.asked == asked:
                ended(process, write, outcome)

        is_over = self._cluster.spawn(process, attempt())

        def fail() -> None:
            self._lost(write, asked)

        self._watch(process, is_over, fail)

    async def _send(self, process: Process, write: Write) -> Outcome:
        entry = Entry(write.command, self._cluster.wall_ms(process.name), "client", f"write {write.number}")
        if write.style == "once":
            return await process.try_once(encode(entry), TIMEOUT_S)
        if write.style == "key":
            request_id = RequestId("user", f"key-{write.number}", b"digest", 0)
            entry = Entry(write.command, 0, "client", f"write {write.number}", request_id)
        return await self._proposer_of(process).propose(entry, TIMEOUT_S)

    def _proposer_of(self, process: Process) -> Proposer:
        return process.proposer

    def _answered(self, process: Process, write: Write, outcome: Outcome) -> None:
        self._cluster.note("written", write.number, write.asked, outcome)
        if isinstance(outcome, Committed):
            self._committed(process, write, outcome)
        elif isinstance(outcome, NotCommitted) and not write.is_in_doubt:
            self.refused += 1
            self.history.remove(write.operation)
            self._next()
        else:
            self._doubt(write)

    def _committed(self, process: Process, write: Write, outcome: Committed) -> None:
        result = outcome.result
        operation = write.operation
        if isinstance(result, Refused):
            if operation.kind != "swap" or result.code != "precondition":
                raise Violation(f"{process.name} refuses a good command: {result}")
            operation.swapped = False
        else:
            assert isinstance(result, Accepted)
            operation.swapped = operation.kind == "swap" or None
        self._check_effect(write, result)
        self.committed += 1
        self.swaps += bool(operation.swapped)
        operation.returned = self._cluster.next_moment()
        self._next()

    def _check_effect(self, write: Write, result: Accepted | Refused) -> None:
        """The reported index is the one where the write took effect."""
        effect = self._cluster.checker.effects.get(("user", f"key-{write.number}"))
        index = result.index if isinstance(result, Accepted) and result.changed else None
        if write.style == "key" and effect != index:
            raise Violation(f"write {write.number} reported a change at {index}, and did so at {effect}")

    def _lost(self, write: Write, asked: int) -> None:
        """Treat the outcome of a write as unknown, because the client's node has stopped."""
        if write.asked == asked:
            self._doubt(write)

    def _doubt(self, write: Write) -> None:
        """The result is unknown: ask another node if the write has a request ID of the client."""
        write.is_in_doubt = True
        process = self._running()
        if write.style == "key" and write.asked < ASKED_MAX and process is not None and not self._over:
            self._propose(write, process)
        else:
            write.asked = ASKED_MAX + 1
            self.unknown += 1
            self._next()

    # --- reads ----------------------------------------------------------------------------------------

    def _read(self, process: Process, key: str) -> None:
        operation = Operation("read", key, None, self._cluster.next_moment())
        owed_index = self._cluster.checker.acknowledged_index
        future: RaftFuture = RaftFuture()
        was_read = self._cluster.guarded(self._was_read)
        future.add_done_callback(lambda done: was_read(process, operation, owed_index, done.result()))
        self._cluster.in_node(process.name, lambda: process.driver.dispatcher.read_index(future, TIMEOUT_S))
        self._watch(process, future.done, self._next)

    def _was_read(self, process: Process, operation: Operation, owed_index: int, outcome: Outcome) -> None:
        if isinstance(outcome, Committed):
            applied_index = process.driver.core.engine.applied_index
            if applied_index < owed_index:
                raise Violation(
                    f"{process.name} reads at {applied_index} what was {owed_index} when it was asked"
                )
            self.reads += 1
            operation.value = records.value_of(process.machine.state, operation.key)
            self._values.seen(process.machine.state, operation.key, operation.value)
            operation.returned = self._cluster.next_moment()
            self._cluster.note("read", operation.key, operation.value)
            self.history.append(operation)
        elif isinstance(outcome, Unknown):
            raise Violation(f"a read of {process.name} is called unknown: {outcome}")
        self._next()

    def _watch(self, process: Process, is_over: Callable[[], bool], fail: Callable[[], None]) -> None:
        """Fail if a result is later than its timeout. A paused node, or one with a slow disk, starts requests later."""
        allowed_s = TIMEOUT_S / process.clock.rate + GRACE_S

        def check() -> None:
            machine = self._cluster.machines[process.name]
            if is_over():
                return
            if machine.process is not process:
                fail()
            elif machine.is_paused or self._cluster.now_s < machine.waited_until_s + allowed_s:
                self._cluster.after(0.2, check)
            else:
                raise Violation(f"a client of {process.name} waits longer than it allowed")

        self._cluster.after(allowed_s, check)


class CrowdedClients(Clients):
    """Clients that act at the same moments and on the same node, so that their writes are joined."""

    def _next(self) -> None:
        self._cluster.after(self._think_s - self._cluster.now_s % self._think_s + 1e-6, self._act)

    def _running(self) -> Process | None:
        running = self._cluster.running()
        turn = int(self._cluster.now_s / self._think_s)
        return self._cluster.process(running[turn % len(running)]) if running else None

    def _proposer_of(self, process: Process) -> Proposer:
        return process.joining_proposer
