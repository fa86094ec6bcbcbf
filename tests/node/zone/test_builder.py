"""Building a zone from the rows of a snapshot."""

import random

from hypothesis import given
from hypothesis import strategies as st

from node.zone.builder import Row, ZoneBuilder
from node.zone.name import Name
from node.zone.rrset import A
from node.zone.zone import Replacement, Zone, with_changes
from tests.support.zone.builder import from_parts
from tests.support.zone.changes import APEX, CHANGES, NAMES, empty, rrset_for


def apply_changes(zone: Zone, changes: list[tuple[Name, int, str]], index: int) -> Zone:
    for name, type_, action in changes:
        zone = with_changes(zone, [Replacement(name, type_, rrset_for(name, type_, action))], index)
    return zone


def rows_of(zone: Zone) -> list[Row]:
    return [(zone.nodes[rrset.name].index, rrset) for rrset in zone.iter_rrsets()]


@given(CHANGES, CHANGES, CHANGES, st.randoms(), st.integers(1, 5))
def test_built_zone_equals_original(
    common: list[tuple[Name, int, str]],
    new_changes: list[tuple[Name, int, str]],
    former_changes: list[tuple[Name, int, str]],
    rng: random.Random,
    step: int,
) -> None:
    """In any order and batch size, and starting from any former version."""
    start = apply_changes(empty(), common, 2)
    zone = apply_changes(start, new_changes, 3)
    former = apply_changes(start, former_changes, 4)
    rows = rows_of(zone)
    rng.shuffle(rows)
    builder = ZoneBuilder(APEX, zone.serial, zone.digest, zone.history, former.nodes)
    for begin in range(0, len(rows), step):
        builder.add_rrsets(rows[begin : begin + step])
    assert builder.finish() == zone
    assert from_parts(zone, former, step) == zone


def test_unchanged_nodes_are_shared() -> None:
    """A snapshot then costs little memory."""
    zone = apply_changes(empty(), [(name, A, "put") for name in NAMES[1:]], 2)
    rebuilt = from_parts(zone, zone, 2)
    assert zone == rebuilt
    assert all(zone.nodes[name] is rebuilt.nodes[name] for name in zone.nodes)
