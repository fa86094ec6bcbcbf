"""UDP workers as processes: start, restart, adoption and stop."""

import asyncio
import contextlib
import gc
import json
import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import sys
import time
from pathlib import Path

import pytest
import structlog.testing

from node.dns.message import SERVFAIL
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.sockets import ListenFailed
from node.dns.worker import ipc, native, process, stats, supervisor
from node.dns.worker.supervisor import SupervisorSettings
from node.dns.worker.udp_workers import UdpWorkers, is_supported
from node.state.state import Changed
from node.util.native_library import checksum
from node.zone.name import from_text
from node.zone.rrset import make_rrset
from node.zone.zone import Replacement, with_changes
from tests.support.dns.answer_table import packet
from tests.support.dns.workers import (
    WWW,
    ZONE,
    MainProcess,
    ask,
    expected,
    free_address,
    running,
    until,
    until_answers,
)
from tests.support.dns.zones import view, zones
from tests.support.repository import ROOT

pytestmark = [
    pytest.mark.skipif(not is_supported(), reason="the fast path wants Linux on x86-64 or aarch64"),
    pytest.mark.usefixtures("reader"),
]


async def until_table_answers(main: MainProcess, client: socket.socket) -> None:
    """Wait until a worker answers by itself. Before the first table is written, it forwards every query."""
    query = packet(WWW, 1)

    async def is_not_forwarded() -> bool:
        main.forwarded.clear()
        return await ask(client, query) == expected(main, query) and not main.forwarded

    await until(is_not_forwarded)


def test_common_queries_are_not_forwarded(tmp_path: Path) -> None:
    async def scenario() -> None:
        main = MainProcess(tmp_path)
        async with running(main, free_address()) as client:
            await until_table_answers(main, client)
            for name, type_ in ((WWW, 28), (from_text("al.example."), 1), (from_text("no.example."), 1)):
                question = packet(name, type_, edns=1232)
                assert expected(main, question) == await ask(client, question)
            assert main.forwarded == []
            answered = {(type_, rcode): count for type_, rcode, count in stats.answers(main.workers.counts())}
            assert answered["AAAA", "NOERROR"] == 1
            assert answered["A", "NXDOMAIN"] == 1
            assert stats.events(main.workers.counts())["native"] > 0

    asyncio.run(scenario())


def test_unusual_queries_are_forwarded(tmp_path: Path) -> None:
    """The response comes from the same address."""

    async def scenario() -> None:
        main = MainProcess(tmp_path)
        async with running(main, free_address()) as client:
            query = packet(WWW, 1)
            await until_answers(client, query, expected(main, query))
            main.forwarded.clear()
            chaos = struct.pack("!6H", 9, 0, 1, 0, 0, 0) + from_text("id.server.") + struct.pack("!HH", 16, 3)
            notify = struct.pack("!6H", 9, 0x2000, 1, 0, 0, 0) + WWW + struct.pack("!HH", 6, 1)
            nsid = packet(WWW, 1, edns=1232)[:-2] + b"\x00\x04\x00\x03\x00\x00"
            for unusual in (chaos, notify, nsid):
                assert expected(main, unusual) == await ask(client, unusual)
            assert main.forwarded == [chaos, notify, nsid]

    asyncio.run(scenario())


def test_servfail_until_first_table(tmp_path: Path) -> None:
    async def scenario() -> None:
        main = MainProcess(tmp_path, ready=False)
        async with running(main, free_address()) as client:
            query = packet(WWW, 1)

            async def answers() -> bool:
                try:
                    return (await ask(client, query, 0.2))[3] & 15 == 2
                except TimeoutError:
                    return False

            await until(answers)
            main.ready = True
            await until_answers(client, query, expected(main, query))

    asyncio.run(scenario())


def test_change_is_visible_in_all_workers(tmp_path: Path) -> None:
    async def scenario() -> None:
        main = MainProcess(tmp_path, udp_workers=2)
        address = free_address()
        async with running(main, address) as client:
            query = packet(WWW, 1)
            other = packet(from_text("al.example."), 1)
            await until_table_answers(main, client)
            clients = [client]
            host, _, port = address.rpartition(":")
            for _ in range(16):
                each = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
                each.setblocking(False)
                each.connect((host, int(port)))
                clients.append(each)
            for number in range(20):
                main.put(make_rrset(WWW, 1, 300, [bytes((192, 0, 2, number + 10))]))
                for each in clients:
                    assert expected(main, query) == await ask(each, query)
                    assert expected(main, other) == await ask(each, other)
            for each in clients[1:]:
                each.close()

    asyncio.run(scenario())


