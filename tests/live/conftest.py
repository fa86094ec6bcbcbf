"""A node for the commands of the documentation."""

import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.docs.commands import QDNS
from tests.support.wait import wait_until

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


@pytest.fixture(name="shell", scope="module")
def _shell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    """Start the node of the README's quick start; return a shell beside it."""
    folder = tmp_path_factory.mktemp("documentation")
    folder.chmod(0o755)
    with (folder / "node.log").open("wb") as log:
        process = subprocess.Popen([QDNS, "dev", "--with-demo"], stdout=log, stderr=log, cwd=folder)
    shell = user_shell(folder)
    try:
        wait_until(lambda: "● up" in _services(process, folder, shell), "the demo's endpoints are up")
        yield shell
    finally:
        process.send_signal(signal.SIGINT)
        assert process.wait(30) == 0, (folder / "node.log").read_text()


def _services(process: "subprocess.Popen[bytes]", folder: Path, shell: Shell) -> str:
    assert process.poll() is None, (folder / "node.log").read_text()
    return shell("qdns service show www.demo.test 2>&1 || true")
