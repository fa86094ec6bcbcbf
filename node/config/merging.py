"""Read several files as one configuration, for ``qdns plan`` and ``qdns apply``.

The tables of all files are merged before they are validated, so a service may be in another file than its zone.
Each path in the merged data can be traced back to its file.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from node.config import rrdnsd
from node.config.errors import Diagnostic, locate, path_text, place_of
from node.config.parse import Source, parse_toml
from node.config.schema import Root
from node.config.toml import Index
from node.config.toml import Path as KeyPath
from node.state.all_kinds import FILE_KINDS
from node.util.fields import keys_of

_OBJECT_SECTIONS = {"zones", "services"} | {
    field.name for field in keys_of(Root).values() if field.nested in [kind.spec for kind in FILE_KINDS]
}
"""The keys with objects of the cluster. Any other table may be repeated with the same values, as exports do."""


class MergedFiles:
    """The data of one or more files. Raises ``ConfigError`` if one cannot be parsed."""

    def __init__(self, sources: Sequence[Source]) -> None:
        self.sources = sources
        self.conflicts: list[Diagnostic] = []
        """The keys that two files define."""
        self._origins: dict[KeyPath, tuple[Source, KeyPath]] = {}
        """The file of a part of ``data``, and its path there. Everything below that part comes from the same file."""
        self._indexes: dict[str, Index] = {}
        self.first = (
            rrdnsd.read(sources[0]) if sources[0].is_json else rrdnsd.ParsedFile(parse_toml(sources[0]))
        )
        self.data = dict(self.first.data)
        for source in sources[1:]:
            self._merge_table(self.data, parse_toml(source), (), source)

    def _merge_table(
        self, merged: dict[str, Any], table: dict[str, Any], path: KeyPath, source: Source
    ) -> None:
        for key, value in table.items():
            where = (*path, key)
            present = merged.get(key)
            is_object = where[0] in _OBJECT_SECTIONS
            if present is None:
                merged[key] = value
                self._origins[where] = (source, where)
            elif not path and isinstance(present, list) and isinstance(value, list):
                for number, item in enumerate(value):
                    if is_object or item not in present:
                        self._origins[key, len(present)] = (source, (key, number))
                        present.append(item)
            elif isinstance(present, dict) and isinstance(value, dict) and not is_object:
                self._merge_table(present, value, where, source)
            elif is_object or present != value:
                problem = "is in two files" if is_object else "has different values in two files"
                conflict = Diagnostic(
                    f"{path_text(where)} {problem}", "duplicate", path=where, other_path=where
                )
                self.conflicts += locate([self._name_other_place(conflict)], self._index(source), source.name)

    def origin(self, path: KeyPath) -> tuple[Source, KeyPath]:
        """Return the file that a path of the merged data comes from, and the path in that file."""
        for length in range(len(path), 0, -1):
            if path[:length] in self._origins:
                source, own_path = self._origins[path[:length]]
                return source, (*own_path, *path[length:])
        return self.sources[0], path

    def locate(self, items: Iterable[Diagnostic]) -> list[Diagnostic]:
        """Return diagnostics with file, line and column, errors first, in the order of the files."""
        by_source: dict[Source, list[Diagnostic]] = defaultdict(list)
        for item in map(self._name_other_place, items):
            source, path = self.origin(item.path)
            message = item.message.replace(path_text(item.path[:2]), path_text(path[:2]))
            own = replace(item, path=path, message=message)
            by_source[source].append(
                rrdnsd.with_json_path(own, source.name) if source.is_json and not own.file else own
            )
        located = list(self.conflicts)
        for source in self.sources:
            own_items = by_source.get(source, [])
            # The index of keys is built only if a diagnostic needs its line.
            needs_index = not all(item.file for item in own_items)
            located += locate(own_items, self._index(source), source.name) if needs_index else own_items
        return sorted(located, key=lambda item: item.level)

    def _name_other_place(self, item: Diagnostic) -> Diagnostic:
        if not item.other_path or len(self.sources) == 1:
            return item
        source, path = self.origin(item.other_path)
        (other,) = locate([Diagnostic("", path=path)], self._index(source), source.name)
        return replace(item, suggestion=f"keep only one; the other is at {place_of(other).removesuffix(': ')}")

    def _index(self, source: Source) -> Index:
        if source.name not in self._indexes:
            self._indexes[source.name] = Index(source.text, is_json=source.is_json)
        return self._indexes[source.name]
