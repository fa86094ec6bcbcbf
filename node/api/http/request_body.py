"""JSON bodies, If-Match and If-None-Match.

An object's ETag is the log index of its last change in double quotes. The condition is checked when
the command is applied; here it is only read.
"""

import codecs
import re
from collections.abc import Callable
from typing import Any

import msgspec

from node.api.http.body_data import read_data
from node.api.http.field_limits import check_fields, nesting_problem
from node.api.http.http_types import Request, etag
from node.api.http.problem_details import Problem, invalid_body
from node.util import validation
from node.util.cancellation import raise_if_cancelled
from node.util.text import is_whole_number


class Body(validation.Model, msgspec.Struct, forbid_unknown_fields=True):
    """A body of ``/v1``."""

    def __post_init__(self) -> None:
        """Let other threads run between the objects of a long body."""
        raise_if_cancelled()


def read_model[Model](model: type[Model], request: Request) -> Model:
    """Read the body as this model, or list of models. Raises ``Problem`` with all errors and their JSON pointers."""
    return read_data(model, _read_json(request.body))


def read_optional_model[Model: Body](model: type[Model], request: Request) -> Model:
    """Like ``read_model``, but a request without a body has the defaults."""
    return read_model(model, request) if request.body else model()


def read_object(request: Request) -> dict[str, Any]:
    """Return the body as a JSON object. Raises ``Problem``.

    This is for handlers that add keys to the body before they call ``read_data``.
    """
    return read_data(dict[str, Any], _read_json(request.body))


def read_named(request: Request, name: str) -> dict[str, Any]:
    """Return the body without null values, and with the name that the path gives. Raises ``Problem``."""
    body = {key: value for key, value in read_object(request).items() if value is not None}
    if body.setdefault("name", name) != name:
        raise invalid_body([("/name", "must be the name in the path")])
    return body


def _read_json(body: bytes) -> object:
    """Read JSON (RFC 8259). Raises ``Problem``."""
    try:
        data = msgspec.json.decode(body.removeprefix(codecs.BOM_UTF8))
    except RecursionError:
        raise nesting_problem() from None
    except msgspec.MsgspecError as error:
        text = str(error).removeprefix("JSON is malformed: ")
        text = re.sub(r"\(byte (\d+)\)", lambda match: _line_and_column(body, int(match[1])), text)
        raise Problem("bad_request", f"the body is not JSON: {text}") from None
    check_fields(data)
    return data


def _line_and_column(body: bytes, position: int) -> str:
    before = body[:position]
    line = before.count(b"\n") + 1
    column = position - before.rfind(b"\n")
    return f"at line {line}, column {column}"


def read_condition(request: Request, present_index: Callable[[], int]) -> int | None:
    """Return the condition of a write: an index, 0 for "must not exist", None for no condition. Raises ``Problem``.

    ``present_index`` returns the index of the object's last change as this node sees it, 0 if it does not exist.
    """
    if "if-none-match" in request.headers:
        if request.headers["if-none-match"].strip() != "*":
            raise Problem("bad_request", "on a write If-None-Match can only be *", 'or use If-Match: "INDEX"')
        return 0
    text = request.headers.get("if-match")
    if text is None:
        return None
    if text.strip() == "*":
        present = present_index()
        if not present:
            raise Problem("precondition", "If-Match failed: the object does not exist")
        return present
    digits = text.strip().strip('"')
    if not is_whole_number(digits):
        raise Problem("bad_request", f"If-Match: {text} is not an ETag, which is a log index in quotes")
    return int(digits)


def is_unchanged(request: Request, index: int) -> bool:
    """Return whether a read can be answered with 304 Not Modified (RFC 9110 section 13.1.2)."""
    tags = request.headers.get("if-none-match", "").strip()
    return tags == "*" or etag(index) in (tag.strip().removeprefix("W/") for tag in tags.split(","))
