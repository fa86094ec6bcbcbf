"""Maps from IP addresses to the numbers of client classes; ``classes.c`` reads the same format.

A *layer* divides all addresses into ranges. It has an IPv4 part and an IPv6 part: the number of ranges (32 bits,
little-endian), their first addresses in ascending order from zero, and a byte with the class of each. Class 0 is none.

A *stack* is a byte with the number of layers, and the layers. The first layer with a class for an address decides.
"""

import ipaddress
import struct
import zlib
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import pairwise
from typing import Protocol

CLASSES_MAX = 250
MAPS_MAX = 8
COMPRESSED_BYTES_MAX = 3 * 2**20
"""A map fits into one log entry, so all of it takes effect at one index."""
LAYER_BYTES_MAX = 16 * 2**20
WIDTHS = (4, 16)
"""Bytes of an IPv4 and of an IPv6 address."""
_STEP = 16
"""``StackSearch`` keeps one of this many addresses as a sample."""
_SPLIT = {width: [struct.Struct(f"{width}s" * count).unpack for count in range(_STEP + 2)] for width in WIDTHS}

Range = tuple[int, int, int, int]
"""The size of an address in bytes, the first address, the address after the last one, and the class."""


class Bytes(Protocol):
    """Bytes or shared memory."""

    def __getitem__(self, part: slice, /) -> bytes: ...


@lru_cache(maxsize=8_192)  # an import checks the same networks for each of its zones
def canonical_network(text: str) -> str:
    """Return the canonical text of a network, or of a single address as one. Raises ``ValueError``."""
    try:
        given = ipaddress.ip_interface(text)
    except ValueError:
        raise ValueError(f"{text[:60]} is not a network; write 10.0.0.0/8 or 2001:db8::/32") from None
    if "%" in text or getattr(given.ip, "ipv4_mapped", None):
        raise ValueError(f"{text[:60]}: a network cannot be IPv4-mapped or have a zone index")
    if given.ip != given.network.network_address:
        raise ValueError(f"{text} has bits after its prefix; write {given.network}")
    return str(given.network)


def network_range(network: ipaddress.IPv4Network | ipaddress.IPv6Network, number: int) -> Range:
    """Return the addresses of a network as a range of this class."""
    bits = network.max_prefixlen
    first = int(network.network_address)
    size = 1 << (bits - network.prefixlen)
    return bits // 8, first, first + size, number


def make_layer(ranges: Iterable[Range]) -> bytes:
    """Return a layer; a range inside another one wins. Raises ``ValueError`` for other overlaps of two classes."""
    # By first address, and the longer range first: so a range comes before those inside it.
    ordered = sorted(ranges, key=lambda range_: (range_[1], -range_[2]))
    parts = []
    for width in WIDTHS:
        address_count = 1 << (8 * width)
        starts = bytearray()
        numbers = bytearray()
        for start, number in _boundaries([range_ for range_ in ordered if range_[0] == width]).items():
            if start < address_count and (not numbers or numbers[-1] != number):
                starts += start.to_bytes(width)
                numbers.append(number)
        parts.append(len(numbers).to_bytes(4, "little") + starts + numbers)
    return b"".join(parts)


def _boundaries(ordered: list[Range]) -> dict[int, int]:
    """Return each address at which a range begins or ends, with the class that starts there, in order."""
    class_from = {0: 0}
    # A stack of the ranges that contain the current address, the innermost last. Its bottom is a range of class 0 that
    # never ends. The extra range in the loop begins after all addresses, and so ends all that are still open.
    enclosing = [(-1, 2**130, 0)]
    for width, first, end, number in (*ordered, (0, 2**129, 2**129, 0)):
        while enclosing[-1][1] <= first:
            ended = enclosing.pop()[1]
            class_from[ended] = enclosing[-1][2]
        # Ranges that overlap in part, or are equal, must have the same class: neither is the inner one.
        while end > enclosing[-1][1] or (first, end) == enclosing[-1][:2]:
            if enclosing.pop()[2] != number:
                raise ValueError(
                    f"the addresses from {ipaddress.ip_address(first.to_bytes(width))} on are in two classes"
                )
        enclosing.append((first, end, number))
        class_from[first] = number
    return class_from


def _iter_parts(data: Bytes, position: int, layers: int = 1) -> Iterator[tuple[int, int, int, int]]:
    """Yield the width of each part, and the offsets of its addresses, its classes and its end."""
    for width in WIDTHS * layers:
        count = int.from_bytes(data[position : position + 4], "little")
        starts = position + 4
        position = position + 4 + count * (width + 1)
        yield width, starts, position - count, position


