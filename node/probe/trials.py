"""Single probes that a client asks for ("Test now"). They affect neither the votes nor the history."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace

from msgspec import Struct, structs

from node.health.service import AUTO_TIMEOUT_S, ENDPOINTS_MAX, Endpoint, IpAddress, Service
from node.probe.endpoint_probe import EndpointProbe, config_of
from node.probe.hosts.host_lookups import HostLookup, HostLookups, HostResult
from node.probe.hosts.host_probe import addresses_to_try
from node.probe.result import ProbeResult
from node.state.endpoints import is_checked_by_address
from node.state.state import ServiceState
from node.zone.name import Name, from_text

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


@dataclass(frozen=True, slots=True)
class TrialRunner:
    """Runs one trial on this node."""

    trial: Trial
    lookups: HostLookups
    probe_once: Callable[[EndpointProbe, float], Awaitable[ProbeResult]]
    """Schedules a probe, and waits at most the given seconds for its result."""
    clock_s: Callable[[], float]

    async def run(self, node: str) -> dict[str, ProbeResult]:
        """Probe once each endpoint that the node would probe, and return the results by address."""
        endpoints = [
            endpoint
            for endpoint in self.trial.service.endpoints
            if not endpoint.probe_from or node in endpoint.probe_from
        ]
        results = await asyncio.gather(*(self._try_endpoint(endpoint) for endpoint in endpoints))
        return {address: result for by_address in results for address, result in by_address.items()}

    async def _try_endpoint(self, endpoint: Endpoint) -> dict[str, ProbeResult]:
        """Probe an endpoint, or each address of a host name."""
        trial = self.trial
        name = endpoint.key
        if name not in trial.hosts or not is_checked_by_address(trial.service, endpoint):
            return {name: await self._try_once(endpoint)}
        if trial.hosts[name].addresses:
            return await self._try_addresses(endpoint, trial.hosts[name].checked)

        # The definition is not saved yet, or the name does not resolve.
        addresses = (await self._look_up(name, is_limited=name in trial.limited)).addresses
        if not addresses:
            return {name: ProbeResult(False, 0, f"{name} has no address")}

        limit = max(1, ENDPOINTS_MAX // len(trial.service.endpoints))
        results = await self._try_addresses(endpoint, addresses[:limit])
        if len(addresses) > limit:
            evidence = f"only {limit} of its {len(addresses)} addresses were tested"
            results[name] = ProbeResult(False, 0, evidence, tried=False)
        return results

    async def _try_addresses(self, host: Endpoint, addresses: tuple[str, ...]) -> dict[str, ProbeResult]:
        endpoints = (structs.replace(host, address=IpAddress(address)) for address in addresses)
        results = await asyncio.gather(*(self._try_once(endpoint, host.key) for endpoint in endpoints))
        return {
            address: replace(result, host=host.key) for address, result in zip(addresses, results, strict=True)
        }

    async def _try_once(self, endpoint: Endpoint, host: str = "") -> ProbeResult:
        trial = self.trial
        is_limited = (host or endpoint.key) in trial.limited
        config = config_of(trial.service)._replace(timeout_s=trial.timeout_s)

        probe = EndpointProbe.of(trial.service.fqdn, endpoint, config, host)
        probe.limited_zone = trial.service.zone if is_limited else None
        if probe.host_name and not endpoint.probe_address:
            probe.sources = trial.hosts[probe.host_name].sources
        if probe.needs_addresses:
            result = await self._look_up(str(endpoint.target), is_limited=is_limited)
            probe.addresses = addresses_to_try(result.reachable_addresses)

        return await self.probe_once(probe, trial.probe_s)

    async def _look_up(self, name: str, *, is_limited: bool) -> HostResult:
        service = self.trial.service
        host = self.trial.hosts[name]
        if not host.lookup:
            return HostResult(host.addresses)

        started_s = self.clock_s()
        lookup = HostLookup(from_text(host.lookup), is_limited, {service.fqdn: service.zone})
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LOOKUP_S):
                await self.lookups.run(lookup, LOOKUP_S)

        result = self.lookups.derive_result(
            lookup, service.fqdn, family=service.family, is_limited=is_limited, sources=host.sources
        )
        if is_limited and not result.addresses:
            # An internal name is answered sooner than one that does not exist. The client must not see that.
            await asyncio.sleep(started_s + LOOKUP_S - self.clock_s())
        return result
