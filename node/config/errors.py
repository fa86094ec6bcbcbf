"""Configuration errors with line, text and suggestion.

``render`` writes them the way rustc does, ``to_json`` for editors and CI annotations.
"""

import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Literal

from node.config.toml import Index, Path, TextSpan
from node.health.check import is_secret_header
from node.util.text import describe_invisible_character

CLOSEST_RATIO = 0.6
EXCERPT_CHARS_MAX = 160
DIAGNOSTICS_SHOWN_MAX = 200
_SECRET = re.compile(
    r"""((?:secret|token|password|credentials)["']?\s*[=:][\s\["']*)(?!["']|(?:env|file|credential):)([^"',}\s]+)"""
)
_QUOTED_SECRET = re.compile(
    r"""((?:secret|token|password)["']?\s*[=:][\s\[]*(["'])(?:\2\2)?)(?!(?:env|file|credential):)((?:\\.|(?!\2).)+)"""
)
"""A whole string, with the spaces, commas and other quotes that a password can have."""

_TEXT = re.compile(r"""(["'])(?!(?:env|file|credential):)([^"']+)""")
_ASSIGNMENT = re.compile(
    r"""(\s*["']?([\w.-]+)["']?\s*[=:]\s*+["']?+)(?!(?:env|file|credential):|[\[{])(.*)""", re.DOTALL
)
"""A line with a key and a text that is no reference to a secret."""
_SECRET_TABLES = ("api", "checks", "cluster", "notify", "push", "tsig")
"""Tables in which the value of a misspelt key can be a secret."""
_USER = re.compile(r"""(://)([^/@\s"']+)@""")
"""Name and password in a URL."""
_CHECK_USER = re.compile(r"""(["'](?:[a-z]+://)?)([^"']+)@(?=\{\})""")
"""Name and password before the address of a health check, where the password may hold any character."""


@dataclass(frozen=True, slots=True)
class Diagnostic:
    """An error or warning with its place. ``line`` and ``column`` count from 1; 0 is unknown.

    Before ``locate``, only ``path`` is known, and ``line`` counts within a text of several lines.
    """

    message: str
    code: str = "invalid"
    file: str = ""
    line: int = 0
    column: int = 0
    length: int = 1
    """Number of characters that the carets mark."""
    path: Path = ()
    suggestion: str = ""
    level: Literal["error", "warning"] = "error"
    other_path: Path = ()
    """Where a repeated object was defined first."""


class ConfigError(Exception):
    """The configuration has errors. ``diagnostics`` also has the warnings."""

    def __init__(self, diagnostics: Iterable[Diagnostic], sources: Mapping[str, str] | None = None) -> None:
        self.sources = dict(sources or {})
        """Texts of the files, by name."""
        lines_of = _split_sources(self.sources)
        self.diagnostics = tuple(
            _name_invisible_character(diagnostic, lines_of.get(diagnostic.file, []))
            for diagnostic in diagnostics
        )
        super().__init__(
            "\n".join(f"{place_of(diagnostic)}{diagnostic.message}" for diagnostic in self.diagnostics)
        )

    @property
    def errors(self) -> list[Diagnostic]:
        """The diagnostics without the warnings."""
        return [diagnostic for diagnostic in self.diagnostics if diagnostic.level == "error"]

    def render(self) -> str:
        """Return all diagnostics with excerpts of the files."""
        return render(self.diagnostics, self.sources)


def render(diagnostics: Iterable[Diagnostic], sources: Mapping[str, str]) -> str:
    """Return diagnostics as text in the format of rustc, at most ``DIAGNOSTICS_SHOWN_MAX``."""
    listed = list(diagnostics)
    lines_of = _split_sources(sources)
    blocks = [
        _render_one(diagnostic, lines_of.get(diagnostic.file, []))
        for diagnostic in listed[:DIAGNOSTICS_SHOWN_MAX]
    ]
    if len(listed) > DIAGNOSTICS_SHOWN_MAX:
        blocks.append(f"and {len(listed) - DIAGNOSTICS_SHOWN_MAX} more")
    return "\n\n".join(blocks)


def _split_sources(sources: Mapping[str, str]) -> dict[str, list[str]]:
    return {name: text.split("\n") for name, text in sources.items()}


