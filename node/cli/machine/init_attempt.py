"""The file with which ``qdns init`` continues after it was killed.

It is written before all other files, and removed when the command has printed everything. The configuration is written
last, so no node can have used the files before it exists. Then the file is renamed: if the configuration is missing
later, it was moved, and a cluster may depend on the secrets and the CA.
"""

import hashlib
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from node.cli.machine.atomic_files import PRIVATE, NewFile, remove_files, unwritable
from node.util.files import sync_folder
from node.util.paths import exists

INIT_ATTEMPT: Final = "init-attempt"
INIT_WRITTEN: Final = "init-written"


class InitAttempt(msgspec.Struct, frozen=True):
    """One run of ``qdns init``."""

    options: str
    """The options that decide what the files contain."""
    setup_code: str
    digests: dict[str, str]
    """The SHA-256 of each file, by its path below the directory."""


def attempt_file(
    directory: Path, options: str, setup_code: str, files: Mapping[Path, NewFile]
) -> dict[Path, NewFile]:
    """Return the file to write before ``files``."""
    digests = {str(path.relative_to(directory)): _digest(file.content) for path, file in files.items()}
    content = msgspec.json.encode(InitAttempt(options, setup_code, digests))
    return {directory / INIT_ATTEMPT: NewFile(content, PRIVATE)}


def recover_attempt(config_path: Path, options: str) -> InitAttempt | None:
    """Return an earlier attempt with these options if it wrote all its files. Raises ``Failure``.

    The files of an incomplete attempt are removed, except those whose content has changed since.
    """
    directory = config_path.parent
    if exists(config_path):
        note_written(directory)
        attempt = _read(directory / INIT_WRITTEN)
        return attempt if attempt is not None and attempt.options == options else None
    attempt = _read(directory / INIT_ATTEMPT)
    if attempt is None:
        return None
    leftovers = []
    for name, digest in attempt.digests.items():
        with suppress(OSError):
            if _digest((directory / name).read_bytes()) == digest:
                leftovers.append(directory / name)
    try:
        remove_files([*leftovers, directory / INIT_ATTEMPT], directory)
    except OSError as error:
        raise unwritable(error) from None
    return None


def note_written(directory: Path) -> None:
    """Keep later attempts from removing the files. Call it before anything uses them. Raises ``Failure``."""
    if not exists(directory / INIT_ATTEMPT):
        return
    try:
        (directory / INIT_ATTEMPT).rename(directory / INIT_WRITTEN)
        sync_folder(directory)
    except OSError as error:
        raise unwritable(error) from None


def note_unused(directory: Path) -> None:
    """Undo ``note_written`` before the files are removed, so that the next attempt can remove the rest."""
    with suppress(OSError):
        (directory / INIT_WRITTEN).rename(directory / INIT_ATTEMPT)


def _read(path: Path) -> InitAttempt | None:
    try:
        return msgspec.json.decode(path.read_bytes(), type=InitAttempt)
    except OSError, msgspec.DecodeError:
        return None


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
