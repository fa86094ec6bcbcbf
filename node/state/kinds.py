"""Kinds of objects, such as catalogs and tokens, and the changes of such objects.

A plain object is a struct, its *spec*, in a ``Row`` of a table of the State. Its ``Kind`` gives it the commands
``Put`` and ``Delete``, events, the audit log, undo, plans, the comparison with a backup, and its scopes.
``node.state.all_kinds`` lists these kinds.

Services have their own commands, and use only ``BaseKind``: see ``node.state.changes.service_kinds``.
Zones, RRsets, leases and signing have no kind.
"""

import hashlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from operator import attrgetter
from typing import Any, Literal

import msgspec
from immutables import Map

from node.state.apply.zones import check_index
from node.state.changes.plan_difference import PlanDifference, change_word, make_difference
from node.state.draft import Draft
from node.state.event_values import describe_changes
from node.state.model.command import Step, decode_as
from node.state.model.command_base import length_problem
from node.state.model.command_types import Delete, Put, Row
from node.state.state import TABLES, Refused, Result, State
from node.state.terms import SINGLE_KEY
from node.util import stable_msgpack
from node.util.since import needed_format
from node.zone.name import Name, format_name, to_text
from raft.formats import FORMAT

Verb = Literal["put", "delete"]

_encode = msgspec.msgpack.Encoder().encode


@dataclass(frozen=True)
class Change[S: msgspec.Struct]:
    """The spec of an object before and after; None where the object does not exist."""

    kind: "BaseKind[S]"
    key: Any
    before: S | None
    after: S | None

    @property
    def name(self) -> str:
        """The name of the object, for people."""
        return self.kind.name_of(self.key)

    @property
    def spec(self) -> S:
        """The later spec, or the last one of a deleted object."""
        spec = self.before if self.after is None else self.after
        assert spec is not None
        return spec


@dataclass(frozen=True)
class Edit[S: msgspec.Struct](Change[S]):
    """A change that a command asks for. Its specs may be equal."""

    kind: "Kind[S]"
    force: bool = False


def store(draft: Draft, edit: Edit[Any], **row_fields: Any) -> None:
    """Write or delete the row and add the event, unless nothing changes.

    ``row_fields`` are the further fields of a kind that has a subclass of ``Row``.
    """
    kind = edit.kind
    if edit.before == edit.after:
        return
    write_row(draft, edit, **row_fields)
    subject = to_text(edit.key) if isinstance(edit.key, bytes) else edit.name
    verb = "created" if edit.before is None else "changed" if edit.after is not None else kind.deletion_verb
    draft.add_event(f"{kind.name}.{verb}", subject, **kind.event_values(edit.spec))


def write_row(draft: Draft, edit: Edit[Any], **row_fields: Any) -> None:
    """Write or delete the row without an event."""
    row = None
    if edit.after is not None:
        row_type = TABLES[edit.kind.table][1]
        row = row_type(edit.after, draft.index, draft.entry.at_ms, draft.entry.actor, **row_fields)
    draft.put_row(edit.kind.table, edit.key, row)


