"""The token bucket."""

from node.util.token_bucket import TokenBucket


def test_debt_is_paid_at_the_rate() -> None:
    bucket = TokenBucket(rate=10, capacity=20)
    assert bucket.is_full(0)
    bucket.spend(25, 100)
    assert bucket.left(100) == (-5)
    assert bucket.wait_s(100) == 0.5
    assert bucket.wait_s(100, tokens=10) == 1.5
    assert bucket.left(101) == 5
    assert bucket.wait_s(101) == 0
    assert bucket.is_full(101) is False
    assert bucket.left(1_000) == 20
    assert bucket.is_full(1_000) is True


def test_limit_of_the_debt() -> None:
    bucket = TokenBucket(rate=10, capacity=20)
    bucket.spend(22, 0)
    bucket.limit_debt(5, 0)
    assert bucket.left(0) == -2
    bucket.spend(1_000, 0)
    bucket.limit_debt(5, 0)
    assert bucket.left(0) == -5
