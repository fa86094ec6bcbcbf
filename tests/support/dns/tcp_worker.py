"""Runs the DNS server with a TCP worker."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

import dns.asyncquery
import dns.edns
import dns.message
import dns.query
import trustme

from node.certificates.files import CertificateFiles
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.server.tcp import Answer, StreamSettings
from node.dns.server.tcp_supervisor import TcpSupervisor
from node.dns.sockets import read_address
from node.dns.table.shared_memory import create_memory
from node.dns.worker.policy import Policy
from node.stats import memory
from tests.support.dns.answer_table import AnswerTable
from tests.support.dns.tls import ZONES, server_context
from tests.support.dns.zones import view

WWW = dns.message.make_query("www.example.", "A")
HOST = "127.0.0.1"


@dataclass
class Served:
    tcp: TcpSupervisor
    port: int
    tls_port: int
    authority: trustme.CA

    async def address(self) -> str:
        return str((await dns.asyncquery.tcp(WWW, HOST, port=self.port)).answer[0][0])


def serve(
    folder: Path,
    test: Callable[[Served], Awaitable[None]],
    answer: Answer | None = None,
    lifetime_s: float = 600,
    idle_s: float = 10,
) -> None:
    async def run() -> None:
        authority = trustme.CA()
        anywhere = (f"{HOST}:0",)
        table = AnswerTable(ZONES)
        context = server_context(folder, authority, "ns.example")
        limits = StreamSettings(lifetime_s=lifetime_s, idle_s=idle_s)
        server = DnsServer(
            DnsSettings(anywhere, anywhere, context, limits, connections=False), lambda: view(ZONES)
        )
        server.streams.answer = answer or server.streams.answer
        await server.start()
        capture = create_memory("capture", memory.size_bytes())
        tcp = TcpSupervisor(
            server, Policy(), CertificateFiles(folder / "cert.pem", folder / "key.pem"), capture
        )
        tcp.show_table(table.writer.heap)
        running = asyncio.create_task(tcp.run())
        port, tls_port = (read_address(each[0]).port for each in (server.addresses, server.tls_addresses))
        try:
            await asyncio.wait_for(test(Served(tcp, port, tls_port, authority)), 40)
        finally:
            running.cancel()
            await asyncio.wait([running])
            await server.stop()
            os.close(capture)

    asyncio.run(run())
