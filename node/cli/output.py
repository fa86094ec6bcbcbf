"""Tables, JSON, CSV and lines of text.

In a pipe, columns are never cut and have no colour. On a terminal that is too narrow, flexible columns are cut first,
then columns are dropped from the right. Advice and warnings that this hides follow the table as footnotes. Lines of
text are wrapped, and so are the cells of a ``wrapped_column``.
"""

import json
import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, product, repeat
from typing import Any

import click

from node.cli.terminal import Terminal, columns_of, detect, printable
from node.cli.times import ago
from node.util.csv_text import csv_line
from node.util.text import escape_json_controls

FORMATS = ("table", "wide", "json", "jsonl", "csv", "name")
GAP = 2
FLEXIBLE_COLUMNS_MIN = 10


@dataclass(frozen=True, slots=True)
class Column[RowT = dict[str, Any]]:
    """A column of a table whose rows are structs, or dictionaries by default."""

    title: str
    cell: Callable[[RowT], object] | str
    """A function of the row, or a key of a dictionary."""
    right: bool = False
    wide: bool = False
    """Shown by ``-o wide`` and ``-o csv`` only."""
    raw: Callable[[RowT], object] | None = None
    """Value for CSV instead of symbols or ages."""
    flexible: bool = False
    """Cut on a narrow terminal before other columns are dropped."""
    width_min: int = FLEXIBLE_COLUMNS_MIN
    """A flexible column is not cut to fewer characters than this, including the ellipsis."""
    footnote: Callable[[RowT], str | None] = lambda _row: None
    """The advice or warning in a cell, if it has any. It follows the table if the cell is cut or dropped."""
    announced_as: str = ""
    """If set, a line below the table calls the column by this name when it is dropped."""
    label_below: str | None = None
    """If set, a cell without room is wrapped below its row, after this label. Only the last columns can have one."""

    def text(self, row: Any) -> object:
        """Return the content of a cell."""
        return or_dash(row.get(self.cell)) if isinstance(self.cell, str) else self.cell(row)


def or_dash(value: object) -> str:
    """Return a value as text, a dash for none."""
    if isinstance(value, list | tuple):
        value = ",".join(map(str, value))
    return "-" if value is None or value == "" else str(value)


def field_column[T](
    title: str, value: Callable[[T], object], *, right: bool = False, wide: bool = False, flexible: bool = False
) -> Column[T]:
    """Return a column that shows a value as ``or_dash`` does."""
    return Column(title, lambda row: or_dash(value(row)), right=right, wide=wide, flexible=flexible)


def message_column[T](title: str, message: Callable[[T], str | None], *, wide: bool = False) -> Column[T]:
    """Return a flexible column of errors or warnings, which a narrow terminal shows in full below the table."""
    return Column(title, lambda row: or_dash(message(row)), wide=wide, flexible=True, footnote=message)


def wrapped_column[T](
    title: str, value: Callable[[T], object], label: str = "", *, wide: bool = False
) -> Column[T]:
    """Return a column whose cells a narrow terminal shows in full below their rows."""
    return Column(title, lambda row: or_dash(value(row)), wide=wide, label_below=label)


def age_column[T](title: str, time: Callable[[T], str | None]) -> Column[T]:
    """Return a column with the age of a time; in CSV it has the time."""
    return Column(title, lambda row: ago(time(row)), raw=time)


def state_column[T](words: Mapping[str, str], state: Callable[[T], str]) -> Column[T]:
    """Return the column of states; ``words`` has the text of each. A state of a later version is shown unchanged."""
    return Column("STATE", lambda row: words.get(state(row), state(row)), raw=state)


def table_lines[T](
    rows: Sequence[T], columns: Sequence[Column[T]], terminal: Terminal, *, headers: bool = True
) -> list[str]:
    """Return the lines of a table."""
    texts = [[printable(terminal.symbols(str(column.text(row)))) for column in columns] for row in rows]
    titles = [column.title if headers else "" for column in columns]
    widths = [max(columns_of(cell) for cell in cells) for cells in zip(titles, *texts, strict=True)]
    while (
        terminal.width is not None
        and _total(widths) > terminal.width
        and columns[len(widths) - 1].label_below is not None
    ):
        widths.pop()
    moved = slice(len(widths), None)
    widths = _fitted(widths, columns[: len(widths)], terminal.width)
    head = [terminal.head(_line(titles, widths, columns, Terminal()))] if headers else []
    body = []
    for cells in texts:
        body.append(_line(cells, widths, columns, terminal))
        body += _iter_lines_below(cells[moved], columns[moved], terminal)
    # Several cells of a row may have the same footnote, such as the reason for which all nodes vote down.
    footnotes = dict.fromkeys(_iter_footnotes(rows, columns, widths))
    below = chain.from_iterable(map(terminal.lines, footnotes))
    return [*head, *body, "", *below] if footnotes else head + body


