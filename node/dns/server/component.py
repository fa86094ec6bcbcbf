"""The DNS server, UDP workers, NOTIFY, forwarding and the certificate of DNS over TLS."""

import asyncio
import contextlib
import socket
import tempfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import structlog

from node.certificate_expiry import watch_expiry
from node.cluster.cluster import Cluster
from node.cluster.freshness import Freshness
from node.cluster.lease_ttl import LeaseAwareZones
from node.dns.classes import ClassViews
from node.dns.cookie import RollingSecrets
from node.dns.query_types import RespondSettings, View
from node.dns.selection import SelectionRule, selection_rules
from node.dns.server.counters import dns_metrics
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.server.forwarder import Forwarder
from node.dns.server.notify import Notifier, Zones
from node.dns.server.refresher import Refresher
from node.dns.server.secondary_monitor import SecondaryMonitor
from node.dns.server.settings import DnsComponentSettings
from node.dns.server.tcp_supervisor import TcpSupervisor
from node.dns.server.tcp_worker import READER
from node.dns.sockets import ListenFailed
from node.dns.worker import stats
from node.dns.worker.supervisor import SupervisorSettings
from node.dns.worker.udp_workers import UdpWorkers
from node.egress import EgressPolicy
from node.faults import Fault, faults
from node.state.state import Changed, State
from node.tasks import start_task
from node.timers import next_period
from node.tls import BadCertificate, Certificate, client_context
from node.zone.name import Name

logger = structlog.get_logger()

_POLL_S = 0.25
_READY_POLL_S = 0.02
_READY_TIMEOUT_S = 10.0


