"""Shutdown of a node, and its garbage collector settings."""

import asyncio
import gc
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import IO
from unittest.mock import Mock

import httpx
import pytest
from immutables import Map

from node.daemon import interpreter, start_guards
from node.daemon.settings import StartError
from node.state.state import Changed, State
from node.zone.name import from_text
from node.zone.rrset import A, RRset
from node.zone.zone import new_zone
from raft.errors import EXIT_TRY_AGAIN

_NODE = """
import sys
from node.api.http import query_params, watchers
from node.daemon.settings import DevSettings
from node.daemon.run import RunInfo, run_dev


def ready(info: RunInfo) -> None:
    print(info.api, flush=True)


def read_count(request, name, *more, read=query_params.read_count):
    if name == "min_index" and name in request.query:
        print("waiting:", request.method, flush=True)
    return read(request, name, *more)


# A blocking query has something to answer with only after it has read the data once.
async def wait(watch, timeout_s, wait=watchers.StateWatch.wait):
    print("waiting: blocking query", flush=True)
    return await wait(watch, timeout_s)


query_params.read_count = read_count
watchers.StateWatch.wait = wait
query_params.FRESH_TIMEOUT_S = 60
sys.exit(run_dev(DevSettings(None, dns_port=0, api_port=0, with_demo=False), ready=ready))
"""


async def _until_ready(client: httpx.AsyncClient) -> None:
    async with asyncio.timeout(60):
        while (await client.get("/readyz")).status_code != 200:  # noqa: ASYNC110 - another process
            await asyncio.sleep(0.05)


async def _last_requests(api: str, pid: int, output: IO[str]) -> list[httpx.Response]:
    async with httpx.AsyncClient(base_url=api, timeout=60) as client:
        await _until_ready(client)
        requests = [
            asyncio.create_task(client.get("/v1/zones?min_index=99999999")),
            asyncio.create_task(client.put("/v1/zones/a.org?min_index=99999999", json={"nameservers": ["n."]})),
            asyncio.create_task(client.get("/v1/zones?index=99999999&wait=60s")),
        ]
        waiting: set[str] = set()
        while len(waiting) < len(requests):
            line = await asyncio.to_thread(output.readline)
            assert line, "the node has ended"
            if line.startswith("waiting:"):
                waiting.add(line)
        os.kill(pid, signal.SIGTERM)
        return await asyncio.gather(*requests)


def test_pending_requests_are_answered_at_shutdown() -> None:
    with subprocess.Popen(
        [sys.executable, "-c", _NODE], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as node:
        try:
            assert node.stdout is not None
            api = next(line for line in node.stdout if line.startswith("http")).strip()
            answers = asyncio.run(_last_requests(api, node.pid, node.stdout))
            _, log = node.communicate(timeout=60)
        finally:
            node.kill()
    assert [answer.status_code for answer in answers] == [503, 503, 200]
    assert [answer.json()["code"] for answer in answers[:2]] == ["stopped", "stopped"]
    assert node.returncode == 0
    assert "Traceback" not in log


@pytest.fixture(autouse=True, scope="module")
def _collect_frozen_garbage() -> Iterator[None]:
    """Collect the garbage that a test has frozen, which includes that of earlier tests.

    All live objects are then frozen again, as ``conftest.py`` expects.
    """
    yield
    gc.unfreeze()
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True)
def _restore_settings() -> Iterator[None]:
    callbacks = list(gc.callbacks)
    turn_s = sys.getswitchinterval()
    threshold = gc.get_threshold()
    gc.set_threshold(700, 10)  # as in a new interpreter
    yield
    gc.set_threshold(*threshold)
    sys.setswitchinterval(turn_s)
    gc.callbacks[:] = callbacks


def test_objects_are_frozen_after_long_collection() -> None:
    interpreter.tune_interpreter()
    before = gc.get_freeze_count()
    gc.disable()
    many = [[number] for number in range(2_000_000)]
    gc.enable()
    gc.collect()
    frozen = gc.get_freeze_count()
    assert frozen - before > len(many) // 2  # some frozen before are free by now
    few = [[number] for number in range(1_000)]
    gc.collect()
    assert gc.get_freeze_count() <= frozen, len(few)


def test_nothing_is_frozen_after_waiting_for_processor() -> None:
    interpreter.tune_interpreter()
    before = gc.get_freeze_count()
    gc.callbacks.append(lambda *_: time.sleep(2 * interpreter.LONG_COLLECTION_S))
    gc.collect()
    assert gc.get_freeze_count() <= before


@pytest.mark.parametrize(("names", "is_collected"), [(interpreter.LARGE_ZONE_NAMES, True), (100, False)])
def test_changes_of_large_zones_are_collected_in_small_parts(names: int, is_collected: bool) -> None:
    """Changes add no objects, so the collector would not start by itself."""
    apex = from_text("example.org")
    zone = new_zone(apex, [RRset(from_text(f"h{n}", apex), A, 60, (bytes(4),)) for n in range(names)], 1)
    state = State(zones=Map({apex: zone}))
    changed = Changed(names=((apex, apex),) * (interpreter.COLLECT_AFTER_NAMES // 2), zones=(apex,))
    generations: list[int] = []

    async def change() -> None:
        collector = interpreter.CollectAfterChanges()
        for _ in range(2 * (interpreter.FULL_COLLECTION_EVERY + 1)):
            collector.state_changed(state, changed)
            await asyncio.sleep(0)

    interpreter.tune_interpreter()
    gc.collect()
    gc.callbacks.append(lambda phase, info: generations.extend([info["generation"]] * (phase == "start")))
    asyncio.run(change())
    assert generations == ([1] * interpreter.FULL_COLLECTION_EVERY + [2]) * is_collected


def test_thread_switch_interval() -> None:
    interpreter.tune_interpreter()
    assert sys.getswitchinterval() == pytest.approx(0.001)


def test_few_new_objects_trigger_no_collection() -> None:
    interpreter.tune_interpreter()
    gc.collect()
    before = gc.get_stats()[0]["collections"]
    kept = [[number] for number in range(5_000)]
    assert gc.get_stats()[0]["collections"] - before <= 1, len(kept)


def test_first_node_without_its_volume_is_started_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = Mock(data_dir=tmp_path / "data")
    monkeypatch.setattr(start_guards, "created_mark", lambda _config: tmp_path)
    with pytest.raises(StartError, match="not mounted") as caught:
        start_guards.refuse_second_cluster(config)
    assert caught.value.exit_code == EXIT_TRY_AGAIN
