"""Zones as other servers have them.

A reader yields each zone as the text of a zone file, and what it cannot read with the reason. It never raises
for one zone. Each record or setting that the cluster would answer differently is a ``Loss``, which keeps its
zone from being imported.
"""

import glob
import re
import stat
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from node.cli.errors import usage
from node.cli.zone_files import FILE_BYTES_MAX, is_within_reach, resolve_links
from node.util.paths import exists
from node.util.windows_text import decode_text
from node.zone.files.zone_file import Dialect, Include, ProblemKind, ZoneFilePosition, open_text
from node.zone.files.zone_file_entries import IncludeLimit, TooManyIncludes
from node.zone.name import fold_name

SIGNED = "signed on the old server: import its key before you switch"
"""Note of a signed zone; left out if the cluster signs the zone."""
SECONDARY = "secondary zone: import it from its primary, or: qdns zone follow"
"""The reason why a secondary zone is skipped."""
CATALOG = "catalog zone: create one with qdns catalog create"
"""The reason why a catalog zone is skipped."""
RESTRICTED = "only some clients may query the zone, but anyone can query the cluster"
"""The kind of loss if a private zone would become public."""
UNREAD_SETTINGS = "settings may be in a file that cannot be read: copy it, too"
"""The kind of loss if an included file may restrict or change a zone."""


@dataclass(frozen=True, slots=True)
class Loss:
    """A record or setting that cannot be imported exactly."""

    kind: str
    """The problem and its remedy. Losses are grouped by this text, so it names no record."""
    place: str
    """File and line, as ``file_line`` returns them. A source without lines has its path or address here."""
    detail: str
    """The record or setting."""


def file_line(path: Path | str, line: int) -> str:
    """Return a position for messages; lines count from 1."""
    return str(ZoneFilePosition(str(path), line))


@dataclass(slots=True)
class Setting:
    """A key in the configuration of Knot or NSD, with its values."""

    key: str
    place: str
    values: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        return f"{self.key}: {' '.join(self.values)}"


@dataclass(frozen=True, slots=True)
class SourceService:
    """A name whose answers depend on health, weights or the client. The zone has no addresses or CNAME at it."""

    table: dict[str, Any]
    """The keys of ``[[services]]`` in cluster.toml, without ``zone``. Missing keys get the cluster's defaults."""
    place: str


@dataclass(frozen=True, slots=True)
class SourceZone:
    """A zone of another server."""

    name: str
    text: str
    """The records in the format of a zone file."""
    place: str = ""
    """The path of the zone's file, for messages."""
    include: Include | None = None
    notes: tuple[str, ...] = ()
    """Advice that changes no answer to a query, such as where to allow zone transfers."""
    losses: tuple[Loss, ...] = ()
    """What ``text`` lacks or has only in part. The command adds the lines of ``text`` that cannot be stored."""
    line_places: tuple[str, ...] = ()
    """If a reader wrote ``text``: the position in the source of each of its lines."""
    is_name_guessed: bool = False
    """Whether only the name of the file says which zone it is."""
    needs_soa: bool = False
    """Whether the old server requires an SOA record. If so, a text without one is a fragment or the wrong file."""
    dialect: Dialect = Dialect.BIND
    default_ttl: int = 5
    """Seconds for records without a TTL, unless the dialect takes one from the file."""
    is_provider_export: bool = False
    """Whether the format is that of a hosted provider, whose name servers the zone is about to leave."""
    reads_health_checks: bool = False
    """Whether --health-checks applies to this format."""
    services: tuple[SourceService, ...] = ()
    classes: tuple[dict[str, Any], ...] = ()
    """The client classes that the zone needs, with the keys of ``[[classes]]``. All zones must agree on a class."""


