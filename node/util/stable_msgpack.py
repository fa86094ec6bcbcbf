"""msgpack that gives the same result on all nodes, whatever their versions of Python and of msgspec.

Use it for bytes that are hashed or counted while an entry is applied, and for bytes that an entry brings.
"""

from functools import cache
from typing import Any, TypeVar, get_args

import msgspec

DEPTH_MAX = 64
"""Limit for arrays and maps within each other. Valid commands and snapshots have fewer than 20 levels."""
_CONTAINER_BYTES = bytes((*range(0x80, 0xA0), *range(0xDC, 0xE0)))
"""The bytes with which a map or an array begins."""
_SHARED_INTEGERS = range(257)
"""All versions of Python have only one object for each of these."""

_encode = msgspec.msgpack.Encoder().encode


def encode(value: object) -> bytes:
    """Encode structs, tuples and dictionaries, so that equal values give equal bytes.

    With ``omit_defaults``, msgspec leaves out a field only if it *is* the default object. A decoded 600 is the default
    600 in Python 3.15, but an equal object in 3.14. This function leaves out all fields that equal their default.
    """
    return _encode(_with_default_objects(value))


def _with_default_objects(value: Any) -> Any:
    if isinstance(value, tuple | list):
        return [_with_default_objects(item) for item in value]
    if isinstance(value, dict):
        return {key: _with_default_objects(item) for key, item in value.items()}
    if not isinstance(value, msgspec.Struct):
        return value
    struct: type = type(value)
    changes = {}
    for name, default, is_nested in _unstable_fields(struct):
        field = getattr(value, name)
        if field is default:
            continue
        if field == default:
            changes[name] = default
        elif is_nested:
            changes[name] = _with_default_objects(field)
    return msgspec.structs.replace(value, **changes) if changes else value


@cache
def _unstable_fields(struct: type[msgspec.Struct]) -> list[tuple[str, object, bool]]:
    """Return the fields that have an unstable default or can contain one.

    Each item has the field's name, its default, and whether it can hold structs that have such fields.
    """
    unstable = []
    for field in msgspec.structs.fields(struct):
        is_nested = _can_hold_unstable(field.type, set())
        if is_nested or _has_unstable_default(struct, field):
            unstable.append((field.name, field.default, is_nested))
    return unstable


def _has_unstable_default(struct: type[msgspec.Struct], field: msgspec.structs.FieldInfo) -> bool:
    default = field.default
    if not struct.__struct_config__.omit_defaults or default is msgspec.NODEFAULT:
        return False
    # There is also only one None, and one empty text or tuple.
    return bool(default) and not (isinstance(default, int) and default in _SHARED_INTEGERS)


def _can_hold_unstable(hint: Any, visited: set[type]) -> bool:
    if hint is Any or isinstance(hint, TypeVar):
        return True
    struct = getattr(hint, "__origin__", hint)  # Row of Row[Target]
    if isinstance(struct, type) and issubclass(struct, msgspec.Struct) and struct not in visited:
        visited.add(struct)
        for field in msgspec.structs.fields(struct):
            if _has_unstable_default(struct, field) or _can_hold_unstable(field.type, visited):
                return True
    return any(_can_hold_unstable(argument, visited) for argument in get_args(hint))


def _list_layouts() -> list[tuple[int, int, int, int | None]]:
    """Return the layout of a value for each first byte; see "Formats" in the MessagePack specification.

    A layout has the bytes of fixed size, the bytes of its length field, the length if the first byte holds it, and the
    number of values for each unit of length: 1 for arrays, 2 for maps, and None if the length counts bytes.
    """
    layouts: list[tuple[int, int, int, int | None]] = [(1, 0, 0, None)] * 256
    for length in range(16):
        layouts[0x80 + length] = (1, 0, length, 2)  # fixmap
        layouts[0x90 + length] = (1, 0, length, 1)  # fixarray
    for length in range(32):
        layouts[0xA0 + length] = (1, 0, length, None)  # fixstr
    layouts[0xC4:0xC7] = [(1 + width, width, 0, None) for width in (1, 2, 4)]  # bin
    layouts[0xC7:0xCA] = [(2 + width, width, 0, None) for width in (1, 2, 4)]  # ext
    layouts[0xCA:0xD4] = [(1, 0, length, None) for length in (4, 8, 1, 2, 4, 8, 1, 2, 4, 8)]  # float, uint, int
    layouts[0xD4:0xD9] = [(2, 0, length, None) for length in (1, 2, 4, 8, 16)]  # fixext
    layouts[0xD9:0xDC] = [(1 + width, width, 0, None) for width in (1, 2, 4)]  # str
    layouts[0xDC:0xDE] = [(1 + width, width, 0, 1) for width in (2, 4)]  # array
    layouts[0xDE:0xE0] = [(1 + width, width, 0, 2) for width in (2, 4)]  # map
    return layouts


_LAYOUTS = _list_layouts()


def require_shallow(data: bytes) -> None:
    """Raise ``ValueError`` if the data has more than ``DEPTH_MAX`` levels. Other errors are left to the decoder.

    Call it before decoding. The decoder's own limit depends on the version of Python and on the depth of the stack, so
    one node would accept what another refuses. Decoded values cannot tell the depth: a repeated key hides a value.
    """
    if len(data) - len(data.translate(None, _CONTAINER_BYTES)) <= DEPTH_MAX:
        return
    position = 0
    end = len(data)
    values_left = 1  # in the innermost open array or map
    outer_values_left: list[int] = []
    while position < end:
        fixed_bytes, width, length, values_per_unit = _LAYOUTS[data[position]]
        if width == 1 and position + 1 < end:  # names and record data; a slice would be slow
            length = data[position + 1]
        elif width:
            length = int.from_bytes(data[position + 1 : position + 1 + width])
        values_left -= 1
        if values_per_unit is None:
            position += fixed_bytes + length
        elif len(outer_values_left) == DEPTH_MAX:
            raise ValueError(f"it has more than {DEPTH_MAX} levels")
        else:
            position += fixed_bytes
            outer_values_left.append(values_left)
            values_left = length * values_per_unit
        while not values_left:
            if not outer_values_left:
                return
            values_left = outer_values_left.pop()
