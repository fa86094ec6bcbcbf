"""Zones in the configuration of BIND."""

import contextlib
import itertools
import re
import shlex
from collections.abc import Callable, Iterator
from pathlib import Path

from node.cli.bind_syntax import Statement, parse
from node.cli.errors import os_reason, usage
from node.cli.zone_files import resolve_links
from node.migrate.sources import source
from node.migrate.sources.source import Found, Loss, Skipped, SourceOptions, SourceZone
from node.util.paths import exists, is_file
from node.util.shell import quote_word
from node.zone.files import zone_file
from node.zone.name import from_text
from node.zone.rrset import AAAA, NS, SOA, A
from node.zone.serial import is_newer

_OWN_ZONES = re.compile(
    r"localhost|localhost\.localdomain|(0|127|255)\.in-addr\.arpa|(0\.){1,2}127\.in-addr\.arpa|1\.0\.0\.127\.in-addr\.arpa"
    r"|[01]\.(0\.){31}ip6\.arpa"
)
_LOCAL_ZONE = "it is one of BIND's local zones"
_EMPTY_ZONE_CHARACTERS_MAX = 2_000
_OTHER_TYPES = {
    "hint": "only resolvers need it",
    "forward": "it forwards queries, and the cluster is not a resolver",
    "stub": "stub zones are for resolvers",
    "static-stub": "stub zones are for resolvers",
    "redirect": "the cluster is not a resolver",
    "delegation-only": "only resolvers need it",
    "slave": source.SECONDARY,
    "secondary": source.SECONDARY,
    "mirror": "mirror zones are for resolvers",
}
"""Types of zones that are skipped, and the reason."""
_NOTES = {
    "allow-transfer": "allow-transfer is not imported: set [dns] allow_transfer",
    "also-notify": "also-notify is not imported: use qdns settings set --also-notify",
    "allow-update": "allow-update is not imported: add a grant to a TSIG key",
    "update-policy": "update-policy is not imported: add a grant to a TSIG key",
    "blackhole": "blackhole is not imported: block these clients in a firewall",
    "rrset-order": "the order of records in answers is not imported",
    "sortlist": "the order of records in answers is not imported",
    "dnssec-policy": source.SIGNED,
    "auto-dnssec": source.SIGNED,
}
_REWRITERS = ("dns64", "plugin", "filter-aaaa-on-v4", "filter-aaaa-on-v6", "response-policy")
"""Settings with which BIND answers other records than its zones have."""
_OFF = ("none", "no", "false", "0", "off", "insecure")
_ALL_CLIENTS = ("any", "0.0.0.0/0", "0/0")
"""``::/0`` is missing on purpose: it matches only IPv6 clients, and the server may have none."""
_JOURNAL_HEAD = b";BIND LOG V9"
_JOURNAL_SERIAL = slice(24, 28)
"""Where the header of a journal has the serial after the last change."""


Settings = dict[str, Statement]


def _settings(block: list[Statement]) -> Settings:
    return {statement.keyword: statement for statement in block}


def _select(block: list[Statement], keyword: str) -> list[Statement]:
    return [statement for statement in block if statement.keyword == keyword]


def _is_of_internet(statement: Statement) -> bool:
    """Return whether a zone or view has the class IN."""
    return [word.upper() for word in statement.words[2:3]] in ([], ["IN"])


