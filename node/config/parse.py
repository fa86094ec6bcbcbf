"""Find, parse and validate the file."""

import itertools
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, cast

import tomli

from node.config.errors import ConfigError, Diagnostic, Findings, did_you_mean, path_text
from node.config.schema import Root
from node.config.toml import Path as KeyPath
from node.util import validation
from node.util.cancellation import until_cancelled
from node.util.validation import DocumentErrors, Model

FILE_BYTES_MAX = 16 * 1024 * 1024
SEARCH = (Path("cluster.toml"), Path("/etc/quorumdns/cluster.toml"))
_POSITION = re.compile(r" \(at (?:line \d+, column \d+|end of document)\)$")


@dataclass(frozen=True, slots=True)
class Source:
    """The text of a configuration file; relative paths in it start at ``base``."""

    name: str
    text: str
    base: Path
    path: Path | None = None
    is_json: bool = False
    note: str = ""
    """Log message if CONF chose the file."""


def find(
    path: "Path | str | None", environ: Mapping[str, str], search: Sequence[Path] = SEARCH
) -> tuple[Path, str]:
    """Return the given path, CONF or the first existing default path, and a log message. Raises ``ConfigError``."""
    if path is not None:
        return Path(path), ""
    if environ.get("CONF"):
        return Path(environ["CONF"]), f"[main] config overridden by envvar CONF: {environ['CONF']}"
    for candidate in search:
        if candidate.is_file():  # this passes over a folder that the user may not enter
            return candidate, ""
    looked = ", ".join(str(candidate) for candidate in search)
    raise ConfigError(
        [
            Diagnostic(
                f"no configuration file found ({looked}); use --config FILE",
                "no-file",
                suggestion="create one with qdns init, or start without one: qdns dev",
            )
        ]
    )


def read(path: Path, note: str = "") -> Source:
    """Read a file; ``.json`` is rrdnsd's format. Raises ``ConfigError``."""
    try:
        with path.open("rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        raise ConfigError([Diagnostic(f"cannot read {path}: {reason}", "unreadable", str(path))]) from None
    source = make_source(str(path), content, path.absolute().parent)
    return replace(source, path=path, is_json=path.suffix.lower() == ".json", note=note)


def make_source(name: str, content: bytes, base: Path) -> Source:
    """Decode the content of a TOML file. Raises ``ConfigError``."""
    if len(content) > FILE_BYTES_MAX:
        message = f"{name} is larger than {FILE_BYTES_MAX // 1024**2} MiB"
        raise ConfigError([Diagnostic(message, "too-large", name)])
    return Source(name, _decoded(content, name), base)


def parse_toml(source: Source) -> dict[str, Any]:
    """Parse TOML. Raises ``ConfigError``."""
    try:
        return tomli.loads(source.text)
    except tomli.TOMLDecodeError as error:
        message = _POSITION.sub("", error.msg)
        diagnostic = Diagnostic(
            f"invalid TOML: {message[:1].lower()}{message[1:]}",
            code="syntax",
            file=source.name,
            line=error.lineno,
            column=error.colno,
        )
    except (ValueError, RecursionError) as error:
        reason = "too many nested levels" if isinstance(error, RecursionError) else str(error)
        diagnostic = Diagnostic(
            message=f"invalid TOML: {reason}", code="syntax", file=source.name, line=1, column=1
        )
    raise ConfigError([diagnostic], {source.name: source.text})


def normalize_newlines(text: str) -> str:
    """Replace CR LF by LF, as the TOML parser does, so that line numbers match."""
    return text.replace("\r\n", "\n")


def _decoded(content: bytes, name: str) -> str:
    try:
        return normalize_newlines(content.decode("utf-8-sig"))
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        column = error.start - (content.rfind(b"\n", 0, error.start) + 1) + 1
        message = f"byte 0x{content[error.start]:02x} is not UTF-8 text"
        diagnostic = Diagnostic(message, code="syntax", file=name, line=line, column=column)
    raise ConfigError([diagnostic], {name: content.decode("utf-8", "replace")})


class ConfigDraft(Findings):
    """The valid tables of a file, and the errors found so far."""

    def __init__(self, data: Mapping[str, Any], base: Path) -> None:
        super().__init__()
        self.base = base
        """Directory where relative paths start."""
        self.base_of: Callable[[KeyPath], Path] = lambda _path: base
        """Returns that directory for a table, which may come from one of several files."""
        self.file_of: Callable[[KeyPath], str] = lambda _path: ""
        """Returns the name of the file that has a table."""
        self.is_for_plan = False
        """Whether a running cluster will supply the name servers and the secret for signing."""
        self.zone_directories: dict[KeyPath, Path] = {}
        """For each table of a zone, the directory at which the paths of $INCLUDE start."""
        faults = DocumentErrors()
        root = read_table(Root, data, self, faults)
        self.data = {} if root is None else data
        self.root = cast(Root, root or validation.read(Root, {}, DocumentErrors()))
        self._dropped = faults.dropped

    @property
    def is_complete(self) -> bool:
        """Whether no part of the file was invalid."""
        return not self._dropped

    def has(self, *path: str | int) -> bool:
        """Check whether the file has a key."""
        table: Any = self.data
        for part in path[:-1]:
            table = table[part]
        return path[-1] in table

    def is_whole(self, *where: str | int) -> bool:
        """Check that nothing at, above or below a path was invalid."""
        return not any(path[: len(where)] == where[: len(path)] for path in self._dropped)

    def tables(self, *section: str) -> Iterator[tuple[KeyPath, Any]]:
        """Yield the valid tables of a list with their paths in the file."""
        tables: Any = self.root
        for key in section:
            tables = getattr(tables, key)
        # Invalid tables are missing from the list, so positions in it are not those in the file.
        paths: Iterator[KeyPath] = ((*section, number) for number in itertools.count())
        valid_paths = (path for path in paths if path not in self._dropped)
        yield from until_cancelled(zip(valid_paths, tables, strict=False))

    def check_unique(self, message: str, *section: str, key: str = "name") -> None:
        """Add an error at each repeated value of a key; empty values do not count."""
        values = [(getattr(table, key), (*path, key)) for path, table in self.tables(*section)]
        self.duplicates([(value, path) for value, path in values if value], message)


def read_table[T: Model](
    table: type[T], data: Mapping[str, Any], findings: Findings, faults: DocumentErrors
) -> T | None:
    """Parse a table; errors become findings."""
    parsed = validation.read(table, data, faults)
    findings.items += map(_diagnostic, faults)
    return parsed


def _diagnostic(fault: validation.DocumentError) -> Diagnostic:
    path = fault.path
    table = path_text(fault.path[:-1])
    where = f" in {table}" if table else ""
    if fault.code == "unknown-key":
        suggestion = re.sub("^one of:", "known keys here:", did_you_mean(str(path[-1]), fault.choices))
        return Diagnostic(f'unknown key "{path[-1]}"{where}', fault.code, path=path, suggestion=suggestion)
    if fault.code == "missing-key":
        key = path[-1]
        message = f'missing required key "{key}"{where}'
        return Diagnostic(message, fault.code, path=path, suggestion=f"add: {key} = ...")
    if fault.code == "bad-healthcheck":
        return Diagnostic(fault.message, fault.code, path=path, suggestion=fault.hint)
    message = f"{path_text(path)}: {fault.message}".replace("an object", "a table")
    suggestion = did_you_mean(str(fault.given), map(str, fault.choices)) if fault.choices else fault.hint
    return Diagnostic(message, fault.code, path=path, suggestion=suggestion)
