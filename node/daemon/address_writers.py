"""Tells the egress policy for which names a limited client can choose the addresses."""

from collections.abc import Callable, Mapping
from operator import is_

from node.cluster.address_rights import AddressRights
from node.cluster.cluster import Cluster
from node.cluster.cluster_tables import decrypt_tables
from node.monitoring.context import FileSettings, list_client_scopes
from node.state.state import State
from node.state.zone_queries import find_apex
from node.zone.grant import Grant, grant_from_text
from node.zone.name import Name


class AddressWriters:
    """Tracks the names whose addresses a limited client can write.

    It considers the rights of tokens, users, single sign-on roles, TSIG keys and primaries. When in doubt, it
    counts a name as writable.
    """

    def __init__(
        self, cluster: Cluster, file: FileSettings, grants: Callable[[], Mapping[Name, tuple[Grant, ...]]]
    ) -> None:
        """``grants`` returns the grants of the TSIG keys that the DNS server knows."""
        self._cluster = cluster
        self._file = file
        self._grants = grants
        self._cached: tuple[tuple[object, ...], AddressRights] | None = None

    def is_writable(self, name: bytes) -> bool:
        """Return whether a limited client can write the addresses of a name in wire format."""
        state = self._cluster.state
        is_secondary = find_apex(state, Name(name)) in state.secondary_zones
        return is_secondary or self._current_rights(state).covers(state, Name(name))

    def has_tenant(self, name: Name) -> bool:
        """Return whether a client that is limited to some zones or names can write the addresses of a name."""
        state = self._cluster.state
        return self._current_rights(state).covers_as_tenant(state, name)

    def has_customer(self, apex: Name) -> bool:
        """Return whether such a client can change more than the addresses of a zone's own name."""
        state = self._cluster.state
        return self._current_rights(state).covers_as_customer(state, apex)

    def _current_rights(self, state: State) -> AddressRights:
        # A table that did not change is the same object.
        inputs = state.tokens, state.users, state.tsig_keys, state.oidc, self._file.tokens, self._grants()
        cached = self._cached  # read once, as several threads get here
        if cached is None or not all(map(is_, inputs, cached[0], strict=True)):
            cached = self._cached = inputs, self._read_rights(state)
        return cached[1]

    def _read_rights(self, state: State) -> AddressRights:
        clients = (
            *list_client_scopes(state, self._file.tokens),
            *(role.scopes for row in state.oidc.values() for role in row.spec.roles),
        )
        # The DNS server gets the keys of the cluster only when all components have started.
        tables = decrypt_tables(state, self._cluster.keyring, ())
        keys = [*self._grants().values(), *(table.grant for table in tables.tsig_tables)]
        if any(kind == "tsig" for kind, _ in tables.unreadable):  # other nodes may accept its updates
            keys.append((grant_from_text("**"),))
        return AddressRights(clients, (grant for grants in keys for grant in grants))
