"""Sort the rights of TSIG keys and tokens by zone, to find the records that an export leaves to them."""

from collections import defaultdict
from collections.abc import Iterable
from itertools import islice, product
from typing import NamedTuple

from node.state.model.token_scopes import CHALLENGES
from node.state.state import State
from node.util.cancellation import until_cancelled
from node.zone.grant import Grant
from node.zone.name import Name, is_within, iter_ancestors
from node.zone.rrset import NS


class UpdateRight(NamedTuple):
    """The right of a TSIG key or token to change some names."""

    holder: str
    """The key or token as the client may know it: ``the token router``, or only ``a token``."""
    grant: Grant
    zone: Name | None = None
    """The zone that the right is limited to."""


def _find_closest_zone(state: State, ancestors: Iterable[Name]) -> Name | None:
    return next((name for name in ancestors if name in state.zones), None)


class DynamicNames:
    """The rights to change records, except those for ACME challenges, whose TXT records ``qdns apply`` keeps anyway."""

    def __init__(self, state: State, rights: Iterable[UpdateRight]) -> None:
        self._by_zone: dict[Name | None, list[UpdateRight]] = defaultdict(list)
        self._by_domain: dict[tuple[Name | None, Name], list[UpdateRight]] = defaultdict(list)
        for right in until_cancelled(rights):
            if right.grant.pattern[:1] == CHALLENGES.pattern[:1]:
                continue
            domain = right.grant.domain
            # Of all zones, not only the client's: it must not learn the names in a child zone from the parent's file.
            closest_zone = _find_closest_zone(state.whole, iter_ancestors(domain))
            self._by_zone[right.zone or closest_zone].append(right)
            self._by_domain[right.zone, domain].append(right)
            if right.zone is None and closest_zone is not None:
                self._add_delegation(state.whole, right, closest_zone)

    def _add_delegation(self, state: State, right: UpdateRight, child: Name) -> None:
        """Give the parent zone the right to the NS and DS of a child, or an apply would revert a key rollover."""
        parent = _find_closest_zone(state, islice(iter_ancestors(child), 1, None))
        grant = right.grant.for_delegation(child)
        # Without NS records, a client that may read only the parent must not learn of the child.
        if parent is not None and grant is not None and state.zones[parent].get(child, NS):
            self._by_zone[parent].append(right._replace(grant=grant))

    def list_narrow_rights(self, apex: Name) -> list[UpdateRight]:
        """Return the rights in a zone whose fixed part is below its apex."""
        return [
            right
            for right in self._by_zone.get(apex, ())
            if right.grant.domain != apex and is_within(right.grant.domain, apex)
        ]

    def list_broad_rights(self, apex: Name) -> list[UpdateRight]:
        """Return the other rights in a zone. To ignore their names could leave the whole zone out of the file."""
        return [
            right
            for place in product((None, apex), iter_ancestors(apex))
            for right in self._by_domain.get(place, ())
            if right.grant.reaches(apex)
        ]
