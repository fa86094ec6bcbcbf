"""Health endpoints and the systemd watchdog."""

import asyncio
import contextlib
import itertools
import socket
import threading
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
import requests

from node.cluster.cluster import Cluster
from node.config.schema import ChecksTable
from node.daemon.systemd import SystemdNotifier
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.sockets import OWN_MARK, SelfCheck
from node.dns.time_share import TimeBudget
from node.dns.worker.udp_workers import is_supported
from node.monitoring.liveness import LivenessChecks
from node.probe.prober import Prober
from node.state.model.command import Member, Seed
from node.util.faults import Faults
from node.zone.name import from_text
from raft.settings import RaftSettings
from tests.live.processes import stopped, worker_pid
from tests.support.probe.virtual_time import run_virtually
from tests.support.process import Process
from tests.support.push.memory_target import until
from tests.support.state.machine import service
from tests.support.wait import wait_until

ALONE = RaftSettings(
    node="ns1", members={"ns1": "127.0.0.1:0"}, bind="127.0.0.1:0", cluster="one", data_dir=None, secret=None
)
PATHS = ("/healthz", "/readyz", "/health")


class DnsResponder:
    """A UDP socket that answers DNS queries, unless it is told not to."""

    def __init__(self) -> None:
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind(("127.0.0.1", 0))
        self.socket.setblocking(False)
        self.queries: list[bytes] = []
        self.is_answering = True
        self.drop_count = 0

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.socket.getsockname()[1]}"

    def read(self) -> None:
        data, client = self.socket.recvfrom(512)
        self.queries.append(data)
        if self.drop_count:
            self.drop_count -= 1
        elif self.is_answering:
            self.socket.sendto(data[:2] + b"\x84" + data[3:], client)

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        loop = asyncio.get_running_loop()
        loop.add_reader(self.socket, self.read)
        try:
            yield
        finally:
            loop.remove_reader(self.socket)
            self.socket.close()


def test_self_check_of_dns(monkeypatch: pytest.MonkeyPatch) -> None:
    """A lost datagram is sent again."""
    monkeypatch.setattr("node.dns.sockets.FRESH_S", 60.0)

    async def main() -> None:
        server = DnsResponder()
        silent_server = DnsResponder()
        silent_server.is_answering = False
        async with server.running(), silent_server.running():
            check = SelfCheck(lambda: (server.address,), lambda: from_text("example.org"))
            server.drop_count = 1
            assert await check.silent() == ()
            assert server.queries[0][12:].startswith(b"\x07example\x03org\x00\x00\x06\x00\x01")
            assert server.queries[0].endswith(OWN_MARK)
            count = len(server.queries)
            assert list(await asyncio.gather(check.silent(), check.silent())) == [(), ()]
            assert len(server.queries) == count
            two_servers = SelfCheck(lambda: (server.address, silent_server.address), lambda: None)
            assert await two_servers.silent() == (silent_server.address,)
            closed_port = SelfCheck(lambda: ("127.0.0.1:9",), lambda: None)
            assert await closed_port.silent() == ("127.0.0.1:9",)
            for each in (check, two_servers, closed_port):
                await each.close()

    run_virtually(main)