def _iter_lines_below(
    cells: Sequence[str], columns: Sequence[Column[Any]], terminal: Terminal
) -> Iterator[str]:
    for cell, column in zip(cells, columns, strict=True):
        if cell != "-":
            yield from map(terminal.paint, terminal.lines(f"  {column.label_below}{cell}"))


def _iter_footnotes[T](rows: Sequence[T], columns: Sequence[Column[T]], widths: Sequence[int]) -> Iterator[str]:
    """Yield the footnotes of the cells that do not fit, each after the first cell of its row.

    The last one announces the dropped columns that ask for it.
    """
    for row, (column, width) in product(rows, zip(columns, chain(widths, repeat(0)), strict=False)):
        footnote = column.footnote(row)
        if footnote and columns_of(printable(str(column.text(row)))) > width:
            yield f"{columns[0].text(row)}: {footnote}".lstrip()
    if dropped := [column.announced_as for column in columns[len(widths) :] if column.announced_as]:
        yield f"no room for {', '.join(dropped)}; widen the terminal, or pipe the output through cat"


def _fitted(widths: list[int], columns: Sequence[Column[Any]], limit: int | None) -> list[int]:
    """Return the widths of the columns that fit."""
    if limit is None:
        return widths
    narrowest = [
        min(width, column.width_min) if column.flexible else width
        for width, column in zip(widths, columns, strict=True)
    ]
    while len(narrowest) > 1 and _total(narrowest) > limit:
        narrowest.pop()

    # The column with the most to spare gives way first.
    fitted = [min(width, limit) for width in widths[: len(narrowest)]]
    while _total(fitted) > limit:
        widest = max(range(len(fitted)), key=lambda position: fitted[position] - narrowest[position])
        fitted[widest] -= 1
    return fitted


def _total(widths: Sequence[int]) -> int:
    return sum(widths) + GAP * (len(widths) - 1)


def _line(
    cells: Sequence[str], widths: Sequence[int], columns: Sequence[Column[Any]], terminal: Terminal
) -> str:
    parts = []
    for text, width, column in zip(cells, widths, columns, strict=False):
        cut = _cut(text, width, terminal)
        padding = " " * (width - columns_of(cut))
        painted = terminal.paint(cut)
        parts.append(padding + painted if column.right else painted + padding)
    return (" " * GAP).join(parts).rstrip()


def _cut(text: str, width: int, terminal: Terminal) -> str:
    """Shorten a text to ``width`` columns, of which the last has an ellipsis."""
    if columns_of(text) <= width:
        return text
    while text and columns_of(text) >= width:
        text = text[:-1]
    return text + terminal.symbols("…")


def write_line(text: str) -> None:
    """Write a line to standard output; exit if its reader has gone."""
    try:
        print(text)
    except BrokenPipeError:
        ignore_closed_pipe()
        raise click.exceptions.Exit(0) from None


