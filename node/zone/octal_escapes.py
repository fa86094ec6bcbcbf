"""Converts between the decimal escapes of zone files and the octal ones of Route 53."""

import re
import string

from node.zone.name import TEXT_CHARACTERS_MAX, BadName

_OCTAL = re.compile(r"\\(?:([0-3][0-7]{2})|.)", re.DOTALL)
_DECIMAL = re.compile(r"\\(?:([0-9]{3})|.)", re.DOTALL)


def to_decimal_escapes(text: str) -> str:
    r"""Replace octal escapes by those of zone files: ``\303`` becomes ``\195``."""
    return _OCTAL.sub(lambda match: _write_byte(int(match[1], 8)) if match[1] else match[0], text)


def _write_byte(byte: int) -> str:
    """Write a digit or a letter as itself, because ``refuse_octal_escapes`` would take its escape for an octal one."""
    return chr(byte) if bytes([byte]).isalnum() else f"\\{byte:03d}"


def to_octal_escapes(text: str) -> str:
    r"""Replace the escapes of zone files by octal ones: ``\195`` becomes ``\303``."""
    return _DECIMAL.sub(lambda match: f"\\{int(match[1]):03o}" if match[1] else match[0], text)


def refuse_octal_escapes(name: str) -> None:
    r"""Refuse an escape from a listing of Route 53, which writes ``*`` as ``\052``. Raises ``BadName``.

    Escapes are decimal (RFC 1035 section 5.1), so that would be ``4``. But nobody escapes a digit or a letter.
    """
    for code in filter(None, _OCTAL.findall(name, 0, TEXT_CHARACTERS_MAX)):
        read = chr(int(code))
        meant = chr(int(code, 8))
        if read.isascii() and read.isalnum() and meant in string.punctuation:
            written = meant if meant in "*/" else f"\\{ord(meant):03d}"
            raise BadName(
                f"\\{code} means {read} here, but {meant} in the octal notation of Route 53; write {written} or {read}"
            )
