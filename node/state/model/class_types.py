"""Client classes, their maps and their records, as commands and the State hold them."""

from collections.abc import Iterable
from typing import Annotated

import msgspec

from node.state.model.command_base import BaseCommand
from node.state.model.command_types import Change, Row
from node.util.field_types import Label, Word
from node.util.fields import Key, Spec, Typed
from node.util.validation import Listed, Text
from node.zone.class_map import canonical_network
from node.zone.name import Name
from node.zone.rrset import RRset


class ClientClass(Spec, frozen=True):
    """Clients that get the same answers."""

    name: Annotated[Word, Key("name of the [client class](classes.md)", is_id=True, public=True)]
    networks: Annotated[
        tuple[Annotated[str, Text(canonical_network, str)], ...],
        Listed,
        Typed("NETWORK", write="\n".join, is_lines=True),
        Key(
            "networks of the clients in this class; they take precedence over networks from maps",
            hint="They take priority over maps",
            option="--network",
            public=True,
            example=["10.0.0.0/8"],
        ),
    ] = ()
    sites: Annotated[
        tuple[Label, ...],
        Listed,
        Typed("SITE"),
        Key(
            'sites of endpoints for `prefer = "nearest"`, the nearest first',
            label="Nearest sites (optional)",
            hint="For services that answer with the nearest endpoint. The nearest site comes first",
            public=True,
        ),
    ] = ()


class ClassState(Row[ClientClass], frozen=True):
    """A class with its number in answer tables, from 1."""

    number: int = 0


class ClassMap(msgspec.Struct, frozen=True, omit_defaults=True):
    """Networks of several classes, compiled from a database."""

    name: str
    classes: tuple[str, ...]
    """Names of the classes 1, 2 and so on in ``data``."""
    data: bytes
    """A layer of ``node.zone.class_map``, compressed with zlib."""
    source: str = ""
    """What it was compiled from, for people."""
    index: int = 0
    """Log index of its last change, set when the command is applied."""


class ClassRRset(msgspec.Struct, frozen=True):
    """An RRset that one class gets instead of the zone's, with the log index of its last change."""

    class_name: str
    zone: Name
    rrset: RRset
    index: int

    @property
    def key(self) -> "ClassRRsetKey":
        return self.zone, self.rrset.name, self.rrset.type, self.class_name


ClassRRsetKey = tuple[Name, Name, int, str]
"""Zone, name, type and class."""


class PutClassMap(BaseCommand, frozen=True):
    """Create or replace a map, and create those of its classes that do not exist.

    Maps are not plain objects with ``Put`` and ``Delete``: they are too large for the audit log, undo and plans.
    """

    is_step = True
    gives_access = False

    map: ClassMap
    if_index: int | None = None


class DeleteClassMap(BaseCommand, frozen=True):
    """Delete a map; its classes stay."""

    is_step = True
    gives_access = False

    name: str
    if_index: int | None = None


class ChangeClassRRset(BaseCommand, frozen=True):
    """Change one RRset of a class; all ``changes`` have the name and type of ``key``."""

    is_step = True
    has_quota = True
    gives_access = False

    key: ClassRRsetKey
    changes: tuple[Change, ...]
    if_index: int | None = None

    def own_zones(self) -> Iterable[Name]:
        """Return the zone: its automatic hints may change."""
        return (self.key[0],)
