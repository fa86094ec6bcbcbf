"""Terminal width, colours, safe characters."""

import re
import shutil
import sys
import unicodedata
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TextIO

from node.util.shell import QUOTED_WORD

_ASCII = str.maketrans(
    {"●": "+", "✕": "x", "◐": "?", "◌": "-", "⚑": "!", "▲": "+", "▼": "x", "·": ".", "…": "~"}
)
_COLOURS = {"●": "32", "▲": "32", "✕": "31", "▼": "31", "◐": "33", "⚑": "35", "◌": "2", "!": "33"}
# A state symbol and its words, up to the gap before the next column: "● 2 up" in "● 2 up  ✕ 1 down".
_MARKED = re.compile(r"(?:(?<=\s)|^)([●▲✕▼◐⚑◌!])( [^●▲✕▼◐⚑◌]*?)?(?=  |$)")
_BOLD = "1"
_COMMAND = re.compile(r"[#\s]*(?:-> |\w+: )?qdns (?!.*  )")
"""A line that has only a command, perhaps after a label. Two spaces would start a remark behind it."""
_CHOWN_ADVICE = re.compile(
    r"(?<=must own it first, so run:)"
    rf" (?P<chown>chown -h {QUOTED_WORD})(?P<path> {QUOTED_WORD})(?P<chmod> && chmod 600)(?P=path)"
    r"(?P<remark> \(also on [\w., -]+\))?$"
)
"""The command of ``advise_privacy`` at the end of a text; the status may add other nodes that have the problem.

The pattern is strict because texts also contain names without quotes. If a file is named
``a chown -h `reboot` b``, no part of that may be offered as a command.
"""
_HINTED_COMMAND = re.compile(rf"(?<=:) (qdns(?: (?:{QUOTED_WORD}|&&)(?<!,))+)(?:; |$)")
"""A command that ends a clause of a hint. A shell expands nothing in it; after a comma, the sentence would go on."""
_WORD = re.compile(r"\s*\S+")
_SHELL_WORD = re.compile(r"""\s*(?:'[^']*'|"[^"]*"|\S)+""")
_MARGIN = re.compile(r"#?\s*")


@dataclass(frozen=True, slots=True)
class Terminal:
    """Capabilities of an output stream."""

    is_terminal: bool = False
    colour: bool = False
    ascii_only: bool = False
    width: int | None = None
    """Number of columns; None for no limit."""

    def paint(self, text: str) -> str:
        """Colour the state symbols and their words."""
        if not self.colour:
            return text
        return _MARKED.sub(lambda match: _coloured(match[0], _COLOURS[match[1]]), text)

    def head(self, text: str) -> str:
        """Return a heading, in bold if the terminal has colours."""
        return _coloured(text, _BOLD) if self.colour else text

    def symbols(self, text: str) -> str:
        """Replace the symbols where only ASCII can be shown."""
        return text.translate(_ASCII) if self.ascii_only else text

    def lines(self, text: str) -> list[str]:
        """Return a line of text as printable lines that fit the width.

        Text stays usable when it is copied: a command continues with a backslash, and a word that is longer than a
        line, such as a key, stays whole. The commands in a hint, and ``chown … && chmod …`` at the end of a text, get
        their own lines.
        """
        text = printable(self.symbols(text))
        if self.width is None or columns_of(text) <= self.width:
            return [text]
        start = _MARGIN.match(text)
        assert start is not None
        margin = start[0]
        if _COMMAND.match(text):
            return _wrap_command(_SHELL_WORD.findall(text), margin, self.width)
        if text.startswith("hint: "):
            return _wrap_hint(text, self.width)
        advice = _CHOWN_ADVICE.search(text)
        if advice is None:
            return _wrap_text(text, margin, self.width)
        # The command does not get the "#" of the margin, which would make it a comment.
        indent = " " * (len(margin) + 4)
        words = [indent + advice["chown"], advice["path"], advice["chmod"], advice["path"]]
        lines = _wrap_text(text[: advice.start()], margin, self.width)
        lines += _wrap_command(words, indent, self.width)
        if advice["remark"]:
            lines += _wrap_text(f"{margin} {advice['remark']}", margin, self.width)
        return lines


def _wrap_hint(text: str, width: int) -> list[str]:
    """Give each command its own lines, as a shell would run the first line of a wrapped one without its options."""
    lines = []
    # The parts alternate between prose and commands.
    for number, part in enumerate(_HINTED_COMMAND.split(text)):
        if number % 2:
            lines += _wrap_command(_SHELL_WORD.findall(f"    {part}"), "    ", width)
        else:
            lines += _wrap_text(f"  {part}" if number else part, "", width)
    return lines


def _wrap_text(text: str, margin: str, width: int) -> list[str]:
    return _fill_lines(_WORD.findall(text), width, indent=margin + "  ", ending="")


def _wrap_command(words: list[str], margin: str, width: int) -> list[str]:
    return _fill_lines(words, width, indent=" " * (len(margin) + 2), ending=" \\")


def _fill_lines(words: list[str], width: int, *, indent: str, ending: str) -> list[str]:
    """Join words, each with its leading spaces, into lines. A break has ``ending`` before it and ``indent`` after."""
    lines = words[:1]
    for word in words[1:]:
        if columns_of(lines[-1] + word + ending) <= width:
            lines[-1] += word
        else:
            lines[-1] += ending
            lines.append(indent + word.lstrip())
    return lines


def detect(stream: TextIO, environ: Mapping[str, str], *, no_color: bool = False) -> Terminal:
    """Detect the capabilities from the stream and NO_COLOR, FORCE_COLOR, TERM and QDNS_ASCII."""
    is_terminal = stream.isatty()
    encoding = (getattr(stream, "encoding", None) or "ascii").lower().replace("-", "")
    return Terminal(
        is_terminal=is_terminal,
        colour=_wants_colour(environ, is_terminal=is_terminal, no_color=no_color),
        ascii_only=bool(environ.get("QDNS_ASCII")) or not encoding.startswith("utf"),
        width=shutil.get_terminal_size().columns if is_terminal else None,
    )


def _wants_colour(environ: Mapping[str, str], *, is_terminal: bool, no_color: bool) -> bool:
    if no_color or "NO_COLOR" in environ:
        return False
    if environ.get("FORCE_COLOR", "0") != "0":
        return True
    return is_terminal and environ.get("TERM") != "dumb"


def _coloured(text: str, code: str) -> str:
    return f"\x1b[{code}m{text}\x1b[0m"


def printable(text: str) -> str:
    """Escape control characters, so that text from servers cannot control the terminal."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else _escaped(char) for char in text)


def _escaped(char: str) -> str:
    return f"\\x{ord(char):02x}" if ord(char) < 256 else f"\\u{ord(char):04x}"


def columns_of(text: str) -> int:
    """Return the width of a text on a terminal."""
    if text.isascii():
        return len(text)
    return sum(_columns_of_char(char) for char in text)


def _columns_of_char(char: str) -> int:
    if unicodedata.combining(char):
        return 0
    return 2 if unicodedata.east_asian_width(char) in "WF" else 1


def make_robust(stream: TextIO) -> None:
    """Write characters that the encoding lacks as escapes, instead of failing."""
    reconfigure = getattr(stream, "reconfigure", None)
    if reconfigure is not None:
        reconfigure(errors="backslashreplace")


def standard_streams() -> tuple[TextIO, TextIO]:
    """Return standard output and standard error as they are now."""
    return sys.stdout, sys.stderr
