"""The log lines about committed changes."""

import asyncio

import pytest
from structlog.testing import capture_logs

from node.cluster import event_log
from node.cluster.event_log import EventLog
from node.state.state import Event


def event(index: int, kind: str = "zone.changed") -> tuple[Event]:
    return (Event(index, 0, 0, kind, "example.org.", {"zone": "example.org.", "serial": str(index)}),)


def test_changes_of_a_zone_are_gathered_but_keep_their_place(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_log, "LOG_PAUSE_S", 0)

    async def write() -> None:
        log = EventLog()
        for events in (event(1), event(2), event(3), event(4, "zone.deleted"), event(5)):
            log.add(events)
        assert [line["index"] for line in lines] == [1, 3, 4]
        await asyncio.sleep(0.001)
        assert [line["index"] for line in lines] == [1, 3, 4, 5]

    with capture_logs() as lines:
        asyncio.run(write())
