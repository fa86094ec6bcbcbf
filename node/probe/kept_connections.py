"""Keeps an idle connection to each web server. Its end shows at once that the server may have crashed or stopped.

1. The connection of a passed HTTP probe stays open if the server offers that. Probes still use new connections,
   because an old one would hide a dead listener or an expired certificate.
2. However many services use a server, only one of their endpoints, the *keeper*, leaves connections open. A node keeps
   one from its turn until the next node has had its own. So the whole cluster has one, and two for a moment.
3. A server must first show that it answers a second connection beside the kept one. The connection is let go, and
   that proof is due again, whenever a probe beside it is slow.
4. When the server closes the connection, the keeper is suspected; see ``node.probe.suspicions``. If that happens twice
   in a row while the server works, it drops idle connections, and this node then closes them a little earlier.
5. Nothing is kept after a large body or a stream, or beyond the limits of this node and of limited clients.

For example, a server drops idle connections after 5 s, and is checked every 30 s. That costs two more probes, and
from then on the node closes its connections after 4.5 s. Now and then it tries whether that is still needed. A reload
of nginx, which closes idle connections only once, costs one probe and teaches nothing.
"""

import asyncio
import resource
import socket
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from node.health.service import AUTO_TIMEOUT_S
from node.probe.endpoint_probe import EndpointProbe
from node.probe.protocols.http import KeepRequest, keep_request
from node.probe.result import ProbeResult
from node.probe.web_servers import Backoff, Experience, WebServer, WebServers
from node.zone.name import Name

CONNECTIONS_MAX = 200
"""A probe that keeps its connection costs about half as much again, so a node with many servers keeps only some."""
ZONE_CONNECTIONS_MAX = 20
"""For the checks of limited clients in one zone. All such zones together get half of the connections."""
_DESCRIPTORS_RESERVED = 2_048
"""Probes, clients and files need these first."""
_PATIENCE_S = 0.25
"""Seconds by which a probe beside a kept connection may be slower than its previous one."""
_PATIENCE_S_MAX = 0.9
_PROOF_TURNS = 20
"""Turns for which the proof of rule 3 counts: a server can be replaced without refusing any probe."""
_PROOF_S_MAX = 3_600.0
_AFTER_SLOW_S = 10.0
"""Seconds without a kept connection after a slow probe, so that an overloaded server gets few proofs."""
_EARLIER = 0.9
_SAME_IDLE_TIME = 1.25
"""A connection that stays idle for this multiple of the last one shows that no keep-alive time had ended that one."""


