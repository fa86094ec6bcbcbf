"""Decides where a health check may go."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product

from node.health.check import Check
from node.health.hosts import HostState
from node.health.service import EndpointAddress, HostName
from node.state.endpoints import iter_voted_endpoints
from node.state.publishers import find_publisher, iter_publishers
from node.state.state import Publisher, ServiceState, State
from node.util.addresses import Network, is_in
from node.util.egress import EgressPolicy
from node.zone.name import Name

_NO_NETWORKS = "has no networks; an administrator can add them"
_SOURCES_MAX = 256
"""Maximum number of names that ``has_limited_writer`` examines. With more, it assumes that there is such a writer."""


def has_limited_writer(is_writable: Callable[[Name], bool], state: State, sources: Sequence[Name]) -> bool:
    """Return whether a limited client can choose the addresses of a host name with these ``HostState.sources``.

    It can also do so indirectly: the host name may be an administrator's service with the client's name as an endpoint.
    """
    pending = list(sources)
    seen = set(sources)
    while pending:
        name = pending.pop()
        if len(seen) > _SOURCES_MAX or is_writable(name):
            return True
        publisher = find_publisher(state, name)
        for host in () if publisher is None else publisher.hosts.values():
            pending += {*host.sources} - seen
            seen.update(host.sources)
    return False


@dataclass(frozen=True, slots=True)
class CheckPermissions:
    """The egress policy, and the ``networks`` of this node's credentials and programs by name."""

    egress: EgressPolicy = field(default_factory=EgressPolicy)
    credentials: Mapping[str, Sequence[Network]] = field(default_factory=dict)
    programs: Mapping[str, Sequence[Network]] = field(default_factory=dict)

    def refusal(self, check: Check, address: EndpointAddress, *, is_limited: bool) -> str | None:
        """Return why a check may not probe an address, or None. ``is_limited``: a limited client defined it.

        For a host name, only the rules that hold for all addresses apply; ask again for each of its addresses.
        """
        for part in _iter_sending(check):
            if (
                is_limited
                and not isinstance(address, HostName)
                and (reason := self.egress.refusal(address, part.port))
            ):
                return f"forbidden in checks of limited clients: {reason}"
            table, networks = self._find_secrets(part)
            if networks and not isinstance(address, HostName) and not is_in(address, networks):
                return f"{address} is not in the networks of {table}; an administrator can add it"
            if is_limited and table and not networks:
                return f"forbidden in checks of limited clients: {table} {_NO_NETWORKS}"
        return None

    def registration_refusal(
        self, check: Check, address: str, state: State, sources: Sequence[Name]
    ) -> str | None:
        """Return why a check may not probe an address that comes from these names of our zones, or None."""
        for part in _iter_sending(check):
            reason = self.egress.refusal(address, part.port)
            if reason and has_limited_writer(self.egress.is_writable, state, sources):
                return f"forbidden for names that limited clients can write: {reason}"
            if reason := self.egress.registration_refusal(address):
                return f"forbidden for addresses from records: {reason}"
            # This does not depend on the writers. Else revoking a stolen token would send the secrets to its records.
            table, networks = self._find_secrets(part)
            if table and not networks:
                return f"forbidden for addresses from records: {table} {_NO_NETWORKS}"
        return None

    def iter_losses(
        self, state: State, becomes_writable: Callable[[Name], bool]
    ) -> Iterator[tuple[Name, str, str]]:
        """Yield the addresses that the nodes would stop using if a limited client could write further names.

        Each has its service or ALIAS, its host name, and the reason, which names the address.
        """
        for fqdn, publisher in iter_publishers(state):
            for name, host in publisher.hosts.items():
                if (
                    host.is_limited
                    or not has_limited_writer(becomes_writable, state, host.sources)
                    or has_limited_writer(self.egress.is_writable, state, host.sources)
                ):
                    continue
                for address, port in product(host.addresses, _find_ports(publisher, name, host)):
                    reason = self.egress.refusal(address, port)
                    if reason and not self.egress.registration_refusal(address):
                        yield fqdn, name, reason

    def _find_secrets(self, check: Check) -> tuple[str, Sequence[Network]]:
        """Return the table with the secrets of a check, and its ``networks``; both are empty if it has none."""
        if check.kind == "exec" and check.command in self.programs:  # a program may hold secrets, too
            return f"[checks.exec.{check.command}]", self.programs[check.command]
        if check.credentials in self.credentials:
            return f"[checks.credentials.{check.credentials}]", self.credentials[check.credentials]
        return "", ()


def _find_ports(publisher: Publisher, name: str, host: HostState) -> list[int]:
    """Return the ports for which the addresses of a host name need a permission; 0 if they are looked up."""
    ports = [0] if host.lookup else []
    if isinstance(publisher, ServiceState) and any(
        name in (endpoint.key, row.host) and not endpoint.probe_address
        for endpoint, row in iter_voted_endpoints(publisher)
    ):
        ports += (part.port for part in _iter_sending(publisher.service.check))
    return ports


def _iter_sending(check: Check) -> Iterator[Check]:
    """Yield the check or those of its parts that send something."""
    for part in check.parts:
        yield from _iter_sending(part.check)
    if check.kind not in ("composite", "push", "none"):
        yield check
