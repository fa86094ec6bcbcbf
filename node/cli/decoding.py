"""Decodes the JSON of a node as the structs of ``node.api_types``.

During an upgrade the node may be newer than ``qdns``. So unknown fields are ignored, and a field with a ``Literal`` may
hold any text: look it up with ``get``. Each struct keeps its JSON, which ``--output json`` prints.
"""

import dataclasses
import functools
import operator
from types import UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin

import msgspec

from node.cli.errors import ExitCode, Failure

_SENT = "_sent"
"""The field in which a decoded struct keeps its JSON."""
_HINT = "check that the node has the same version as this program"


def decode[T](shape: type[T], sent: Any) -> T:
    """Return a JSON value as a struct, or as a list of structs. Raises ``Failure`` if it does not fit."""
    try:
        return _convert(shape, sent)
    except msgspec.ValidationError as error:
        raise Failure(
            "cannot read the node's response", ExitCode.UNREACHABLE, facts=[str(error)], hint=_HINT
        ) from None


def decode_result[T](shape: type[T], sent: Any) -> T:
    """Like ``decode``, for the response to a write. The error says that the write need not be repeated."""
    try:
        return _convert(shape, sent)
    except msgspec.ValidationError as error:
        message = "the node accepted the request, but its response cannot be read"
        raise Failure(message, ExitCode.UNKNOWN, facts=[str(error)], hint=_HINT) from None


def as_sent(struct: object) -> Any:
    """Return the JSON of a struct as the node sent it, with the fields that this version does not know."""
    sent = getattr(struct, _SENT, None)
    return msgspec.to_builtins(struct) if sent is None else sent


def _convert[T](shape: type[T], sent: Any) -> T:
    annotation: Any = shape
    value: T = msgspec.convert(sent, _tolerant(annotation))
    _keep_sent(value, sent)
    return value


@functools.cache
def _tolerant(annotation: Any) -> Any:
    """Return a type that accepts new values of a ``Literal``: ``list[Literal["up", "down"]]`` gives ``list[str]``."""
    origin = get_origin(annotation)
    arguments = get_args(annotation)
    if origin is Literal:
        return type(arguments[0])
    if origin in (Union, UnionType):
        return functools.reduce(operator.or_, map(_tolerant, map(_plain, arguments)))
    if origin is not None:
        return origin[tuple(map(_tolerant, map(_plain, arguments)))]
    if isinstance(annotation, msgspec.StructMeta):
        return _tolerant_struct(annotation)
    if isinstance(annotation, type) and dataclasses.is_dataclass(annotation):
        return _tolerant_dataclass(annotation)
    return annotation


def _plain(annotation: Any) -> Any:
    """Return a type without its description for OpenAPI."""
    return get_args(annotation)[0] if get_origin(annotation) is Annotated else annotation


def _tolerant_struct(struct: Any) -> Any:
    """Return a subclass with tolerant fields, and one for its JSON."""
    fields: list[Any] = [
        (field.name, _tolerant(_plain(field.type)), _default_of(field))
        for field in msgspec.structs.fields(struct)
    ]
    return msgspec.defstruct(
        struct.__name__, [*fields, (_SENT, Any, None)], bases=(struct,), kw_only=True, gc=False
    )


def _default_of(field: msgspec.structs.FieldInfo) -> object:
    if field.default_factory is msgspec.NODEFAULT:
        return field.default
    return msgspec.field(default_factory=field.default_factory)


def _tolerant_dataclass(dataclass: Any) -> Any:
    """Return a subclass with tolerant fields. It inherits the defaults and methods."""
    annotations = {field.name: _tolerant(_plain(field.type)) for field in dataclasses.fields(dataclass)}
    return type(dataclass.__name__, (dataclass,), {"__annotations__": annotations})


@functools.cache
def _nested_fields(struct: Any) -> tuple[str, ...]:
    """Return the fields that can hold structs. A status may have 100,000 structs, mostly without such a field."""
    return tuple(name for name, annotation in struct.__annotations__.items() if _has_struct(annotation))


def _has_struct(annotation: Any) -> bool:
    return isinstance(annotation, msgspec.StructMeta) or any(map(_has_struct, get_args(annotation)))


def _keep_sent(value: object, sent: Any) -> None:
    """Give each struct in a value the part of the JSON that it was decoded from."""
    if isinstance(value, msgspec.Struct):
        msgspec.structs.force_setattr(value, _SENT, sent)
        for name in _nested_fields(type(value)):
            if member := sent.get(name):
                _keep_sent(getattr(value, name), member)
    elif isinstance(value, dict):
        for key, item in value.items():
            _keep_sent(item, sent[key])
    elif isinstance(value, list | tuple):
        for item, sent_item in zip(value, sent, strict=True):
            _keep_sent(item, sent_item)
