"""Decides which endpoints may be probed before their turn.

A failure that is found early may be a quick restart, so it must cause nothing that lasts or pages. That holds if other
endpoints can stand in, and if the service starts no hold.
"""

from collections.abc import Callable, Iterator
from typing import NamedTuple

from node.probe.endpoint_probe import EndpointProbe
from node.probe.web_servers import WebServers
from node.state.endpoints import counted_states, effective_overrides, has_only_ipv6
from node.state.state import ServiceState, State
from node.util.object_cache import cache_on_argument
from node.zone.name import Name


class _Substitute(NamedTuple):
    """An endpoint that is neither down nor overridden."""

    address: str
    has_ipv4: bool
    is_up: bool


class Substitutes:
    """Reads the State, and what this node's own probes suggest beyond it."""

    def __init__(
        self,
        state: Callable[[], State],
        find: Callable[[Name, str], EndpointProbe | None],
        servers: WebServers,
        clock_s: Callable[[], float],
    ) -> None:
        self._state = state
        self._find = find
        self._servers = servers
        self._clock_s = clock_s

    def may_probe_early(self, probe: EndpointProbe) -> bool:
        """Return whether enough other endpoints are up, and none of these may be failing at the same time."""
        return self._has_enough(probe, lambda other: other.is_up and not self._is_in_doubt(probe.fqdn, other))

    def is_worth_watching(self, probe: EndpointProbe) -> bool:
        """Return whether the endpoint may be probed early once first verdicts and present doubts have passed."""
        return self._has_enough(probe, lambda _: True)

    def _has_enough(self, probe: EndpointProbe, counts: Callable[[_Substitute], bool]) -> bool:
        state = self._state()
        stored = state.services.get(probe.fqdn)
        if stored is None or probe.is_passive or _can_start_hold(state, probe.fqdn):
            return False
        for number, _ in enumerate(filter(counts, _iter_substitutes(stored, probe.address)), 1):
            is_too_few = stored.service.fail_open.is_too_few(number, len(stored.endpoints))
            if not is_too_few and number >= stored.service.min_up:  # or a restart would move a whole region
                return True
        return False

    def _is_in_doubt(self, fqdn: Name, other: _Substitute) -> bool:
        probe = self._find(fqdn, other.address)
        if probe is None:  # other nodes probe it, so this one would not know of its failure
            return True
        now_s = self._clock_s()
        server = self._servers.find(probe)
        if server is not None and now_s < server.suspected_until_s:
            return True
        return probe.has_failed or probe.before_suspicion is not None or now_s < probe.suspected_until_s


def _iter_substitutes(stored: ServiceState, address: str) -> Iterator[_Substitute]:
    needs_ipv4 = not has_only_ipv6(stored, address)  # IPv6 is no substitute for IPv4
    for other in _list_substitutes(stored):
        if other.address != address and (other.has_ipv4 or not needs_ipv4):
            yield other


@cache_on_argument
def _list_substitutes(stored: ServiceState) -> list[_Substitute]:
    overrides = effective_overrides(stored)
    return [
        _Substitute(key, has_ipv4=not has_only_ipv6(stored, key), is_up=state.verdict == "up")
        for key, state in counted_states(stored).items()
        if state.verdict != "down" and key not in overrides
    ]


def _can_start_hold(state: State, fqdn: Name) -> bool:
    """Return whether a service has a failback or a flap limit, or is a pool of such a service at any depth.

    A service above it with ``min_up`` counts too: it may become short, and is then on hold for those above it.
    """
    names = [fqdn]
    seen = {fqdn}
    for name in names:
        stored = state.services.get(name)
        if stored is not None and (stored.service.failback.kind != "auto" or stored.service.flap_limit):
            return True
        if stored is not None and name != fqdn and stored.service.min_up > 1:
            return True
        outer = [watcher for watcher in state.watchers.get((name, "name"), ()) if watcher not in seen]
        seen.update(outer)
        names += outer
    return False
