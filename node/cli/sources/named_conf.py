"""Zones in the configuration of BIND."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from node.cli.errors import os_reason, usage
from node.cli.sources import source
from node.cli.sources.source import Found, Skipped, SourceOptions, SourceZone

Block = list[list[Any]]
"""A list of statements, each a list of words and blocks: ``a { b c; };`` is ``[["a", [["b", "c"]]]]``."""
_TOKEN = re.compile(
    r'/\*.*?(?:\*/|\Z)|//[^\n]*|#[^\n]*|"(?P<quoted>(?:[^"\\]|\\.)*)"?|(?P<mark>[{};])|(?P<word>[^\s{};"]+)',
    re.DOTALL,
)
_OWN_ZONES = re.compile(
    r"localhost|localhost\.localdomain|(0|127|255)\.in-addr\.arpa|(0\.){1,2}127\.in-addr\.arpa|1\.0\.0\.127\.in-addr\.arpa"
    r"|[01]\.(0\.){31}ip6\.arpa"
)
_OTHER_TYPES = {
    "hint": "only resolvers need it",
    "forward": "it forwards queries, and the cluster is no resolver",
    "stub": "stub zones are for resolvers",
    "static-stub": "stub zones are for resolvers",
    "redirect": "the cluster is no resolver",
    "slave": source.SECONDARY,
    "secondary": source.SECONDARY,
    "mirror": "mirror zones are for resolvers",
}
"""Types of zones that are skipped, and the reason."""
_SETTINGS = {
    "allow-query": "allow-query is not taken over: everybody may query here",
    "allow-transfer": "allow-transfer is not taken over: set [dns] allow_transfer",
    "also-notify": "also-notify is not taken over: set [dns] also_notify",
    "allow-update": "allow-update is not taken over: give TSIG keys a grant",
    "update-policy": "update-policy is not taken over: give TSIG keys a grant",
    "dnssec-policy": source.SIGNED,
    "auto-dnssec": source.SIGNED,
}


def parse(text: str) -> Block:
    """Return the statements of a configuration; what is not closed ends with the text."""
    # For each open brace, the stack has the enclosing block and its unfinished statement.
    stack: list[tuple[Block, list[Any]]] = []
    block: Block = []
    words: list[Any] = []
    for token in _TOKEN.finditer(text):
        mark = token["mark"]
        if mark == "{":
            stack.append((block, words))
            block, words = [], []
        elif mark is None:
            if token.lastgroup is not None:  # a comment matches no group
                words.append(re.sub(r"\\(.)", r"\1", token[token.lastgroup]))
        else:
            if words:
                block.append(words)
                words = []
            if mark == "}" and stack:
                inner = block
                block, words = stack.pop()
                words.append(inner)
    while stack:
        inner = [*block, words]
        block, words = stack.pop()
        words.append(inner)
    return [*block, words] if words else block


class _Server:
    """The files of one BIND."""

    def __init__(self, path: Path, root: Path | None) -> None:
        self.root = root
        self.folder = path.resolve().parent
        self.directory = self.folder
        self.skipped: list[Skipped] = []
        self.defaults: dict[str, list[Any]] = {}
        """Settings of ``options`` and of the view, which zones inherit."""
        self._open: set[Path] = set()
        """Files that are being read, to find one that includes itself."""

    def locate(self, name: str) -> Path:
        """Return the path of a file; relative ones are in ``directory``, or beside the configuration."""
        if name.startswith("/"):
            return source.under(self.root, name)
        beside = self.folder / name
        return beside if beside.exists() and not (self.directory / name).exists() else self.directory / name

    def statements(self, path: Path) -> Iterator[list[Any]]:
        """Yield the statements of a file and of those that it includes."""
        path = path.resolve()
        if path in self._open:
            raise OSError(0, "it includes itself")
        self._open.add(path)
        yield from self.included(parse(source.read_text(path)))
        self._open.discard(path)

    def included(self, block: Block) -> Iterator[list[Any]]:
        """Yield statements with those of included files instead of ``include``."""
        for words in block:
            if words[0] == "options":
                self._read_options(words[-1])
            if words[0] != "include" or len(words) != 2:
                yield words
                continue
            path = self.locate(str(words[1]))
            # A pattern without a match is opened itself, so that the missing file is reported.
            for file in sorted(path.parent.glob(path.name)) or [path]:
                try:
                    yield from self.statements(file)
                except OSError as error:
                    self.skipped.append(Skipped(str(file), f"cannot be included: {os_reason(error)}"))

    def _read_options(self, block: Any) -> None:
        for words in block if isinstance(block, list) else ():
            self.defaults.setdefault(str(words[0]), words[1:])
            if words[0] == "directory" and len(words) == 2:
                self.directory = self.locate(str(words[1]))


def read_named_conf(path: Path, options: SourceOptions) -> Found:
    """Read the primary zones of ``named.conf``. Raises ``OSError`` and ``Failure``."""
    server = _Server(path, options.root)
    views: dict[str, list[list[Any]]] = {}
    zones: list[list[Any]] = []
    for words in server.statements(path):
        if words[0] == "view" and len(words) > 2 and isinstance(words[-1], list):
            block = list(server.included(words[-1]))
            views[str(words[1])] = [statement for statement in block if statement[0] == "zone"]
            if options.view in (None, words[1]):
                server.defaults |= {str(statement[0]): statement[1:] for statement in block}
        elif words[0] == "zone":
            zones.append(words)
    zones += _choose_view(views, options.view)
    yield from server.skipped
    seen = set()
    for words in zones:
        name = source.plain_name(str(words[1])) if len(words) > 2 else ""
        if name and options.wants(name) and name not in seen:
            seen.add(name)
            yield _read_zone(server, name, words[-1], views)


def _choose_view(views: dict[str, list[list[Any]]], view: str | None) -> list[list[Any]]:
    """Return the zones of the wanted view, or of the only one. Raises ``Failure``."""
    if view is None and len(views) < 2:
        return next(iter(views.values()), [])
    if view not in views:
        names = ", ".join(views) or "none"
        text = f"choose one view: {names}" if view is None else f"there is no view {view}; views: {names}"
        raise usage(text, f"qdns import named.conf --view {next(iter(views), 'NAME')}")
    return views[view]


def _is_as_here(key: str, value: list[Any]) -> bool:
    """Return whether a setting says what the cluster does by default."""
    word = "any" if key == "allow-query" else "none"
    # The value is a word, as in "dnssec-policy none;", or a list, as in "allow-transfer { none; };".
    return value in ([word], [[[word]]])


def _read_zone(
    server: _Server, name: str, block: Any, views: dict[str, list[list[Any]]]
) -> SourceZone | Skipped:
    settings = {str(words[0]): words[1:] for words in block} if isinstance(block, list) else {}
    if "in-view" in settings:
        others = views.get(str(settings["in-view"][0]), [])
        block = next((zone[-1] for zone in others if source.plain_name(str(zone[1])) == name), [])
        settings = {str(words[0]): words[1:] for words in block}
    kind = str(next(iter(settings.get("type", ())), "primary"))
    if kind in _OTHER_TYPES:
        return Skipped(name, _OTHER_TYPES[kind], is_error=False)
    if _OWN_ZONES.fullmatch(name):
        return Skipped(name, "BIND has it for the machine itself", is_error=False)
    if not settings.get("file"):
        return Skipped(name, "it has no zone file: transfer it from the running server")
    path = server.locate(str(settings["file"][0]))
    try:
        text = source.read_zone_file(path)
    except OSError as error:
        return Skipped(name, f"cannot read {path}: {os_reason(error)}")
    effective = server.defaults | settings
    notes = [
        note for key, note in _SETTINGS.items() if key in effective and not _is_as_here(key, effective[key])
    ]
    if path.with_name(f"{path.name}.jnl").exists():
        notes.insert(
            0, "the newest updates may be only in its journal: run rndc sync -clean, then import again"
        )
    include = source.includes(server.directory, server.folder, path.parent, root=server.root)
    return SourceZone(name, text, str(path), include, tuple(dict.fromkeys(notes)))