def test_blocked_raft_thread_fails_liveness(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.monitoring.liveness.LOG_SILENT_S_MAX", 2.0)
    may_continue = threading.Event()
    is_blocked = threading.Event()

    async def main() -> None:
        cluster = Cluster(ALONE, lambda _: None)
        prober = Prober("ns1", lambda: cluster.state, cluster.propose, ChecksTable())
        check = SelfCheck(tuple, lambda: None)
        liveness = LivenessChecks(cluster, check, prober)
        not_started = {"raft": "the Raft thread has not started", "probes": "the prober is not running"}
        assert await liveness.check() == not_started | {"dns": ""}
        await cluster.start()
        await prober.start()
        try:
            await cluster.propose(Seed((Member("ns1"),)))
            assert await liveness.reason_to_restart() == ""
            assert not any((await liveness.check()).values())
            original = cluster._machine.apply

            def block(index: int, command: bytes) -> object:
                is_blocked.set()
                may_continue.wait(60)
                return original(index, command)

            monkeypatch.setattr(cluster._machine, "apply", block)
            task = asyncio.create_task(cluster.propose(Seed((Member("ns1"),))))
            await asyncio.to_thread(is_blocked.wait, 60)
            async with asyncio.timeout(20):
                while not (reason := await liveness.reason_to_restart()):  # noqa: ASYNC110 - another thread
                    await asyncio.sleep(0.05)
            assert reason.startswith("the Raft thread has been blocked for")
            may_continue.set()
            await task
            await until(lambda: (cluster.blocked_s() or 0) < 2, "the Raft thread continues", 30)
            assert await liveness.reason_to_restart() == ""
        finally:
            may_continue.set()
            await prober.stop()
            await cluster.stop()
            await check.close()

    asyncio.run(main())


def test_stopped_or_late_prober_fails_liveness() -> None:
    clock = [0.0]

    async def main() -> None:
        cluster = Cluster(ALONE, lambda _: None)
        await cluster.start()
        await cluster.propose(Seed((Member("ns1"),), (), (service("192.0.2.1", "192.0.2.2"),)))

        async def probe(*_: object) -> object:
            await asyncio.Event().wait()
            return None

        prober = Prober(
            "ns1",
            lambda: cluster.state,
            cluster.propose,
            ChecksTable(),
            run=probe,  # type: ignore[arg-type]
            clock_s=lambda: clock[0],
        )
        check = SelfCheck(tuple, lambda: None)
        liveness = LivenessChecks(cluster, check, prober)
        await prober.start()
        await asyncio.sleep(0.05)
        assert (await liveness.check())["probes"] == ""
        for task in prober._tasks[:1]:
            task.cancel()
        await asyncio.sleep(0)
        clock[0] = 60.0
        assert (await liveness.check())["probes"] == "the prober is not running"
        prober._tasks = prober._tasks[1:]
        assert (await liveness.check())["probes"] == "2 of 2 probes are overdue"
        assert await liveness.reason_to_restart() == ""
        await prober.stop()
        await cluster.stop()
        await check.close()

    asyncio.run(main())


_NEVER_REPLACING = """
import runpy
from node.dns.worker import supervisor

supervisor._HUNG_S *= 1000
runpy.run_module("node", run_name="__main__")
"""


class PatientNode(Process):
    """A node that does not replace a hanging worker, so that a slow test still finds it hanging."""

    program = ("-c", _NEVER_REPLACING)


@pytest.mark.live
@pytest.mark.skipif(not is_supported(), reason="UDP workers want Linux on x86-64 or aarch64")
def test_hanging_udp_worker_fails_health_endpoints(tmp_path: Path) -> None:
    with PatientNode(tmp_path, '[dns]\nlisten = ["127.0.0.1:{port}"]\nudp_workers = 1\n') as node:
        assert node.process is not None

        def responses() -> list[requests.Response]:
            return [requests.get(f"http://127.0.0.1:{node.api}{path}", timeout=30) for path in PATHS]

        wait_until(lambda: all(response.ok for response in responses()), "the node is well")
        with stopped(worker_pid(node.process.pid, "udp_worker")):
            for response in responses():
                assert response.status_code == 503
                assert "UDP worker 0 hangs" in response.text
        wait_until(lambda: all(response.ok for response in responses()), "the node is well again")


def test_watchdog_gets_messages_while_node_is_live(tmp_path: Path) -> None:
    problems = [
        "",
        "the Raft thread has been blocked for 9 seconds",
        "",
        "the last one shows that the others are done",
    ]

    async def main() -> list[bytes]:
        async def problem() -> str:
            return problems.pop(0) if problems else "enough"

        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.bind(str(tmp_path / "notify"))
            manager.settimeout(30)
            environ = {"NOTIFY_SOCKET": str(tmp_path / "notify"), "WATCHDOG_USEC": "30000"}
            notifier = SystemdNotifier(environ)
            watching = asyncio.create_task(notifier.watch(problem))
            await until(lambda: not problems, "all checks were made", 30)
            watching.cancel()

            # A thread sends the messages in order, so this one comes last.
            notifier.stopping()
            return list(iter(lambda: manager.recv(100), b"STOPPING=1\nSTATUS=stopping"))

    assert asyncio.run(main()) == [b"WATCHDOG=1"] * 2
    other = {"NOTIFY_SOCKET": "/nowhere", "WATCHDOG_USEC": "30000", "WATCHDOG_PID": "1"}
    asyncio.run(asyncio.wait_for(SystemdNotifier(other).watch(None), 20))  # type: ignore[arg-type]
    assert {"NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"}.isdisjoint(other)


def test_blocked_raft_thread_is_a_fault(monkeypatch: pytest.MonkeyPatch) -> None:
    faults = Faults()
    blocked_s = [60.0]
    monkeypatch.setattr("node.monitoring.liveness.faults", faults)
    checks = LivenessChecks(SimpleNamespace(blocked_s=lambda: blocked_s[0]), None, None)

    async def block_and_release() -> None:
        task = asyncio.create_task(checks.watch_raft())
        await asyncio.sleep(0)
        assert [fault.code for fault in faults.present()] == ["raft_blocked"]
        blocked_s[0] = 0.1
        await until(lambda: not faults.present(), "the fault ends")
        task.cancel()

    asyncio.run(block_and_release())


@pytest.fixture(name="silent_address")
def _silent_address() -> Iterator[str]:
    responder = DnsResponder()
    with responder.socket:
        yield responder.address


@pytest.mark.parametrize("is_flooded", [False, True])
def test_flood_does_not_restart_the_node(silent_address: str, is_flooded: bool) -> None:
    async def main() -> None:
        server = DnsServer(DnsSettings(()), None)
        self_check = SelfCheck(lambda: (silent_address,), lambda: None)
        server.reading = TimeBudget(0.2, lambda: 1.0)
        while is_flooded and not server.reading.wait_s():
            server.reading.charge(0.01)
        cluster = SimpleNamespace(blocked_s=lambda: 0.0)
        prober = SimpleNamespace(is_running=False, summary=lambda: None)
        checks = LivenessChecks(cluster, self_check, prober, is_overloaded=server.is_overloaded)
        assert (await checks.check())["dns"] == f"no answer from {silent_address}"
        assert bool(await checks.reason_to_restart()) != is_flooded

    asyncio.run(main())


@pytest.mark.parametrize(("datagrams", "has_problem"), [(10, True), (50_000, False)])
def test_flood_of_the_workers_explains_a_lost_query(
    silent_address: str, datagrams: int, has_problem: bool
) -> None:
    counts = itertools.count(1_000_000, datagrams)
    check = SelfCheck(lambda: (silent_address,), lambda: None, lambda: next(counts))
    assert bool(asyncio.run(LivenessChecks(None, check, None).answer_problem())) == has_problem


def test_queries_to_another_address_do_not_explain_a_closed_port(silent_address: str) -> None:
    counts = itertools.count(0, 50_000)
    check = SelfCheck(lambda: (silent_address, "127.0.0.1:9"), lambda: None, lambda: next(counts))
    assert asyncio.run(LivenessChecks(None, check, None).answer_problem()) == "no answer from 127.0.0.1:9"
