"""Zones of Amazon Route 53: the output of ``aws route53 list-resource-record-sets``, and exports of cli53."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from node.cli.errors import usage
from node.cli.sources import providers
from node.cli.sources.source import Loss, SourceZone, SourceZoneBuilder, file_line, plain_name
from node.zone.zone_file_entries import comment_of, iter_entries, without_comments

_HINT = "aws route53 list-resource-record-sets --hosted-zone-id ID > zone.json"
_ESCAPE = re.compile(r"\\(?:([0-3][0-7]{2})|.)", re.DOTALL)
_PLAIN_FIELDS = {"Name", "Type", "TTL", "ResourceRecords"}
"""All other fields of a record set belong to aliases and routing policies."""


class _Listing(msgspec.Struct, rename="pascal"):
    resource_record_sets: list[msgspec.Raw]
    is_truncated: bool = False
    next_token: str | None = None
    next_record_name: str | None = None


class _Value(msgspec.Struct, rename="pascal"):
    value: str


class _RecordSet(msgspec.Struct, rename="pascal"):
    name: str
    type: str
    ttl: int | None = msgspec.field(default=None, name="TTL")
    resource_records: list[_Value] = []
    alias_target: dict[str, Any] | None = None
    failover: str | None = None
    weight: int | None = None


def is_listing(text: str) -> bool:
    """Return whether a text is meant to be a listing; ``read_listing`` reports if it is a damaged one."""
    return text.lstrip().startswith(("{", "[")) and (
        '"ResourceRecordSets"' in text or '"ResourceRecords"' in text
    )


def read_listing(path: Path, text: str) -> SourceZone:
    """Read the JSON of the AWS CLI, or only its list of record sets. Raises ``Failure``."""
    try:
        entries = [
            (place, msgspec.json.decode(entry, type=_RecordSet), msgspec.json.decode(entry))
            for place, entry in _iter_entries(path, text)
        ]
    except (msgspec.DecodeError, RecursionError) as error:
        raise usage(f"{path} is not a listing of Route 53: {error}", _HINT) from None
    apexes = [record_set.name for _, record_set, _ in entries if record_set.type == "SOA"]
    if len(apexes) != 1:
        raise usage(f"{path} has {len(apexes)} SOA records, but a whole zone of Route 53 has one", _HINT)
    zone = providers.start_zone(plain_name(_decimal_escapes(apexes[0])), str(path))
    for place, record_set, fields in entries:
        policy = {key: value for key, value in fields.items() if key not in _PLAIN_FIELDS}
        _add_record_set(zone, record_set, policy, place)
    return zone.build()


def _iter_entries(path: Path, text: str) -> Iterator[tuple[str, bytes]]:
    """Yield the position and the JSON of each record set. Raises ``DecodeError`` and ``Failure``."""
    content = text.encode()
    listing = msgspec.json.decode(content, type=_Listing | list[msgspec.Raw])
    if isinstance(listing, list):
        listing = _Listing(listing)
    if listing.is_truncated or listing.next_token or listing.next_record_name:
        raise usage(f"{path} has only a part of the zone", "list it without --max-items and --no-paginate")
    line, previous = 1, -1
    for entry in map(bytes, listing.resource_record_sets):
        start = content.index(entry, previous + 1)
        line += content.count(b"\n", max(previous, 0), start)
        previous = start
        yield file_line(path, line), entry


def _add_record_set(
    zone: SourceZoneBuilder, record_set: _RecordSet, policy: dict[str, Any], place: str
) -> None:
    owner = _decimal_escapes(record_set.name)
    subject = f"{record_set.name} {record_set.type}"
    if record_set.alias_target is not None:
        target = record_set.alias_target.get("DNSName")
        zone.losses.append(Loss(providers.ALIAS, place, f"{subject} is an alias for {target}"))
        return
    if policy:
        settings = ", ".join(f"{key} {value}" for key, value in policy.items())
        zone.losses.append(Loss(providers.ROUTING, place, f"{subject} has {settings}"))
        # If the operator accepts the loss, a standby must not get a share of the traffic.
        if record_set.failover == "SECONDARY" or record_set.weight == 0:
            return
    if record_set.ttl is None or not record_set.resource_records:
        raise usage(f"{place}: {subject} has no TTL or no records", _HINT)
    for record in record_set.resource_records:
        providers.add_record(
            zone, owner, record_set.ttl, record_set.type, _decimal_escapes(record.value), place
        )


def _decimal_escapes(text: str) -> str:
    r"""Replace octal escapes by those of zone files: ``\303`` becomes ``\195``."""
    return _ESCAPE.sub(lambda match: f"\\{int(match[1], 8):03d}" if match[1] else match[0], text)


def iter_cli53_losses(path: Path, text: str) -> Iterator[Loss]:
    """Yield the routing policies in a zone file of cli53, which writes them as comments."""
    if "AWS routing=" not in text:
        return
    for line, entry in iter_entries(text):
        comment = comment_of(entry)
        if comment.startswith("AWS routing="):
            record = " ".join(without_comments(entry).split())
            yield Loss(providers.ROUTING, file_line(path, line), f"{record} has {comment}")
