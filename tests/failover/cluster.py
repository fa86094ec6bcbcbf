"""Nodes, servers and the network between them. Each log entry is checked against the promise for working servers."""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Iterator
from ipaddress import ip_network
from typing import Literal, NamedTuple

from node.health.service import AUTO_RESPONSE_S, AUTO_TIMEOUT_S, Service
from node.probe.result import ProbeResult
from node.state.model.command import ClearVotes, Command
from node.state.state import Accepted, EndpointState
from node.util.egress import EgressPolicy
from node.zone.name import Name, format_name
from tests.failover.settings import HOST_NAMES, SERVERS, ClusterSettings
from tests.support.probe.resolvers import StubResolver
from tests.support.probe.virtual_time import REFUSED, World

Failure = Literal["error", "refusal", "power cut", "hang"]
_EGRESS = EgressPolicy(map(ip_network, SERVERS))
"""Each address is allowed by itself, in case the machine that runs the test has it."""
_NO_CONTACT_S = 7.0
"""The leader clears the votes of a node after this time."""


class BrokenPromise(AssertionError):
    """The cluster has not done what ``docs/reference/health.md`` says."""


class Row(NamedTuple):
    """One server in one service."""

    service: Service
    server: str
    state: EndpointState
    voters: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.server} of {format_name(self.service.fqdn)}"

    @property
    def majority(self) -> int:
        return len(self.voters) // 2 + 1


def now_s() -> float:
    return asyncio.get_running_loop().time()


async def _wait_for_next(event: asyncio.Event, deadline_s: float) -> None:
    event.clear()
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(event.wait(), deadline_s - now_s() + 0.001)


class FailoverCluster(World):
    """A ``World`` whose probes follow from the state of the servers and of the network."""

    def __init__(self, settings: ClusterSettings) -> None:
        self.settings = settings
        self.failures: dict[str, Failure] = {}
        self.blackouts: dict[str, Literal["timeout", "no route"]] = {}
        """The nodes that reach no server. They still reach each other."""
        self.coming_blackouts: dict[str, Literal["timeout", "no route"]] = {}
        """These begin right before the next probe of any node."""
        self.may_be_down: set[str] = set()
        """Servers that the promise does not cover at present."""
        self.may_be_held: set[str] = set()
        self.witnesses: dict[Name, set[str]] = defaultdict(set)
        """By service, the nodes whose probes have met a failure."""
        self.broken: list[str] = []
        self._has_new_entry = asyncio.Event()
        self._was_probed = {server: asyncio.Event() for server in (*SERVERS, None)}
        self._clearings: dict[str, asyncio.TimerHandle] = {}
        self.resolver = StubResolver()
        for name, address in HOST_NAMES.items():
            self.resolver.put(name, address, ttl_s=300)
        super().__init__(nodes=settings.nodes)
        for definition in settings.services:
            self.save(definition)

    def save(self, definition: Service) -> None:
        result = self.put(definition, is_limited=self.settings.is_limited)
        assert isinstance(result, Accepted), result

    def do(self, command: Command):
        services_before = self.state.services
        result = super().do(command)
        for fqdn, stored in self.state.services.items():
            if stored is not services_before.get(fqdn):
                self._check_working_servers(fqdn)
        self._has_new_entry.set()
        return result

    async def wait_for_entry(self, deadline_s: float) -> None:
        """Wait until the next log entry is applied, or until a time of ``now_s``."""
        await _wait_for_next(self._has_new_entry, deadline_s)

    async def wait_for_probe(self, server: str | None, deadline_s: float) -> None:
        """Wait until the next probe of a server, or of any, has begun, or until a time of ``now_s``."""
        await _wait_for_next(self._was_probed[server], deadline_s)

    def _check_working_servers(self, fqdn: Name) -> None:
        for row in self._rows_of(fqdn):
            if row.state.hold is not None and row.server not in self.may_be_held:
                self.broken.append(f"{now_s():.2f}: the working server {row} is on hold")
            if row.server in self.may_be_down:
                continue
            if row.state.verdict == "down":
                self.broken.append(f"{now_s():.2f}: the working server {row} is down")
            # Every node can run every check, so no vote may expire. That is stricter than the problem failover_frozen.
            if row.state.withdrawn_votes:
                self.broken.append(f"{now_s():.2f}: votes on the working server {row} have expired")

    def rows(self, server: str | None = None) -> list[Row]:
        """Return the rows of one server, or of all."""
        rows = (row for fqdn in sorted(self.state.services) for row in self._rows_of(fqdn))
        return [row for row in rows if server in (None, row.server)]

    def _rows_of(self, fqdn: Name) -> Iterator[Row]:
        stored = self.state.services[fqdn]
        probe_from = stored.service.endpoints[0].probe_from
        for key, state in stored.endpoints:
            if key not in HOST_NAMES:
                yield Row(stored.service, key, state, probe_from or self.settings.nodes)

    def probe_duration_s(self, failure: Failure | None, timeout_s: float | None) -> float:
        """Return how long a probe of a server takes."""
        if failure == "power cut":
            return timeout_s or AUTO_RESPONSE_S
        return (timeout_s or AUTO_TIMEOUT_S) if failure == "hang" else self.settings.response_s

    async def start_node(self, node: str) -> None:
        if clearing := self._clearings.pop(node, None):
            clearing.cancel()
        await self.prober(node, resolver=self.resolver, egress=_EGRESS).start()

    async def stop_node(self, node: str) -> None:
        await self.probers.pop(node).stop()
        self._clearings[node] = asyncio.get_running_loop().call_later(_NO_CONTACT_S, self.do, ClearVotes(node))

    async def _probe(self, node: str, fqdn: Name, address: str, timeout_s: float | None) -> ProbeResult:
        """Simulate a probe.

        The result depends only on the conditions when the probe starts, as if no packet
        were ever retransmitted.
        """
        self._was_probed[address].set()
        self._was_probed[None].set()
        self.blackouts |= self.coming_blackouts
        if self.blackouts.get(node) == "no route":
            return ProbeResult(False, 0, "network is unreachable")

        failure = "power cut" if node in self.blackouts else self.failures.get(address)
        if failure is not None:
            self.witnesses[fqdn].add(node)
        await asyncio.sleep(self.probe_duration_s(failure, timeout_s))
        return _RESULTS[failure]


_RESULTS: dict[Failure | None, ProbeResult] = {
    None: ProbeResult(True, 20, "HTTP 200", answered=True, connected=True),
    "error": ProbeResult(False, 20, "HTTP 502", answered=True, connected=True),
    "refusal": REFUSED,
    "power cut": ProbeResult(False, 1000, "no connection"),
    "hang": ProbeResult(False, 5000, "no answer", answered=True, connected=True),
}