def test_large_change_is_visible_after_wait_shown(tmp_path: Path) -> None:
    async def scenario() -> None:
        main = MainProcess(tmp_path, udp_workers=2)
        async with running(main, free_address()) as client:
            await until_answers(client, packet(WWW, 1), expected(main, packet(WWW, 1)))
            apex = from_text("example.")
            saved = tmp_path / "workers.json"
            saved_ns = saved.stat().st_mtime_ns
            names = [from_text(f"h{number}.example.") for number in range(50)]
            for last in range(10):
                rrsets = [make_rrset(name, 1, 300, [bytes((192, 0, 2, last))]) for name in names]
                changes = [Replacement(each.name, each.type, each) for each in rrsets]
                main.zones = {**main.zones, apex: with_changes(main.zones[apex], changes, last + 2)}
                touched = tuple((apex, name) for name in (apex, *names))
                main.workers.publish(main.zones, Changed(names=touched, zones=(apex,)))
                assert await main.workers.wait_shown(20)
                assert rrsets[-1].rdatas[0] in await ask(client, packet(names[-1], 1))
                new = zones({f"new{last}.": ZONE})
                main.zones |= new
                main.workers.publish(main.zones, Changed(zones=tuple(new)))
                assert await main.workers.wait_shown(20)
                query = packet(from_text(f"h49.new{last}."), 1)
                assert expected(main, query) == await ask(client, query)
            assert saved.stat().st_mtime_ns == saved_ns, "the event loop must not wait for the disk"

    asyncio.run(scenario())


def test_killed_worker_is_replaced(tmp_path: Path) -> None:
    """The main process keeps the socket open: queued queries are answered."""

    async def scenario() -> None:
        main = MainProcess(tmp_path)
        async with running(main, free_address()) as client:
            query = packet(WWW, 1)
            await until_answers(client, query, expected(main, query))
            for _ in range(3):
                pid = main.workers.slots[0].pid
                os.kill(pid, signal.SIGKILL)
                assert expected(main, query) == await ask(client, query)
                assert main.workers.slots[0].pid != pid

    asyncio.run(scenario())


