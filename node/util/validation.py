"""Read JSON or TOML data as msgspec structs, and report all faults at once; msgspec reports the first one alone."""

import functools
import json
import operator
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, NamedTuple, Union, get_args, get_origin

import msgspec

from node.util.text import format_duration

Path = tuple[str | int, ...]
Code = Literal["unknown-key", "missing-key", "wrong-type", "invalid-value", "bad-healthcheck"]
FAULTS_MAX = 5_000
"""After this number of faults, the rest of a list is not read."""
KEYS_MAX = 200
INTEGER_BITS_MAX = 63
"""Maximum size of an integer, so that the log can hold it."""
_KINDS = {
    str: "a string",
    int: "a whole number",
    float: "a number",
    bool: "true or false",
    list: "a list",
    dict: "an object",
    NoneType: "null",
}
_LIMITS: Mapping[str, tuple[Callable[[Any, Any], object], str]] = {
    "ge": (operator.ge, "be at least"),
    "gt": (operator.gt, "be greater than"),
    "le": (operator.le, "be at most"),
    "lt": (operator.lt, "be less than"),
    "min_length": (lambda value, limit: len(value) >= limit, "have a length of at least"),
    "max_length": (lambda value, limit: len(value) <= limit, "have a length of at most"),
    "pattern": (lambda value, limit: re.fullmatch(limit, value), "match"),
}