def to_json(diagnostics: Iterable[Diagnostic]) -> str:
    """Return diagnostics as a JSON array."""
    keys = ("file", "line", "column", "path", "code", "level", "message", "suggestion")
    rows = [{key: getattr(item, key) for key in keys} | {"path": path_text(item.path)} for item in diagnostics]
    return json.dumps(rows, ensure_ascii=False)


def place_of(diagnostic: Diagnostic) -> str:
    """Return ``file:line:column: `` as far as it is known."""
    if not diagnostic.file:
        return ""
    if not diagnostic.line:
        return f"{diagnostic.file}: "
    return f"{diagnostic.file}:{diagnostic.line}:{diagnostic.column}: "


def path_text(path: Iterable[str | int]) -> str:
    """Return a path as text, such as ``services[0].ttl``."""
    text = ""
    for part in path:
        if isinstance(part, int):
            text += f"[{part}]"
        else:
            text += f".{part}" if text else part
    return text


def did_you_mean(word: str, choices: Iterable[str]) -> str:
    """Return a hint with the closest known word, and with all of them if there are at most 24."""
    words = list(choices)
    import difflib  # noqa: PLC0415 - an idle node does not need it

    close = difflib.get_close_matches(word, words, n=1, cutoff=CLOSEST_RATIO)
    listed = f"one of: {', '.join(words)}" if words and len(words) <= 24 else ""
    if not close:
        return listed
    return f'did you mean "{close[0]}"?' + (f" {listed}" if listed else "")


def _render_one(diagnostic: Diagnostic, lines: list[str]) -> str:
    head = f"{diagnostic.level}: {diagnostic.message}"
    if not diagnostic.file:
        return f"{head}\n  = help: {diagnostic.suggestion}" if diagnostic.suggestion else head
    width = len(str(diagnostic.line)) if diagnostic.line else 1
    block = [head, f"{' ' * width}--> {place_of(diagnostic)[:-2]}"]
    if 1 <= diagnostic.line <= len(lines):
        excerpt, carets = _excerpt(_masked(lines[diagnostic.line - 1], diagnostic), diagnostic)
        block += [f"{' ' * width} |", f"{diagnostic.line} | {excerpt}", f"{' ' * width} | {carets}"]
    if diagnostic.suggestion:
        block.append(f"{' ' * width} = help: {diagnostic.suggestion}")
    return "\n".join(block)


def _name_invisible_character(diagnostic: Diagnostic, lines: list[str]) -> Diagnostic:
    """Add to the message the first character that makes a wrong line look right, if there is one.

    The message is the only part that the log, the status and editors all show.
    """
    line = lines[diagnostic.line - 1] if 1 <= diagnostic.line <= len(lines) else ""
    if line.replace("\t", "").isprintable():  # masking is slow, and one line may have thousands of errors
        return diagnostic
    note = describe_invisible_character(_masked(line, diagnostic).removesuffix("\r"))
    # The diagnostics of one error may be put into another.
    return replace(diagnostic, message=diagnostic.message.removesuffix(note) + note)


def _masked(line: str, diagnostic: Diagnostic) -> str:
    """Replace what looks like a secret by stars; references to secrets stay readable."""
    is_misspelt = diagnostic.code == "unknown-key" and diagnostic.path[0] in _SECRET_TABLES
    is_webhook = diagnostic.path[:1] == ("notify",) and diagnostic.path[-1] == "url"
    is_credential = diagnostic.path[:2] == ("checks", "credentials") and diagnostic.path[-1] in ("user", "key")
    # Below a table [...headers], a line has only a name and a value. A syntax error has no path that would tell.
    assignment = _ASSIGNMENT.fullmatch(line)
    if assignment and (
        "headers" in diagnostic.path[:-1] or (not diagnostic.path and is_secret_header(assignment[2]))
    ):
        return assignment[1] + "*" * len(assignment[3])
    line = _QUOTED_SECRET.sub(lambda match: match[1] + "*" * len(match[3]), line)
    # In these lines the key does not tell whether a value is secret, so all quoted texts are masked.
    if is_misspelt or is_webhook or is_credential or "header" in line:
        return _TEXT.sub(lambda match: match[1] + "*" * len(match[2]), line)
    for pattern in (_CHECK_USER, _USER):
        line = pattern.sub(lambda match: match[1] + "*" * len(match[2]) + "@", line)
    return _SECRET.sub(lambda match: match[1] + "*" * len(match[2]), line)


