"""Write, read and replay the files in ``tests/releases/VERSION``.

``release.json`` has the format, and the types of all commands and tables. Each history has four files:

- ``NAME.journal.xz``: the journal of a node, from its first entry on.
- ``NAME.snapshot.xz``: its snapshot after one of the entries.
- ``NAME.txt``: a line for each entry; see ``describe``.
- ``NAME.branches.xz``: entries at the limits of the rules, which branch off from the journal; see ``Branch``.

``backup.xz`` is a backup of the history ``examples``.
"""

import json
import lzma
import tempfile
import zlib
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import msgspec

from node.cluster.cluster import Machine
from node.state import joined_writes, snapshot
from node.state.apply.members import ClusterNode, change_members
from node.state.model.command import BadCommand, decode
from node.state.model.command_types import Delete, Put
from node.state.state import Applied, Refused, State
from node.util import stable_msgpack
from node.zone.dnssec.keys import Keyring
from raft.consensus.pysyncobj_adapter import REGULAR
from raft.membership import MEMBERSHIP, decode_membership
from raft.storage.journal import WalJournal
from raft.storage.snapshot_file import SnapshotMeta, SnapshotStore

RELEASES = Path(__file__).parents[2] / "releases"
CLUSTER = "release"
NODE = "ns1"
TERM = 3
KEYRING = Keyring(b"0123456789abcdef0123456789abcdef")


def apply_record(state: State, record: bytes) -> Applied:
    """Apply the next entry as a journal has it: a command or a membership, after one byte that says which."""
    index = state.index + 1
    if record.startswith(REGULAR):
        spacers = len(joined_writes.split(record[1:])[1:])
        return joined_writes.apply(state, index + spacers, record[1:], keyring=KEYRING)
    membership = decode_membership(record)
    nodes = tuple(ClusterNode(member.name, member.address, member.role) for member in membership.members)
    return change_members(state, index, nodes, membership.note, membership.at_ms, KEYRING)


def command_name(record: bytes) -> str:
    """Return a word such as ``change-zone`` or ``put:token``."""
    if record.startswith(MEMBERSHIP):
        return "membership"
    if joined_writes.split(record[1:]):
        return "joined"
    try:
        command = decode(record[1:]).command
    except BadCommand:
        return "unreadable"
    tag = str(command.__struct_config__.tag)
    return f"{tag}:{command.kind}" if isinstance(command, Put | Delete) else tag


def describe(record: bytes, applied: Applied) -> str:
    """Return index, command, outcome, serial, steps, a checksum of further effects, and the start of the digest.

    Steps count because they decide which entries are refused as too much work. The words of refusals are left out.
    """
    result = applied.result
    if isinstance(result, Refused):
        outcome = f"{result.code} -"
    else:
        outcome = f"{'changed' if result.changed else 'unchanged'} {result.serial or '-'}"
    checksums = f"{zlib.crc32(_beside_digest(applied)) & 0xFFFF:04x} {snapshot.digest(applied.state)[:10]}"
    # A later version can read an entry that was too new for the release, but refuses it all the same.
    is_too_new = record.startswith(REGULAR) and record[1:2] > bytes((applied.state.format,))
    command = "unreadable" if is_too_new else command_name(record)
    return f"{applied.state.index} {command} {outcome} {applied.steps} {checksums}"


def _beside_digest(applied: Applied) -> bytes:
    """Return the effects of an entry that the digest leaves out.

    These are events, indexes of names, changes for IXFR, and derived tables.
    """
    state = applied.state
    changed = applied.changed
    events = [(event.kind, event.subject, event.zone, sorted(event.data.items())) for event in changed.events]
    zones = [state.zones[name] for name in sorted(changed.zones) if name in state.zones]
    nodes = (state.zones[zone].nodes.get(name) for zone, name in sorted(changed.names) if zone in state.zones)
    indexes = [node.index for node in nodes if node is not None]
    histories = [(len(zone.history), list(zone.history)[-1:]) for zone in zones]
    sizes = [(zone.record_count, zone.byte_count) for zone in zones]
    watchers = sorted((watch, sorted(names)) for watch, names in state.watchers.items())
    derived = sorted(state.usage.items()), watchers, sorted(state.publisher_ancestors.items())
    # Workers and the leader's tasks follow the State by these, and would miss what is not named.
    reported = sorted(changed.publishers), sorted(changed.leases), changed.imports, len(changed.digests)
    return stable_msgpack.encode(
        (events, len(state.older_events), indexes, histories, sizes, derived, reported)
    )


