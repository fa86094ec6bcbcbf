"""Zones in the configuration of NSD."""

import os
import re
from collections.abc import Iterator
from itertools import islice, pairwise
from pathlib import Path

from node.cli.errors import os_reason, usage
from node.migrate.sources import source
from node.migrate.sources.source import Found, Loss, Setting, Skipped, SourceOptions, SourceZone, file_line
from node.util.paths import exists, is_file
from node.zone.files.zone_file import Dialect

DEPTH_MAX = 10
_TOKEN = re.compile(
    r'#.*|"(?P<quoted>(?:[^"\\]|\\.)*)"|(?P<key>[a-z0-9-]+):(?![^\s"])|(?P<word>(?:[^\s"\\]|\\.)+)'
)
_SECTIONS = ("server", "zone", "pattern", "key", "remote-control", "verify", "tls-auth", "dnstap")
_ZONE_LISTS = ("/var/lib/nsd/zone.list", "/var/db/nsd/zone.list", "/var/nsd/db/zone.list")
"""Where packages of NSD keep the zones of ``nsd-control addzone``."""
_DEFAULT_TTL_S = 3_600
_ALL_CLIENTS = "0.0.0.0/0"
"""As for BIND, ``::/0`` alone does not make a zone public."""
_ALTERNATIVES_MAX = 256
"""Limit for the braces of one ``include``, whose alternatives multiply."""
_NOTES = {
    "provide-xfr": "provide-xfr is not imported: set [dns] allow_transfer",
    "notify": "notify is not imported: use qdns settings set --also-notify",
}


def _value(settings: list[Setting], key: str) -> str:
    """Return the last value of a key, empty without one."""
    return next(
        (setting.values[0] for setting in reversed(settings) if setting.key == key and setting.values), ""
    )


class _Server:
    """The configuration of one NSD."""

    def __init__(self, path: Path, root: Path | None) -> None:
        self.folder = path.parent
        self.root = root
        self.files = source.ServerFiles(path, root)
        self.skipped: list[Skipped] = []
        self.settings: list[Setting] = []
        self.zones: list[list[Setting]] = []
        self.patterns: dict[str, list[Setting]] = {}
        sections: list[list[Setting]] = []
        for setting in self._iter_settings(path, 0):
            if setting.key in _SECTIONS or not sections:
                sections.append([])
            sections[-1].append(setting)
        for head, *settings in sections:
            if head.key == "server":
                self.settings += settings
            elif head.key == "zone":
                self.zones.append(self.with_patterns(settings))
            elif head.key == "pattern":
                self.patterns[_value(settings, "name")] = self.with_patterns(settings)
        self.directory = source.locate(self.root, _value(self.settings, "zonesdir") or ".", self.folder)

    def with_patterns(self, settings: list[Setting]) -> list[Setting]:
        """Return the settings with those of the patterns that they include. Raises ``Failure``."""
        expanded = []
        for setting in settings:
            if setting.key != "include-pattern":
                expanded.append(setting)
                continue
            pattern = self.patterns.get(_value([setting], setting.key))
            if pattern is None and self.skipped:
                raise usage(
                    f"{setting.place}: {setting}: it may be in {self.skipped[0].name}, which is missing"
                )
            if pattern is None:
                raise usage(
                    f"{setting.place}: {setting}: no such pattern is defined above", "run nsd-checkconf"
                )
            expanded += [inherited for inherited in pattern if inherited.key != "name"]
        # Otherwise patterns that include another one twice would double at each step.
        return list({id(setting): setting for setting in reversed(expanded)}.values())[::-1]

    def _iter_settings(self, path: Path, depth: int) -> Iterator[Setting]:
        """Yield the settings of a file and those it includes. An ``include`` stays if its file cannot be read."""
        if depth > DEPTH_MAX:
            raise OSError(0, f"it is more than {DEPTH_MAX} files deep")
        for setting in _parse(self.files.read_configuration(path), path):
            if setting.key != "include" or not setting.values:
                yield setting
                continue
            for included in self._iter_included(setting):
                try:
                    yield from self._iter_settings(included, depth + 1)
                except OSError as error:
                    self.skipped.append(Skipped(str(included), f"cannot be included: {os_reason(error)}"))
                    yield setting

    def _iter_included(self, include: Setting) -> Iterator[Path]:
        """Yield the files that an ``include`` names, and those whose absence is to be reported. Raises ``Failure``."""
        for name in _expand_braces(include):
            pattern = source.locate(self.root, name, self.folder)
            paths = source.find_included(pattern)
            if name != include.values[0]:  # braces make a pattern, and for NSD a pattern need not match
                paths = [path for path in paths if os.path.lexists(path)]
            # A missing folder may not have been copied, so it is reported even for a pattern.
            yield from paths or ([] if exists(pattern.parent) else [pattern])


def _expand_braces(include: Setting) -> list[str]:
    """Return the names that a text such as ``{a,b}.conf`` stands for, in the order of glob(3). Raises ``Failure``."""
    names = []
    pending = [include.values[0]]
    for _ in range(_ALTERNATIVES_MAX):
        name = pending.pop()
        if alternatives := _split_first_braces(name):
            pending += reversed(alternatives)
        else:
            names.append(name)
        if not pending:
            return names
    raise usage(f"{include.place}: the braces have too many alternatives", "include a pattern with * instead")


