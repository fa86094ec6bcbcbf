"""Serial number arithmetic (RFC 1982)."""

import pytest

from node.zone import serial as serials


@pytest.fixture(name="two_bits")
def _two_bits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(serials, "MODULUS", 4)
    monkeypatch.setattr(serials, "_HALF", 2)


@pytest.mark.usefixtures("two_bits")
def test_add_with_two_bits() -> None:
    """RFC 1982 section 5.1."""
    assert [serials.add(serial, 1) for serial in range(4)] == [1, 2, 3, 0]
    with pytest.raises(ValueError, match="0 to 1"):
        serials.add(0, 2)


@pytest.mark.usefixtures("two_bits")
def test_is_newer_with_two_bits() -> None:
    """RFC 1982 section 5.1: 0 and 2, and 1 and 3, are not comparable."""
    newer = {(one, other) for one in range(4) for other in range(4) if serials.is_newer(one, other)}
    assert newer == {(1, 0), (2, 1), (3, 2), (0, 3)}


def test_thirty_two_bits() -> None:
    """RFC 1982 section 5.2."""
    assert serials.add(2**32 - 1, 1) == 0
    assert serials.is_newer(0, 2**32 - 1)
    assert serials.is_newer(2**31 - 1, 0)
    assert not serials.is_newer(2**31, 0)
    assert not serials.is_newer(0, 2**31)
    assert not serials.is_newer(7, 7)
    with pytest.raises(ValueError, match="not -1"):
        serials.add(0, -1)


@pytest.mark.parametrize(("given", "expected"), [(20, 20), (10, 11), (-5, 11), (2**32 + 20, 11), (2**70, 11)])
def test_invalid_serial_is_ignored(given: int, expected: int) -> None:
    """More than 32 bits do not fit into an SOA."""
    assert serials.next_serial(10, "keep", 0, given) == expected


@pytest.mark.parametrize("policy", ["unixtime", "date"])
def test_serial_does_not_go_back_with_the_clock(policy: serials.Policy) -> None:
    now_ms = 1_700_000_000_000
    year_ms = 365 * 86_400_000
    ahead = serials.next_serial(1, policy, now_ms + year_ms)
    assert ahead > serials.next_serial(1, policy, now_ms)
    assert serials.next_serial(ahead, policy, now_ms) == ahead + 1
