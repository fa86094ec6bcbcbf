"""Run qdns in this process, at a fixed time, against a fake node."""

import asyncio
import os
import socket
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx
import pytest

from node.api.server import ApiServer
from node.cli.main import main
from tests.node.api.conftest import SEED, FakeCluster
from tests.node.cli.fake import FakeNode, scene
from tests.support.api.server import serve as serve_api

NOW_S = 1795356723.0
"""2026-11-22T14:12:03Z"""
GOLDEN = Path(__file__).parent / "golden"


@dataclass
class Result:
    """The result of a command."""

    code: int
    out: str
    err: str


Qdns = Callable[..., Result]
Serve = Callable[[Any], FakeNode]
RunCommands = Callable[..., list[Result]]


@pytest.fixture(name="still", autouse=True)
def fixture_still(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[None]:
    """Use an empty directory, a fixed time and no locale."""
    monkeypatch.delenv("LANG", raising=False)
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    monkeypatch.setattr("node.cli.times.time", lambda: NOW_S)
    monkeypatch.chdir(tmp_path)
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.fixture(name="qdns")
def fixture_qdns(capsys: pytest.CaptureFixture[str]) -> Qdns:
    def run(*words: str) -> Result:
        capsys.readouterr()
        code = main(words)
        captured = capsys.readouterr()
        return Result(int(code), captured.out, captured.err)

    return run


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


@pytest.fixture(name="cluster")
def fixture_cluster() -> FakeCluster:
    cluster = FakeCluster()
    cluster.do(SEED)
    return cluster


@pytest.fixture(name="run_commands")
def fixture_run_commands(qdns: Qdns, cluster: FakeCluster) -> RunCommands:
    """Run commands against an API of the cluster."""

    def run_commands(*lines: str) -> list[Result]:
        async def work(server: ApiServer, _: httpx.AsyncClient) -> list[Result]:
            api = f"http://{server.addresses[0]}"
            return [await asyncio.to_thread(qdns, *line.split(), "--api", api) for line in lines]

        results: list[Result] = serve_api(cluster, work, limit_s=60)
        return results

    return run_commands


@pytest.fixture(name="free_url")
def fixture_free_url() -> Iterator[str]:
    """A URL where nothing listens."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{reserved.getsockname()[1]}"


def require_golden(name: str, text: str) -> None:
    """Compare with a golden file. QDNS_GOLDEN=rewrite writes the file."""
    path = GOLDEN / f"{name}.txt"
    if REWRITE:
        path.write_text(text, "utf-8")
    assert path.read_text("utf-8") == text


REWRITE = os.environ.get("QDNS_GOLDEN") == "rewrite"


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
