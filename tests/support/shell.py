"""A shell that runs the commands of the documentation as a user would."""

import os
import subprocess
from collections.abc import Callable
from pathlib import Path

from tests.support.documents import QDNS

Shell = Callable[[str], str]


def user_shell(folder: Path) -> Shell:
    """Return a function that runs a script in a folder, requires success, and returns the output."""
    environment = {
        **os.environ,
        "PATH": f"{QDNS.parent}:{os.environ['PATH']}",
        "QDNS_API": "http://127.0.0.1:7380",
        "NO_COLOR": "1",
        "TMPDIR": str(folder),
    }

    def run(script: str) -> str:
        done = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", script],
            cwd=folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=60,
        )
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout

    return run
