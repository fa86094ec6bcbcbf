"""Runs the DNS server on loopback, and frames messages for TCP."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from node.dns.query_types import View
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.sockets import ListenFailed, read_address
from tests.support.dns.zones import view, zones

ZONES = zones(
    {"example.": "www A 192.0.2.1\n" + "".join(f"big TXT {'z' * 200}{number}\n" for number in range(100))}
)


def serve(
    test: Callable[[DnsServer, str, int], Awaitable[None]],
    settings: DnsSettings | None = None,
    get_view: Callable[[], View] = lambda: view(ZONES),
) -> None:
    """Run a test against a server on a free loopback port."""

    async def run() -> None:
        server = DnsServer(settings or DnsSettings(("127.0.0.1:0",)), get_view)
        await server.start()
        try:
            address = read_address(server.addresses[0])
            async with asyncio.timeout(30):
                await test(server, address.host, address.port)
        finally:
            await server.stop()

    asyncio.run(run())


async def read_frame(reader: asyncio.StreamReader) -> bytes:
    return await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))


def framed(packet: bytes) -> bytes:
    return len(packet).to_bytes(2, "big") + packet


async def until(condition: Callable[[], bool]) -> None:
    """Wait for a condition. The caller's timeout ends it."""
    while not condition():  # noqa: ASYNC110 - counters have no event
        await asyncio.sleep(0.01)


def start_error(settings: DnsSettings) -> str:
    """Start a server with settings that must fail; return the error message."""

    async def run() -> None:
        with pytest.raises(ListenFailed) as failed:
            await DnsServer(settings, lambda: view(ZONES)).start()
        said.append(str(failed.value))

    said: list[str] = []
    asyncio.run(run())
    return said[0]
