"""Many half-open TCP connections."""

import asyncio
import resource

import dns.asyncquery
import dns.message
import pytest

from node.dns.server.dns_server import DnsSettings
from node.dns.server.tcp import StreamSettings
from tests.live.interop.quorumdns_server import ServerThread
from tests.support.dns.zones import query, zones

pytestmark = [pytest.mark.live, pytest.mark.safety]

ZONES = zones({"example.": "www A 192.0.2.1\n"})
CLIENTS = 2_000
OPEN_MAX = 400


def test_half_open_connections_do_not_block_other_clients() -> None:
    settings = DnsSettings(("127.0.0.1:0",), stream=StreamSettings(connections_max=OPEN_MAX))
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if files_max < 3 * OPEN_MAX:
        pytest.skip("too few file descriptors are allowed")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    async def crowd(port: int) -> None:
        half = b"\x00\x20" + query("www.example. A")[:10]
        half_open: list[asyncio.StreamWriter] = []
        for number in range(CLIENTS):
            _, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(half)
            half_open.append(writer)
            if len(half_open) > OPEN_MAX:
                half_open.pop(0).transport.abort()
            # Also after the last one: the server accepts in order, so it has then counted them all.
            if number % 100 == 99:
                for ask in (dns.asyncquery.udp, dns.asyncquery.tcp):
                    answer = await ask(
                        dns.message.make_query("www.example.", "A"), "127.0.0.1", port=port, timeout=30
                    )
                    assert answer.answer
        for writer in half_open:
            writer.transport.abort()

    with ServerThread(ZONES, settings) as ours:
        asyncio.run(crowd(ours.port))
        assert ours.server is not None
        counters = ours.server.counters
        assert counters.connections_opened >= CLIENTS
        assert counters.connections_opened - counters.connections_closed <= OPEN_MAX
        assert counters.failures == 0