class _Server:
    """The configuration of one BIND, with all included files.

    An ``include`` stays only if its file cannot be read.
    """

    def __init__(self, path: Path, root: Path | None) -> None:
        self.path = path
        self.root = root
        self.files = source.ServerFiles(path, root)
        self.folder = path.resolve().parent
        self.directory = self.folder
        self.skipped: list[Skipped] = []
        self._open: set[Path] = set()
        """Files that are being read, to find one that includes itself."""
        self.statements = self._read(path, "")
        self.options = [option for block in _select(self.statements, "options") for option in block.block]
        self.acls = {acl.value.lower(): acl.block for acl in _select(self.statements, "acl")}
        self._verdicts: dict[tuple[str, str], bool] = {}
        """Cache of results by question and ACL.

        Without it, the work would double at each ACL in a chain that refers to the next ACL twice.
        """
        self.views = [view for view in _select(self.statements, "view") if _is_of_internet(view)]

    def locate(self, name: str) -> Path:
        """Return the path of a file; relative ones are in ``directory``, or beside the configuration."""
        if name.startswith("/"):
            return source.under(self.root, name)
        beside = self.folder / name
        return beside if exists(beside) and not exists(self.directory / name) else self.directory / name

    def _read(self, path: Path, parent: str) -> list[Statement]:
        real_path = resolve_links(path)
        if real_path in self._open:
            raise OSError(0, "it includes itself")
        statements = parse(self.files.read_configuration(path), path)
        self._open.add(real_path)
        statements = list(self._expand(statements, parent))
        self._open.discard(real_path)
        return statements

    def _expand(self, block: list[Statement], parent: str) -> Iterator[Statement]:
        """Yield the statements in a block of the keyword ``parent``, and those of the files that it includes."""
        for statement in block:
            if (parent, statement.keyword) == ("options", "directory"):
                self.directory = self.locate(statement.value)
            if statement.keyword != "include":
                statement.block = list(self._expand(statement.block, statement.keyword))
                yield statement
                continue
            pattern = self.locate(statement.value)
            for file in source.find_included(pattern) or [pattern]:
                try:
                    yield from self._read(file, parent)
                except OSError as error:
                    self.skipped.append(Skipped(str(file), f"cannot be included: {os_reason(error)}"))
                    yield statement

    def _ask_nested(self, question: Callable[[list[Statement]], bool], word: str, element: Statement) -> bool:
        """Answer a question about the ACL that an element names, or about its own list."""
        if word not in self.acls:
            return question(element.block)
        key = (question.__name__, word)
        if key not in self._verdicts:
            self._verdicts[key] = False  # for an ACL that names itself
            self._verdicts[key] = question(self.acls[word])
        return self._verdicts[key]

    def match_stranger(self, elements: list[Statement]) -> bool:
        """Return whether an address match list accepts a client that it does not name."""
        for element in elements:
            is_negated = element.keyword == "!"
            word = " ".join(element.words[is_negated:]).lower()
            if word == "none":  # it means "!any", so BIND ignores the elements after it
                return is_negated
            # A nested list matches only the clients that it accepts.
            if word in _ALL_CLIENTS or self._ask_nested(self.match_stranger, word, element):
                return not is_negated
        return False

    def has_exceptions(self, elements: list[Statement]) -> bool:
        """Return whether an address match list refuses some clients before it accepts all."""
        for element in elements:
            if element.keyword in _ALL_CLIENTS:
                break
            if element.keyword == "!" or self._ask_nested(self.has_exceptions, element.keyword, element):
                return True
        return False

    def find_restriction(self, view: Statement) -> Statement | None:
        """Return the setting that keeps arbitrary clients out of a view, if any."""
        for statement in view.block:
            is_list = statement.keyword in ("match-clients", "match-destinations")
            if is_list and not self.match_stranger(statement.block):
                return statement
            if statement.keyword == "match-recursive-only" and statement.value.lower() not in _OFF:
                return statement
        return None

    def find_public_view(self) -> Statement | None:
        """Return the view that arbitrary clients get: the first that matches them."""
        return next((view for view in self.views if self.find_restriction(view) is None), None)


def read_named_conf(path: Path, options: SourceOptions) -> Found:
    """Read the primary zones of ``named.conf``. Raises ``OSError`` and ``Failure``."""
    server = _Server(path, options.root)
    view = _choose_view(server, options.view)
    yield from server.skipped
    yield from _iter_other_sources(server, view)
    losses = tuple(_iter_view_losses(server, view))
    zones: dict[str, list[Statement]] = {}
    for zone in _select(server.statements + view.block, "zone"):
        name = source.plain_name(zone.value)
        if options.wants(name) and not _is_of_internet(zone):
            yield Skipped(name, "only the class IN can be stored", is_error=False)
        elif options.wants(name):
            zones.setdefault(name, []).append(zone)
    for name, statements in zones.items():
        if len(statements) > 1:
            yield Skipped(name, f"it is defined twice: {statements[0].place} and {statements[1].place}")
        else:
            yield _read_zone(server, view, statements[0], losses)


