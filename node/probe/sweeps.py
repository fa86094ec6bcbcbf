"""Takes a web server out of all its services when it has stopped, and brings it back, without waiting for their turns.

1. When an endpoint has been refused ``fall`` times, the node probes the server's other endpoints. This is a *sweep*.
   The server has then refused connections for as long as a failure must last, so one more refusal is enough for each.
2. When the server passes a probe again, a second sweep probes the endpoints that the first one has voted down.
3. Only a few probes of a sweep run at once, and it ends at the first result that does not fit. So a server that has
   just restarted never gets the probes of all its services together.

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


@dataclass(slots=True)
class Sweep:
    """The endpoints of a server that are probed early."""

    is_return: bool
    waiting: deque[EndpointProbe]
    running: set[EndpointProbe] = field(default_factory=set)
    voted_down: list[EndpointProbe] = field(default_factory=list)


class Sweeps:
    """The sweeps of this node. Each lasts until the next one of its server."""

    def __init__(
        self,
        servers: WebServers,
        may_probe_early: Callable[[EndpointProbe], bool],
        probe_now: Callable[[EndpointProbe], bool],
    ) -> None:
        """``probe_now`` moves the next probe of an endpoint forward, and returns whether that was needed."""
        self._servers = servers
        self._may_probe_early = may_probe_early
        self._probe_now = probe_now
        self._sweeps: WeakKeyDictionary[WebServer, Sweep] = WeakKeyDictionary()

    def begin(self, refused: EndpointProbe) -> bool:
        """Rule 1. Return False if the server has no other endpoints, or was swept since it last passed a probe."""
        server = self._servers.find(refused)
        if server is None or len(server.probes) == 1:
            return False
        if server in self._sweeps and not self._sweeps[server].is_return:
            return False
        proven_s = _lasts_s(refused.config)
        others = (
            probe for probe in server.probes if probe is not refused and _lasts_s(probe.config) <= proven_s
        )
        # In the same order on all nodes, so that their votes on a service meet.
        waiting = deque(sorted(others, key=lambda probe: (probe.fqdn, probe.address)))
        self._start(server, Sweep(is_return=False, waiting=waiting))
        return True

    def note_result(self, probe: EndpointProbe, result: ProbeResult) -> bool:
        """Go on with the sweep of the server; return whether this result is enough for a down vote (rule 1)."""
        server = self._servers.find(probe)
        sweep = None if server is None else self._sweeps.get(server)
        if server is None or sweep is None:
            return False
        if result.up and not sweep.is_return:
            self._start(server, Sweep(is_return=True, waiting=deque(sweep.voted_down)))
            return False
        if probe not in sweep.running:
            return False

        sweep.running.remove(probe)
        fits = result.connected if sweep.is_return else result.is_refused
        if not fits:
            sweep.waiting.clear()
        self._advance(sweep)
        is_enough = fits and not sweep.is_return and self._may_probe_early(probe)
        if is_enough:
            sweep.voted_down.append(probe)
        return is_enough

    def _start(self, server: WebServer, sweep: Sweep) -> None:
        self._sweeps[server] = sweep
        self._advance(sweep)

    def _advance(self, sweep: Sweep) -> None:
        at_once = PASSING_AT_ONCE if sweep.is_return else REFUSED_AT_ONCE
        while sweep.waiting and len(sweep.running) < at_once:
            probe = sweep.waiting.popleft()
            if probe.needs_recheck:  # it is on its way already
                continue
            if sweep.is_return:
                is_wanted = probe.streak.vote is False
            else:
                is_wanted = probe.streak.vote is True and self._may_probe_early(probe)
            if is_wanted and self._probe_now(probe):
                sweep.running.add(probe)


def _lasts_s(config: ProbeConfig) -> float:
    """Return the seconds that a failure must last before a node votes down."""
    return (config.fall - 1) * config.recheck_s
