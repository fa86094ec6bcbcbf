"""Zones of octoDNS. Importing this module raises ``ImportError`` without the optional package ``octodns``.

octoDNS finds the files of a zone, parses them and formats the records. Its ``Manager`` is not used, because it imports and runs
each class that a configuration names.
"""

import fnmatch
import logging
import re
import warnings
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from octodns.provider.yaml import YamlProvider
from octodns.record import Record
from octodns.zone import Zone

from node.cli.errors import Failure, usage
from node.cli.zone_files import is_domain
from node.migrate.sources import octodns_yaml, policies, providers
from node.migrate.sources.octodns_dynamic import dynamic_services
from node.migrate.sources.octodns_yaml import YamlFile, place_of
from node.migrate.sources.policies import Inexact, RecordSet
from node.migrate.sources.source import (
    Found,
    Loss,
    Skipped,
    SourceOptions,
    SourceZone,
    SourceZoneBuilder,
    plain_name,
)

_PROVIDER = "octodns.provider.yaml.YamlProvider"
_SPLIT_PROVIDER = "octodns.provider.yaml.SplitYamlProvider"
_SETTINGS = (
    "default_ttl",
    "disable_zonefile",
    "escaped_semicolons",
    "populate_should_replace",
    "shared_filename",
    "split_extension",
)
"""The settings of a YamlProvider that affect which records it reads."""
_ROUTE53_ALIAS = "Route53Provider/ALIAS"
_AWS_DOMAINS = ("amazonaws.com.", "cloudfront.net.", "elasticbeanstalk.com.", "awsglobalaccelerator.com.")
"""The Route 53 plugin treats a target with one of these domains as absolute, and any other as relative."""
_UNREADABLE = "octoDNS cannot read the record without a plugin, or not at all"
_UNMANAGED = "octoDNS does not send the record to every provider, so the answers there are unknown"
_PROCESSED = "octoDNS processors are not run: import the output of octodns-dump"
_AUTOMATIC_TTL = "Cloudflare answers with its automatic TTL"
_DEFAULT_TTL = "records without a TTL get 3600; if octoDNS has another default_ttl, import its configuration"
_RENAMED = (
    "YAML reads a name such as null or yes as a value, so the record is named none or true, as in octoDNS"
)

# In its lenient mode, octoDNS logs each deviation from its style, such as a target without a final dot.
logging.getLogger("Record").setLevel(logging.ERROR)


class _FileFinder(YamlProvider):  # type: ignore[misc]
    """A provider that finds the files of zones, but does not load them."""

    def __init__(self, directory: Path, settings: dict[str, Any]) -> None:
        super().__init__("import", str(directory), **({"escaped_semicolons": True} | settings))
        self._paths: list[Path] = []

    def find_files(self, zone: Any) -> list[Path]:
        self._paths = []
        self.populate(zone, target=True)  # as a target, it raises no error if there are none
        return self._paths

    def _populate_from_file(self, filename: str, _zone: Any, _lenient: bool) -> None:
        self._paths.append(Path(filename))


def _root_of(path: Path, options: SourceOptions) -> Path:
    """Return the folder in which octoDNS runs. By convention, the folder ``config`` is in it."""
    if options.root is not None:
        return options.root
    return path.parent.parent if path.parent.name == "config" else path.parent


def is_configuration(path: Path, options: SourceOptions) -> bool:
    """Return whether a YAML file is a configuration of octoDNS, and not a zone. Raises ``Failure``."""
    return _has_sections(octodns_yaml.load(path, _root_of(path, options)).content)


def _has_sections(content: object) -> bool:
    if not isinstance(content, dict):
        return False
    # A zone may have hosts with these names, but their values have a type.
    return all(
        isinstance(content.get(key), dict) and "type" not in content[key] for key in ("providers", "zones")
    )


def read_octodns(path: Path, options: SourceOptions) -> Found:
    """Read a configuration with all its zones, or the file of one zone. Raises ``Failure``."""
    file = octodns_yaml.load(path, _root_of(path, options))
    if _has_sections(file.content):
        yield from _Configuration(path, file, options).iter_zones()
    elif (path.absolute().parent.name.endswith(".") and path.parent.name != "..") or any(
        path.parent.glob("$*.yaml")
    ):
        yield Skipped(str(path), "it is one of several files of a zone: import the configuration of octoDNS")
    elif not is_domain(path.stem) and plain_name(path.stem) not in options.zones:
        yield Skipped(str(path), "its name is not that of a zone: call it ZONE.yaml, or confirm it with --zone")
    elif options.wants(_new_zone(path.stem).name):
        reader = _ZoneReader(path.stem, str(path), targets=None)
        reader.read_file(file, _FileFinder(path.parent, {}))
        yield reader.build()