class DnsComponent:
    """``zones`` has the zones to answer from; those of the State are transferred."""

    def __init__(
        self, settings: DnsComponentSettings, cluster: Cluster, zones: LeaseAwareZones, egress: EgressPolicy
    ) -> None:
        self.settings = settings
        self._cluster = cluster
        self._zones = zones
        self.freshness = Freshness(cluster, lambda: self.settings.serve_stale_for_s, settings.contact_file)
        self._cookies = _Cookies(settings)
        self._rules = _SelectionRules()
        self._classes = ClassViews(settings.node, cluster.keyring)
        self._forwarder = None if settings.forward is None else Forwarder(settings.forward)
        self._notifier = Notifier(settings.notify, lambda: cluster.state, self._is_leader, egress)
        self.monitor = SecondaryMonitor(
            lambda: cluster.state, lambda: self.settings.notify, cluster.now_ms, egress
        )
        self._refresher = Refresher(
            lambda: cluster.state,
            cluster.propose,
            self._is_leader,
            lambda: self.settings.respond.keys,
            lambda: client_context(self.settings.tls),
            cluster.now_ms,
        )
        self._home: tempfile.TemporaryDirectory[str] | None = None
        self.is_leaving = False
        """Leave the UDP workers running at the end, for a new process."""
        self.udp_workers: UdpWorkers | None = None
        """None if the main process answers UDP."""
        self._tcp: TcpSupervisor | None = None
        self._certificate: Certificate | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self.server = DnsServer(DnsSettings(settings.listen), self.view, cluster.propose)

    def _is_leader(self) -> bool:
        status = self._cluster.status()
        return status.ready and status.role == "leader"

    def view(self) -> View:
        """Return the data and settings for a query that arrives now."""
        settings = self._cookies.settings(int(time.time()))
        state = self._cluster.state
        return View(
            self._zones.zones,
            self.freshness.has_data(),
            self.settings.identity,
            settings,
            state.zones,
            self.freshness.is_expired(),
            self._rules.of(state),
            self._cluster.signer,
            state=state,
            classes=self._classes.of(state),
        )

    async def start(self) -> None:
        """Listen and serve. Raises ``ListenFailed``, also for an unusable certificate."""
        settings = self.settings
        try:
            self._certificate = None if settings.tls is None else Certificate(settings.tls)
        except BadCertificate as bad:
            raise ListenFailed(str(bad)) from None
        _report_missing_reader(settings)
        context = None if self._certificate is None else self._certificate.context
        server = DnsSettings(
            settings.listen,
            settings.tls_listen,
            context,
            datagrams=not settings.udp_workers,
            connections=not 0 < settings.udp_workers <= READER,
            limiter=settings.limiter,
        )
        self.server = DnsServer(server, self.view, self._cluster.propose, self._ask, self._refresher.notified)
        if settings.inherited:
            await self._await_readiness()
        for_workers = {
            key: each for key, each in settings.inherited.items() if settings.udp_workers and key[0] == "udp"
        }
        ours = {key: each for key, each in settings.inherited.items() if key not in for_workers}
        await self.server.start(ours)
        if settings.udp_workers:
            try:
                await self._start_workers(settings, {place: each for (_, place), each in for_workers.items()})
            except BaseException:
                await self.server.stop()
                raise
        self._zones.subscribe(self._publish)
        self._zones.watch(self._extend_leases)
        self.state_changed(None)
        self._tasks.append(start_task(self._follow_cluster(), "watches the quorum for DNS"))
        self._tasks.append(start_task(self.monitor.run(self._is_leader), "checks the secondaries"))
        self._tasks.append(start_task(self._refresher.run(), "refreshes secondary zones"))
        self._tasks.append(start_task(self.freshness.keep_saved(), "saves the time of the last quorum"))
        if self._certificate is not None:
            self._tasks.append(start_task(self._certificate.watch(), "reloads the certificate of DNS"))
            expiry = watch_expiry(self._certificate, "DNS over TLS")
            self._tasks.append(start_task(expiry, "reports the end of the certificate of DNS"))

    async def _await_readiness(self) -> None:
        """Let connections wait in inherited sockets for a while, rather than answer SERVFAIL."""
        deadline = time.monotonic() + _READY_TIMEOUT_S
        while not self.freshness.has_data() and time.monotonic() < deadline:  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(_READY_POLL_S)

    async def _start_workers(self, settings: DnsComponentSettings, given: Mapping[str, socket.socket]) -> None:
        """Raises ``ListenFailed``."""
        folder = settings.directory
        if folder is None:
            self._home = tempfile.TemporaryDirectory(prefix="quorumdns-")
            folder = Path(self._home.name)
        supervisor = SupervisorSettings(folder, settings.udp_workers, settings.orphan_life_s)
        self.udp_workers = UdpWorkers(
            supervisor, self.view, self.server.answer_datagram, settings.policy, self._zones
        )
        self.udp_workers.expire_at(self.freshness.expires_at_s())
        await self.udp_workers.start(self.server.addresses, given)
        self.server.limiter = self.udp_workers.apply_policy(settings.policy)
        if not self.server.settings.connections:
            self._tcp = TcpSupervisor(self.server, settings.policy, settings.tls)
            self.udp_workers.on_table = self._tcp.show_table
            self._tasks.append(start_task(self._tcp.run(), "supervises the TCP worker"))

    def _publish(self, zones: Zones, changed: Changed | None) -> None:
        """Update the answer table of the UDP workers."""
        if self.udp_workers is not None:
            self.udp_workers.publish(zones, changed, self._cluster.state.index)

    async def wait_shown(self, timeout_s: float, index: int | None = None) -> bool:
        """Wait until answers include a log entry, by default the newest; return False on timeout."""
        return self.udp_workers is None or await self.udp_workers.wait_shown(timeout_s, index)

    def answer_counts(self) -> dict[str, Any]:
        """Return counters of queries and responses since the start."""
        udp_workers = self.udp_workers
        lines: dict[str, Sequence[int]] = {
            "udp": [0] * stats.LINE_WORDS if udp_workers is None else udp_workers.counts()
        }
        if self._tcp is not None:
            lines |= self._tcp.counters
        return dns_metrics(
            self.server.counters,
            lines,
            0 if udp_workers is None else sum(slot.link is not None for slot in udp_workers.slots),
        )

    def worker_problem(self) -> str:
        """Return which workers do not answer, and why; an empty text if all do."""
        problems = [] if self.udp_workers is None else self.udp_workers.problems()
        if self._tcp is not None and self._tcp.is_hanging():
            problems.append("the TCP worker hangs")
        return "; ".join(problems)

    def has_former_answers(self) -> bool:
        """Return whether the UDP workers still answer as they did before this process started."""
        return self.udp_workers is not None and self.udp_workers.has_former_table

    def names(self) -> dict[str, int]:
        """Return the most frequent names in a sample of the latest UDP queries, with their number."""
        return {} if self.udp_workers is None else self.udp_workers.names()

    def _extend_leases(self, unchanged_s: float) -> None:
        """Tell the UDP workers for how long leased records stay valid."""
        if self.udp_workers is not None:
            self.udp_workers.extend_leases(unchanged_s)

    async def stop(self) -> None:
        """Close all sockets; queries in progress are dropped."""
        for task in self._tasks:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task
        await self._notifier.stop()
        if self.udp_workers is not None:
            await (self.udp_workers.leave() if self.is_leaving else self.udp_workers.stop())
        if self._home is not None:
            self._home.cleanup()
        await self.server.stop()
        await self.freshness.save()

    def state_changed(self, changed: Changed | None) -> None:
        """Send NOTIFY for changed zones; None: any zone may have changed."""
        self._refresher.state_changed()
        if changed is None:
            self._notifier.became_leader()
        elif changed.zones:
            self._notifier.zones_changed(changed.zones)

    def reload(self, settings: DnsComponentSettings) -> None:
        """Use other settings; the listening addresses stay."""
        if settings.limiter != self.settings.limiter:
            self.server.limit(settings.limiter)
        if settings.forward != self.settings.forward:
            self._forwarder = None if settings.forward is None else Forwarder(settings.forward)
        faults.end("transfers_refused")
        if self._certificate is not None:
            self._certificate.reload(settings.tls)
            if settings.tls is not None and settings.tls.ca not in (None, self._certificate.files.ca):
                detail = "no transfers until a reload can use transfer_ca"
                logger.error("certificate.refused", detail=detail)
                faults.begin(Fault("transfers_refused", "critical", f"secondaries get {detail}"))
                access = replace(settings.respond.access, transfer_keys=frozenset(), transfer_networks=())
                settings = replace(settings, respond=replace(settings.respond, access=access))
        self._notifier.settings = settings.notify
        self._cookies = _Cookies(settings)
        self.settings = settings
        if self.udp_workers is not None:
            self.server.limiter = self.udp_workers.apply_policy(settings.policy)
            self.udp_workers.settings_changed()
        if self._tcp is not None:
            self._tcp.apply_policy(
                settings.policy, None if self._certificate is None else self._certificate.files
            )

    async def _ask(self, packet: bytes, /, *, is_stream: bool) -> bytes | None:
        return None if self._forwarder is None else await self._forwarder.ask(packet, is_stream=is_stream)

    async def _follow_cluster(self) -> None:
        """Watch the quorum and leadership.

        A new leader sends NOTIFY for all zones: the previous one may have stopped before it could.
        """
        was_leader = False
        while True:
            try:
                was_leader = self._check_cluster(was_leader=was_leader)
            except Exception:
                logger.exception("dns.failed")
            await next_period(_POLL_S)

    def _check_cluster(self, *, was_leader: bool) -> bool:
        """Return whether this node is the leader."""
        self.freshness.update()
        if self.udp_workers is not None:
            self.udp_workers.expire_at(self.freshness.expires_at_s())
        is_leader = self._is_leader()
        if is_leader and not was_leader:
            self._notifier.became_leader()
        elif was_leader and not is_leader:
            self._notifier.lost_leadership()
        return is_leader


