"""Zones of PowerDNS: its API, its SQLite database, and dumps of MySQL, MariaDB and PostgreSQL."""

import contextlib
import itertools
import json
import re
import sqlite3
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

from node.cli.errors import ExitCode, Failure, os_reason, usage
from node.cli.sources import source
from node.cli.sources.providers import quote_text
from node.cli.sources.source import Found, Skipped, SourceOptions, SourceZone
from node.cli.zone_files import FILE_BYTES_MAX
from node.util.http_client import ConnectionPool, HttpError, Limits, fetch
from node.zone.zone_file_entries import DISABLED

Row = Mapping[str, Any]
SQLITE_HEAD = b"SQLite format 3\0"
_LIMITS = Limits(deadline_s=600.0, body_bytes=FILE_BYTES_MAX)
_SOA_DEFAULTS = ("1", "10800", "3600", "604800", "3600")
"""The serial and the four times with which PowerDNS completes a short SOA record."""


@dataclass(slots=True)
class _Tables:
    """The tables of a database."""

    domains: list[Row] = field(default_factory=list)
    records: dict[str, list[Row]] = field(default_factory=lambda: defaultdict(list))
    """The records by domain ID."""
    comments: dict[tuple[str, str, str], str] = field(default_factory=dict)
    """The comments by domain ID, name and type."""
    signed: set[str] = field(default_factory=set)
    """The IDs of the domains that have keys."""

    def add(self, table: str, row: Row) -> None:
        domain = str(row.get("domain_id"))
        if table == "domains":
            self.domains.append(row)
        elif table == "records":
            self.records[domain].append(row)
        elif table == "comments":
            self.comments[(domain, str(row["name"]).lower(), str(row["type"]))] = str(row["comment"])
        elif table == "cryptokeys":
            self.signed.add(domain)

    def zones(self, options: SourceOptions) -> Found:
        """Yield the zones. Raises ``Failure`` if this is not a database of PowerDNS."""
        if not self.domains:
            raise usage("the database has no table domains with zones of PowerDNS")
        for domain in self.domains:
            id_, name = str(domain["id"]), source.plain_name(str(domain["name"]))
            if options.wants(name):
                lines = (self._line(id_, row) for row in self.records.pop(id_, ()) if row.get("type"))
                yield _zone(name, str(domain.get("type")), lines, is_signed=id_ in self.signed)

    def _line(self, domain: str, row: Row) -> str:
        """Return a record; priorities have their own column, and empty names have no type."""
        type_, content = str(row["type"]).upper(), str(row["content"])
        if type_ in ("MX", "SRV"):
            content = f"{row.get('prio') or 0} {content}"
        comment = self.comments.get((domain, str(row["name"]).lower(), str(row["type"])), "")
        is_disabled = str(row.get("disabled") or "0").lower() not in ("0", "f", "false")
        return _line(str(row["name"]), row.get("ttl"), type_, content, comment, is_disabled=is_disabled)


def _line(name: str, ttl: object, type_: str, content: str, comment: str, *, is_disabled: bool) -> str:
    if type_ == "SOA":
        words = content.split()
        if len(words) == 1:
            words.append(f"hostmaster.{name}")
        content = " ".join((*words, *_SOA_DEFAULTS[len(words) - 2 :]))
    elif type_ in ("TXT", "SPF") and not content.startswith('"'):
        content = quote_text(content)
    note = f" ; {' '.join(comment.split())}" if comment else ""
    prefix = DISABLED if is_disabled else ""
    owner = name.rstrip(".") or "."
    return f"{prefix}{owner} {ttl or 3600} IN {type_} {content}{note}\n"


def _zone(name: str, kind: str, lines: Iterable[str], *, is_signed: bool) -> SourceZone | Skipped:
    if kind.upper() in ("SLAVE", "SECONDARY", "CONSUMER"):
        return Skipped(name, source.SECONDARY, is_error=False)
    text = "".join(("$ORIGIN .\n", *lines))  # names in the database have no final dot
    return SourceZone(name, text, notes=(source.SIGNED,) if is_signed else ())


def read_sqlite(path: Path, options: SourceOptions) -> Found:
    """Read the database of the gsqlite3 backend. Raises ``Failure``."""
    tables = _Tables()
    try:
        with contextlib.closing(sqlite3.connect(f"{path.resolve().as_uri()}?mode=ro", uri=True)) as database:
            database.row_factory = sqlite3.Row
            database.text_factory = lambda data: data.decode(errors="replace")
            table_names = {
                row[0] for row in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'")
            }
            for table in ("domains", "records", "comments", "cryptokeys"):
                if table not in table_names:
                    continue
                for row in database.execute(f"SELECT * FROM {table}"):  # noqa: S608
                    tables.add(table, dict(row))
    except (sqlite3.Error, LookupError) as error:
        raise usage(f"{path} is not a database of PowerDNS: {error}") from None
    yield from tables.zones(options)


