"""Colour, symbols and column widths."""

import io
import os
import pty
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from node.cli.output import Column, message_column, table_lines
from node.cli.terminal import Terminal, columns_of, detect, printable
from tests.node.cli.fake import Serve

ROOT = Path(__file__).parents[3]


class Stream(io.StringIO):
    """A stream with chosen properties."""

    def __init__(self, *, is_terminal: bool, encoding: str = "utf-8") -> None:
        super().__init__()
        self._is_terminal = is_terminal
        self._encoding = encoding

    @property
    def encoding(self) -> str:  # type: ignore[override]
        return self._encoding

    def isatty(self) -> bool:
        return self._is_terminal


@pytest.mark.parametrize(
    ("expected", "is_terminal", "environ", "no_color"),
    [
        (True, True, {}, False),
        (False, False, {}, False),
        (False, True, {"NO_COLOR": ""}, False),
        (False, True, {"NO_COLOR": "1", "FORCE_COLOR": "1"}, False),
        (True, False, {"FORCE_COLOR": "1"}, False),
        (False, False, {"FORCE_COLOR": "0"}, False),
        (False, True, {"TERM": "dumb"}, False),
        (False, True, {"FORCE_COLOR": "1"}, True),
    ],
)
def test_colour(expected: bool, is_terminal: bool, environ: dict[str, str], no_color: bool) -> None:
    """Priority: --no-color, NO_COLOR, FORCE_COLOR, TERM, the stream."""
    assert detect(Stream(is_terminal=is_terminal), environ, no_color=no_color).colour == expected


@pytest.mark.parametrize(
    ("expected", "encoding", "environ"),
    [(False, "utf-8", {}), (True, "ascii", {}), (True, "iso-8859-1", {}), (True, "utf-8", {"QDNS_ASCII": "1"})],
)
def test_ascii_only(expected: bool, encoding: str, environ: dict[str, str]) -> None:
    stream = Stream(is_terminal=True, encoding=encoding)
    assert detect(stream, environ).ascii_only == expected


def test_ascii_symbols() -> None:
    shown = Terminal(ascii_only=True).symbols("● up  ✕ down  ◐ undecided  ◌ drained  ⚑ forced")
    assert shown == "+ up  x down  ? undecided  - drained  ! forced"


def test_paint() -> None:
    painted = Terminal(colour=True).paint("● 2 up  ✕ 1 down  plain! text")
    assert painted == "\x1b[32m● 2 up\x1b[0m  \x1b[31m✕ 1 down\x1b[0m  plain! text"


@pytest.mark.parametrize(
    ("expected", "text"),
    [
        ("plain ● text", "plain ● text"),
        ("\\x1b[31mred\\x07", "\x1b[31mred\x07"),
        ("a\\x9bb", "a\x9bb"),
        ("\\u202eevil", "\u202eevil"),
    ],
)
def test_control_characters_are_escaped(expected: str, text: str) -> None:
    assert printable(text) == expected


@pytest.mark.parametrize(("expected", "text"), [(3, "abc"), (2, "日"), (1, "e\u0301"), (3, "● x")])
def test_columns_of(expected: int, text: str) -> None:
    assert columns_of(text) == expected


COLUMNS = (
    Column("NAME", lambda row: row[0]),
    Column("TEXT", lambda row: row[1], flexible=True),
    Column("N", lambda row: row[2], right=True),
)
ROWS = [("first", "x" * 30, 1), ("2", "short", 1000)]


@pytest.mark.parametrize(
    ("width", "expected"),
    [
        (None, ["NAME   TEXT" + " " * 31 + "N", f"first  {'x' * 30}     1", f"2      short{' ' * 25}  1000"]),
        (30, ["NAME   TEXT" + " " * 18 + "N", f"first  {'x' * 16}…     1", f"2      short{' ' * 12}  1000"]),
        (20, ["NAME   TEXT", "first  xxxxxxxxxxxx…", "2      short"]),
        (12, ["NAME", "first", "2"]),
    ],
)
def test_table_width(width: int | None, expected: list[str]) -> None:
    lines = table_lines(ROWS, COLUMNS, Terminal(width=width))
    assert lines == expected
    assert width is None or all(columns_of(line) <= width for line in lines)


@pytest.mark.parametrize(
    ("width", "expected"),
    [
        (None, []),
        (29, []),
        (28, ["", "first: wait for two more", "  days"]),
        (12, ["", "first: wait", "  for two", "  more days"]),
    ],
)
def test_message_that_does_not_fit_follows_the_table(width: int | None, expected: list[str]) -> None:
    rows = [("first", "wait for two more days"), ("other", "")]
    columns = (COLUMNS[0], message_column("DETAIL", lambda row: row[1]))
    assert table_lines(rows, columns, Terminal(width=width))[3:] == expected


def test_status_on_terminal(serve: Serve) -> None:
    node = serve("degraded")
    parent, child = pty.openpty()
    os.set_inheritable(child, True)
    environ = {**os.environ, "QDNS_API": node.url, "TERM": "xterm", "COLUMNS": "70", "PYTHONPATH": str(ROOT)}
    command = [sys.executable, "-m", "node", "status", "-v"]
    assert subprocess.run(command, check=False, stdout=child, env=environ, timeout=30).returncode == 10
    os.close(child)
    text = os.read(parent, 65_536).decode()
    os.close(parent)
    assert "\x1b[31m✕ unreachable\x1b[0m" in text
    assert "LAG" in text
    assert "TIMEOUT" not in text


def test_text_is_wrapped_with_its_margin() -> None:
    assert Terminal(width=12).lines("#  one two three") == ["#  one two", "#    three"]
    assert Terminal().lines("one two three") == ["one two three"]


def test_wrapped_command_can_be_copied() -> None:
    command = "qdns endpoint drain www.example.org/192.0.2.1 --reason 'a new kernel and a new disk' --for 30m"
    lines = Terminal(width=40).lines(command)
    assert all(len(line) <= 40 for line in lines)
    assert shlex.split(command) == shlex.split("\n".join(lines).replace("\\\n", ""))


def test_commands_in_a_wrapped_hint_get_their_own_lines() -> None:
    hint = (
        "hint: to keep it, run: qdns record set a.example NS b.example --zone example; or else: qdns zone list"
    )
    assert Terminal(width=45).lines(hint) == [
        "hint: to keep it, run:",
        "    qdns record set a.example NS b.example \\",
        "      --zone example",
        "  or else:",
        "    qdns zone list",
    ]


@pytest.mark.parametrize("text", ["qdns zone list, and then look again", "qdns zone show `reboot` example"])
def test_hint_offers_neither_prose_nor_expansions_as_a_command(text: str) -> None:
    assert Terminal(width=30).lines(f"hint: run: {text}")[0].startswith("hint: run: qdns zone")


def test_long_word_stays_whole() -> None:
    assert Terminal(width=20).lines("key " + "x" * 30) == ["key", "  " + "x" * 30]
