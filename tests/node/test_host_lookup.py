"""Requests do not repeat a lookup that was slow."""

import asyncio
import socket
from typing import Any

import pytest

from node.notify.mail_connection import connect_to_server
from node.notify.settings import Mail
from node.util import host_lookup
from node.util.http_client import HttpError, Limits, fetch
from tests.support.ports import free_port


class Resolver:
    """Replaces the lookups of the C library, in virtual time."""

    def __init__(self) -> None:
        self.now_s = 1.0
        self.lookup_s = 5.0
        self.lookups = 0

    def monotonic(self) -> float:
        return self.now_s

    def look_up(self, _host: str, port: int | None, *_: object) -> list[Any]:
        self.lookups += 1
        self.now_s += self.lookup_s
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", port))]


@pytest.fixture
def resolver(monkeypatch: pytest.MonkeyPatch) -> Resolver:
    resolver = Resolver()
    monkeypatch.setattr(host_lookup, "time", resolver)
    monkeypatch.setattr(host_lookup, "_remembered", {})
    monkeypatch.setattr(socket, "getaddrinfo", resolver.look_up)
    return resolver


@pytest.mark.parametrize(("lookup_s", "pause_s", "lookups"), [(5, 1, 1), (5, 61, 3), (0.1, 1, 3)])
def test_only_a_slow_lookup_is_remembered_for_a_minute(
    resolver: Resolver, lookup_s: float, pause_s: float, lookups: int
) -> None:
    resolver.lookup_s = lookup_s
    with socket.create_server(("127.0.0.1", 0)) as server:
        for _ in range(3):
            with pytest.raises(HttpError, match="timed out"):
                fetch("POST", f"http://hook.test:{server.getsockname()[1]}/", Limits(30, 100, silence_s=0.1))
            resolver.now_s += pause_s
    assert resolver.lookups == lookups


def test_request_forgets_addresses_that_do_not_work(resolver: Resolver) -> None:
    url = f"http://hook.test:{free_port()}/"
    for _ in range(2):
        with pytest.raises(HttpError, match="connection refused"):
            fetch("POST", url, Limits(30, 100))
    assert resolver.lookups == 2


def test_mail_forgets_addresses_that_do_not_work(resolver: Resolver) -> None:
    channel = Mail("mail.test", free_port(), "none", "a@example.net", ("b@example.net",))

    async def connect() -> None:
        await connect_to_server(channel, asyncio.get_running_loop().time() + 30)

    for _ in range(2):
        with pytest.raises(OSError, match="onnect"):
            asyncio.run(connect())
    assert resolver.lookups == 2


def test_request_goes_to_the_next_address(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        addresses = [("127.0.0.1", free_port()), server.getsockname()]
        rows = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", address) for address in addresses]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_: rows)
        with pytest.raises(HttpError, match="timed out"):
            fetch("GET", "http://hook.test/", Limits(30, 100, silence_s=0.1))
        server.settimeout(30)
        with server.accept()[0] as connection:
            assert b"Host: hook.test" in connection.recv(1_000)