@dataclass(slots=True)
class SourceZoneBuilder:
    """Collects a zone from a source that is not a zone file."""

    name: str
    notes: list[str] = field(default_factory=list)
    losses: list[Loss] = field(default_factory=list)
    services: list[SourceService] = field(default_factory=list)
    classes: dict[str, dict[str, Any]] = field(default_factory=dict)
    """The tables of ``SourceZone.classes``, by name."""
    _lines: list[str] = field(default_factory=list)
    _places: list[str] = field(default_factory=list)

    def add(self, line: str, place: str) -> None:
        """Add one line of a zone file, without its line break; ``place`` is as in ``Loss``."""
        # Otherwise the data of one record could add other records or directives.
        if "\n" in line or "\r" in line:
            self.losses.append(Loss(str(ProblemKind.INVALID), place, f"{line!r} has a line break"))
            return
        self._lines.append(f"{line}\n")
        self._places.append(place)

    def build(self) -> SourceZone:
        """Return the zone."""
        return SourceZone(
            self.name,
            "".join(self._lines),
            notes=tuple(self.notes),
            losses=tuple(self.losses),
            line_places=tuple(self._places),
            services=tuple(self.services),
            classes=tuple(self.classes.values()),
        )


@dataclass(frozen=True, slots=True)
class Skipped:
    """A zone or file that cannot be imported."""

    name: str
    reason: str
    is_error: bool = True
    """False if the cluster does not need the zone or file."""
    is_unread: bool = False
    """Whether it may hold records or restrict queries. That is a loss for all zones of the source."""


Found = Iterator[SourceZone | Skipped]


class CheckConfig(msgspec.Struct, rename="pascal"):
    """The settings of a health check of Route 53, with its defaults."""

    type: str
    address: str = msgspec.field(default="", name="IPAddress")
    host: str = msgspec.field(default="", name="FullyQualifiedDomainName")
    port: int = 0
    resource_path: str = "/"
    search_string: str = ""
    request_interval: int = 30
    failure_threshold: int = 3
    inverted: bool = False
    disabled: bool = False


@dataclass(frozen=True, slots=True)
class SourceOptions:
    """Options of ``qdns import`` for readers."""

    root: Path | None = None
    """Folder with copies of the other server's files. It stands for ``/`` in their absolute paths."""
    view: str | None = None
    zones: tuple[str, ...] = ()
    """The zones to read, in lower case without final dots; empty for all."""
    key: Path | None = None
    """File with a TSIG key, or with the API key of PowerDNS."""
    health_checks: Mapping[str, CheckConfig] = field(default_factory=dict)
    """The health checks of Route 53, by ID."""

    def wants(self, zone: str) -> bool:
        """Return whether a zone is to be read."""
        return not self.zones or plain_name(zone) in self.zones


def plain_name(zone: str) -> str:
    """Return a zone's name in lower case without its final dot."""
    return fold_name(zone) or "."


def read_bytes(path: Path) -> bytes:
    """Read a file of limited size. Raises ``OSError``."""
    if not stat.S_ISREG(path.stat().st_mode):  # a pipe or a terminal would block forever
        raise OSError(0, "it is not a regular file")
    with path.open("rb") as opened:
        # In pieces, because ``read`` reserves memory for all that it is asked for.
        content = b"".join(opened.read(1 << 20) for _ in range((FILE_BYTES_MAX >> 20) + 1))
    if len(content) > FILE_BYTES_MAX:
        raise OSError(0, f"it is larger than {FILE_BYTES_MAX >> 20} MiB")
    return content


def read_text(path: Path) -> str:
    """Read UTF-8, or UTF-16 as Windows PowerShell saves the output of programs. Raises ``OSError``."""
    return decode_text(read_bytes(path))


_RAW_FORMATS = (b"\0\0\0\2", b"\0\0\0\3")
"""The first bytes of BIND's raw and map files."""
_RETURN_IN_COMMENT = re.compile(rb"^[^;\n]*;[^\r\n]*\r[\r \t]*+[^\s\0]", re.MULTILINE)


