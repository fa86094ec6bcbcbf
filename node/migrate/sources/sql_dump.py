"""Rows in the SQL dumps of SQLite, MySQL, MariaDB and PostgreSQL."""

import itertools
import re
import sqlite3
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

DATABASE_PAGES_MAX = 500_000
"""Limit of the database that a dump of SQLite makes: 2 GB."""
_PAGES_MIN = 1_000
_CHARACTERS_PER_PAGE = 200
"""With its indexes, a database may be 20 times as large as its dump."""
_STEPS_PER_CHECK = 10_000
_STEPS_PER_CHARACTER = 100
VALUE_BYTES_MAX = 1_000_000


class BadDump(ValueError):
    """The dump cannot be read; the message says why."""

    def __init__(self, line: int, text: str) -> None:
        super().__init__(text)
        self.line = line


class DumpedRow(NamedTuple):
    """A row with its values by column, in lower case, and the line on which it begins."""

    table: str
    values: dict[str, Any]
    line: int


def find_database(text: str) -> Literal["sqlite", "postgresql", "mysql"] | None:
    """Return the kind of database that a dump is from, None for standard SQL that does not reveal its origin."""
    head = text[:1_000].lstrip().upper()
    if head.startswith(("PRAGMA ", "BEGIN TRANSACTION;", "/* WARNING: SCRIPT REQUIRES")):
        return "sqlite"
    if "-- POSTGRESQL DATABASE" in head:
        return "postgresql"
    return "mysql" if _MYSQL_SIGNS.search(text) else None


_SQLITE_ALLOWED = (
    sqlite3.SQLITE_ANALYZE,
    sqlite3.SQLITE_CREATE_INDEX,
    sqlite3.SQLITE_CREATE_TABLE,
    sqlite3.SQLITE_DELETE,
    sqlite3.SQLITE_DROP_INDEX,
    sqlite3.SQLITE_DROP_TABLE,
    sqlite3.SQLITE_INSERT,
    sqlite3.SQLITE_READ,
    sqlite3.SQLITE_REINDEX,
    sqlite3.SQLITE_SELECT,
    sqlite3.SQLITE_TRANSACTION,
    sqlite3.SQLITE_UPDATE,
)
_SQLITE_IGNORED = (sqlite3.SQLITE_PRAGMA, sqlite3.SQLITE_CREATE_TRIGGER, sqlite3.SQLITE_CREATE_VIEW)
_SQLITE_FUNCTIONS = ("char", "lower", "replace", "unistr")


def load_sqlite_dump(text: str, database: sqlite3.Connection) -> dict[tuple[str, int], int]:
    """Run a dump in an empty database without implicit transactions. Raises ``BadDump``.

    Returns the lines of rows by table and row ID. The dump cannot reach files, and its time and memory are limited.
    """
    inserted_table = ""

    def authorize(action: int, table: str | None, function: str | None, *_: str | None) -> int:
        nonlocal inserted_table
        if action == sqlite3.SQLITE_INSERT:
            inserted_table = (table or "").lower()
        if action in _SQLITE_ALLOWED or (action == sqlite3.SQLITE_FUNCTION and function in _SQLITE_FUNCTIONS):
            return sqlite3.SQLITE_OK
        return sqlite3.SQLITE_IGNORE if action in _SQLITE_IGNORED else sqlite3.SQLITE_DENY

    checks = itertools.count()
    checks_max = len(text) * _STEPS_PER_CHARACTER // _STEPS_PER_CHECK + 1
    pages_max = min(_PAGES_MIN + len(text) // _CHARACTERS_PER_PAGE, DATABASE_PAGES_MAX)
    database.execute(f"PRAGMA max_page_count = {pages_max}")
    database.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX)
    database.create_function("unistr", 1, _unistr)  # dumps use it since SQLite 3.50
    database.set_progress_handler(lambda: next(checks) > checks_max, _STEPS_PER_CHECK)
    database.set_authorizer(authorize)
    lines: dict[tuple[str, int], int] = {}
    line = 1
    for tokens, statement in _iter_sqlite_statements(text):
        line, inserted_table = tokens[0].line, ""
        try:
            row_id = database.execute(statement).lastrowid
        except (sqlite3.Error, MemoryError) as error:
            raise BadDump(line, f"SQLite refuses the statement: {error}") from None
        except UnicodeError:
            raise BadDump(line, "it is not UTF-8: import the database file") from None
        if inserted_table and row_id is not None:
            lines[inserted_table, row_id] = line
    if database.in_transaction:
        raise BadDump(line, "the dump ends here, before its COMMIT")
    database.set_authorizer(None)
    return lines


