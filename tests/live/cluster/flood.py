"""Open many connections: ``python flood.py COUNT ADDRESS:PORT ...``.

The number of connections is printed at the end of the input.
"""

import asyncio
import os
import random
import resource
import struct
import sys
from collections import Counter

SLOW_S = 0.2
"""Pause between two bytes of a slow handshake."""
AGAIN_S = 2.0
"""Pause before a closed connection is opened again."""
OPENINGS = (
    b"",
    b"\x16\x03\x01\x02\x00\x01",
    b"GET / HTTP/1.1\r\n\r\n",
    struct.pack(">I", 2**32 - 1),
    struct.pack(">I", 64 * 1024),
    struct.pack(">I", 3) + b"\x80\x04.",
)
"""Nothing, TLS, HTTP, a frame above the limit, one at the limit, a pickle."""
Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]

made: Counter[str] = Counter()


async def idle(stream: Stream) -> None:
    await stream[0].read()


async def slow(stream: Stream) -> None:
    """Send a handshake one byte at a time."""
    for byte in struct.pack(">I", 300) + bytes(300):
        stream[1].write(bytes((byte,)))
        await stream[1].drain()
        await asyncio.sleep(SLOW_S)


async def send_garbage(stream: Stream) -> None:
    stream[1].write(random.choice(OPENINGS) + random.randbytes(random.randrange(1, 4096)))
    await stream[1].drain()
    await stream[0].read()


async def repeat(kind: str, host: str, port: int) -> None:
    acts = {"idle": idle, "slow": slow, "send_garbage": send_garbage}
    await asyncio.sleep(random.random() * AGAIN_S)
    while True:
        try:
            stream = await asyncio.open_connection(host, port)
        except OSError:
            await asyncio.sleep(AGAIN_S)
            continue
        made[kind] += 1
        try:
            await acts[kind](stream)
        except OSError:
            pass
        finally:
            stream[1].transport.abort()
        await asyncio.sleep(AGAIN_S * (0.5 + random.random()))


async def main(count: int, addresses: list[str]) -> None:
    tasks = [
        asyncio.create_task(repeat(kind, *_parsed(address)))
        for address in addresses
        for kind in ("idle", "slow", "send_garbage")
        for _ in range(count)
    ]
    await asyncio.to_thread(sys.stdin.read)
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    print(sum(made.values()), flush=True)
    os._exit(0)


def _parsed(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


if __name__ == "__main__":
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    asyncio.run(main(int(sys.argv[1]), sys.argv[2:]))
