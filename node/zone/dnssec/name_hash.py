"""Hashed names of NSEC3 records (RFC 5155 section 5)."""

from hashlib import sha1

_LETTERS = b"0123456789abcdefghijklmnopqrstuv".ljust(256, b"\0")


def _make_split(half_bits: int) -> tuple[int, int]:
    """Return the mask of the upper halves of all groups of bits, and the factor that moves them to their places."""
    spread_bits = half_bits // 5 * 8  # the width of a half once every 5 bits have a byte of their own
    lower_half = (1 << half_bits) - 1
    upper_half = lower_half << half_bits
    upper_halves = sum(upper_half << group_start for group_start in range(0, 256, 2 * spread_bits))
    distance = spread_bits - half_bits
    return upper_halves, (1 << distance) - 1


_SPLITS = tuple(_make_split(half_bits) for half_bits in (80, 40, 20, 10, 5))
"""The steps that spread the bits of a hash for base 32.

Each step moves the upper halves of all groups of bits, until every byte has 5 bits. The module ``base64`` takes
three times as long.
"""


def _hash(name: bytes, iterations: int, salt: bytes) -> bytes:
    while iterations >= 0:
        name = sha1(name + salt, usedforsecurity=False).digest()
        iterations -= 1
    return name


def hash_label(name: bytes, iterations: int, salt: bytes) -> bytes:
    """Return the first label of the owner of a name's NSEC3 record."""
    bits = int.from_bytes(_hash(name, iterations, salt), "big")
    # Base32 in five steps: 160 bits become 2 groups of 80, then 4 of 40, and at last 32 of 5 bits, one in each byte.
    # Adding x * (2**n - 1) to a number moves its bits x up by n places.
    for upper_halves, factor in _SPLITS:
        bits += (bits & upper_halves) * factor
    return bits.to_bytes(32, "big").translate(_LETTERS)