def _iter_sqlite_statements(text: str) -> "Iterator[tuple[list[_Token], str]]":
    scanner = _Scanner(text, _STANDARD_TOKEN)
    while tokens := scanner.read_statement():
        # The body of a trigger has statements of its own.
        is_trigger = "trigger" in _keywords(tokens[:3])
        while is_trigger and _keywords(tokens[-1:]) != ["end"] and (more := scanner.read_statement()):
            tokens += more
        yield tokens, text[tokens[0].start : scanner.position]


def _unistr(text: str) -> str:
    return re.sub(r"\\u([0-9a-fA-F]{4})|\\\\", lambda match: chr(int(match[1], 16)) if match[1] else "\\", text)


class _Token(NamedTuple):
    kind: str
    """The name of a group in ``_token_pattern``."""
    text: str
    line: int
    start: int


def _token_pattern(comment: str, escaped: str, string: str) -> re.Pattern[str]:
    return re.compile(
        rf"""(?P<blank>\s+|/\*.*?\*/|(?:{comment})[^\n]*)
        |(?P<escaped>{escaped}'(?:[^'\\]+|\\.|'')*+')
        |(?P<string>{string})
        |(?P<name>`[^`]*`|"(?:[^"]+|"")*+")
        |(?P<word>-?\w[\w$]*)
        |(?P<unclosed>['"`]|/\*)
        |(?P<mark>.)""",
        re.VERBOSE | re.DOTALL,
    )


_MYSQL_TOKEN = _token_pattern(r"--|\#", r"(?:_\w+\s*)?", "(?!)")
"""MySQL has escapes in all strings, and perhaps a character set before them."""
_STANDARD_TOKEN = _token_pattern(r"--|\\", "[Ee]", r"'(?:[^']+|'')*+'|(?P<tag>\$\w*\$).*?(?P=tag)")
"""A backslash begins a command of psql. The bodies of functions are strings between dollar signs."""
_MYSQL_SIGNS = re.compile(r"^(?:/\*M?!|-- (?:MySQL|MariaDB|phpMyAdmin) |\) ENGINE=|[A-Za-z ]+`)", re.MULTILINE)
_LAST_LINES = {
    "-- Dumped by pg_dump": "-- PostgreSQL database dump complete",
    "-- Server version\t": "-- Dump completed",
}
"""A line in the head of a dump, and the line that the same program writes at the end."""


@dataclass(slots=True)
class _Scanner:
    text: str
    pattern: re.Pattern[str]
    position: int = 0
    line: int = 1

    def read_statement(self) -> list[_Token]:
        """Return the next statement without its semicolon, empty at the end. Raises ``BadDump``."""
        tokens: list[_Token] = []
        for match in self.pattern.finditer(self.text, self.position):
            token = _Token(match.lastgroup or "", match[0], self.line, match.start())
            self.position = match.end()
            self.line += token.text.count("\n")
            if token.kind == "unclosed":
                raise BadDump(token.line, f"{token.text} is not closed: is the dump complete?")
            if token.text == ";":
                if tokens:
                    return tokens
            elif token.kind != "blank":
                tokens.append(token)
        if tokens:
            raise BadDump(tokens[0].line, "the statement does not end: is the dump complete?")
        return []

    def read_copied_lines(self) -> list[tuple[int, str]]:
        """Return the lines after a COPY of PostgreSQL with their numbers. Raises ``BadDump``."""
        end = self.text.find("\n\\.\n", self.position)
        if end < 0:
            raise BadDump(self.line, "the data of COPY does not end: is the dump complete?")
        lines = list(enumerate(self.text[self.position : end].split("\n"), self.line))
        self.position, self.line = end, lines[-1][0]
        return lines[1:]


