"""Hashed names of NSEC3 records (RFC 5155 section 5)."""

from hashlib import sha1

_LETTERS = b"0123456789abcdefghijklmnopqrstuv".ljust(256, b"\0")
_SPLITS = tuple(
    (sum((1 << half) - 1 << place + half for place in range(0, 256, half * 16 // 5)), (1 << half * 3 // 5) - 1)
    for half in (80, 40, 20, 10, 5)
)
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
    for upper_halves, distance in _SPLITS:
        bits += (bits & upper_halves) * distance
    return bits.to_bytes(32, "big").translate(_LETTERS)
