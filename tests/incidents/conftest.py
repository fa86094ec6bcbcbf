"""Fixtures for all tests of incidents."""

from collections.abc import Callable, Iterator

import pytest

from node.notify import alarm_file
from node.util.faults import faults


@pytest.fixture(autouse=True)
def _save_alarms_without_threads(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Save the alarm file in the event loop, because virtual time would not wait for a thread."""

    async def run_at_once(_subject: object, call: Callable[[], None]) -> None:
        call()

    monkeypatch.setattr(alarm_file, "run_in_own_thread", run_at_once)
    yield
    faults.end_all("receiver_failing")
