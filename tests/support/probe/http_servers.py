"""HTTP servers that redirect and record their requests."""

from node.zone.name import from_text
from tests.support.probe.faulty_servers import read_head

FQDN = from_text("www.example.test")
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"


def recording(requests, response):
    async def handler(reader, writer):
        requests.append(await read_head(reader))
        writer.write(response)
        await reader.read()

    return handler


def moved(location):
    return f"HTTP/1.1 307 Moved\r\nLocation: {location}\r\n\r\n".encode()
