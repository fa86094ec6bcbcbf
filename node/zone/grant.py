"""Patterns of names and types that a TSIG key or an API token may change."""

from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from itertools import takewhile, zip_longest

from node.zone.name import Name, from_labels, from_text, iter_ancestors, iter_labels, plain
from node.zone.rrset import type_from_text, type_to_text


@dataclass(frozen=True)
class Grant:
    """Names and types that may be changed.

    A label ``*`` matches any one label, ``**`` any number of labels, also none.
    """

    pattern: tuple[bytes, ...]
    types: frozenset[int]
    """The types that may be changed. An empty set allows all."""

    def __str__(self) -> str:
        """Return the text that ``grant_from_text`` reads."""
        return " ".join((plain(from_labels([*self.pattern])), *map(type_to_text, sorted(self.types))))

    @cached_property
    def domain(self) -> Name:
        """The name at or below which all covered names are: the labels after the last ``*`` or ``**``."""
        fixed = takewhile(lambda label: label not in (b"*", b"**"), reversed(self.pattern))
        return from_labels([*fixed][::-1])

    def covers(self, name: Name, type_: int) -> bool:
        """Return whether this RRset may be changed; type 255 means all types at the name."""
        return (not self.types or type_ in self.types) and self.covers_name(name)

    def covers_name(self, name: Name) -> bool:
        """Return whether any type at this name may be changed."""
        labels = tuple(iter_labels(name))
        if b"**" not in self.pattern:
            return _fits(labels, self.pattern)
        place = self.pattern.index(b"**")
        front, end = self.pattern[:place], self.pattern[place + 1 :]
        rest = labels[len(front) :]
        if len(rest) < len(end):
            return False
        return _fits(labels[:place], front) and _fits(rest[len(rest) - len(end) :], end)

    def reaches(self, apex: Name) -> bool:
        """Return whether the pattern matches any name at or below this one."""
        labels = tuple(iter_labels(apex))
        for label, expected in zip_longest(reversed(labels), reversed(self.pattern)):
            if label is None or expected == b"**":
                break
            if expected not in (b"*", label):
                return False
        return True


class GrantSet:
    """Many grants, of which each RRset is compared only with those whose domain contains it."""

    def __init__(self, grants: Iterable[Grant]) -> None:
        self._by_domain: dict[Name, list[Grant]] = {}
        for grant in grants:
            self._by_domain.setdefault(grant.domain, []).append(grant)

    def covers(self, name: Name, type_: int) -> bool:
        """Return whether one of the grants covers this RRset."""
        return any(
            grant.covers(name, type_)
            for domain in iter_ancestors(name)
            for grant in self._by_domain.get(domain, ())
        )


def _fits(labels: tuple[bytes, ...], pattern: tuple[bytes, ...]) -> bool:
    return len(labels) == len(pattern) and all(
        expected in (b"*", label) for label, expected in zip(labels, pattern, strict=True)
    )


def grant_from_text(text: str) -> Grant:
    """Parse ``_acme-challenge.*.example.com TXT``: a name, then types, none for all. Raises ``ValueError``."""
    words = text.split()
    if not words:
        raise ValueError("a grant has a name, and types unless it is for all of them")
    pattern = tuple(iter_labels(from_text(words[0])))
    if pattern.count(b"**") > 1:
        raise ValueError(f"{words[0]} has more than one label **")
    return Grant(pattern, frozenset(type_from_text(word) for word in words[1:]))
