"""A node reports a flood that it sheds or limits."""

import asyncio
import contextlib
import re
import socket
from pathlib import Path

import dns.flags
import dns.message
import dns.query
import pytest

from scripts.bench.floods import HOST, make_floods
from scripts.bench.support.http_client import HttpConnection
from scripts.bench.support.raft_quorumdns import OursHttp


@pytest.mark.live
@pytest.mark.parametrize("dns_keys", ["udp_workers = 1", "udp_workers = 0"])
def test_flood_shows_in_status_and_metrics(tmp_path: Path, dns_keys: str) -> None:
    node = OursHttp(tmp_path / "node", 1, dns_keys=dns_keys)
    packet = make_floods()["chaos"].packet

    async def run() -> bytes:
        await node.start()
        api = HttpConnection(HOST, node.api_port)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client, contextlib.closing(api):
            while b"queries_shed" not in await api.request("GET", "/v1/status", b""):
                for _ in range(5_000):
                    client.sendto(packet, (HOST, node.port))
            return await api.request("GET", "/metrics", b"")

    try:
        metrics = asyncio.run(asyncio.wait_for(run(), 120))
    finally:
        node.stop()
    assert re.search(rb"^qdns_dns_shed_total [1-9]", metrics, re.MULTILINE)


@pytest.mark.live
@pytest.mark.parametrize("workers", [0, 1])
def test_rate_limit_shows_in_the_status(tmp_path: Path, workers: int) -> None:
    dns_keys = f"udp_workers = {workers}\nrate_limit = {{ responses_per_second = 1, slip = 1, exempt = [] }}"
    node = OursHttp(tmp_path / "node", 1, dns_keys=dns_keys)
    query = dns.message.make_query("outside.invalid", "A")

    async def run() -> None:
        await node.start()
        with contextlib.closing(HttpConnection(HOST, node.api_port)) as api:
            flags = [dns.query.udp(query, HOST, 30, node.port).flags for _ in range(500)]
            # Without AA, glibc would not try TCP.
            assert {each & dns.flags.AA for each in flags if each & dns.flags.TC} == {dns.flags.AA}
            while b'"code":"rate_limited"' not in await api.request("GET", "/v1/status", b""):
                dns.query.udp(query, HOST, 30, node.port)

    try:
        asyncio.run(asyncio.wait_for(run(), 120))
    finally:
        node.stop()
