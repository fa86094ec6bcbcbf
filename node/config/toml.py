"""Find the positions of keys in TOML and JSON text, and write TOML values.

The parsers return values without positions. ``Index`` parses the text again, only when there is an error to
show. It expects valid text; at a syntax error it stops and keeps the positions found so far.
"""

import bisect
import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from node.util.text import escape_json_controls

Path = tuple[str | int, ...]

_BARE_KEY = re.compile(r"[A-Za-z0-9_-]+")
# The second part is the time of a TOML date-time with a space: 1979-05-27 07:32:00.
_SCALAR = re.compile(r"[^\s,\]}#]+(?: \d[^\s,\]}#]*)?")
# Commas count as blanks, so arrays and inline tables need no code for them.
_BLANK = re.compile(r"(?:[ \t\n\r,]|#[^\n]*)*")
_SPACES = re.compile(r"[ \t\n\r]*")
_ESCAPES = {"b": "\b", "t": "\t", "n": "\n", "f": "\f", "r": "\r", "e": "\x1b", '"': '"', "\\": "\\", "/": "/"}
_NEEDS_ESCAPES = re.compile(r"'''|[\x00-\x08\x0b-\x1f\x7f-\x9f]")
_STRING_ENDS = {
    '"""': re.compile(r'(?:[^"\\]|\\.|"(?!""))*"{3,5}', re.DOTALL),
    "'''": re.compile(r"(?:[^']|'(?!''))*'{3,5}", re.DOTALL),
    '"': re.compile(r'(?:[^"\\\n]|\\.)*"'),
    "'": re.compile(r"[^'\n]*'"),
}


@dataclass(frozen=True, slots=True)
class TextSpan:
    """Offsets in the text; ``end`` is excluded."""

    start: int
    end: int


class Index:
    """Spans of keys and values by path."""

    def __init__(self, text: str, *, is_json: bool = False) -> None:
        self.text = text
        self.keys: dict[Path, TextSpan] = {}
        self.values: dict[Path, TextSpan] = {}
        self._line_starts = [0, *(match.end() for match in re.finditer("\n", text))]
        self._separator = ":" if is_json else "="
        self._array_lengths: dict[Path, int] = {}
        try:
            if is_json:
                self._value(_skip(_SPACES, text, 0), ())
            else:
                self._document()
        except _Malformed, RecursionError:
            pass

    def position(self, offset: int) -> tuple[int, int]:
        """Return line and column of an offset, from 1."""
        line = bisect.bisect_right(self._line_starts, offset)
        return line, offset - self._line_starts[line - 1] + 1

    def key_span(self, path: Path) -> TextSpan | None:
        """Return the span of a key, or of the closest known table around it."""
        return _nearest(path, self.keys, self.values)

    def value_span(self, path: Path) -> TextSpan | None:
        """Return the span of a value, or of the closest known table around it."""
        return _nearest(path, self.values, self.keys)

    def _document(self) -> None:
        table: Path = ()
        position = _skip(_BLANK, self.text, 0)
        while position < len(self.text):
            if self.text[position] == "[":
                table, position = self._header(position)
            else:
                position = self._pair(position, table)
            position = _skip(_BLANK, self.text, position)

    def _header(self, start: int) -> tuple[Path, int]:
        """Parse ``[a.b]`` or ``[[a.b]]``; return the path of the table and the end offset."""
        brackets = 2 if self.text.startswith("[[", start) else 1
        path: Path = ()
        position = start + brackets
        for key, _, end in self._dotted_key(position):
            path = (*self._innermost(path), key)
            position = _skip(_SPACES, self.text, end)
        if not self.text.startswith("]" * brackets, position):
            raise _Malformed
        end = position + brackets
        if brackets == 2:
            number = self._array_lengths.get(path, 0)
            self._array_lengths[path] = number + 1
            self.keys.setdefault(path, TextSpan(start, end))
            path = (*path, number)
        else:
            path = self._innermost(path)
        self.keys[path] = TextSpan(start, end)
        return path, end

    def _innermost(self, path: Path) -> Path:
        """Return the path of the last table in an array of tables, as TOML headers mean it."""
        length = self._array_lengths.get(path)
        return path if length is None else (*path, length - 1)

    def _dotted_key(self, position: int) -> Iterator[tuple[str, int, int]]:
        """Yield each part of a dotted key with its start and end offset."""
        while True:
            position = _skip(_SPACES, self.text, position)
            key, end = self._key(position)
            yield key, position, end
            position = _skip(_SPACES, self.text, end)
            if not self.text.startswith(".", position):
                return
            position += 1

    def _key(self, position: int) -> tuple[str, int]:
        quote = self.text[position : position + 1]
        if quote in ('"', "'"):
            end = _skip(_STRING_ENDS[quote], self.text, position + 1)
            raw = self.text[position + 1 : end - 1]
            return (_unescape(raw) if quote == '"' else raw), end
        end = _skip(_BARE_KEY, self.text, position)
        return self.text[position:end], end

    def _pair(self, position: int, table: Path) -> int:
        """Parse ``key = value`` (JSON: ``"key": value``); return the end offset."""
        path = table
        for key, start, end in self._dotted_key(position):
            path = (*path, key)
            self.keys.setdefault(path, TextSpan(start, end))
            position = end
        position = _skip(_SPACES, self.text, position)
        if not self.text.startswith(self._separator, position):
            raise _Malformed
        return self._value(_skip(_SPACES, self.text, position + 1), path)

    def _value(self, start: int, path: Path) -> int:
        char = self.text[start : start + 1]
        if char == "[":
            end = self._array(start, path)
        elif char == "{":
            end = self._inline_table(start, path)
        elif char in ('"', "'"):
            quote = char * 3 if self.text.startswith(char * 3, start) else char
            end = _skip(_STRING_ENDS[quote], self.text, start + len(quote))
        else:
            end = _skip(_SCALAR, self.text, start)
        self.values[path] = TextSpan(start, end)
        return end

    def _array(self, position: int, path: Path) -> int:
        number = 0
        position = _skip(_BLANK, self.text, position + 1)
        while not self.text.startswith("]", position):
            position = _skip(_BLANK, self.text, self._value(position, (*path, number)))
            number += 1
        return position + 1

    def _inline_table(self, position: int, path: Path) -> int:
        position = _skip(_BLANK, self.text, position + 1)
        while not self.text.startswith("}", position):
            position = _skip(_BLANK, self.text, self._pair(position, path))
        return position + 1


