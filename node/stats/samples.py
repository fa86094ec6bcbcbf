"""What the collector learns about queries: samples, exact counts by zone, and one bit for each queried name.

The collector has only the standard library, so that it starts fast and stays small.
"""

from typing import NamedTuple

RCODES = ("NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED", "YXDOMAIN", "other")
"""The names of response codes by number. The last one stands for all higher numbers."""
PROTOCOLS = ("udp", "tcp", "tls")
NO_ZONE = ""
"""The zone of a name that is in none of ours."""

DAY_S = 86_400
"""Days are numbered from 1970 on, and begin at midnight UTC."""
_NAME_HASH_BITS = 22
NAME_BITS = 1 << _NAME_HASH_BITS
NAME_FIELD_BYTES = NAME_BITS // 8
"""Size of one day's bits of queried names. Bit n is ``field[n // 8] >> n % 8 & 1``."""

_MULTIPLIER = 0x9E37_79B9_7F4A_7C15
_WORD_MASK = 2**64 - 1


class Sample(NamedTuple):
    """One answered query, which stands for ``weight`` queries."""

    time_s: float
    """Seconds since 1970."""
    name: str
    """In lower case and without the last dot, like ``node.zone.name.plain``: only printable ASCII, with escapes."""
    type: int
    rcode: str
    """One of ``RCODES``."""
    zone: str
    """Written like ``name``, or ``NO_ZONE``."""
    client_class: str
    """Empty if the client is in no class."""
    network: str
    """The sender's /24 or /56, such as ``192.0.2.0/24``."""
    protocol: str
    """One of ``PROTOCOLS``."""
    weight: int


Counts = dict[tuple[str, str], int]
"""The exact number of responses since the previous counts, by zone and rcode as in ``Sample``."""


def hash_name(wire: bytes) -> int:
    """Return the 64-bit hash of a name in wire format and lower case. It is the same on all nodes and at all times."""
    state = 0
    for start in range(0, len(wire), 8):
        state = (state ^ int.from_bytes(wire[start : start + 8], "little")) * _MULTIPLIER & _WORD_MASK
        state ^= state >> 32
    return state * _MULTIPLIER & _WORD_MASK


def name_bit(wire: bytes) -> int:
    """Return the number of a name's bit, below ``NAME_BITS``.

    A response sets the bit of the name that has answered: the queried name if it exists (whatever the type), the
    wildcard such as ``*.example.com``, or the delegation. It sets none for the target of a CNAME, or for glue.

    The hash has no key, so a client can find a name in its zone that has the bit of a name in another client's zone.
    """
    return hash_name(wire) >> 64 - _NAME_HASH_BITS


def transfer_mark(zone: bytes) -> bytes:
    """Return the bytes whose ``name_bit`` a transfer of a zone sets. They are not a name: no label is that long."""
    return b"\xff" + zone
