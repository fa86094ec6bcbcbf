"""Versions of a zone: names, serial, digest and history."""

from hypothesis import given

from node.zone import zone as zones
from node.zone.builder import ZoneBuilder
from node.zone.name import Name, from_text
from node.zone.rrset import SOA, TXT, A, RRset, make_rrset
from node.zone.zone import Delta, Replacement, new_zone, with_changes
from tests.support.zone.changes import APEX, CHANGES, NAMES, SOA_RRSET, empty, existing_names, rrset_for


@given(CHANGES)
def test_empty_non_terminals_exist(changes: list[tuple[Name, int, str]]) -> None:
    """RFC 4592 section 2.2.2."""
    zone = empty()
    expected: dict[tuple[Name, int], RRset] = {(APEX, SOA): SOA_RRSET}
    for name, type_, action in changes:
        rrset = rrset_for(name, type_, action)
        zone = with_changes(zone, [Replacement(name, type_, rrset)], 2)
        expected.pop((name, type_), None)
        if rrset is not None:
            expected[name, type_] = rrset
    assert existing_names(expected, visible=False) == set(zone.nodes)
    assert existing_names(expected, visible=True) == {
        name for name, node in zone.nodes.items() if node.is_visible
    }
    assert {rrset for rrset in expected.values() if rrset.type != SOA} == {
        rrset for rrset in zone.iter_rrsets() if rrset.type != SOA
    }
    assert zone.rrset_count == len(expected)


@given(CHANGES)
def test_digest_depends_on_contents_only(changes: list[tuple[Name, int, str]]) -> None:
    zone = empty()
    for name, type_, action in changes:
        zone = with_changes(zone, [Replacement(name, type_, rrset_for(name, type_, action))], 2)
    rrsets = list(zone.iter_rrsets())
    at_once = new_zone(APEX, reversed(rrsets), 3, serial=zone.serial)
    rows = [(zone.nodes[rrset.name].index, rrset) for rrset in rrsets]
    builder = ZoneBuilder(APEX, zone.serial, zone.digest, zone.history)
    builder.add_rrsets(rows)
    restored = builder.finish()
    assert zone == restored
    assert zone.digest == at_once.digest
    assert zone.serial == restored.serial
    assert zone.rrset_count == restored.rrset_count
    assert zone.history_rrsets == restored.history_rrsets
    assert {name: node.is_visible for name, node in zone.nodes.items()} == {
        name: node.is_visible for name, node in restored.nodes.items()
    }


def test_change_without_effect_returns_same_zone() -> None:
    zone = with_changes(empty(), [Replacement(NAMES[1], A, rrset_for(NAMES[1], A, "put"))], 2)
    assert zone is with_changes(zone, [Replacement(NAMES[1], A, rrset_for(NAMES[1], A, "put"))], 3)
    assert zone is with_changes(zone, [Replacement(NAMES[2], A, None)], 3)


def test_change_increments_serial_in_soa() -> None:
    """It wraps after 32 bits (RFC 1982)."""
    zone = new_zone(APEX, [SOA_RRSET], 1, serial=2**32 - 1)
    zone = with_changes(zone, [Replacement(NAMES[1], A, rrset_for(NAMES[1], A, "put"))], 2)
    soa = zone.get(APEX, SOA)
    assert soa is not None
    assert zone.serial == 0
    assert soa.rdatas[0][2:6] == bytes(4)


@given(CHANGES)
def test_history_has_all_differences(changes: list[tuple[Name, int, str]]) -> None:
    """RFC 1995 section 4."""
    zone = empty()
    versions = {zone.serial: set(zone.iter_rrsets())}
    for name, type_, action in changes:
        zone = with_changes(zone, [Replacement(name, type_, rrset_for(name, type_, action))], 2)
        versions[zone.serial] = set(zone.iter_rrsets())
    for delta in zone.history:
        before = versions[delta.serial_from]
        after = versions[delta.serial_to]
        assert set(delta.removed) <= before
        assert after == before - set(delta.removed) | set(delta.added)


def test_history_is_limited() -> None:
    zone = empty()
    for number in range(zones.HISTORY_DELTAS_MAX + 10):
        rrset = make_rrset(NAMES[1], A, 5, [number.to_bytes(4, "big")])
        zone = with_changes(zone, [Replacement(NAMES[1], A, rrset)], number)
    assert len(zone.history) == zones.HISTORY_DELTAS_MAX
    assert zone.serial == zone.history[-1].serial_to
    many = [from_text(f"n{number}.z") for number in range(zones.HISTORY_RRSETS_MAX)]
    zone = with_changes(
        zone, [Replacement(name, A, make_rrset(name, A, 5, [bytes(4)])) for name in many[:-4]], 9
    )
    assert sum(len(delta.removed) + len(delta.added) for delta in zone.history) == zone.history_rrsets
    assert zone.history_rrsets <= zones.HISTORY_RRSETS_MAX
    assert isinstance(zone.history[-1], Delta)
    zone = with_changes(
        zone, [Replacement(name, TXT, make_rrset(name, TXT, 5, [b"\x00"])) for name in many], 10
    )
    assert zone.history == ()
    assert zone.history_rrsets == 0


def test_records_are_in_canonical_order() -> None:
    """RFC 4034 section 6.1, after the SOA."""
    rrsets = [SOA_RRSET, *(make_rrset(name, A, 5, [bytes(4)]) for name in NAMES)]
    names = [rrset.name for rrset in new_zone(APEX, rrsets, 1).iter_rrsets()]
    expected = ["z", "z", "a.z", "*.a.z", "b.z", "a.b.z", "x.a.b.z", "r.s.z", "q.r.s.z"]
    assert [from_text(text) for text in expected] == names
