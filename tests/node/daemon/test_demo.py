"""The demo's web servers fail and recover on request."""

import asyncio

from node.daemon import demo
from node.health.service import service_problem
from tests.support.ports import free_port


async def _request(address: str, port: int, head: str) -> bytes:
    reader, writer = await asyncio.open_connection(address, port)
    writer.write(head.encode() + b" HTTP/1.1\r\nHost: x\r\n\r\n")
    answer = await reader.read()
    writer.close()
    return answer.split(b"\r\n")[0]


def test_fail_and_recover() -> None:
    async def main() -> list[bytes]:
        site = demo.Demo(free_port())
        await site.start()
        first, second = demo.ADDRESSES[:2]
        lines = [await _request(first, site.port, "GET /")]
        await _request(first, site.port, "POST /fail")
        lines += [await _request(first, site.port, "GET /"), await _request(second, site.port, "GET /")]
        await _request(first, site.port, "POST /recover")
        lines.append(await _request(first, site.port, "GET /"))
        await site.stop()
        return lines

    ok = b"HTTP/1.1 200 OK"
    broken = b"HTTP/1.1 503 Service Unavailable"
    assert asyncio.run(main()) == [ok, broken, ok, ok]


def test_service_is_valid() -> None:
    assert service_problem(demo.Demo().service()) is None
