"""Probes leave nothing to the garbage collector, which would pause a node with thousands of them."""

import asyncio
import gc

import pytest
import uvloop

from node.health.check import Check
from node.probe.checks import ProbeResources, run
from node.zone.name import from_text
from tests.support.ports import free_port
from tests.support.probe.faulty_servers import PATIENCE_S, closes_at_once, listening, responds, server_tls

FQDN = from_text("www.example.test")
OK = responds(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
HANDLERS = {
    "passed": OK,
    "failed": responds(b"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n"),
    "cut off": closes_at_once,
    "refused": OK,
}


@pytest.mark.parametrize("outcome", HANDLERS)
@pytest.mark.parametrize("kind", ["http", "https", "tcp"])
def test_probe_leaves_no_reference_cycle(kind: str, outcome: str, authority) -> None:
    tls = server_tls(authority.issue_cert("www.example.test")) if kind == "https" else None

    async def main() -> None:
        resources = ProbeResources(authority.path)
        async with listening(HANDLERS[outcome], tls=tls) as server:
            check = Check(kind, free_port() if outcome == "refused" else server.port)
            await run(check, FQDN, "127.0.0.1", PATIENCE_S, resources)  # loads the TLS context
            gc.collect()
            gc.set_debug(gc.DEBUG_SAVEALL)
            await asyncio.create_task(run(check, FQDN, "127.0.0.1", PATIENCE_S, resources))
            gc.collect()

    try:
        uvloop.run(main())
        modules = {str(type(garbage).__module__) for garbage in gc.garbage}
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
    assert {module for module in modules if module.startswith("node.")} == set()
