"""Zones in the formats of Route 53, Cloudflare and octoDNS."""

import json
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from node.cli.errors import usage
from node.cli.sources import source
from node.cli.sources.source import Found, Skipped, SourceOptions, SourceZone

Row = Mapping[str, Any]
_OCTAL = re.compile(r"\\([0-3][0-7]{2})")
_ESCAPE = re.compile(r"\\(?:([0-3][0-7]{2})|.)", re.DOTALL)


def unescape_octal(text: str) -> str:
    r"""Replace escapes such as ``\052``."""
    return _OCTAL.sub(lambda match: chr(int(match[1], 8)), text)


def _decimal_escapes(text: str) -> str:
    r"""Replace octal escapes by those of zone files: ``\303`` becomes ``\195``."""
    return _ESCAPE.sub(lambda match: f"\\{int(match[1], 8):03d}" if match[1] else match[0], text)


def quote_text(text: str) -> str:
    """Return a text as a quoted string of a zone file, which may be longer than 255 bytes."""
    return '"{}"'.format(text.replace("\\", "\\\\").replace('"', '\\"'))


def read_route53(path: Path, options: SourceOptions) -> Found:
    """Read the output of ``aws route53 list-resource-record-sets``. Raises ``OSError`` and ``Failure``."""
    try:
        document = json.loads(source.read_bytes(path))
        sets = document["ResourceRecordSets"]
        zone = next(source.plain_name(row["Name"]) for row in sets if row["Type"] == "SOA")
    except (ValueError, LookupError, TypeError, StopIteration):
        hint = "aws route53 list-resource-record-sets --hosted-zone-id ID > zone.json"
        raise usage(f"{path} has no record sets of Route 53 with an SOA record", hint) from None
    if document.get("IsTruncated") or document.get("NextToken"):
        raise usage(f"{path} has only a part of the zone", "list it without --max-items and --no-paginate")
    lines: list[str] = []
    notes: dict[str, None] = {}  # a set that keeps the order
    for row in sets:
        name = unescape_octal(str(row["Name"]))
        where = f"{name} {row['Type']}"
        if "AliasTarget" in row:
            notes[f"left out: {where} is an alias for {row['AliasTarget'].get('DNSName')}"] = None
            continue
        if "SetIdentifier" in row:
            notes[f"{where} has a routing policy: all its values are imported"] = None
        values = [_decimal_escapes(str(record["Value"])) for record in row["ResourceRecords"]]
        lines += [f"{name} {row['TTL']} IN {row['Type']} {value}\n" for value in values]
    if options.wants(zone):
        yield SourceZone(zone, "".join(lines), notes=tuple(notes))


_CLOUDFLARE_TAGS = re.compile(r" ?\bcf_tags=(\S+)$", re.MULTILINE)
# Cloudflare exports its "automatic" TTL as 1.
_CLOUDFLARE_AUTO = re.compile(r"^(\S+\t)1(\tIN\t)", re.MULTILINE)


def read_cloudflare(path: Path, options: SourceOptions) -> Found:
    """Read an exported zone of Cloudflare. Raises ``OSError``."""
    for zone in source.read_zone_files([path], options):
        if isinstance(zone, Skipped):
            yield zone
            continue
        notes = []
        if "cf-proxied:true" in zone.text:
            notes.append("some records are proxied by Cloudflare: clients will see the real addresses")
        text, count = _CLOUDFLARE_AUTO.subn(r"\g<1>300\2", _CLOUDFLARE_TAGS.sub("", zone.text))
        if count:
            notes.append("the automatic TTL becomes 300")
        yield SourceZone(zone.name, text, zone.place, zone.include, tuple(notes))


_OCTODNS_FIELDS = {
    "MX": ("preference|priority", "exchange|value"),
    "SRV": ("priority", "weight", "port", "target"),
    "CAA": ("flags", "tag", "value"),
    "SSHFP": ("algorithm", "fingerprint_type", "fingerprint"),
    "TLSA": ("certificate_usage", "selector", "matching_type", "certificate_association_data"),
    "DS": ("key_tag", "algorithm", "digest_type", "digest"),
    "NAPTR": ("order", "preference", "flags", "service", "regexp", "replacement"),
}
_QUOTED_FIELDS = {("CAA", "value"), ("NAPTR", "flags"), ("NAPTR", "service"), ("NAPTR", "regexp")}


