"""Three web servers for ``--with-demo``. ``qdns dev`` runs them itself, and ``qdns cluster up`` as a process."""

import asyncio
from dataclasses import dataclass
from functools import partial

from node.health.check import Check
from node.health.service import Endpoint, IpAddress, Service
from node.state.model.command import PutZone, ZoneSettings
from node.zone.name import from_text
from node.zone.rrset import A, make_rrset

ADDRESSES = ("127.0.0.11", "127.0.0.12", "127.0.0.13")
PORT = 8778
ZONE = "demo.test"
SERVICE = f"www.{ZONE}"
_REQUEST_BYTES_MAX = 8192
_REQUEST_TIME_S = 5.0


@dataclass
class _Site:
    is_failing: bool = False


class Demo:
    """Three web servers on loopback; ``POST /fail`` makes one return 503 until ``POST /recover``."""

    def __init__(self, port: int = PORT) -> None:
        self.port = port
        self._servers: list[asyncio.Server] = []

    async def start(self) -> None:
        """Listen. Raises ``OSError`` when an address is taken."""
        for address in ADDRESSES:
            serve = partial(_serve, _Site())
            server = await asyncio.start_server(serve, address, self.port, limit=_REQUEST_BYTES_MAX)
            self._servers.append(server)

    async def stop(self) -> None:
        """Stop listening."""
        for server in self._servers:
            server.close()
            await server.wait_closed()
        self._servers.clear()

    def zone(self) -> PutZone:
        """Return the zone of the demo."""
        apex = from_text(ZONE)
        nameserver = from_text("ns1.demo.test")
        settings = ZoneSettings(nameservers=(nameserver,), contact=from_text("hostmaster.demo.test"))
        return PutZone(apex, settings, (make_rrset(nameserver, A, 5, [bytes((127, 0, 0, 1))]),))

    def service(self) -> Service:
        """Return the service with the web servers as endpoints."""
        return Service(
            fqdn=from_text(SERVICE),
            zone=from_text(ZONE),
            check=Check("http", self.port),
            endpoints=tuple(Endpoint(IpAddress(address)) for address in ADDRESSES),
            interval_ms=1000,
            recheck_ms=250,
        )


async def _serve(site: _Site, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answer one request and close."""
    try:
        async with asyncio.timeout(_REQUEST_TIME_S):
            head = await reader.readuntil(b"\r\n\r\n")
            writer.write(_answer(site, head))
            await writer.drain()
    except TimeoutError, OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError:
        pass
    finally:
        writer.close()


def _answer(site: _Site, head: bytes) -> bytes:
    method, _, rest = head.partition(b" ")
    path = rest.partition(b" ")[0]
    if method == b"POST" and path in (b"/fail", b"/recover"):
        site.is_failing = path == b"/fail"
        text = f"this web server now returns {'503' if site.is_failing else '200'}\n"
        return _response("200 OK", text)
    if site.is_failing:
        return _response("503 Service Unavailable", "failed; to recover: POST /recover\n")
    return _response("200 OK", "OK; to fail: POST /fail\n")


def _response(status: str, text: str) -> bytes:
    body = text.encode()
    head = (
        f"HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {len(body)}\r\nConnection: close\r\n"
    )
    return head.encode() + b"\r\n" + body


async def _serve_until_killed() -> None:
    await Demo().start()
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(_serve_until_killed())
