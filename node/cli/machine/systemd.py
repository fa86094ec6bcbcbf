"""The systemd service that the Debian package installs."""

import os
import subprocess
from pathlib import Path
from typing import Final

from node.cli.api_address import SEARCH

SERVICE: Final = "quorumdns"


def is_run_by_systemd(directory: Path) -> bool:
    """Return whether the node with this configuration directory is the systemd service."""
    return (
        os.path.realpath(directory) == os.path.realpath(SEARCH[1].parent)
        and Path("/run/systemd/system").is_dir()
        and systemctl("cat", SERVICE).returncode == 0
    )


def systemctl(*words: str) -> "subprocess.CompletedProcess[str]":
    """Run systemctl, and return its exit code and output."""
    return subprocess.run(["systemctl", *words], capture_output=True, text=True, check=False)  # noqa: S603, S607
