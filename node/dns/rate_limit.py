"""Response rate limiting, shared between processes.

Responses to one network are counted by account: by the name they come from, negative responses by zone, errors
together. Above the rate they are dropped, except every n-th, which is truncated so that a real client retries
over TCP.

Any UDP worker may receive a client's packets, so each adds its own count to those of the others. A keyed hash
selects the slot of an account among ``PLACES``. Two accounts may share a slot; then both are limited together,
and their clients get through over TCP.
"""

import mmap
from enum import Enum
from typing import NamedTuple

from node.util.addresses import Network, prefix_of, read_plain


class LimiterSettings(NamedTuple):
    """Rates over UDP; clients with a valid cookie and on TCP are never limited."""

    responses_per_s: int
    burst_s: int = 1
    """Seconds of responses that may be sent at once."""
    slip: int = 2
    """Every n-th response above the rate is truncated instead of dropped; 0 drops all."""
    ipv4_prefix: int = 24
    ipv6_prefix: int = 56
    exempt: tuple[Network, ...] = ()
    """Networks without a limit."""


class Verdict(Enum):
    """What happens to a response."""

    SEND = "send"
    CUT = "cut"
    DROP = "drop"


def network_of(address: str | bytes, settings: LimiterSettings) -> bytes | None:
    """Return the network of an address, in which an attacker can forge any address; None if exempt."""
    parsed = read_plain(address)
    if any(parsed in network for network in settings.exempt):
        return None
    return prefix_of(parsed, settings.ipv4_prefix, settings.ipv6_prefix)


class LineLimit:
    """Limits log lines per second."""

    def __init__(self, per_s: int) -> None:
        self.per_s = per_s
        self._second = -1
        self._count = 0

    def admits(self, now_s: float) -> bool:
        """Count one line and say whether it may be written."""
        if int(now_s) != self._second:
            self._second = int(now_s)
            self._count = 0
        self._count += 1
        return self._count <= self.per_s


PLACES = 65_536
ROWS_MAX = 128
"""Maximum number of processes that count."""
KEY_BYTES = 16
_MODULUS_BYTES = 7
_WORD = 2**64 - 1
ACCOUNTS_BYTES = PLACES * ROWS_MAX * 8
"""Size of the shared memory; only used pages take memory."""
_CACHED_MAX = 16_384
"""Maximum number of entries in each cache of a ``Limiter``."""


class Limiter:
    """One process's part of the limiter.

    It counts in ``row`` of ``rows``; all processes share the memory and the secret ``key``.
    """

    def __init__(self, memory: mmap.mmap, rows: int, row: int, settings: LimiterSettings, key: bytes) -> None:
        if not 0 <= row < rows <= ROWS_MAX:
            raise ValueError(f"row {row} of {rows} is not among {ROWS_MAX}")
        self.settings = settings
        self.words = memoryview(memory).cast("Q")
        self.rows = rows
        self.row = row
        highest_bit = 1 << (8 * _MODULUS_BYTES - 1)
        self.modulus = int.from_bytes(key[:_MODULUS_BYTES]) | highest_bit | 1
        self.multiplier = int.from_bytes(key[_MODULUS_BYTES:][:8]) | 1
        """Secret numbers: (account modulo ``modulus``) times ``multiplier`` gives the slot."""
        self.limit = settings.responses_per_s * settings.burst_s
        self._places: dict[tuple[bytes, bytes], int] = {}
        self._networks: dict[str, bytes | None] = {}

    def close(self) -> None:
        """Release the memory."""
        self.words.release()

    def check(self, address: str, rcode: int, source: bytes, now_s: float) -> Verdict:
        """Count one response; ``now_s`` is ``time.monotonic()``, which all processes share."""
        if address not in self._networks:
            if len(self._networks) >= _CACHED_MAX:
                self._networks.clear()
            self._networks[address] = network_of(address, self.settings)
        network = self._networks[address]
        if network is None:
            return Verdict.SEND
        return self.count(network, bytes((rcode,)) + source, int(now_s))

    def count(self, network: bytes, account: bytes, second: int) -> Verdict:
        """Count one response; ``account`` is its rcode and the name it comes from."""
        place = self._places.get((network, account))
        if place is None:
            place = self._place(network, account)
        words = self.words
        own_place = place + self.row
        # A word has the second in its high half, and the count of that second in its low half. Each process
        # writes only its own word, so no lock is needed.
        word = words[own_place]
        count = (word & 0xFFFF_FFFF) + 1 if word >> 32 == second else 1
        words[own_place] = second << 32 | min(count, 0xFFFF_FFFF)
        row_words = words[place : place + self.rows].tolist()
        total = sum(row_word & 0xFFFF_FFFF for row_word in row_words if row_word >> 32 == second)
        excess = total - self.limit
        if excess <= 0:
            return Verdict.SEND
        slip = self.settings.slip
        return Verdict.CUT if slip and count % slip == 0 else Verdict.DROP

    def _place(self, network: bytes, account: bytes) -> int:
        if len(self._places) >= _CACHED_MAX:
            self._places.clear()
        rest = int.from_bytes(network + account) % self.modulus
        place = (rest * self.multiplier & _WORD) // (2**64 // PLACES) * self.rows
        self._places[network, account] = place
        return place
