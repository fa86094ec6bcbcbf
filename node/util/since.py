"""Mark the fields and values that later formats added, and read data as older formats do.

    warm_up_ms: Annotated[Duration, Key("time before the first probe", since=2)] = 0
    is_urgent: Annotated[bool, Since(2)] = False  # a field without a Key
    action: Annotated[Literal["pause", "resume", "skip"], Since(2, "skip")]  # a new value

A new command, or another new struct in a union, has the class variable ``since_format = 2``.

``needed_format`` tells a proposer which format a value needs. ``decode_in_format`` reads bytes as the version of an
older format does: it ignores new fields, and refuses new values and commands.
"""

import threading
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache, reduce
from operator import or_
from types import GenericAlias, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin

import msgspec

FORMAT_MAX = 255
"""The highest format: it must fit the first byte of an entry."""


class Since:
    """In ``Annotated``: the format that added the field, or that added ``values`` to its ``Literal``."""

    def __init__(self, since: int, *values: str | int) -> None:
        self.since = since
        self.values = values


_HOLDS_FORMAT = object()
ContentFormat = Annotated[int, _HOLDS_FORMAT]
"""A field that says which format the struct needs, where its type cannot tell: for encoded or encrypted content."""


def field_since(hint: Any) -> int:
    """Return the format that added a field with this annotation."""
    return max(
        (getattr(mark, "since", 1) for mark in _marks(hint) if not getattr(mark, "values", ())), default=1
    )


def _marks(hint: Any) -> tuple[Any, ...]:
    return get_args(hint)[1:] if get_origin(hint) is Annotated else ()


def _struct_of(hint: Any) -> type[msgspec.Struct] | None:
    """Return the class if the annotation is a struct: ``Row`` for ``Row[Target]``."""
    class_ = get_origin(hint) or hint
    return class_ if isinstance(class_, type) and issubclass(class_, msgspec.Struct) else None


def _struct_since(hint: Any) -> int:
    return getattr(_struct_of(hint), "since_format", 1)


def _iter_parts(hint: Any) -> Iterator[Any]:
    """Yield an annotation and all types and marks in it, but not those of the fields of structs."""
    yield hint
    if _struct_of(hint) is None:
        for argument in get_args(hint):
            yield from _iter_parts(argument)


@dataclass(frozen=True)
class _Field:
    """What the annotation of a field says about formats."""

    info: msgspec.structs.FieldInfo
    since: int
    new_values: dict[str | int, int]
    """The format that added each of these values."""
    holds_format: bool
    structs: tuple[Any, ...]

    @property
    def newest(self) -> int:
        return max((self.since, *self.new_values.values()))


@cache
def _fields(struct: Any) -> tuple[_Field, ...]:
    fields = []
    for info in msgspec.structs.fields(struct):
        parts = list(_iter_parts(info.type))
        new_values = {value: part.since for part in parts if isinstance(part, Since) for value in part.values}
        holds_format = any(part is _HOLDS_FORMAT for part in parts)
        structs = tuple(filter(_struct_of, parts))
        fields.append(_Field(info, field_since(info.type), new_values, holds_format, structs))
    return tuple(fields)


@cache
def _structs_within(struct: Any) -> frozenset[Any]:
    """Return the struct, and all that it can hold at any depth."""
    structs = {struct}
    pending = [struct]
    while pending:
        unvisited = {inner for field in _fields(pending.pop()) for inner in field.structs} - structs
        structs |= unvisited
        pending += unvisited
    return frozenset(structs)


@cache
def _newest_within(struct: Any) -> int:
    """Return the last format that added the struct or anything in it."""
    structs = _structs_within(struct)
    fields = (field for inner in structs for field in _fields(inner))
    return max((*map(_struct_since, structs), *(field.newest for field in fields)))


@cache
def _deciding_fields(struct: Any) -> tuple[_Field, ...]:
    """Return the fields whose values can need a format after the first. Usually there are none."""

    def can_decide(inner: Any) -> bool:
        fields = (field for nested in _structs_within(inner) for field in _fields(nested))
        return _newest_within(inner) > 1 or any(field.holds_format for field in fields)

    return tuple(
        field
        for field in _fields(struct)
        if field.newest > 1 or field.holds_format or any(map(can_decide, field.structs))
    )


