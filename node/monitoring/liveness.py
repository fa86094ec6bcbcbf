"""Liveness checks of the Raft thread, DNS and the prober, for ``/healthz`` and systemd's watchdog."""

import asyncio
from collections.abc import Callable

from node.cluster.cluster import Cluster
from node.dns.sockets import SelfCheck
from node.metrics.counters import ProbeSummary
from node.probe.prober import Prober
from node.util.faults import Fault, faults
from node.util.text import format_seconds, pluralize
from node.util.timers import next_period

LOG_SILENT_S_MAX = 5.0
"""The Raft thread counts as blocked after this many seconds; one log entry may take a second or two."""
OVERDUE_FRACTION = 10
"""The prober is unhealthy if more than one probe in ten is overdue."""


class LivenessChecks:
    """Checks whether the components of this node still work."""

    def __init__(
        self,
        cluster: Cluster,
        dns: SelfCheck,
        prober: Prober,
        worker_problem: Callable[[], str] = str,
        is_overloaded: Callable[[], bool] = bool,
    ) -> None:
        """``worker_problem`` covers the workers that no test query may reach, such as one of many."""
        self._worker_problem = worker_problem
        self._is_overloaded = is_overloaded
        self._cluster = cluster
        self._dns = dns
        self._prober = prober
        self._summary: ProbeSummary | None = None

    async def check(self, *, for_restart: bool = False) -> dict[str, str]:
        """Return the problem of each component, empty if it works.

        With ``for_restart``, a test query that is lost in a flood is ignored, because otherwise anybody could
        make the node restart. An address that the machine does not have yet is also ignored.
        """
        dns_problem = self._worker_problem()
        if not dns_problem and for_restart:
            dns_problem = _dns_problem(await self._silent_without_flood())
        elif not dns_problem:
            dns_problem = _dns_problem(await self._dns.silent() + self._dns.unassigned)
        return {
            "raft": self._log_problem(),
            "dns": dns_problem,
            "probes": self._probe_problem(),
        }

    async def answer_problem(self) -> str:
        """Return which addresses do not answer a test query, or an empty text. Losses in a flood are ignored."""
        return _dns_problem(await self._silent_without_flood() + self._dns.unassigned)

    async def _silent_without_flood(self) -> tuple[str, ...]:
        silent = await self._dns.silent()
        is_flooded = self._dns.was_flooded or self._is_overloaded()
        return self._dns.closed if is_flooded else silent

    async def reason_to_restart(self) -> str:
        """Return why the process should be restarted, or an empty text; overdue probes are no reason."""
        problems = await self.check(for_restart=True)
        return "; ".join(filter(None, (problems["raft"], problems["dns"])))

    async def watch_raft(self) -> None:
        """Report a blocked Raft thread, until cancelled.

        A blocked thread cannot report itself, and its last status still looks healthy.
        """
        while True:
            problem = self._log_problem()
            if problem:
                text = f"{problem}, so this node gets no changes; check its disk"
                faults.begin(Fault("raft_blocked", "critical", text))
            else:
                faults.end("raft_blocked")
            await next_period(1.0)

    def _log_problem(self) -> str:
        blocked_s = self._cluster.blocked_s()
        if blocked_s is None:
            return "the Raft thread has not started"
        if blocked_s > LOG_SILENT_S_MAX:
            return f"the Raft thread has been blocked for {format_seconds(round(blocked_s))}"
        return ""

    def _probe_problem(self) -> str:
        # The summary visits every endpoint, and anybody can ask for it. So all requests in one turn of the
        # event loop share the same summary.
        if self._summary is None:
            self._summary = self._prober.summary()
            asyncio.get_running_loop().call_soon(setattr, self, "_summary", None)
        summary = self._summary
        if not self._prober.is_running:
            return "the prober is not running"
        if summary.overdue > summary.endpoints // OVERDUE_FRACTION:
            return f"{summary.overdue} of {pluralize(summary.endpoints, 'probe is', 'probes are')} overdue"
        return ""


def _dns_problem(silent: tuple[str, ...]) -> str:
    return f"no answer from {', '.join(silent)}" if silent else ""
