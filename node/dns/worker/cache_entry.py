"""One cached response, and the index by packet.

Popular names take far more memory than a processor's cache, so each additional object costs a cache miss.
"""

from collections.abc import Iterator
from functools import lru_cache
from itertools import cycle, repeat

from node.dns.table import layout
from node.dns.table.reader import MissingNames

HEAD_BYTES = 10
"""Flags and counts: the header without ID."""
_TRUNCATED = 2
"""TC in the first byte of the flags."""
_OPT_ONLY = b"\x00\x01\x00\x00\x00\x00\x00\x01"
Known = tuple[bytes, int, bytes, Iterator[bytes], int, bytes, bytes | None]
"""How to answer a packet: flags and counts; end of the question without ID; the rest of the response, or empty
and an iterator over its rotations; index of its counter; its source; and the bytes outside the name, if they
tell it from another packet that is equal in lower case."""


class Kind:
    """Queries with the same response size and the same OPT record in the response."""

    __slots__ = ("by_class", "dnssec_ok", "entries", "has_opt", "limit")

    def __init__(self, limit: int, *, has_opt: bool, dnssec_ok: bool) -> None:
        self.limit = limit
        self.has_opt = has_opt
        self.dnssec_ok = dnssec_ok
        self.entries: dict[bytes, Entry] = {}
        self.by_class: dict[bytes, dict[int, Entry]] = {}
        """Questions whose answers differ by client class, with the entries by class."""

    def add(self, entry: "Entry") -> None:
        if entry.class_number is None:
            self.entries[entry.key] = entry
        else:
            self.by_class.setdefault(entry.key, {})[entry.class_number] = entry

    def remove(self, entry: "Entry") -> bool:
        """Remove an entry; return whether it was there."""
        if entry.class_number is None:
            return self.entries.get(entry.key) is entry and bool(self.entries.pop(entry.key))
        entries = self.by_class.get(entry.key, {})
        if entries.get(entry.class_number) is not entry:
            return False
        del entries[entry.class_number]
        if not entries:
            del self.by_class[entry.key]
        return True


class Entry:
    """The answers to one question."""

    __slots__ = (
        "cell",
        "class_number",
        "exact",
        "heads",
        "is_kept",
        "key",
        "kind",
        "missing_names",
        "name",
        "packets",
        "place",
        "proof_at",
        "source",
        "tails",
        "turns",
    )

    def __init__(
        self, kind: Kind, key: bytes, name: bytes, heads: tuple[bytes, ...], tails: list[bytes], place: int
    ) -> None:
        self.kind = kind
        self.key = key
        self.name = name
        self.heads = heads
        """Flags and counts for the four combinations of RD and CD."""
        self.tails = tails
        """The part after the question, for each rotation of its addresses."""
        self.turns: Iterator[bytes] = cycle(tails) if len(tails) > 1 else repeat(tails[0])
        self.packets: list[bytes] = []
        self.place = place
        self.source = name
        """The rcode and the name that the answer comes from, for the rate limit."""
        self.cell = 0
        self.class_number: int | None = None
        """The client class that gets this answer; None for all."""
        self.exact = self.is_kept = False
        self.missing_names: MissingNames | None = None
        """The missing names that share this answer."""
        self.proof_at = 0
        """Offset in the tails at which the proof for one of these names is missing; 0 if there is no such proof."""

    def known(self, packet: bytes, end: int) -> Known:
        """Return how to answer a packet without its ID; ``end`` is the end of the question."""
        outside = outside_name(packet, end)
        has_letters = outside.lower() != outside or outside.upper() != outside
        tail = self.tails[0] if len(self.tails) == 1 else b""
        ways = packet[0] & 1 | packet[1] >> 3 & 2
        return (
            self.heads[ways],
            end,
            tail,
            self.turns,
            self.place,
            self.source,
            outside if has_letters else None,
        )

    def is_truncated(self) -> bool:
        return bool(self.heads[0][0] & _TRUNCATED)

    def add_proof(self, head: bytes, tail: bytes, name: bytes, proof: int) -> tuple[bytes, bytes]:
        """Return the parts of the answer for one of the missing names; ``proof`` is the offset of its record."""
        chain = self.missing_names and self.missing_names.chain
        assert chain
        place = self.proof_at
        start = HEAD_BYTES + 2 + len(name) + 4 + place
        records, count = chain.records(proof, name, start, tail)
        if start - place + len(tail) + len(records) > self.kind.limit:
            return bytes((head[0] | _TRUNCATED, head[1])) + _OPT_ONLY, tail[place:]
        authorities = int.from_bytes(head[6:8], "big") + count
        return head[:6] + authorities.to_bytes(2, "big") + head[8:], tail[:place] + records + tail[place:]