class _Configuration:
    """The file for ``octodns-sync --config-file``. All methods raise ``Failure``."""

    def __init__(self, path: Path, file: YamlFile, options: SourceOptions) -> None:
        self._path, self._options = path, options
        self._root, self._content = file.root, file.content

    def iter_zones(self) -> Found:
        zones = self._list_zones()
        if not zones:
            raise usage(f"{self._path} has no zones", "name the folder in which octoDNS runs: --root FOLDER")
        for name, settings in zones.items():
            try:
                if self._options.wants(_new_zone(name).name):
                    yield self._read_zone(name, settings, zones)
            except Failure as failure:
                yield Skipped(plain_name(name), failure.message)

    def _list_zones(self) -> dict[str, Any]:
        """Return the settings of each zone. A name that starts with ``*`` stands for the zones of its sources."""
        configured = self._content["zones"]
        zones = {name: settings for name, settings in configured.items() if not name.startswith("*")}
        for pattern, settings in configured.items():
            if not pattern.startswith("*"):
                continue
            names = [name for source in settings["sources"] for name in self._finder(source).list_zones()]
            if settings.get("glob"):
                names = fnmatch.filter(names, settings["glob"])
            elif settings.get("regex"):
                names = [name for name in names if re.search(settings["regex"], name)]
            for name in names:
                zones.setdefault(name, settings)
        return zones

    def _finder(self, source: str) -> _FileFinder:
        provider = self._content["providers"][source]
        place = place_of(provider.node)
        if provider["class"] not in (_PROVIDER, _SPLIT_PROVIDER):
            raise usage(
                f"{place}: the source {source} is not a YamlProvider: import the output of octodns-dump"
            )
        settings = {key: provider[key] for key in _SETTINGS if key in provider}
        if provider["class"] == _SPLIT_PROVIDER:
            settings |= {"split_extension": provider.get("extension", "."), "disable_zonefile": True}
        if any(str(value).startswith("env/") for value in (provider["directory"], *settings.values())):
            raise usage(
                f"{place}: the source {source} has settings from the environment: write them in the file"
            )
        directory = self._root / provider["directory"]
        if not directory.is_dir():
            raise usage(f"{place}: {directory} is not a folder; name the one in which octoDNS runs with --root")
        return _FileFinder(directory, settings)

    def _read_zone(self, name: str, settings: Any, zones: dict[str, Any]) -> SourceZone:
        place = place_of(settings.node)
        original = settings.get("alias", name)  # an alias zone has the records of another one
        settings = zones[original]
        reader = _ZoneReader(name, place, settings.get("targets", []))
        manager = self._content.get("manager") or {}
        for processors in (
            manager.get("processors"),
            settings.get("processors"),
            manager.get("post_processors"),
        ):
            reader.zone.losses += [Loss(_PROCESSED, place, processor) for processor in processors or ()]
        for source in settings["sources"]:
            finder = self._finder(source)
            for path in finder.find_files(_new_zone(original)):
                reader.read_file(octodns_yaml.load(path, self._root), finder)
        return reader.build()


def _new_zone(name: str) -> Any:
    try:
        return Zone(f"{name.removesuffix('.')}.", [])
    except Exception as error:  # octoDNS has no common class for its errors
        raise usage(f"{name} is not a valid zone name: {error}") from None


@dataclass(frozen=True, slots=True)
class _Entry:
    """A record of octoDNS, which is an RRset."""

    record: Any
    place: str
    comment: str
    aliases: tuple[RecordSet, ...] = ()
    """The values of a Route53Provider/ALIAS."""


