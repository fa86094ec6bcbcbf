"""Pools that rotate their answers."""

import random
from itertools import pairwise

import pytest

from node.probe.hosts.rotation import HOLD_S, RotationFilter


def follow(answers):
    """Return the addresses after each answer; the answers are ten seconds apart."""
    rotation = RotationFilter()
    results = []
    for number, answer in enumerate(answers):
        rotation.update(tuple(answer), 10.0 * number)
        results.append("".join(rotation.addresses))
    return results


def test_changes_and_rollbacks_are_followed_at_once():
    answers = ["a", "b", "a", "", "a", "c", "c", "d"]
    assert follow(answers) == answers


@pytest.mark.parametrize(
    ("pool", "count"), [("ab", 1), ("abcdefgh", 4), ([chr(256 + n) for n in range(999)], 8)]
)
def test_rotating_pool_changes_about_once_in_the_hold_time(pool, count):
    chance = random.Random(1)
    results = follow(sorted(chance.sample(pool, count)) for _ in range(360))
    assert sum(former != later for former, later in pairwise(results)) <= 4 + 3600 / HOLD_S


def test_rotating_pool_that_moves_is_followed_at_the_second_answer():
    assert follow("ababababcc")[-2:] == ["b", "c"]


def test_target_that_stops_flapping_is_followed_at_the_sixth_answer():
    assert follow("abab" + "a" * 6)[-2:] == ["b", "a"]


def test_address_that_left_a_rotating_pool_is_given_up():
    results = follow("abababab" + "cd" * 20)
    assert results[30] == "b"
    assert results[-1] in ("c", "d")


def test_rotating_pool_that_vanishes_is_followed_at_once():
    assert follow([*"abababab", ""])[-1] == ""
