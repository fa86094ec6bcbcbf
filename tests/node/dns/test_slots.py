"""The slots that choose an endpoint by weight."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.dns.slots import SLOTS, Weights, count_slots, fill_slots, slot_of_client, slot_of_turn


def named(*weights: int) -> Weights:
    return tuple((f"192.0.2.{number}", weight) for number, weight in enumerate(weights))


def owners(answered: Weights, configured: Weights) -> list[str]:
    return [answered[position][0] for position in fill_slots(answered, configured)]


@given(st.lists(st.integers(0, 2**20 - 1) | st.integers(0, 3), min_size=1, max_size=256), st.integers(0, 255))
def test_each_endpoint_gets_its_number_of_slots(weights: list[int], missing: int) -> None:
    configured = named(*weights)
    answered = configured[missing % len(configured) :]
    counts = Counter(owners(answered, configured))
    assert count_slots(answered) == counts
    assert counts.total() == SLOTS
    positive = {endpoint for endpoint, weight in answered if weight}
    assert (positive or dict(answered).keys()) == counts.keys()


@given(st.lists(st.integers(1, 30), min_size=1, max_size=30))
def test_slots_follow_the_weights(weights: list[int]) -> None:
    quotas = count_slots(named(*weights))
    for endpoint, weight in named(*weights):
        assert abs(quotas[endpoint] - SLOTS * weight / sum(weights)) < 1


def test_extreme_weights() -> None:
    assert [count_slots(named(1_000_000, 1))[f"192.0.2.{number}"] for number in (0, 1)] == [1023, 1]
    assert list(count_slots(named(0, 0)).values()) == [512, 512]


@pytest.mark.parametrize("weights", [(1, 1, 1), (5, 3, 1, 1), (1,) * 20, (1,) * 256])
def test_failure_moves_only_the_clients_of_that_endpoint(weights: tuple[int, ...]) -> None:
    configured = named(*weights)
    before = owners(configured, configured)

    def moved(after: list[str]) -> int:
        return sum(old not in (new, configured[0][0]) for old, new in zip(before, after, strict=True))

    assert moved(owners(configured[1:], configured)) == 0
    assert moved(owners(configured[1:], configured[1:])) < 0.05 * SLOTS  # the endpoint is deleted


@pytest.mark.parametrize("sharing", [1, 2, 3, 4, 64, 1024])
def test_names_that_share_a_counter_keep_their_shares(sharing: int) -> None:
    slots = fill_slots(named(1, 1), named(1, 1))
    second = sum(slots[slot_of_turn(turn * sharing)] for turn in range(100_000))
    assert abs(second - 50_000) < 500


def test_network_decides_the_slot() -> None:
    assert slot_of_client(bytes((192, 0, 2, 1))) == slot_of_client(bytes((192, 0, 2, 200)))
    assert slot_of_client(b"\x20" * 7 + bytes(9)) == slot_of_client(b"\x20" * 16)
    neighbours = {slot_of_client(bytes((192, 0, number, 1))) for number in range(256)}
    assert len(neighbours) == 256
