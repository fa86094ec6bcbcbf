"""Converts between the decimal escapes of zone files and the octal ones of Route 53."""

import re

_OCTAL = re.compile(r"\\(?:([0-3][0-7]{2})|.)", re.DOTALL)
_DECIMAL = re.compile(r"\\(?:([0-9]{3})|.)", re.DOTALL)


def to_decimal_escapes(text: str) -> str:
    r"""Replace octal escapes by those of zone files: ``\303`` becomes ``\195``."""
    return _OCTAL.sub(lambda match: f"\\{int(match[1], 8):03d}" if match[1] else match[0], text)


def to_octal_escapes(text: str) -> str:
    r"""Replace the escapes of zone files by octal ones: ``\195`` becomes ``\303``."""
    return _DECIMAL.sub(lambda match: f"\\{int(match[1]):03o}" if match[1] else match[0], text)
