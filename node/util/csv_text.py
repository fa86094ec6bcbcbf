"""Rows of CSV that are safe to open in a spreadsheet."""

import io
import re
from collections.abc import Iterable

from node.util.text import escape_controls

_FORMULA_START = re.compile(r"\A(?=[\t\r]|\s*[-=+@])(?!-([0-9]+(\.[0-9]+)?(e[-+][0-9]+)?)?\Z)")
"""The start of a cell that a spreadsheet may run. A negative number and the dash that means "none" are harmless.

Blanks do not protect a formula, because an import may trim them.
"""


def csv_line(values: Iterable[object]) -> str:
    """Return a row of CSV (RFC 4180) without its line end. An apostrophe keeps a cell from being run as a formula."""
    import csv  # noqa: PLC0415 - most commands and idle nodes do not need it

    line = io.StringIO()
    csv.writer(line).writerow("" if value is None else _FORMULA_START.sub("'", str(value)) for value in values)
    return escape_controls(line.getvalue().removesuffix("\r\n"))
