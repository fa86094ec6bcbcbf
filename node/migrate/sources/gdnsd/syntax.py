"""The configuration language of gdnsd: hashes, arrays, strings and includes (gdnsd.config(5), "Low-level syntax")."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from node.cli.errors import os_reason
from node.migrate.sources.source import ServerFiles, file_line, find_included, under

DEPTH_MAX = 50
"""Maximum nesting of hashes, arrays and includes together."""
_TOKEN = re.compile(
    r"""(?P<blank>\s+|[#;][^\n]*)
    | (?P<mark>=>?|[][{},]|\$include\{)
    | "(?P<quoted>(?:[^"\\]|\\.)*+)"
    | (?P<bare>(?!\$)(?:[^][{}\s;#,"=\\]|\\.)++)""",
    re.VERBOSE | re.DOTALL | re.ASCII,
)
_ESCAPE = re.compile(r"\\([0-9]{3}|.)", re.DOTALL)
_INCLUDE, _STRING, _END = "$include{", "a string", "the end of the file"


class BadConfiguration(Exception):
    """gdnsd would not start with this setting. ``place`` is its file and line."""

    def __init__(self, place: str, problem: str) -> None:
        super().__init__(f"{place}: {problem}")
        self.place = place
        self.problem = problem


@dataclass(frozen=True, slots=True)
class Value:
    """A string, array or hash with its file and line. The methods raise ``BadConfiguration`` for another form."""

    content: "str | list[Value] | dict[str, Value]"
    place: str

    def text(self) -> str:
        """Return a string."""
        if not isinstance(self.content, str):
            raise BadConfiguration(self.place, "expected a string")
        return self.content

    def array(self) -> "list[Value]":
        """Return an array; a single value counts as an array of one."""
        return self.content if isinstance(self.content, list) else [self]

    def texts(self) -> tuple[str, ...]:
        """Return an array of strings."""
        return tuple(member.text() for member in self.array())

    def table(self) -> "dict[str, Value]":
        """Return a hash."""
        if not isinstance(self.content, dict):
            raise BadConfiguration(self.place, "expected a hash in braces")
        return self.content

    def number(self) -> int:
        """Return an integer that is not negative."""
        if not re.fullmatch("[0-9]{1,10}", self.text()):
            raise BadConfiguration(self.place, "expected a whole number")
        return int(self.text())

    def get(self, key: str, default: "str | dict[str, Value] | None" = None) -> "Value":
        """Return a value of a hash. Without a default, the key is required."""
        if key in self.table():
            return self.table()[key]
        if default is None:
            raise BadConfiguration(self.place, f"{key} is missing")
        return Value(default, self.place)

    def flag(self, key: str, *, default: bool = False) -> bool:
        """Return a boolean of a hash."""
        value = self.get(key, str(default))
        if value.text().lower() not in ("true", "false"):
            raise BadConfiguration(value.place, f"{key} must be true or false")
        return value.text().lower() == "true"

    def without(self, *keys: str) -> "dict[str, Value]":
        """Return a hash without some keys."""
        return {key: value for key, value in self.table().items() if key not in keys}

    def inherit(self, defaults: "dict[str, Value]") -> "Value":
        """Return a hash with defaults for the keys that it lacks."""
        return Value(defaults | self.table(), self.place)


class ConfigurationFiles:
    """Reads files below the folder of the configuration, or below ``root``, which stands for ``/``."""

    def __init__(self, folder: Path, root: Path | None) -> None:
        self.folder = folder
        self.root = root
        self.server_files = ServerFiles(folder / "config", root)

    def locate(self, name: str, folder: Path) -> Path:
        """Return the path of a file that is named relative to a folder."""
        return under(self.root, name) if name.startswith("/") else folder / name

    def parse(self, path: Path, place: str, depth: int = 0) -> Value:
        """Parse a file that is named at ``place``. Raises ``BadConfiguration``, and ``Failure`` if includes multiply."""
        if "\0" in str(path):
            raise BadConfiguration(place, "a file name cannot contain a NUL character")
        try:
            text = self.server_files.read_configuration(path)
        except OSError as error:
            raise BadConfiguration(place, f"cannot read {path}: {os_reason(error)}") from None
        return _Parser(self, path, text).read_file(depth)


class _Token(NamedTuple):
    kind: str
    """A punctuation mark, ``_INCLUDE``, ``_STRING`` or ``_END``."""
    text: str
    place: str


def _iter_tokens(path: Path, text: str) -> Iterator[_Token]:
    position, line = 0, 1
    while position < len(text):
        match = _TOKEN.match(text, position)
        if match is None:
            raise BadConfiguration(file_line(path, line), "a quote is not closed, or a string starts with $")
        if match["mark"]:
            yield _Token(match["mark"].removesuffix(">"), "", file_line(path, line))
        elif not match["blank"]:
            yield _Token(_STRING, unescape(match["bare"] or match["quoted"]), file_line(path, line))
        position, line = match.end(), line + match[0].count("\n")
    yield _Token(_END, "", file_line(path, line))


def unescape(text: str) -> str:
    r"""Decode escapes: ``\DDD`` is the character with that decimal code, and ``\X`` is the character X."""
    return _ESCAPE.sub(lambda match: chr(int(match[1])) if len(match[1]) == 3 else match[1], text)


class _Parser:
    """Parses one file. Its errors quote no strings: an included file may be any file, also one with secrets."""

    def __init__(self, files: ConfigurationFiles, path: Path, text: str) -> None:
        self._files = files
        self._path = path
        self._tokens = _iter_tokens(path, text)
        self._next = next(self._tokens)

    def read_file(self, depth: int) -> Value:
        if self._next.kind != "[":
            return self._read_hash(self._next.place, _END, depth)
        array = self._read_value(depth)
        self._expect(_END)
        return array

    def _accept(self, kind: str) -> bool:
        if self._next.kind != kind:
            return False
        self._next = next(self._tokens, self._next)
        return True

    def _expect(self, kind: str) -> str:
        token = self._next
        if not self._accept(kind):
            raise BadConfiguration(token.place, f"expected {kind}, but found {token.kind}")
        return token.text

    def _read_value(self, depth: int) -> Value:
        place = self._next.place
        _check_depth(place, depth)
        if self._accept("{"):
            return self._read_hash(place, "}", depth + 1)
        if self._accept("["):
            members = []
            while not self._accept("]"):
                members.append(self._read_value(depth + 1))
                self._accept(",")
            return Value(members, place)
        if self._accept(_INCLUDE):
            included = self._read_include(place, depth)
            if len(included) != 1:
                raise BadConfiguration(place, "an include in place of a value needs exactly one file")
            return included[0]
        return Value(self._expect(_STRING), place)

    def _read_hash(self, start: str, end: str, depth: int) -> Value:
        table: dict[str, Value] = {}
        while not self._accept(end):
            place = self._next.place
            if self._accept(_INCLUDE):
                pairs = [pair for file in self._read_include(place, depth) for pair in file.table().items()]
            else:
                key = self._expect(_STRING)
                self._expect("=")
                pairs = [(key, self._read_value(depth))]
            for key, value in pairs:
                if table.setdefault(key, value) is not value:
                    raise BadConfiguration(value.place, f"the key is already set in {table[key].place}")
            self._accept(",")
        return Value(table, start)

    def _read_include(self, place: str, depth: int) -> list[Value]:
        _check_depth(place, depth)
        name = self._expect(_STRING)
        self._expect("}")
        pattern = self._files.locate(name, self._path.parent)
        paths = find_included(pattern / "*" if pattern.is_dir() else pattern)
        if not paths and not pattern.is_dir():
            raise BadConfiguration(place, f"no file matches {pattern}")
        return [self._files.parse(path, place, depth + 1) for path in paths]


def _check_depth(place: str, depth: int) -> None:
    if depth > DEPTH_MAX:
        raise BadConfiguration(place, f"more than {DEPTH_MAX} levels: check whether a file includes itself")
