"""Permissions of users and API tokens, in the log and in configuration files.

An invalid scope grants nothing.
"""

import functools
import re
from collections.abc import Iterable
from dataclasses import dataclass

from node.zone.grant import Grant, grant_from_text
from node.zone.name import Name, format_name, from_text, try_encode_labels
from node.zone.rrset import TXT, type_from_text, type_to_text

CHARACTERS_MAX = 300
SCOPES_MAX = 16
_OPERATE = ("endpoints:operate", "heartbeat")
_INCLUDES = {
    "read": {"read"},
    "records:write": {"read", "records:write"},
    "acme": {"read", "records:write"},
    "heartbeat": {"heartbeat"},
    "endpoints:operate": {"read", *_OPERATE},
    "services:write": {"read", "services:write", *_OPERATE},
    "write": {"read", "records:write", "services:write", *_OPERATE},
    "admin": {"read", "records:write", "services:write", *_OPERATE, "cluster:admin"},
    "cluster:admin": {"read", "records:write", "services:write", *_OPERATE, "cluster:admin"},
}
WORDS = tuple(_INCLUDES)
_CONDITIONS = {
    **dict.fromkeys(("read", "acme", "endpoints:operate", "services:write", "write"), ("zone",)),
    "records:write": ("zone", "name", "type"),
    "heartbeat": ("zone", "name"),
}
_NAME_VALUE = re.compile(r"(?<= zone=| name=)[^ ]+")
CHALLENGES = Grant((b"_acme-challenge", b"**"), frozenset({TXT}))


class BadScope(ValueError):
    """The scope is invalid; the message says why."""


@dataclass(frozen=True, slots=True)
class Need:
    """The permission that a request needs. Without a name it is for the whole zone."""

    word: str
    zone: Name | None = None
    name: Name | None = None
    type: int | None = None

    def __str__(self) -> str:
        zone = f" zone={format_name(self.zone)}" if self.zone is not None else ""
        name = f" name={format_name(self.name)}" if self.name is not None else ""
        type_ = f" type={type_to_text(self.type)}" if self.type is not None else ""
        return f"{self.word}{zone}{name}{type_}"


@dataclass(frozen=True, slots=True)
class Scope:
    """A parsed scope; None or empty means no condition."""

    word: str
    zone: Name | None = None
    names: Grant | None = None
    types: frozenset[int] = frozenset()

    def allows(self, need: Need) -> bool:
        """Return whether the scope is enough."""
        if need.word not in _INCLUDES[self.word]:
            return False
        if self.zone is not None and self.zone != need.zone:
            return False
        if self.names is not None and (need.name is None or not self.names.covers(need.name, need.type or 255)):
            return False
        return not self.types or need.type in self.types

    def covers(self, other: "Scope") -> bool:
        """Return whether this scope permits everything that the other one does.

        Different name patterns are never compared.
        """
        if other.word == "read":  # names and types restrict no reads
            return "read" in _INCLUDES[self.word] and self.zone in (None, other.zone)
        return (
            _INCLUDES[other.word] <= _INCLUDES[self.word]
            and self.zone in (None, other.zone)
            and self.names in (None, other.names)
            and (not self.types or (bool(other.types) and other.types <= self.types))
        )


def normalize_scope(text: str) -> str:
    """Return a typed scope as the log needs it: with single spaces between its words, and with names in ASCII."""
    # A valid scope has at most one zone and one name. The count limits the work for others.
    return _NAME_VALUE.sub(lambda match: try_encode_labels(match[0]), " ".join(text.split()), count=2)


def read_scope(text: str) -> Scope:
    """Parse a scope. Raises ``BadScope``."""
    words = text.split() if len(text) <= CHARACTERS_MAX else []
    word, *conditions = words or [""]
    if word not in _INCLUDES:
        raise BadScope(f"{text[:CHARACTERS_MAX]!r} is not a scope; a scope begins with {', '.join(WORDS)}")
    if not text.isascii():  # versions of idna convert names differently, and all nodes must read a scope alike
        raise BadScope(f"{text!r}: a scope must be in ASCII; write an international name in its xn-- form")
    given = dict(_condition(word, condition) for condition in conditions)
    if len(given) != len(conditions):
        raise BadScope(f"{text!r} sets the same key twice")
    try:
        zone = from_text(given["zone"]) if "zone" in given else None
        names = grant_from_text(given["name"]) if "name" in given else None
        type_names = given["type"].split(",") if "type" in given else []
        types = frozenset(type_from_text(type_name.upper()) for type_name in type_names)
    except ValueError as error:
        raise BadScope(f"{text!r}: {error}") from None
    return Scope(word, zone, CHALLENGES if word == "acme" else names, types)


def _condition(word: str, text: str) -> tuple[str, str]:
    key, sign, value = text.partition("=")
    allowed = _CONDITIONS.get(word, ())
    if not sign or not value or key not in allowed:
        keys = ", ".join(f"{allowed_key}=" for allowed_key in allowed)
        what = f"only {keys} can follow" if allowed else "nothing can follow"
        raise BadScope(f"{text!r} in the scope {word}: {what}")
    return key, value


def allows(scopes: Iterable[str], need: Need) -> bool:
    """Return whether one of these scopes is enough."""
    return any(scope.allows(need) for scope in iter_valid(scopes))


def covers(scopes: Iterable[str], text: str) -> bool:
    """Return whether one of these scopes permits everything that the scope ``text`` permits."""
    other = _read_or_none(text)
    return other is not None and any(scope.covers(other) for scope in iter_valid(scopes))


def includes(scopes: Iterable[str], word: str) -> bool:
    """Return whether one of these scopes includes the word, whatever its conditions."""
    return any(word in _INCLUDES[scope.word] for scope in iter_valid(scopes))


def is_limited(scopes: Iterable[str]) -> bool:
    """Return whether these are the scopes of a *limited client*: of anybody but an administrator."""
    return not includes(scopes, "cluster:admin")


def includes_in_zone(scopes: Iterable[str], word: str, zone: Name) -> bool:
    """Return whether one of these scopes includes the word for anything in a zone."""
    return any(word in _INCLUDES[scope.word] and scope.zone in (None, zone) for scope in iter_valid(scopes))


@functools.lru_cache(maxsize=4096)
def zones_of(scopes: tuple[str, ...], word: str) -> frozenset[Name] | None:
    """Return the zones in which these scopes include the word; None for all."""
    zones = {scope.zone for scope in iter_valid(scopes) if word in _INCLUDES[scope.word]}
    return None if None in zones else frozenset(zone for zone in zones if zone is not None)


@functools.lru_cache(maxsize=4096)
def whole_zones(scopes: tuple[str, ...]) -> tuple[Name, ...] | None:
    """Return the zones in which these scopes may change all records, sorted; None for all zones."""
    zones = {scope.zone for scope in iter_valid(scopes) if scope.allows(Need("records:write", scope.zone))}
    return None if None in zones else tuple(sorted(zone for zone in zones if zone is not None))


def without_zones(scopes: Iterable[str]) -> tuple[str, ...]:
    """Return the scopes that are not limited to a zone."""
    unlimited = []
    for text in scopes:
        scope = _read_or_none(text)
        if scope is not None and scope.zone is None:
            unlimited.append(text)
    return tuple(unlimited)


def iter_valid(scopes: Iterable[str]) -> Iterable[Scope]:
    """Return the scopes that can be parsed."""
    return filter(None, map(_read_or_none, scopes))


@functools.lru_cache(maxsize=4096)
def _read_or_none(text: str) -> Scope | None:
    try:
        return read_scope(text)
    except BadScope:
        return None
