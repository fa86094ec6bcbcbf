"""Requests do not repeat a lookup that was slow."""

import socket
from types import SimpleNamespace
from typing import Any

import pytest

from node.util import host_lookup
from node.util.http_client import HttpError, Limits, fetch
from tests.support.ports import free_port


@pytest.mark.parametrize(("lookup_s", "pause_s", "lookups"), [(5, 1, 1), (5, 61, 3), (0.1, 1, 3)])
def test_only_a_slow_lookup_is_remembered_for_a_minute(
    monkeypatch: pytest.MonkeyPatch, lookup_s: float, pause_s: float, lookups: int
) -> None:
    clock = SimpleNamespace(now_s=1.0, monotonic=lambda: clock.now_s)
    hosts = []

    def look_up(host: str, port: int, *_: object) -> list[Any]:
        hosts.append(host)
        clock.now_s += lookup_s
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", port))]

    url = f"http://hook.test:{free_port()}/"
    monkeypatch.setattr(host_lookup, "time", clock)
    monkeypatch.setattr(host_lookup, "_remembered", {})
    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    for _ in range(3):
        with pytest.raises(HttpError, match="connection refused"):
            fetch("POST", url, Limits(30, 100))
        clock.now_s += pause_s
    assert len(hosts) == lookups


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