def iter_rows(text: str, tables: Collection[str]) -> Iterator[DumpedRow]:
    """Yield the rows of some tables in a dump of MySQL, MariaDB or PostgreSQL. Raises ``BadDump``.

    Values are texts or None. A statement that changes rows in another way than a dump does is an error.
    """
    for first_line, last_line in _LAST_LINES.items():
        if f"\n{first_line}" in text[:1_000] and last_line not in text[-1_000:]:
            raise BadDump(text.count("\n") + 1, f"the dump is not complete: {last_line!r} is missing")
    is_mysql = find_database(text) == "mysql"
    scanner = _Scanner(f"{text}\n", _MYSQL_TOKEN if is_mysql else _STANDARD_TOKEN)
    columns: dict[str, list[str]] = {}
    filled: set[str] = set()
    while tokens := scanner.read_statement():
        verb, table, rest = _split_statement(tokens)
        line = tokens[0].line
        copied = scanner.read_copied_lines() if verb == "copy" else []
        if table not in tables:
            continue
        if verb in ("insert", "replace", "copy"):
            filled.add(table)
            given = columns.get(table, [])
            if rest and rest[0].text == "(":
                items, rest = _split_list(rest)
                given = [_identifier(item[0]) for item in items if item]
            rows = _iter_copied(copied) if verb == "copy" else _iter_tuples(rest, line, is_mysql=is_mysql)
            for row_line, values in rows:
                if len(values) != len(given):
                    raise BadDump(
                        row_line, f"a row of {table} has {len(values)} values for {len(given)} columns"
                    )
                yield DumpedRow(table, dict(zip(given, values, strict=True)), row_line)
        elif verb == "update" or table in filled:
            raise BadDump(line, f"{verb.upper()} changes the table {table}: import a dump of one database")
        elif verb == "create" and rest:
            definitions, _ = _split_list(rest)
            columns[table] = [_identifier(item[0]) for item in definitions if _is_column(item)]


def _keywords(tokens: list[_Token]) -> list[str]:
    return [token.text.lower() if token.kind == "word" else "" for token in tokens]


def _identifier(token: _Token) -> str:
    return token.text.strip('`"').lower()


_ROW_VERBS = ("insert", "replace", "copy", "update", "delete", "truncate")
_FILLERS = (
    "into",
    "ignore",
    "delayed",
    "or",
    "replace",
    "from",
    "only",
    "table",
    "unlogged",
    "if",
    "not",
    "exists",
)
_CONSTRAINTS = ("primary", "key", "unique", "index", "constraint", "foreign", "check", "fulltext")


def _split_statement(tokens: list[_Token]) -> tuple[str, str, list[_Token]]:
    """Return the verb, the table and the rest of a statement; the table is empty if no rows can change."""
    words = _keywords(tokens[:8])
    if words[0] not in _ROW_VERBS and not (words[0] in ("create", "drop") and "table" in words[1:4]):
        return words[0], "", []
    position = 1
    while position < len(words) and words[position] in _FILLERS:
        position += 1
    while position + 2 < len(tokens) and tokens[position + 1].text == ".":  # after the name of a schema
        position += 2
    table = _identifier(tokens[position]) if position < len(tokens) else ""
    return words[0], table, tokens[position + 1 :]


