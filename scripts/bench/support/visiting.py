"""Web servers, their visitors, and an operator, for ``scripts.bench.visitors``.

curl cannot be given a resolver without root, so a visitor asks its cache and passes the addresses on.
"""

import asyncio
import contextlib
import os
import socket
import sys
from collections.abc import Iterable

import dns.asyncquery
import dns.exception
import dns.message
import dns.rdatatype

from scripts.bench.support import failover_systems as systems

ZONE = "failover.test"
VISIT_PERIOD_S = 1 / 3
WARM_UP_S = 2
"""Seconds from the start of one visitor to that of the next, and then to the row's event.

The delay makes the visitors' caches expire at different times. With a TTL of 5, the first visitor asks again
just after a crash, and gets the dead address once more.
"""


class WebServer:
    """Responds to each request with ``status`` and ``page``, after ``delay_s``."""

    def __init__(self, address: str, port: int) -> None:
        self.address = address
        self.status = 200
        self.page = b""
        self.delay_s = 0.0
        self.requests = 0
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        self._listener = socket.create_server((address, port), family=family)
        self._server: asyncio.Server | None = None

    async def start(self) -> None:
        self._server = await asyncio.start_server(self._respond, sock=self._listener)

    def stop(self) -> None:
        """Refuse new connections."""
        if self._server is not None:
            self._server.close()

    async def _respond(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with (
            contextlib.closing(writer),
            contextlib.suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError),
        ):
            await reader.readuntil(b"\r\n\r\n")
            self.requests += 1
            await asyncio.sleep(self.delay_s)
            head = f"HTTP/1.1 {self.status} \r\nContent-Type: text/html\r\nContent-Length: {len(self.page)}\r\n"
            writer.write(f"{head}Connection: close\r\n\r\n".encode() + self.page)


async def run_qdns(cluster: systems.System, *words: str) -> tuple[int, str]:
    """Return the exit code and the output of a command."""
    environment = {**os.environ, "PYTHONPATH": str(cluster.tree), "QDNS_API": cluster.api}
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "node", *words),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        cwd=cluster.tree,
        env=environment,
    )
    output = await process.communicate()
    return await process.wait(), output[0].decode()


async def resolve(name: str, cache: tuple[str, int]) -> list[str]:
    """Return the IPv4 addresses of a name in the order of the answer; none after an error."""
    try:
        response = await dns.asyncquery.udp(dns.message.make_query(name, "A"), cache[0], 5, cache[1])
    except OSError, dns.exception.DNSException:
        return []
    return [rdata.to_text() for rrset in response.answer if rrset.rdtype == dns.rdatatype.A for rdata in rrset]


async def fetch(name: str, addresses: list[str], port: int, other_ports: Iterable[int]) -> bool:
    """Return whether curl gets the page within 5 seconds. Redirects may lead to ``other_ports``."""
    if not addresses:
        return False
    options = ["--disable", "--silent", "--fail", "--location", "--noproxy", "*", "--max-time", "5"]
    for resolved_port in {port, *other_ports}:
        options += ["--resolve", f"{name}:{resolved_port}:{','.join(addresses)}"]
    curl = await asyncio.create_subprocess_exec(
        "curl", *options, f"http://{name}:{port}/", stdout=asyncio.subprocess.DEVNULL
    )
    return await curl.wait() == 0
