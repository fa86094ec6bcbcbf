"""The names whose addresses limited clients may write, by their scopes and grants."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import product

from node.state.model.token_scopes import Scope, is_limited, iter_valid
from node.state.publishers import find_publisher
from node.state.state import State
from node.state.zone_queries import find_apex
from node.zone.grant import Grant, grant_from_text
from node.zone.name import Name, iter_ancestors
from node.zone.rrset import AAAA, ALIAS, CNAME, DNAME, NS, A

_ADDRESS_TYPES = frozenset({A, AAAA, ALIAS, CNAME, DNAME, NS})
"""The types of records that decide which addresses a name has."""
_ONLY_ADDRESSES = frozenset({A, AAAA, ALIAS, CNAME})
_ALL_NAMES = grant_from_text("**")
_Place = tuple[Name | None, Name]
"""A zone, or None for all, and the name at and below which a right holds."""


class AddressRights:
    """The rights of some clients."""

    def __init__(self, clients: Iterable[Sequence[str]], grants: Iterable[Grant]) -> None:
        """``clients`` has the scopes of each token or user; administrators among them do not count."""
        limited = filter(is_limited, clients)
        rights = [
            (scope.zone, Grant((scope.names or _ALL_NAMES).pattern, _list_types(scope)))
            for scopes in limited
            for scope in filter(_writes_addresses, iter_valid(scopes))
        ]
        rights += [(None, grant) for grant in grants if _has_address_type(grant.types)]
        self._rights: dict[_Place, set[Grant]] = {}
        for zone, grant in rights:
            self._rights.setdefault((zone, grant.domain), set()).add(grant)

    def __bool__(self) -> bool:
        return bool(self._rights)

    def covers(self, state: State, name: Name) -> bool:
        """Return whether one of the clients can write the addresses of a name.

        To be safe, a name pattern is taken to cover all names below its fixed suffix.
        """
        return bool(self._places_above(state, name))

    def covers_as_tenant(self, state: State, name: Name) -> bool:
        """Like ``covers``, but patterns count exactly, and the right to all names of all zones does not count."""
        return any(self._iter_tenant_grants(state, name))

    def covers_as_customer(self, state: State, apex: Name) -> bool:
        """Return whether a tenant can change more than the addresses of a zone's own name, which a router cannot."""
        return any(
            not grant.types or grant.types - _ONLY_ADDRESSES for grant in self._iter_tenant_grants(state, apex)
        )

    def _iter_tenant_grants(self, state: State, name: Name) -> Iterator[Grant]:
        return (
            grant
            for zone, domain in self._places_above(state, name)
            for grant in self._rights[zone, domain]
            if (zone is not None or grant.pattern != _ALL_NAMES.pattern) and _decides_addresses(grant, name)
        )

    def _places_above(self, state: State, name: Name) -> set[_Place]:
        # The right to a zone does not extend to the zones below it. A pushed service's zone can be elsewhere.
        publisher = find_publisher(state, name)
        zones = {None, find_apex(state, name), publisher and publisher.zone}
        return self._rights.keys() & set(product(zones, iter_ancestors(name)))


def _decides_addresses(grant: Grant, name: Name) -> bool:
    """Return whether a grant covers the name itself, or a delegation or DNAME above it."""
    above = product(iter_ancestors(name), (NS, DNAME))
    return grant.covers_name(name) or any(grant.covers(ancestor, type_) for ancestor, type_ in above)


def _has_address_type(types: frozenset[int]) -> bool:
    """Return whether the types include an address type. An empty collection means all types."""
    return not types or not _ADDRESS_TYPES.isdisjoint(types)


def _list_types(scope: Scope) -> frozenset[int]:
    """Return the types that a scope may change; none for all."""
    return _ONLY_ADDRESSES if scope.word == "services:write" else scope.types


def _writes_addresses(scope: Scope) -> bool:
    if scope.word == "records:write":
        return _has_address_type(scope.types)
    return scope.word in ("write", "services:write")
