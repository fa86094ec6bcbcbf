"""Details of a log entry: its events and records."""

import pytest

from node.api_types.builders.entry_details import RECORDS_SHOWN_MAX, EntryDetails, UnknownEntry, entry_details
from node.health.check import Check
from node.health.service import Endpoint, Service
from node.state.model.command import ChangeZone, ClearVotes, Command, PutService
from node.state.model.command_types import ApplySchedule, PutRRset
from tests.support.state.machine import rrset
from tests.support.state.strategies import SEED, WWW, ZONE, TimedState

ONE = "192.0.2.1"
TWO = "192.0.2.2"


class TwoEndpoints(TimedState):
    """A service with two endpoints."""

    def __init__(self) -> None:
        super().__init__()
        self.do(SEED)
        self.do(PutService(Service(WWW, ZONE, Check("tcp", 80), (Endpoint(ONE), Endpoint(TWO)))))

    def do_and_explain(self, command: Command) -> EntryDetails:
        self.do(command)
        return entry_details(self.state, self.state.index)

    def vote(self, node: str, address: str, *, up: bool) -> EntryDetails:
        self.cast(address, up, node)
        return entry_details(self.state, self.state.index)


def test_details_of_withdrawal() -> None:
    cluster = TwoEndpoints()
    assert cluster.vote("n1", ONE, up=False).records == ()
    details = cluster.vote("n3", ONE, up=False)
    vote, verdict, *_ = details.events
    assert vote.data["node"] == "n3"
    assert vote.data["evidence"] == "HTTP 503"
    assert verdict.data["after"] == "down"
    (records,) = details.records
    assert records.removed == ("www.example.org. 5 A 192.0.2.1",)
    assert records.added == ()
    assert records.serial_to - records.serial_from == 1
    assert details.actor == "alice"
    assert details.reason == "work"
    assert details.at_ms == 1_700_000_000_000


def test_details_without_service() -> None:
    """The number of records is limited."""
    cluster = TwoEndpoints()
    cluster.vote("n1", ONE, up=True)
    details = cluster.do_and_explain(ClearVotes("n1"))
    assert [event.kind for event in details.events] == ["node.votes_cleared"]
    changes = tuple(PutRRset(rrset(f"a{number}", "A", ONE)) for number in range(RECORDS_SHOWN_MAX + 7))
    (records,) = cluster.do_and_explain(ChangeZone(ZONE, changes)).records
    assert len(records.added) == RECORDS_SHOWN_MAX
    assert records.more == 7


def test_entry_without_events() -> None:
    cluster = TwoEndpoints()
    with pytest.raises(UnknownEntry, match="change 3 has no events; the nearest events are at 2"):
        cluster.do_and_explain(ApplySchedule(5))
    with pytest.raises(UnknownEntry, match="change 99 does not exist"):
        entry_details(cluster.state, 99)


def test_details_of_old_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    """Events about records go first, and the zone's history has its own limit."""
    monkeypatch.setattr("node.state.draft.EVENTS_MAX", 4)
    monkeypatch.setattr("node.zone.zone.HISTORY_DELTAS_MAX", 2)
    cluster = TwoEndpoints()
    created = cluster.state.index
    for number in range(6):
        cluster.do(ChangeZone(ZONE, (PutRRset(rrset(f"a{number}", "A", ONE)),)))
    details = entry_details(cluster.state, created)
    assert details.events[0].kind == "service.created"
    assert details.notes == ("some of its events may no longer be kept",)
    with pytest.raises(UnknownEntry, match="are no longer kept") as raised:
        entry_details(cluster.state, created + 1)
    assert raised.value.is_old
    details = entry_details(cluster.state, cluster.state.index - 2)
    assert details.records == ()
    assert details.notes == ("the changed records of example.org are no longer kept",)
