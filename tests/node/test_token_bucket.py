"""The token bucket."""

from node.util.token_bucket import TokenBucket


def test_debt_is_paid_at_the_rate() -> None:
    bucket = TokenBucket(rate=10, capacity=20)
    assert bucket.is_full(0)
    bucket.spend(25, 100)
    assert (-5, 0.5, 1.5) == (bucket.left(100), bucket.wait_s(100), bucket.wait_s(100, tokens=10))
    assert (5, 0, False) == (bucket.left(101), bucket.wait_s(101), bucket.is_full(101))
    assert (20, True) == (bucket.left(1_000), bucket.is_full(1_000))


def test_limit_of_the_debt() -> None:
    bucket = TokenBucket(rate=10, capacity=20)
    bucket.spend(22, 0)
    bucket.limit_debt(5, 0)
    assert -2 == bucket.left(0)
    bucket.spend(1_000, 0)
    bucket.limit_debt(5, 0)
    assert -5 == bucket.left(0)