@dataclass(frozen=True, kw_only=True, eq=False)
class BaseKind[S: msgspec.Struct](ABC):
    """What the audit log, plans and undo know about one kind of object."""

    name: str
    """The name of the kind in commands, events and the audit log."""
    spec: type[S]
    table: str
    """The field of the State that holds the objects."""
    describe: Callable[[S], str]
    """Return a short text for plans. It never has a secret."""
    shown_as: str = ""
    """The name of the kind in plans, if it differs from ``name``."""
    deletion_verb: str = "deleted"
    deletion_warning: str = ""
    """The warning that plans show for a deletion.

    They then delete by force, because the user has confirmed the plan.
    """
    has_secret: bool = False
    """Plans show only the description, and undo never merges two versions."""
    hashed_field: str = ""
    """A field of bytes of which the audit log keeps only the SHA-256."""
    can_undo: Callable[[Change[S], State, State], bool] = lambda _change, _before, _after: True
    """Hook: return whether the audit log may keep a change between two States."""

    @property
    def label(self) -> str:
        """The name of the kind in plans."""
        return self.shown_as or self.name

    @property
    def key_type(self) -> Any:
        """The type of its keys."""
        return TABLES[self.table][0]

    @abstractmethod
    def find(self, state: State, key: Any, /) -> S | None:
        """Return the spec of an object, or None."""

    @abstractmethod
    def command(self, change: Change[S], state: State, /) -> Step:
        """Return the step of a plan that makes a change in this State."""

    def name_of(self, key: Any) -> str:
        """Return the name of an object, for people."""
        return key_text(key)

    def index_of(self, state: State, key: Any) -> int:
        """Return the log index of the last change of a row in ``table``; 0 if it does not exist."""
        row = getattr(state, self.table).get(key)
        return 0 if row is None else int(row.index)

    def decode_spec(self, data: bytes, format_: int = FORMAT) -> S:
        """Decode a spec as the version of this format does. Raises one of ``DECODING_ERRORS``."""
        stable_msgpack.require_shallow(data)
        return decode_as(data, self.spec, format_)

    def decode_key(self, data: bytes, format_: int = FORMAT) -> Any:
        """Decode a key as the version of this format does. Raises one of ``DECODING_ERRORS``."""
        return decode_as(data, self.key_type, format_)

    def redact(self, spec: S) -> S:
        """Return a spec as the audit log keeps it."""
        if not self.hashed_field:
            return spec
        digest = hashlib.sha256(getattr(spec, self.hashed_field)).digest()
        return msgspec.structs.replace(spec, **{self.hashed_field: digest})

    def changes(
        self, before: State, after: State, keys: Collection[Any] | None = None, /
    ) -> Iterator[Change[S]]:
        """Yield the objects whose specs differ between two States, in the order of their keys.

        With ``keys``, only these rows of ``table`` are compared.
        """
        if keys is None:
            old = getattr(before, self.table)
            new = getattr(after, self.table)
            # States share unchanged rows, so few specs have to be compared.
            keys = [key for key in {*old, *new} if old.get(key) is not new.get(key)]
        for key in sorted(keys):
            old_spec = self.find(before, key)
            new_spec = self.find(after, key)
            if old_spec != new_spec:
                yield Change(self, key, old_spec, new_spec)

    def differences(self, change: Change[S]) -> Iterator[PlanDifference]:
        """Yield a change as plans show it."""
        before = change.before
        after = change.after
        if self.has_secret:
            texts = dict.fromkeys(self.describe(spec) for spec in (before, after) if spec is not None)
            yield PlanDifference(change_word(before, after), self.label, change.name, " -> ".join(texts))
        elif after is None:
            yield make_difference(self.label, change.name, before, None, self.deletion_warning)
        else:
            text = describe_changes(before, after) or self.describe(after)
            yield make_difference(self.label, change.name, before, after, text)


@dataclass(frozen=True, kw_only=True, eq=False)
class Kind[S: msgspec.Struct](BaseKind[S]):
    """The rules for one kind of plain object.

    There are three hooks: ``apply``, ``view`` and ``can_undo``. Write any other special rule by hand where it
    is needed, as ``backup``, ``plan`` and ``undo`` do for classes and secondary zones.
    """

    since: int = 1
    """The format that added the kind and its table; see ``node.util.since``."""
    noun: str
    """The singular noun for messages."""
    key: Callable[[S], Any] = attrgetter("name")
    count_max: int | None
    """None if ``apply`` enforces a limit."""
    list_command: str
    """The hint for a client that names an unknown object."""
    path: str = ""
    """The path of the list in the API. Empty if the objects are shown only as parts of others."""
    problem: Callable[[S], str | None]
    """Return why a spec is invalid in any State, or None."""
    apply: Callable[[Draft, Edit[S]], Refused | None] = store
    """Hook: refuse a valid edit that conflicts with the State, or ``store`` it and carry out what follows from it."""
    force_put: str = ""
    """What ``force`` allows when a client puts an object; empty if the usual routes and commands do not offer it."""
    force_delete: str = ""
    """The same for deleting an object."""

    # Who may do what.
    read_scope: str
    write_scope: str
    view: "Callable[[Map[Any, Any], frozenset[Name]], Map[Any, Any]] | None" = None
    """Hook: return the rows that a client of these zones sees. Without this function it sees none."""
    needs_confirmation: tuple[Verb, ...] = ("put", "delete")
    """These commands can give access that outlives a session; see ``BaseCommand.gives_access``."""
    in_batch: tuple[Verb, ...] = ("put", "delete")
    """Clients may combine these commands with others. Leave out those that cannot always be undone."""
    is_zone: bool = False
    """The key is the name of a zone that the commands may change; see ``node.state.apply.effects``."""

    # Events and plans.
    event_values: Callable[[S], dict[str, str]] = lambda _spec: {}
    """Return the values of its events, without secrets; see ``Draft.add_event``."""
    in_file: bool = False
    """``cluster.toml`` can define such objects; ``node.config.schema.Root`` has a list of them, or the single one."""

    @property
    def plural(self) -> str:
        """The plural noun for messages."""
        return f"{self.noun}es" if self.noun.endswith("s") else f"{self.noun}s"

    def rows(self, state: State) -> "Map[Any, Row[S]]":
        """Return its table."""
        rows: Map[Any, Row[S]] = getattr(state, self.table)
        return rows

    def find(self, state: State, key: Any, /) -> S | None:
        """Return the spec of an object, or None."""
        row = self.rows(state).get(key)
        return None if row is None else row.spec

    def put(self, spec: S, if_index: int | None = None, *, force: bool = False) -> Put:
        """Return the command that creates or replaces an object."""
        return Put(self.name, _encode(spec), if_index, force, max(self.since, needed_format(spec)))

    def delete(self, key: Any, if_index: int | None = None, *, force: bool = False) -> Delete:
        """Return the command that deletes an object."""
        return Delete(kind=self.name, key=_encode(key), if_index=if_index, force=force, format=self.since)

    def command(self, change: Change[S], state: State, /) -> Step:
        """Return the ``Put`` or ``Delete`` of a plan. It fails if the object changes after this State."""
        index = self.index_of(state, change.key)
        if change.after is None:
            return self.delete(change.key, index, force=bool(self.deletion_warning))
        return self.put(change.after, index)

    def not_found(self, draft: Draft, key: Any) -> Refused:
        """Refuse a command about an unknown object."""
        return draft.refused("not-found", f"there is no {self.noun} {key_text(key)[:100]}", self.list_command)


