"""A UDP server for health checks."""

import asyncio
from contextlib import asynccontextmanager


class DatagramServer(asyncio.DatagramProtocol):
    def __init__(self, answers):
        self.answers = answers

    def connection_made(self, transport):
        self.transport = transport

    def datagram_received(self, data, addr):
        for answer in self.answers(data):
            self.transport.sendto(answer, addr)


@asynccontextmanager
async def datagram_server(answers, address="127.0.0.1"):
    loop = asyncio.get_running_loop()
    transport, _ = await loop.create_datagram_endpoint(lambda: DatagramServer(answers), (address, 0))
    try:
        yield transport.get_extra_info("sockname")[1]
    finally:
        transport.close()