class Model:
    """A mixin for the structs that ``read`` builds.

    It is not a ``msgspec.Struct`` itself, so that both frozen and mutable structs can use it.
    """

    __slots__ = ()

    def problems(self) -> Iterable[tuple[str, str]]:
        """Return the violations of rules that involve several keys.

        Each violation is a key and a sentence. An empty key stands for the whole table.
        """
        return ()

    @classmethod
    def completed(cls, data: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return the data to read, with the values that follow from other keys filled in."""
        return data

    @classmethod
    def readers(cls) -> "Readers":
        """Return the functions that read it."""
        assert issubclass(cls, msgspec.Struct)
        return {dict: functools.partial(_model, cls)}


@dataclass(frozen=True, slots=True)
class Parse:
    """In ``Annotated``: makes the value from what was given. The function can raise ``ValueError``."""

    function: Callable[[Any], Any]


@dataclass(frozen=True, slots=True)
class Text(Parse):
    """Marks, in ``Annotated``, a value that is written differently than it is stored.

    The annotated type is the stored one. ``function`` makes the stored value from a value of the type ``written``.
    """

    write: Callable[[Any], Any]
    written: Any = str


@dataclass(frozen=True, slots=True, kw_only=True)
class ValueLimits:
    """Limits of the stored value, for use in ``Annotated``.

    Unlike the limits of ``msgspec.Meta``, they do not prevent a value that breaks them from being decoded.
    """

    ge: int | None = None
    le: int | None = None
    min_length: int | None = None
    max_length: int | None = None

    @property
    def has_limits(self) -> bool:
        """Whether any limit is set."""
        return (self.ge, self.le, self.min_length, self.max_length) != (None, None, None, None)

    def problem(self, value: Any, write: Callable[[Any], Any] = str) -> str | None:
        """Return the limit that the value breaks, or None. ``write`` gives a limit its unit."""
        if value is None:
            return None
        if self.ge is not None and value < self.ge:
            return f"must be at least {write(self.ge)}"
        if self.le is not None and value > self.le:
            return f"must be at most {write(self.le)}"
        if self.min_length is not None and len(value) < self.min_length:
            return f"must have a length of at least {self.min_length}"
        if self.max_length is not None and len(value) > self.max_length:
            return f"must have a length of at most {self.max_length}"
        return None


@dataclass(frozen=True, slots=True)
class Require:
    """In ``Annotated``: a function that raises ``ValueError`` for an invalid value, and changes nothing."""

    function: Callable[[Any], Any]


Listed = msgspec.Meta(extra_json_schema={"$comment": "or one text"})
"""In ``Annotated``: a list that may be written as one text."""


@dataclass(frozen=True, slots=True)
class DocumentError:
    """An error at a path. ``choices`` has the keys or values that are possible in place of ``given``."""

    path: Path
    message: str
    code: Code = "invalid-value"
    given: object = None
    choices: tuple[Any, ...] = ()
    hint: str = ""


class DocumentErrors(list[DocumentError]):
    """The errors in a document. ``dropped`` has the paths of the values that were left out because of them."""

    def __init__(self) -> None:
        super().__init__()
        self.dropped: set[Path] = set()


Reader = Callable[[Any, Path, DocumentErrors], Any]
Readers = Mapping[type, Reader]
"""The readers of one annotation by the type of the written value; ``object`` stands for any type."""
INVALID: Any = object()
"""What a reader returns for a value that it has reported; None is a valid value."""


def read[M](model: type[M], value: object, faults: DocumentErrors) -> M | None:
    """Return the value as this model, or None if errors prevent building it.

    Invalid optional keys get their defaults.
    """
    parsed = read_value(_readers_of_model(model), value, (), faults)
    return None if parsed is INVALID else parsed


def read_value(readers: Readers, value: Any, path: Path, faults: DocumentErrors) -> Any:
    """Return the value as the reader of its type makes it, or ``INVALID``."""
    reader = readers.get(type(value)) or readers.get(object)
    if reader is not None:
        return reader(value, path, faults)
    expected = " or ".join(dict.fromkeys(_KINDS[kind] for kind in readers if kind is not NoneType))
    # Other numbers are not shown: a secret may have been written without quotes.
    is_shown = isinstance(value, bool) or (isinstance(value, float) and int in readers)
    given = str(value).lower() if is_shown else _KINDS.get(type(value), "a date or time")
    message = f"must be {expected}, not {given}"
    faults.append(DocumentError(path, message, "wrong-type"))
    return INVALID


def readers_of(kind: Any) -> Readers:
    """Return the functions that read a value of this annotation."""
    origin = get_origin(kind)
    arguments = get_args(kind)
    if origin is Annotated:
        written = next((mark.written for mark in arguments if isinstance(mark, Text)), arguments[0])
        readers = {given: _marked(reader, arguments[1:]) for given, reader in readers_of(written).items()}
        if Listed in arguments:
            readers[str] = functools.partial(_text, readers[list])
        return readers
    if origin in (Union, UnionType):
        readers = {}
        for member in arguments:  # of two members with the same written type, the last one reads it
            readers.update(readers_of(member))
        return readers

    if origin is Literal:
        return dict.fromkeys(map(type, arguments), functools.partial(_choice, arguments))
    if origin is list:
        return {list: functools.partial(_list, readers_of(arguments[0]))}
    if origin is tuple:
        return {list: functools.partial(_tuple, readers_of(arguments[0]))}
    if origin is dict:
        return {dict: functools.partial(_dict, readers_of(arguments[1]))}

    if isinstance(kind, type) and issubclass(kind, Model):
        return kind.readers()
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return {dict: functools.partial(_model, kind)}

    if kind is float:
        return {float: _same, int: _same}
    if kind is int:
        return {int: _integer}
    return {object if kind is Any else kind: _same}


_readers_of_model: Callable[[type], Readers] = functools.cache(readers_of)


def _same(value: Any, _path: Path, _faults: DocumentErrors) -> Any:
    return value


def _integer(value: int, path: Path, faults: DocumentErrors) -> Any:
    if value.bit_length() <= INTEGER_BITS_MAX:
        return value
    faults.append(DocumentError(path, "is too large a number"))
    return INVALID


def _choice(choices: tuple[Any, ...], value: Any, path: Path, faults: DocumentErrors) -> Any:
    if value in choices:
        return value
    faults.append(DocumentError(path, f"{json.dumps(value)} is not allowed here", given=value, choices=choices))
    return INVALID


def _text(read_list: Reader, value: str, path: Path, faults: DocumentErrors) -> Any:
    """Read a text as a list of this one item."""
    inner = DocumentErrors()
    items = read_list([value], (), inner)
    faults += [replace(fault, path=path) for fault in inner]
    return items


def _list(item_readers: Readers, value: list[Any], path: Path, faults: DocumentErrors) -> Any:
    parsed = []
    for number, written in enumerate(value):
        if len(faults) > FAULTS_MAX:
            break
        item = read_value(item_readers, written, (*path, number), faults)
        if item is not INVALID:
            parsed.append(item)
        elif dict not in item_readers:
            return INVALID
        else:
            # Only the bad table is left out, so that the rules between the others can still be checked.
            faults.dropped.add((*path, number))
    return parsed


def _tuple(item_readers: Readers, value: list[Any], path: Path, faults: DocumentErrors) -> Any:
    items = _list(item_readers, value, path, faults)
    return INVALID if items is INVALID else tuple(items)


def _dict(value_readers: Readers, value: dict[str, Any], path: Path, faults: DocumentErrors) -> Any:
    parsed = {key: read_value(value_readers, item, (*path, key), faults) for key, item in value.items()}
    faults.dropped.update((*path, key) for key, item in parsed.items() if item is INVALID)
    return {key: item for key, item in parsed.items() if item is not INVALID}


class _MetaLimit(NamedTuple):
    is_within: Callable[[Any, Any], Any]
    limit: Any
    words: str
    shows_length: bool


def _find_meta_limits(marks: tuple[Any, ...]) -> list[_MetaLimit]:
    limits = []
    for mark in marks:
        if isinstance(mark, msgspec.Meta):
            for name, (is_within, words) in _LIMITS.items():
                limit = getattr(mark, name)
                if limit is not None:
                    limits.append(_MetaLimit(is_within, limit, words, shows_length=name == "max_length"))
    return limits


def _marked(reader: Reader, marks: tuple[Any, ...]) -> Reader:
    """Return a reader that also checks ``msgspec.Meta``, ``ValueLimits`` and what ``Parse`` and ``Require`` say."""
    limits = _find_meta_limits(marks)
    steps = [mark for mark in marks if isinstance(mark, Parse | Require)]
    stored_limits = next((mark for mark in marks if isinstance(mark, ValueLimits) and mark.has_limits), None)
    write = next((mark.write for mark in marks if isinstance(mark, Text)), str)
    if not limits and not steps and stored_limits is None:
        return reader

    return _checking_reader(reader, limits, steps, stored_limits, write)


def _write_limit(limit: Any, path: Path) -> str:
    """Write a limit. One on a key in seconds gets its unit, as options and forms take such a value as ``30d``."""
    if path and str(path[-1]).endswith("_s") and isinstance(limit, int | float) and limit >= 60:
        return f"{limit} seconds ({format_duration(limit, units=4, in_words=True)})"
    return str(limit)


def _checking_reader(
    reader: Reader,
    limits: list[_MetaLimit],
    steps: list[Parse | Require],
    stored_limits: ValueLimits | None,
    write: Callable[[Any], Any],
) -> Reader:
    """Return a reader that checks ``limits`` on the value as written, and ``stored_limits`` after the ``steps``."""

    def read_marked(value: Any, path: Path, faults: DocumentErrors) -> Any:
        # A list that is too long is refused before its items cost time.
        if stored_limits is not None and isinstance(value, list) and (problem := stored_limits.problem(value)):
            faults.append(DocumentError(path, problem))
            return INVALID

        parsed = reader(value, path, faults)
        if parsed is INVALID:
            return INVALID

        for is_within, limit, words, shows_length in limits:
            if not is_within(value, limit):
                length = f", not {len(value)}" if shows_length else ""
                faults.append(DocumentError(path, f"must {words} {_write_limit(limit, path)}{length}"))
                return INVALID

        try:
            for step in steps:
                if isinstance(step, Parse):
                    parsed = step.function(parsed)
                else:
                    step.function(parsed)
        except ValueError as error:
            faults.append(DocumentError(path, str(error)))
            return INVALID

        if (
            stored_limits is not None
            and not isinstance(value, list)
            and (problem := stored_limits.problem(parsed, write))
        ):
            faults.append(DocumentError(path, problem))
            return INVALID
        return parsed

    return read_marked


@functools.cache
def _fields(model: type[msgspec.Struct]) -> tuple[Mapping[str, Readers], frozenset[str], Mapping[str, Any]]:
    """Return the reader of each key, the required keys, and the defaults that are parsed like input."""
    readers = {}
    required = set()
    defaults = {}
    for field in msgspec.structs.fields(model):
        readers[field.encode_name] = readers_of(field.type)
        if field.required:
            required.add(field.encode_name)
            continue
        written = field.default_factory() if field.default is msgspec.NODEFAULT else field.default
        parsed = read_value(
            readers[field.encode_name],
            list(written) if isinstance(written, tuple) else written,
            (),
            DocumentErrors(),
        )
        if parsed is not INVALID and parsed != written:  # a default with ``Text`` has the stored form already
            defaults[field.encode_name] = parsed
    return readers, frozenset(required), defaults


def _model(model: type[msgspec.Struct], value: dict[str, Any], path: Path, faults: DocumentErrors) -> Any:
    """Read an object. Only a ``Model`` without ``forbid_unknown_fields`` ignores unknown keys."""
    fields, required, defaults = _fields(model)
    if len(value) > KEYS_MAX:
        faults.append(DocumentError(path, f"has {len(value)} keys; the limit is {KEYS_MAX}"))
        return INVALID

    count_before = len(faults)
    values = dict(defaults)
    written = model.completed(value) if issubclass(model, Model) else value
    for key, given in written.items():
        readers = fields.get(key)
        if readers is not None:
            is_plain = readers.get(type(given)) is _same  # saves two calls for most values of a large request
            parsed = given if is_plain else read_value(readers, given, (*path, key), faults)
            if parsed is INVALID:
                faults.dropped.add((*path, key))
            else:
                values[key] = parsed
        elif not issubclass(model, Model) or model.__struct_config__.forbid_unknown_fields:
            faults.append(
                DocumentError(
                    (*path, key),
                    message="is not a key here",
                    code="unknown-key",
                    given=key,
                    choices=tuple(fields),
                )
            )
            faults.dropped.add((*path, key))

    missing = required - values.keys()
    if missing:
        faults += [
            DocumentError((*path, key), "is required", "missing-key")
            for key in fields
            if key in missing and key not in written
        ]
        return INVALID

    if model.__struct_fields__ != model.__struct_encode_fields__:
        names = dict(zip(model.__struct_encode_fields__, model.__struct_fields__, strict=True))
        values = {names[key]: parsed for key, parsed in values.items()}
    struct = model(**values)
    problems = list(struct.problems()) if isinstance(struct, Model) else []
    if not problems:
        return struct

    reported = {fault.path for fault in faults[count_before:]}
    for key, message in problems:
        if key and (*path, key) not in reported:
            faults.append(DocumentError((*path, key), message))
        elif not key and not reported:  # a problem of the whole table may follow from a bad key
            faults.append(DocumentError(path, message))
    return INVALID
