"""Write the constants that the compiled reader shares with Python into a C header.

Run ``python -m scripts.make_native_constants`` after you change one. The header is checked in, so that a build needs
only a compiler. The numbers that an RFC fixes are in ``native.h``.
"""

from collections.abc import Mapping
from types import ModuleType

from node.dns import client_subnet, cookie, rate_limit, respond, slots
from node.dns.table import layout
from node.dns.worker import backlog, native, stats
from node.stats import memory, recorder, samples
from scripts.build_native import FOLDER

HEADER = FOLDER / "constants.h"
_START = """\
/* Do not edit: scripts/make_native_constants.py writes this file. The Python modules explain the constants. */
#ifndef CONSTANTS_H
#define CONSTANTS_H
"""


def render() -> str:
    """Return the text of the header."""
    parts = (
        _START,
        _constants(
            layout,
            "WORD_SLOTS WORD_ZONES WORD_CONSTANTS WORD_EPOCH WORD_NOTICES WORD_LEASES WORD_CLASSES "
            "WORD_HASH_MODULUS WORD_HASH_MULTIPLIER SLOTS_WORD_BITS_SHIFT SLOT_HASH_SHIFT "
            "NODE_CUT NODE_DNAME NODE_LEASED NODE_CLASSES "
            "ANSWER_HAS_SIGNED ANSWER_SOA_SIGNED ANSWER_HAS_SIGNATURES ANSWER_HAS_SLOTS ANSWER_STICKY "
            "TYPE_DEFAULT SIGNATURE_AFTER_SERIAL SIGNER_AT",
            TABLE_FORMAT=layout.FORMAT,
            UNIT_SHIFT=_log2(layout.UNIT_BYTES),
            SLOT_EMPTY=layout.EMPTY,
            BLOCK_HEAD_BYTES=layout.BLOCK_HEAD.size,
            NODE_HEAD_BYTES=layout.NODE_HEAD.size,
            VARIANTS_HEAD_BYTES=layout.VARIANTS_HEAD.size,
            ZONES_HEAD_BYTES=layout.ZONES_HEAD.size,
            SIGNATURE_HEAD_BYTES=layout.SIGNATURE_HEAD.size,
            ANSWER_POINTER_BYTES=layout.POINTER.size,
        ),
        f"#define SLOT_OFFSET_MASK {layout.SLOT_OFFSET_MASK:#x}u\n",
        _constants(native, "PACKET_BYTES_MAX BATCH TYPES TURNS"),
        _constants(
            stats,
            "TIMES TIME_BUCKETS",
            RCODES=len(stats.RCODES),
            COUNT_SHORT=stats.SHORT,
            COUNT_ANSWER=stats.ANSWER,
            COUNT_OVERSIZED=stats.OVERSIZED,
            COUNT_UNSENT=stats.UNSENT,
            COUNT_SHED=stats.SHED,
            COUNT_BATCHES=stats.BATCHES,
            COUNT_LIMITED=stats.LIMITED,
            COUNT_CUT=stats.CUT,
            COUNT_NATIVE=stats.NATIVE,
        ),
        _constants(
            backlog,
            "ZONE_GROUPS ADDRESS_GROUPS PLACES NO_TICKET TICKET_GENERATION_SHIFT HASHED_ADDRESS_BYTES",
            KINDS=len(backlog.MessageKind),
        ),
        _enum("enum kind", {f"KIND_{kind.name}": kind.value for kind in backlog.MessageKind}),
        _constants(rate_limit, ACCOUNT_PLACE_BITS=_log2(rate_limit.PLACES)),
        _constants(
            slots,
            "SLOTS SLOT_BITS",
            STICKY_IPV4_PREFIX_BITS=8 * slots.NETWORK_BYTES[4],
            STICKY_IPV6_PREFIX_BITS=8 * slots.NETWORK_BYTES[16],
        ),
        f"#define GOLDEN_MULTIPLIER {slots.GOLDEN_MULTIPLIER:#x}u\n",
        _constants(cookie, "AGE_S_MAX AHEAD_S_MAX RENEWED_AFTER_S", COOKIE_SECRET_BYTES=cookie.SECRET_BYTES),
        _constants(client_subnet, "SCOPE_MIN"),
        _constants(respond, "PADDING_BLOCK_BYTES"),
        _constants(
            memory, "ZONES_MAX SAMPLES_BYTES DNSTAP_BYTES SAMPLES_PER_S", INDEX_BITS=_log2(memory.INDEX_PLACES)
        ),
        _constants(recorder, "INTERVAL_MAX"),
        _constants(samples, **{name.upper(): number for number, name in enumerate(samples.PROTOCOLS)}),
        "#endif\n",
    )
    return "\n".join(parts)


def _constants(module: ModuleType, same_names: str = "", **others: int) -> str:
    """Return the C text for constants of a module. ``same_names`` lists those that C calls as Python does."""
    values = {name: getattr(module, name) for name in same_names.split()}
    return f"/* {module.__name__} */\n{_enum('enum', values | others)}"


def _enum(head: str, values: Mapping[str, int]) -> str:
    lines = "".join(f"    {name} = {value},\n" for name, value in values.items())
    return f"{head} {{\n{lines}}};\n"


def _log2(number: int) -> int:
    if number.bit_count() != 1:
        raise ValueError(f"the C code needs a power of two, not {number}")
    return number.bit_length() - 1


if __name__ == "__main__":
    HEADER.write_text(render())