def _split_first_braces(name: str) -> list[str]:
    """Return a name with each alternative in place of its first braces; nothing if it has no complete ones."""
    depth = 0
    marks: list[int] = []
    for token in re.finditer(r"\\.|[{,}]", name):
        depth += token[0] == "{"
        if depth == 1 and len(token[0]) == 1:
            marks.append(token.start())
        if depth == 1 and token[0] == "}":
            bounds = islice(pairwise(marks), _ALTERNATIVES_MAX)
            return [name[: marks[0]] + name[start + 1 : end] + name[token.end() :] for start, end in bounds]
        depth -= depth > 0 and token[0] == "}"
    return []


def _parse(text: str, path: Path) -> list[Setting]:
    """Return the settings of one file; line breaks and indentation mean nothing. Raises ``Failure``."""
    settings: list[Setting] = []
    for number, line in enumerate(text.split("\n"), 1):
        for token in _TOKEN.finditer(line):
            if token["key"]:
                settings.append(Setting(token["key"], file_line(path, number)))
            elif token.lastgroup and not settings:
                raise usage(f"{file_line(path, number)}: this is not an NSD setting", "run nsd-checkconf")
            elif token.lastgroup:
                settings[-1].values.append(token[token.lastgroup])
    return settings


def read_nsd_conf(path: Path, options: SourceOptions) -> Found:
    """Read the primary zones of ``nsd.conf`` and of its list of added zones. Raises ``OSError`` and ``Failure``."""
    server = _Server(path, options.root)
    yield from server.skipped
    given = _value(server.settings, "zonelistfile")
    candidates = [
        source.locate(server.root, name, server.directory) for name in ([given] if given else _ZONE_LISTS)
    ]
    zone_list = next((candidate for candidate in candidates if is_file(candidate)), None)
    added = [] if zone_list is None or not server.patterns else list(_iter_added_zones(server, zone_list))
    if zone_list is None and server.patterns:
        # NSD creates the list with the first added zone, so a server with other primary zones may have none.
        has_primary_zones = any(not _value(settings, "request-xfr") for settings in server.zones)
        reason = "it is missing: copy it if you use nsd-control addzone"
        yield Skipped(str(candidates[0]), reason, is_error=not has_primary_zones)
    for settings in server.zones + added:
        name = source.plain_name(_value(settings, "name"))
        if options.wants(name):
            yield _read_zone(server, name, settings)


def _iter_added_zones(server: _Server, path: Path) -> Iterator[list[Setting]]:
    """Read the lines ``add ZONE PATTERN``; NSD deletes a zone by replacing "add" with "del"."""
    for number, line in enumerate(server.files.read_configuration(path).split("\n"), 1):
        words = line.split(maxsplit=2)
        place = file_line(path, number)
        if words[:1] in (["add"], ["cat"]) and len(words) == 3:
            settings = [Setting("name", place, words[1:2]), Setting("include-pattern", place, words[2:])]
            if words[0] == "cat":  # a member of a catalog, with its ID after the pattern
                settings[1].values = [words[2].rpartition(" ")[0]]
            yield server.with_patterns(settings)


def _read_zone(server: _Server, name: str, settings: list[Setting]) -> SourceZone | Skipped:
    if _value(settings, "request-xfr"):
        return Skipped(name, source.SECONDARY, is_error=False)
    if _value(settings, "catalog"):
        return Skipped(name, source.CATALOG, is_error=False)

    written_name = _value(settings, "name")
    file = re.sub("%[s123xyz]", lambda match: _format(match[0][1], written_name), _value(settings, "zonefile"))
    if not file:
        return Skipped(name, "it has no zone file: transfer it from the running server")

    path = source.locate(server.root, file, server.directory)
    try:
        text = server.files.read_zone_file(path)
    except OSError as error:
        return Skipped(name, f"cannot read {path}: {os_reason(error)}")

    losses = [
        Loss(source.UNREAD_SETTINGS, unread.place, str(unread))
        for unread in settings
        if unread.key == "include"
    ]
    rules = [setting for setting in settings if setting.key == "allow-query"]
    is_open = any(rule.values == [_ALL_CLIENTS, "NOKEY"] for rule in rules)
    restrictions = [rule for rule in rules if not is_open or rule.values[1:] == ["BLOCKED"]]
    losses += [Loss(source.RESTRICTED, rule.place, str(rule)) for rule in restrictions]

    notes = tuple(note for key, note in _NOTES.items() if _value(settings, key))
    include = server.files.includes(server.directory, path.parent)
    return SourceZone(
        name,
        text,
        str(path),
        include,
        notes,
        tuple(losses),
        needs_soa=True,
        dialect=Dialect.NSD,
        default_ttl=_DEFAULT_TTL_S,
    )


def _format(formatter: str, zone: str) -> str:
    """Return what a formatter such as ``%s`` in a file name stands for; a dot if the name is too short."""
    if formatter == "s":
        return zone
    if formatter.isdigit():
        parts = list(zone)
        index = int(formatter) - 1
    else:
        parts = zone.lower().rstrip(".").split(".")[::-1]
        index = "zyx".index(formatter)
    return parts[index] if index < len(parts) else "."
