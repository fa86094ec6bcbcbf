"""A node for the commands of the documentation."""

import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.documents import QDNS
from tests.support.shell import Shell, user_shell
from tests.support.wait import wait_until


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
