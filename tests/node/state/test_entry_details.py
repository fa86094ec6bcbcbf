"""Details of a log entry: votes, reasons, and addresses before and after."""

import pytest

from node.health.check import Check
from node.health.service import Endpoint, Service
from node.state.changes.entry_details import RECORDS_SHOWN_MAX, EntryDetails, entry_details
from node.state.changes.history import HistoryUnavailable
from node.state.model.command import ChangeZone, ClearVotes, Command, DeleteService, PutEndpoint, PutService
from node.state.model.command_types import ApplySchedule, EndpointKey, PutRRset, SetOverrides
from tests.node.state.conftest import rrset
from tests.node.state.strategies import SEED, WWW, ZONE, TimedState

ONE, TWO = "192.0.2.1", "192.0.2.2"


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


def text_of(details: EntryDetails) -> str:
    return "\n".join(line.text for each in details.services for line in each.lines)


def test_details_of_withdrawal() -> None:
    """Endpoints without a change are left out."""
    cluster = TwoEndpoints()
    cluster.vote("n1", ONE, up=False)
    assert "has 192.0.2.1, 192.0.2.2 in DNS, as before" in text_of(
        entry_details(cluster.state, cluster.state.index)
    )
    details = cluster.vote("n3", ONE, up=False)
    (change,), (records,) = details.services, details.records
    assert ((ONE, TWO), (TWO,)) == (change.before, change.after)
    for expected in (
        "www.example.org. had 192.0.2.1, 192.0.2.2 in DNS, and has 192.0.2.2",
        "192.0.2.1 is not published: it is down",
        "down on 2 of 3 nodes, no result from 1; the rule is that a majority must say down",
        "▼ n1  HTTP 503",
        "▼ n3  HTTP 503",
    ):
        assert expected in text_of(details), text_of(details)
    assert "192.0.2.2 is" not in text_of(details)
    assert (("www.example.org. 5 A 192.0.2.1",), ()) == (records.removed, records.added)
    assert 1 == records.serial_to - records.serial_from
    assert ("alice", "work", 1_700_000_000_000) == (details.actor, details.reason, details.at_ms)


def test_details_of_operator_changes() -> None:
    cluster = TwoEndpoints()
    assert "the service is new" in text_of(entry_details(cluster.state, cluster.state.index))
    details = cluster.do_and_explain(SetOverrides((EndpointKey(WWW, ONE),), "drain"))
    assert "drained since 2023-11-14 22:13:20 UTC by alice: work, until an operator ends it" in text_of(details)
    details = cluster.do_and_explain(PutEndpoint(WWW, Endpoint("192.0.2.9")))
    assert "its definition changed: 192.0.2.9 added" in text_of(details)
    assert "192.0.2.9 is published: it is undecided" in text_of(details)
    assert "192.0.2.2 is published" not in text_of(details)
    details = cluster.do_and_explain(DeleteService(WWW))
    assert ((TWO, "192.0.2.9"), ()) == (details.services[0].before, details.services[0].after)
    assert "the service is gone" in text_of(details)


def test_details_without_service() -> None:
    """The number of records is limited."""
    cluster = TwoEndpoints()
    cluster.vote("n1", ONE, up=True)
    details = cluster.do_and_explain(ClearVotes("n1"))
    assert (["node.votes_cleared"], ()) == ([each.kind for each in details.events], details.services)
    changes = tuple(PutRRset(rrset(f"a{number}", "A", ONE)) for number in range(RECORDS_SHOWN_MAX + 7))
    (records,) = cluster.do_and_explain(ChangeZone(ZONE, changes)).records
    assert (RECORDS_SHOWN_MAX, 7) == (len(records.added), records.more)


def test_entry_without_events() -> None:
    cluster = TwoEndpoints()
    with pytest.raises(HistoryUnavailable, match="index 3 has no events; the nearest events are at 2"):
        cluster.do_and_explain(ApplySchedule(5))
    with pytest.raises(HistoryUnavailable, match="index 99 does not exist"):
        entry_details(cluster.state, 99)


def test_details_of_oldest_entry(monkeypatch: pytest.MonkeyPatch) -> None:
    """The state before it is unknown."""
    monkeypatch.setattr("node.state.draft.EVENTS_MAX", 4)
    cluster = TwoEndpoints()
    for number in range(6):
        cluster.vote("n1", ONE, up=number % 2 == 0)
    oldest = cluster.state.events[min(cluster.state.events)].index
    details = entry_details(cluster.state, oldest)
    assert (f"the state before index {oldest} is unknown",) == details.notes
    assert details.services[0].before is None
    assert "www.example.org. has 192.0.2.1, 192.0.2.2 in DNS" in text_of(details)
