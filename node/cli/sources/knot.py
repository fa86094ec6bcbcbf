"""Zones in the configuration of Knot DNS, and in the output of ``knotc zone-read``."""

import re
from pathlib import Path

from node.cli.errors import os_reason
from node.cli.sources import source
from node.cli.sources.source import Found, Skipped, SourceOptions, SourceZone

Item = dict[str, str]
_LINE = re.compile(
    r"""^(?P<indent>\s*)(?P<dash>-\s+)?(?P<key>[\w-]+):\s*(?P<value>"[^"]*"|'[^']*'|\[[^\]]*\]|[^#]*)"""
)
_STORAGE = "/var/lib/knot"
DEPTH_MAX = 8


def read_knot_conf(path: Path, options: SourceOptions) -> Found:
    """Read the primary zones of ``knot.conf``. Raises ``OSError``."""
    items: list[tuple[str, Item]] = []
    skipped: list[Skipped] = []
    _read_items(path, options.root, items, skipped, 0)
    yield from skipped
    templates = {item.get("id", ""): item for section, item in items if section == "template"}
    for section, item in items:
        name = source.plain_name(item.get("domain", "")) if section == "zone" else ""
        if name and options.wants(name):
            settings = {**templates.get(item.get("template", "default"), {}), **item}
            yield _read_zone(path, options.root, name, settings)


def _read_items(
    path: Path, root: Path | None, items: list[tuple[str, Item]], skipped: list[Skipped], depth: int
) -> None:
    """Add the items of all sections. The format is a small part of YAML."""
    if depth > DEPTH_MAX:
        raise OSError(0, f"it is more than {DEPTH_MAX} files deep")
    section = ""
    for line in source.read_text(path).splitlines():
        match = _LINE.match(line)
        if match is None:
            continue
        key, value = match["key"], match["value"].strip().strip("\"'")
        if key == "include" and not match["indent"]:
            pattern = source.under(root, value) if value.startswith("/") else path.parent / value
            if pattern.is_dir():
                pattern /= "*"
            # A pattern without a match is opened itself, so that the missing file is reported.
            for included in sorted(pattern.parent.glob(pattern.name)) or [pattern]:
                try:
                    _read_items(included, root, items, skipped, depth + 1)
                except OSError as error:
                    skipped.append(Skipped(str(included), f"cannot be included: {os_reason(error)}"))
        elif not match["indent"] and not match["dash"]:
            section = key
        elif match["dash"]:
            items.append((section, {key: value}))
        elif items and items[-1][0] == section:  # a further key of the item that the last dash began
            _, item = items[-1]
            item[key] = value


def _read_zone(conf: Path, root: Path | None, name: str, settings: Item) -> SourceZone | Skipped:
    if "master" in settings:
        return Skipped(name, source.SECONDARY, is_error=False)
    pattern = settings.get("file", "%s.zone")
    file = pattern.replace("%s", name if name != "." else "root").replace("%%", "%")
    if re.search(r"%[^s%]", pattern):
        return Skipped(name, f"file names like {pattern} are not supported: transfer the zone")
    storage = source.under(root, settings.get("storage", _STORAGE))
    path = source.under(root, file) if file.startswith("/") else storage / file
    try:
        if not path.exists() and (conf.parent / file).exists():
            path = conf.parent / file
        text = source.read_zone_file(path)
    except OSError as error:
        return Skipped(name, f"cannot read {path}: {os_reason(error)}")
    notes = []
    if settings.get("dnssec-signing", "off") in ("on", "true"):
        notes.append(source.SIGNED)
    # With -1, Knot does not write changes back to the zone file.
    if settings.get("zonefile-sync", "0").startswith("-"):
        notes.append("the newest updates may be only in its journal: run knotc zone-flush, then import again")
    return SourceZone(name, text, str(path), source.includes(path.parent, storage, root=root), tuple(notes))


_MARK = re.compile(r"\[([^\]\s]+\.)\]\s")


def read_zone_read(path: Path, options: SourceOptions) -> Found:
    """Read the output of ``knotc zone-read --``, which has the zone before each record. Raises ``OSError``."""
    texts: dict[str, list[str]] = {}
    for line in source.read_zone_file(path).splitlines():
        match = _MARK.match(line)
        if match is not None and options.wants(match[1]):
            texts.setdefault(source.plain_name(match[1]), []).append(f"{line[match.end() :]}\n")
    for zone, lines in texts.items():
        yield SourceZone(zone, "".join(lines))
