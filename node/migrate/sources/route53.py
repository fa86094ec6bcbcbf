"""Zones of Amazon Route 53: the output of ``aws route53 list-resource-record-sets``, and exports of cli53."""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Literal

import msgspec

from node.cli.errors import usage
from node.migrate.sources import geography, policies, providers
from node.migrate.sources.policies import HealthCheck, Inexact, Policy, RecordSet
from node.migrate.sources.route53_checks import translate_check
from node.migrate.sources.source import CheckConfig, Loss, SourceZone, SourceZoneBuilder, file_line, plain_name
from node.zone.files.zone_file_entries import comment_of, iter_entries, without_comments
from node.zone.octal_escapes import to_decimal_escapes

_HINT = "aws route53 list-resource-record-sets --hosted-zone-id ID > zone.json"
_NO_CHECKS = "the settings of a health check are missing: add --health-checks FILE"
_CLI53 = (
    "the routing policies of cli53 are not read: import the output of aws route53 list-resource-record-sets"
)
_POLICIES: dict[str, Policy] = {
    "Failover": "failover",
    "Weight": "weighted",
    "MultiValueAnswer": "multivalue",
    "GeoLocation": "geolocation",
    "Region": "latency",
}
"""The field of a record set that each policy has."""
_COMMON_FIELDS = {
    "Name",
    "Type",
    "TTL",
    "ResourceRecords",
    "AliasTarget",
    "SetIdentifier",
    "HealthCheckId",
    "TrafficPolicyInstanceId",
}
"""All other fields of a record set belong to routing policies."""


class _Listing(msgspec.Struct, rename="pascal"):
    resource_record_sets: list[msgspec.Raw]
    is_truncated: bool = False
    next_token: str | None = None
    next_record_name: str | None = None


class _Value(msgspec.Struct, rename="pascal"):
    value: str


class _AliasTarget(msgspec.Struct, rename="pascal"):
    name: str = msgspec.field(name="DNSName")
    evaluate_target_health: bool = False


class _Location(msgspec.Struct, rename="pascal"):
    continent_code: str = ""
    country_code: str = ""
    subdivision_code: str = ""


class _RecordSet(msgspec.Struct, rename="pascal"):
    name: str
    type: str
    ttl: int | None = msgspec.field(default=None, name="TTL")
    resource_records: list[_Value] = []
    alias_target: _AliasTarget | None = None
    failover: Literal["PRIMARY", "SECONDARY"] = "PRIMARY"
    weight: int = 1
    geo_location: _Location | None = None
    region: str = ""
    health_check_id: str = ""


def is_listing(text: str) -> bool:
    """Return whether a text is meant to be a listing; ``read_listing`` reports if it is a damaged one."""
    return text.lstrip().startswith(("{", "[")) and (
        '"ResourceRecordSets"' in text or '"ResourceRecords"' in text
    )


def read_listing(path: Path, text: str, checks: Mapping[str, CheckConfig]) -> SourceZone:
    """Read the JSON of the AWS CLI, or only its list of record sets. Raises ``Failure``."""
    try:
        entries = [
            (place, msgspec.json.decode(entry, type=_RecordSet), msgspec.json.decode(entry))
            for place, entry in _iter_entries(path, text)
        ]
    except (msgspec.DecodeError, RecursionError) as error:
        raise usage(f"{path} is not a Route 53 export: {error}", _HINT) from None
    apexes = [record_set.name for _, record_set, _ in entries if record_set.type == "SOA"]
    if len(apexes) != 1:
        raise usage(f"{path} has {len(apexes)} SOA records, but a complete Route 53 zone has one", _HINT)
    zone = providers.start_zone(plain_name(to_decimal_escapes(apexes[0])), str(path))
    record_sets = [_convert(zone, record_set, fields, place, checks) for place, record_set, fields in entries]
    policies.add_record_sets(zone, record_sets)
    return replace(zone.build(), reads_health_checks=True)


def _iter_entries(path: Path, text: str) -> Iterator[tuple[str, bytes]]:
    """Yield the position and the JSON of each record set. Raises ``DecodeError`` and ``Failure``."""
    content = text.encode()
    listing = msgspec.json.decode(content, type=_Listing | list[msgspec.Raw])
    if isinstance(listing, list):
        listing = _Listing(listing)
    if listing.is_truncated or listing.next_token or listing.next_record_name:
        raise usage(f"{path} contains only part of the zone", "list it without --max-items and --no-paginate")
    line = 1
    previous = -1
    for entry in map(bytes, listing.resource_record_sets):
        start = content.index(entry, previous + 1)
        line += content.count(b"\n", max(previous, 0), start)
        previous = start
        yield file_line(path, line), entry


def _convert(
    zone: SourceZoneBuilder,
    given: _RecordSet,
    fields: dict[str, Any],
    place: str,
    checks: Mapping[str, CheckConfig],
) -> RecordSet:
    target = given.alias_target
    if target is None and (given.ttl is None or not given.resource_records):
        raise usage(f"{place}: {given.name} {given.type} has no TTL or no records", _HINT)
    if target is not None and not target.name.strip("."):
        raise usage(f"{place}: the alias {given.name} {given.type} has no target", _HINT)
    policy, site = _read_policy(given, fields)
    return RecordSet(
        owner=to_decimal_escapes(given.name),
        type=given.type,
        place=place,
        ttl=policies.ALIAS_TTL if given.ttl is None else given.ttl,
        values=tuple(to_decimal_escapes(record.value) for record in given.resource_records),
        alias=policies.normal_name(to_decimal_escapes(target.name)) if target else "",
        evaluates_target=target is not None and target.evaluate_target_health,
        policy=policy,
        is_secondary=given.failover == "SECONDARY",
        weight=given.weight,
        site=site,
        check=_find_check(zone, given, place, checks),
    )


def _read_policy(given: _RecordSet, fields: dict[str, Any]) -> tuple[Policy, str]:
    """Return the policy of a record set, and its site if it has one."""
    keys = [key for key, value in fields.items() if key not in _COMMON_FIELDS and value is not False]
    if not keys:
        return "other" if "SetIdentifier" in fields else "simple", ""
    site: str | None = ""
    if given.geo_location is not None:
        site = geography.site_of_location(*msgspec.structs.astuple(given.geo_location))
    elif given.region:
        site = geography.site_of_aws_region(given.region)
    if site is None or len(keys) > 1 or fields[keys[0]] in (None, ""):
        return "other", ""
    return _POLICIES.get(keys[0], "other"), site


def _find_check(
    zone: SourceZoneBuilder, given: _RecordSet, place: str, checks: Mapping[str, CheckConfig]
) -> HealthCheck | None:
    """Return the check of a record set. A check that cannot be imported is a loss, and counts as passing."""
    if not given.health_check_id:
        return None
    subject = f"{given.name} {given.type} has the check {given.health_check_id}"
    if given.health_check_id not in checks:
        zone.losses.append(Loss(_NO_CHECKS, place, subject))
        return None
    try:
        return translate_check(checks[given.health_check_id])
    except Inexact as error:
        zone.losses.append(Loss(policies.BAD_CHECK, place, f"{subject}: {error}"))
        return None


def iter_cli53_losses(path: Path, text: str) -> Iterator[Loss]:
    """Yield the routing policies in a zone file of cli53, which writes them as comments."""
    if "AWS routing=" not in text:
        return
    for line, entry in iter_entries(text):
        comment = comment_of(entry)
        if comment.startswith("AWS routing="):
            record = " ".join(without_comments(entry).split())
            yield Loss(_CLI53, file_line(path, line), f"{record} has {comment}")
