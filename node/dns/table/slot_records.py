"""The records of answers that have a variant for each endpoint; see ``layout.ANSWER_HAS_SLOTS``."""

import struct
from collections.abc import Mapping, Sequence
from itertools import accumulate

from node.dns.slots import Choice
from node.dns.table import layout

_RECORD_BYTES = layout.ANSWER.size + layout.SLOTS_OFFSET.size


def pack_slots(choice: Choice, variants: Sequence[bytes]) -> bytes:
    """Return the slots of a choice, with the record of each variant."""
    slots = choice.slots
    starts = accumulate(map(len, variants[:-1]), initial=len(slots) + 4 * len(variants))
    return b"".join((slots, struct.pack(f"<{len(variants)}I", *starts), *variants))


def slots_record(type_: int, choice: Choice) -> bytes:
    """Return the record that stands for all variants. ``link_slots`` completes it."""
    options = layout.ANSWER_HAS_SLOTS
    if choice.is_sticky:
        options |= layout.ANSWER_STICKY
    head = layout.ANSWER.pack(type_, _RECORD_BYTES, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, options)
    return head + layout.SLOTS_OFFSET.pack(0)


def link_slots(records: list[bytes], templates: Sequence[bytes], slots: Mapping[int, bytes]) -> bytes:
    """Return the end of a node's block, and let its records point there. ``slots`` are by position of the record.

    The variants cannot be inside their record, whose size has only 16 bits.
    """
    before_bytes = sum(map(len, templates))
    for position, packed in slots.items():
        offset = sum(map(len, records[position:])) + before_bytes
        records[position] = records[position][: layout.ANSWER.size] + layout.SLOTS_OFFSET.pack(offset)
        before_bytes += len(packed)
    return b"".join(slots.values())
