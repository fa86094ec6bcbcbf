"""Probes out of turn when a server may have failed. A *suspicion* makes all nodes probe at once; only probes decide.

1. When a server closes a kept connection, this node probes its keeper; see ``node.probe.kept_connections``.
2. After the first failed probe of an endpoint, this node tells the others, outside the log. They probe at once, unless
   they wait for a recheck, so all rechecks run side by side. A lost message only costs time.
3. If that failure follows the end of a kept connection, all nodes also probe the server's other endpoints, one after
   the other. This *sweep* is called off when the server passes a probe, and its single failures are forgotten.
   Otherwise a server that has just restarted would get the rechecks of all its services at once.
4. A failure that a suspicion has found must cause nothing that lasts or pages, because it may be a quick restart. So an
   endpoint is not probed early if it is the last one that works, or if a failure of its service can start a hold.
5. If it has become the last one by the time of its recheck, as when all servers restart together, that probe does not
   count. The vote then takes one more recheck, as long as without a suspicion.

For example, with three nodes and the defaults, nginx crashes. ns2 has the turn, sees its connection end, and is refused
(rule 1). A millisecond later, so are ns1 and ns3 (rule 2). All three vote down after their rechecks, a second later.
"""

import asyncio
from collections.abc import Callable, Iterator
from itertools import batched
from typing import NamedTuple

import msgspec
import structlog

from node.probe.endpoint_probe import EndpointProbe, Schedule
from node.probe.result import ProbeResult
from node.probe.web_servers import WebServer, WebServers
from node.state.endpoints import counted_states, effective_overrides, has_only_ipv6
from node.state.state import ServiceState, State
from node.util.object_cache import cache_on_argument
from node.zone.name import Name

SUSPICION_S = 5.0
"""Seconds for which an endpoint or a server is not suspected again, so that a flaky one causes few more probes."""
SWEEP_STEP_S = 0.0025
"""Seconds between two probes of a sweep."""
_SUSPICIONS_MAX = 100
"""In one message."""

logger = structlog.get_logger()


class Suspicion(NamedTuple):
    """One part of a message between nodes. Later fields must have defaults."""

    fqdn: Name
    address: str
    is_of_server: bool
    """Whether it begins a sweep."""


class _Substitute(NamedTuple):
    """An endpoint that is neither down nor overridden."""

    address: str
    has_ipv4: bool
    is_up: bool


