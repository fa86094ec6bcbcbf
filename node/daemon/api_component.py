"""The HTTP API server, and what it needs of the other components."""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial

from node.api.context import ApiContext, PushChange, Token
from node.api.problem_details import Problem
from node.api.replication_history import RECORD_INTERVAL_S
from node.api.server import ApiServer
from node.api.sockets import ApiError, ApiSettings
from node.api.status_page import StatusPage
from node.cluster.cluster import Cluster
from node.cluster.lease_ttl import LeaseAwareZones
from node.daemon.certificate_expiry import watch_expiry
from node.daemon.cluster_tables import ClusterTables
from node.daemon.dns_component import DnsComponent
from node.daemon.liveness import LivenessChecks
from node.daemon.problem_monitor import ProblemMonitor
from node.daemon.settings import ApiComponentSettings, NodeSettings
from node.daemon.startup import waits_for
from node.dns.explain import explain, explain_at
from node.faults import faults
from node.logs import level, set_level
from node.metrics.counters import NodeCounters
from node.notify.notification import NotificationError
from node.notify.notifier import Notifier, send
from node.probe.prober import Prober
from node.push.errors import PushError
from node.push.pusher import Pusher
from node.tasks import start_task
from node.timers import next_period
from node.tls import HTTP, BadCertificate, Certificate
from node.version import version


class ApiComponent:
    """The HTTP API server with its certificate."""

    def __init__(self, settings: NodeSettings, components: "Components") -> None:
        self._settings = settings.api
        self._tokens = list(settings.api.tokens)
        context = _context(settings, components, self._tokens, lambda: self._settings)
        monitor = self.monitor = ProblemMonitor(context, lambda: components.notifier.settings, send)
        self._context = replace(
            context,
            alarms=monitor.alarms.shared,
            problem_counts=lambda: monitor.counts,
            replica_problems=monitor.replica_problems,
        )
        self._server: ApiServer | None = None
        self._certificate: Certificate | None = None
        self._tasks: list[asyncio.Task[None]] = []

    @property
    def url(self) -> str:
        """URL with the real port."""
        assert self._server is not None
        scheme = "http" if self._certificate is None else "https"
        return f"{scheme}://{self._server.addresses[0]}"

    async def start(self) -> None:
        """Listen and serve. Raises ``ApiError``, also for an unusable certificate."""
        if self._settings.certificate is not None:
            try:
                self._certificate = Certificate(self._settings.certificate, alpn=HTTP)
            except BadCertificate as bad:
                raise ApiError(f"the certificate of the API is unusable: {bad}") from None
        tls = None if self._certificate is None else self._certificate.context
        settings = ApiSettings(listen=self._settings.listen, tls=tls)
        self._server = ApiServer(settings, self._context, self._settings.inherited)
        await self._server.start()
        self._tasks.append(start_task(self._record_history(), "records the charts of the dashboard"))
        if self._certificate is not None:
            self._tasks.append(start_task(self._certificate.watch(), "reloads the certificate of the API"))
            expiry = watch_expiry(self._certificate, "the API")
            self._tasks.append(start_task(expiry, "reports the end of the API's certificate"))

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task
        if self._server is not None:
            await self._server.stop()

    async def _record_history(self) -> None:
        context = self._context
        while True:
            context.replication_history.record(context.replica(), context.now_ms())
            context.query_history.record(context.answers, context.now_ms())
            await next_period(RECORD_INTERVAL_S)

    def reload(self, settings: ApiComponentSettings) -> None:
        """Use other tokens and another certificate; the listening addresses stay."""
        self._settings = settings
        self._tokens[:] = settings.tokens
        self._context.status_page.services = settings.status_page
        if self._certificate is not None and settings.certificate is not None:
            self._certificate.reload(settings.certificate)


@dataclass(frozen=True, slots=True)
class Components:
    """The components of a running node, without the API."""

    cluster: Cluster
    dns: DnsComponent
    prober: Prober
    pusher: Pusher
    notifier: Notifier
    tables: ClusterTables
    liveness: LivenessChecks
    counters: NodeCounters
    zones: LeaseAwareZones