def _excerpt(line: str, diagnostic: Diagnostic) -> tuple[str, str]:
    """Return an excerpt of a line and the carets below it; control characters become spaces."""
    start = max(0, diagnostic.column - 1)
    # A long line is cut on the left only if the error would otherwise be near the end of the excerpt, or beyond it.
    left = max(0, start - EXCERPT_CHARS_MAX // 2) if start > EXCERPT_CHARS_MAX - 20 else 0
    shown = "".join(char if char.isprintable() else " " for char in line[left : left + EXCERPT_CHARS_MAX])
    marked = max(1, min(diagnostic.length, len(shown) - (start - left)))
    return shown.rstrip(), " " * (start - left) + "^" * marked


class Findings:
    """Errors and warnings found so far."""

    def __init__(self) -> None:
        self.items: list[Diagnostic] = []
        self.sources: dict[str, str] = {}
        """Texts of other files, such as zone files, by name."""

    def error(self, path: Path, message: str, *, code: str = "invalid", suggestion: str = "") -> None:
        """Add an error at a value."""
        self.items.append(Diagnostic(message, code, path=path, suggestion=suggestion))

    def warning(self, path: Path, message: str, *, code: str, suggestion: str = "") -> None:
        """Add a warning at a value."""
        self.items.append(Diagnostic(message, code, path=path, suggestion=suggestion, level="warning"))

    def unknown_reference(
        self, path: Path, message: str, name: str, choices: Iterable[str], suggestion: str = ""
    ) -> None:
        """Add an error at an unknown name. ``suggestion`` is used if no known name is similar."""
        self.error(
            path, message, code="unknown-reference", suggestion=did_you_mean(name, choices) or suggestion
        )

    def duplicates(self, values: Iterable[tuple[object, Path]], message: str) -> None:
        """Add an error at each repeated value other than None."""
        first_paths: dict[object, Path] = {}
        for value, path in values:
            if value is not None and value in first_paths:
                self.items.append(Diagnostic(message, "duplicate", path=path, other_path=first_paths[value]))
            first_paths.setdefault(value, path)

    @property
    def has_errors(self) -> bool:
        """Whether there are errors, not only warnings."""
        return any(item.level == "error" for item in self.items)


_AT_KEY = ("unknown-key", "missing-key", "refused")
"""Codes of errors that are shown at the key, not at its value."""


def locate(items: Iterable[Diagnostic], index: Index, file: str) -> list[Diagnostic]:
    """Return diagnostics with line and column, errors first, in the order of the file."""
    located = [item if item.file else _located(item, index, file) for item in dict.fromkeys(items)]
    return sorted(located, key=lambda item: (item.level, item.file != file, item.file, item.line, item.column))


def _located(item: Diagnostic, index: Index, file: str) -> Diagnostic:
    span = index.key_span(item.path) if item.code in _AT_KEY else None
    path = item.path
    while span is None and path:  # a value from a short form is not in the text itself
        span = index.value_span(path)
        path = path[:-1]
    if span is not None and item.line:
        span = _line_within(index, span, item.line)
    span = span or TextSpan(0, 1)
    line, column = index.position(span.start)
    line_end = index.text.find("\n", span.start)
    end = min(span.end, len(index.text) if line_end < 0 else line_end)
    return replace(item, file=file, line=line, column=column, length=max(1, end - span.start))


def _line_within(index: Index, span: TextSpan, number: int) -> TextSpan:
    """Return the span of one line of a multi-line text, or of the whole text if it has no such line."""
    text = index.text
    if text[span.start : span.start + 3] not in ('"""', "'''"):
        return span
    start = span.start + 3
    if text.startswith("\n", start):
        start += 1  # TOML removes a newline after the opening delimiter
    for _ in range(number - 1):
        newline = text.find("\n", start, span.end)
        if newline < 0:
            return span
        start = newline + 1
    while start < span.end and text[start] in " \t":
        start += 1
    end = text.find("\n", start)
    end = span.end if end < 0 else min(end, span.end)
    return TextSpan(start, start + len(text[start:end].rstrip()))
