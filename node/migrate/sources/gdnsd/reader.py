"""Read the file ``config`` and the folder ``zones`` of gdnsd."""

import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from node.cli.errors import os_reason, usage
from node.cli.zone_files import is_within_reach
from node.migrate.sources.gdnsd.resources import Plugins
from node.migrate.sources.gdnsd.services import add_dynamic_records
from node.migrate.sources.gdnsd.syntax import BadConfiguration, ConfigurationFiles, Value
from node.migrate.sources.gdnsd.zone_file import TtlOptions, ZoneReader
from node.migrate.sources.source import Found, Loss, Skipped, SourceOptions, SourceZoneBuilder, read_text, under
from node.zone import name as names
from node.zone.files.zone_file_entries import TooManyIncludes

CONFIGURATION = r'^[ \t]*("?(options|service_types|plugins)"?\s*=>?\s*[{$]|\$include\{)'
"""A pattern for a line of the file ``config``."""
_FORCED = "admin_state overrides monitors: use qdns endpoint force or drain after the import"


def is_gdnsd_folder(folder: Path, root: Path | None) -> bool:
    """Return whether a folder is that of gdnsd, which needs no file ``config``. Raises ``OSError``."""
    if not (folder / "zones").is_dir():
        return False
    if folder.resolve().name == "gdnsd":
        return True
    path = folder / "config"
    if not path.is_file() or not is_within_reach(path, folder, root):
        return False
    return re.search(CONFIGURATION, read_text(path), re.MULTILINE) is not None


def read_gdnsd(path: Path, options: SourceOptions) -> Found:
    """Read all zones; ``path`` is the file ``config``. Raises ``OSError``, and ``Failure`` if that file is invalid."""
    files = ConfigurationFiles(path.parent, options.root)
    try:
        configuration = _read_configuration(path, files)
        ttls = TtlOptions.read(configuration.get("options", {}))
        forced_states = list(_iter_forced_states(configuration.get("options", {}), files))
    except BadConfiguration as error:
        raise usage(str(error), "for a copy of gdnsd's files, specify the folder to use as /: --root") from None
    plugins = Plugins(configuration, files)
    for zone_path in sorted((path.parent / "zones").iterdir()):
        # A file name cannot have the slash of a classless reverse zone (RFC 2317).
        name = "." if zone_path.name == "ROOT_ZONE" else zone_path.name.replace("@", "/")
        if zone_path.name.startswith(".") or zone_path.is_dir() or not options.wants(name):
            continue
        zone = SourceZoneBuilder(name)
        try:
            reader = ZoneReader(zone, names.from_text(name), ttls, files)
            reader.read(zone_path)
        except OSError as error:
            yield Skipped(name, f"cannot read {zone_path}: {os_reason(error)}")
            continue
        except (names.BadName, TooManyIncludes) as error:
            yield Skipped(name, f"cannot read {zone_path}: {error}")
            continue
        if not reader.has_soa:
            yield Skipped(name, f"{zone_path} has no SOA record")
            continue
        add_dynamic_records(zone, reader.dynamic_records, plugins)
        if reader.dynamic_records:
            zone.losses += forced_states
        yield replace(zone.build(), needs_soa=True)


def _read_configuration(path: Path, files: ConfigurationFiles) -> Value:
    configuration = files.parse(path, str(path)) if path.exists() else Value({}, str(path))
    unknown = list(configuration.without("options", "service_types", "plugins").values())
    if unknown:
        raise BadConfiguration(unknown[0].place, "expected options, service_types or plugins")
    return configuration


def _iter_forced_states(options: Value, files: ConfigurationFiles) -> Iterator[Loss]:
    """Yield the entries of the file ``admin_state``, if it is there. Raises ``BadConfiguration``."""
    folder = under(files.root, options.get("state_dir", "/var/lib/gdnsd").text())
    if (folder / "admin_state").exists():
        states = files.parse(folder / "admin_state", options.place)
        for pattern, state in states.table().items():
            yield Loss(_FORCED, state.place, f"{pattern} => {state.text()}")
