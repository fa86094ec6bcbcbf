"""A busy zone does not push the events of others out of the lists."""

import pytest

from node.state.changes.older_events import iter_kept_events
from node.state.event_queries import newest_events
from node.state.model.command import ChangeZone, PutZone
from node.state.model.command_types import PutRRset
from node.state.snapshot import dump, load
from node.state.state import ZoneView
from node.state.zone_view import update_view
from node.zone.name import from_text
from tests.support.state.machine import SETTINGS, ZONE, MemoryCluster, rrset

BUSY = from_text("busy.test")


def test_each_reader_gets_its_older_events_once(
    cluster: MemoryCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.state.draft.EVENTS_MAX", 10)
    view = update_view(ZoneView(readable=frozenset({ZONE})), cluster.state)
    expected = [(event.index, event.number) for event in newest_events(view) if event.kind != "zone.changed"]
    cluster.do(PutZone(BUSY, SETTINGS))
    for number in range(15):
        cluster.do(ChangeZone(BUSY, (PutRRset(rrset("a.busy.test.", "TXT", str(number))),)))
        view = update_view(view, cluster.state)
        kept = [event for event in iter_kept_events(view) if event.kind != "zone.changed"]
        assert [(event.index, event.number) for event in kept] == expected
    assert expected
    assert not view.events
    assert cluster.state == load(dump(cluster.state))