def spare_descriptors() -> int:
    """Return how many connections this process can keep."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return max(0, min(CONNECTIONS_MAX, (limit - _DESCRIPTORS_RESERVED) // 4))


@dataclass(slots=True)
class _Connection:
    socket: socket.socket
    keeper: EndpointProbe
    zone: Name | None
    """The zone whose share it counts against."""
    since_s: float
    timer: asyncio.TimerHandle


class KeptConnections:
    """The kept connections of this node. Call its methods in the main event loop."""

    def __init__(
        self,
        servers: WebServers,
        is_worth_keeping: Callable[[EndpointProbe], bool],
        on_end: Callable[[EndpointProbe], None],
        clock_s: Callable[[], float],
    ) -> None:
        """``on_end`` is called with the keeper when a server has closed its connection."""
        self._servers = servers
        self._is_worth_keeping = is_worth_keeping
        self._on_end = on_end
        self._clock_s = clock_s
        self._connections_max = spare_descriptors()
        self._open: dict[WebServer, _Connection] = {}
        self._open_by_zone: Counter[Name] = Counter()
        self._open_in_zones = 0

    @contextmanager
    def probing(self, probe: EndpointProbe) -> Iterator[KeepRequest | None]:
        """Run a probe in the block. If its connection is wanted, this yields what to pass to ``keep``."""
        server = self._servers.find(probe)
        request = None if server is None else self._request_connection(server, probe)
        keep_request.set(request)
        timer = None
        if server in self._open and _latency_s(probe) < _patience_s(probe):  # some pages are always slow
            timer = asyncio.get_running_loop().call_later(_patience_s(probe), self._give_way, server, probe)
        try:
            yield request
        finally:
            if timer is not None:
                timer.cancel()
            if request is not None:
                request.close()

    async def keep(
        self,
        probe: EndpointProbe,
        request: KeepRequest,
        result: ProbeResult,
        probe_again: Callable[[], Awaitable[ProbeResult]],
    ) -> None:
        """Keep the connection of a probe if it has passed. ``probe_again`` runs the proof of rule 3, for no vote."""
        turn_ends_s = _end_of_turn_s(probe, probe.started_s)
        await request.wait_for_end(_patience_s(probe))
        server = self._servers.find(probe)
        # Many probes may have asked for the last place together.
        if server is None or not self._has_room(server, probe.share_zone):
            return
        now_s = self._clock_s()
        # A failure counts, too: the server may mishandle just the requests that leave their connection open.
        idle = request.take_socket() if result.up else None
        if idle is None:
            server.probes[probe].begin(now_s)
            server.keeper = None
            return

        server.probes[probe] = Backoff()
        experience = server.experience
        proof_ends_s = now_s + min(_PROOF_TURNS * probe.config.period_s, _PROOF_S_MAX)
        if server in self._open and self._open[server].since_s < probe.started_s:  # as on a single node
            experience.proven_until_s = proof_ends_s
        self._let_go(server)
        if now_s < experience.closes_idle.until_s:  # rule 4
            turn_ends_s = min(turn_ends_s, now_s + _EARLIER * experience.idle_s)
        is_proven = now_s < experience.proven_until_s
        connection = self._hold(server, probe, idle, turn_ends_s - now_s if is_proven else _patience_s(probe))
        if is_proven:
            return

        keep_request.set(None)
        experience.unproven.begin(now_s)
        if (await probe_again()).up and self._open.get(server) is connection:
            experience.proven_until_s = proof_ends_s
            experience.unproven = Backoff()
            connection.timer.cancel()
            connection.timer = self._let_go_later(server, turn_ends_s - self._clock_s())

    def forget(self, probe: EndpointProbe) -> None:
        """Close the connection of an endpoint that is no longer probed."""
        server = self._servers.find(probe)
        if server in self._open and self._open[server].keeper is probe:
            self._let_go(server)

    def close(self) -> None:
        for server in list(self._open):
            self._let_go(server)

    def _request_connection(self, server: WebServer, probe: EndpointProbe) -> KeepRequest | None:
        """Choose the keeper (rule 2), and return a request if it is this probe and this node has the turn."""
        keeper = server.keeper
        # All nodes come to the same keeper, and so take turns. The shortest interval leaves the shortest gaps.
        if keeper is not None and keeper is not probe and _rank(keeper) <= _rank(probe):
            return None
        now_s = self._clock_s()
        last = probe.last
        if last is None or last.last_request is None or not self._may_keep(server, probe, now_s):
            if keeper is probe:
                server.keeper = None
            return None

        server.keeper = probe
        experience = server.experience
        closes_at_once = now_s < experience.closes_idle.until_s and experience.idle_s < _PATIENCE_S
        if closes_at_once or now_s < experience.unproven.until_s:
            return None
        has_turn = _end_of_turn_s(probe, now_s) > now_s + _patience_s(probe)
        return KeepRequest(last.last_request) if has_turn else None

    def _may_keep(self, server: WebServer, probe: EndpointProbe, now_s: float) -> bool:
        if probe.streak.bad and probe.streak.vote is not False:
            return False  # the last such request may have caused that failure, and another would be a down vote
        if now_s < server.probes[probe].until_s or _latency_s(probe) >= _patience_s(probe):
            return False
        return self._has_room(server, probe.share_zone) and self._is_worth_keeping(probe)

    def _has_room(self, server: WebServer, zone: Name | None) -> bool:
        if server in self._open:
            return True
        if len(self._open) >= self._connections_max:
            return False
        if zone is None:
            return True
        return (
            self._open_by_zone[zone] < ZONE_CONNECTIONS_MAX and 2 * self._open_in_zones < self._connections_max
        )

    def _hold(self, server: WebServer, keeper: EndpointProbe, idle: socket.socket, for_s: float) -> _Connection:
        zone = keeper.share_zone
        connection = _Connection(idle, keeper, zone, self._clock_s(), self._let_go_later(server, for_s))
        self._open[server] = connection
        if zone is not None:
            self._open_by_zone[zone] += 1
            self._open_in_zones += 1
        # Any data is an end, too: the status 408, or the alert after which a TLS server waits for us to close.
        asyncio.get_running_loop().add_reader(idle.fileno(), self._ended, server)
        return connection

    def _let_go_later(self, server: WebServer, delay_s: float) -> asyncio.TimerHandle:
        return asyncio.get_running_loop().call_later(delay_s, self._let_go, server)

    def _let_go(self, server: WebServer) -> None:
        connection = self._open.pop(server, None)
        if connection is None:
            return
        connection.timer.cancel()
        asyncio.get_running_loop().remove_reader(connection.socket.fileno())
        connection.socket.close()
        if connection.zone is not None:
            self._open_by_zone -= Counter((connection.zone,))
            self._open_in_zones -= 1
        if self._clock_s() - connection.since_s > _SAME_IDLE_TIME * server.experience.idle_s + _PATIENCE_S:
            server.experience.closes_idle.count = 0

    def _give_way(self, server: WebServer, probe: EndpointProbe) -> None:
        """Rule 3: the kept connection may be what a probe, and so each visitor, waits for."""
        if probe.task is not None:
            self._let_go(server)
            server.experience.proven_until_s = 0.0
            server.experience.unproven.until_s = self._clock_s() + _AFTER_SLOW_S

    def _ended(self, server: WebServer) -> None:
        connection = self._open[server]
        self._let_go(server)
        now_s = self._clock_s()
        _learn_idle_time(server.experience, now_s - connection.since_s, now_s)
        self._on_end(connection.keeper)


def _learn_idle_time(experience: Experience, idle_s: float, now_s: float) -> None:
    """Rule 4. If the server has stopped instead, its refusal of the next probe deletes this again."""
    experience.idle_s = idle_s
    # A server that is reloaded every minute must not prolong the pause for ever.
    if now_s >= experience.closes_idle.until_s:
        experience.closes_idle.begin(now_s)


def _rank(probe: EndpointProbe) -> tuple[bool, float, Name, str]:
    return probe.share_zone is not None, probe.config.interval_s, probe.fqdn, probe.address


def _latency_s(probe: EndpointProbe) -> float:
    return 0.0 if probe.last is None else probe.last.latency_ms / 1000


def _patience_s(probe: EndpointProbe) -> float:
    """Return the seconds for which a kept connection may block a server. No probe must time out because of that."""
    timeout_s = probe.config.timeout_s or AUTO_TIMEOUT_S
    return min(_PATIENCE_S + _latency_s(probe), _PATIENCE_S_MAX, timeout_s / 3)


def _end_of_turn_s(probe: EndpointProbe, now_s: float) -> float:
    """Return when the node after this one has had its turn. That time has passed unless this node had the last turn."""
    config = probe.config
    turn_began_s = now_s - (now_s - probe.next_regular_s) % config.period_s
    return turn_began_s + config.interval_s + _patience_s(probe)