@lru_cache(maxsize=MAPS_MAX)
def decompress_layer(data: bytes) -> bytes:
    """Return a layer from its zlib form (RFC 1950). Raises ``ValueError`` unless it is safe to search."""
    inflater = zlib.decompressobj()
    try:
        layer = inflater.decompress(data, LAYER_BYTES_MAX + 1)
    except zlib.error:
        layer = b""
    parts = list(_iter_parts(layer, 0))
    from_zero = all(at < end and not any(layer[at : at + width]) for width, at, _, end in parts)
    # Whether ``eof`` is set when the output just fills its limit is up to the library, so the limit is one byte more.
    is_too_large = len(data) > COMPRESSED_BYTES_MAX or len(layer) > LAYER_BYTES_MAX
    if is_too_large or not inflater.eof or parts[-1][3] != len(layer) or not from_zero:
        raise ValueError("the map is damaged or too large")
    return layer


def is_sorted(layer: bytes) -> bool:
    """Return whether the addresses of a layer ascend. It takes a while."""
    for width, starts, numbers, _ in _iter_parts(layer, 0):
        addresses = (layer[at : at + width] for at in range(starts, numbers, width))
        if any(earlier >= later for earlier, later in pairwise(addresses)):
            return False
    return True


def count_ranges(layer: bytes) -> int:
    """Return the number of ranges that have a class."""
    return sum(end - at - layer.count(0, at, end) for _, _, at, end in _iter_parts(layer, 0))


def renumber(layer: bytes, numbers: Sequence[int]) -> bytes:
    """Return the layer with ``numbers`` in place of the classes 1, 2 and so on."""
    table = bytes((0, *numbers)).ljust(256, b"\0")
    return b"".join(
        layer[starts - 4 : at] + layer[at:end].translate(table) for _, starts, at, end in _iter_parts(layer, 0)
    )


def make_stack(layers: Sequence[bytes]) -> bytes:
    """Join layers; earlier ones win."""
    return b"".join((bytes((len(layers),)), *layers))


class StackSearch:
    """Searches the stack at ``position``.

    It copies every 16th address, so that ``bisect`` can compare them without calling Python code.
    """

    def __init__(self, stack: Bytes, position: int = 0) -> None:
        self._stack = stack
        self._parts: dict[int, list[tuple[int, int, list[bytes]]]] = {width: [] for width in WIDTHS}
        for width, starts, numbers, _ in _iter_parts(stack, position + 1, stack[position : position + 1][0]):
            samples = [stack[at : at + width] for at in range(starts, numbers, _STEP * width)]
            self._parts[width].append((starts, numbers, samples))

    def find(self, address: bytes) -> tuple[int, int]:
        """Return the class of an address (4 or 16 bytes), and its scope.

        The scope is the prefix length of a network around the address whose addresses all have this class (RFC 7871
        section 7.2.1).
        """
        stack = self._stack
        width = len(address)
        value = int.from_bytes(address)
        number = 0
        closest = 1 << (8 * width)  # the bits in which the closest address outside the range differs
        for starts, numbers, samples in self._parts[width]:
            # Search the samples, then the 17 addresses from one sample to the next.
            first = (bisect_right(samples, address, 1) - 1) * _STEP
            at = starts + first * width
            data = stack[at : min(at + (_STEP + 1) * width, numbers)]
            near = _SPLIT[width][len(data) // width](data)
            after = bisect_right(near, address, 1)
            # The scope must exclude the address before the range and the one after it. XOR has its highest bit where
            # two addresses first differ: 10.0.0.5 and 10.0.1.0 differ in bit 24, so the scope is at least /24.
            if first + after > 1:
                address_before = int.from_bytes(near[after - 1]) - 1
                closest = min(closest, value ^ address_before)
            if after < len(near):
                closest = min(closest, value ^ int.from_bytes(near[after]))
            at = numbers + first + after
            if number := stack[at - 1 : at][0]:
                break
        return number, 8 * width + 1 - closest.bit_length()


_search_of = lru_cache(maxsize=2)(StackSearch)


def find_class(stack: bytes, address: bytes) -> tuple[int, int]:
    """Return the class of an address and its scope, like ``StackSearch.find``."""
    return _search_of(stack).find(address)
