"""One run: random disturbances, each followed by the failure of a server.

Two promises hold, as long as enough nodes can vote:

1. A working server stays. It gets no verdict "down" and no hold, and its votes do not expire.
2. A failed server leaves within the time of ``limits.limit_s``, also right after a disturbance.

Besides, probes use an edited check, and all their places are free once they have ended.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from random import Random

from msgspec.structs import replace

from node.health.service import AUTO_RESPONSE_S, Service, parse_endpoint
from node.state.model.command_types import ClearOverrides, EndHolds, EndpointKey, SetOverrides
from node.state.state import Accepted
from node.zone.name import format_name
from tests.failover.cluster import (
    BrokenPromise,
    FailoverCluster,
    Failure,
    Row,
    now_s,
)
from tests.failover.limits import limit_s
from tests.failover.settings import SERVERS, draw_settings
from tests.support.probe.probers import taken_places
from tests.support.probe.virtual_time import run_virtually

FAILURES: tuple[Failure, ...] = ("error", "refusal", "power cut", "power cut", "hang")
ISOLATION_HOLD_S = 15.0
_EDIT_DELAY_S = 0.1
"""The probers know of an edit after this time."""


def run_seed(seed: int) -> None:
    """Run one seed. If it fails, raise ``BrokenPromise`` with the settings and the steps."""
    run_virtually(lambda: FailoverRun(seed).play())


class FailoverRun:
    """The disturbances and server failures of one seed.

    Each disturbance is a method that returns the affected server, or None.
    """

    def __init__(self, seed: int) -> None:
        self._seed = seed
        self._random = Random(seed)
        self._settings = draw_settings(self._random)
        self._cluster = FailoverCluster(self._settings)
        self._steps: list[str] = []
        self._edited_s = 0.0

    async def play(self) -> None:
        disturbances = (
            self._drain,
            self._edit_interval,
            self._edit_check,
            self._add_endpoint,
            self._restart_node,
            self._lose_node,
            self._restart_server,
            self._black_out_repeatedly,
            self._black_out_repeatedly,
        )
        try:
            for node in self._settings.nodes:
                await self._cluster.start_node(node)
            await self._wait_until_all_are_up()
            for _ in range(self._settings.step_count):
                await self._take_step(disturbances)
            if not self._is_large():
                await self._take_step([self._restart_server_repeatedly])
        finally:
            for prober in self._cluster.probers.values():
                await prober.stop()
        self._check_places()

    async def _take_step(self, disturbances: Sequence[Callable[[], Awaitable[str | None]]]) -> None:
        """Play one of these disturbances, the failure of a server, and its repair."""
        await self._pause(self._longest_interval_s())
        concerned = await self._random.choice(disturbances)()
        server = concerned or self._draw_row().server
        await self._pause(self._random.choice((0, 0, 3, 25)))
        if self._random.random() < 0.4:  # the worst moment is right after a probe
            await self._cluster.wait_for_probe(server, now_s() + self._longest_interval_s())

        # Only a server that hangs in many services makes probes wait for a place.
        failures = ("hang", "hang", "power cut") if self._is_large() else FAILURES
        await self._fail(server, self._random.choice(failures))
        second = self._draw_row().server
        if second not in self._cluster.failures and (self._is_large() or self._random.random() < 0.3):
            await self._fail(second, "error")

        self._note("repair the servers")
        self._cluster.failures.clear()
        await self._wait_until_all_are_up()
        self._check_started_probes()

    def _check_started_probes(self) -> None:
        for probe in self._cluster.started:
            check = self._cluster.state.services[probe.fqdn].service.check
            if probe.at_s > self._edited_s + _EDIT_DELAY_S and probe.check != check:
                raise self._broken_promise(f"{probe.at_s:.2f}: {probe.node} sends a former check")
        self._cluster.started.clear()

    def _check_places(self) -> None:
        for node, prober in self._cluster.probers.items():
            if taken := taken_places(prober):
                raise self._broken_promise(f"all probes of {node} have ended, but places are taken: {taken}")

    def _is_large(self) -> bool:
        return len(self._settings.services) >= 100

    # --- disturbances ------------------------------------------------------------------------------

    async def _drain(self) -> str:
        server = self._draw_row().server
        keys = tuple(
            EndpointKey(row.service.fqdn, row.state.host or server) for row in self._cluster.rows(server)
        )
        self._note(f"drain {server}")
        assert isinstance(self._cluster.do(SetOverrides(keys, "drain")), Accepted)
        await self._pause(10)
        self._note(f"undrain {server}")
        assert isinstance(self._cluster.do(ClearOverrides(keys)), Accepted)
        if self._random.random() < 0.7:
            await self._wait_until_all_are_up()
        return server

    async def _edit_interval(self) -> None:
        interval_ms = self._random.choice(self._settings.intervals_ms)
        self._edit(f"interval {interval_ms} ms", lambda service: replace(service, interval_ms=interval_ms))

    async def _edit_check(self) -> None:
        path = f"/{len(self._steps)}"
        self._edit(f"check {path}", lambda service: replace(service, check=replace(service.check, path=path)))

    def _edit(self, what: str, change: Callable[[Service], Service]) -> None:
        self._note(f"edit all services: {what}")
        self._edited_s = now_s()
        for _, stored in sorted(self._cluster.state.services.items()):
            self._cluster.save(change(stored.service))

    async def _add_endpoint(self) -> str:
        service = self._draw_row().service
        listed = dict(self._cluster.state.services[service.fqdn].endpoints)
        server = self._random.choice([server for server in SERVERS if server not in listed])
        endpoint = replace(service.endpoints[0], address=parse_endpoint(self._settings.endpoint_for(server)))
        self._note(f"add {server} to {format_name(service.fqdn)}")
        self._cluster.save(replace(service, endpoints=(*service.endpoints, endpoint)))
        if self._random.random() < 0.7:
            await self._wait_until_all_are_up()
        return server

    async def _restart_node(self) -> None:
        node = self._random.choice(self._settings.nodes)
        self._note(f"restart {node}")
        if node in self._cluster.probers:
            await self._cluster.stop_node(node)
        await self._pause(12)
        await self._cluster.start_node(node)

    async def _lose_node(self) -> None:
        running = sorted(self._cluster.probers)
        if len(running) - 1 > len(self._settings.nodes) // 2:  # the log needs a majority
            node = self._random.choice(running)
            self._note(f"lose {node}")
            await self._cluster.stop_node(node)

    async def _restart_server(self) -> str:
        server = self._draw_row().server
        await self._restart(server)
        return server

    async def _restart_server_repeatedly(self) -> str:
        """Restart a server up to four times in quick succession.

        A node whose probes have hit two restarts may vote down. That must not lead the others to do so
        within one restart.
        """
        cluster = self._cluster
        server = self._draw_row().server
        recheck_s = min(row.service.recheck_ms for row in cluster.rows(server)) / 1000
        cluster.witnesses.clear()
        for _ in range(4):
            await self._restart(server)
            if any(len(cluster.witnesses[row.service.fqdn]) >= row.majority for row in cluster.rows(server)):
                break  # they would be right to call it down after one more
            await self._pause(1.5 * recheck_s)
        return server

    async def _restart(self, server: str) -> None:
        """Make a server fail for slightly less than ``fall`` - 1 rechecks.

        Return when the probes that started during the failure have ended.
        """
        services = [row.service for row in self._cluster.rows(server)]
        longest_ms = min(
            (service.fall - 1) * min(service.recheck_ms, service.interval_ms) for service in services
        )
        failure = self._random.choice(FAILURES)
        self._note(f"restart {server} for {0.95 * longest_ms:.0f} ms: {failure}")
        self._cluster.failures[server] = failure
        await asyncio.sleep(0.95 * longest_ms / 1000)
        del self._cluster.failures[server]
        await asyncio.sleep(
            max(self._cluster.probe_duration_s(failure, service.timeout_s) for service in services)
        )

    async def _black_out_repeatedly(self) -> None:
        """Cause a random number of blackouts.

        A blackout does harm only if it ends at the wrong moment, so a single one would seldom reveal a bug.
        """
        await self._black_out()
        for _ in range(self._random.randint(0, 2 * self._settings.step_count - 2)):
            await asyncio.sleep(self._random.uniform(7, 10))  # until the failures are cleared
            await self._black_out()

    async def _black_out(self) -> None:
        """One node or all reach no server. A node's blackout lasts until its last lost probe has timed out."""
        cluster = self._cluster
        nodes = sorted(cluster.probers)
        if self._random.random() < 0.3:
            nodes = [self._random.choice(nodes)]
        seconds = self._random.uniform(0.5, self._random.choice((3, 3, 5, 5, 12, 40)))
        symptom = self._random.choice(("timeout", "timeout", "no route"))
        timeout_s = max(row.service.timeout_s or AUTO_RESPONSE_S for row in cluster.rows())
        self._excuse_blind_votes(nodes, seconds + timeout_s)

        if self._random.random() < 0.7:  # with a long interval, most short blackouts would meet no probe
            cluster.coming_blackouts = dict.fromkeys(nodes, symptom)
            await cluster.wait_for_probe(None, now_s() + self._longest_interval_s())
            cluster.coming_blackouts = {}
        self._note(f"blackout of {', '.join(nodes)} for {seconds:.2f} s: {symptom}")
        cluster.blackouts = dict.fromkeys(nodes, symptom)
        await asyncio.sleep(seconds)
        cluster.blackouts = {}
        await asyncio.sleep(timeout_s + self._settings.response_s)
        if cluster.may_be_down:
            await asyncio.sleep(1)  # votes may still be on their way
            await self._wait_until_all_are_up()

    def _excuse_blind_votes(self, nodes: list[str], seconds: float) -> None:
        """Apply the exceptions of ``node/probe/isolation.py``."""
        rows = self._cluster.rows()
        without_detection = set()
        without_witness = set()
        for node in nodes:
            services = {row.service.fqdn for row in rows if node in row.voters}
            servers = {row.server for row in rows if node in row.voters}
            if len(services) < 2 or len(servers) < 2 or seconds > ISOLATION_HOLD_S:  # rules 1 and 5
                without_detection.add(node)
            if len(servers) < 2:  # rule 6
                without_witness.add(node)

        for row in rows:
            is_one_loss_enough = row.service.fall == 1  # rule 2
            misled = set(nodes) if is_one_loss_enough else without_detection
            if len(misled.intersection(row.voters)) >= row.majority:
                self._cluster.may_be_down.add(row.server)
            unaware = set(nodes) if is_one_loss_enough else without_witness
            if len(unaware.intersection(row.voters)) >= row.majority:
                self._cluster.may_be_held.add(row.server)

    # --- the failure -------------------------------------------------------------------------------

    async def _fail(self, server: str, failure: Failure) -> None:
        """Require that the server is down in time in each service that has enough nodes."""
        cluster = self._cluster
        self._note(f"{server} fails: {failure}")
        cluster.may_be_down.add(server)
        cluster.may_be_held.add(server)
        cluster.failures[server] = failure

        deadlines_s = {}
        for row in filter(self._has_enough_nodes, cluster.rows(server)):
            # A node that votes down already has no news for the others.
            missing = {node for node in row.voters if node not in cluster.probers}
            missing |= {node for node, vote in row.state.votes if not vote.up}
            deadlines_s[row.service.fqdn] = now_s() + limit_s(cluster, row, failure, missing)

        for fqdn, deadline_s in sorted(deadlines_s.items(), key=lambda item: item[1]):

            def is_down(fqdn=fqdn) -> bool:
                return dict(cluster.state.services[fqdn].endpoints)[server].verdict == "down"

            await self._wait(
                is_down, deadline_s, f"the failed server {server} of {format_name(fqdn)} is not down"
            )

    def _has_enough_nodes(self, row: Row) -> bool:
        return len(self._cluster.probers.keys() & set(row.voters)) >= row.majority

    # --- waiting -----------------------------------------------------------------------------------

    async def _wait_until_all_are_up(self) -> None:
        """Wait until each running node votes up on everything, and end the holds.

        Then the promise covers all servers.
        """
        cluster = self._cluster

        def is_up(row: Row) -> bool:
            up_voters = {node for node, vote in row.state.votes if vote.up}
            return up_voters >= cluster.probers.keys() & set(row.voters)

        def are_all_up() -> bool:
            rows = cluster.rows()
            endpoint_count = sum(len(stored.service.endpoints) for stored in cluster.state.services.values())
            return len(rows) == endpoint_count and all(map(is_up, rows))

        if cluster.may_be_down:  # probes that began before the repair may still fail
            await asyncio.sleep(11)
        deadline_s = now_s() + len(self._settings.nodes) * self._longest_interval_s() + 120
        await self._wait(are_all_up, deadline_s, "a working server is not up")

        for row in cluster.rows():
            if row.state.hold is not None:
                cluster.do(EndHolds((EndpointKey(row.service.fqdn, row.server),)))
        cluster.may_be_held.clear()
        # Without enough nodes, the last verdict stays.
        cluster.may_be_down = {row.server for row in cluster.rows() if row.state.verdict == "down"}

    async def _wait(self, condition: Callable[[], bool], deadline_s: float, otherwise: str) -> None:
        while not condition():
            self._check_log()
            if now_s() >= deadline_s:
                raise self._broken_promise(f"{now_s():.2f}: {otherwise}")
            await self._cluster.wait_for_entry(deadline_s)
        self._check_log()

    async def _pause(self, longest_s: float) -> None:
        await asyncio.sleep(self._random.uniform(0, longest_s))
        self._check_log()

    def _check_log(self) -> None:
        """Raise ``BrokenPromise`` if a log entry has broken the first promise."""
        if self._cluster.broken:
            raise self._broken_promise(self._cluster.broken[0])

    def _broken_promise(self, reason: str) -> BrokenPromise:
        settings = self._settings
        lines = [reason, f"seed {self._seed}: {len(settings.nodes)} nodes, {len(settings.services)} services"]
        lines[-1] += " of a limited client" if settings.is_limited else ""
        lines[-1] += f"; responses take {settings.response_s} s"
        lines += map(_describe, settings.services[:12])
        return BrokenPromise("\n".join((*lines, *self._steps)))

    def _note(self, step: str) -> None:
        self._steps.append(f"{now_s():.2f}: {step}")

    def _draw_row(self) -> Row:
        return self._random.choice(self._cluster.rows())

    def _longest_interval_s(self) -> float:
        return max(stored.service.interval_ms for stored in self._cluster.state.services.values()) / 1000


def _describe(service: Service) -> str:
    timing = ("interval_ms", "timeout_ms", "recheck_ms", "rise", "fall")
    words = [
        format_name(service.fqdn),
        *(endpoint.key for endpoint in service.endpoints),
        *service.endpoints[0].probe_from,
    ]
    return " ".join((*words, *(f"{key}={getattr(service, key)}" for key in timing)))
