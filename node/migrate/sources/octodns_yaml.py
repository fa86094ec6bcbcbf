"""Loads YAML with the loader of octoDNS, but keeps positions and comments, and confines ``!include`` to a folder."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml
from octodns.yaml import ContextLoader

from node.cli.errors import os_reason, usage
from node.cli.zone_files import resolve_links
from node.migrate.sources.source import file_line, read_text

INCLUDES_MAX = 10_000
"""Maximum number of includes in one file, counting nested ones."""
ALIASED_CHARACTERS_MAX = 20_000_000
"""Limit for the values that aliases such as ``*name``, and includes of the same file, repeat. Each level of aliases can double them."""
_CHARACTERS_PER_NODE = 10


@dataclass(slots=True)
class YamlFile:
    """A file and those that it includes.

    Each mapping in ``content`` has two more attributes: its YAML ``node``, and the ``key_nodes`` by key.
    """

    root: Path
    """The folder that all files must be in."""
    content: Any = None
    includes: int = 0
    included_paths: set[Path] = field(default_factory=set)
    characters: int = 0
    """The size of all values so far, with aliases and includes expanded."""
    aliased_characters: int = 0
    comments: dict[tuple[str, int], str] = field(default_factory=dict)
    """The comments at the ends of lines, by file and line from 0."""

    def find_comment(self, node: Any, key: Any) -> str:
        """Return the first comment in the lines of a node, or else in the line of the node ``key``."""
        start, end = node.start_mark, node.end_mark
        last = end.line if node.flow_style else end.line - 1  # a block ends where the next one starts
        lines = [(start.name, line) for line in range(start.line, last + 1)]
        lines.append((key.start_mark.name, key.start_mark.line))
        return next((self.comments[line] for line in lines if self.comments.get(line)), "")


def place_of(node: Any) -> str:
    """Return the file and the first line of a YAML node."""
    return file_line(node.start_mark.name, node.start_mark.line + 1)


def load(path: Path, root: Path) -> YamlFile:
    """Load a file below the folder ``root``. Raises ``Failure``."""
    file = YamlFile(root)
    try:
        file.content = _Loader(path, file).get_single_data()
    except yaml.MarkedYAMLError as error:
        # Its own text quotes the line, which may have the token of a provider.
        mark = error.problem_mark
        place = file_line(mark.name, mark.line + 1) if mark else path
        raise usage(f"octoDNS cannot load {place}: {error.problem}") from None
    except (yaml.YAMLError, ValueError, RecursionError) as error:
        raise usage(f"octoDNS cannot load {path}: {' '.join(str(error).split())}") from None
    return file


class _Loader(ContextLoader):  # type: ignore[misc]
    def __init__(self, path: Path, file: YamlFile) -> None:
        # Otherwise a zone could publish any file of this machine as a TXT record.
        self.resolved_path = resolve_links(path)
        if not self.resolved_path.is_relative_to(file.root.resolve()):
            raise usage(f"{path} is outside of {file.root}: name another folder with --root")
        try:
            text = read_text(path)
        except OSError as error:
            raise usage(f"cannot read {path}: {os_reason(error)}") from None
        super().__init__(text)
        self._anchor_sizes: dict[str, int] = {}
        self._included: dict[Any, tuple[_Loader, Any]] = {}
        """For each node with ``!include``, the loader and the root node of its file."""
        self.name = str(path)
        self._path, self._file, self._lines = path, file, text.splitlines()

    def compose_node(self, parent: Any, index: Any) -> Any:
        event, before = self.peek_event(), self._file.characters
        node = super().compose_node(parent, index)
        if not isinstance(event, yaml.AliasEvent):
            self._file.characters += _CHARACTERS_PER_NODE + len(node.value)
            if node.tag == "!include":
                # Read the file now, so that its size counts for each alias that repeats it.
                loader = self._open_included(node)
                self._included[node] = loader, loader.get_single_node()
                if loader.resolved_path in self._file.included_paths:
                    self._count_repetition(event, self._file.characters - before)
                self._file.included_paths.add(loader.resolved_path)
            if event.anchor is not None:
                self._anchor_sizes[event.anchor] = self._file.characters - before
            return node
        # An alias inside its own anchor has no size yet, and is endless.
        size = self._anchor_sizes.get(str(event.anchor), ALIASED_CHARACTERS_MAX + 1)
        self._file.characters += size
        self._count_repetition(event, size)
        return node

    def _count_repetition(self, event: Any, size: int) -> None:
        self._file.aliased_characters += size
        if self._file.aliased_characters > ALIASED_CHARACTERS_MAX:
            raise usage(f"{place_of(event)}: aliases repeat more than {ALIASED_CHARACTERS_MAX} characters")

    def get_token(self) -> Any:
        # PyYAML drops comments. What follows the last token of a line is one, whereas a "#" may be part of a value.
        token = super().get_token()
        end = token.end_mark
        if token.start_mark.index < end.index and end.column:
            self._file.comments[self.name, end.line] = self._lines[end.line][end.column :].strip("# \t")
        return token

    def construct_mapping(self, node: Any, deep: bool = False) -> Any:
        mapping = super().construct_mapping(node, deep)
        mapping.node = node
        mapping.key_nodes = {self.construct_object(key): key for key, _ in node.value}
        return mapping

    def construct_include(self, node: Any) -> Any:
        loader, root = self._included[node]
        return None if root is None else loader.construct_document(root)

    def flatten_include(self, node: Any) -> Iterator[Any]:
        _, included = self._included[node]
        if not isinstance(included, yaml.MappingNode):
            raise usage(f"{place_of(node)}: the included file has no mapping")
        yield included.value

    def _open_included(self, node: Any) -> "_Loader":
        self._file.includes += 1
        if self._file.includes > INCLUDES_MAX:
            raise usage(f"{place_of(node)}: there are more than {INCLUDES_MAX} includes")
        return _Loader(self._path.parent / self.construct_scalar(node), self._file)


_Loader.add_constructor(_Loader.DEFAULT_MAPPING_TAG, _Loader.construct_mapping)
_Loader.add_constructor("!include", _Loader.construct_include)
_Loader.yaml_flatteners = ContextLoader.yaml_flatteners | {"!include": _Loader.flatten_include}
