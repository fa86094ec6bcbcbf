"""Gives each zone a fair share of the prober for checks whose definition or addresses limited clients control.

A share has two parts: processor time, and connections that are open at once. Probes beyond it wait in their zone's
queue, and the zones take turns. All shares together leave half of the prober to the checks of administrators.
In the same way, the servers of a zone take turns, and one that hangs leaves some connections to the others.
"""

import asyncio
import contextlib
import errno
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextvars import ContextVar

from node.health.check import Check
from node.health.service import EndpointAddress
from node.probe.endpoint_probe import EndpointProbe
from node.util.faults import Fault, faults
from node.util.text import and_more
from node.util.token_bucket import TokenBucket
from node.zone.name import Name, format_name

PERCENT = 10
"""Default share of a zone, in percent of one processor."""
ALL_PERCENT = 50
"""Share of all zones together in percent of one processor, unless the share of one zone is greater."""
EXHAUSTED = "the checks of this zone need more than [egress] probe_share of this node"
_SAVED_S = 2.0
"""Seconds for which an unused share adds up."""
_DEBT_S_MAX = 0.25
"""Processor seconds by which a zone may overdraw its share before its running probes are ended."""
_START_S = 0.000_25
"""Processor seconds that a connection is charged before it reads anything."""
_CHARACTERS_PER_START = 1024
"""A request is charged one more start for this many characters, so that a check cannot flood a server."""
_OTHER_START_S = {"exec": 0.01, "push": 0.000_05}
"""Processor seconds that a probe is charged at its start, for kinds of checks without a connection."""
_FREE_PER_OPEN = 4
"""A zone may open a connection only while the free ones outnumber its open ones by more than this factor.

Of 500, the first zone that takes all it can gets 100, the second 80, the third 64. So some remain for the next zone.
"""
_OPEN_PER_FREE = 4
"""A server gets a connection only while it has fewer than this many for each one that its zone may still open.

Of a zone's 100, the first server that hangs gets 80, the second 16. So the zone's other failovers go on.
"""
_LATE_S = 1.0
_PROBLEM_S = 60.0


def processor_budget(percent: int) -> TokenBucket:
    """Return a bucket of processor seconds for a share of one processor."""
    return TokenBucket(percent / 100, percent / 100 * _SAVED_S)


class ProbeShare:
    """What one zone uses, and its waiting probes."""

    def __init__(self, percent: int, common: TokenBucket, clock_s: Callable[[], float]) -> None:
        """``common`` has the processor seconds of all zones together."""
        self.budget = processor_budget(percent)
        self._common = common
        self._clock_s = clock_s
        self.connections = 0
        self.server_connections: Counter[EndpointAddress] = Counter()
        self.waiting: dict[EndpointAddress, dict[EndpointProbe, None]] = {}
        """The queue of each server that has waiting probes, the next server first."""
        self.search_lock = asyncio.Lock()
        """With this lock, only one search of the zone waits for the worker that all zones share."""

    @property
    def is_exhausted(self) -> bool:
        return self.budget.left(self._clock_s()) < -_DEBT_S_MAX

    def remove(self, probe: EndpointProbe) -> None:
        """Remove a probe from its queue, if it waits. Its server goes to the end of the line."""
        queue = self.waiting.pop(probe.target, {})
        queue.pop(probe, None)
        if queue:
            self.waiting[probe.target] = queue

    def iter_first_waiting(self) -> Iterator[EndpointProbe]:
        """Yield the first waiting probe of each server."""
        for queue in self.waiting.values():
            yield next(iter(queue))

    def charge(self, seconds: float) -> None:
        """Count processor time."""
        now_s = self._clock_s()
        self.budget.spend(seconds, now_s)
        self._common.spend(seconds, now_s)

    @contextlib.contextmanager
    def charging(self) -> Iterator[None]:
        """Charge the processor time of a block, which must not await."""
        begun_s = time.thread_time()
        try:
            yield
        finally:
            self.charge(time.thread_time() - begun_s)


current_share: ContextVar[ProbeShare | None] = ContextVar("current_share", default=None)
"""The share that pays for the probe of this task; None if an administrator defined the check and its addresses."""
is_limited_check: ContextVar[bool] = ContextVar("is_limited_check", default=False)
"""Whether a limited client defined the check of this task, so that the egress policy applies."""
registration_refusal: ContextVar[Callable[[Check, str], str | None]] = ContextVar(
    "registration_refusal", default=lambda _check, _address: None
)
"""Returns why this task may not send a check to an address that it took from the records of our zones, or None."""