def needed_format(struct: msgspec.Struct) -> int:
    """Return the oldest format that has the struct and all of its content. A field at its default needs none."""
    needed = 1
    pending: list[tuple[Any, dict[str | int, int]]] = [(struct, {})]
    # The list grows while it is read. Recursion could raise, as a client chooses how deeply checks are nested.
    for value, new_values in pending:
        if isinstance(value, msgspec.Struct):
            class_: type = type(value)
            needed = max(needed, getattr(class_, "since_format", 1))
            for field in _deciding_fields(class_):
                inner = getattr(value, field.info.name)
                if inner != field.info.default:
                    needed = max(needed, field.since, inner if field.holds_format else 1)
                    pending.append((inner, field.new_values))
        elif isinstance(value, tuple | list):
            pending += ((item, new_values) for item in value)
        elif isinstance(value, dict):
            pending += ((item, new_values) for item in value.items())
        elif isinstance(value, str | int):
            needed = max(needed, new_values.get(value, 1))
    return min(needed, FORMAT_MAX)


def decode_in_format[T](data: bytes | msgspec.Raw, hint: type[T], format_: int) -> T:
    """Decode msgpack as the version of this format does. Raises what ``msgspec.msgpack.decode`` raises."""
    with _building:
        older = type_in_format(hint, format_)
    if older == hint:
        return msgspec.msgpack.decode(data, type=hint)
    known = msgspec.msgpack.decode(data, type=older)
    return msgspec.msgpack.decode(msgspec.msgpack.encode(known), type=hint)


def type_in_format(hint: Any, format_: int, new_values: tuple[Any, ...] = ()) -> Any:
    """Return a type without what later formats added, and without ``new_values``. Structs with additions are copied."""
    origin = get_origin(hint)
    arguments = get_args(hint)
    if _struct_of(hint):
        return _struct_in_format(hint, format_) if _newest_within(hint) > format_ else hint

    if origin is Annotated:
        later = [mark for mark in _marks(hint) if isinstance(mark, Since) and mark.since > format_]
        new_values += tuple(value for mark in later for value in mark.values)
        return Annotated[(type_in_format(arguments[0], format_, new_values), *_marks(hint))]

    if origin is Literal:
        return Literal[tuple(value for value in arguments if value not in new_values)]
    if origin in (Union, UnionType):
        members = (member for member in arguments if _struct_since(member) <= format_)
        return reduce(or_, (type_in_format(member, format_, new_values) for member in members))

    if origin is None:
        return hint
    return GenericAlias(origin, tuple(type_in_format(argument, format_, new_values) for argument in arguments))


_older_structs: dict[tuple[Any, int], type[msgspec.Struct]] = {}
_building = threading.Lock()
"""Keeps another thread from decoding with a struct that does not have its types yet."""


def _struct_in_format(struct: Any, format_: int) -> type[msgspec.Struct]:
    if (struct, format_) in _older_structs:
        return _older_structs[struct, format_]
    class_ = _struct_of(struct)
    assert class_ is not None
    config = class_.__struct_config__
    fields = [field.info for field in _fields(struct) if field.since <= format_]
    older = msgspec.defstruct(
        class_.__name__,
        [(info.name, Any, _default_of(info)) for info in fields],
        rename={info.name: info.encode_name for info in fields},
        kw_only=True,
        frozen=True,
        tag=config.tag,
        tag_field=config.tag_field,
        array_like=config.array_like,
        omit_defaults=config.omit_defaults,
        forbid_unknown_fields=config.forbid_unknown_fields,
    )
    # The types come last, as a struct can hold itself: a check has parts, which have checks.
    # msgspec reads them when it first decodes the struct.
    _older_structs[struct, format_] = older
    older.__annotations__.update({info.name: type_in_format(info.type, format_) for info in fields})
    return older


def _default_of(info: msgspec.structs.FieldInfo) -> Any:
    if info.default_factory is not msgspec.NODEFAULT:
        return msgspec.field(default_factory=info.default_factory)
    return info.default
