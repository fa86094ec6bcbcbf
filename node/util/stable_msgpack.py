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
_CONTAINERS = frozenset((list, tuple, dict))
_TOO_DEEP = f"it has more than {DEPTH_MAX} levels"
_SHARED_INTEGERS = range(257)
"""All versions of Python have only one object for each of these."""

_encode = msgspec.msgpack.Encoder().encode


def encode(value: object) -> bytes:
    """Encode structs and tuples, so that equal values give equal bytes.

    With ``omit_defaults``, msgspec leaves out a field only if it *is* the default object. A decoded 600 is the default
    600 in Python 3.15, but an equal object in 3.14. This function leaves out all fields that equal their default.
    """
    return _encode(_with_default_objects(value))


def _with_default_objects(value: Any) -> Any:
    if isinstance(value, tuple | list):
        return [_with_default_objects(item) for item in value]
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
    """Return the fields to look at, each with its default and with whether it can hold structs that have such fields."""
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


def require_shallow(data: bytes) -> None:
    """Raise ``ValueError`` if the data has more than ``DEPTH_MAX`` levels; may raise ``msgspec.DecodeError``.

    Call it before decoding. The decoder's own limit depends on the version of Python and on the depth of the stack, so
    one node would accept what another refuses.
    """
    if len(data) - len(data.translate(None, _CONTAINER_BYTES)) <= DEPTH_MAX:
        return
    try:
        level = [msgspec.msgpack.decode(data)]
    except RecursionError:
        raise ValueError(_TOO_DEEP) from None
    except TypeError:
        raise ValueError("a key of a map is a map") from None
    for _ in range(DEPTH_MAX + 1):
        containers = [item for item in level if type(item) in _CONTAINERS]
        if not containers:
            return
        level = []
        for container in containers:
            level += container
            if type(container) is dict:
                level += container.values()
    raise ValueError(_TOO_DEEP)
