"""Tracks which endpoints this node probes."""

import ipaddress
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import chain

from node.health.check import Check
from node.health.service import HostName, IpAddress
from node.probe.endpoint_probe import EndpointProbe, ProbeConfig, config_of
from node.probe.isolation import IsolationDetector
from node.state.endpoints import iter_voted_endpoints
from node.state.state import EndpointState, ServiceState, State
from node.util.egress import is_own_address
from node.zone.name import ROOT, Name

_REFERENCE_INTERVAL_S = 2.0
_REFERENCE_TIMEOUT_S = 1.0
_REFERENCE_RECHECK_S = 0.5
_REFERENCE_FALL = 3


@dataclass(slots=True)
class Changes:
    """Changes by a refresh; ``voted`` are probes whose replicated votes may have changed."""

    new: list[EndpointProbe] = field(default_factory=list)
    gained: list[EndpointProbe] = field(default_factory=list)
    """The probes in ``new`` that are for new addresses of a host name, or for undrained endpoints."""
    removed: list[EndpointProbe] = field(default_factory=list)
    reconfigured: list[EndpointProbe] = field(default_factory=list)
    voted: list[EndpointProbe] = field(default_factory=list)
    contradicted: list[EndpointProbe] = field(default_factory=list)
    """Probes on which another node has a new, different vote."""


