"""Decodes files that may come from Windows, where PowerShell saves the output of programs in UTF-16."""

import codecs
import io
from typing import TextIO


def open_decoded(content: bytes, *, utf8_errors: str = "replace", newline: str | None = None) -> TextIO:
    """Return a stream of the text: UTF-16 if a byte order mark says so, else UTF-8."""
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return io.TextIOWrapper(io.BytesIO(content), "utf-16", "replace", newline)
    return io.TextIOWrapper(io.BytesIO(content), "utf-8-sig", utf8_errors, newline)


def decode_text(content: bytes) -> str:
    """Return the whole text, with LF in place of CR LF. A CR alone ends no line."""
    return open_decoded(content, newline="").read().replace("\r\n", "\n")