@contextlib.contextmanager
def within_share() -> Iterator[None]:
    """Charge a block whose cost the endpoint decides; it must not await. Raises ``OSError`` if the share is used up."""
    share = current_share.get()
    if share is None:
        yield
        return
    if share.is_exhausted:
        raise OSError(errno.EDQUOT, EXHAUSTED)
    with share.charging():
        yield


class ProbeShares:
    """The shares of all zones."""

    def __init__(self, percent: int, connections_max: int, clock_s: Callable[[], float]) -> None:
        self._percent = percent
        self._free_connections = connections_max
        self._clock_s = clock_s
        self._common = processor_budget(max(percent, ALL_PERCENT))
        self._shares: dict[Name, ProbeShare] = {}
        self._turns: dict[Name, None] = {}
        """Zones with waiting probes, the next one first."""

    @property
    def has_waiting(self) -> bool:
        return bool(self._turns)

    def put(self, zone: Name, probe: EndpointProbe) -> None:
        """Queue a probe that is due."""
        if zone not in self._shares:
            self._shares[zone] = ProbeShare(self._percent, self._common, self._clock_s)
        self._shares[zone].waiting.setdefault(probe.target, {})[probe] = None
        self._turns[zone] = None

    def remove(self, probe: EndpointProbe) -> None:
        """Remove a probe from its queue, if it waits."""
        if probe.share_zone in self._shares:
            self._shares[probe.share_zone].remove(probe)

    def iter_ready(self) -> Iterator[tuple[EndpointProbe, ProbeShare]]:
        """Yield the probes that may start now, one of each zone in turn. Call ``release`` when one has ended."""
        zones = list(self._turns)
        while zones:
            served = []
            for zone in zones:
                if self._common.left(self._clock_s()) <= 0:
                    return
                probe = self._take(zone)
                if probe is not None:
                    served.append(zone)
                    yield probe, self._shares[zone]
            zones = served

    def _take(self, zone: Name) -> EndpointProbe | None:
        """Return the zone's next probe and charge its start; None if it has none, or must wait."""
        share = self._shares[zone]
        if not share.waiting:
            del self._turns[zone]
            return None
        probe = self._find_next(share)
        if probe is None:
            return None
        share.remove(probe)
        self._turns[zone] = self._turns.pop(zone)  # the zone goes to the end of the line
        count = connection_count(probe)
        share.connections += count
        share.server_connections[probe.target] += count
        self._free_connections -= count
        share.charge(sum(map(_start_cost_s, probe.config.check.single_checks)) * max(1, len(probe.addresses)))
        return probe

    def _find_next(self, share: ProbeShare) -> EndpointProbe | None:
        # Each connection that the zone opens is also one less of the free ones.
        zone_free = (self._free_connections - share.connections * _FREE_PER_OPEN) / (_FREE_PER_OPEN + 1)
        if zone_free <= 0 or share.budget.left(self._clock_s()) <= 0:
            return None
        for probe in share.iter_first_waiting():
            if share.server_connections[probe.target] < _OPEN_PER_FREE * zone_free:
                return probe
        return None

    def release(self, share: ProbeShare, server: EndpointAddress, count: int) -> None:
        """Give back the ``connection_count`` that a probe had at its start."""
        share.connections -= count
        share.server_connections[server] -= count
        if not share.server_connections[server]:
            del share.server_connections[server]
        self._free_connections += count

    def review(self) -> None:
        """Report a zone that is held back, and forget idle ones. Call it about once a second."""
        late_before_s = self._clock_s() - _LATE_S
        held_zones = []
        for zone, share in list(self._shares.items()):
            if share.is_exhausted or any(probe.due_s < late_before_s for probe in share.iter_first_waiting()):
                held_zones.append(format_name(zone))
            elif zone not in self._turns and not share.connections and share.budget.is_full(self._clock_s()):
                del self._shares[zone]
        if held_zones:
            more = and_more(len(held_zones) - 1)
            text = (
                f"checks of {held_zones[0]}{more} are late, as they need more than their share of this node; "
                "use longer intervals or shorter timeouts, or raise [egress] probe_share"
            )
            faults.begin(Fault("probes_limited", "warning", text, held_zones[0]), for_s=_PROBLEM_S)


def connection_count(probe: EndpointProbe) -> int:
    """Return how many connections a probe may open at once."""
    return len(probe.config.check.single_checks) * max(1, len(probe.addresses))


def _start_cost_s(check: Check) -> float:
    characters = len(check.send) + len(check.path) + len(check.body)
    characters += sum(len(name) + len(value) for name, value in check.headers)
    return _OTHER_START_S.get(check.kind, _START_S) + _START_S * (characters // _CHARACTERS_PER_START)
