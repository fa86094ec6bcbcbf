"""Mail servers with several addresses, in the event loop that nodes use."""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
import trustme
import uvloop

from node.notify import mail, mail_connection
from node.notify.mail import send_mail
from node.notify.settings import Mail
from node.state.notification import Notification, NotificationError, local_event
from tests.support.notify.mail_server import SmtpDialog
from tests.support.ports import free_port

NOTIFICATION = Notification("prod", local_event("notification.test", 1, 1, "mail", "key", detail="a test"))
HOST = "mail.example.net"
FIRST = "127.0.0.2"
SECOND = "127.0.0.3"
CLOSED = "127.0.0.4"
WAIT_S = 30


@dataclass
class SmtpPeer:
    """The server at one address. Without a greeting, it is silent."""

    greeting: str = "220 here"
    tls: ssl.SSLContext | None = None
    is_implicit: bool = False
    ignored: str = ""
    """A command that gets no reply."""
    greets_after: asyncio.Event | None = None
    connected: asyncio.Event = field(default_factory=asyncio.Event)
    disconnected: asyncio.Event = field(default_factory=asyncio.Event)
    lines: list[str] = field(default_factory=list)

    @property
    def has_mail(self) -> bool:
        return "." in self.lines

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connected.set()
        with contextlib.closing(writer), contextlib.suppress(OSError):
            if self.greets_after is not None:
                await self.greets_after.wait()
            if self.greeting:
                writer.write(f"{self.greeting}\r\n".encode())
            dialog = SmtpDialog("STARTTLS")
            while line := await reader.readline():
                self.lines.append(line.decode("latin-1").strip())
                command = self.lines[-1].partition(" ")[0]
                if (reply := dialog.respond(line)) and command != self.ignored:
                    writer.write(f"{reply}\r\n".encode())
                if command == "STARTTLS" and self.tls is not None:
                    await writer.start_tls(self.tls)
        self.disconnected.set()


class SmtpNetwork:
    """Servers that share a port, and the addresses of ``HOST``."""

    def __init__(self) -> None:
        self.port = free_port()
        self.addresses: list[tuple[socket.AddressFamily, str]] = []
        self._peers: dict[str, SmtpPeer] = {}

    def add(self, address: str, peer: SmtpPeer | None = None) -> None:
        """Add an address. Without a server, it refuses connections."""
        self.addresses.append((socket.AF_INET6 if ":" in address else socket.AF_INET, address))
        if peer is not None:
            self._peers[address] = peer

    async def send(self, tls: Any = "none") -> str:
        return await send_mail(Mail(HOST, self.port, tls, "a@example.net", ("b@example.net",)), [NOTIFICATION])

    def run(self, scenario: Callable[[], Awaitable[object]]) -> None:
        """Run a scenario, and wait until the client has closed all connections."""

        errors: list[str] = []

        async def main() -> None:
            asyncio.get_running_loop().set_exception_handler(lambda _, error: errors.append(error["message"]))
            async with asyncio.timeout(2 * WAIT_S), self._serving():
                await scenario()
                for peer in self._peers.values():
                    if peer.connected.is_set():
                        await peer.disconnected.wait()

        uvloop.run(main())
        # A node would report an internal error. The servers may have errors of their own, such as a failed handshake.
        assert [error for error in errors if "_close_client" in error] == []

    @contextlib.asynccontextmanager
    async def _serving(self) -> AsyncIterator[None]:
        with contextlib.ExitStack() as servers:
            for address, peer in self._peers.items():
                tls = peer.tls if peer.is_implicit else None
                server = await asyncio.start_server(peer.serve, address, self.port, ssl=tls)
                servers.callback(server.close)
            yield


@pytest.fixture
def network(monkeypatch: pytest.MonkeyPatch) -> SmtpNetwork:
    network = SmtpNetwork()
    monkeypatch.setattr(mail_connection, "look_up_host", AsyncMock(return_value=network.addresses))
    monkeypatch.setattr(mail_connection, "HEAD_START_S", 0.05)
    monkeypatch.setattr(mail, "DEADLINE_S", WAIT_S)
    return network


@pytest.fixture
def issue(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Callable[[str], ssl.SSLContext]:
    """Return a function that makes a server's context, with a trusted certificate for a name."""
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))

    def make_context(name: str) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        authority.issue_cert(name).configure_cert(context)
        return context

    return make_context


@pytest.mark.parametrize("greeting", [None, "", "421 closing"], ids=["closed", "silent", "refusing"])
def test_next_address_gets_the_mail(network: SmtpNetwork, greeting: str | None) -> None:
    network.add(FIRST, None if greeting is None else SmtpPeer(greeting))
    network.add(SECOND, working := SmtpPeer())
    network.run(network.send)
    assert working.has_mail


def test_address_that_drops_packets_is_passed(network: SmtpNetwork) -> None:
    network.add(FIRST)
    network.add(SECOND, working := SmtpPeer())
    # Linux drops further connection requests while the backlog is full.
    with (
        socket.create_server((FIRST, network.port), backlog=0),
        socket.create_connection((FIRST, network.port)),
    ):
        network.run(network.send)
    assert working.has_mail