def _choose_view(server: _Server, name: str | None) -> Statement:
    """Return the wanted view, or the only one, or an empty one. Raises ``Failure``."""
    views = {view.value: view for view in server.views}
    if name is None and len(views) < 2:
        return next(iter(views.values()), Statement(""))
    if name is None or name not in views:
        choices = ", ".join(views) or "none"
        text = f"choose one view: {choices}" if name is None else f"there is no view {name}; views: {choices}"
        public = server.find_public_view()
        raise usage(
            text,
            f"qdns import {quote_word(server.path)} --view {shlex.quote(public.value if public else 'NAME')}",
        )
    return views[name]


def _iter_other_sources(server: _Server, view: Statement) -> Iterator[Skipped]:
    """Report zones that the configuration does not list."""
    for statement in server.statements + view.block:
        if statement.keyword in ("dlz", "dyndb"):
            yield Skipped(statement.place, f"zones of {statement.keyword} have no zone files: transfer them")
    settings = _settings(server.options + view.block)
    if "allow-new-zones" in settings and settings["allow-new-zones"].value.lower() not in _OFF:
        place = settings["allow-new-zones"].place
        folder = server.directory
        if "new-zones-directory" in settings:
            folder = server.locate(settings["new-zones-directory"].value)
        if any(folder.glob("*.nz[fd]")):
            yield Skipped(place, "zones of rndc addzone are not in the configuration: transfer them")


def _iter_view_losses(server: _Server, view: Statement) -> Iterator[Loss]:
    """Yield the losses that all zones of a view have."""
    public = server.find_public_view()
    if server.views and view is not public:
        kind = "only some clients get this view, but anyone can query the cluster"
        restriction = server.find_restriction(view)
        if restriction is not None:
            yield Loss(kind, restriction.place, str(restriction))
        elif public is not None:
            yield Loss(kind, public.place, f"view {public.value} comes first, and matches all other clients")
    for statement in server.statements + server.options + view.block:
        if statement.keyword in _REWRITERS and not _is_off(statement) and not _is_for_resolver(statement):
            yield Loss("BIND changes answers with this setting", statement.place, str(statement))
        if statement.keyword == "blackhole" and server.match_stranger(statement.block):
            yield Loss(source.RESTRICTED, statement.place, str(statement))
    # Settings such as allow-query may be in a file that was not read.
    unread = _select(server.options + view.block, "include")
    if not server.options:
        unread += _select(server.statements, "include")
        if server.path.name != "named.conf" and exists(server.folder / "named.conf"):
            yield Loss("the options are in another file: import named.conf", str(server.path), "no options")
    yield from map(_unread_loss, unread)


def _unread_loss(include: Statement) -> Loss:
    return Loss(source.UNREAD_SETTINGS, include.place, str(include))


def _is_off(statement: Statement) -> bool:
    """Return whether a setting is like ``dnssec-policy none;`` or ``allow-transfer { none; };``."""
    words = [statement.value] if statement.value else [element.keyword for element in statement.block]
    return all(word.lower() in _OFF for word in words)


def _is_for_resolver(rewriter: Statement) -> bool:
    """Return whether a setting applies only to recursive queries."""
    values = []
    for statement in (rewriter, *rewriter.block):
        words = [word.lower() for word in statement.words]
        values += [value for key, value in itertools.pairwise(words) if key == "recursive-only"]
    is_default = rewriter.keyword == "response-policy"
    return all(value not in _OFF for value in values) if values else is_default


