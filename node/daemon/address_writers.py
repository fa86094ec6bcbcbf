"""Tells the egress policy for which names a limited client can choose the addresses."""

from collections.abc import Callable, Iterator, Mapping
from operator import is_

from node.cluster.cluster import Cluster
from node.cluster.cluster_tables import decrypt_tables
from node.monitoring.context import FileSettings
from node.state.model.token_scopes import Scope, includes, iter_valid
from node.zone.grant import Grant
from node.zone.name import ROOT, Name, is_within, iter_ancestors
from node.zone.rrset import AAAA, ALIAS, CNAME, DNAME, NS, A

_ADDRESS_TYPES = frozenset({A, AAAA, ALIAS, CNAME, DNAME, NS})
"""The types of records that decide which addresses a name has."""


class AddressWriters:
    """Follows the rights of tokens, users, TSIG keys and primaries. It errs towards "a client can write the name"."""

    def __init__(
        self, cluster: Cluster, file: FileSettings, grants: Callable[[], Mapping[Name, tuple[Grant, ...]]]
    ) -> None:
        """``grants`` returns those of the TSIG keys that the DNS server knows."""
        self._cluster = cluster
        self._file = file
        self._grants = grants
        self._inputs: tuple[object, ...] = ()
        self._domains: frozenset[Name] = frozenset()

    def is_writable(self, name: bytes) -> bool:
        """Return whether a limited client can write the addresses of a name in wire format."""
        state = self._cluster.state
        # A table that did not change is the same object.
        inputs = state.tokens, state.users, state.tsig_keys, self._file.tokens, self._grants()
        if not self._inputs or not all(map(is_, inputs, self._inputs)):
            self._inputs, self._domains = inputs, frozenset(self._iter_domains())
        return any(
            above in self._domains or above in state.secondary_zones for above in iter_ancestors(Name(name))
        )

    def _iter_domains(self) -> Iterator[Name]:
        """Yield the names at and below which a client can write addresses."""
        state = self._cluster.state
        for scopes in (
            *(token.spec.scopes for token in state.tokens.values()),
            *(user.scopes for user in state.users.values()),
            *(token.spec.scopes for user in state.users.values() for token in user.tokens),
            *(token.scopes for token in self._file.tokens),
        ):
            if not includes(scopes, "cluster:admin"):
                yield from map(_domain_of, filter(_writes_addresses, iter_valid(scopes)))
        # The DNS server gets the keys of the cluster only when all components have started.
        tables = decrypt_tables(state, self._cluster.keyring, ())
        for grants in (*self._grants().values(), *(table.grant for table in tables.tsig_tables)):
            yield from (grant.domain for grant in grants if _has_address_type(grant.types))
        if any(kind == "tsig" for kind, _ in tables.unreadable):  # other nodes may accept its updates
            yield ROOT


def _has_address_type(types: frozenset[int]) -> bool:
    """No types stand for all."""
    return not types or not _ADDRESS_TYPES.isdisjoint(types)


def _writes_addresses(scope: Scope) -> bool:
    if scope.word == "records:write":
        return _has_address_type(scope.types)
    return scope.word in ("write", "services:write")


def _domain_of(scope: Scope) -> Name:
    zone = ROOT if scope.zone is None else scope.zone
    return scope.names.domain if scope.names is not None and is_within(scope.names.domain, zone) else zone
