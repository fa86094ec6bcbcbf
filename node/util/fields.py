"""One struct for each object: it gives cluster.toml, the API, the options of ``qdns``, the form and the reference page.

    class Monitor(Spec, frozen=True):
        name: Annotated[Word, Key("name of the monitor", is_id=True, public=True)]
        interval_ms: Annotated[Duration, Key("time between two probes", name="interval", ge=100, public=True)] = 2000
        tags: Annotated[tuple[Word, ...], Listed, Key("tags", max_length=16, option="--tag", public=True)] = ()
        token: Annotated[str, Key("bearer token", option=None)] = ""

    monitor = validation.read(Monitor, {"name": "shop", "interval": "5s"}, faults)  # Monitor("shop", 5000)
    to_data(monitor)  # {"name": "shop", "interval": "5s", "tags": [], "token": ""}

A value has up to three forms:

- stored: the annotated type, as in the log and the State (5000). Defaults and the limits of ``Key`` are stored values.
- written: in TOML and JSON ("5s"). ``Text`` converts it, also for references to secrets and files.
- typed: in an option or a form ("5"). ``Field.read_typed`` makes the written form of it.

Tuples are lists, and a ``Spec`` in a ``Spec`` is a nested table. A field without a ``Key`` is only stored. A
``ClassVar`` with a ``Key`` is only written, and ``from_keys`` and ``to_keys`` translate it.
"""

import functools
import json
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import KW_ONLY, dataclass, replace
from types import NoneType, UnionType
from typing import Annotated, Any, ClassVar, Literal, Self, Union, get_args, get_origin, get_type_hints

import msgspec

from node.util import validation
from node.util.text import split_list
from node.util.validation import (
    INVALID,
    DocumentError,
    DocumentErrors,
    Listed,
    Model,
    Path,
    Readers,
    Text,
    ValueLimits,
)

HIDDEN = "(hidden)"
"""Replaces a value that may be secret."""
Schema = dict[str, Any]
_ACRONYMS = ("ns", "tls", "tsig", "ttl", "url")


@dataclass(frozen=True, slots=True)
class Key(ValueLimits):
    """In ``Annotated``: makes a field a key. ``text`` describes it, in Markdown and without a final dot."""

    text: str
    _: KW_ONLY
    name: str = ""
    """Name of the key, if it is not that of the field."""
    since: int = 1
    """The format that added the key; see ``node.util.since``."""
    public: bool = False
    """Whether the value is never a secret, so that bug reports and clients that only read may see it."""
    hide: Callable[[Any], Any] | None = None
    """Removes the secret part of a written value. Without it, the whole value is hidden."""
    is_id: bool = False
    """Whether the key names the object. The API has it in the path, and ``qdns`` as an argument."""
    optional: bool = False
    """Whether the key may be missing although the field has no default; ``from_keys`` supplies the value."""
    required: bool = False
    """Whether people must write the key although the field has a default."""
    option: str | None = ""
    """Option of ``qdns``, if it is not ``--`` and the name. None: no option and no field in the form."""
    group: str = "Other"
    """Heading in the form."""
    label: str = ""
    """Label in a form, if the name does not make a good one."""
    hint: str | None = None
    """Help in a form, if ``text`` does not suit it: plain text without a final dot, or empty for none."""
    choice_labels: tuple[str, ...] = ()
    """What a form shows for the possible words, in their order."""
    example: Any = None
    """A written value, for the message about a missing key and as a hint in the form."""


@dataclass(frozen=True, slots=True)
class Typed:
    """In ``Annotated``: how people type the value. ``function`` returns the written form, or raises ``ValueError``."""

    metavar: str
    function: Callable[[str], Any] | None = None
    write: Callable[[Any], str] | None = None
    """The inverse of ``function``, for values that ``write_typed`` cannot convert."""
    is_lines: bool = False
    """Whether a form offers several lines."""


Inline = object()
"""In ``Annotated``: the keys of this ``Spec`` are written in the table around it."""


class BadSpecKey(ValueError):
    """An error of ``Spec.from_keys``. ``key`` is empty if the table as a whole is wrong."""

    code: ClassVar[validation.Code] = "invalid-value"

    def __init__(self, message: str, key: str = "", suggestion: str = "") -> None:
        super().__init__(message)
        self.key = key
        self.suggestion = suggestion


