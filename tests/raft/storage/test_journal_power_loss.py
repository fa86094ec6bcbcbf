"""A journal whose machine loses power between two disk calls, at random."""

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from raft.storage.journal import WalJournal
from tests.sim.disk import SimDisk

PATH = Path("/data/journal")
IDENTITY = ("c1", "a")
RESTARTS = 6
CALLS_MAX = 60

Entries = list[tuple[bytes, int, int]]
Contents = tuple[Entries, int, str | None]
"""Entries, term and vote."""


class PowerLost(Exception):
    """The machine stopped before this call."""


class PowerLossDisk(SimDisk):
    """Loses power after a number of changing calls."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__(rng)
        self.calls_left = CALLS_MAX * RESTARTS

    def _check_space(self) -> None:  # before a file is made or written
        self._count_call()

    def _check_broken(self) -> None:  # before anything is synced
        self._count_call()

    def replace(self, source: Path, target: Path) -> None:
        self._count_call()
        super().replace(source, target)

    def truncate(self, path: Path, size: int) -> None:
        self._count_call()
        super().truncate(path, size)

    def _count_call(self) -> None:
        if self.calls_left == 0:
            raise PowerLost
        self.calls_left -= 1


class Writer:
    """Changes a journal, and records which contents are valid after a power loss."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.entries: Entries = []
        self.term = 0
        self.vote: str | None = None
        self.possible: list[Contents] = []
        """What the last sync promised, and all that was asked for since then."""

    @property
    def contents(self) -> Contents:
        return list(self.entries), self.term, self.vote

    def work(self, journal: WalJournal) -> None:
        """Apply random operations to the journal until the disk raises ``PowerLost``."""
        self.possible = [self.contents]
        operations = (
            [self.add] * 8
            + [self.sync] * 3
            + [self.seal]
            + [self.vote_for, self.cut, self.compact, self.compact, self.restart]
        )
        while True:
            for _ in self.rng.choice(operations)(journal):
                self.possible.append(self.contents)

    def add(self, journal: WalJournal) -> Iterator[None]:
        index = self.entries[-1][1] + 1 if self.entries else self.rng.randint(1, 9)
        entry = (self.rng.randbytes(self.rng.choice([0, 3, 50, 400, 3000])), index, self.term)
        self.entries.append(entry)
        yield
        journal.add(*entry)

    def sync(self, journal: WalJournal) -> Iterator[None]:
        journal.sync()
        yield from self.expect_synced()

    def expect_synced(self) -> Iterator[None]:
        """From now on, a power loss must not bring back earlier contents."""
        self.possible = []
        yield

    def seal(self, journal: WalJournal) -> Iterator[None]:
        journal.onOneSecondTimer()
        yield

    def vote_for(self, journal: WalJournal) -> Iterator[None]:
        self.term, self.vote = self.term + 1, self.rng.choice([None, "a", "b"])
        yield
        journal.setCurrentTerm(self.term, self.vote)
        yield from self.expect_synced()

    def cut(self, journal: WalJournal) -> Iterator[None]:
        position = self.rng.randint(0, len(self.entries))
        del self.entries[position:]
        yield
        journal.deleteEntriesFrom(position)

    def compact(self, journal: WalJournal) -> Iterator[None]:
        position = self.rng.randint(0, len(self.entries))
        if self.rng.random() < 0.5:
            journal.prepare_cut(position)()
            yield from self.add(journal)
        del self.entries[:position]
        yield
        journal.deleteEntriesTo(position)
        if position:
            yield from self.expect_synced()

    def restart(self, journal: WalJournal) -> Iterator[None]:
        last = self.entries[-1][1] + 5 if self.entries else 7
        self.entries = [(b"\1", last - 1, self.term), (b"\1", last, self.term)]
        yield
        journal.reset(self.entries)
        yield from self.expect_synced()


def read_contents(journal: WalJournal) -> Contents:
    return list(journal[:]), journal.getCurrentTerm(), journal.getVotedForNodeId()


@pytest.mark.parametrize("seed", range(150))
def test_power_loss_keeps_synced_contents(seed: int) -> None:
    rng = random.Random(seed)
    disk = PowerLossDisk(rng)
    writer = Writer(rng)
    journal = WalJournal(PATH, *IDENTITY, disk)
    for _ in range(RESTARTS):
        disk.calls_left = rng.randint(0, CALLS_MAX)
        with pytest.raises(PowerLost):
            writer.work(journal)
        disk.lose_power()
        disk.calls_left = CALLS_MAX
        journal = WalJournal(PATH, *IDENTITY, disk)
        found = read_contents(journal)
        assert found in writer.possible
        writer.entries, writer.term, writer.vote = found


def test_power_loss_keeps_what_a_start_has_read() -> None:
    """A killed process leaves writes that are not synced.

    The next process reads them and acknowledges them to the leader, so they must survive a power loss.
    """
    for seed in range(100):
        rng = random.Random(seed)
        disk = PowerLossDisk(rng)
        journal = WalJournal(PATH, *IDENTITY, disk)
        disk.calls_left = rng.randint(0, 12)
        with pytest.raises(PowerLost):  # only the process ends here: the disk keeps its cache
            Writer(rng).work(journal)
        disk.calls_left = CALLS_MAX
        after_kill = read_contents(WalJournal(PATH, *IDENTITY, disk))
        disk.lose_power()
        assert read_contents(WalJournal(PATH, *IDENTITY, disk)) == after_kill, f"seed {seed}"
