"""The answer table gives the same bytes as ``respond``, for any zones and changes."""

import re
import struct
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.dns.table import layout
from node.dns.table.render import RenderedNode, Renderer, Zones
from node.dns.table.writer import TableWriter
from node.state.state import Changed
from node.zone.name import Name, from_text
from node.zone.rrset import RRset, make_rrset, type_from_text
from node.zone.zone import Replacement, Zone, with_changes
from tests.support.dns.answer_table import AnswerTable, packet, refusal
from tests.support.dns.table import (
    AAAA,
    DNAME,
    MX,
    NS,
    PLAIN,
    PLAIN_QUESTIONS,
    RRSIG,
    SOA,
    TXT,
    A,
    apply_changes,
    compare,
    is_answered,
    random_changes,
    random_zones,
)
from tests.support.dns.zones import zones

pytestmark = pytest.mark.usefixtures("reader")


@given(random_zones(), st.integers(0, 10**6))
def test_table_agrees_with_respond(zone_map: dict[Name, Zone], seed: int) -> None:
    table = AnswerTable(zone_map)
    compare(table, seed)


@given(random_changes(), st.integers(0, 10**6))
def test_table_agrees_with_respond_after_changes(
    history: tuple[dict[Name, Zone], list[list[tuple[str, RRset, int]]]], seed: int
) -> None:
    zone_map, steps = history
    table = AnswerTable(zone_map)
    compare(table, seed, 40)
    for number, changes in enumerate(steps):
        zone_map, changed = apply_changes(zone_map, changes, number + 2)
        table.change(zone_map, changed if number % 3 else None if number else changed)
        compare(table, seed, 40)
        compare(table, seed + number + 1, 20)


@pytest.mark.parametrize("whole", [False, True])
@pytest.mark.parametrize(
    "parent",
    [
        "sub NS ns.sub\nsub NS ns.other.\nns.sub A 192.0.2.9\n",
        "sub CNAME www\na.sub A 192.0.2.7\n*.w.sub CNAME www\n",
    ],
)
def test_parent_zone_after_deletion_of_child_zone(parent: str, whole: bool) -> None:
    zone_map = zones(
        {"example.": f"{parent}www A 192.0.2.5\n", "sub.example.": "ns A 192.0.2.9\nwww A 192.0.2.1\n"}
    )
    above = from_text("example.")
    below = from_text("sub.example.")
    table = AnswerTable({above: zone_map[above]})
    table.change(zone_map, Changed(zones=(below,)))
    table.change({above: zone_map[above]}, None if whole else Changed(zones=(below,)))
    for question in ("sub", "www.sub", "a.sub", "q.w.sub", "nope.sub"):
        for type_ in (A, AAAA, NS, SOA):
            request = packet(from_text(f"{question}.example."), type_)
            assert table.answer(request) in (None, *table.expected(request))


def test_cname_into_changed_dname() -> None:
    """The DNAME is at the apex of another zone."""
    zone_map = zones(
        {
            "new.": "www A 192.0.2.1\n",
            "newer.": "www A 192.0.2.2\n",
            "old.": "@ DNAME new.\n",
            "other.": "c CNAME www.old.\n",
        }
    )
    table = AnswerTable(zone_map)
    apex = from_text("old.")
    request = packet(from_text("c.other."), A)
    assert table.answer(request) in table.expected(request)
    renaming = Replacement(apex, DNAME, make_rrset(apex, DNAME, 300, [from_text("newer.")]))
    zone_map[apex] = with_changes(zone_map[apex], [renaming], 2)
    table.change(zone_map, Changed(names=((apex, apex),), zones=(apex,)))
    assert table.answer(request) in table.expected(request)


def test_cname_target_from_new_wildcard() -> None:
    table = AnswerTable(zones({"example.": "a.a.* CNAME b.b\n"}))
    query = packet(from_text("a.a.*.example."), A)
    apex = from_text("example.")
    wildcard = from_text("*.example.")
    assert table.expected(query, 1) == [table.answer(query)]
    after = with_changes(
        table.zones[apex], [Replacement(wildcard, A, make_rrset(wildcard, A, 60, [b"1234"]))], 2
    )
    table.change({apex: after}, Changed(names=((apex, wildcard), (apex, apex)), zones=(apex,)))
    assert table.expected(query, 1) == [table.answer(query)]


@pytest.mark.parametrize("edns", [None, 512, 1232, 4096])
def test_common_queries_are_answered_from_table(edns: int | None) -> None:
    table = AnswerTable(zones(PLAIN))
    for question in PLAIN_QUESTIONS:
        name, type_ = question.split()
        query = packet(from_text(name), type_from_text(type_), edns=edns, dnssec=edns == 4096)
        assert table.answer(query) in table.expected(query), question


