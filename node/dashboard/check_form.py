"""The fields of a health check in a form. Each kind of check shows, and reads, only its own."""

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from node.api.http.body_data import read_data
from node.api.http.problem_details import Problem, invalid_body
from node.health.check import CHECK_TYPES, OPTIONS, PORTLESS_KINDS, SCHEMES, Check, TlsRequirements
from node.util.fields import Field, keys_of, options, to_data
from node.util.text import is_whole_number

KINDS = {scheme: row.label for scheme, row in CHECK_TYPES.items() if scheme != "composite"}
"""The schemes of checks, with their labels. The form can keep a composite check, but not edit it."""
PORT_SCHEMES = [scheme for scheme, row in CHECK_TYPES.items() if row.default_port is not None]
UNPROBED_SCHEMES = [scheme for scheme, row in CHECK_TYPES.items() if not row.is_probed]
_KEYS_IN_URL = ("query_name", "query_type", "service")
_ESCAPED_KEYS = ("send", "expect")
"""Their fields take escapes such as ``\\r\\n``. A regular expression has the same ones, so it is stored as typed."""
_LOST = r"[\x00-\x1f\x7f]|\A\s|\s\Z"
"""What a field of one line loses: control characters, and white space at either end."""
_ESCAPE = re.compile(r"\\(?:[\\rnt]|x[0-7][0-9a-fA-F]|u(?![dD][89a-fA-F])[0-9a-fA-F]{4})")


class CheckField(NamedTuple):
    """A key of a check, and the schemes that have it."""

    key: Field
    schemes: tuple[str, ...]


def schemes_with(option: str) -> list[str]:
    """Return the schemes whose checks read this field of ``Check``."""
    return [scheme for scheme, kind in SCHEMES.items() if option in OPTIONS[kind]]


def _check_fields() -> list[CheckField]:
    fields = []
    for key in (*(keys_of(Check)[name] for name in _KEYS_IN_URL), *options(Check)):
        schemes = schemes_with(key.attribute)
        if key.name in ("verify", "credentials"):  # without TLS, gRPC has no use for them
            schemes.remove("grpc")
        fields.append(CheckField(key, tuple(schemes)))
    return fields


FIELDS = _check_fields()


def scheme_of(check: Check) -> str:
    """Return the key of ``KINDS`` for a check, or ``composite``."""
    return "grpcs" if check.kind == "grpc" and check.tls else check.kind


def shown_values(check: Check) -> dict[str, str]:
    """Return the text of each field for a check; empty for a default."""
    values = {
        "kind": scheme_of(check),
        "port": "" if check.port == CHECK_TYPES[scheme_of(check)].default_port else str(check.port or ""),
        "path": check.path,
        "command": check.command,
        "lease": f"{check.lease_s}s",
    }
    for key, _ in FIELDS:
        written = key.write(getattr(check, key.attribute))
        values[key.name] = "" if written == key.default and not key.is_flag else key.write_typed(written)
    values |= {name: re.sub(rf"\\|{_LOST}", _write_escape, values[name]) for name in _ESCAPED_KEYS}
    # In a pattern, a backslash before such a character changes nothing, unless it is the second of two.
    values["expect_body"] = re.sub(
        rf"(\\\\)|\\?(?:{_LOST})", lambda match: match[1] or _write_escape(match), check.expect_body
    )
    return values


def _write_escape(match: re.Match[str]) -> str:
    """Return the escape for the last character of a match."""
    character = match[0][-1]
    if character.isascii():
        return character.encode("unicode_escape").decode().replace(" ", r"\x20")
    return rf"\u{ord(character):04x}"


def _read_escapes(text: str) -> str:
    """Replace the escapes of a text with their characters. Any other backslash stays."""
    return _ESCAPE.sub(lambda match: match[0].encode().decode("unicode_escape"), text)


def read_check_fields(sent: Mapping[str, str], present: Check | None) -> dict[str, Any]:
    """Return the written form of the form's check. Raises ``Problem`` with the errors at their fields.

    Options without a field, such as headers, stay as in ``present`` if the new kind of check has them.
    """
    scheme = sent.get("kind", "")
    if present is not None and scheme == present.kind == "composite":
        return to_data(present)
    if scheme not in KINDS:
        raise invalid_body([("/kind", "choose a check type")])
    url_field, url = _read_url(sent, scheme)
    table = {"url": url} | _options_without_field(present, scheme)
    shown = {} if present is None else shown_values(present)
    for key, schemes in FIELDS:
        if scheme not in schemes:
            continue
        text = sent.get(key.name, shown.get(key.name, ""))
        if not text:
            continue
        if text == shown.get(key.name):  # else a pattern with a line break would be saved in another notation
            table[key.name] = key.write(getattr(present, key.attribute))
        else:
            table[key.name] = key.read_typed(_read_escapes(text) if key.name in _ESCAPED_KEYS else text)
    try:
        read_data(Check, table)
    except Problem as problem:
        raise move_errors(problem, {"url": url_field}) from None
    return table


def _read_url(sent: Mapping[str, str], scheme: str) -> tuple[str, str]:
    """Return the field at which an error of the URL belongs, and the URL."""
    if scheme == "none":
        return "kind", "none"
    if scheme in ("exec", "push"):
        field = "command" if scheme == "exec" else "lease"
        return field, f"{scheme}://{sent.get(field, '')}"
    if SCHEMES[scheme] in PORTLESS_KINDS:
        return "kind", f"{scheme}://{{}}"
    port = sent.get("port", "")
    is_optional = bool(CHECK_TYPES[scheme].default_port)
    if (port or not is_optional) and not (is_whole_number(port) and 1 <= int(port) <= 65_535):
        raise invalid_body([("/port", "enter a port from 1 to 65535")])
    url = f"{scheme}://{{}}:{port}" if port else f"{scheme}://{{}}"
    if scheme not in schemes_with("path"):
        return "port", url
    if "://" in sent.get("path", "").partition("?")[0]:
        raise invalid_body([("/path", "enter only the path, such as /health")])
    return "path", f"{url}/{sent.get('path', '').removeprefix('/')}"


def _options_without_field(present: Check | None, scheme: str) -> dict[str, Any]:
    if present is None:
        return {}
    written = to_data(present)
    kept: dict[str, Any] = {
        name: written[name] for name in ("headers", "body") if name in written and scheme in schemes_with(name)
    }
    if "tls" in written and scheme in schemes_with("warn_expiry_days"):
        kept["tls"] = written["tls"] | {"verify": TlsRequirements().verify}  # the field ``verify`` decides
    return kept


def move_errors(problem: Problem, fields: Mapping[str, str]) -> Problem:
    """Return the problem with its errors moved from these keys to other fields. The key "" is the whole object."""
    errors = []
    for error in problem.errors:
        key = error["pointer"].removeprefix("/").partition("/")[0]
        errors.append((f"/{fields[key]}" if key in fields else error["pointer"], error["message"]))
    return invalid_body(errors) if errors else problem