class _ZoneReader:
    """Collects the records of one zone from its files."""

    def __init__(self, name: str, place: str, targets: list[str] | None) -> None:
        """``targets`` are the providers that get the zone; None if there is no configuration."""
        self._octodns_zone, self._targets = _new_zone(name), targets
        self._entries: dict[tuple[str, str], _Entry] = {}
        self.zone: SourceZoneBuilder = providers.start_zone(plain_name(self._octodns_zone.name), place)

    def read_file(self, file: YamlFile, provider: _FileFinder) -> None:
        """Read the records of a file with the settings of its provider. Raises ``Failure``."""
        if not file.content:
            return
        if not hasattr(file.content, "key_nodes"):
            raise usage(f"the file of {self.zone.name} is not a mapping from names to records")
        for name, records in file.content.items():
            key = file.content.key_nodes[name]
            if name is None or isinstance(name, bool):
                self.zone.notes.append(_RENAMED)
            for data in records if isinstance(records, list) else [records]:
                place = place_of(getattr(data, "node", key))
                try:
                    record = self._new_record(name, data, provider)
                    aliases = (
                        self._read_aliases(record.fqdn, data, place) if data["type"] == _ROUTE53_ALIAS else ()
                    )
                except Exception as error:  # octoDNS raises all kinds of errors for wrong data
                    self._add_unreadable(name, data, place, error)
                    continue
                earlier = self._entries.get((record.fqdn, data["type"]))
                if earlier is not None and not provider.populate_should_replace:
                    detail = f"{record.fqdn} {data['type']} is also at {earlier.place}"
                    self.zone.losses.append(Loss(_UNREADABLE, place, detail))
                    continue
                self._entries[record.fqdn, data["type"]] = _Entry(
                    record, place, file.find_comment(data.node, key), aliases
                )

    def _new_record(self, name: object, data: Any, provider: _FileFinder) -> Any:
        """Return a record as ``YamlProvider`` makes it."""
        if name == "@":
            raise ValueError("write '' for the apex")
        if (
            data["type"] == _ROUTE53_ALIAS
        ):  # its plugin is not loaded, so another type stands in for name and settings
            data = {"type": "TXT", "ttl": 0, "value": "alias", "octodns": data.get("octodns", {})}
        if "ttl" not in data and self._targets is None:
            self.zone.notes.append(_DEFAULT_TTL)
        data = {"ttl": provider.default_ttl, **data}
        if data["type"] in ("TXT", "SPF") and not provider.escaped_semicolons:
            values = data.get("values", [data.get("value")])
            data["values"] = [value.replace(";", "\\;") for value in values]
        # Many operators run octoDNS in its lenient mode. The zone file parser checks the data later.
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            return Record.new(self._octodns_zone, name, data, lenient=True)

    def _read_aliases(self, owner: str, data: Any, place: str) -> tuple[RecordSet, ...]:
        values = data["values"] if "values" in data else data["value"]
        aliases = []
        for value in values if isinstance(values, list) else [values]:
            target = value.get("name") or ""
            if not value.get("hosted-zone-id") and not any(domain in target for domain in _AWS_DOMAINS):
                target = f"{target}.{self.zone.name}".removeprefix(".")
            aliases.append(RecordSet(owner, str(value["type"]), place, alias=policies.normal_name(target)))
        return tuple(aliases)

    def _add_unreadable(self, name: object, data: Any, place: str, error: Exception) -> None:
        owner = f"{name}.{self.zone.name}." if name != "" else f"{self.zone.name}."
        type_ = str(data.get("type")) if isinstance(data, dict) else ""
        reason = f"it has no {error}" if isinstance(error, KeyError) else str(error)
        self.zone.losses.append(Loss(_UNREADABLE, place, f"{owner} {type_}: {reason}"))

    def build(self) -> SourceZone:
        record_sets: list[RecordSet] = []
        for (_, type_), entry in self._entries.items():
            try:
                record_sets += self._convert(entry, type_)
            except Exception as error:  # in its lenient mode, octoDNS notices wrong data only now
                self._add_unreadable(entry.record.name, {"type": type_}, entry.place, error)
        policies.add_record_sets(self.zone, record_sets)
        return self.zone.build()

    def _convert(self, entry: _Entry, type_: str) -> list[RecordSet]:
        record, place, losses = entry.record, entry.place, self.zone.losses
        subject = f"{record.fqdn} {type_}"
        if record.ignored or record.included or record.excluded:
            receivers = [target for target in self._targets or () if _is_sent(record, target)]
            if self._targets and not receivers and not record.ignored:
                return []
            if record.ignored or not self._targets or receivers != self._targets:
                losses.append(Loss(_UNMANAGED, place, subject))
        if type_ == _ROUTE53_ALIAS:
            return [replace(alias, comment=entry.comment) for alias in entry.aliases]
        if getattr(record, "geo", None):
            losses.append(
                Loss(providers.ROUTING, place, f"{subject} has geo rules: write them as dynamic rules")
            )
        cloudflare = record.octodns.get("cloudflare") or {}
        if cloudflare.get("proxied"):
            losses.append(Loss(providers.PROXIED, place, subject))
        elif cloudflare.get("auto-ttl"):
            losses.append(Loss(_AUTOMATIC_TTL, place, subject))
        if type_ == "CNAME" and not record.name:  # only providers that flatten it accept it
            type_ = "ALIAS"
        record_set = RecordSet(
            record.fqdn, type_, place, record.ttl, tuple(record.to_rrset().rdatas), entry.comment
        )
        if getattr(record, "dynamic", None):
            try:
                services = dynamic_services(record, record_set.name, type_)
                record_set = replace(record_set, policy="dynamic", services=services)
            except Inexact as error:
                losses.append(Loss(providers.ROUTING, place, f"{subject}: {error}"))
        return [record_set]


def _is_sent(record: Any, target: str) -> bool:
    return target not in record.excluded and (not record.included or target in record.included)
