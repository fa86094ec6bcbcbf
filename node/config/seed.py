"""Build the zones and push targets that an empty cluster is seeded with."""

import itertools
import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from node.addresses import host_of, is_loopback, parse_server
from node.config.errors import Diagnostic
from node.config.model import Node
from node.config.nodes import DNS_PORT, answers_at
from node.config.parse import Draft
from node.config.schema import CatalogTable, PushTable, ZoneTable
from node.config.toml import Path as KeyPath
from node.health.service import Service
from node.state.catalogs import CATALOG
from node.state.class_types import ClientClass
from node.state.classes import CLASS
from node.state.command import (
    ENTRY_BYTES_MAX,
    Entry,
    Member,
    PutService,
    PutZone,
    Seed,
    Step,
    ZoneSettings,
    encode,
)
from node.state.command_types import Put, Target
from node.state.machine import apply_entry
from node.state.push_targets import TARGET
from node.state.secondary_types import SecondaryZone
from node.state.secondary_zones import SECONDARY_ZONE
from node.state.state import Refused, State
from node.state.zone_settings import nameservers_of, settings_of
from node.zone.catalog import Catalog
from node.zone.check import iter_missing_dots
from node.zone.name import Name, from_text, to_text
from node.zone.rrset import DEFAULT_TTL, NS, SOA
from node.zone.signatures import Level
from node.zone.zone_file import BadZoneFile, ZoneFileContents, ZoneFilePosition, open_text, parse


def build_targets(draft: Draft, nodes: Sequence[Node]) -> list[tuple[Target, KeyPath]]:
    """Return the push targets with their paths in the file."""
    taken = {each.name for each in draft.root.push if each.name}
    built = []
    for path, table in draft.tables("push"):
        name = table.name or next(each for each in _candidates(table) if each not in taken)
        taken.add(name)
        _check_target(draft, table, path, nodes)
        built.append((target_of(table, name), path))
    draft.check_unique("another push target has this name", "push")
    return built


def build_classes(draft: Draft) -> list[tuple[ClientClass, KeyPath]]:
    """Return the client classes with their paths in the file."""
    return [
        (ClientClass(each.name, tuple(each.networks), tuple(each.sites)), path)
        for path, each in draft.tables("classes")
    ]


def target_of(table: PushTable, name: str) -> Target:
    """Return the push target of a table."""
    return Target(
        name=name,
        kind=table.type,
        server=table.server or "",
        zones=tuple(table.zones),
        records=table.records,
        tsig=table.tsig or "",
        url=table.url or "",
        token=name if table.token is not None else "",
        min_interval_ms=table.min_interval,
        ownership=table.ownership,
        fence=table.fence,
        apex_ns=table.apex_ns,
        withdrawal_percent_max=table.max_withdrawal,
    )


def _candidates(table: PushTable) -> Iterator[str]:
    """Yield default names: the server or the type, with a number if that is taken."""
    server = table.server or table.type
    name = host_of(server) if server.endswith(f":{DNS_PORT}") else server
    yield name
    yield from (f"{name}#{count}" for count in itertools.count(2))


def _check_target(draft: Draft, table: PushTable, path: KeyPath, nodes: Sequence[Node]) -> None:
    check_key(draft, (*path, "tsig"), table.tsig)
    parts = urlsplit(table.url or "")
    if parts.scheme == "http" and not is_loopback(parts.hostname or ""):
        draft.warning(
            (*path, "url"),
            "this connection is not encrypted: the token can be read",
            code="clear-token",
            suggestion="use https, or an address in a private network",
        )
    own = next((node for node in nodes if table.server and answers_at(node, table.server)), None)
    if own is not None:
        message = f"{table.server} is the DNS address of {own.name}; a cluster cannot push to itself"
        draft.error((*path, "server"), message, code="loop")


def check_key(draft: Draft, path: KeyPath, name: str | None) -> None:
    """Check that a TSIG key has a [[tsig]] table."""
    known = [each.name for each in draft.root.tsig]
    if name and name not in known and draft.is_whole("tsig"):
        message = f'there is no [[tsig]] key named "{name}"'
        draft.unknown_reference(path, message, name, known, "add a [[tsig]] table with this name")


ZONE_FILE_BYTES_MAX = 256 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class BuiltZone:
    """A zone, its path in the file and the positions of its records."""

    command: PutZone
    path: KeyPath
    places: dict[tuple[Name, int], ZoneFilePosition]


def build_zones(draft: Draft) -> list[BuiltZone]:
    """Return the valid zones, without secondary zones."""
    draft.check_unique("this zone is already in the file", "zones")
    draft.check_unique("this catalog is already in the file", "catalogs")
    built = []
    for path, table in draft.tables("zones"):
        if table.primary:
            check_key(draft, (*path, "tsig"), table.tsig)
            continue
        contents = _contents(draft, table, path)
        settings = None if contents is None else _settings(draft, table, path, contents)
        if contents is not None and settings is not None:
            command = PutZone(table.name, settings, contents.rrsets)
            built.append(BuiltZone(command, path, contents.places))
    return built


def catalog_of(table: CatalogTable) -> Catalog:
    """Return the catalog of a table."""
    return Catalog(table.name, tuple(table.zones), tuple(table.group.items()), tuple(table.secondaries))


def source_of(table: ZoneTable) -> SecondaryZone:
    """Return the secondary zone of a table with ``primary``."""
    primaries = tuple(parse_server(each, is_tls=bool(table.tls)) for each in table.primary)
    return SecondaryZone(table.name, primaries, table.tsig or "", table.tls or "", table.catalog)