def _read_zone(
    server: _Server, view: Statement, zone: Statement, losses: tuple[Loss, ...]
) -> SourceZone | Skipped:
    name = source.plain_name(zone.value)
    policies = _select(server.options + view.block, "response-policy")
    if any(name == source.plain_name(listed.value) for policy in policies for listed in policy.block):
        return Skipped(name, "response policy zones are for resolvers", is_error=False)

    if reference := _settings(zone.block).get("in-view"):
        view = next((other for other in server.views if other.value == reference.value), Statement(""))
        originals = [other for other in _select(view.block, "zone") if source.plain_name(other.value) == name]
        if not originals:
            return Skipped(name, f"{reference.place}: the view {reference.value} does not have it")
        zone = originals[0]

    own = _settings(zone.block)
    if skipped := _find_reason_to_skip(name, zone, own):
        return skipped

    path = server.locate(own["file"].value)
    try:
        text = server.files.read_zone_file(path)
    except OSError as error:
        return Skipped(name, f"cannot read {path}: {os_reason(error)}")

    settings = _settings(server.options + view.block) | own
    if _is_empty_local_zone(name, text, settings):
        return Skipped(name, _LOCAL_ZONE, is_error=False)

    notes = [note for key, note in _NOTES.items() if key in settings and not _is_off(settings[key])]
    if len(server.views) > 1:
        notes.append("the clients of the other views get these answers, too")

    include = server.files.includes(server.directory, server.folder, path.parent)
    losses += tuple(map(_unread_loss, _select(zone.block, "include")))
    for key in ("allow-query", "allow-query-on"):
        rule = settings.get(key)
        if rule and (not server.match_stranger(rule.block) or server.has_exceptions(rule.block)):
            losses += (Loss(source.RESTRICTED, rule.place, str(rule)),)

    journal = server.locate(own["journal"].value) if "journal" in own else path.with_name(f"{path.name}.jnl")
    if is_file(journal) and not _has_all_changes(server, name, text, include, journal):
        kind = "the newest updates are only in the journal: run rndc sync -clean, and copy the files again"
        losses += (Loss(kind, zone.place, str(journal)),)
    return SourceZone(name, text, str(path), include, tuple(dict.fromkeys(notes)), losses, needs_soa=True)


def _find_reason_to_skip(name: str, zone: Statement, settings: Settings) -> Skipped | None:
    kind = settings["type"].value.lower() if "type" in settings else ""
    if kind in _OTHER_TYPES:
        return Skipped(name, _OTHER_TYPES[kind], is_error=False)
    if _OWN_ZONES.fullmatch(name):
        return Skipped(name, _LOCAL_ZONE, is_error=False)
    if "template" in settings:
        return Skipped(name, "templates are not supported: transfer it from the running server")
    if kind not in ("primary", "master"):
        return Skipped(name, f"{zone.place}: it has no valid type")
    for statement in (settings["type"], settings.get("file")):
        if statement and (statement.words[2:] or statement.block):
            return Skipped(name, f"{statement.place}: a semicolon is missing after {statement.value}")
    if "file" not in settings or "database" in settings:
        return Skipped(name, "it has no zone file: transfer it from the running server")
    return None


def _is_empty_local_zone(name: str, text: str, settings: Settings) -> bool:
    """Return whether a zone only keeps reverse lookups off the Internet, as those of ``zones.rfc1918`` do (RFC 6303).

    The name of its file says nothing, because people add their records to ``db.empty``. With dynamic updates, those
    may be only in the journal.
    """
    if any(key in settings and not _is_off(settings[key]) for key in ("allow-update", "update-policy")):
        return False
    if not name.endswith(".arpa") or len(text) > _EMPTY_ZONE_CHARACTERS_MAX:
        return False
    try:
        apex = from_text(name)
        rrsets = zone_file.parse(text, apex, 0).rrsets
    except ValueError:
        return False
    is_local = any(rrset.type == NS and rrset.rdatas == (from_text("localhost"),) for rrset in rrsets)
    return is_local and all(rrset.name == apex and rrset.type in (SOA, NS, A, AAAA) for rrset in rrsets)


def _has_all_changes(server: _Server, name: str, text: str, include: zone_file.Include, journal: Path) -> bool:
    """Return whether the serial of a zone file is at least the last one in its journal."""
    with contextlib.suppress(OSError, ValueError), server.files.confine(journal).open("rb") as file:
        header = file.read(_JOURNAL_SERIAL.stop)
        for rrset in zone_file.parse(text, from_text(name), 0, include=include).rrsets:
            if rrset.type == SOA and header.startswith(_JOURNAL_HEAD):
                serial = int.from_bytes(rrset.rdatas[0][-20:-16], "big")
                return not is_newer(int.from_bytes(header[_JOURNAL_SERIAL], "big"), serial)
    return False
