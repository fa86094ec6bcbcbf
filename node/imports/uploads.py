"""The messages between the dashboard and the process that reads an uploaded file for it."""

from typing import Any

import msgspec


class UploadedFile(msgspec.Struct, frozen=True):
    """A file in any format of ``qdns import``, and the zone to take from it."""

    zone: str
    content: bytes
    nameservers: tuple[str, ...]
    default_ttl: int
    """Seconds for the records of a zone file that states no TTL."""
    generated_records_max: int
    is_new_zone: bool = True


class ConvertedUpload(msgspec.Struct, frozen=True):
    """The contents of the uploaded file. With ``errors``, nothing can be imported."""

    errors: list[str] = []
    losses: list[str] = []
    notes: list[str] = []
    zone_file: dict[str, Any] = {}
    """The fields of a ``ZoneFile``."""
    is_zone_file: bool = False
    """Whether the format has only records, and so says nothing about services."""
    generated_records: int = 0
    """The records that $GENERATE asks for. Reading stops as soon as they exceed the maximum."""
