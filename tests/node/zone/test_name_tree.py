"""Owners of NSEC3 records are in a second tree, and no reader of a zone can tell."""

import tracemalloc
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.zone.name import Name, from_text, sort_key
from node.zone.name_tree import Nsec3Tree, _decode_block, _unpack, differing_names
from node.zone.rrset import NSEC, NSEC3, RRSIG, SOA, A, RRset
from node.zone.zone import Replacement, Zone, with_changes, with_new_rrsets
from tests.support.zone.builder import from_parts
from tests.support.zone.changes import APEX, NAMES, SOA_RRSET, empty, existing_names, rrset_for
from tests.support.zone.signer import zone_and_signer

ACTIONS = st.sampled_from(["put", "other", "hide", "delete"])
CHANGES = st.dictionaries(st.tuples(st.sampled_from(NAMES), st.sampled_from([A, RRSIG, NSEC, NSEC3])), ACTIONS)


@pytest.fixture(scope="class")
def _small_blocks() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Nsec3Tree, "BLOCK_NAMES", 2)
        yield


@pytest.mark.usefixtures("_small_blocks")
class TestBothTrees:
    @given(st.lists(CHANGES, max_size=5))
    def test_names_move_between_them(self, steps: list[dict[tuple[Name, int], str]]) -> None:
        """An imported zone may have NSEC3 records anywhere: at the apex, beside other records, above other names."""
        zone = empty()
        expected = {(APEX, SOA): SOA_RRSET}
        for step in steps:
            former = zone
            changes = {key: rrset_for(*key, action) for key, action in step.items()}
            zone = with_changes(zone, [Replacement(*key, rrset) for key, rrset in changes.items()], 2)
            expected = {key: rrset for key, rrset in (expected | changes).items() if rrset is not None}
            assert {rrset for rrset in zone.iter_rrsets() if rrset.type != SOA} == set(expected.values()) - {
                SOA_RRSET
            }
            existing = existing_names(expected, visible=False)
            assert sorted(existing) == sorted(zone.nodes)
            assert len(existing) == len(zone.nodes)
            assert [name in existing for name in NAMES] == [name in zone.nodes for name in NAMES]
            visible = {name for name, node in zone.nodes.items() if node.is_visible}
            assert existing_names(expected, visible=True) == visible
            owners = [
                name for (name, type_), rrset in expected.items() if type_ == NSEC3 and not rrset.disabled
            ]
            assert sorted(owners, key=sort_key) == list(zone.nsec3_owners)
            assert from_parts(zone, former, 3) == zone
            differing = {name for name in (*former.nodes, *zone.nodes) if former.node(name) != zone.node(name)}
            assert differing <= set(differing_names(former.nodes, zone.nodes))


def test_results_do_not_depend_on_the_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nodes would differ. Without the cache, each search in the second tree returns new objects."""

    def change() -> tuple[Zone, list[RRset]]:
        zone = with_new_rrsets(empty(), [RRset(APEX, NSEC3, 5, (b"x",))], 1)
        zone = with_changes(zone, [Replacement(APEX, A, rrset_for(APEX, A, "put"))], 2)
        return zone, list(zone.iter_rrsets())

    cached = change()
    monkeypatch.setattr("node.zone.name_tree._decode_block", _decode_block.__wrapped__)
    assert change() == cached


def test_an_imported_owner_keeps_its_log_index() -> None:
    name = from_text("a", APEX)
    assert with_new_rrsets(empty(), [RRset(name, NSEC3, 5, (b"x",))], 7).nodes[name].index == 7


def zone_bytes(*, is_signed: bool, is_hashed: bool) -> int:
    """Return what a zone with 1,000 names frees. Its history and the caches have limits of their own."""
    zone, signer = zone_and_signer(is_hashed=is_hashed)
    rrsets = [RRset(from_text(f"h{number}", zone.name), A, 60, (bytes(4),)) for number in range(1000)]
    tracemalloc.start()
    try:
        zone = with_new_rrsets(zone, rrsets, 2)
        if is_signed:
            zone = signer.with_changes(zone, [], 2, renewed=list(signer.in_order(zone)))
        kept = [zone.nodes, zone.nsec_owners]
        del zone, signer
        _decode_block.cache_clear()
        _unpack.cache_clear()
        before = tracemalloc.get_traced_memory()[0]
        kept.clear()
        return before - tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("is_hashed", [False, True])
def test_signatures_take_at_most_400_bytes_per_name(is_hashed: bool) -> None:
    unsigned, signed = (zone_bytes(is_signed=each, is_hashed=is_hashed) for each in (False, True))
    assert 2 * 64 < (signed - unsigned) / 1000 <= 400
