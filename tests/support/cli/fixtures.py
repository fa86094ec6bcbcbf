"""Fixtures for tests that run ``qdns``. The ``conftest.py`` of each such folder imports them."""

import asyncio
import shlex
import time
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

from node.api.server import ApiServer
from node.cli.main import main
from tests.support.api.fake_cluster import SEED, FakeCluster
from tests.support.api.server import serve as serve_api
from tests.support.cli.results import NOW_S, Qdns, Result, RunCommands


@pytest.fixture(name="fixed_environment")
def fixture_fixed_environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[None]:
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
            return [await asyncio.to_thread(qdns, *shlex.split(line), "--api", api) for line in lines]

        results: list[Result] = serve_api(cluster, work, limit_s=60)
        return results

    return run_commands
