"""Reads decoded JSON as a model, with errors for people."""

from node.util import validation
from node.util.validation import DocumentError, DocumentErrors

ERRORS_LISTED_MAX = 50
_ERROR_CHARACTERS_MAX = 1_000
"""Maximum length of a JSON pointer or an error message.

Both can quote a key or value that is as long as the request body.
"""


class InvalidData(Exception):
    """Input with errors. Its text is the first error, and the number of the others.

    ``errors`` are pairs of a position, such as a JSON pointer or a line, and a message. ``count`` is the total if
    they are only some.
    """

    def __init__(self, errors: list[tuple[str, str]], count: int = 0) -> None:
        first = " ".join(part for part in errors[0] if part)
        others = max(count, len(errors)) - 1
        super().__init__(f"{first} (and {others} more)" if others else first)
        self.errors = errors[:ERRORS_LISTED_MAX]


def read_decoded[Model](model: type[Model], data: object) -> Model:
    """Read decoded JSON as this model. Raises ``InvalidData`` with the JSON pointer of each error."""
    faults = DocumentErrors()
    made = validation.read(model, data, faults)
    if faults or made is None:
        errors = [
            (_pointer(fault.path)[:_ERROR_CHARACTERS_MAX], _message(fault)[:_ERROR_CHARACTERS_MAX])
            for fault in faults[:ERRORS_LISTED_MAX]
        ]
        raise InvalidData(errors, len(faults))
    return made


def _pointer(location: tuple[int | str, ...]) -> str:
    """Write a location as a JSON pointer (RFC 6901)."""
    return "".join("/" + str(part).replace("~", "~0").replace("/", "~1") for part in location)


def _message(fault: DocumentError) -> str:
    if fault.hint:
        return f"{fault.message}; {fault.hint}"
    if not fault.path and fault.message.startswith(("must ", "has ")):  # other messages have a subject
        return f"the body {fault.message}"
    if fault.code != "unknown-key":
        return fault.message + (f"; it can be {', '.join(map(str, fault.choices))}" if fault.choices else "")
    import difflib  # noqa: PLC0415 - an idle node does not need it

    close = difflib.get_close_matches(str(fault.given)[:_ERROR_CHARACTERS_MAX], fault.choices, 1)
    return fault.message + (f"; did you mean {close[0]}?" if close else "")