class Branch(msgspec.Struct, frozen=True, order=True, array_like=True):
    """Entries that follow the entry ``index`` of a history in place of its own, and the ``line`` of the last one.

    With the index 0, they follow an empty State that has the format of the release.
    """

    index: int
    records: tuple[bytes, ...]
    line: str = ""


def iter_branch_states(branches: Iterable[Branch], states: Sequence[State]) -> Iterator[tuple[Branch, State]]:
    """Yield each branch with the State before its last entry. ``states`` has those of the history, by index."""
    previous = Branch(-1, ())
    path = [State()]
    for branch in sorted(branches):
        # Branches share their start: one has 1,000 new users, the next one 1,001.
        shared = previous.records[:-1]
        if (
            branch.index != previous.index
            or branch.records[: len(shared)] != shared
            or not branch.records[len(shared) :]
        ):
            path = [states[branch.index]]
        for record in branch.records[len(path) - 1 : -1]:
            path.append(apply_record(path[-1], record).state)
        yield branch, path[-1]
        previous = branch


@dataclass(frozen=True)
class History:
    """The files of one history; ``path`` has no suffix."""

    path: Path

    def __str__(self) -> str:
        return f"{self.path.parent.name}/{self.path.name}"

    def write(self, records: list[bytes], lines: list[str], snapshot_state: State) -> None:
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            journal = WalJournal(folder / "journal", CLUSTER, NODE)
            journal.setCurrentTerm(TERM, NODE)
            for index, record in enumerate(records, 1):
                journal.add(record, index, TERM)
                if index % 100 == 0:  # several batches
                    journal.sync()
            journal.setRaftCommitIndex(len(records))
            journal.sync()
            journal.close()
            node = Machine(lambda _: None, keyring=KEYRING)
            node.install(snapshot_state)
            index = snapshot_state.index
            voters = tuple(member.name for member in snapshot_state.members)
            membership = next(record for record in reversed(records[:index]) if record.startswith(MEMBERSHIP))
            meta = SnapshotMeta(index, TERM, index - 1, TERM, voters, membership)
            SnapshotStore(folder / "snapshot", CLUSTER).write(meta, node.snapshot())
            for file in ("journal", "snapshot"):
                self.path.with_suffix(f".{file}.xz").write_bytes(lzma.compress((folder / file).read_bytes()))
        self.path.with_suffix(".txt").write_text("".join(f"{line}\n" for line in lines))

    def write_branches(self, branches: list[Branch]) -> None:
        self.path.with_suffix(".branches.xz").write_bytes(lzma.compress(msgspec.msgpack.encode(branches)))

    def read_branches(self) -> list[Branch]:
        data = lzma.decompress(self.path.with_suffix(".branches.xz").read_bytes())
        return msgspec.msgpack.decode(data, type=list[Branch])

    def read_lines(self) -> list[str]:
        return self.path.with_suffix(".txt").read_text().splitlines()

    def read_records(self, folder: Path) -> list[bytes]:
        """Unpack the journal into a folder, and return its committed entries."""
        journal = WalJournal(self._unpack("journal", folder), CLUSTER, NODE)
        try:
            assert journal.getCurrentTerm() == TERM
            assert journal.getVotedForNodeId() == NODE
            return [record for record, index, _ in journal[:] if index <= journal.getRaftCommitIndex()]
        finally:
            journal.close()

    def read_snapshot(self, folder: Path) -> State:
        """Unpack the snapshot into a folder, and load it as a node does."""
        stored = SnapshotStore(self._unpack("snapshot", folder), CLUSTER).read()
        assert stored is not None
        meta, chunks = stored
        state = Machine(lambda _: None, keyring=KEYRING).prepare(chunks)
        assert meta.last_index == state.index
        assert decode_membership(meta.membership).voters == meta.members
        return state

    def _unpack(self, file: str, folder: Path) -> Path:
        (folder / file).write_bytes(lzma.decompress(self.path.with_suffix(f".{file}.xz").read_bytes()))
        return folder / file


@dataclass(frozen=True)
class Release:
    """The files of one release."""

    folder: Path
    format: int
    types: dict[str, str]
    """See ``tests.support.releases.schema``."""

    def __str__(self) -> str:
        return self.folder.name

    @property
    def histories(self) -> list[History]:
        return [History(path.with_suffix("")) for path in sorted(self.folder.glob("*.txt"))]


def iter_releases() -> Iterator[Release]:
    """Yield the oldest release first. The names do not give that order: 1.0.0rc12 sorts before 1.0.0rc7."""
    paths = sorted(RELEASES.glob("*/release.json"))
    releases = [Release(path.parent, **json.loads(path.read_text())) for path in paths]
    yield from sorted(releases, key=lambda release: release.format)
