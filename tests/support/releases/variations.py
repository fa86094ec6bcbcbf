"""Read and replace the parts of an entry, at any depth. Encoded specs and pieces of backups count as parts."""

import contextlib
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

import msgspec

from node.state.all_kinds import KINDS
from node.state.model.command import RestorePieces
from node.state.model.command_types import Put
from node.zone.name import is_canonical

_ITEMS_MAX = 4
"""Of a longer tuple, only the first items are parts."""
_IPV4 = re.compile(r"\d+\.\d+\.\d+\.\d+(/\d+)?")
_IPV6 = re.compile(r"[0-9a-f:]*::[0-9a-f]*(/\d+)?")
_encode = msgspec.msgpack.encode


class Part(NamedTuple):
    """A value in an entry. ``field`` is the nearest struct around it with the keys from there on."""

    path: tuple[Any, ...]
    field: tuple[Any, ...]
    value: Any

    @property
    def size(self) -> int | None:
        """The number itself, or the length."""
        if type(self.value) is int:
            return self.value
        return len(self.value) if isinstance(self.value, str | bytes | tuple | list) else None


def iter_parts(value: Any, path: tuple[Any, ...] = (), field: tuple[Any, ...] = ()) -> Iterator[Part]:
    """Yield the value and all within it."""
    yield Part(path, field, value)
    if isinstance(value, msgspec.Struct):
        for name in value.__struct_fields__:
            yield from iter_parts(_get(value, name), (*path, name), (type(value), name))
    elif isinstance(value, tuple | list):
        for place, item in enumerate(value[:_ITEMS_MAX]):
            yield from iter_parts(item, (*path, place), (*field, type(item)))
    elif isinstance(value, dict):
        for key, item in value.items():
            yield from iter_parts(item, (*path, key), (dict, key))


def _get(parent: Any, key: Any) -> Any:
    if not isinstance(parent, msgspec.Struct):
        return parent[key]
    with contextlib.suppress(KeyError, ValueError, TypeError, msgspec.DecodeError):
        if isinstance(parent, Put) and key == "spec":
            return KINDS[parent.kind].decode_spec(parent.spec)
        if isinstance(parent, RestorePieces) and key == "pieces":
            return tuple(map(msgspec.msgpack.decode, parent.pieces))
    return getattr(parent, key)


def replaced(parent: Any, path: tuple[Any, ...], value: Any) -> Any:
    """Return a copy with another value at a path."""
    if not path:
        return value
    key = path[0]
    child = replaced(_get(parent, key), path[1:], value)
    if isinstance(parent, Put) and key == "spec":
        child = _encode(child)
    elif isinstance(parent, RestorePieces) and key == "pieces":
        child = tuple(map(_encode, child))
    if isinstance(parent, msgspec.Struct):
        return msgspec.structs.replace(parent, **{key: child})
    return parent | {key: child} if isinstance(parent, dict) else (*parent[:key], child, *parent[key + 1 :])


def numbered(value: Any, number: int) -> Any:
    """Return a similar text, name, number or bytes, another one for each number up to 65,535."""
    if isinstance(value, str):
        if address := _IPV4.search(value) or _IPV6.fullmatch(value):
            other = f"10.{100 + number // 256}.{number % 256}." + ("0/24" if address[1] else "1")
            return value.replace(address[0], other)
        return f"n{number:05}{value}"
    if isinstance(value, bytes):
        return b"\x06n%05d" % number + value if is_canonical(value) else value[:-2] + number.to_bytes(2, "big")
    return value + number


def resized(value: Any, size: int, varied: int = 0) -> Any:
    """Return a number, or a value of this length. New items of a tuple differ in their part ``varied`` (from 0)."""
    if isinstance(value, int):
        return size
    if isinstance(value, str):
        return value.ljust(size, "x")[:size]
    if isinstance(value, bytes):
        while is_canonical(value) and (missing := size - len(value)) > 1:
            length = missing - 1 if missing <= 64 else 50
            value = bytes((length,)) + b"x" * length + value
        return value.ljust(size, b"x")[:size]
    if size <= len(value) or not value:
        return tuple(value[:size])
    parts = [part for part in iter_parts(value[0]) if can_be_numbered(part.value)]
    if not parts:
        return (value[0],) * size
    part = parts[varied % len(parts)]
    added = (replaced(value[0], part.path, numbered(part.value, number)) for number in range(len(value), size))
    items = (*value, *added)
    return items if part.path else tuple(sorted(items))


def can_be_numbered(value: Any) -> bool:
    return type(value) in (str, bytes, int) and bool(value)
