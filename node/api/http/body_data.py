"""Reads decoded JSON as a model. It knows no requests, so that the parts of ``ApiContext`` can use it."""

import difflib
from typing import TypeVar

from node.api.http.problem_details import FAULTS_MAX, invalid_body, pointer
from node.util import validation
from node.util.validation import Fault, Faults

Model = TypeVar("Model")

_FAULT_CHARACTERS_MAX = 1_000
"""Of a pointer and of a sentence: both can hold a key or a value as long as the body."""


def read_data(model: type[Model], data: object) -> Model:
    """Read decoded JSON as this model. Raises ``Problem`` with all errors and their JSON pointers."""
    faults = Faults()
    made = validation.read(model, data, faults)
    if faults or made is None:
        shown = [
            (pointer(fault.path)[:_FAULT_CHARACTERS_MAX], _message(fault)[:_FAULT_CHARACTERS_MAX])
            for fault in faults[:FAULTS_MAX]
        ]
        raise invalid_body(shown, len(faults))
    return made


def _message(fault: Fault) -> str:
    if fault.hint:
        return f"{fault.message}; {fault.hint}"
    if not fault.path and fault.message.startswith(("must ", "has ")):  # other messages have a subject
        return f"the body {fault.message}"
    if fault.code != "unknown-key":
        return fault.message + (f"; it can be {', '.join(map(str, fault.choices))}" if fault.choices else "")
    close = difflib.get_close_matches(str(fault.given)[:_FAULT_CHARACTERS_MAX], fault.choices, 1)
    return fault.message + (f"; did you mean {close[0]}?" if close else "")
