"""A zone that cannot be written fails alone, and visibly."""

from collections.abc import Iterator
from typing import Any

import pytest
import structlog.testing

from node.dns.table import dependencies, layout, writer
from node.dns.table.render import Renderer
from node.state.state import Changed
from node.util.faults import Fault, faults
from node.zone.name import from_text
from node.zone.rrset import AAAA, NSEC3PARAM, TXT, A, RRset, make_rrset
from node.zone.zone import Replacement, Zone, with_changes
from tests.support.dns.answer_table import AnswerTable
from tests.support.dns.table import is_answered
from tests.support.dns.zones import zones

pytestmark = pytest.mark.usefixtures("reader")

BAD = from_text("bad.good.")
TEXTS = {"bad.good.": "www A 192.0.2.1\n", "good.": "www A 192.0.2.2\nalias CNAME www.bad\n"}


@pytest.fixture(autouse=True)
def _own_faults(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(faults, "_faults", {})
    with structlog.testing.capture_logs():
        yield


def failed_zones() -> list[str]:
    return [
        fault.subject
        for fault in faults.present()
        if fault.code == "answers_slow" and fault.text.startswith("the zone")
    ]


def put(table: AnswerTable, *rrsets: RRset) -> None:
    """Change the bad zone as ``UdpWorkers`` does."""
    changes = [Replacement(rrset.name, rrset.type, rrset) for rrset in rrsets]
    after = table.zones | {BAD: with_changes(table.zones[BAD], changes, 2)}
    changed = Changed(names=((BAD, BAD), *((BAD, rrset.name) for rrset in rrsets)), zones=(BAD,))
    table.writer.is_small(after, changed, 32)
    table.change(after, changed)


def address(last: int) -> RRset:
    return make_rrset(from_text("www", BAD), A, 60, [bytes((192, 0, 2, last))])


def assert_fails_alone(table: AnswerTable) -> None:
    """Check that the table answers for the good zone, and only the bad zone has failed.

    ``is_answered`` also compares the responses: the alias has the bad zone's address, or its serial.
    """
    assert failed_zones() == ["bad.good"]
    assert not is_answered(table, "www.bad.good.", A)
    assert not is_answered(table, "missing.bad.good.", A)
    assert is_answered(table, "www.good.", A)
    assert is_answered(table, "alias.good.", A)
    assert is_answered(table, "alias.good.", AAAA)


def break_for_bad_zone(patches: pytest.MonkeyPatch, owner: object, name: str) -> None:
    real = getattr(owner, name)

    def broken(*arguments: Any) -> Any:
        if any(isinstance(argument, Zone) and argument.name == BAD for argument in arguments):
            raise IndexError("a bug")
        return real(*arguments)

    patches.setattr(owner, name, broken)


@pytest.mark.parametrize(
    "functions",
    [
        [(dependencies, "soa_signatures")],
        [(dependencies, "has_same_traits"), (writer, "has_chain")],
        [(dependencies, "changed_nodes"), (Renderer, "zone")],
        [(Renderer, "node"), (Renderer, "unprepared_node")],
    ],
    ids=["serial", "chain", "row", "name"],
)
@pytest.mark.parametrize("is_new", [False, True])
def test_internal_error(functions: list[tuple[object, str]], is_new: bool) -> None:
    table = AnswerTable(zones(TEXTS))
    names = table.writer.nodes
    with pytest.MonkeyPatch.context() as patches:
        for owner, name in functions:
            break_for_bad_zone(patches, owner, name)
        if is_new:
            table = AnswerTable(table.zones)
            assert_fails_alone(table)
        for last in (7, 8):
            put(table, address(last))
            assert_fails_alone(table)
        assert names - len(table.zones[BAD].nodes) == table.writer.nodes
    put(table, address(9))
    assert failed_zones() == []
    assert table.writer.nodes == names
    assert is_answered(table, "www.bad.good.", A)


@pytest.mark.parametrize("rdata", [b"", b"\1", b"\1\0\0\0", b"\1\0\0\0\7"])
def test_short_nsec3param_is_ignored(rdata: bytes) -> None:
    table = AnswerTable(zones(TEXTS))
    put(table, RRset(BAD, NSEC3PARAM, 0, (rdata,)))
    for written in (table, AnswerTable(table.zones)):
        assert all(is_answered(written, name, A) for name in ("www.good.", "www.bad.good.", "no.bad.good."))


def long_texts(count: int) -> Iterator[RRset]:
    return (make_rrset(from_text(f"t{number}", BAD), TXT, 60, [b"\xff" * 1024]) for number in range(count))


@pytest.mark.parametrize("changed", [None, Changed(zones=(BAD,))])
def test_zone_that_does_not_fit(monkeypatch: pytest.MonkeyPatch, changed: Changed | None) -> None:
    large = AnswerTable(zones(TEXTS))
    put(large, *long_texts(1_000))
    monkeypatch.setattr(layout, "MAPPED_BYTES", 2**20)
    table = AnswerTable(large.zones)
    assert_fails_alone(table)
    assert "does not fit" in faults.present()[0].text
    faults.end_all("answers_slow")
    other_cause = Fault("answers_slow", "warning", "the TCP worker has failed")
    faults.begin(other_cause, "TCP worker")
    table.writer.report_failed_zones()
    assert other_cause in faults.present()
    faults.end("answers_slow", "TCP worker")
    assert failed_zones() == ["bad.good"]
    del large.zones[BAD]
    table.change(large.zones, changed)
    assert failed_zones() == []
    assert is_answered(table, "www.bad.good.", A)
