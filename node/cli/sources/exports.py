"""Files that hold one zone as text: zone files, and the exports of Route 53 and Cloudflare."""

from pathlib import Path

from node.cli.errors import Failure
from node.cli.sources import cloudflare, route53
from node.cli.sources.source import Skipped, SourceZone
from node.cli.zone_files import zone_of
from node.zone.zone_file import Include
from node.zone.zone_file_outline import outline

YAML_SUFFIXES = (".yaml", ".yml")


def is_octodns_zone(path: Path) -> bool:
    """Return whether a file is named as those of octoDNS's zones are: ``example.org.yaml``."""
    return path.suffix in YAML_SUFFIXES and "." in path.stem


def is_export(text: str, include: Include | None) -> bool:
    """Return whether a text is a whole zone."""
    return route53.is_listing(text) or cloudflare.is_export(text) or outline(text, include).has_soa


def read_export(
    path: Path, text: str, include: Include | None, given: str | None = None
) -> SourceZone | Skipped:
    """Read a zone; ``given`` is its name for a zone file."""
    try:
        if route53.is_listing(text):
            return route53.read_listing(path, text)
        if cloudflare.is_export(text):
            return cloudflare.read_export(path, text, given)
        named = given or outline(text, include).zone
        name = zone_of(path, text, named)
    except Failure as failure:
        return Skipped(str(path), failure.message)
    losses = tuple(route53.iter_cli53_losses(path, text))
    return SourceZone(name, text, str(path), include, losses=losses, is_name_guessed=named is None)


def skip_other_file(name: str, text: str) -> Skipped:
    """Return why a file of a folder or archive that is no whole zone is skipped."""
    if outline(text).has_records:
        return Skipped(name, "it has records, but no valid SOA record: import it alone, with --zone")
    return Skipped(name, "it has no SOA record", is_error=False)