def _context(
    settings: NodeSettings,
    components: Components,
    tokens: Sequence[Token],
    present: Callable[[], ApiComponentSettings],
) -> ApiContext:
    cluster, prober, pusher = components.cluster, components.prober, components.pusher
    return ApiContext(
        state=lambda: cluster.state,
        propose=cluster.propose,
        read_index=cluster.read_index,
        wait_applied=cluster.wait_applied,
        replica=cluster.status,
        subscribe=cluster.subscribe,
        digest=cluster.digest,
        now_ms=cluster.now_ms,
        skipped_index=cluster.skipped_index,
        node=settings.node,
        cluster=settings.cluster,
        version=version(),
        started_at_ms=cluster.now_ms(),
        dns_addresses=lambda: components.dns.server.addresses,
        api_url=settings.api_url,
        peer_urls=settings.peer_urls,
        configured=settings.configured,
        change_nodes=cluster.change_nodes,
        node_token=settings.node_token,
        shared_token=None if settings.tags.api_token else settings.node_token,
        tokens=tokens,
        config_hashes=lambda: present().config_hashes,
        oidc=lambda: present().oidc,
        api_ca=settings.api.ca,
        status_page=StatusPage(settings.api.status_page),
        dev=settings.dev,
        pushes=pusher.progress,
        push_diff=partial(_push_diff, pusher),
        receivers=components.notifier.status,
        tsig_keys=components.tables.tsig_keys,
        test_tsig=components.tables.test_tsig,
        is_in_file=components.tables.is_in_file,
        seal=components.tables.seal,
        push_target=components.tables.push_target,
        unreadable=lambda: components.tables.unreadable,
        test_receiver=partial(_test_receiver, components.notifier, settings.node),
        survey_secondaries=components.dns.monitor.survey,
        check_refusal=partial(settings.prober.permissions.refusal, is_limited=True),
        secondary_warnings=lambda: components.dns.monitor.warnings,
        faults=faults.present,
        probes=prober.summary,
        liveness=components.liveness.check,
        has_former_answers=lambda: (
            components.dns.udp_workers is not None and components.dns.udp_workers.has_former_table
        ),
        counters=components.counters,
        log_level=level,
        set_log_level=set_level,
        answers=components.dns.answer_counts,
        queried_names=components.dns.names,
        not_ready_reason=partial(_not_ready_reason, settings, components),
        outdated_reason=components.dns.freshness.outdated_reason,
        is_expired=components.dns.freshness.is_expired,
        worker_problem=components.dns.worker_problem,
        lease_left_s=components.zones.left_s,
        explain=explain,
        explain_at=explain_at,
        refresh_target=pusher.refresh,
        record_heartbeat=prober.record_heartbeat,
        probe_history=prober.history.cells,
        keyring=cluster.keyring,
        signing_problem=cluster.signing_problem,
        signed_by_file=settings.signed_zones.keys(),
    )


def _not_ready_reason(settings: NodeSettings, components: Components) -> str:
    cluster, freshness = components.cluster, components.dns.freshness
    if freshness.has_data():
        return freshness.expiry_reason()
    return waits_for(cluster.state, cluster.status(), settings.tags) or "loading the data from the disk"


async def _push_diff(pusher: Pusher, target: str) -> tuple[PushChange, ...]:
    try:
        found = await pusher.diff(target)
    except PushError as error:
        raise Problem("unreachable", str(error), f"qdns push show {target}") from None
    return tuple(
        PushChange(zone, each.name, each.type, each.before, each.after, each.problem)
        for zone, each in found or ()
    )


async def _test_receiver(notifier: Notifier, node: str, name: str) -> str | None:
    try:
        return await notifier.test(name, f"a test of {name} by {node}")
    except NotificationError as error:
        raise Problem("unreachable", f"{name} rejected the test notification: {error}") from None
