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
            files = [file for file in archive.infolist() if file.filename.endswith((".zone", ".db", ".txt"))]
            # In a backup of Technitium, the apps have files with these suffixes, too.
            if any(file.filename.startswith("zones/") for file in files):
                files = [file for file in files if not file.filename.startswith("apps/")]
            if sum(file.file_size for file in files) > FILE_BYTES_MAX:
                raise usage(f"the zones in {path} have more than {FILE_BYTES_MAX >> 20} MiB")
            for file in files:
                zone = _read_zone(Path(file.filename), archive.read(file))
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
