"""What is leased is answered from the table only while somebody looks after the leases."""

import time

import pytest

from node.dns.table import layout
from node.dns.table.writer import TableWriter
from node.state.state import Changed
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from node.zone.rrset import make_rrset
from node.zone.zone import Replacement, with_changes
from tests.support.dns.answer_table import AnswerTable, packet, refusal
from tests.support.dns.zones import zones

APEX, WWW, ALIAS, OTHER = (
    from_text(text) for text in ("example.", "www.example.", "al.example.", "other.example.")
)
KEY = LeaseKey(APEX, WWW, 1)
pytestmark = pytest.mark.usefixtures("reader")


class Leases:
    """Leased names."""

    def __init__(self) -> None:
        self.names: set[Name] = set()

    def is_leased(self, name: Name) -> bool:
        return name in self.names

    def names_of(self, key: LeaseKey) -> tuple[Name, ...]:
        return (key.name,) if key.name in self.names else ()

    def keys(self) -> tuple[LeaseKey, ...]:
        return tuple(LeaseKey(APEX, name, 1) for name in self.names)


class LeasedTable(AnswerTable):
    """A table that knows of leases."""

    def __init__(self) -> None:
        super().__init__(zones({"example.": "www A 192.0.2.1\nal CNAME www\nother A 192.0.2.3\n"}))
        self.leases = Leases()
        self.use_writer(TableWriter(1232, refusal, self.leases))
        self.writer.publish(self.zones, None)

    def hold(self, seconds: float) -> None:
        """Set for how long responses with leased records stay valid."""
        until = int((time.monotonic() + seconds) * 1000)
        self.writer.heap.publish(layout.WORD_LEASES, max(0, until))

    def is_answered(self, name: Name) -> bool:
        """Return whether the table answers for a name, on repeated queries too."""
        results = {self.answer(packet(name, 1)) is not None for _ in range(4)}
        assert len(results) == 1
        return results.pop()


@pytest.fixture
def table() -> LeasedTable:
    return LeasedTable()


@pytest.mark.parametrize("changed", [Changed(leases=(KEY,)), None], ids=["named", "anything"])
def test_leased_names_need_current_expiry_check(table: LeasedTable, changed: Changed | None) -> None:
    """Names with leases are forwarded to the main process if nobody checks the leases' expiry."""
    assert table.is_answered(WWW)
    assert table.is_answered(ALIAS)
    table.leases.names.add(WWW)
    table.change(table.zones, changed)
    assert [table.is_answered(name) for name in (WWW, ALIAS, OTHER)] == [False, False, True]
    table.hold(60)
    assert [table.is_answered(name) for name in (WWW, ALIAS, OTHER)] == [True, True, True]
    table.hold(-1)
    assert [table.is_answered(name) for name in (WWW, ALIAS, OTHER)] == [False, False, True]


def test_new_table_has_existing_leases(table: LeasedTable) -> None:
    table.leases.names.add(WWW)
    table.use_writer(TableWriter(1232, refusal, table.leases))
    table.writer.publish(table.zones, None)
    assert [table.is_answered(name) for name in (WWW, ALIAS, OTHER)] == [False, False, True]
    table.hold(60)
    assert table.is_answered(WWW)
    assert table.is_expected(packet(WWW, 1), table.answer(packet(WWW, 1)) or b"")


def test_lease_renewal_changes_no_answer(table: LeasedTable) -> None:
    table.leases.names.add(WWW)
    table.change(table.zones, Changed(leases=(KEY,)))
    before = table.writer.heap.end
    for _ in range(10):
        table.change(table.zones, Changed(leases=(KEY,)))
    assert table.writer.heap.end == before


def test_name_is_normal_after_lease_ended(table: LeasedTable) -> None:
    table.leases.names.add(WWW)
    table.change(table.zones, Changed(leases=(KEY,)))
    table.leases.names.clear()
    rrset = make_rrset(WWW, 1, 60, [b"\x0a\x00\x00\x01"])
    after = with_changes(table.zones[APEX], [Replacement(WWW, 1, rrset)], 2)
    table.change({APEX: after}, Changed(names=((APEX, WWW), (APEX, APEX)), zones=(APEX,), leases=(KEY,)))
    assert [table.is_answered(name) for name in (WWW, ALIAS, OTHER)] == [True, True, True]
    assert table.is_expected(packet(ALIAS, 1), table.answer(packet(ALIAS, 1)) or b"")