def _report_missing_reader(settings: DnsComponentSettings) -> None:
    """Report slow answers, unless the configuration asks for them."""
    if not settings.no_workers_reason:
        return
    logger.warning("dns.slow", reason=settings.no_workers_reason, instead="the main process answers")
    text = f"DNS answers are slow: {settings.no_workers_reason}. To accept that, write udp_workers = 0 in [dns]"
    faults.begin(Fault("no_compiled_reader", "warning", text))


class _Cookies:
    """Response settings with the cookie secrets of the day."""

    def __init__(self, settings: DnsComponentSettings) -> None:
        self._settings = settings.respond
        self._rolling = None if settings.cookie_master is None else RollingSecrets(settings.cookie_master)

    def settings(self, now_s: int) -> RespondSettings:
        """Return the settings at a Unix time; the same object for a day."""
        if self._rolling is not None:
            current = self._rolling.at(now_s)
            if current is not self._settings.cookie_secrets:
                self._settings = replace(self._settings, cookie_secrets=current)
        return self._settings


class _SelectionRules:
    """Selection rules of services; the same object while they do not change."""

    def __init__(self) -> None:
        self._state = State()
        self._rules: dict[Name, SelectionRule] = {}

    def of(self, state: State) -> dict[Name, SelectionRule]:
        before, self._state = self._state, state
        if before.services is not state.services:
            made = selection_rules(state)
            self._rules = self._rules if made == self._rules else made
        return self._rules