def test_many_silent_addresses_fit_the_deadline(network: SmtpNetwork, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mail_connection, "HEAD_START_S", WAIT_S / 10)
    monkeypatch.setattr(mail_connection, "ALL_STARTED_S", 0.2)
    for number in range(20):
        network.add(f"127.0.1.{number + 1}", SmtpPeer(greeting=""))
    network.add(SECOND, working := SmtpPeer())
    network.run(network.send)
    assert working.has_mail


def test_slow_server_is_not_given_up_for_the_next_address(network: SmtpNetwork) -> None:
    silent = SmtpPeer(greeting="")
    network.add(FIRST, slow := SmtpPeer(greets_after=silent.connected))
    network.add(SECOND, silent)
    network.run(network.send)
    assert slow.has_mail


def test_servers_that_greet_together_get_one_mail(network: SmtpNetwork) -> None:
    second = SmtpPeer()
    network.add(FIRST, first := SmtpPeer(greets_after=second.connected))
    network.add(SECOND, second)
    network.run(network.send)
    assert [first.has_mail, second.has_mail].count(True) == 1


def test_refusal_is_reported_before_other_errors(network: SmtpNetwork, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mail, "DEADLINE_S", 2.0)
    network.add(CLOSED)
    network.add(FIRST, SmtpPeer(greeting=""))
    network.add(SECOND, SmtpPeer("554 not from your network"))
    with pytest.raises(NotificationError, match="said 554: not from your network"):
        network.run(network.send)


def test_silence_is_reported_before_a_missing_route(
    network: SmtpNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mail, "DEADLINE_S", 0.5)
    network.add(CLOSED)
    network.add(FIRST, SmtpPeer(greeting=""))
    with pytest.raises(NotificationError, match="did not respond in time"):
        network.run(network.send)


def test_next_address_gets_the_mail_after_a_bad_certificate(
    network: SmtpNetwork, issue: Callable[[str], ssl.SSLContext], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mail_connection, "HEAD_START_S", WAIT_S)
    network.add(FIRST, SmtpPeer(tls=issue("other.example.net")))
    network.add(SECOND, working := SmtpPeer(tls=issue(HOST)))
    network.run(lambda: network.send("starttls"))
    assert working.has_mail


@pytest.mark.parametrize("tls", ["none", "implicit"])
def test_cancellation_closes_all_connections(network: SmtpNetwork, tls: str) -> None:
    network.add(FIRST, first := SmtpPeer(greeting=""))
    network.add(SECOND, second := SmtpPeer(greeting=""))

    async def scenario() -> None:
        sending = asyncio.create_task(network.send(tls))
        await second.connected.wait()
        sending.cancel()
        async with asyncio.timeout(WAIT_S / 2):  # less than the deadline, which would also close them
            await first.disconnected.wait()
            await second.disconnected.wait()

    network.run(scenario)


def test_mail_counts_without_a_reply_to_quit(network: SmtpNetwork, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mail, "_QUIT_TIMEOUT_S", 0.05)
    network.add(FIRST, peer := SmtpPeer(ignored="QUIT"))
    network.run(network.send)
    assert peer.lines[-2:] == [".", "QUIT"]


@pytest.mark.parametrize("tls", ["starttls", "implicit"])
def test_certificate_for_the_host_name_is_accepted(
    network: SmtpNetwork, issue: Callable[[str], ssl.SSLContext], tls: str
) -> None:
    network.add(FIRST, peer := SmtpPeer(tls=issue(HOST), is_implicit=tls == "implicit"))
    network.run(lambda: network.send(tls))
    assert peer.has_mail


@pytest.mark.parametrize("name", [FIRST, "other.example.net"])
@pytest.mark.parametrize("tls", ["starttls", "implicit"])
def test_certificate_for_another_name_is_refused(
    network: SmtpNetwork, issue: Callable[[str], ssl.SSLContext], tls: str, name: str
) -> None:
    network.add(CLOSED)
    network.add(FIRST, SmtpPeer(tls=issue(name), is_implicit=tls == "implicit"))
    with pytest.raises(NotificationError, match="certificate cannot be verified"):
        network.run(lambda: network.send(tls))


@pytest.mark.parametrize(
    ("host_name", "server", "name"),
    [
        ("ns1.example.org", "127.0.0.1", "ns1.example.org"),
        ("ns1", "127.0.0.1", "[127.0.0.1]"),
        ("ns1", "::1", "[IPv6:::1]"),
        ("localhost.localdomain", "127.0.0.1", "[127.0.0.1]"),
        ("ns 1.example.org", "127.0.0.1", "[127.0.0.1]"),
        ("192.0.2.1", "127.0.0.1", "[127.0.0.1]"),
    ],
)
def test_node_greets_with_a_full_name_or_its_address(
    network: SmtpNetwork, monkeypatch: pytest.MonkeyPatch, host_name: str, server: str, name: str
) -> None:
    monkeypatch.setattr(socket, "gethostname", lambda: host_name)
    network.add(server, peer := SmtpPeer())
    network.run(network.send)
    assert peer.lines[0] == f"EHLO {name}"
