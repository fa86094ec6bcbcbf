"""TCP and TLS in a process of their own."""

import asyncio
import os
import signal
import socket
import ssl
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import dns.asyncquery
import dns.edns
import dns.message
import dns.query
import pytest

from node.certificates.files import CertificateFiles
from node.dns.server import tcp_supervisor
from node.dns.server.tcp import Messages
from node.dns.worker import ipc, stats
from node.dns.worker.policy import Policy
from tests.support.dns.answer_table import AnswerTable
from tests.support.dns.server import framed, read_frame, until
from tests.support.dns.tcp_worker import HOST, WWW, Served, serve
from tests.support.dns.tls import certificate_name, client_context, server_context
from tests.support.dns.zones import zones

pytestmark = pytest.mark.usefixtures("reader")


def test_new_connections_are_answered_while_the_main_process_is_blocked(tmp_path: Path) -> None:
    async def test(served: Served) -> None:
        await served.address()
        context = client_context(served.authority)
        assert dns.query.tcp(WWW, HOST, 20, served.port).answer  # it blocks the event loop
        assert dns.query.tls(
            WWW, HOST, 20, served.tls_port, ssl_context=context, server_hostname="ns.example"
        ).answer
        assert list(stats.answers(served.tcp.counters["tls"])) == [("A", "NOERROR", 1)]

    serve(tmp_path, test)


def test_cookies_and_padding_need_no_main_process(tmp_path: Path) -> None:
    async def test(served: Served) -> None:
        served.tcp.apply_policy(
            Policy(cookie_master=b"x"), CertificateFiles(tmp_path / "cert.pem", tmp_path / "key.pem")
        )
        await served.address()
        options = [dns.edns.GenericOption(10, b"a client"), dns.edns.GenericOption(11, b"")]
        query = dns.message.make_query("www.example.", "A", options=options, pad=128)
        context = client_context(served.authority)
        response = dns.query.tls(
            query, HOST, 20, served.tls_port, ssl_context=context, server_hostname="ns.example"
        )
        cookie, idle, padding = response.options
        assert len(cookie.to_wire()) == 24
        assert idle.to_wire() == b"\0\x64"
        assert padding.otype == 12
        assert len(response.wire) == 468

    serve(tmp_path, test)


def test_worker_follows_table_and_certificate(tmp_path: Path) -> None:
    async def test(served: Served) -> None:
        assert await served.address() == "192.0.2.1"
        server_context(tmp_path, served.authority, "new.example")
        served.tcp.apply_policy(Policy(), CertificateFiles(tmp_path / "cert.pem", tmp_path / "key.pem"))
        served.tcp.show_table(AnswerTable(zones({"example.": "www A 192.0.2.2"})).writer.heap)
        while await served.address() != "192.0.2.2":
            pass
        assert await certificate_name(served.tls_port, served.authority, "new.example") == "new.example"

    serve(tmp_path, test)


def test_relayed_messages_keep_their_client_and_arrive_whole_after_it_stopped_sending(tmp_path: Path) -> None:
    async def test(served: Served) -> None:
        reader, writer = await asyncio.open_connection(HOST, served.port, local_addr=("127.0.0.7", 0))
        with closing(writer):
            writer.write((framed(bytes(9000)) + framed(WWW.to_wire())) * 500)
            writer.write_eof()
            responses = [await read_frame(reader) for _ in range(1000)]
            assert responses.count(b"127.0.0.7 tcp" * 2000) == 500
            assert len(set(responses)) == 2
            assert await reader.read() == b""

    serve(tmp_path, test, lambda _, address, over: f"{address} {over}".encode() * 2000)


def test_transfer_runs_at_the_speed_of_its_client_and_outlasts_the_lifetime(tmp_path: Path) -> None:
    sent: list[int] = []

    def transfer() -> Messages:
        for number in range(1000):
            sent.append(number)
            yield bytes(60_000)

    async def test(served: Served) -> None:
        reader, writer = await asyncio.open_connection(HOST, served.port)
        writer.write(framed(bytes(12)))
        await read_frame(reader)
        younger, other = await asyncio.open_connection(HOST, served.port)
        with closing(writer), closing(other):
            assert await younger.read() == b""
            assert len(sent) < 1000
            assert len(await reader.read()) == 999 * 60_002

    serve(tmp_path, test, lambda *_: transfer(), lifetime_s=0.5)


def test_worker_that_hangs_is_replaced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(served: Served) -> None:
        await served.address()
        assert served.tcp.process is not None
        os.kill(served.tcp.process.pid, signal.SIGSTOP)
        with monkeypatch.context() as patch:
            patch.setattr(tcp_supervisor, "_PING_INTERVAL_S", 0.01)
            await until(lambda: served.tcp.process is None)
        assert await served.address() == "192.0.2.1"

    serve(tmp_path, test)


def test_main_process_answers_if_no_worker_can_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ipc, "version", lambda: "before an upgrade")

    async def test(served: Served) -> None:
        assert await served.address() == "192.0.2.1"
        assert served.tcp.process is None

    serve(tmp_path, test)


def test_busy_main_process_takes_many_relays_in_one_turn(tmp_path: Path) -> None:
    """Turns of its event loop are long while it sends zones, and all secondaries connect at once."""
    relayed: list[bytes] = []

    async def test(served: Served) -> None:
        await served.address()
        served.tcp._server.share.clock_s = lambda: 0.0  # else it would rest after a stall of the machine
        with ExitStack() as clients:
            for _ in range(100):
                client = clients.enter_context(socket.create_connection((HOST, served.port), 20))
                client.sendall(framed(bytes(12)) + framed(WWW.to_wire()))
                assert client.recv(1)  # the second message was answered, so the first one waits here
            for _ in range(20):
                await asyncio.sleep(0)
            assert len(relayed) == 100

    serve(tmp_path, test, lambda packet, *_: relayed.append(packet))


def test_tls_client_that_ends_without_reading_is_dropped(tmp_path: Path) -> None:
    async def test(served: Served) -> None:
        for bound in served.tcp._sockets:
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
        context = client_context(served.authority)
        with context.wrap_socket(socket.socket(), server_hostname="ns.example") as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
            await asyncio.to_thread(client.connect, (HOST, served.tls_port))
            assert served.tcp.process is not None
            files = Path(f"/proc/{served.tcp.process.pid}/fd").iterdir
            with_client = len(list(files()))
            client.sendall(framed(bytes(12)))
            await asyncio.to_thread(client.recv, 2**14)  # a whole TLS record
            client.setblocking(False)
            with suppress(ssl.SSLError):
                client.unwrap()
            await until(lambda: len(list(files())) < with_client)

    serve(tmp_path, test, lambda *_: bytes(60_000), idle_s=3)