def test_query_during_rebuild_of_zone() -> None:
    """The reader still has the zone's old number: it must not answer NXDOMAIN."""
    table = AnswerTable(zones({"example.": "www A 192.0.2.1\nother A 192.0.2.2\n"}))
    query = packet(from_text("other.example."), A)
    apex = from_text("example.")
    assert table.answer(query) in table.expected(query)
    heap = table.writer.heap
    heap.epochs[0] = heap.words[layout.WORD_EPOCH]
    signature = b"\0\1\x0d\2\0\0\0\x3c\x7f\xff\xff\xff\0\0\0\0\0\1" + apex + b"signature"
    signed = Replacement(apex, RRSIG, make_rrset(apex, RRSIG, 60, [signature]))
    table.change({apex: with_changes(table.zones[apex], [signed], 2)}, None)
    with patch.object(table.native, "refresh"):
        assert table.answer(query) is None
    assert table.answer(query) in (None, *table.expected(query))


def test_example_of_the_layout_is_a_real_block() -> None:
    rows = re.findall(r"^    ((?:[0-9a-f]{2,} )+)", layout.__doc__ or "", re.MULTILINE)
    table = AnswerTable(zones({"example.": "www A 192.0.2.1\n"}))
    block = bytes.fromhex("".join(rows))
    assert len(block) == 73
    assert block in table.writer.heap.buffer[: table.writer.heap.end]


@pytest.mark.parametrize("broken", ["www", "sub", "*.wild", "b", ""])
def test_render_error_affects_one_name(broken: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The main process answers for that name."""
    apex = from_text("example.")
    name = from_text(f"{broken}.example.") if broken else apex
    real = Renderer.node
    real_row = Renderer.zone

    def node(self: Renderer, zones_: Zones, number: int, zone: Zone, each: Name) -> RenderedNode | None:
        if each == name:
            raise struct.error("a field is too small")
        return real(self, zones_, number, zone, each)

    def row(self: Renderer, number: int, zone: Zone) -> bytes:
        if zone.name == name:
            raise ValueError("no denial")
        return real_row(self, number, zone)

    monkeypatch.setattr(Renderer, "node", node)
    monkeypatch.setattr(Renderer, "zone", row)
    table = AnswerTable(zones(PLAIN))
    for number in range(2):
        texts = ("mx", "al", "www", "sub", "x.sub", "x.wild", "a.b", "b", "no", "x.alias")
        answered = {
            text for text in texts for type_ in (A, MX) if is_answered(table, f"{text}.example.", type_)
        }
        expected = {"": set(), "sub": {"sub", "x.sub"}, "*.wild": {"x.wild"}, "www": {"www"}, "b": {"b"}}[
            broken
        ]
        assert answered == (set(texts) - expected if broken else set())
        changed = [Replacement(name, TXT, make_rrset(name, TXT, 60, [b"\x01x"]))]
        table.change(
            {**table.zones, apex: with_changes(table.zones[apex], changed, number + 2)},
            Changed(names=((apex, name), (apex, apex)), zones=(apex,)),
        )


def test_render_error_after_change_removes_answer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Its dependencies are unknown then, so it must not stay in the table."""
    apex, alias, www = (from_text(each) for each in ("example.", "al.example.", "www.example."))
    table = AnswerTable(zones({"example.": "www A 192.0.2.1\nal CNAME www\n"}))
    real = Renderer.node

    def node(self: Renderer, zones_: Zones, number: int, zone: Zone, each: Name) -> RenderedNode | None:
        if each == alias:
            raise struct.error("a field is too small")
        return real(self, zones_, number, zone, each)

    def move(last: int) -> None:
        fresh = Replacement(www, A, make_rrset(www, A, 60, [bytes((192, 0, 2, last))]))
        table.change(
            {apex: with_changes(table.zones[apex], [fresh], last)},
            Changed(names=((apex, www), (apex, apex)), zones=(apex,)),
        )

    assert [is_answered(table, "al.example.", A) for _ in range(3)] == [True] * 3
    monkeypatch.setattr(Renderer, "node", node)
    for last in (2, 3):
        move(last)
        assert [is_answered(table, "al.example.", A) for _ in range(3)] == [False] * 3
    monkeypatch.setattr(Renderer, "node", real)
    move(4)
    assert not is_answered(table, "al.example.", A)
    assert is_answered(table, "www.example.", A)
    fresh = Replacement(alias, TXT, make_rrset(alias, TXT, 60, [b"\x01x"]))
    changed = Changed(names=((apex, alias), (apex, apex)), zones=(apex,))
    table.change({apex: with_changes(table.zones[apex], [fresh], 5)}, changed)
    assert is_answered(table, "al.example.", A)
    move(6)
    assert is_answered(table, "al.example.", A)


@pytest.mark.parametrize("count", [255, 256, 257])
def test_rrset_of_256_addresses(count: int) -> None:
    lines = "".join(f"www A 10.0.{number >> 8}.{number & 255}\n" for number in range(count))
    writer = TableWriter(4096, refusal)
    writer.publish(zones({"example.": lines}), None)
    assert writer.nodes > 1


def test_table_rotates_addresses() -> None:
    table = AnswerTable(zones(PLAIN))
    query = packet(from_text("www.example."), A)
    expected = table.expected(query, 6)
    response = [table.answer(query) for _ in range(7)]
    first = expected.index(response[1] or b"")
    assert [expected[(first + number) % 3] for number in range(6)] == response[1:]
    assert len(set(response[1:])) == 3
