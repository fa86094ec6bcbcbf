"""Proposes the results of this node's lookups that differ from its reports in the State.

Nothing is remembered about what was sent. So a report that a new leader or a restart has lost is simply sent again.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator

import structlog

from node.health.hosts import HostReport, HostState
from node.probe.hosts.host_lookups import HostResult
from node.state.auto_hints import count_followers
from node.state.model.command import AddressReport, Command, ReportAddresses
from node.state.publishers import find_publisher
from node.state.state import State
from node.zone.name import Name
from raft.proposal import Committed, Outcome

REPORTS_MAX = 250
"""Number of reports at which a log entry is full. Each can cost as much as a vote."""
_ADDRESSES_PER_REPORT = 8
PAUSE_S = 1.0
"""Minimum seconds between two proposals."""
WITHDRAW_AFTER_S = 180.0
"""Seconds of failing lookups after which this node withdraws its result, even if no voter contradicts it."""
WITHDRAW_CONTRADICTED_AFTER_S = 15.0
"""Seconds of failing lookups after which this node withdraws a result that another voter contradicts.

One lost packet must not be enough, because a withdrawal can change the published addresses of a CDN, or leave
the decision to a node with false answers.
"""
_COMPARED_MAX = 250
"""Number of publishers that are compared before other tasks get a turn."""

logger = structlog.get_logger()


class AddressReporter:
    """Proposes one ``ReportAddresses`` at a time."""

    def __init__(
        self,
        node: str,
        state: Callable[[], State],
        propose: Callable[[Command], Awaitable[Outcome]],
        result_of: Callable[[Name, HostState], HostResult],
        batch_s: float,
    ) -> None:
        self._node = node
        self._state = state
        self._propose = propose
        self._result_of = result_of
        self._batch_s = batch_s
        self._pending: dict[Name, None] = {}
        self._wake = asyncio.Event()

    def compare(self, fqdns: Iterable[Name]) -> None:
        """Queue these services and ALIAS records for a comparison with the State.

        The reporter soon compares the results of their lookups, and proposes those that differ.
        """
        self._pending.update(dict.fromkeys(fqdns))
        self._wake.set()

    async def run(self) -> None:
        """Propose reports until cancelled."""
        while True:
            if not self._pending:
                self._wake.clear()
                await self._wake.wait()
                await asyncio.sleep(self._batch_s)
            try:
                has_proposed = await self._propose_next()
            except Exception:
                logger.exception("report.failed")
                has_proposed = True
            await asyncio.sleep(PAUSE_S if has_proposed else 0)

    async def _propose_next(self) -> bool:
        """Propose the next reports; return False if the State is up to date."""
        reports: list[AddressReport] = []
        extra = 0  # work that counts as further reports
        for number, fqdn in enumerate(self._pending_in_turns(), start=1):
            del self._pending[fqdn]
            if new_reports := list(self._iter_new_reports(fqdn)):
                reports += new_reports
                extra += count_followers(self._state(), fqdn)
                extra += sum(len(report.addresses or ()) for report in new_reports) // _ADDRESSES_PER_REPORT
            if len(reports) + extra >= REPORTS_MAX:
                break
            if number % _COMPARED_MAX == 0:
                await asyncio.sleep(0)
        if not reports:
            return False
        outcome = await self._propose(ReportAddresses(self._node, tuple(reports)))
        if not isinstance(outcome, Committed):
            logger.info("report.outcome_unknown", outcome=str(outcome))
            self.compare(report.fqdn for report in reports)
        return True

    def _pending_in_turns(self) -> list[Name]:
        """Return the pending publishers with their zones taking turns, so that a busy zone does not hold up others."""
        state = self._state()
        counts: Counter[Name | None] = Counter()
        turns = {}
        for fqdn in self._pending:
            publisher = find_publisher(state, fqdn)
            zone = None if publisher is None else publisher.zone
            counts[zone] += 1
            turns[fqdn] = counts[zone]
        return sorted(turns, key=turns.__getitem__)

    def _iter_new_reports(self, fqdn: Name) -> Iterator[AddressReport]:
        stored = find_publisher(self._state(), fqdn)
        if stored is None:
            return
        for name, host in {host.lookup: host for host in stored.hosts.values() if host.lookup}.items():
            result = self._result_of(fqdn, host)
            report = dict(host.reports).get(self._node)
            # An old result that others contradict may hold up a change, or be published for a CDN.
            is_contradicted = len({other.addresses for _, other in host.reports}) > 1
            patience_s = WITHDRAW_CONTRADICTED_AFTER_S if is_contradicted else WITHDRAW_AFTER_S
            if report is not None and result.failing_s >= patience_s:
                yield AddressReport(fqdn, name, None)
            elif result.error or result.addresses is None:
                continue
            elif report is None or report != HostReport(
                result.addresses, report.at_ms, result.problem, result.ttl
            ):
                yield AddressReport(fqdn, name, result.addresses, result.problem, result.ttl)
