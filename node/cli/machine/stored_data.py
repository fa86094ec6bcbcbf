"""The data directory of a node that does not run: set its data aside, or make a backup from it."""

import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING

from node.cli.errors import ExitCode, Failure, os_reason
from node.cli.machine.atomic_files import as_folder_owner
from node.cli.output import write_stderr
from node.dns.worker.process import stop_orphans
from node.util.paths import exists
from raft.errors import DataInUse, RaftError
from raft.storage.disk import RealDisk
from raft.storage.set_aside import FOLDER, LOCK_NAME, data_names, set_aside

if TYPE_CHECKING:
    from node.config.model import Config


def as_data_owner(data_dir: Path) -> AbstractContextManager[None]:
    """Let root work with the rights of the node's user.

    That way the user can use the new files, and cannot gain root's rights through a symbolic link.
    """
    journal = data_dir / "journal"
    has_link = any(os.path.islink(path) for path in (data_dir, data_dir / FOLDER))  # noqa: PTH114 - never raises
    has_run_as_root = not has_link and os.path.lexists(journal) and journal.lstat().st_uid == 0
    return nullcontext() if has_run_as_root else as_folder_owner(data_dir / FOLDER, Path("/"))


@contextmanager
def recovering(data_dir: Path) -> Iterator[None]:
    """Work on the log of a stopped node as its user. Raises ``Failure`` if the node runs or the log cannot be used."""
    try:
        with as_data_owner(data_dir):
            yield
    except DataInUse:
        raise _in_use(data_dir) from None
    except RaftError as error:
        raise Failure(str(error), ExitCode.CONFIG) from None
    except OSError as error:
        message = f"cannot use {data_dir}: {os_reason(error)}"
        raise Failure(message, ExitCode.CONFIG, hint="run this as root, or as the user of the node") from None


def _in_use(data_dir: Path) -> Failure:
    return Failure(f"a node is running with {data_dir}", ExitCode.CONFLICT, hint="stop it first")


def empty_data_dir(data_dir: Path, reason: str) -> Path | None:
    """Set all data aside and return its folder; None if there is none. Raises ``Failure``."""
    try:
        with as_data_owner(data_dir), ExitStack() as locks:
            if not data_names(data_dir):
                return None
            locks.callback(RealDisk().lock(data_dir / LOCK_NAME))
            stop_orphans(data_dir / "udp_workers")
            return set_aside(data_dir, reason, empty=True)
    except BlockingIOError:
        raise _in_use(data_dir) from None
    except OSError as error:
        raise Failure(
            f"cannot set the data in {data_dir} aside: {os_reason(error)}",
            ExitCode.CONFLICT,
            hint=(
                "run this as root or as the user of the node; "
                "that user must own the files, and the disk must be writable"
            ),
        ) from None


def write_backup(
    folder: Path, config: "Config", environ: Mapping[str, str], write: Callable[[bytes], object]
) -> list[str]:
    """Make a backup of the data in a folder, and pass its bytes to ``write``.

    Returns the reasons why the latest changes may be missing from the backup. Raises ``Failure``, for example
    if the folder has no data or cannot be read.
    """
    from node.cluster.cluster import Machine
    from node.config.secret import SecretError
    from node.daemon.settings import read_keyring
    from node.state import backup
    from node.util.version import version
    from raft.storage.salvage import open_salvaged_log

    try:
        if not (files := [path for name in ("journal", "snapshot") if exists(path := folder / name)]):
            hint = f"name a data directory, or a folder in its {FOLDER}"
            raise Failure(f"{folder} has no journal and no snapshot", ExitCode.NOT_FOUND, hint=hint)
        # A restore raises the serials by the age of the backup, so that is the age of the data.
        written_ms = max(path.stat().st_mtime_ns for path in files) // 1_000_000
        machine = Machine(lambda _: None, keyring=read_keyring(config, environ))
        with open_salvaged_log(folder, config.cluster.name) as salvaged:
            for _ in salvaged.log.replay(machine):
                pass
    except (SecretError, RaftError) as error:
        raise Failure(str(error), ExitCode.CONFIG) from None
    except OSError as error:
        message = f"cannot read {error.filename or folder}: {os_reason(error)}"
        raise Failure(message, ExitCode.CONFIG, hint="run this as root, or as the user of the node") from None
    state = machine.state
    losses = salvaged.losses
    if not state.seeded:
        raise Failure(f"{folder} does not contain a cluster's data", ExitCode.NOT_FOUND, facts=losses)
    if machine.skipped is not None:
        losses.append("a change caused an internal error")
    header = backup.make_header(
        state, salvaged.cluster, salvaged.node or "an unknown node", version(), written_ms
    )
    for piece in backup.encode(header, backup.iter_pieces(state)):
        write(piece)
    if salvaged.log.last_index > salvaged.commit_index:
        write_stderr("note: the backup includes the last changes, which the cluster may never have confirmed")
    return losses
