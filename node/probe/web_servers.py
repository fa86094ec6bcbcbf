"""Groups the endpoints of HTTP checks by the web server that answers them."""

from dataclasses import dataclass, field

from node.probe.endpoint_probe import EndpointProbe
from node.probe.result import ProbeResult

_PAUSES_S = (0.0, 60.0, 300.0, 1_200.0, 5_000.0, 20_000.0)


@dataclass(slots=True)
class Backoff:
    """A pause that grows each time. The first one is empty, because one event may be chance."""

    until_s: float = 0.0
    count: int = 0

    def begin(self, now_s: float) -> None:
        self.until_s = now_s + _PAUSES_S[min(self.count, len(_PAUSES_S) - 1)]
        self.count += 1


@dataclass(slots=True)
class Experience:
    """What this node has learned about keeping a connection to a server, since the server last refused one."""

    proven_until_s: float = 0.0
    """Until this time, it counts as a server that answers a second connection beside the kept one."""
    unproven: Backoff = field(default_factory=Backoff)
    """No connection is kept during this pause."""
    idle_s: float = 0.0
    """How long the last connection that the server closed had been idle."""
    closes_idle: Backoff = field(default_factory=Backoff)
    """During this pause, connections are closed before ``idle_s``."""


@dataclass(slots=True, eq=False, weakref_slot=True)
class WebServer:
    """An address and a port at which HTTP checks end, after their redirects."""

    key: tuple[str, int]
    probes: dict[EndpointProbe, Backoff] = field(default_factory=dict)
    """Each with the pause that follows when its connection could not be kept."""
    keeper: EndpointProbe | None = None
    """The one whose connections are kept."""
    experience: Experience = field(default_factory=Experience)
    suspected_until_s: float = 0.0
    """It has refused a connection of some node a moment ago, so all its endpoints are in doubt until this time."""


class WebServers:
    """The web servers of this node's endpoints. An endpoint has one after a passed probe with ``last_request``."""

    def __init__(self) -> None:
        self._by_key: dict[tuple[str, int], WebServer] = {}
        self._by_probe: dict[EndpointProbe, WebServer] = {}

    def find(self, probe: EndpointProbe) -> WebServer | None:
        return self._by_probe.get(probe)

    def note_result(self, probe: EndpointProbe, result: ProbeResult) -> None:
        """Learn which server answers for an endpoint. ``probe.last`` is still the previous result."""
        server = self._by_probe.get(probe)
        if not result.up:
            if server is not None and (result.is_refused or not result.answered) and not probe.has_failed:
                server.experience = Experience()  # another program may listen there next
            return

        # The target of a CNAME passes if any of its addresses does, so the end of one says little.
        if result.last_request is None or probe.needs_addresses:
            self.forget(probe)
        elif server is None or server.key[1] != result.last_request.port:
            self.forget(probe)
            key = str(probe.target), result.last_request.port
            server = self._by_key.setdefault(key, WebServer(key))
            server.probes[probe] = Backoff()
            self._by_probe[probe] = server

    def forget(self, probe: EndpointProbe) -> None:
        server = self._by_probe.pop(probe, None)
        if server is None:
            return
        del server.probes[probe]
        if server.keeper is probe:
            server.keeper = None
        if not server.probes:
            del self._by_key[server.key]