_TABLE = r"(?:[\w`\"]+\.)?[`\"]?(?P<table>domains|records|comments|cryptokeys)[`\"]?"
_CREATE = re.compile(
    rf"^CREATE TABLE (?:IF NOT EXISTS )?{_TABLE} \(\n(?P<columns>.*?)^\)",
    re.MULTILINE | re.DOTALL | re.IGNORECASE,
)
_ROWS = re.compile(
    rf"^(?:COPY {_TABLE} \((?P<copied>[^)]*)\) FROM stdin;\n|INSERT INTO {_TABLE.replace('table', 'into')}\s*(?:\((?P<given>[^)]*)\)\s*)?VALUES\s*)",
    re.MULTILINE | re.IGNORECASE,
)
# The groups are a quoted text, or else a bare word such as NULL, and then the "," or ")" after it.
_VALUE = re.compile(r"\s*(?:_binary\s*)?(?:'((?:[^'\\]|\\.|'')*)'|([^,()']+?))\s*([,)])", re.DOTALL)
_STANDARD_VALUE = re.compile(r"\s*(?:'((?:[^']|'')*)'|([^,()']+?))\s*([,)])")
"""Only MySQL has escapes with a backslash. It puts names in backquotes."""
_ESCAPE = re.compile(r"\\(.)|''", re.DOTALL)
_ESCAPED = {"n": "\n", "t": "\t", "r": "\r", "0": "\0"}


def read_dump(path: Path, options: SourceOptions) -> Found:
    """Read an SQL dump. Raises ``OSError`` and ``Failure``."""
    text = source.read_text(path)
    columns = {match["table"].lower(): _column_names(match["columns"]) for match in _CREATE.finditer(text)}
    tables, position = _Tables(), 0
    while match := _ROWS.search(text, position):
        table = (match["table"] or match["into"]).lower()
        given = match["copied"] or match["given"]
        names = [name.strip(' `"') for name in given.split(",")] if given else columns.get(table, [])
        if match["copied"]:
            rows, position = _read_copied(text, match.end())
        else:
            rows, position = _read_tuples(text, match.end(), is_mysql="`" in match[0])
        for row in rows:
            if len(row) != len(names):
                raise usage(f"{path}: a row of {table} has {len(row)} values for {len(names)} columns")
            tables.add(table, dict(zip(names, row, strict=True)))
    yield from tables.zones(options)


def _column_names(text: str) -> list[str]:
    """Return the columns of a CREATE TABLE; keys and constraints are written in upper case."""
    words = (line.split()[0] for line in text.splitlines() if line.strip())
    return [word.strip('`"') for word in words if not word.isupper()]


_SqlRows = Iterable[list[str | None]]


def _read_copied(text: str, start: int) -> tuple[_SqlRows, int]:
    """Read the tab-separated rows of PostgreSQL's COPY, and return where they end."""
    # The search includes the line break before the first row, because the table may be empty.
    end_mark = text.find("\n\\.\n", start - 1)
    end = len(text) if end_mark < 0 else end_mark + 1
    return (_split_copied(line) for line in text[start:end].split("\n") if line), end


def _split_copied(line: str) -> list[str | None]:
    return [None if cell == "\\N" else _unescape(cell) for cell in line.split("\t")]


def _read_tuples(text: str, position: int, *, is_mysql: bool) -> tuple[_SqlRows, int]:
    """Read ``(1,'a',NULL),(...);`` and return where it ends."""
    rows: list[list[str | None]] = []
    pattern = _VALUE if is_mysql else _STANDARD_VALUE
    while match := re.compile(r"[\s,]*\(").match(text, position):
        position = match.end()
        row: list[str | None] = []
        while value := pattern.match(text, position):
            position = value.end()
            quoted, bare, delimiter = value.groups()
            if quoted is None:
                row.append(None if bare.upper() == "NULL" else bare)
            elif is_mysql:
                row.append(_unescape(quoted))
            else:
                row.append(quoted.replace("''", "'"))
            if delimiter == ")":
                break
        rows.append(row)
    return rows, position


def _unescape(text: str) -> str:
    return _ESCAPE.sub(lambda match: _ESCAPED.get(match[1], match[1]) if match[1] else "'", text)


def read_api(url: str, options: SourceOptions) -> Found:
    """Read the zones from the API of a running server. Raises ``Failure``."""
    base = f"{url.rstrip('/').removesuffix('/api/v1')}/api/v1/servers/localhost/zones"
    if options.key is None:
        raise usage(
            "the API of PowerDNS needs a key", f"write it to a file, then: qdns import {url} --key FILE"
        )
    try:
        key = source.read_bytes(options.key).decode().strip()
    except (OSError, UnicodeError) as error:
        reason = os_reason(error) if isinstance(error, OSError) else "it is not text"
        raise usage(f"cannot read {options.key}: {reason}") from None
    with contextlib.closing(ConnectionPool()) as pool:
        for row in _get(base, key, pool):
            name = source.plain_name(str(row["name"]))
            if options.wants(name):
                zone = _get(f"{base}/{quote(str(row['id']), safe='')}", key, pool)
                lines = itertools.chain.from_iterable(map(_rrset_lines, zone["rrsets"]))
                yield _zone(name, str(row["kind"]), lines, is_signed=bool(row.get("dnssec")))


def _get(url: str, key: str, pool: ConnectionPool) -> Any:
    """Return the JSON at a URL. Raises ``Failure``."""
    try:
        response = fetch("GET", url, _LIMITS, headers={"X-API-Key": key}, pool=pool)
        if response.ok:
            return json.loads(response.content)
    except (HttpError, ValueError) as error:
        raise Failure(f"cannot read {url}: {error}", ExitCode.UNREACHABLE) from None
    raise Failure(f"{url} answered {response.status_code}", ExitCode.NOT_FOUND, hint="check the API key")


def _rrset_lines(rrset: Row) -> Iterator[str]:
    comment = " ".join(str(entry["content"]) for entry in rrset.get("comments") or ())
    for record in rrset["records"]:
        yield _line(
            str(rrset["name"]),
            rrset["ttl"],
            str(rrset["type"]),
            str(record["content"]),
            comment,
            is_disabled=bool(record.get("disabled")),
        )