class ProbedEndpoints:
    """Probes of this node by service and address, and its reference targets."""

    def __init__(
        self,
        node: str,
        isolation: IsolationDetector,
        references: tuple[str, ...],
        is_local: Callable[[str], bool] | None,
    ) -> None:
        self._node = node
        self._isolation = isolation
        self._is_local = is_local or is_own_address
        self._voters: list[str] = []
        """The nodes that probe, in the order of their turns.

        Learners and replicas have no vote, so they send no probes.
        """
        self._seen: dict[Name, ServiceState] = {}
        self._probes: dict[Name, dict[str, EndpointProbe]] = {}
        self.references = tuple(_reference(text) for text in references)
        for probe in self.references:
            isolation.watch(probe, is_reference=True)

    def __len__(self) -> int:
        return sum(map(len, self._probes.values()))

    def endpoints(self) -> Iterator[EndpointProbe]:
        return chain.from_iterable(map(dict.values, self._probes.values()))

    def remote_endpoints(self) -> Iterator[EndpointProbe]:
        return (probe for probe in self.endpoints() if probe.is_remote)

    def of_service(self, fqdn: Name) -> Iterable[EndpointProbe]:
        return self._probes.get(fqdn, {}).values()

    def find(self, fqdn: Name, address: str) -> EndpointProbe | None:
        return self._probes.get(fqdn, {}).get(address)

    def is_reference(self, probe: EndpointProbe) -> bool:
        """Return whether it is a reference target, on which nodes do not vote."""
        return probe.fqdn == ROOT

    def set_addresses(self, probe: EndpointProbe, addresses: tuple[str, ...]) -> None:
        """Set the IP addresses of a probe. They decide whether its results say something about the network."""
        if addresses != probe.addresses:
            self._isolation.forget(probe)
            probe.addresses = addresses
            probe.is_remote = not all(map(self._is_local, addresses))
            self._isolation.watch(probe)

    def has_other_voters(self, state: State) -> bool:
        """Return whether voters have joined or left since the last refresh, which changes the turns."""
        return _voters_of(state) != self._voters

    def refresh(self, state: State, fqdns: Iterable[Name] | None = None) -> Changes:
        """Update the probes of these services, or of all, from the State."""
        changes = Changes()
        if self.has_other_voters(state):
            self._voters = _voters_of(state)
            self._seen.clear()
            fqdns = None
        if fqdns is None:
            # The order of a Map differs from process to process, and tests must be repeatable.
            fqdns = (*self._probes, *sorted(state.services))
        for fqdn in fqdns:
            before = self._seen.get(fqdn)
            now = state.services.get(fqdn)
            if now is None:
                self._seen.pop(fqdn, None)
                self._remove(self._probes.pop(fqdn, {}), changes)
            elif before is not now:  # the State is immutable, so an unchanged service is the same object
                self._seen[fqdn] = now
                self._update_service(before, now, changes)
        return changes

    def _update_service(self, before: ServiceState | None, now: ServiceState, changes: Changes) -> None:
        if before is None or _probe_inputs(before) != _probe_inputs(now):
            self._configure_probes(now, changes)
        endpoints_before = dict(before.endpoints) if before else {}
        probes = self._probes[now.service.fqdn]
        for address, endpoint in now.endpoints:
            if address in probes and endpoints_before.get(address) is not endpoint:
                self._compare_votes(probes[address], endpoint, changes)

    def _compare_votes(self, probe: EndpointProbe, endpoint: EndpointState, changes: Changes) -> None:
        changes.voted.append(probe)
        own_vote = probe.streak.vote
        contrary = (
            vote.index for name, vote in endpoint.votes if name != self._node and vote.up is not own_vote
        )
        newest = max(contrary, default=0)
        # A repeated up vote on heartbeats keeps its index. Without a new check, which costs nothing, this node would
        # again cast the down vote that was just removed.
        seen_index = 0 if probe.is_passive else probe.contradicted_index
        if own_vote is not None and newest > seen_index:
            probe.contradicted_index = newest
            changes.contradicted.append(probe)

    def _configure_probes(self, stored: ServiceState, changes: Changes) -> None:
        """Keep a probe and its results until its check or target changes, or its drain ends."""
        service = stored.service
        limited = frozenset(stored.limited)
        old = self._probes.get(service.fqdn, {})
        new: dict[str, EndpointProbe] = {}

        for endpoint, state in iter_voted_endpoints(stored):
            nodes = [name for name in self._voters if not endpoint.probe_from or name in endpoint.probe_from]
            if self._node not in nodes:
                continue

            config = config_of(service, len(nodes), nodes.index(self._node))
            probe = old.get(endpoint.key)
            target = endpoint.target
            host_name = endpoint.key if endpoint.key in stored.hosts else state.host
            subject = config.check, target, host_name, state.undrained_index

            if probe and (probe.config.check, probe.target, probe.host_name, probe.undrained_index) == subject:
                del old[endpoint.key]
                if probe.config != config:
                    probe.config = config
                    changes.reconfigured.append(probe)
            else:
                probe = EndpointProbe.of(service.fqdn, endpoint, config, state.host, is_remote=False)
                if config.check.kind != "push" and not isinstance(target, HostName):
                    self.set_addresses(probe, (target,))
                probe.undrained_index = state.undrained_index
                changes.new.append(probe)
                if (state.host or state.undrained_index) and state.is_new and service.fqdn in self._probes:
                    changes.gained.append(probe)

            probe.limited_zone = service.zone if (state.host or endpoint.key) in limited else None
            probe.sources = stored.hosts[host_name].sources if host_name and not endpoint.probe_address else ()
            new[endpoint.key] = probe

        self._probes[service.fqdn] = new
        self._remove(old, changes)  # those that were kept have been taken out

    def _remove(self, probes: dict[str, EndpointProbe], changes: Changes) -> None:
        for probe in probes.values():
            probe.is_removed = True
            self._isolation.forget(probe)
            changes.removed.append(probe)


def _voters_of(state: State) -> list[str]:
    return sorted(state.voter_names)


def _probe_inputs(stored: ServiceState) -> tuple[object, ...]:
    """Return all that decides which probes a service has."""
    rows = [
        (key, state.host, state.undrained_index) for key, state in stored.endpoints if state.presence != "gone"
    ]
    return (
        stored.service,
        stored.replaced,
        stored.limited,
        rows,
        [host.sources for host in stored.hosts.values()],
    )


def _reference(text: str) -> EndpointProbe:
    host, _, port = text.rpartition(":")
    try:
        address = str(ipaddress.ip_address(host.removeprefix("[").removesuffix("]")))
        check = Check("tcp", int(port))
    except ValueError:
        raise ValueError(f"{text} is not a reference target: write it like 192.0.2.1:443") from None
    config = ProbeConfig(
        check, _REFERENCE_INTERVAL_S, _REFERENCE_TIMEOUT_S, _REFERENCE_RECHECK_S, 1, _REFERENCE_FALL
    )
    return EndpointProbe(ROOT, address, IpAddress(address), config)
