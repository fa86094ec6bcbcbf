"""Zones in the configuration of Knot DNS, and in the output of ``knotc zone-read``."""

import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import dns.ttl

from node.cli.errors import os_reason, usage
from node.migrate.sources import source
from node.migrate.sources.source import (
    Found,
    Loss,
    Setting,
    Skipped,
    SourceOptions,
    SourceZone,
    SourceZoneBuilder,
    file_line,
)
from node.util.paths import exists, is_dir
from node.zone.files.zone_file import Dialect

DEPTH_MAX = 8
_LINE = re.compile(r"(?P<indent>[ \t]*)(?P<dash>-[ \t]+)?(?P<key>[\w.-]+)[ \t]*:(?P<values>.*)")
_VALUE = re.compile(r'#.*|"(?P<quoted>(?:[^"\\]|\\.)*)"|(?P<word>[^\s",\[\]#]+)')
_FORMATTER = re.compile(r"%(?:[s%]|c\[(?P<first>\d+)(?:-(?P<last>\d+))?\]|l\[(?P<label>\d+)\])")
_STORAGE = "/var/lib/knot"
_DEFAULT_TTL = "3600"
_PASSIVE_MODULES = ("mod-cookies", "mod-dnstap", "mod-noudp", "mod-probe", "mod-rrl", "mod-stats")
"""The modules that change no records in answers."""
_GENERATORS = ("reverse-generate", "include-from")
"""Settings that add records of other zones."""


_Item = dict[str, Setting]


def _value(item: _Item, key: str, default: str = "") -> str:
    return item[key].values[-1] if key in item and item[key].values else default


def _values(item: _Item, key: str) -> list[str]:
    return item[key].values if key in item else []


class _Server:
    """The configuration of one Knot. It looks like YAML, but keys and sections may be repeated."""

    def __init__(self, path: Path, root: Path | None) -> None:
        self.folder = path.parent
        self.root = root
        self.path = path
        self.files = source.ServerFiles(path, root)
        self.sections: dict[str, list[_Item]] = {}
        self.unread: list[tuple[Skipped, Setting]] = []
        self._read(path, 0)

    def find(self, section: str, id_: str) -> _Item | None:
        """Return an item of a section."""
        return next((item for item in self.sections.get(section, ()) if _value(item, "id") == id_), None)

    def _read(self, path: Path, depth: int) -> None:
        if depth > DEPTH_MAX:
            raise OSError(0, f"it is more than {DEPTH_MAX} files deep")

        section = ""
        items: list[_Item] = []
        item: _Item = {}
        for number, line in enumerate(self.files.read_configuration(path).split("\n"), 1):
            if not line.strip() or line.lstrip().startswith("#"):
                continue

            match = _LINE.fullmatch(line)
            if match is None:
                raise usage(f"{file_line(path, number)}: this is not a Knot setting", "run knotc conf-check")
            key = match["key"]
            place = file_line(path, number)
            values = [value[value.lastgroup] for value in _VALUE.finditer(match["values"]) if value.lastgroup]

            if match["dash"]:
                item = {}
                items.append(item)
            if not items and section == "zone" and match["indent"]:
                raise usage(f"{place}: a Knot zone starts with '- domain:'", "run knotc conf-check")
            if match["dash"] or match["indent"]:
                item.setdefault(key, Setting(key, place)).values += values
            elif key == "include" and values:
                self._include(Setting(key, place, values), path.parent, depth)
            else:
                section = key
                items = self.sections.setdefault(key, [])
                item = {}

    def _include(self, setting: Setting, folder: Path, depth: int) -> None:
        name = setting.values[0]
        pattern = source.locate(self.root, name, folder)
        # A missing folder may not have been copied, so it is reported even for a pattern.
        missing = [] if exists(pattern.parent) else [pattern]
        for path in source.find_included(pattern / "*" if is_dir(pattern) else pattern) or missing:
            try:
                if not is_dir(path):
                    self._read(path, depth + 1)
            except OSError as error:
                self.unread.append((Skipped(str(path), f"cannot be included: {os_reason(error)}"), setting))


def read_knot_conf(path: Path, options: SourceOptions) -> Found:
    """Read the primary zones of ``knot.conf``. Raises ``OSError`` and ``Failure``."""
    server = _Server(path, options.root)
    yield from (skipped for skipped, _ in server.unread)
    for item in server.sections.get("zone", ()):
        name = source.plain_name(_value(item, "domain"))
        if not options.wants(name):
            continue
        # A zone with a template of its own gets nothing from the default template.
        template = server.find("template", _value(item, "template", "default"))
        if template is None and "template" in item:
            yield Skipped(name, f"{item['template'].place}: there is no {item['template']}")
        else:
            yield _read_zone(server, name, (template or {}) | item)


