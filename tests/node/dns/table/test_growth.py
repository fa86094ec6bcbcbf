"""Work and memory of the answer table do not grow faster than the zones."""

import pytest

from node.dns.table import heap, layout
from node.state.state import Changed
from node.zone.name import from_text
from node.zone.rrset import A
from tests.node.dns.tables import AnswerTable, packet
from tests.node.dns.zones import zones


@pytest.mark.usefixtures("reader")
def test_zones_that_come_and_go_one_by_one_need_little_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(heap, "_GRACE_S", -1.0)
    wanted = zones({f"z{number}.": "www A 192.0.2.1" for number in range(200)})
    names, table = list(wanted), AnswerTable({})
    for count in (*range(1, 201), *range(199, 100, -1)):
        (apex,) = set(names[:count]) ^ table.zones.keys()
        known = table.cache.reader.zones.get(names[0])
        table.change({name: wanted[name] for name in names[:count]}, Changed(zones=(apex,)))
        assert known in (None, table.cache.reader.zones[names[0]])  # other zones are not read again
        for asked in (packet(from_text(label, apex), A) for label in ("www", "no")):
            assert table.is_expected(asked, table.answer(asked) or b"")
    at_once = AnswerTable(wanted).writer.heap.end - layout.HEAP_OFFSET
    assert table.writer.heap.end - layout.HEAP_OFFSET < 10 * at_once
