"""DNSSEC changes during the faults, mixed with changes of host names."""

import random
from itertools import islice

from node.state.apply.signing import signing_work
from node.state.model.command import Command, Entry, encode
from node.state.model.command_types import RollKey, SignZone, UnsignZone
from node.state.state import State
from raft.future import RaftFuture
from tests.sim.host_names import host_name_command
from tests.sim.records import KEYRING, ZONE
from tests.sim.simulation import SimulatedCluster

KEYS = [
    KEYRING.import_key(ZONE, f"Algorithm: 13 (ECDSAP256SHA256)\nPrivateKey: {'A' * 42}{letter}=\n")
    for letter in "EIM"
]
DAY_S = 86_400


class Signing:
    """Signs the zone, replaces keys and removes the signatures, one step at a time."""

    def __init__(self, cluster: SimulatedCluster, rng: random.Random, mean_gap_s: float) -> None:
        self._cluster = cluster
        self._rng = rng
        self._mean_gap_s = mean_gap_s
        self._now_s = 1_900_000_000
        self._is_over = False
        self._next()

    def end(self) -> None:
        self._is_over = True

    def _next(self) -> None:
        self._cluster.after(self._rng.expovariate(1 / self._mean_gap_s), self._act)

    def _act(self) -> None:
        if self._is_over:
            return
        running = self._cluster.running()
        if running:
            name = self._rng.choice(running)
            process = self._cluster.process(name)
            state = process.machine.state
            if self._rng.random() < 0.4:
                command: Command | None = host_name_command(self._rng, state, self._cluster.wall_ms(name))
            else:
                command = self._command(state)
            if command is not None:
                data = encode(Entry(command, self._cluster.wall_ms(name)))
                self._cluster.in_node(
                    name, lambda: self._cluster.propose_checked(process.driver, data, RaftFuture(), 1.0)
                )
        self._next()

    def _command(self, state: State) -> Command | None:
        self._now_s += 2 * DAY_S if self._rng.random() < 0.9 else -7 * DAY_S  # a wrong clock is corrected
        if ZONE not in state.zones:
            return None
        if ZONE not in state.signing:
            return SignZone(ZONE, self._rng.choice(KEYS), self._now_s, nsec3=self._rng.random() < 0.5)
        if self._rng.random() < 0.7:
            work = [each for each in islice(signing_work(state, ZONE, self._now_s), 9) if each is not None]
            return self._rng.choice(work)
        if self._rng.random() < 0.7:
            return RollKey(ZONE, self._rng.choice(KEYS), self._now_s)
        return UnsignZone(ZONE, self._now_s, force=True)