class Spec(Model, msgspec.Struct, frozen=True, omit_defaults=True):
    """An object that operators define. ``problems`` has the rules between its keys."""

    @staticmethod
    def short_form(text: str) -> dict[str, Any]:
        """Return the table that a text is short for. Only a ``Spec`` that overrides this can be written as one text."""
        raise NotImplementedError

    @classmethod
    def has_short_form(cls) -> bool:
        """Return whether the object can be written as one text."""
        return cls.short_form is not Spec.short_form

    @classmethod
    def from_keys(cls, values: dict[str, Any]) -> Self:
        """Return the object for the stored values of the given keys, by field name. Raises ``BadSpecKey``."""
        return cls(**values)

    def to_keys(self) -> dict[str, Any]:
        """Return the stored values of the keys to write, by field name."""
        return msgspec.structs.asdict(self)

    @classmethod
    def readers(cls) -> Readers:
        """Read a table, or the short form."""
        if not cls.has_short_form():
            return {dict: functools.partial(_read_table, cls)}
        return {str: functools.partial(_read_short_form, cls), dict: functools.partial(_read_table, cls)}


@dataclass(frozen=True)
class Field:
    """A key of a struct. ``name`` is what operators write, ``attribute`` the name in Python."""

    name: str
    attribute: str
    annotation: Any
    key: Key
    is_required: bool
    default: Any
    """Written form; None if there is no default."""

    @functools.cached_property
    def readers(self) -> Readers:
        """The functions that read a written value, by its type."""
        return validation.readers_of(self.annotation)

    @functools.cached_property
    def write(self) -> Callable[[Any], Any]:
        """The function that makes the written form of a stored value."""
        return _writer(self.annotation)

    @functools.cached_property
    def nested(self) -> type[Model] | None:
        """The struct of the tables in the value, if there are any."""
        return next(_iter_models(self.annotation), None)

    @property
    def choices(self) -> tuple[str, ...]:
        """The possible words, if there is a fixed set."""
        kind, _ = _written_type(self.annotation)
        if get_origin(kind) in (Union, UnionType) and get_args(kind)[1:] == (NoneType,):
            kind = get_args(kind)[0]
        return get_args(kind) if get_origin(kind) is Literal else ()

    @property
    def is_flag(self) -> bool:
        """Whether the value is true or false."""
        return set(self.readers) == {bool}

    @property
    def is_list(self) -> bool:
        """Whether the value is a list."""
        return list in self.readers

    @property
    def flag(self) -> str:
        """The option of ``qdns``, such as ``--ttl-min``. A flag that is true by default begins with ``--no-``."""
        prefix = "--no-" if self.default is True else "--"
        return self.key.option or prefix + self.name.replace("_", "-")

    @property
    def label(self) -> str:
        """The label in a form, such as ``Max answers``."""
        label = " ".join(word.upper() if word in _ACRONYMS else word for word in self.name.split("_"))
        return self.key.label or label[0].upper() + label[1:]

    @property
    def hint(self) -> str:
        """The help in a form, without a final dot."""
        return self.help if self.key.hint is None else self.key.hint

    @property
    def labelled_choices(self) -> dict[str, str]:
        """The possible words, each with what a form shows for it."""
        return dict(zip(self.choices, self.key.choice_labels or self.choices, strict=True))

    @property
    def metavar(self) -> str:
        """The word that stands for the value in ``--help``."""
        typed = _find_mark(self.annotation, Typed)
        if typed is not None:
            return typed.metavar
        return "N" if set(self.readers) == {int} else "TEXT"

    @property
    def help(self) -> str:
        """The description as a sentence without Markdown and without a final dot."""
        text = re.sub(r"; see \[[^\]]*\]\([^)]*\)$", "", self.key.text)  # it leads nowhere without its link
        text = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", text).replace("`", "")
        return text[0].upper() + text[1:] if self.key.text[0].isalpha() else text

    def read_typed(self, text: str) -> Any:
        """Return the written form of typed input, with all items for a list. Raises ``ValueError``."""
        typed = _find_mark(self.annotation, Typed)
        if typed is not None and typed.function is not None:
            return typed.function(text)
        if self.is_list:
            kind, _ = _written_type(self.annotation)
            item_readers = validation.readers_of(get_args(kind)[0])
            return [_read_word(word, item_readers) for word in split_list(text)]
        return _read_word(text, self.readers)

    def write_typed(self, value: Any) -> str:
        """Return a written value as people type it; None is the empty text."""
        typed = _find_mark(self.annotation, Typed)
        if typed is not None and typed.write is not None and value is not None:
            return typed.write(value)
        return write_typed(value)

    @property
    def is_lines(self) -> bool:
        """Whether a form offers several lines for the value."""
        typed = _find_mark(self.annotation, Typed)
        return typed is not None and typed.is_lines


def _read_word(word: str, readers: Readers) -> Any:
    if bool in readers and word in ("on", "off"):
        return word == "on"
    if int in readers and re.fullmatch(r"-?[0-9]{1,18}", word):
        return int(word)
    return word


def write_typed(value: Any) -> str:
    """Return a written value as people type it; a table is its values with slashes between them."""
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, list | tuple):
        return " ".join(map(write_typed, value))
    if isinstance(value, dict):
        return "/".join(map(write_typed, value.values()))
    return "" if value is None else str(value)


def keys_of(model: type[Model]) -> Mapping[str, Field]:
    """Return the keys of a struct by name: its own in the order of declaration, then the inherited ones."""
    struct: type = model  # mypy does not see that a class is hashable
    return _find_keys(struct)


@functools.cache
def _find_keys(model: type) -> Mapping[str, Field]:
    assert issubclass(model, msgspec.Struct)
    annotations = get_type_hints(model, include_extras=True)
    stored = {field.name: field for field in msgspec.structs.fields(model)}
    keys: dict[str, Field] = {}
    for attribute in dict.fromkeys((*model.__annotations__, *annotations)):
        annotation = annotations[attribute]
        if get_origin(annotation) is ClassVar:
            (annotation,) = get_args(annotation)
        kind, marks = _split(annotation)
        if Inline in marks:
            keys |= keys_of(kind)
        key = _find_mark(annotation, Key)
        if key is None:
            continue
        lacks_default = attribute in stored and stored[attribute].required
        is_required = key.required or (lacks_default and not key.optional)
        default: Any
        if key.required:
            default = msgspec.NODEFAULT
        elif attribute not in stored:
            default = getattr(model, attribute, msgspec.NODEFAULT)
        elif stored[attribute].default_factory is not msgspec.NODEFAULT:
            default = stored[attribute].default_factory()
        else:
            default = stored[attribute].default
        written = None if default is msgspec.NODEFAULT else _writer(annotation)(default)
        name = key.name or attribute
        keys[name] = Field(name, attribute, annotation, key, is_required, written)
    return keys


def _split(annotation: Any) -> tuple[Any, tuple[Any, ...]]:
    """Return the type in an annotation, and its marks."""
    if get_origin(annotation) is not Annotated:
        return annotation, ()
    kind, *marks = get_args(annotation)
    return kind, tuple(marks)


def _find_mark[M](annotation: Any, mark_type: type[M]) -> M | None:
    _, marks = _split(annotation)
    return next((mark for mark in marks if isinstance(mark, mark_type)), None)


def _written_type(annotation: Any) -> tuple[Any, tuple[Any, ...]]:
    """Return the type of the written form, and the marks."""
    kind, marks = _split(annotation)
    text = _find_mark(annotation, Text)
    return (kind if text is None else text.written), marks


def _iter_models(annotation: Any) -> Iterator[type[Model]]:
    kind, _ = _written_type(annotation)
    if isinstance(kind, type) and issubclass(kind, Model):
        yield kind
    for argument in get_args(kind):
        yield from _iter_models(argument)


# --- reading and checking -------------------------------------------------------------------------


def _read_short_form(spec: type[Spec], text: str, path: Path, faults: DocumentErrors) -> Any:
    inner = DocumentErrors()
    parsed = _read_table(spec, spec.short_form(text), (), inner)
    faults += [replace(fault, path=path) for fault in inner]  # the text has no keys to point at
    return INVALID if inner else parsed


def _read_table(spec: type[Spec], table: dict[str, Any], path: Path, faults: DocumentErrors) -> Any:
    """Read a table. A key that is null counts as missing, and an invalid optional key gets its default."""
    if len(table) > validation.KEYS_MAX:
        faults.append(DocumentError(path, f"has {len(table)} keys; the limit is {validation.KEYS_MAX}"))
        return INVALID

    keys = keys_of(spec)
    count_before = len(faults)
    values = {}
    for name, written in table.items():
        if name not in keys:
            faults.append(
                DocumentError(
                    (*path, name),
                    message="is not a key here",
                    code="unknown-key",
                    given=name,
                    choices=tuple(keys),
                )
            )
            faults.dropped.add((*path, name))
        elif written is not None:
            value = validation.read_value(keys[name].readers, written, (*path, name), faults)
            if value is INVALID:
                faults.dropped.add((*path, name))
            else:
                values[keys[name].attribute] = value

    missing = [field.name for field in keys.values() if field.is_required and field.attribute not in values]
    if missing:
        faults += [
            DocumentError((*path, name), "is required", "missing-key")
            for name in missing
            if table.get(name) is None
        ]
        return INVALID

    try:
        parsed = spec.from_keys(values)
        errors = [BadSpecKey(message, name) for name, message in parsed.problems()]
    except BadSpecKey as error:
        errors = [error]
    if not errors:
        return parsed

    has_bad_keys = len(faults) > count_before
    for bad in errors:
        if bad.key or not has_bad_keys:  # what is wrong with the whole may follow from a key that was left out
            # A key can be a path into a nested table, such as "tls/warn_expiry".
            where = (*path, *bad.key.split("/")) if bad.key else path
            faults.append(DocumentError(where, str(bad), bad.code, hint=bad.suggestion))
    return INVALID


def find_problem(spec: Spec) -> str | None:
    """Return why a stored object is invalid, or None. Decoding a log entry checks only the types."""
    for field in _checked_fields(type(spec)):
        value = getattr(spec, field.attribute)
        problem = field.key.problem(value, field.write)
        if problem:
            return f"{field.name} {problem}"
        if field.nested is None:
            continue
        for inner in value if isinstance(value, tuple) else (value,):
            if isinstance(inner, Spec) and (problem := find_problem(inner)):
                return f"{field.name}: {problem}"
    for name, message in spec.problems():
        return f"{name} {message}".lstrip()
    return None


def fields_of_type(spec: type[Spec], own: str, keys_by_type: Mapping[Any, str]) -> list[Field]:
    """Return the keys that an object of the type ``own`` can have.

    ``keys_by_type`` lists the keys that depend on the type, as in ``{"webhook": "url! secret"}``. A key that
    ends with ``!`` is required.
    """
    own_words = keys_by_type[own].split()
    dependent_names = " ".join(keys_by_type.values()).replace("!", "").split()
    fields = []
    for name, field in keys_of(spec).items():
        if f"{name}!" in own_words:
            fields.append(replace(field, is_required=True))
        elif name in own_words or name not in dependent_names:
            fields.append(field)
    return fields


def type_problems(
    spec: Spec, what: str, own: str, keys_by_type: Mapping[Any, str]
) -> Iterator[tuple[str, str]]:
    """Check the keys that depend on the type; see ``fields_of_type``. ``what`` begins the messages."""
    own_fields = {field.name: field for field in fields_of_type(type(spec), own, keys_by_type)}
    keys = keys_of(type(spec))
    given = [
        name for name, field in keys.items() if field.write(getattr(spec, field.attribute)) != field.default
    ]
    for name, field in own_fields.items():
        if field.is_required and name not in given:
            yield "", f'{what} needs the key "{name}", for example {name} = {json.dumps(field.key.example)}'
    own_names = ", ".join(keys_by_type[own].replace("!", "").split())
    for name in given:
        if name not in own_fields:
            yield name, f'{what} does not support the key "{name}"; its own keys: {own_names}'


@functools.cache
def _checked_fields(spec: type[Spec]) -> tuple[Field, ...]:
    stored = (field for field in keys_of(spec).values() if field.attribute in spec.__struct_fields__)
    return tuple(field for field in stored if field.key.has_limits or field.nested is not None)


# --- writing --------------------------------------------------------------------------------------


def to_data(spec: Spec) -> dict[str, Any]:
    """Return the written form of an object, which ``validation.read`` reads."""
    values = spec.to_keys()
    keys = keys_of(type(spec)).values()
    return {field.name: field.write(values[field.attribute]) for field in keys if field.attribute in values}


def _writer(annotation: Any) -> Callable[[Any], Any]:
    text = _find_mark(annotation, Text)
    if text is not None:
        return text.write
    kind, _ = _split(annotation)
    origin = get_origin(kind)
    arguments = get_args(kind)
    if origin in (tuple, list):
        write_item = _writer(arguments[0])
        return lambda items: [write_item(item) for item in items]
    if origin in (Union, UnionType) and NoneType in arguments:
        write_value = _writer(arguments[0])
        return lambda value: None if value is None else write_value(value)
    return _write_plain


def _write_plain(value: Any) -> Any:
    return to_data(value) if isinstance(value, Spec) else value


def hide_secrets(model: type[Model], data: Mapping[str, Any]) -> dict[str, Any]:
    """Return a written object with ``HIDDEN`` for all that is not public. Unknown keys are left out."""
    keys = keys_of(model)
    return {name: _hide(keys[name], value) for name, value in data.items() if name in keys}


def _hide(field: Field, value: Any) -> Any:
    if isinstance(value, list):
        return [_hide(field, item) for item in value]
    if isinstance(value, dict) and field.nested is not None:
        return hide_secrets(field.nested, value)
    if field.key.public or value == field.default:
        return value
    if field.key.hide is not None:
        return field.key.hide(value)
    return dict.fromkeys(value, HIDDEN) if isinstance(value, dict) else HIDDEN


# --- options, forms and documents -----------------------------------------------------------------


def options(spec: type[Spec]) -> list[Field]:
    """Return the keys that people type."""
    return [field for field in keys_of(spec).values() if field.key.option is not None and not field.key.is_id]


def form_fields(spec: type[Spec]) -> dict[str, list[Field]]:
    """Return the fields of a form by their heading."""
    groups: dict[str, list[Field]] = {}
    for field in options(spec):
        groups.setdefault(field.key.group, []).append(field)
    return groups


def json_schemas(model: type[Model], ref_template: str = "#/$defs/{name}") -> dict[str, Schema]:
    """Return the JSON Schemas of the written form of a struct and of those in it, by class name."""
    schemas: dict[str, Schema] = {}
    pending = [model]
    while pending:
        table = pending.pop()
        if table.__name__ in schemas:
            continue
        properties = {}
        for name, field in keys_of(table).items():
            properties[name] = _schema(field.annotation, ref_template) | {"description": field.key.text}
            if field.default is not None:
                properties[name]["default"] = field.default
            pending += _iter_models(field.annotation)
        schemas[table.__name__] = {
            "title": table.__name__,
            "description": (table.__doc__ or "").partition("\n")[0],
            "type": "object",
            "properties": properties,
            "required": [name for name, field in keys_of(table).items() if field.is_required],
            "additionalProperties": False,
        }
    return schemas


_JSON_TYPES = {str: "string", int: "integer", float: "number", bool: "boolean"}
_JSON_LIMITS = {
    "integer": {"ge": "minimum", "le": "maximum"},
    "string": {"min_length": "minLength", "max_length": "maxLength", "pattern": "pattern"},
    "array": {"min_length": "minItems", "max_length": "maxItems"},
}


def _schema(annotation: Any, ref_template: str) -> Schema:
    kind, marks = _written_type(annotation)
    origin = get_origin(kind)
    arguments = get_args(kind)
    if origin in (Union, UnionType):
        forms = [_schema(argument, ref_template) for argument in arguments if argument is not NoneType]
        return forms[0] if len(forms) == 1 else {"anyOf": forms}
    if origin is Literal:
        return {"enum": list(arguments)}
    if origin is dict:
        return {"type": "object", "additionalProperties": _schema(arguments[1], ref_template)}
    schema: Schema
    if origin in (list, tuple):
        schema = {"type": "array", "items": _schema(arguments[0], ref_template)}
    elif issubclass(kind, Model):
        schema = {"$ref": ref_template.format(name=kind.__name__)}
        if issubclass(kind, Spec) and kind.has_short_form():
            return {"anyOf": [{"type": "string"}, schema]}
        return schema
    else:
        schema = {"type": _JSON_TYPES[kind]}
    for limit, keyword in _JSON_LIMITS.get(schema["type"], {}).items():
        for mark in marks:
            if getattr(mark, limit, None) is not None:
                schema[keyword] = getattr(mark, limit)
    if Listed in marks:
        schema["type"] = ["array", "string"]
    return schema


def reference(model: type[Model], without: type[Model] | None = None) -> str:
    """Return the Markdown table of the keys of a struct, except for those that ``without`` has too."""
    lines = ["| key | value | default | meaning |", "|---|---|---|---|"]
    for name, field in keys_of(model).items():
        if without is not None and name in keys_of(without):
            continue
        default = ""
        if field.is_required:
            default = "required"
        elif field.default not in (None, "", {}, []):
            default = f"`{json.dumps(field.default, ensure_ascii=False)}`"
        value = " or ".join(dict.fromkeys(_describe(_schema(field.annotation, ""))))
        lines.append(f"| `{name}` | {value} | {default} | {field.key.text} |")
    return "\n".join(lines)


_WORDS = {"string": "text", "integer": "number", "number": "number", "boolean": "`true`, `false`"}


def _describe(schema: Schema) -> Iterator[str]:
    """Yield the forms that a value can have, in words."""
    if "anyOf" in schema:
        for form in schema["anyOf"]:
            yield from _describe(form)
    elif "enum" in schema:
        yield ", ".join(f"`{word}`" for word in schema["enum"])
    elif "minimum" in schema and "maximum" in schema:
        yield f"{schema['minimum']} to {schema['maximum']}"
    elif "items" in schema:
        yield "list"
    else:
        yield _WORDS.get(schema.get("type", ""), "table")
