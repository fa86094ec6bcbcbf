"""The TTL of a foreign name, from resolvers that count it down."""

import random
from collections.abc import Callable
from itertools import groupby

import pytest

from node.probe.hosts.host_lookups import INTERVAL_S_MAX, INTERVAL_S_MIN
from node.probe.hosts.ttl_estimate import TtlEstimate

Resolver = Callable[[float], int]
"""Returns the TTL that it answers at a time."""


def reported(resolver: Resolver, lookups: int, former: int | None = None) -> list[int]:
    """Return the TTLs that a node reports one after the other; it looks the name up as ``HostLookups`` does."""
    estimate = TtlEstimate()
    now_s = 0.0
    ttls = []
    for _ in range(lookups):
        ttl_s = resolver(now_s)
        estimate.update(ttl_s, now_s)
        former = estimate.ttl(former)
        ttls.append(former)
        now_s += min(max(ttl_s + 1, INTERVAL_S_MIN), INTERVAL_S_MAX)
    return [ttl for ttl, _ in groupby(ttls)]


def busy_cache(ttl_s: int, age_s: float = 0, period_s: int | None = None) -> Resolver:
    """Return a resolver whose cached TTL counts down in whole seconds, and then starts over.

    This models a cache whose other clients make it fetch the record again as soon as it has expired.
    """
    return lambda now_s: ttl_s - int(now_s + age_s) % (period_s or ttl_s)


@pytest.mark.parametrize(
    ("ttl_s", "expected"), [(0, 5), (8, 5), (10, 10), (50, 45), (59, 45), (60, 60), (500, 300), (86_400, 3600)]
)
def test_rounding_and_limits(ttl_s: int, expected: int) -> None:
    assert reported(lambda _: ttl_s, 100) == [expected]


@pytest.mark.parametrize("ttl_s", [15, 30, 60, 300, 3600, 86_400])
def test_countdown_changes_nothing_also_after_a_restart(ttl_s: int) -> None:
    known = min(ttl_s, 3600)
    for share in (0, 0.2, 0.5):
        assert reported(busy_cache(ttl_s, share * ttl_s, ttl_s + 1), 1_000, known) == [known]


@pytest.mark.parametrize(("ttl_s", "expected"), [(15, 10), (30, 20), (60, 45), (120, 90)])
def test_resolver_that_never_shows_the_whole_ttl(ttl_s: int, expected: int) -> None:
    """That looks like a TTL of a second less."""
    assert reported(busy_cache(ttl_s), 3_000, ttl_s) == [ttl_s, expected]
    assert reported(busy_cache(ttl_s), 3_000, expected) == [expected]


@pytest.mark.parametrize(("ttl_s", "lookups"), [(50, 3), (57, 3), (59, 64)])
def test_small_fall_is_followed(ttl_s: int, lookups: int) -> None:
    assert reported(lambda _: ttl_s, lookups, 60) == [60, 45]


def test_small_rise_needs_equal_answers() -> None:
    assert reported(lambda _: 60, 3, 45) == [45, 60]
    answers = iter(([60] + [59] * 99) * 10)
    assert reported(lambda _: next(answers), 1_000) == [60, 45]


def test_ttl_as_short_as_the_interval() -> None:
    assert reported(busy_cache(10, 5, period_s=11), 1_000, 10) == [10]
    # Each lookup meets the cache at the same age, which looks like a lower TTL. That is safe, and stable, too.
    assert reported(busy_cache(10, 5), 1_000, 10) == [10, 5]


def test_first_answer_is_counted_down() -> None:
    assert reported(busy_cache(60, 43, period_s=61), 100) == [15, 60]


@pytest.mark.parametrize("ttl_s", [20, 60, 300])
def test_resolver_with_many_caches(ttl_s: int) -> None:
    chance = random.Random(1)
    ttls = reported(lambda _: chance.randint(0, ttl_s), 5_000)
    assert len(ttls) <= 5
    assert ttl_s * 3 // 4 <= ttls[-1] <= max(ttls) <= ttl_s


def test_changes_of_the_ttl() -> None:
    assert reported(lambda now_s: 300 if now_s < 500 else 30, 5) == [300, 30]
    assert reported(lambda now_s: 300 if now_s < 500 else 30, 4) == [300]
    assert reported(lambda now_s: 30 if now_s < 10 else 300, 2) == [30, 300]
    chance = random.Random(1)
    assert 20 <= reported(lambda now_s: chance.randint(0, 300 if now_s < 5_000 else 30), 200, 300)[-1] <= 30


def test_node_that_always_asks_a_little_late() -> None:
    assert reported(lambda _: 16, 100, 20) == [20, 15]


def test_resolver_that_alternates() -> None:
    answers = iter([300, 5] * 100)
    assert reported(lambda _: next(answers), 200) == [300]


def test_odd_answer_after_a_fall_does_not_bring_back_the_old_ttl() -> None:
    answers = iter([300, 30, 30, 30, 12, 30, 30])
    assert reported(lambda _: next(answers), 7) == [300, 30]
