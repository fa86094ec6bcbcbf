"""Writes one file for each zone into a folder."""

import os
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.parse import quote

import click

from node.cli.errors import usage
from node.cli.machine.atomic_files import replacing, unwritable
from node.cli.machine.links import resolve_path
from node.util.progress import show_progress
from node.util.text import and_more

folder_option = click.option(
    "--folder", type=click.Path(path_type=Path), metavar="FOLDER", help="Write one file for each zone there."
)
_NAMES_SHOWN = 3


def zone_file_name(zone: str, suffix: str) -> str:
    """Return the name of a zone's file. A zone may have a slash, and the root's file must not be hidden."""
    return ("%2E" if zone == "." else quote(zone, safe="")) + suffix


def read_replaced(path: Path, bytes_max: int) -> bytes:
    """Return the start of a file that the export will replace; empty if there is none. Raises ``Failure``.

    It refuses the same links as the writing does, because an error message may quote the file.
    """
    try:
        with ExitStack() as descriptors:
            target = resolve_path(path, descriptors)
            if target.device is not None:
                return b""
            descriptor = os.open(target.name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=target.folder)
            descriptors.callback(os.close, descriptor)
            with open(descriptor, "rb", closefd=False) as file:
                return file.read(bytes_max)
    except FileNotFoundError:
        return b""
    except OSError as error:
        raise unwritable(error, path) from None


def write_folder(folder: Path, suffix: str, contents: Mapping[str, bytes]) -> None:
    """Write files by name, each in one step. Raises ``Failure``.

    Other files with the suffix are refused: reading the folder back would revive a zone that was deleted.
    """
    try:
        with ExitStack() as descriptors, suppress(FileExistsError):
            target = resolve_path(folder, descriptors)
            os.mkdir(target.name, dir_fd=target.folder)
        names = (path.name for path in folder.iterdir() if path.suffix.lower() == suffix)
        others = sorted(name for name in names if name not in contents and not name.startswith("."))
        if others:
            shown = ", ".join(others[:_NAMES_SHOWN]) + and_more(len(others) - _NAMES_SHOWN)
            raise usage(
                f"{folder} has files that are not part of this export: {shown}",
                "delete them if their zones are gone, or choose another folder",
            )
        with show_progress(f"Writing {folder}"):
            for name, content in contents.items():
                # As with the shell's ">", nothing is synced: that would take ten times as long as the export.
                with replacing(folder / name, syncs=False) as file:
                    file.write(content)
    except OSError as error:
        raise unwritable(error, folder) from None
