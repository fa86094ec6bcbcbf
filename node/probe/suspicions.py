"""Probes out of turn when a server may have failed. A *suspicion* makes all nodes probe at once; only probes decide.

1. When a server closes a kept connection, this node probes its keeper; see ``node.probe.kept_connections``.
2. After the first failed probe of an endpoint, this node tells the others, outside the log. They probe at once, unless
   they wait for a recheck, so all rechecks run side by side. A lost message only costs time.
3. One passed recheck clears such an early failure: all nodes have met the same restart, and a second one must not make
   them all vote down.
4. ``node.probe.substitutes`` says which endpoints may be probed early. When all servers fail together, one whose
   substitutes are in doubt is probed only after the time of a quick restart. If the doubt comes after its first probe,
   its recheck does not count, and the vote takes one more.
5. An endpoint that was voted down early is probed again after pauses that double, so that it also returns early.

``node.probe.sweeps`` does the same for the other services of a server.

For example, with three nodes and the defaults, nginx crashes. ns2 has the turn, sees its connection end, and is refused
(rule 1). A millisecond later, so are ns1 and ns3 (rule 2). All three vote down after their rechecks, a second later.
"""

import asyncio
from collections.abc import Callable
from itertools import batched
from typing import NamedTuple

import msgspec
import structlog

from node.probe.endpoint_probe import EndpointProbe
from node.probe.result import ProbeResult
from node.probe.substitutes import Substitutes
from node.probe.sweeps import Sweeps
from node.probe.web_servers import WebServers
from node.zone.name import Name

SUSPICION_S = 5.0
"""Seconds for which an endpoint is not suspected again, so that a flaky one causes few more probes."""
_SUSPICIONS_MAX = 100
"""In one message."""

logger = structlog.get_logger()


class Suspicion(NamedTuple):
    """One part of a message between nodes."""

    fqdn: Name
    address: str
    is_refused: bool
    """Whether the connection was refused, which concerns the server's other services, too."""


class Suspicions:
    """Moves the probes of suspected endpoints forward. Call its methods in the main event loop."""

    def __init__(
        self,
        find: Callable[[Name, str], EndpointProbe | None],
        servers: WebServers,
        substitutes: Substitutes,
        probe_in: Callable[[EndpointProbe, float], bool],
        put_first: Callable[[EndpointProbe], None],
        tell_others: Callable[[bytes], None],
        clock_s: Callable[[], float],
    ) -> None:
        """``tell_others`` gets what the other nodes must ``receive``.

        ``probe_in`` lets a probe begin within some seconds, and returns whether it had to be moved for that.
        ``put_first`` is for ``Sweeps``.
        """
        self._find = find
        self._servers = servers
        self._may_probe_early = substitutes.may_probe_early
        self._is_worth_watching = substitutes.is_worth_watching
        self._probe_in = probe_in
        self._tell_others = tell_others
        self._clock_s = clock_s
        self._sweeps = Sweeps(
            servers, substitutes.may_probe_early, lambda probe: probe_in(probe, 0.0), put_first
        )
        self._untold: list[Suspicion] = []

    def probe_early(self, probe: EndpointProbe) -> None:
        """Probe a suspected endpoint now, if that is allowed."""
        # An early recheck could count one short restart as two failures.
        if probe.streak.vote is not True or probe.needs_recheck:
            return
        if self._may_probe_early(probe):
            if self._probe_in(probe, 0.0):
                probe.before_suspicion = probe.streak, probe.connection_streak
        elif self._is_worth_watching(probe):  # rule 4
            self._probe_in(probe, max(probe.config.fall, 2) * probe.config.recheck_s)

    def receive(self, message: bytes) -> None:
        """Follow the suspicions of another node."""
        try:
            suspicions = msgspec.msgpack.decode(message, type=list[Suspicion])
        except msgspec.DecodeError as error:
            logger.warning("message.malformed", detail=str(error))
            return
        for fqdn, address, is_refused in suspicions:
            probe = self._find(fqdn, address)
            if probe is not None and self._suspect(probe, is_refused=is_refused):
                self.probe_early(probe)

    def count_result(self, probe: EndpointProbe, result: ProbeResult, now_s: float) -> None:
        """Let an endpoint count the result of a probe that ran, and raise or end suspicions."""
        probe.refusals_in_a_row = probe.refusals_in_a_row + 1 if result.is_refused else 0
        if self._sweeps.note_result(probe, result):
            probe.before_suspicion = None
            for _ in range(probe.config.fall):
                probe.count_result(result, now_s)
        elif result.up:
            if probe.before_suspicion is not None and probe.streak.vote is True:  # rule 3
                probe.streak, probe.connection_streak = probe.before_suspicion
            probe.before_suspicion = None
            probe.count_result(result, now_s)
            probe.is_down_early &= probe.streak.vote is False
        else:
            self._count_failure(probe, result, now_s)

    def _count_failure(self, probe: EndpointProbe, result: ProbeResult, now_s: float) -> None:
        is_first = probe.streak.vote is True and probe.streak.good > 0
        if is_first and self._suspect(probe, is_refused=result.is_refused) and self._may_probe_early(probe):
            self._tell(Suspicion(probe.fqdn, probe.address, result.is_refused))

        if probe.before_suspicion is not None and probe.streak.bad + 1 >= probe.config.fall:
            probe.before_suspicion = None
            probe.is_down_early = True
            # Two slow failures are no quick restart.
            is_quick = now_s - probe.started_s < probe.config.recheck_s
            if is_quick and not self._may_probe_early(probe):  # rule 4
                return
        probe.count_result(result, now_s)

    def _suspect(self, probe: EndpointProbe, *, is_refused: bool) -> bool:
        """Mark an endpoint as suspected; return False if it is already."""
        now_s = self._clock_s()
        if is_refused and (server := self._servers.find(probe)) is not None:
            server.suspected_until_s = now_s + SUSPICION_S
        if now_s < probe.suspected_until_s:
            return False
        probe.suspected_until_s = now_s + SUSPICION_S
        return True

    def _tell(self, suspicion: Suspicion) -> None:
        if not self._untold:
            asyncio.get_running_loop().call_soon(self._send)
        self._untold.append(suspicion)

    def _send(self) -> None:
        untold = self._untold
        self._untold = []
        for suspicions in batched(untold, _SUSPICIONS_MAX, strict=False):
            self._tell_others(msgspec.msgpack.encode(suspicions))