def _is_column(definition: list[_Token]) -> bool:
    return bool(definition) and _keywords(definition[:1])[0] not in _CONSTRAINTS


def _split_list(tokens: list[_Token]) -> tuple[list[list[_Token]], list[_Token]]:
    """Return the items of the list in parentheses at the start, and what follows it. Raises ``BadDump``."""
    remaining = iter(tokens)
    return _read_list(next(remaining), remaining), list(remaining)


def _read_list(opening: _Token, tokens: Iterator[_Token]) -> list[list[_Token]]:
    items: list[list[_Token]] = [[]]
    depth = 0
    for token in tokens if opening.text == "(" else ():
        if depth == 0 and token.text == ")":
            return items
        if depth == 0 and token.text == ",":
            items.append([])
        else:
            depth += (token.text == "(") - (token.text == ")")
            items[-1].append(token)
    raise BadDump(opening.line, f"a list in parentheses is expected at {opening.text[:40]}")


_Rows = Iterator[tuple[int, list[str | None]]]


def _iter_tuples(tokens: list[_Token], line: int, *, is_mysql: bool) -> _Rows:
    """Read ``VALUES (1,'a',NULL),(...)``."""
    if _keywords(tokens[:1]) != ["values"]:
        raise BadDump(line, "only INSERT with VALUES can be read: load it into the database, and dump that")
    remaining = iter(tokens[1:])
    for token in remaining:
        if token.text != ",":
            yield token.line, [_value(item, token.line, is_mysql) for item in _read_list(token, remaining)]


def _value(tokens: list[_Token], line: int, is_mysql: bool) -> str | None:
    if len(tokens) == 1:
        kind, text = tokens[0].kind, tokens[0].text
        if kind == "escaped":
            quoted = text[text.index("'") + 1 : -1]
            return (
                _MYSQL_ESCAPE.sub(_unescape_mysql, quoted) if is_mysql else _unescape(quoted, has_quotes=True)
            )
        if kind == "string" and text[0] == "'":
            return text[1:-1].replace("''", "'")
        if kind == "word" and text.lower() in _CONSTANTS:
            return _CONSTANTS[text.lower()]
        if kind == "word" and text.lstrip("-").isdigit():
            return text
    expression = " ".join(token.text for token in tokens)[:80]
    raise BadDump(line, f"{expression} is not a plain value: load it into the database, and dump that")


_CONSTANTS = {"null": None, "true": "1", "false": "0"}
_MYSQL_ESCAPE = re.compile(r"\\(.)|''", re.DOTALL)
_MYSQL_ESCAPED = {"0": "\0", "b": "\b", "n": "\n", "r": "\r", "t": "\t", "Z": "\x1a", "%": "\\%", "_": "\\_"}
_ESCAPE = re.compile(r"\\(?:(?P<octal>[0-7]{1,3})|x(?P<hex>[0-9a-fA-F]{1,2})|(?P<other>.))|''", re.DOTALL)
_ESCAPED = {"b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}


def _unescape_mysql(match: re.Match[str]) -> str:
    return _MYSQL_ESCAPED.get(match[1], match[1]) if match[1] else "'"


def _unescape(text: str, *, has_quotes: bool) -> str:
    """Decode the escapes of PostgreSQL. In a quoted text, a doubled quote stands for a single one."""

    def replace(match: re.Match[str]) -> str:
        if match["other"]:
            return _ESCAPED.get(match["other"], match["other"])
        if match[0] == "''":
            return "'" if has_quotes else "''"
        byte = int(match["octal"], 8) % 256 if match["octal"] else int(match["hex"], 16)
        return bytes([byte]).decode(errors="surrogateescape")

    return _ESCAPE.sub(replace, text)


def _iter_copied(lines: list[tuple[int, str]]) -> _Rows:
    for number, line in lines:
        yield (
            number,
            [None if cell == "\\N" else _unescape(cell, has_quotes=False) for cell in line.split("\t")],
        )
