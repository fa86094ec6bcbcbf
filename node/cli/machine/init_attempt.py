"""The file with which ``qdns init`` continues after it was killed.

It is written before all other files, and removed when the command has printed everything. The configuration is written
last, so no node can have used the files before it exists.
"""

import hashlib
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from node.cli.machine.atomic_files import PRIVATE, NewFile, remove_files, unwritable

INIT_ATTEMPT: Final = "init-attempt"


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
    """Return an attempt with these options that has written all files; remove the files of one that has not.

    A file whose content has changed stays. Raises ``Failure``.
    """
    directory = config_path.parent
    try:
        attempt = msgspec.json.decode((directory / INIT_ATTEMPT).read_bytes(), type=InitAttempt)
    except (OSError, msgspec.DecodeError):
        return None
    if config_path.exists():
        return attempt if attempt.options == options else None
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


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
