"""Reads as much as possible from files that were set aside, or are damaged."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from raft.consensus.pysyncobj_adapter import REGULAR
from raft.errors import EXIT_DISK_FAULT, RaftError
from raft.membership import MEMBERSHIP
from raft.storage.commit_file import CommitFile
from raft.storage.journal_records import BadHeader, Damaged, Entry, Torn, decode_header, replay, scan
from raft.storage.paths import exists
from raft.storage.snapshot_file import SnapshotStore
from raft.storage.stored_log import HEADER_BYTES, OpenFileDisk, StoredLog


@dataclass(frozen=True, slots=True)
class SalvagedLog:
    """The readable data of a folder."""

    cluster: str
    node: str
    """Empty if the journal does not say."""
    log: StoredLog
    """It also has the entries that the node did not know to be committed: a client may have their confirmation."""
    commit_index: int
    """The last entry that the node knew to be committed."""
    losses: list[str]
    """Why later changes may be missing."""


@contextmanager
def open_salvaged_log(folder: Path, cluster: str) -> Iterator[SalvagedLog]:
    """Read what is left of the log in a folder, without changing the folder.

    ``cluster`` is used as the cluster's name if the journal does not provide one. Raises
    ``RaftError`` and ``OSError``.
    """
    losses: list[str] = []
    node = ""
    entries = list[Entry]()
    commit_index = 0
    try:
        with (folder / "journal").open("rb") as file:
            data = file.read(HEADER_BYTES)
            header, begin = decode_header(data)
            # Before the entries, as the node may be running.
            commit_index, _ = CommitFile(folder / "commit", header.salt.hex()).read() or (0, 0)
            data += file.read()
    except FileNotFoundError:
        losses.append("the journal is missing")
    except PermissionError:
        raise
    except OSError as error:
        losses.append(f"the journal cannot be read: {error.strerror}")
    except BadHeader as error:
        losses.append(f"the journal cannot be used: {error}")
    else:
        cluster = header.cluster
        node = header.node
        try:
            for _ in scan(data, begin, header.salt):
                pass
        except Torn:
            pass
        except Damaged as damage:
            losses.append(f"the journal is damaged {damage}")
            data = data[: damage.offset]
        journal = replay(folder / "journal", data, begin, header.salt)
        entries = journal.entries
        commit_index = max(commit_index, journal.commit)

    with ExitStack() as files:
        index = 0
        term = 0
        pieces = None
        if exists(path := folder / "snapshot"):
            try:
                disk = OpenFileDisk(files.enter_context(path.open("rb")).fileno())
                snapshot = SnapshotStore(path, cluster, disk).read()
                assert snapshot is not None
                index = snapshot[0].last_index
                term = snapshot[0].last_term
                pieces = snapshot[1]
            except RaftError:
                pass  # a journal that was never cut has everything
        if pieces is None and not (entries and entries[0][1] == 1):
            raise RaftError(
                f"{folder} has neither a usable snapshot nor a journal that begins with the first change",
                exit_code=EXIT_DISK_FAULT,
            )
        later = [entry for entry in entries if entry[1] > index]
        if index and later and (index, term) not in (entry[1:] for entry in entries):
            losses.append("the journal does not continue the snapshot")
            later = []
        changes = [entry for entry in later if entry[0][:1] in (REGULAR, MEMBERSHIP)]
        # A journal that has lost its end looks like one whose last write was torn.
        if commit_index > (later[-1][1] if later else index):
            losses.append("the node had newer changes, which cannot be read")
        yield SalvagedLog(cluster, node, StoredLog(index, pieces, changes), max(commit_index, index), losses)
