"""Random faults: lost messages, partitions, crashes, full disks, lost files, wrong clocks."""

import random
from collections.abc import Callable

from tests.sim.journal_loss import shorten_journal
from tests.sim.network import NetworkConditions
from tests.sim.simulation import JOURNAL, SNAPSHOT, Process, SimulatedCluster


def random_conditions(rng: random.Random) -> NetworkConditions:
    far = rng.random() < 0.3
    dirty = rng.random() < 0.6
    return NetworkConditions(
        delay_s=(0.01, 0.04) if far else (0.0002, 0.003),
        loss=rng.choice((0.01, 0.05, 0.15)) if dirty else 0.0,
        duplicate=rng.choice((0.0, 0.02, 0.1)) if dirty else 0.0,
        ghost=rng.choice((0.0, 0.3, 0.8)),
        slow=rng.choice((0.0, 0.02, 0.1)),
        slow_s=rng.choice((0.1, 0.5)),
    )


class FaultInjector:
    """Causes random faults; each ends by itself or with ``end``."""

    def __init__(self, cluster: SimulatedCluster, rng: random.Random, mean_gap_s: float) -> None:
        self._cluster = cluster
        self._rng = rng
        self._mean_gap_s = mean_gap_s
        self._over = False
        self._stopped: list[Process] = []
        self.count = 0
        self.lost_entries = 0
        """Entries that were cut from synced journals."""
        self._kinds: list[tuple[int, Callable[[], None]]] = [
            (4, self._crash_one),
            (1, self._crash_all),
            (3, self._shorten_journal),
            (3, self._pause_one),
            (3, self._cut_one_way),
            (3, self._part),
            (3, self._isolate_leader),
            (3, self._break_wire),
            (1, self._flap),
            (3, self._transfer_leadership),
            (1, self._stop_one),
            (2, self._fill_disk),
            (1, self._slow_down_disk),
            (1, self._break_leaders_disk),
            (2, self._crash_leader),
            (2, self._fall_behind),
            (2, self._jump_clock),
            (2, self._damage_files),
        ]
        self._next()

    def _next(self) -> None:
        self._cluster.after(self._rng.expovariate(1 / self._mean_gap_s), self._act)

    def _act(self) -> None:
        if self._over:
            return
        self.count += 1
        weights = [weight for weight, _ in self._kinds]
        (act,) = self._rng.choices([act for _, act in self._kinds], weights)
        self._cluster.note("trouble", act.__name__)
        act()
        self._next()

    def end(self) -> None:
        """End all faults and start all nodes."""
        self._over = True
        self._cluster.network.heal()
        for name, machine in self._cluster.machines.items():
            machine.disk.is_full = machine.disk.is_broken = machine.disk.is_read_only = False
            machine.disk.sync_s = 0.0
            self._cluster.resume(name)
            self._start(name)

    def _for(self, low_s: float, high_s: float, undo: Callable[[], None]) -> None:
        def undo_once() -> None:
            if not self._over:
                undo()

        self._cluster.after(self._rng.uniform(low_s, high_s), undo_once)

    def _start(self, name: str) -> None:
        self._cluster.start_again(name)

    def _one(self) -> str:
        return self._rng.choice(self._cluster.names)

    # --- machines -------------------------------------------------------------------------------------

    def _must_run(self, name: str) -> bool:
        """Return whether a node has data only in memory.

        Stopping such a node would amount to losing a disk, which needs an operator.
        """
        return bool(self._cluster.machines[name].disk.damaged)

    def _damage_files(self) -> None:
        """Delete or damage files under one running node, or under all."""
        names = self._cluster.running()
        for name in names if self._rng.random() < 0.2 else names[: self._rng.randint(0, len(names))][-1:]:
            disk = self._cluster.machines[name].disk
            path = self._rng.choice((JOURNAL, SNAPSHOT))
            size = disk.size(path)
            if (
                not size
                or disk.damaged
                or any(self._cluster.process(name) is process for process in self._stopped)
            ):
                continue
            kind = self._rng.choice(("directory", "file", "end", "bit", "older"))
            if kind == "directory":
                disk.delete_all()
            elif kind == "file":
                disk.delete(path)
            elif kind == "end":
                disk.cut_in_half(path)
            elif kind == "bit":
                disk.flip_bit(path, self._rng.randrange(size))
            else:
                disk.put(path, disk.read(path, 0, size // 2))

    def _crash(self, name: str) -> None:
        if self._must_run(name):
            return
        self._cluster.crash(name, power=self._rng.random() < 0.8)
        self._for(0.05, 1.5, lambda: self._start(name))

    def _crash_one(self) -> None:
        self._crash(self._one())

    def _crash_leader(self) -> None:
        self._crash(self._cluster.leader() or self._one())

    def _crash_all(self) -> None:
        for name in self._cluster.names:
            self._crash(name)

    def _shorten_journal(self) -> None:
        """Crash a node. Before it starts again, its disk loses writes that it had confirmed."""
        name = self._rng.choice([name for name in self._cluster.names if name != self._cluster.leader()])
        if self._must_run(name):
            return
        self._cluster.crash(name, power=True)

        def shorten_and_start() -> None:
            self.lost_entries += shorten_journal(self._cluster, name, self._rng.randint(1, 4_000))
            self._start(name)

        self._for(0.05, 0.5, shorten_and_start)

    def _stop_one(self) -> None:
        name = self._one()
        process = self._cluster.machines[name].process
        if self._must_run(name):  # its disk may be full when it stops
            return
        if process is not None:
            self._stopped.append(process)
        self._cluster.stop(name)
        self._for(2.6, 3.5, lambda: self._start(name))

    def _pause_one(self) -> None:
        name = self._cluster.leader() if self._rng.random() < 0.5 else None
        chosen = name or self._one()
        self._cluster.pause(chosen)
        self._for(0.1, 1.5, lambda: self._cluster.resume(chosen))

    def _fill_disk(self) -> None:
        self._hurt_disk(self._one(), *self._rng.choice(((True, False), (False, True))))

    def _break_leaders_disk(self) -> None:
        """Break the leader's disk, so that followers may have entries which that disk lacks."""
        self._hurt_disk(self._cluster.leader() or self._one(), is_full=False, is_broken=True)

    def _hurt_disk(self, name: str, is_full: bool, is_broken: bool) -> None:
        machine = self._cluster.machines[name]
        disk = machine.disk
        disk.is_full = is_full
        disk.is_broken = is_broken
        if is_full and self._rng.random() < 0.3:
            disk.is_full = False
            disk.is_read_only = True

        def mend() -> None:
            disk.is_full = disk.is_broken = disk.is_read_only = False
            if machine.process is None and self._rng.random() < 0.5:
                disk.lose_power()
            self._start(name)

        self._for(0.3, 1.5, mend)

    def _slow_down_disk(self) -> None:
        disk = self._cluster.machines[self._one()].disk
        disk.sync_s = self._rng.uniform(0.01, 0.1)
        self._for(0.3, 1.5, lambda: setattr(disk, "sync_s", 0.0))

    def _jump_clock(self) -> None:
        """Change the wall clock by a minute, a day or a year."""
        far_s = self._rng.choice((60.0, 86_400.0, 3.2e7))
        self._cluster.machines[self._one()].wall_offset_s = self._rng.uniform(-far_s, far_s)

    # --- the network ----------------------------------------------------------------------------------

    def _partition(self, ways: list[tuple[str, str]], low_s: float = 0.2, high_s: float = 2.0) -> None:
        network = self._cluster.network
        for source, target in ways:
            network.block(source, target)
            if self._rng.random() < 0.3:
                self._for(0.1, 1.0, lambda s=source, t=target: network.break_connection(frozenset((s, t))))

        def mend() -> None:
            for source, target in ways:
                network.unblock(source, target)

        self._for(low_s, high_s, mend)

    def _fall_behind(self) -> None:
        """Isolate a node until it needs a snapshot, and interrupt the transfer."""
        name = self._one()
        ways = [way for way in self._ways() if name in way]
        self._partition(ways, 1.0, 2.0)

        def cut_again() -> None:
            if not self._over:
                self._partition(self._rng.sample(ways, self._rng.randint(1, len(ways))), 0.05, 0.5)

        self._cluster.after(self._rng.uniform(1.5, 2.5), cut_again)

    def _ways(self) -> list[tuple[str, str]]:
        names = self._cluster.names
        return [(source, target) for source in names for target in names if source != target]

    def _cut_one_way(self) -> None:
        first, second = self._rng.sample(self._cluster.names, 2)
        self._partition([(first, second)])

    def _part(self) -> None:
        count = self._rng.randint(1, len(self._cluster.names) // 2)
        some = set(self._rng.sample(self._cluster.names, count))
        both = [way for way in self._ways() if (way[0] in some) != (way[1] in some)]
        into = [way for way in both if way[0] in some]
        self._partition(both if self._rng.random() < 0.7 else into)

    def _isolate_leader(self) -> None:
        leader = self._cluster.leader() or self._one()
        self._partition([way for way in self._ways() if leader in way])

    def _break_wire(self) -> None:
        self._cluster.network.break_connection(frozenset(self._rng.sample(self._cluster.names, 2)))

    def _flap(self) -> None:
        first, second = self._rng.sample(self._cluster.names, 2)
        for number in range(self._rng.randint(3, 8)):
            self._cluster.after(number * 0.15, self._flicker(first, second))

    def _flicker(self, first: str, second: str) -> Callable[[], None]:
        def cut() -> None:
            if not self._over:
                self._partition([(first, second)], 0.05, 0.1)

        return cut

    # --- operators ------------------------------------------------------------------------------------

    def _transfer_leadership(self) -> None:
        leader = self._cluster.leader()
        if leader is not None:
            self._cluster.in_node(leader, self._cluster.driver(leader).core.leadership.transfer)