def outside_name(packet: bytes, end: int) -> bytes:
    """Return the bytes of a packet without ID that are not in its name; ``end`` is the end of the question."""
    return packet[:HEAD_BYTES] + packet[end - 4 :]


def is_for_packet(known: Known, packet: bytes) -> bool:
    """Say whether an answer found by a packet in lower case is for this packet."""
    return known[6] is None or known[6] == outside_name(packet, known[1])


@lru_cache(1024)
def response_heads(flags: int, counts: bytes) -> tuple[bytes, ...]:
    """Return flags and counts for the four combinations of RD and CD."""
    return tuple(
        (flags | 0x0100 * (ways & 1) | 0x0010 * (ways >> 1)).to_bytes(2, "big") + counts for ways in range(4)
    )


def set_dnssec_ok(opt: bytes) -> bytes:
    place = layout.OPT_FLAGS_BYTE
    return opt[:place] + bytes((opt[place] | 0x80,)) + opt[place + 1 :]


def increment_additional(counts: bytes) -> bytes:
    return counts[:6] + (int.from_bytes(counts[6:], "big") + 1).to_bytes(2, "big")


def is_name(data: bytes) -> bool:
    """Say whether the bytes are exactly one name without pointers (RFC 1035 section 3.1)."""
    if not 0 < len(data) <= 255:
        return False
    position = 0
    while position < len(data):
        length = data[position]
        if length == 0:
            return position + 1 == len(data)
        if length > 63:
            return False
        position += 1 + length
    return False


TURNS = 255
"""Instead of a counter's index: the answer is in ``known``. Counters have lower indexes."""
_TURNED = bytes((TURNS,))
_PLANS_MAX = 255
_MESSAGE_BYTES_MAX = 4_095
"""Maximum message size including the extra byte at the end."""

Plan = tuple[bytes, int, int]
"""Shared by many answers: flags and counts, the index of their counter, and the size of the query after the question."""


class ReadyAnswers:
    """Responses by packet. All keys are packets without ID."""

    def __init__(self) -> None:
        self.whole: dict[bytes, bytes] = {}
        """For packets as received, in lower case: the response without ID, and a byte with its counter's index."""
        self.tails: dict[bytes, bytes] = {}
        """For packets converted to lower case: the part after the question, and a byte with the plan's number."""
        self.plans: list[Plan] = []
        self.known: dict[bytes, Known] = {}
        """For packets converted to lower case whose answer needs more than a plan."""
        self.by_class: dict[bytes, dict[int, Known]] = {}
        """For packets converted to lower case whose answer differs by client class."""
        self.places: list[int] = []
        """Indexes of the counters of all answers here."""
        self._numbers: dict[Plan, int] = {}

    def put_whole(self, packet: bytes, answer: bytes, place: int) -> bool:
        """Store the only answer to a packet; return False if it is too long."""
        if len(answer) + 2 > _MESSAGE_BYTES_MAX:
            return False
        self.whole[packet] = answer + bytes((place,))
        return True

    def put_tail(self, packet: bytes, known: Known) -> bool:
        """Store the answer to a packet in any spelling; return False if that is not possible."""
        head, end, tail, _, place, _, outside = known
        if outside is not None or end + 2 + len(tail) > _MESSAGE_BYTES_MAX:
            return False
        number = self._number((head, place, len(packet) - end))
        if number is None:
            return False
        self.tails[packet] = tail + bytes((number,))
        return True

    def put_known(self, packet: bytes, known: Known, *, comes_so: bool) -> None:
        """Store an answer with rotations; ``comes_so`` says that the packet came in lower case."""
        self.known[packet] = known
        if comes_so:
            self.whole[packet] = _TURNED

    def _number(self, plan: Plan) -> int | None:
        number = self._numbers.get(plan)
        if number is None and len(self.plans) < _PLANS_MAX:
            number = self._numbers[plan] = len(self.plans)
            self.plans.append(plan)
        return number

    def pop(self, packet: bytes, class_number: int | None) -> None:
        if class_number is not None and packet in self.by_class:
            self.by_class[packet].pop(class_number, None)
            if not self.by_class[packet]:
                del self.by_class[packet]
        self.whole.pop(packet, None)
        self.tails.pop(packet, None)
        self.known.pop(packet, None)

    def clear(self) -> None:
        """Remove all answers, but not the indexes of their counters."""
        for kept in (self.whole, self.tails, self.plans, self.known, self.by_class, self._numbers):
            kept.clear()

    def note_place(self, place: int) -> None:
        if place not in self.places:
            self.places.append(place)
