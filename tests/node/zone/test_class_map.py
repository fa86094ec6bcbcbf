"""Maps from addresses to classes."""

import ipaddress
import zlib
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.zone.class_map import decompress_layer, find_class, is_sorted, make_layer, make_stack, network_range

PREFIXES = st.dictionaries(st.text("01", max_size=5), st.integers(0, 3), max_size=8)


@given(st.lists(PREFIXES, max_size=3), st.sampled_from((4, 16)))
def test_longest_prefix_of_the_first_layer_wins_in_the_whole_scope(
    layers: list[dict[str, int]], width: int
) -> None:
    def packed(bits: str) -> bytes:
        return int(bits.ljust(8 * width, "0"), 2).to_bytes(width)

    def expected(bits: str) -> int:
        found = (each.get(max(filter(bits.startswith, each), key=len, default="-"), 0) for each in layers)
        return next(filter(None, found), 0)

    made = [
        make_layer(
            network_range(ipaddress.ip_network((packed(bits), len(bits))), number)
            for bits, number in each.items()
        )
        for each in layers
    ]
    assert all(map(is_sorted, made))
    classes = {f"{each:05b}": expected(f"{each:05b}") for each in range(32)}
    for bits in classes:
        number, scope = find_class(make_stack(made), packed(bits))
        assert {classes[each] for each in classes if each.startswith(bits[:scope])} == {number}
        if len(layers) == 1 and scope:  # no shorter scope is true
            assert {classes[each] for each in classes if each.startswith(bits[: scope - 1])} != {number}


@pytest.mark.parametrize("other", [(10, 20), (15, 25)])
def test_overlap_of_two_classes_is_refused(other: tuple[int, int]) -> None:
    with pytest.raises(ValueError, match="in two classes"):
        make_layer([(4, 10, 20, 1), (4, *other, 2)])
    assert make_layer([(4, 10, other[1], 1)]) == make_layer([(4, 10, 20, 1), (4, *other, 1)])


@given(st.integers(0, 40), st.binary(max_size=2), st.sampled_from((bytes(4), b"\xff" * 4, b"\xff" * 16)))
def test_a_damaged_layer_is_refused_or_safe_to_search(place: int, damage: bytes, address: bytes) -> None:
    layer = make_layer([(4, 10, 20, 1)])
    with suppress(ValueError):
        find_class(
            make_stack([decompress_layer(zlib.compress(layer[:place] + damage + layer[place + 1 :]))]), address
        )
