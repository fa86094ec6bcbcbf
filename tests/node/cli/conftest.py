"""Run qdns in this process, at a fixed time, against a fake node."""

import os
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from node.cli import api_address
from node.cli.commands import cert
from tests.node.cli.fake import FakeNode, Serve, scene
from tests.support.cli.fixtures import (
    fixture_cluster,
    fixture_fixed_environment,
    fixture_qdns,
    fixture_run_commands,
)

__all__ = ["fixture_cluster", "fixture_fixed_environment", "fixture_qdns", "fixture_run_commands"]


@pytest.fixture(autouse=True)
def _use_fixed_environment(fixed_environment: None) -> None:
    """The output of a command must not depend on when or where its test runs."""


@pytest.fixture(autouse=True)
def _hide_installed_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep commands away from a real /etc/quorumdns, whose certificates ``qdns cert renew`` would replace."""
    is_file = os.path.isfile
    installed = api_address.SEARCH[1]
    monkeypatch.setattr(os.path, "isfile", lambda path: path != installed and is_file(path))
    monkeypatch.setattr(cert, "HOME", Path("/nonexistent"))


@pytest.fixture(name="serve")
def fixture_serve(monkeypatch: pytest.MonkeyPatch) -> Iterator[Serve]:
    """Start fake nodes. QDNS_API has the URL of the first one."""
    nodes: list[FakeNode] = []

    def start(scene_or_answers: Any) -> FakeNode:
        node = FakeNode(scene(scene_or_answers) if isinstance(scene_or_answers, str) else scene_or_answers)
        nodes.append(node)
        if len(nodes) == 1:
            monkeypatch.setenv("QDNS_API", node.url)
        return node

    yield start
    for node in nodes:
        node.stop()


@pytest.fixture(name="free_url")
def fixture_free_url() -> Iterator[str]:
    """A URL where nothing listens."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{reserved.getsockname()[1]}"


@pytest.fixture(name="open_folder")
def _open_folder() -> Iterator[Path]:
    """Return a folder of root that other users can reach, unlike ``tmp_path``."""
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        folder = Path(name)
        try:
            os.chown(folder, 1234, 1234)
            os.chown(folder, 0, 0)
        except OSError:
            pytest.skip("needs root")
        folder.chmod(0o755)
        yield folder
