"""Zone files in a ZIP archive, such as a backup of Technitium DNS Server."""

import lzma
import zipfile
import zlib
from pathlib import Path

from node.cli.errors import Failure, usage
from node.cli.sources import technitium
from node.cli.sources.source import Found, Skipped, SourceOptions, SourceZone
from node.cli.zone_files import FILE_BYTES_MAX, zone_of
from node.zone.zone_file import open_text


def read_archive(path: Path, options: SourceOptions) -> Found:
    """Read all zone files of an archive. Raises ``Failure``."""
    try:
        with zipfile.ZipFile(path) as archive:
            files = [each for each in archive.infolist() if each.filename.endswith((".zone", ".db", ".txt"))]
            if any(
                each.filename.startswith("zones/") for each in files
            ):  # Technitium's apps have such files, too
                files = [each for each in files if not each.filename.startswith("apps/")]
            if sum(each.file_size for each in files) > FILE_BYTES_MAX:
                raise usage(f"the zones in {path} have more than {FILE_BYTES_MAX >> 20} MiB")
            for each in files:
                zone = _read_zone(Path(each.filename), archive.read(each))
                if options.wants(zone.name) or (isinstance(zone, Skipped) and zone.is_error):
                    yield zone
    except (
        zipfile.BadZipFile,
        zlib.error,
        lzma.LZMAError,
        NotImplementedError,
        RuntimeError,
        EOFError,
    ) as error:
        raise usage(f"cannot read {path}: {error}") from None


def _read_zone(path: Path, content: bytes) -> SourceZone | Skipped:
    if content.startswith(technitium.HEAD):
        return technitium.read_technitium(path.stem, content)
    text = open_text(content).read()
    try:
        return SourceZone(zone_of(path, text, None), text, str(path))
    except Failure as failure:
        return Skipped(str(path), failure.message)
