"""The greatest lengths of the values in a request.

They are checked before any value is parsed, because no thread runs during a long call into C, such as a
regular expression. Parsers that are slow even below these lengths have lower limits: those of names,
passwords and ``$GENERATE``.
"""

from node.api.http.http_types import REASON_HEADER, SHOWN_HARMS, Request
from node.api.http.problem_details import Problem

HEAD_CHARACTERS_MAX = 16 * 1024
"""The limit for the path, each query parameter and each header."""
FIELD_CHARACTERS_MAX = 64 * 1024
"""The limit for each string of a JSON body, and each field of a form."""
DEPTH_MAX = 32
_LONG_FIELDS = frozenset(
    {"rdatas", "disabled_rdatas", "add", "remove", "targets", "file", "zone", "data", SHOWN_HARMS}
)
"""Records, files and maps of classes may be longer. Their parsers have limits of their own.

In the PowerDNS API, ``zone`` is a zone file. Elsewhere it is a name, whose parser checks the length first.
"""


def check_head(request: Request) -> None:
    """Refuse a long path, query parameter or header. A reason is cut instead. Raises ``Problem``."""
    headers = {**request.headers, REASON_HEADER: ""}
    for name, text in (("the path", request.path), *request.query.items(), *headers.items()):
        if len(name) > HEAD_CHARACTERS_MAX or len(text) > HEAD_CHARACTERS_MAX:
            raise _too_long(name, HEAD_CHARACTERS_MAX)


def check_fields(value: object, name: str = "the body", depth: int = 0) -> None:
    """Refuse decoded JSON, or the fields of a form, with a long string or deep nesting. Raises ``Problem``."""
    if depth > DEPTH_MAX:
        raise nesting_problem()
    if isinstance(value, str):
        if len(value) > FIELD_CHARACTERS_MAX and name not in _LONG_FIELDS:
            raise _too_long(name, FIELD_CHARACTERS_MAX)
    elif isinstance(value, dict):
        for key, member in value.items():
            check_fields(key, "the name of a field")
            check_fields(member, key, depth + 1)
    elif isinstance(value, list | tuple):
        for item in value:
            check_fields(item, name, depth + 1)


def nesting_problem() -> Problem:
    """Return the refusal of a body with too many levels."""
    return Problem("too_large", f"the body is nested more than {DEPTH_MAX} levels deep")


def _too_long(name: str, characters_max: int) -> Problem:
    return Problem("too_large", f"{name[:40]} is longer than {characters_max} characters")
