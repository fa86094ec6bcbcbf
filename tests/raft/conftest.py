import asyncio
from collections.abc import Coroutine, Iterator
from typing import Any

import pytest

from raft.event_loop import EventLoop
from tests.raft.single_core import Clock


@pytest.fixture(name="clock")
def _clock() -> Iterator[Clock]:
    with Clock().installed() as clock:
        yield clock


@pytest.fixture(
    name="both_event_loops", params=[asyncio.SelectorEventLoop, EventLoop], ids=["asyncio", "uvloop"]
)
def _both_event_loops(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run the test twice, with each kind of event loop behind ``asyncio.run``."""

    def run(main: Coroutine[Any, Any, Any]) -> Any:
        with asyncio.Runner(loop_factory=request.param) as runner:
            return runner.run(main)

    monkeypatch.setattr(asyncio, "run", run)


@pytest.fixture(autouse=True)
def _no_silence_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the silence timeout from closing connections on a busy machine."""
    monkeypatch.setattr("raft.network.transport.SILENCE_MAX_S", 60.0)
