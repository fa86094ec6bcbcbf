"""Takes a web server out of all its services when it has stopped, and brings it back, without waiting for their turns.

1. When an endpoint has been refused ``fall`` times in a row, the server has refused connections for as long as a
   failure must last. Until it accepts one again, a single refusal is enough for a down vote on its other endpoints.
2. The node then probes these endpoints. This is a *sweep*.
3. When the server passes a probe after a refusal, another sweep probes its endpoints that are down.
4. Only a few probes of a sweep run at once, and it ends at the first result that does not fit. So a server that has
   just restarted is not sent the probes of all its services together.
5. On a node that is behind, the probes of a stopped server go first, or each few would wait for the whole backlog.

Each node sweeps by itself. ``node.probe.suspicions`` makes them begin together.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from weakref import WeakKeyDictionary

from node.probe.endpoint_probe import EndpointProbe, ProbeConfig
from node.probe.result import ProbeResult
from node.probe.web_servers import WebServer, WebServers

REFUSED_AT_ONCE = 8
"""With a round trip of 30 ms, that takes a server out of 500 services in two seconds."""
PASSING_AT_ONCE = 2
_LOOKOUTS_MAX = 3
"""Number of a stopped server's endpoints that look for its return. One is too few, as it may be deleted."""


@dataclass(slots=True)
class _Outage:
    """What follows from the last time that a server refused a connection."""

    is_over: bool = False
    proven_s: float | None = None
    """Rule 1: for how long the server has refused; None before that counts, and after it has accepted a connection."""
    lookouts: int = 0
    waiting: deque[EndpointProbe] = field(default_factory=deque)
    running: set[EndpointProbe] = field(default_factory=set)
    """These two are its sweep."""


class Sweeps:
    """The sweeps of this node."""

    def __init__(
        self,
        servers: WebServers,
        may_probe_early: Callable[[EndpointProbe], bool],
        probe_now: Callable[[EndpointProbe], bool],
        put_first: Callable[[EndpointProbe], None],
    ) -> None:
        """``probe_now`` moves the next probe of an endpoint forward, and returns whether that was needed.

        ``put_first`` lets a probe that was moved overtake those that are overdue.
        """
        self._servers = servers
        self._may_probe_early = may_probe_early
        self._probe_now = probe_now
        self._put_first = put_first
        self._outages: WeakKeyDictionary[WebServer, _Outage] = WeakKeyDictionary()

    def note_result(self, probe: EndpointProbe, result: ProbeResult) -> bool:
        """Begin, continue or end a sweep; return whether this result is enough for a down vote (rule 1)."""
        server = self._servers.find(probe)
        if server is None or len(server.probes) == 1:
            return False
        outage = self._outages.get(server)
        # One endpoint may be refused for weeks, for example at the port of its redirect.
        if result.is_refused and probe.refusals_in_a_row == 1 and (outage is None or outage.is_over):
            outage = self._outages[server] = _Outage()
        if outage is None:
            return False

        if outage.is_over:
            self._continue(outage, probe, fits=result.connected)
            return False
        if result.up:
            self._outages[server] = outage = _Outage(is_over=True)
            self._begin(outage, server, probe)
            return False
        self._continue(outage, probe, fits=result.is_refused)
        if not result.is_refused:
            outage.proven_s = None
            return False

        is_enough = self._is_confirmed(outage, probe)
        if outage.proven_s is None and probe.refusals_in_a_row == probe.config.fall:
            outage.proven_s = _lasts_s(probe.config)
            probe.is_down_early = True
            self._begin(outage, server, probe)
        elif is_enough and outage.lookouts < _LOOKOUTS_MAX:
            outage.lookouts += 1
            probe.is_down_early = True
        return is_enough

    def _is_confirmed(self, outage: _Outage, probe: EndpointProbe) -> bool:
        """Return whether one refusal would be enough for this endpoint."""
        if outage.proven_s is None or _lasts_s(probe.config) > outage.proven_s:
            return False
        return probe.streak.vote is True and self._may_probe_early(probe)

    def _begin(self, outage: _Outage, server: WebServer, first: EndpointProbe) -> None:
        # In the same order on all nodes, so that their votes on a service meet. Limited clients may have to wait.
        others = (probe for probe in server.probes if probe is not first)
        outage.waiting = deque(
            sorted(others, key=lambda probe: (probe.share_zone is not None, probe.fqdn, probe.address))
        )
        self._advance(outage)

    def _continue(self, outage: _Outage, probe: EndpointProbe, *, fits: bool) -> None:
        if probe in outage.running:
            outage.running.remove(probe)
            if not fits:
                outage.waiting.clear()
        if outage.waiting:
            self._advance(outage)

    def _advance(self, outage: _Outage) -> None:
        outage.running = {probe for probe in outage.running if not probe.is_removed}
        at_once = PASSING_AT_ONCE if outage.is_over else REFUSED_AT_ONCE
        while outage.waiting and len(outage.running) < at_once:
            probe = outage.waiting.popleft()
            if outage.is_over:
                is_wanted = probe.streak.vote is False and probe.has_failed
                probe.is_down_early |= is_wanted  # its application may need longer than the web server
            else:
                is_wanted = self._is_confirmed(outage, probe)
            if is_wanted and self._probe_now(probe):
                outage.running.add(probe)
                if not outage.is_over:  # rule 5
                    self._put_first(probe)


def _lasts_s(config: ProbeConfig) -> float:
    """Return the seconds that a failure must last before a node votes down."""
    return (config.fall - 1) * config.recheck_s