def ignore_closed_pipe() -> None:
    """Redirect standard output to /dev/null, so that the interpreter exits without an error."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def with_options(text: str, options: str) -> str:
    """Insert options into the ``qdns`` commands of a text."""
    return re.sub(r"\bqdns (?=[a-z])", lambda _: f"qdns {options} ", text) if options else text


@dataclass(frozen=True, slots=True)
class Printer:
    """Writes results in the selected format."""

    terminal: Terminal
    format: str = "table"
    headers: bool = True
    write: Callable[[str], None] = write_line
    options: str = ""
    """Connection options of this command."""
    csv_titles: list[str] = field(default_factory=list)
    """The titles of the CSV rows written last. Further rows with the same titles continue that table."""

    @property
    def is_for_people(self) -> bool:
        """Whether the format is a table, not one for programs."""
        return self.format in ("table", "wide")

    def line(self, text: str = "") -> None:
        """Write a line of text, wrapped, with coloured symbols and escaped control characters."""
        for line in self.terminal.lines(text):
            self.write(self.terminal.paint(line))

    def verbatim(self, text: str) -> None:
        """Write a line that programs read, such as a DS record or a key, without wrapping it."""
        self.write(printable(text))

    def commands(self, text: str) -> str:
        """Add the connection options to the ``qdns`` commands of a text."""
        return with_options(text, self.options)

    def heading(self, text: str) -> None:
        """Write a heading."""
        for line in self.terminal.lines(text):
            self.write(self.terminal.head(line))

    def flush(self) -> None:
        """Flush standard output."""
        sys.stdout.flush()

    def document(self, value: object) -> None:
        """Write a value as one JSON document, or as CSV in that format.

        In the format ``jsonl``, the document takes a single line. Structs are written as the node sent them.
        """
        if self.format == "csv":
            self._write_csv(*_tabulate(json.loads(json.dumps(value, default=_struct_as_sent))))
            return
        indent = None if self.format == "jsonl" else 2
        text = json.dumps(value, indent=indent, ensure_ascii=False, default=_struct_as_sent)
        self.write(escape_json_controls(text))

    def item(self, value: object) -> None:
        """Write one item of an endless list for programs: a row of CSV, or else a line of JSON."""
        if self.format == "csv":
            self.document([value])
        else:
            replace(self, format="jsonl").document(value)

    def result(self, value: object, line: str) -> None:
        """Write a line for people, or the value for programs."""
        self.show(value, lambda _value, out: out.line(out.commands(line)))

    def show[T](self, value: T, write: Callable[[T, "Printer"], object]) -> None:
        """Call ``write`` to write a value for people, or write it as a document."""
        if self.is_for_people:
            write(value, self)
        else:
            self.document(value)

    def table[T](self, rows: Sequence[T], columns: Sequence[Column[T]]) -> None:
        """Write a table."""
        visible = [column for column in columns if self.format == "wide" or not column.wide]
        for line in table_lines(rows, visible, self.terminal, headers=self.headers):
            self.write(line)

    def fields(self, pairs: Sequence[tuple[str, object]]) -> None:
        """Write names and values, one per line, without those that are None."""
        shown = [(name, str(value)) for name, value in pairs if value is not None]
        width = max((len(name) for name, _ in shown), default=0)
        for name, value in shown:
            self.line(f"{name.ljust(width)}  {value}")

    def rows[T](self, rows: Sequence[T], columns: Sequence[Column[T]], name: Callable[[T], str]) -> None:
        """Write rows in whatever format was asked for; ``name`` is what ``-o name`` shows."""
        if self.format == "json":
            self.document(list(rows))
        elif self.format == "jsonl":
            for row in rows:
                self.document(row)
        elif self.format == "csv":
            titles = [column.title.lower().replace(" ", "_") for column in columns]
            self._write_csv(titles, ([(column.raw or column.text)(row) for column in columns] for row in rows))
        elif self.format == "name":
            for row in rows:
                self.write(printable(name(row)))
        else:
            self.table(rows, columns)

    def _write_csv(self, titles: list[str], rows: Iterable[Iterable[object]]) -> None:
        if self.headers and titles and titles != self.csv_titles:
            self.csv_titles[:] = titles
            self.write(csv_line(titles))
        for row in rows:
            self.write(csv_line(row))


def _struct_as_sent(struct: object) -> Any:
    from node.cli.decoding import as_sent  # it imports msgspec, which --help does not need

    return as_sent(struct)


def _tabulate(document: Any) -> tuple[list[str], Iterable[Iterable[object]]]:
    """Return the titles and rows for JSON data: a row for each item of a list, or for each field of an object."""
    if not isinstance(document, list):
        return ["field", "value"], _iter_fields(document)
    items = [dict(_iter_fields(item)) for item in document]
    titles = list(dict.fromkeys(chain.from_iterable(items)))
    return titles, (map(item.get, titles) for item in items)


def _iter_fields(value: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[str, object]]:
    """Yield the plain values in JSON data with their paths, such as ``endpoints.0.address``."""
    if not isinstance(value, dict | list):
        yield ".".join(path), value
        return
    for key, member in value.items() if isinstance(value, dict) else enumerate(value):
        yield from _iter_fields(member, (*path, str(key)))


Json = dict[str, Any]


def report(out: Printer, verb: str, what: str, reply: Json, *, detail: str = "", note: str = "") -> None:
    """Print the result of a write, such as ``Zone example.org created``. ``what`` starts with a noun, not a name."""
    if not out.is_for_people:
        out.document(reply)
        return
    outcome = verb if reply.get("changed", True) else "unchanged"
    sentence = f"{what[0].upper()}{what[1:]} {outcome}" + (f": {detail}" if detail else "")
    out.line(f"{sentence} ({note})" if note else sentence)


def write_stderr(text: str) -> None:
    """Write a warning or a remark to standard error, wrapped and with escaped control characters."""
    screen = detect(sys.stderr, os.environ, no_color=True)
    for line in text.split("\n"):
        print(*screen.lines(line), sep="\n", file=sys.stderr, flush=True)


def size(count: int) -> str:
    """Return a size as text: ``812 B``, ``1.2 MB``."""
    if count < 1000:
        return f"{count} B"
    number = float(count)
    for unit in ("kB", "MB", "GB"):
        number /= 1000
        if number < 1000 or unit == "GB":
            break
    return f"{number:.1f} {unit}"
