"""Find out what a source is, and read it."""

import re
from collections.abc import Callable
from functools import partial
from pathlib import Path

from node.cli.errors import Failure, os_reason, usage
from node.cli.sources import knot, nsd, powerdns, providers
from node.cli.sources.archive import read_archive
from node.cli.sources.named_conf import read_named_conf
from node.cli.sources.source import Found, Skipped, SourceOptions, read_zone_files
from node.cli.sources.tinydns import read_tinydns
from node.cli.sources.transfer import read_address, read_transfers
from node.cli.zone_files import has_soa
from node.zone.zone_file import open_text

HEAD_BYTES = 64 * 1024
_YAML = (".yaml", ".yml")
Reader = Callable[[Path, SourceOptions], Found]
_CONFIGURATIONS = ("named.conf", "knot.conf", "nsd.conf")
"""Files that name the zone files of a folder."""
_SIGNATURES: tuple[tuple[bytes, Reader], ...] = (
    (powerdns.SQLITE_HEAD, powerdns.read_sqlite),
    (b"PK\3\4", read_archive),
)
_PATTERNS: tuple[tuple[str, Reader], ...] = (
    (r"\A\s*\{(?s:.*)\"ResourceRecordSets\"", providers.read_route53),
    (r"^(CREATE TABLE|INSERT INTO|COPY) |\A--.*\bdump\b", powerdns.read_dump),
    (r"^;; Exported: ", providers.read_cloudflare),
    (r"\A(;.*\n|\s)*\[\S+\.\] ", knot.read_zone_read),
    (
        r"^[ \t]*(zonefile|zonesdir|zonelistfile|include-pattern|ip-address):\s|^include:.*nsd",
        nsd.read_nsd_conf,
    ),
    (r"^[ \t]*- +domain: |^include: ", knot.read_knot_conf),
    (
        r'(?i)^[ \t]*((zone|view)\s*"?[\w./-]+"?(\s+\w+)?|options)\s*\{|^[ \t]*include[ \t]+"[^"]+"[ \t]*;',
        read_named_conf,
    ),
    (r"\A(#.*\n|\s)*[.&=+@'^CZ:%36-][^\s:;]*:", read_tinydns),
)
"""A pattern for the start of a file, and the reader of that format. The first match wins."""


def read_source(source: str, options: SourceOptions) -> Found:
    """Read the zones of a file, folder or server. Raises ``Failure`` if it is none of them."""
    if source.startswith(("http://", "https://")):
        return _read_all(source, lambda: powerdns.read_api(source, options))
    path = Path(source)
    try:
        if path.is_dir():
            path = next((path / name for name in _CONFIGURATIONS if (path / name).is_file()), path)
        if path.is_dir():
            return _read_folder(path, options)
        if path.is_file():
            return _read_all(source, lambda: _reader_of(path)(path, options))
        if path.exists():
            raise usage(f"{source} is not a regular file", "save its content to a file first")
    except OSError as error:
        raise usage(f"cannot read {source}: {os_reason(error)}") from None
    address = read_address(source)
    if address is None:
        raise usage(
            f"{source} is neither a file nor a folder nor the address of a server", "qdns import --help"
        )
    return read_transfers(address, options)


def _read_all(source: str, read: Callable[[], Found]) -> Found:
    """Read a whole source. Raises ``Failure``, also if the data is not as its program writes it."""
    try:
        # The readers are generators. They must run to their end here, or their errors would be raised
        # elsewhere.
        return iter([*read()])
    except OSError as error:
        raise usage(f"cannot read {source}: {os_reason(error)}") from None
    except (LookupError, TypeError, AttributeError, ValueError, RecursionError) as error:
        raise usage(f"{source} is damaged: {type(error).__name__}: {error}") from None


def _reader_of(path: Path) -> Reader:
    with path.open("rb") as opened:
        head = opened.read(HEAD_BYTES)
    if path.suffix in _YAML:
        return providers.read_octodns
    text = open_text(head).read().replace("\r\n", "\n")
    for signature, reader in _SIGNATURES:
        if head.startswith(signature):
            return reader
    for pattern, reader in _PATTERNS:
        if re.search(pattern, text, re.MULTILINE):
            return reader
    return lambda path, options: read_zone_files([path], options)


def _read_folder(folder: Path, options: SourceOptions) -> Found:
    """Read the zone files of a folder; other files are listed. Raises ``Failure``."""
    try:
        paths = sorted(path for path in folder.iterdir() if path.is_file())
    except OSError as error:
        raise usage(f"cannot read {folder}: {os_reason(error)}") from None
    for path in paths:
        try:
            yield from _read_all(str(path), partial(_read_file, path, options))
        except Failure as failure:
            yield Skipped(path.name, failure.message)


def _read_file(path: Path, options: SourceOptions) -> Found:
    """Read a file of a folder. Raises ``OSError`` and ``Failure``."""
    if path.suffix in _YAML or (not path.name.startswith(".") and has_soa(path)):
        return _reader_of(path)(path, options)
    return iter([Skipped(path.name, "it has no SOA record", is_error=False)])
