"""Files that hold one zone as text: zone files, and the exports of Route 53 and Cloudflare."""

import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from node.cli.errors import Failure
from node.cli.zone_files import zone_of
from node.migrate.sources import cloudflare, route53
from node.migrate.sources.source import Loss, Skipped, SourceOptions, SourceZone, file_line
from node.zone.files.zone_file import Include
from node.zone.files.zone_file_entries import iter_entries
from node.zone.files.zone_file_outline import outline

YAML_SUFFIXES = (".yaml", ".yml")
_DIG_HEADER = re.compile(r"\s*; <<>> DiG (?!.*\+onesoa).*\baxfr\b", re.IGNORECASE)
_RESTRICTION = re.compile(
    r"^[^#\n]*?\b((allow-query|match-clients)\s*\{(?!\s*any\s*;)|allow-query:|mod-queryacl)", re.MULTILINE
)
"""The settings of BIND, NSD and Knot that can make a zone private."""


def is_octodns_zone(path: Path) -> bool:
    """Return whether a file is named as those of octoDNS's zones are: ``example.org.yaml``."""
    return path.suffix in YAML_SUFFIXES and "." in path.stem


def is_export(text: str, include: Include | None) -> bool:
    """Return whether a text is a whole zone."""
    return route53.is_listing(text) or cloudflare.is_export(text) or outline(text, include).has_soa


def read_export(
    path: Path, text: str, include: Include | None, options: SourceOptions, given: str | None = None
) -> SourceZone | Skipped:
    """Read a zone; ``given`` is its name for a zone file."""
    if _is_interrupted_transfer(text):
        return Skipped(str(path), "the transfer is not complete: run dig again")
    try:
        if route53.is_listing(text):
            return route53.read_listing(path, text, options.health_checks)
        if cloudflare.is_export(text):
            return cloudflare.read_export(path, text, given)
        named = given or outline(text, include).zone
        name = zone_of(path, text, named)
    except Failure as failure:
        return Skipped(str(path), failure.message)
    losses = tuple(route53.iter_cli53_losses(path, text))
    return SourceZone(name, text, str(path), include, losses=losses, is_name_guessed=named is None)


def _is_interrupted_transfer(text: str) -> bool:
    """Return whether the output of ``dig AXFR`` lacks the SOA record that ends a transfer (RFC 5936 section 2.2)."""
    if not _DIG_HEADER.match(text):
        return False
    return sum(entry.split()[3:4] == ["SOA"] for _, entry in iter_entries(text)) < 2


def is_configuration(path: Path) -> bool:
    """Return whether a file is named like ``named.conf.local`` or ``zones.conf``."""
    return ".conf" in path.suffixes


def iter_restrictions(path: Path, text: str) -> Iterator[Loss]:
    """Yield a loss if a configuration beside zone files may make some of them private."""
    if match := _RESTRICTION.search(text):
        kind = (
            "a configuration beside the zone files restricts queries: import it instead, outside of an archive"
        )
        yield Loss(kind, file_line(path, text.count("\n", 0, match.start()) + 1), match[1].rstrip(":{ \t\n"))


def with_losses(zone: SourceZone | Skipped, losses: list[Loss]) -> SourceZone | Skipped:
    """Return a zone with further losses."""
    return replace(zone, losses=(*zone.losses, *losses)) if isinstance(zone, SourceZone) else zone


def skip_other_file(name: str, text: str) -> Skipped:
    """Return why a file of a folder or archive that is no whole zone is skipped."""
    if outline(text).has_records:
        return Skipped(name, "it has records, but no valid SOA record: import it alone, with --zone")
    return Skipped(name, "it has no SOA record", is_error=False)