@dataclass(frozen=True, kw_only=True, eq=False)
class SingleKind[S: msgspec.Struct](Kind[S]):
    """A kind with at most one object, such as the settings. Its spec has no name, and its key is ``SINGLE_KEY``."""

    key: Callable[[S], Any] = lambda _spec: SINGLE_KEY
    count_max: int | None = 1

    @property
    def plural(self) -> str:
        """The singular noun, because there is at most one such object."""
        return self.noun

    def get(self, state: State) -> S | None:
        """Return the spec, or None."""
        return self.find(state, SINGLE_KEY)

    def not_found(self, draft: Draft, _key: Any) -> Refused:
        """Refuse to delete what does not exist."""
        return draft.refused("not-found", f"this cluster has no {self.noun}")


def store_setting(draft: Draft, edit: Edit[Any]) -> None:
    """Do what ``store`` does, for a ``SingleKind``. All of these share one event."""
    if edit.before == edit.after:
        return
    write_row(draft, edit)
    values = {"change": "removed"} if edit.after is None else edit.kind.event_values(edit.after)
    draft.add_event("settings.changed", edit.kind.name, **values)


DECODING_ERRORS = (msgspec.DecodeError, ValueError)


def key_text(key: Any) -> str:
    """Return a key for people. It is a domain name, a text, or a tuple of these."""
    if isinstance(key, bytes):
        return format_name(Name(key))
    return key if isinstance(key, str) else " ".join(map(key_text, key))


def put_object[S: msgspec.Struct](
    draft: Draft, kind: Kind[S], spec: S, if_index: int | None = None, *, force: bool = False
) -> Result:
    """Create or replace an object. Its domain names must be canonical."""
    key = kind.key(spec)
    before = kind.find(draft.state, key)
    if problem := kind.problem(spec) or length_problem(spec):
        return draft.refused("invalid", problem)
    if refusal := check_index(draft, kind.noun, if_index, kind.index_of(draft.state, key)):
        return refusal
    if before is None and kind.count_max is not None and len(kind.rows(draft.state)) >= kind.count_max:
        detail = f"there are {kind.count_max} {kind.plural}, which is the limit"
        return draft.refused("conflict", detail, kind.list_command)
    return kind.apply(draft, Edit(kind, key, before, spec, force)) or draft.accepted()


def delete_object[S: msgspec.Struct](
    draft: Draft, kind: Kind[S], key: Any, if_index: int | None, *, force: bool
) -> Result:
    """Delete an object."""
    before = kind.find(draft.state, key)
    if before is None:
        return kind.not_found(draft, key)
    if refusal := check_index(draft, kind.noun, if_index, kind.index_of(draft.state, key)):
        return refusal
    return kind.apply(draft, Edit(kind, key, before, None, force)) or draft.accepted()
