"""Fixtures for all tests of incidents."""

import asyncio
from collections.abc import Callable, Iterator

import pytest

from node.notify import alarm_file, incident_reporter, notifier
from node.util.faults import faults


@pytest.fixture(autouse=True)
def _work_without_threads(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Save alarms and look for incidents in the event loop, because virtual time would not wait for a thread."""

    async def run_at_once[T](_subject: object, call: Callable[[], T]) -> T:
        return call()

    monkeypatch.setattr(alarm_file, "run_in_own_thread", run_at_once)
    monkeypatch.setattr(notifier, "run_in_own_thread", run_at_once)
    monkeypatch.setattr(notifier, "_find_url_problem", lambda _url: "")  # it would load Apprise
    monkeypatch.setattr(incident_reporter, "run_in_own_thread", run_at_once)
    monkeypatch.setattr(incident_reporter, "PAUSE_FACTOR", 0)  # it depends on real time
    monkeypatch.setattr(
        incident_reporter, "next_period", asyncio.sleep
    )  # virtual time may stop just short of one
    yield
    faults.end_all("receiver_failing")
    faults.end_all("internal_error")