class _Malformed(Exception):
    """The text has a syntax error."""


def _skip(pattern: re.Pattern[str], text: str, position: int) -> int:
    match = pattern.match(text, position)
    if match is None:
        raise _Malformed
    return match.end()


def _nearest(path: Path, first: dict[Path, TextSpan], second: dict[Path, TextSpan]) -> TextSpan | None:
    """Return the span of a path or of its closest ancestor; ``first`` is preferred at each level."""
    while True:
        span = first.get(path) or second.get(path)
        if span is not None or not path:
            return span
        path = path[:-1]


def _unescape(raw: str) -> str:
    def replace(match: re.Match[str]) -> str:
        code = match[1]
        return chr(int(code[1:], 16)) if code[0] in "uUx" else _ESCAPES.get(code, code)

    return re.sub(r"\\(u[0-9A-Fa-f]{4}|U[0-9A-Fa-f]{8}|x[0-9A-Fa-f]{2}|.)", replace, raw)


def toml_value(value: Any) -> str:
    """Return a value as TOML on one line."""
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(toml_value, value))}]"
    if isinstance(value, dict):
        pairs = ", ".join(f"{toml_key(key)} = {toml_value(inner)}" for key, inner in value.items())
        return f"{{ {pairs} }}" if pairs else "{}"
    return escape_json_controls(json.dumps(value, ensure_ascii=False))


def _block_value(value: Any) -> str:
    """Return a value as TOML, and a text that ends with a line break on several lines, which keeps diffs short."""
    if not isinstance(value, str) or not value.endswith("\n"):
        return toml_value(value)
    if not _NEEDS_ESCAPES.search(value):
        return f"'''\n{value}'''"
    return '"""\n' + "\n".join(toml_value(line)[1:-1] for line in value.split("\n")) + '"""'


def toml_document(tables: Mapping[str, Any], path: str = "") -> str:
    """Return the text of a TOML file; ``path`` is the header of the enclosing table, with a final dot."""
    lines = []
    sections = []
    for key, value in tables.items():
        header = path + toml_key(key)
        if isinstance(value, dict):
            sections.append(f"\n[{header}]\n{toml_document(value, f'{header}.')}")
        elif isinstance(value, list) and value and all(isinstance(item, dict) for item in value):
            sections += (f"\n[[{header}]]\n{toml_document(item, f'{header}.')}" for item in value)
        else:
            lines.append(f"{toml_key(key)} = {_block_value(value)}\n")
    return "".join(lines + sections)


def toml_key(key: str) -> str:
    """Return a key, in quotes if necessary."""
    return key if _BARE_KEY.fullmatch(key) else toml_value(key)
