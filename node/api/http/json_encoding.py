"""Encodes the JSON of responses."""

from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from node.util.cancellation import raise_if_cancelled

JSON = "application/json"
PROBLEM = "application/problem+json"
_ROWS_PER_PART = 100
_OBJECT_TYPES = (dict, msgspec.Struct)
_NESTED_TYPES = (list, *_OBJECT_TYPES)


def as_dict(row: msgspec.Struct | Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the members of a JSON object. Fields that are unset are not among them."""
    if not isinstance(row, msgspec.Struct):
        return row
    return {key: value for key, value in msgspec.structs.asdict(row).items() if value is not msgspec.UNSET}


def encode(value: object) -> bytes:
    """Encode JSON, long lists in parts so that other threads can run in between."""
    return b"".join(_encoded(value)) + b"\n"


def _may_be_long(member: object) -> bool:
    return len(member) > _ROWS_PER_PART if isinstance(member, list) else isinstance(member, _OBJECT_TYPES)


def _encoded(value: object) -> Iterator[bytes]:
    raise_if_cancelled()
    members = as_dict(value) if isinstance(value, _OBJECT_TYPES) else {}
    nested = [member for member in members.values() if isinstance(member, _NESTED_TYPES)]
    has_list = any(isinstance(member, list) for member in nested)
    if has_list and isinstance(value, msgspec.Struct) and not any(map(_may_be_long, nested)):
        yield msgspec.json.encode(members)
    elif has_list:
        for number, (key, member) in enumerate(members.items()):
            yield b"%s%s:" % (b"," if number else b"{", msgspec.json.encode(str(key)))
            yield from _encoded(member)
        yield b"}"
    elif isinstance(value, list) and len(value) > _ROWS_PER_PART:
        for begin in range(0, len(value), _ROWS_PER_PART):
            raise_if_cancelled()
            # Each part is encoded as a list, whose brackets are cut off.
            yield (b"," if begin else b"[") + msgspec.json.encode(value[begin : begin + _ROWS_PER_PART])[1:-1]
        yield b"]"
    else:
        yield msgspec.json.encode(value)