def _contents(draft: Draft, table: ZoneTable, path: KeyPath) -> ZoneFileContents | None:
    # Dedent: an indented line in a zone file has no owner name.
    text, file, directory = textwrap.dedent(table.records or ""), None, draft.base
    if table.file is not None:
        file = draft.base / table.file
        directory = file.parent
        try:
            text = _read(draft, file)
        except OSError as error:
            draft.error((*path, "file"), f"cannot read {file}: {error.strerror or error}", code="unreadable")
            return None
    try:
        contents = parse(
            text,
            table.name,
            table.default_ttl or DEFAULT_TTL,
            holds=table.default_ttl is not None,
            file=str(file or ""),
            include=lambda name: _read(draft, directory / name),
        )
    except BadZoneFile as bad:
        for each in bad.problems:
            report_record(draft, path, each.place, each.text)
        return None
    for each in contents.warnings:
        report_record(draft, path, each.place, each.text, "warning")
    for finding in iter_missing_dots(contents.rrsets, table.name):
        report_record(draft, path, contents.places[finding.name, finding.type], finding.text, "warning")
    return contents


def _read(draft: Draft, file: Path) -> str:
    if "\x00" in str(file):
        raise OSError("a file name cannot contain a NUL character")
    with file.open("rb") as opened:
        content = opened.read(ZONE_FILE_BYTES_MAX + 1)
    if len(content) > ZONE_FILE_BYTES_MAX:
        raise OSError(f"{file} is larger than {ZONE_FILE_BYTES_MAX // 1024**2} MiB")
    text = open_text(content).read()
    draft.sources[str(file)] = text
    return text


def report_record(
    draft: Draft, path: KeyPath, place: ZoneFilePosition, message: str, level: Level = "error"
) -> None:
    """Add an error at a record of a zone, in this file or in the zone file."""
    where = (*path, "file" if place.file else "records")
    found = Diagnostic(message, "bad-record", place.file, place.line, path=where, level=level)
    if place.file:
        (line,) = draft.sources[place.file].split("\n")[place.line - 1 : place.line] or [""]
        found = replace(found, column=1, length=max(1, len(line.rstrip())))
    draft.items.append(found)


def _settings(draft: Draft, table: ZoneTable, path: KeyPath, contents: ZoneFileContents) -> ZoneSettings | None:
    """Return the settings; the SOA and NS records supply what the keys leave out."""
    by_type = {rrset.type: rrset for rrset in contents.rrsets if rrset.name == table.name}
    soa, ns = by_type.get(SOA), by_type.get(NS)
    for key in ("contact", "negative_ttl"):
        if soa is not None and getattr(table, key) is not None:
            message = f"the records contain an SOA record; remove {key}"
            draft.error((*path, key), message, code="conflict")
    servers = tuple(table.nameservers or ())
    if ns is not None and servers and set(servers) != set(nameservers_of(ns)):
        message = "the NS records at the top of the zone name other servers"
        draft.error((*path, "nameservers"), message, code="conflict")
    servers = servers or (nameservers_of(ns) if ns is not None else ())
    zone = to_text(table.name)
    if not servers:
        suggestion = f'add: nameservers = ["ns1.{zone[:-1]}"]'
        draft.error(path, f"the zone {zone} has no name servers", code="missing-key", suggestion=suggestion)
        return None
    if soa is not None:
        return settings_of(soa, servers)
    return ZoneSettings(
        nameservers=servers,
        contact=table.contact or from_text("hostmaster", table.name),
        default_ttl=table.default_ttl or DEFAULT_TTL,
        negative_ttl=60 if table.negative_ttl is None else table.negative_ttl,
    )


def check_seed(
    draft: Draft,
    nodes: Sequence[Node],
    zones: Sequence[BuiltZone],
    services: Sequence[tuple[Service, KeyPath]],
    targets: Sequence[tuple[Target, KeyPath]],
) -> None:
    """Apply the seed to an empty state, one command at a time, so that each refusal has a path."""
    members = tuple(Member(each.name, each.raft, each.api, each.site) for each in nodes)
    state = State(members=members)
    steps: list[tuple[Step, KeyPath]] = [
        *((zone.command, zone.path) for zone in zones),
        *((PutService(service), path) for service, path in services),
        *((TARGET.put(target), path) for target, path in targets),
        *((CLASS.put(each), path) for each, path in build_classes(draft)),
        *(
            (SECONDARY_ZONE.put(source_of(table)), path)
            for path, table in draft.tables("zones")
            if table.primary
        ),
        *((CATALOG.put(catalog_of(table)), path) for path, table in draft.tables("catalogs")),
    ]
    for step, path in steps:
        applied = apply_entry(state, state.index + 1, Entry(step, at_ms=0))
        state = applied.state
        if isinstance(applied.result, Refused):
            draft.error(path, applied.result.detail, code="refused", suggestion=applied.result.hint)
    commands = tuple(zone.command for zone in zones)
    objects = tuple(step for step, _ in steps if isinstance(step, Put))
    seed = Seed(members, commands, tuple(each for each, _ in services), objects)
    size = len(encode(Entry(seed, at_ms=0)))
    if size > ENTRY_BYTES_MAX:
        biggest = max(zones, key=lambda each: len(msgspec.msgpack.encode(each.command)), default=None)
        draft.error(
            biggest.path if biggest else ("services",),
            f"zones and services are {size // 1024} KiB together, {ENTRY_BYTES_MAX // 1024} KiB can be seeded at once",
            code="too-large",
            suggestion="leave big zones' records out of the file and import them: qdns zone import",
        )
