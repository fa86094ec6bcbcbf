"""Single probes that a client asks for ("Test now"). They affect neither the votes nor the history."""

from msgspec import Struct

from node.health.service import AUTO_TIMEOUT_S, Service
from node.state.state import ServiceState
from node.zone.name import Name

TIMEOUT_S_MAX = 10.0
"""Longest timeout of a probe in a trial: a person waits for it."""
LOOKUP_S = 2.0
WAIT_S = 3.0
"""Seconds that a probe may wait for its turn, as for the share of its zone."""


class TrialHost(Struct, frozen=True):
    """Where the addresses of a host name come from; see ``HostState``."""

    lookup: str
    sources: tuple[Name, ...]
    addresses: tuple[str, ...]
    checked: tuple[str, ...]
    """The addresses that belong to this name in the service; none before its first lookup."""


class Trial(Struct, frozen=True):
    """A service whose endpoints each node probes once."""

    service: Service
    limited: tuple[str, ...]
    """As in ``ServiceState``."""
    hosts: dict[str, TrialHost]

    @classmethod
    def of(cls, stored: ServiceState) -> "Trial":
        """Return the trial that probes as the nodes do for this service."""
        hosts = {}
        for name, host in stored.hosts.items():
            rows = tuple(
                key for key, state in stored.endpoints if state.host == name and state.presence != "gone"
            )
            hosts[name] = TrialHost(host.lookup, host.sources, host.addresses, rows)
        return cls(stored.service, stored.limited, hosts)

    @property
    def timeout_s(self) -> float | None:
        """The timeout of each probe; None for ``auto``."""
        timeout_s = self.service.timeout_s
        return None if timeout_s is None else min(timeout_s, TIMEOUT_S_MAX)

    @property
    def probe_s(self) -> float:
        """The longest time that a probe needs, with the wait for its turn."""
        return WAIT_S + (self.timeout_s or AUTO_TIMEOUT_S)

    @property
    def duration_s(self) -> float:
        """The longest time that a node needs."""
        return LOOKUP_S + self.probe_s