def test_worker_with_changed_files_is_started(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """During an upgrade, the files change before the new process takes over."""

    async def scenario() -> None:
        main = MainProcess(tmp_path)
        async with running(main, free_address()) as client:
            query = packet(WWW, 1)
            await until_answers(client, query, expected(main, query))
            formats = ipc.version().rpartition(".")[0]
            monkeypatch.setattr(ipc, "version", lambda: f"{formats}.00000000")
            os.kill(main.workers.slots[0].pid, signal.SIGKILL)
            await until_answers(client, query, expected(main, query))

    asyncio.run(scenario())


def test_matching_library_is_loaded_later(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An upgrade writes files one by one, so a worker may start with a library that does not match yet."""
    package = Path(process.__file__).parents[2]
    shutil.copytree(package, tmp_path / "node")
    monkeypatch.setattr(process, "__file__", str(tmp_path / "node" / "dns" / "worker" / "process.py"))
    monkeypatch.setattr(supervisor, "_PING_INTERVAL_S", 0.05)
    library = tmp_path / "node" / "dns" / "worker" / native.LIBRARY.name
    matching = library.read_bytes()
    library.write_bytes(matching.replace(checksum().encode(), b"0" * len(checksum())))

    async def scenario() -> None:
        main = MainProcess(tmp_path / "meeting")
        async with running(main, free_address()) as client:
            query = packet(WWW, 1)
            await until_answers(client, query, expected(main, query))
            assert main.workers.counts()[stats.NATIVE] == 0
            fresh = library.with_suffix(".new")
            fresh.write_bytes(matching)
            fresh.replace(library)

            async def is_taken() -> bool:
                assert await ask(client, query) == expected(main, query)
                return main.workers.counts()[stats.NATIVE] > 0 and "udp_worker.reader_loaded" in events()

            await until(is_taken)

    def events() -> list[str]:
        return [line["event"] for line in lines if line["event"].startswith("udp_worker.reader")]

    with structlog.testing.capture_logs() as lines:
        asyncio.run(scenario())
    assert events() == ["udp_worker.reader_rejected", "udp_worker.reader_loaded"]


def test_address_in_use_error(tmp_path: Path) -> None:
    async def scenario() -> None:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
            other.bind(("127.0.0.1", 0))
            main = MainProcess(tmp_path)
            with pytest.raises(ListenFailed, match=f"127.0.0.1:{other.getsockname()[1]}.*another program"):
                await main.workers.start((f"127.0.0.1:{other.getsockname()[1]}",))
        assert not any(slot.pid for slot in main.workers.slots)
        first = MainProcess(tmp_path)
        async with running(first, free_address()):
            with pytest.raises(ListenFailed, match="in use by another running node"):
                await MainProcess(tmp_path).workers.start((free_address(),))

    asyncio.run(scenario())


def open_files() -> set[tuple[str, Path]]:
    """Return the number and the target of each open file descriptor.

    A count would not do, because files of earlier tests may be closed at any time.
    """
    gc.collect()
    return {(each.name, each.resolve()) for each in list(Path("/proc/self/fd").iterdir()) if each.exists()}


def test_failed_start_closes_sockets(tmp_path: Path) -> None:
    """Also those that the caller passed."""

    async def try_to_start(directory: Path, addresses: tuple[str, ...]) -> None:
        listener = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        listener.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        with pytest.raises(ListenFailed):
            await MainProcess(directory).workers.start((address, *addresses), {address: listener})
        assert listener.fileno() == -1

    async def scenario() -> None:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
            other.bind(("127.0.0.1", 0))
            taken = f"127.0.0.1:{other.getsockname()[1]}"
            main = MainProcess(tmp_path / "used")
            async with running(main, free_address()) as client:
                await until_answers(client, packet(WWW, 1), expected(main, packet(WWW, 1)))
                before = open_files()
                await try_to_start(tmp_path / "used", ())
                assert open_files() <= before
                await try_to_start(tmp_path / "free", (free_address(), taken))
                assert open_files() <= before

    asyncio.run(scenario())


def test_stop_and_leave_close_files(tmp_path: Path) -> None:
    async def scenario() -> None:
        before = open_files()
        main = MainProcess(tmp_path)
        address = free_address()
        async with running(main, address) as client:
            await until_answers(client, packet(WWW, 1), expected(main, packet(WWW, 1)))
        main = MainProcess(tmp_path)
        await main.workers.start((address,))
        await main.workers.leave()
        main = MainProcess(tmp_path)
        await main.workers.start((address,))
        await main.workers.stop()
        del main
        # The counters are unmapped with the last reference to them, which a thread may hold for another moment.
        await until(lambda: asyncio.sleep(0, open_files() <= before))

    asyncio.run(scenario())


def test_adopted_workers_have_the_former_table_until_the_new_one_is_written(tmp_path: Path) -> None:
    async def scenario() -> None:
        first = MainProcess(tmp_path)
        address = free_address()
        await first.workers.start((address,))
        assert not first.workers.has_former_table
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.setblocking(False)
            client.connect(("127.0.0.1", int(address.rpartition(":")[2])))
            await until_answers(client, packet(WWW, 1), expected(first, packet(WWW, 1)))
        await first.workers.leave()
        main = MainProcess(tmp_path, ready=False)
        async with running(main, address):
            assert main.workers.has_former_table
            main.ready = True
            assert await main.workers.wait_shown(30)
            assert not main.workers.has_former_table

    asyncio.run(scenario())


def test_ending_worker_passes_on_the_response_to_a_forwarded_query(tmp_path: Path) -> None:
    """In an upgrade, the old worker gets SIGTERM as soon as its successor is there."""
    chaos = struct.pack("!6H", 9, 0, 1, 0, 0, 0) + from_text("id.server.") + struct.pack("!HH", 16, 3)

    class SlowMainProcess(MainProcess):
        def answer(self, query: bytes, address: str) -> bytes | None:
            if query == chaos:
                worker = self.workers.slots[0].process
                worker.terminate()
                with contextlib.suppress(subprocess.TimeoutExpired):
                    worker.wait(0.3)
            return super().answer(query, address)

    async def scenario() -> None:
        main = SlowMainProcess(tmp_path)
        async with running(main, free_address()) as client:
            await until_answers(client, packet(WWW, 1), expected(main, packet(WWW, 1)))
            worker = main.workers.slots[0].process
            assert await ask(client, chaos) == expected(main, chaos)
            assert worker.wait(30) == 0

    asyncio.run(scenario())


def test_restart_while_workers_are_replaced_keeps_the_port_open(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario() -> None:
        first, second, third = (MainProcess(tmp_path) for _ in range(3))
        address = free_address()
        query = packet(WWW, 1)
        await leave_workers(first, address)

        has_started_successor = asyncio.Event()
        start_worker = process.start

        def start_successor(slot: process.WorkerSlot, arguments: list[str]) -> None:
            start_worker(slot, arguments)
            has_started_successor.set()

        with monkeypatch.context() as patch:
            other_version = f"{ipc.version()}0"
            patch.setattr(ipc, "version", lambda: other_version)
            patch.setattr(process, "start", start_successor)
            await second.workers.start((address,))
            await asyncio.wait_for(has_started_successor.wait(), 30)
            await second.workers.leave()
        successor = second.workers.slots[0].pid

        async def has_only_successor() -> bool:
            is_listed = successor in process.read_state(tmp_path)
            return is_listed and not process.is_running(first.workers.slots[0])

        await until(has_only_successor)
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.setblocking(False)
            client.connect(("127.0.0.1", int(address.rpartition(":")[2])))
            assert await ask(client, query) == expected(second, query)
        async with running(third, address):
            assert third.workers.slots[0].pid == successor

    asyncio.run(scenario())


def test_main_process_that_stalls_still_adopts_the_workers(tmp_path: Path) -> None:
    async def scenario() -> None:
        former = MainProcess(tmp_path)
        main = MainProcess(tmp_path)
        address = free_address()
        await leave_workers(former, address)
        asyncio.get_running_loop().call_soon(time.sleep, supervisor._ADOPT_S + 0.1)
        async with running(main, address):
            assert main.workers.slots[0].pid == former.workers.slots[0].pid

    asyncio.run(scenario())


def test_workers_of_deleted_directory_get_no_queries_after_start(tmp_path: Path) -> None:
    """They would answer with old data, and lose the queries that are waiting when they end."""
    directory = tmp_path / "run"
    address = free_address()
    query = packet(WWW, 1)

    async def scenario() -> None:
        former = MainProcess(directory, udp_workers=2)
        await leave_workers(former, address)
        shutil.rmtree(directory)
        wiped = MainProcess(directory, ready=False)
        async with running(wiped, address) as client:
            # The kernel chooses a worker by the client's port.
            for _ in range(32):
                with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other_client:
                    other_client.setblocking(False)
                    other_client.connect(client.getpeername())
                    assert (await ask(other_client, query))[3] & 15 == SERVFAIL
        assert len(wiped.forwarded) == 32

    asyncio.run(scenario())


def test_address_is_not_shared_with_workers_of_other_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(supervisor, "_RELEASE_S", 0.1)
    address = free_address()

    async def scenario() -> None:
        await leave_workers(MainProcess(tmp_path / "former"), address)
        try:
            with pytest.raises(ListenFailed, match="UDP workers of a killed node with another data directory"):
                await MainProcess(tmp_path / "other").workers.start((address,))
        finally:
            process.stop_orphans(tmp_path / "former")

    asyncio.run(scenario())


def test_workers_that_were_not_saved_release_their_address(tmp_path: Path) -> None:
    """A full disk keeps the main process from saving its workers, so the next one cannot adopt them."""
    address = free_address()

    async def scenario() -> None:
        await leave_workers(MainProcess(tmp_path), address)
        former = process.read_state(tmp_path)
        process.delete_state(tmp_path)
        async with running(MainProcess(tmp_path), address) as client:
            assert (await ask(client, packet(WWW, 1)))[3] & 15 == 0

            async def have_ended() -> bool:
                return not process.still_running(former)

            await until(have_ended)

    asyncio.run(scenario())


async def leave_workers(main: MainProcess, address: str) -> None:
    """Start workers, and leave them running without a main process once they all answer."""

    async def are_set_up() -> bool:
        return main.workers.is_shown and all(slot.reports for slot in main.workers.slots)

    await main.workers.start((address,))
    await until(are_set_up)
    await main.workers.leave()


def test_stop_ends_workers(tmp_path: Path) -> None:
    async def scenario() -> list[int]:
        main = MainProcess(tmp_path, udp_workers=2)
        async with running(main, free_address()) as client:
            query = packet(WWW, 1)
            await until_answers(client, query, expected(main, query))
            return [slot.pid for slot in main.workers.slots]

    pids = asyncio.run(scenario())
    assert [pid for pid in pids if Path(f"/proc/{pid}").exists()] == []
    assert sorted(each.name for each in tmp_path.iterdir()) == ["lock"]


PROGRAM = """
import asyncio, sys
from pathlib import Path
from tests.node.dns.worker.test_supervisor import MainProcess
async def run():
    main = MainProcess(Path(sys.argv[1]), udp_workers=2)
    await main.workers.start((sys.argv[2],))
    while not main.workers.is_shown:
        await asyncio.sleep(0.01)
    print("started", flush=True)
    await asyncio.sleep(float(sys.argv[3]))
    await main.workers.stop()
asyncio.run(run())
"""


def start_main_process(
    directory: Path, address: str, life_s: float, code: Path = ROOT
) -> "subprocess.Popen[bytes]":
    """Start a main process with this code or another version, and wait until it is ready."""
    process = subprocess.Popen(
        [sys.executable, "-c", PROGRAM, str(directory), address, str(life_s)],
        cwd=code,
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": f"{code}:{ROOT}"},
    )
    assert process.stdout is not None
    assert any(line == b"started\n" for line in process.stdout), "the main process did not start"
    return process


def worker_pids(directory: Path) -> list[int]:
    return sorted(row["pid"] for row in json.loads((directory / "workers.json").read_text())["udp_workers"])


@pytest.mark.live
def test_no_query_is_lost_when_main_process_restarts(tmp_path: Path) -> None:
    """The new process adopts the UDP workers."""
    address = free_address()
    host, _, port = address.rpartition(":")
    first = start_main_process(tmp_path, address, 120)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(30)
        client.connect((host, int(port)))
        deadline = time.monotonic() + 60
        while True:
            client.send(packet(WWW, 1))
            if client.recv(4096)[3] & 15 == 0:
                break
            assert time.monotonic() < deadline
        pids = worker_pids(tmp_path)
        second: subprocess.Popen[bytes] | None = None
        answered = 0
        for number in range(10_000):
            if number == 2_000:
                first.kill()
                first.wait()
            if number == 4_000:
                second = start_main_process(tmp_path, address, 120)
            client.send(
                packet(
                    from_text(f"h{number % 50}.example."),
                    1 if number % 3 else 28,
                    edns=1232 if number % 2 else None,
                )
            )
            answered += client.recv(4096)[3] & 15 == 0
        assert second is not None
        try:
            assert answered == 10_000
            assert set(pids) & set(worker_pids(tmp_path))  # one that connects too late is replaced
        finally:
            second.kill()
            second.wait()
            for pid in worker_pids(tmp_path):
                os.kill(pid, signal.SIGTERM)


@pytest.mark.live
@pytest.mark.safety
@pytest.mark.parametrize("has_other_table", [False, True])
def test_workers_of_other_version_are_replaced(tmp_path: Path, *, has_other_table: bool) -> None:
    """The new main process takes over their sockets, and no query is lost."""
    address = free_address()
    host, _, port = address.rpartition(":")
    old = tmp_path / "old"
    directory = tmp_path / "run"
    shutil.copytree(ROOT / "node", old / "node")
    with (old / "node/dns/worker/udp_worker.py").open("a") as code:
        code.write("# another version\n")
    if has_other_table:
        for module, pattern, replacement in (
            ("table/layout.py", r"(?m)^FORMAT = \d+$", r"\g<0> - 1"),
            ("worker/ipc.py", r"(?m)^FORMAT = \d+$", r"\g<0> - 1"),
            ("worker/native.py", r"layout\.FORMAT", r"\g<0> + 1"),  # its compiled reader must still fit
        ):
            path = old / "node/dns" / module
            changed, count = re.subn(pattern, replacement, path.read_text())
            assert count
            path.write_text(changed)
    first = start_main_process(directory, address, 120, old)
    clients = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(8)]
    for client in clients:
        client.settimeout(30)
        client.connect((host, int(port)))

    def ask_all() -> set[int]:
        found = set()
        for client in clients:
            client.send(packet(WWW, 1))
            found.add(client.recv(4096)[3] & 15)
        return found

    deadline = time.monotonic() + 60
    while ask_all() != {0}:
        assert time.monotonic() < deadline
    before = worker_pids(directory)
    first.kill()
    first.wait()
    second = start_main_process(directory, address, 120)
    try:
        replaced_at = None
        while replaced_at is None or time.monotonic() < replaced_at + 1:
            assert ask_all() == {0}
            assert time.monotonic() < deadline + 60
            ended = not any(Path(f"/proc/{pid}").exists() for pid in before)
            if ended and replaced_at is None:
                replaced_at = time.monotonic()
        assert not set(before) & set(worker_pids(directory))
    finally:
        second.terminate()
        second.wait()
        for client in clients:
            client.close()
        for pid in worker_pids(directory):
            os.kill(pid, signal.SIGTERM)


@pytest.mark.live
@pytest.mark.safety
def test_worker_without_main_process(tmp_path: Path) -> None:
    """It answers common queries, gives SERVFAIL for others, and stops when its directory is deleted."""
    address = free_address()
    host, _, port = address.rpartition(":")
    directory = tmp_path / "run"
    main = start_main_process(directory, address, 120)
    pids = worker_pids(directory)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(30)
        client.connect((host, int(port)))
        deadline = time.monotonic() + 60
        rcode = 2
        while rcode and time.monotonic() < deadline:
            client.send(packet(WWW, 1))
            rcode = client.recv(4096)[3] & 15
        main.kill()
        main.wait()
        client.settimeout(2)
        while rcode != 2 and time.monotonic() < deadline:
            client.send(packet(WWW, 1)[:2] + b"\x28" + packet(WWW, 1)[3:])
            with contextlib.suppress(TimeoutError):  # one on its way up went with the main process
                rcode = client.recv(4096)[3] & 15
        assert rcode == 2
        client.send(packet(from_text("never.asked.example."), 1))
        assert client.recv(4096)[3] & 15 == 3
    for each in directory.iterdir():
        each.unlink()
    directory.rmdir()
    deadline = time.monotonic() + 30
    while any(process.start_ticks(pid) for pid in pids):
        assert time.monotonic() < deadline, "the orphans did not end"
        time.sleep(0.05)


def test_tcp_server_shares_address_with_workers(tmp_path: Path) -> None:
    """RFC 7766 section 4."""

    async def scenario() -> None:
        zone_map = zones({"example.": ZONE})
        server = DnsServer(DnsSettings(("127.0.0.1:0",), datagrams=False), lambda: view(zone_map))
        await server.start()
        fast = UdpWorkers(
            SupervisorSettings(tmp_path, 1, orphan_life_s=30),
            lambda: view(zone_map),
            server.answer_datagram,
        )
        await fast.start(server.addresses)
        host, _, port = server.addresses[0].rpartition(":")
        query = packet(WWW, 1)
        reader, writer = await asyncio.open_connection(host, int(port))
        writer.write(len(query).to_bytes(2, "big") + query)
        over_tcp = await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))
        client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        client.setblocking(False)
        client.connect((host, int(port)))
        assert await ask(client, query) == over_tcp
        client.close()
        writer.close()
        await fast.stop()
        await server.stop()

    asyncio.run(scenario())


def test_relative_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)

    async def scenario() -> None:
        main = MainProcess(Path("data/udp_workers"))
        async with running(main, free_address()) as client:
            await until_answers(client, packet(WWW, 1), expected(main, packet(WWW, 1)))

    asyncio.run(scenario())


def test_worker_that_cannot_start_says_why(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supervisor.Supervisor, "_arguments", lambda *_: ["/missing", "0", "ns1", "-"])

    async def scenario() -> None:
        main = MainProcess(tmp_path)

        async def is_reported() -> bool:
            return any("No such file or directory: '/missing'" in text for text in main.workers.problems())

        async with running(main, free_address()):
            await until(is_reported)

    with structlog.testing.capture_logs() as lines:
        asyncio.run(scenario())
    assert any("/missing" in line["detail"] for line in lines if line["event"] == "udp_worker.failed")