def read_zone_file(path: Path) -> str:
    """Return the text of a zone file. Raises ``OSError``."""
    content = read_bytes(path)
    if content[:4] in _RAW_FORMATS:
        raise OSError(0, "it is binary: transfer the zone, or convert it with named-compilezone -f raw")
    # For BIND, only a line feed ends a comment. Here the rest of the comment would become a record.
    if b"\r" in content and b"\n" in content and (match := _RETURN_IN_COMMENT.search(content)):
        line = content.count(b"\n", 0, match.start()) + 1
        raise OSError(0, f"line {line} has a carriage return inside a comment: remove it")
    return open_text(content).read()


def includes(*folders: Path, root: Path | None = None) -> Include:
    """Return a reader of $INCLUDE files, which must be below one of the folders."""

    def read(name: str) -> str:
        if "\0" in name:
            raise OSError(0, "a file name cannot contain a NUL character")
        paths = [under(root, name)] if name.startswith("/") else [folder / name for folder in folders]
        path = resolve_links(next((candidate for candidate in paths if exists(candidate)), paths[0]))
        # Otherwise a zone file could publish other files of this machine, or quote them in an error.
        if not any(path.is_relative_to(resolve_links(folder)) for folder in folders):
            raise OSError(0, f"it is outside of {', '.join(map(str, dict.fromkeys(folders)))}")
        return read_zone_file(path)

    return read


class ServerFiles:
    """Reads the files that a configuration names, as far as ``is_within_reach`` permits."""

    def __init__(self, configuration: Path, root: Path | None) -> None:
        self._root = root
        self._folder = resolve_links(configuration.parent)
        self._limit = IncludeLimit()

    def read_configuration(self, path: Path) -> str:
        """Read a file of the configuration. Raises ``OSError``, and ``Failure`` after too many includes."""
        try:
            return self._limit.read(str(self.confine(path)), lambda name: read_text(Path(name)))
        except TooManyIncludes as error:
            raise usage(f"{path}: {error}", "check whether a file includes itself") from None

    def read_zone_file(self, path: Path) -> str:
        """Return the text of a zone file. Raises ``OSError``."""
        return read_zone_file(self.confine(path))

    def includes(self, *folders: Path) -> Include:
        """Return a reader of $INCLUDE files, which must be below one of the folders."""
        allowed = [folder for folder in folders if is_within_reach(folder, self._folder, self._root)]
        return includes(*(allowed or [self._folder]), root=self._root)

    def confine(self, path: Path) -> Path:
        """Return a path without links. Raises ``OSError`` if it leads to another file of this machine."""
        if is_within_reach(path, self._folder, self._root):
            return resolve_links(path)
        if self._root is not None:
            raise OSError(0, f"it is outside of {self._root}, perhaps through a link")
        raise OSError(0, f"it is outside of {self._folder}: name the folder that stands for / with --root")


def under(root: Path | None, name: str) -> Path:
    """Return the path of a file of the other server, below ``root`` if the files are copies."""
    return Path(name) if root is None else root / name.lstrip("/")


def locate(root: Path | None, name: str, folder: Path) -> Path:
    """Return the path of a file: an absolute one is below ``root``, a relative one in ``folder``."""
    return under(root, name) if name.startswith("/") else folder / name


_MATCHES_MAX = 200_000


def find_included(pattern: Path) -> list[Path]:
    """Return the files that a pattern in a configuration includes. A plain path is returned even if it is missing.

    Raises ``Failure`` if the pattern matches too much.
    """
    if not any(character in str(pattern) for character in "*?[") or exists(pattern):
        return [pattern]
    if "\0" in str(pattern):
        return []
    # Level by level, because each "*/../" multiplies the folders to list, also if nothing matches in the end.
    paths = [Path(pattern.anchor)]
    count = 0
    for part in pattern.relative_to(pattern.anchor).parts:
        matches: list[Path] = []
        for folder in paths:
            names = glob.glob(part, root_dir=folder)  # noqa: PTH207 - it leaves out hidden files
            matches += (folder / name for name in names)
            count += 1 + len(names)
            if count > _MATCHES_MAX:
                raise usage(f"{pattern} matches too many files and folders", "include a narrower pattern")
        paths = matches
    return sorted(paths)