def read_octodns(path: Path, options: SourceOptions) -> Found:
    """Read a zone of octoDNS's YamlProvider. Raises ``OSError`` and ``Failure``."""
    zone = source.plain_name(path.name.removesuffix(".yaml").removesuffix(".yml"))
    try:
        import yaml  # type: ignore[import-untyped]
    except ImportError:
        raise usage("octoDNS files need PyYAML", "pip install pyyaml") from None
    try:
        names = yaml.load(source.read_bytes(path), Loader=yaml.SafeLoader)
        comments = _yaml_comments(source.read_text(path))
    except (yaml.YAMLError, UnicodeError, RecursionError) as error:
        yield Skipped(str(path), f"it is not YAML: {error}")
        return
    if not options.wants(zone):
        return
    lines, notes = ["$TTL 3600\n"], []
    if not isinstance(names, dict):
        names = {}
    for name, records in names.items():
        for position, record in enumerate(_as_list(records)):
            comment = comments.get((str(name), position), "")
            try:
                lines += _octodns_lines("@" if name in ("", None) else name, record, comment)
            except (LookupError, TypeError, AttributeError):
                notes.append(f"left out: {name or '@'}: it has no values that can be read")
                continue
            if "dynamic" in record or "geo" in record:
                notes.append(
                    f"{name or '@'} {record['type']}: only the default values are imported; create a service"
                )
    yield SourceZone(zone, "".join(lines), notes=tuple(notes))


def _as_list(value: Any) -> list[Any]:
    """Return a list for a key of octoDNS that has either one value or a list."""
    return value if isinstance(value, list) else [value]


def _yaml_comments(text: str) -> dict[tuple[str, int], str]:
    """Return the first comment at the end of a line of each record, by name and position."""
    import yaml

    lines = text.splitlines()
    # PyYAML drops comments. What follows the last token of a line is one, whereas a "#" may be part of a value.
    last_columns = {}
    for token in yaml.scan(text, yaml.SafeLoader):
        if token.start_mark.index < token.end_mark.index and token.end_mark.column:
            last_columns[token.end_mark.line] = token.end_mark.column
    by_line = {line: lines[line][column:].strip("# \t") for line, column in last_columns.items()}
    top = yaml.compose(text, yaml.SafeLoader)
    if not isinstance(top, yaml.MappingNode):
        return {}
    comments = {}
    for name, value in top.value:
        records = value.value if isinstance(value, yaml.SequenceNode) else [value]
        for position, record in enumerate(records):
            end = record.end_mark.line
            if getattr(record, "flow_style", False):  # {...} ends in its last line, a block in the next one
                end += 1
            own_lines = (*range(record.start_mark.line, end), name.start_mark.line)
            comments[(name.value, position)] = next(
                (by_line[line] for line in own_lines if by_line.get(line)), ""
            )
    return comments


def _octodns_lines(name: object, record: Row, comment: str) -> Iterator[str]:
    type_ = str(record["type"]).upper()
    values = record["values"] if "values" in record else record["value"]
    for value in _as_list(values):
        if type_ in ("TXT", "SPF"):
            data = quote_text(str(value).replace("\\;", ";"))
        elif type_ in _OCTODNS_FIELDS:
            data = " ".join(_octodns_field(type_, keys, value) for keys in _OCTODNS_FIELDS[type_])
        else:
            data = str(value)
        note = f" ; {comment}" if comment else ""
        yield f"{name} {record.get('ttl', '')} IN {type_} {data}{note}\n"


def _octodns_field(type_: str, keys: str, value: Row) -> str:
    """Return a field of a record; ``keys`` has its names, as in ``preference|priority``."""
    if type_ == "CAA":
        value = {"flags": 0, **value}
    key = next((name for name in keys.split("|") if name in value), keys)
    return quote_text(str(value[key])) if (type_, key) in _QUOTED_FIELDS else str(value[key])