class Suspicions:
    """Moves the probes of suspected endpoints forward in the schedule. Call its methods in the main event loop."""

    def __init__(
        self,
        state: Callable[[], State],
        find: Callable[[Name, str], EndpointProbe | None],
        servers: WebServers,
        schedule: Schedule,
        wake: Callable[[], None],
        tell_others: Callable[[bytes], None],
        clock_s: Callable[[], float],
    ) -> None:
        """``wake`` is called after a change of the schedule, and ``tell_others`` with what they must ``receive``."""
        self._state = state
        self._find = find
        self._servers = servers
        self._schedule = schedule
        self._wake = wake
        self._tell_others = tell_others
        self._clock_s = clock_s
        self._untold: list[Suspicion] = []

    def connection_ended(self, keeper: EndpointProbe) -> None:
        """Rule 1."""
        keeper.has_lost_connection = True
        self._probe_early(keeper, self._clock_s())

    def receive(self, message: bytes) -> None:
        """Follow the suspicions of another node."""
        try:
            suspicions = msgspec.msgpack.decode(message, type=list[Suspicion])
        except msgspec.DecodeError as error:
            logger.warning("message.malformed", detail=str(error))
            return
        now_s = self._clock_s()
        for fqdn, address, is_of_server in suspicions:
            probe = self._find(fqdn, address)
            if probe is not None and _suspect(probe, now_s):
                self._probe_early(probe, now_s)
            if probe is not None and is_of_server:
                self._sweep(probe, now_s)

    def note_result(self, probe: EndpointProbe, result: ProbeResult) -> None:
        """Raise or end suspicions. Call it before the probe counts the result."""
        has_lost_connection = probe.has_lost_connection
        probe.has_lost_connection = False
        if result.up:
            probe.before_suspicion = None
            server = self._servers.find(probe)
            if server is not None and server.swept and probe.started_s >= server.swept_s:
                self._call_off_sweep(server)
            return

        is_first_failure = result.tried and probe.streak.vote is True and not probe.has_failed
        is_known_to_others = probe.before_suspicion is not None and not has_lost_connection
        if not is_first_failure or is_known_to_others or not self._may_probe_early(probe):
            return
        now_s = self._clock_s()
        is_new = _suspect(probe, now_s)
        is_of_server = has_lost_connection and self._sweep(probe, now_s)
        if is_new or is_of_server:
            self._tell(Suspicion(probe.fqdn, probe.address, is_of_server))

    def must_not_count(self, probe: EndpointProbe, result: ProbeResult) -> bool:
        """Return whether a result is skipped by rule 5. That happens at most once for each suspicion."""
        if probe.before_suspicion is None or result.up or probe.streak.bad + 1 < probe.config.fall:
            return False
        probe.before_suspicion = None
        return not self._may_probe_early(probe)

    def is_worth_watching(self, probe: EndpointProbe) -> bool:
        """Return whether the end of a kept connection could make a difference, once present doubts have passed."""
        return any(self._iter_substitutes(probe))

    def _may_probe_early(self, probe: EndpointProbe) -> bool:
        """Rule 4."""
        substitutes = self._iter_substitutes(probe)
        return any(other.is_up and not self._is_in_doubt(probe.fqdn, other.address) for other in substitutes)

    def _iter_substitutes(self, probe: EndpointProbe) -> Iterator[_Substitute]:
        """Yield the endpoints that could stand in for this one, without a hold for it afterwards."""
        state = self._state()
        stored = state.services.get(probe.fqdn)
        if stored is None or probe.is_passive or _can_start_hold(state, probe.fqdn):
            return
        needs_ipv4 = not has_only_ipv6(stored, probe.address)  # IPv6 is no substitute for IPv4
        for other in _find_substitutes(stored):
            if other.address != probe.address and (other.has_ipv4 or not needs_ipv4):
                yield other

    def _is_in_doubt(self, fqdn: Name, address: str) -> bool:
        probe = self._find(fqdn, address)
        if probe is None:
            return False
        is_suspected = probe.before_suspicion is not None or self._clock_s() < probe.suspected_until_s
        return is_suspected or probe.has_failed

    def _probe_early(self, probe: EndpointProbe, at_s: float) -> bool:
        """Move the next probe forward to this time; return whether that was allowed and needed."""
        if probe not in self._schedule or probe.due_s <= at_s:
            return False
        # An early recheck could count one short restart as two failures.
        if probe.streak.vote is not True or probe.needs_recheck or not self._may_probe_early(probe):
            return False
        probe.note_suspicion()
        self._schedule.put(probe, at_s)
        self._wake()
        return True

    def _sweep(self, first: EndpointProbe, now_s: float) -> bool:
        """Begin the sweep of rule 3; return whether the server was not swept a moment ago."""
        server = self._servers.find(first)
        if server is None or now_s < server.swept_s + SUSPICION_S:
            return False
        server.swept_s = now_s
        server.swept = []
        # In the same order on all nodes, so that their votes on a service meet.
        for probe in sorted(server.probes, key=lambda probe: (probe.fqdn, probe.address)):
            at_s = now_s + (1 + len(server.swept)) * SWEEP_STEP_S
            if probe is not first and _suspect(probe, now_s) and self._probe_early(probe, at_s):
                server.swept.append(probe)
        return True

    def _call_off_sweep(self, server: WebServer) -> None:
        for probe in server.swept:
            if probe in self._schedule and probe.drop_suspicion():
                self._schedule.put(probe, probe.next_regular_s)
        server.swept = []

    def _tell(self, suspicion: Suspicion) -> None:
        if not self._untold:
            asyncio.get_running_loop().call_soon(self._send)
        self._untold.append(suspicion)

    def _send(self) -> None:
        untold = self._untold
        self._untold = []
        for suspicions in batched(untold, _SUSPICIONS_MAX, strict=False):
            self._tell_others(msgspec.msgpack.encode(suspicions))


def _suspect(probe: EndpointProbe, now_s: float) -> bool:
    """Mark an endpoint as suspected; return False if it is already."""
    if now_s < probe.suspected_until_s:
        return False
    probe.suspected_until_s = now_s + SUSPICION_S
    return True


@cache_on_argument
def _find_substitutes(stored: ServiceState) -> list[_Substitute]:
    overrides = effective_overrides(stored)
    return [
        _Substitute(key, has_ipv4=not has_only_ipv6(stored, key), is_up=state.verdict == "up")
        for key, state in counted_states(stored).items()
        if state.verdict != "down" and key not in overrides
    ]


def _can_start_hold(state: State, fqdn: Name) -> bool:
    """Return whether a service has a failback or a flap limit, or is a pool of such a service at any depth."""
    names = [fqdn]
    seen = {fqdn}
    for name in names:
        stored = state.services.get(name)
        if stored is not None and (stored.service.failback.kind != "auto" or stored.service.flap_limit):
            return True
        outer = [watcher for watcher in state.watchers.get((name, "name"), ()) if watcher not in seen]
        seen.update(outer)
        names += outer
    return False
