"""The slots by which an answer chooses one endpoint of a service.

Each of the 1,024 slots points to an endpoint, and an endpoint has as many as its weight asks for. ``weighted`` takes
the slot from a counter, ``sticky`` from the client's network. ``classes.c`` has the same two rules.
"""

import hashlib
import heapq
import struct
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache

from node.zone.rrset import RRset

SLOT_BITS = 10
SLOTS = 1 << SLOT_BITS
VARIANTS_MAX = 256
"""A slot has one byte for the number of its variant."""
GOLDEN_MULTIPLIER = 0x9E3779B97F4A7C15
"""2 ** 64 divided by the golden ratio: the highest bits of its multiples are evenly spread."""
NETWORK_BYTES = {4: 3, 16: 7}
"""A /24 or a /56 counts as one client, by the size of the address."""
_ROUNDS = 64
"""The number of rounds in ``_assign``."""
_ROUNDS_PER_QUOTA = 8
"""The number of rounds that an endpoint needs to draw its quota of slots."""

Weights = tuple[tuple[str, int], ...]
"""Endpoints, each with its weight."""
SignRRset = Callable[[RRset], tuple[bytes, ...]]
"""Returns the rdatas of the RRSIGs of an RRset."""


@dataclass(frozen=True, slots=True)
class Choice:
    """The variants of an RRset, one for each endpoint. A response has one of them."""

    rrset: RRset
    """The RRset that the variants replace. Its owner may be a wildcard."""
    variants: tuple[tuple[bytes, ...], ...]
    """The rdatas of each endpoint in ``answered``."""
    answered: Weights
    configured: Weights
    """These endpoints, and those that are not published now."""
    is_sticky: bool
    sign: SignRRset = field(compare=False)
    given_slots: bytes = b""
    """The slots, if they follow from those of several pools and not from the weights alone."""

    @property
    def slots(self) -> bytes:
        """The number of each slot's variant."""
        return self.given_slots or fill_slots(self.answered, self.configured)


def slot_of_turn(turn: int) -> int:
    """Return the slot for the response with this number.

    Each cycle of 1,024 turns uses every slot once, and each cycle starts at a different slot. So a name that
    gets only every second turn, because it shares its counter with another, still uses all slots equally often.
    """
    return (turn + _spread(turn >> SLOT_BITS)) % SLOTS


def slot_of_client(address: bytes) -> tuple[int, int]:
    """Return the slot for an address of 4 or 16 bytes, and the length of the prefix that decides it."""
    network = address[: NETWORK_BYTES[len(address)]]
    return _spread(int.from_bytes(network)), 8 * len(network)


def _spread(number: int) -> int:
    product = (number * GOLDEN_MULTIPLIER) % 2**64
    return product >> (64 - SLOT_BITS)


def in_use(weights: Weights) -> dict[str, int]:
    """Return the weights that count. An endpoint of weight 0 is left out, unless all have 0: then they are equal."""
    positive = {endpoint: weight for endpoint, weight in weights if weight}
    return positive or {endpoint: 1 for endpoint, _ in weights}


def count_slots(weights: Weights) -> dict[str, int]:
    """Return the number of slots of each endpoint ``in_use``: at least one, and otherwise as its weight asks."""
    remaining = in_use(weights)
    quotas: dict[str, int] = {}
    total = sum(remaining.values())
    for endpoint in sorted(remaining, key=remaining.__getitem__):
        if remaining[endpoint] * (SLOTS - len(quotas)) < total:  # it has earned less than one slot
            total -= remaining.pop(endpoint)
            quotas[endpoint] = 1
    shared = SLOTS - len(quotas)
    remainders = []
    for endpoint, weight in remaining.items():
        quotas[endpoint], remainder = divmod(weight * shared, total)
        remainders.append((remainder, endpoint))
    for _, endpoint in heapq.nlargest(SLOTS - sum(quotas.values()), remainders):
        quotas[endpoint] += 1
    return quotas


@lru_cache(maxsize=4096)
def fill_slots(answered: Weights, configured: Weights) -> bytes:
    """Return for each slot the position of its endpoint in ``answered``, which has at most 256.

    The slots first go to all ``configured`` endpoints, healthy or not. Then only the slots of the unpublished
    endpoints are reassigned. So a failure moves only the clients of the failed endpoint.
    """
    owners: list[str | None] = [None] * SLOTS
    if answered != configured:
        _assign(owners, count_slots(configured))
    missing = count_slots(answered)
    for slot, owner in enumerate(owners):
        if owner is not None and missing.get(owner):
            missing[owner] -= 1
        else:
            owners[slot] = None
    _assign(owners, count_slots(answered), missing)
    positions: dict[str | None, int] = {endpoint: position for position, (endpoint, _) in enumerate(answered)}
    return bytes(map(positions.__getitem__, owners))


def _assign(
    owners: list[str | None], quotas: Mapping[str, int], missing: Mapping[str, int] | None = None
) -> None:
    """Give each endpoint as many free slots as are ``missing``, by default its quota.

    This is weighted rendezvous hashing with bounded loads. Each endpoint has its own fixed sequence of random slots.
    All go through theirs at a speed that is proportional to their quota, and the first to reach a slot gets it. The
    winner of a slot hardly depends on who else takes part, so a new endpoint or weight moves few other clients.
    Without the bound, chance would make shares miss their weights by 1.5 percentage points.
    """
    wanted = {endpoint: count for endpoint, count in sorted((missing or quotas).items()) if count}
    draws = {endpoint: _draw(endpoint, quotas[endpoint] * _ROUNDS // _ROUNDS_PER_QUOTA) for endpoint in wanted}
    for number in range(_ROUNDS):
        for endpoint in list(wanted):
            sequence = draws[endpoint]
            for slot in sequence[len(sequence) * number // _ROUNDS : len(sequence) * (number + 1) // _ROUNDS]:
                if owners[slot] is None:
                    owners[slot] = endpoint
                    wanted[endpoint] -= 1
                    if not wanted[endpoint]:
                        del wanted[endpoint]
                        break
    free = (slot for slot, owner in enumerate(owners) if owner is None)
    for endpoint, count in wanted.items():
        for _ in range(count):
            owners[next(free)] = endpoint


def _draw(endpoint: str, count: int) -> list[int]:
    """Return the start of an endpoint's sequence of slots."""
    numbers = struct.unpack(f"<{count}H", hashlib.shake_128(endpoint.encode()).digest(2 * count))
    return [number % SLOTS for number in numbers]