def _read_zone(server: _Server, name: str, settings: _Item) -> SourceZone | Skipped:
    if _values(settings, "master"):
        return Skipped(name, source.SECONDARY, is_error=False)
    role = _value(settings, "catalog-role")
    if role == "generate":
        return Skipped(name, source.CATALOG, is_error=False)
    if role == "interpret" or _value(settings, "zonefile-load") == "none":
        return Skipped(name, "Knot has its data in a database: import the output of knotc zone-read --")

    file = _FORMATTER.sub(lambda match: _format(match, name), _value(settings, "file", "%s.zone"))
    folder = _value(settings, "storage", _STORAGE)
    storage = source.locate(server.root, folder, server.folder)
    path = source.locate(server.root, file, storage)

    try:
        if not exists(path) and not file.startswith("/") and exists(server.folder / file):
            path = server.folder / file
        text = server.files.read_zone_file(path)
    except OSError as error:
        return Skipped(name, f"cannot read {path}: {os_reason(error)}")

    try:
        default_ttl = dns.ttl.from_text(_value(settings, "default-ttl", _DEFAULT_TTL))
    except dns.ttl.BadTTL:
        return Skipped(name, f"{settings['default-ttl'].place}: {settings['default-ttl']} is not a TTL")

    notes = []
    is_signed_online = any(module.startswith("mod-onlinesign") for module in _values(settings, "module"))
    if is_signed_online or _value(settings, "dnssec-signing").lower() in ("on", "true"):
        notes.append(source.SIGNED)
    if _value(settings, "zonefile-sync", "0") != "0":
        notes.append("changes with knotc may be only in its journal: run knotc zone-flush before the import")

    return SourceZone(
        name,
        text,
        str(path),
        server.files.includes(path.parent, storage),
        tuple(notes),
        tuple(_iter_losses(server, settings)),
        needs_soa=True,
        default_ttl=default_ttl,
        dialect=Dialect.KNOT,
    )


def _format(formatter: re.Match[str], zone: str) -> str:
    """Return what a formatter such as ``%s`` in a file name stands for."""
    name = f"{zone.rstrip('.')}.".replace("/", "_")
    if formatter["first"]:
        return name[int(formatter["first"]) : int(formatter["last"] or formatter["first"]) + 1]
    if formatter["label"]:
        labels = name.split(".")[-2::-1]
        index = int(formatter["label"])
        return labels[index] if index < len(labels) else ""
    return name[:-1] if formatter[0] == "%s" else "%"


def _iter_losses(server: _Server, settings: _Item) -> Iterator[Loss]:
    default = server.find("template", "default")
    if default is None:
        is_part = server.path.name != "knot.conf" and "server" not in server.sections
        if is_part and exists(server.folder / "knot.conf"):
            kind = "the default template may be in another file: import knot.conf"
            yield Loss(kind, str(server.path), "no default template")
        for _, include in server.unread:
            yield Loss(source.UNREAD_SETTINGS, include.place, str(include))

    for setting in filter(None, (settings.get("module"), (default or {}).get("global-module"))):
        for module in setting.values:
            module_name = module.partition("/")[0]
            if module_name == "mod-queryacl":
                yield Loss(source.RESTRICTED, setting.place, module)
            elif module_name not in (*_PASSIVE_MODULES, "mod-onlinesign"):
                yield Loss("Knot changes answers with this module", setting.place, module)

    for key in _GENERATORS:
        if _values(settings, key):
            kind = "Knot adds records of other zones: import the output of knotc zone-read --"
            yield Loss(kind, settings[key].place, str(settings[key]))

    # With another value than 0, Knot writes changes to the zone file later or never.
    if _value(settings, "zonefile-sync", "0") != "0":
        rules = [server.find("acl", id_) or {} for id_ in _values(settings, "acl")]
        is_updated = any("update" in _values(rule, "action") for rule in rules)
        if is_updated or _value(settings, "zonefile-load") == "difference-no-serial":
            kind = "updates or the serial may be only in the journal: import the output of knotc zone-read --"
            yield Loss(kind, settings["zonefile-sync"].place, str(settings["zonefile-sync"]))


_MARK = re.compile(r"\[([^\]\s]*\.)\]\s")


def read_zone_read(path: Path, options: SourceOptions) -> Found:
    """Read the output of ``knotc zone-read --``, which has the zone before each record. Raises ``OSError``."""
    zones: dict[str, SourceZoneBuilder] = {}
    for number, line in enumerate(source.read_zone_file(path).split("\n"), 1):
        match = _MARK.match(line)
        if match is None and line.strip() and not line.lstrip().startswith(";"):
            yield Skipped(file_line(path, number), f"it is not a record: {line[:100]}")
        elif match is not None and options.wants(match[1]):
            name = source.plain_name(match[1])
            zones.setdefault(name, SourceZoneBuilder(name)).add(line[match.end() :], file_line(path, number))
    for zone in zones.values():
        yield replace(zone.build(), needs_soa=True)
