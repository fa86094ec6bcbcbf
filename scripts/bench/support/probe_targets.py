"""The endpoints that ``scripts.bench.probe`` checks.

One process answers on every loopback address, as cheaply as Python can. Start it with
``python probe_targets.py http PORT`` or ``python probe_targets.py https PORT CERTIFICATE``.
"""

import asyncio
import resource
import socket
import ssl
import sys
from collections import deque

ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok"
KEPT_ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
CLOSE = b"Connection: close"
BACKLOG = 4096
KEPT_MAX = 8_000
"""The node has long closed older connections than these."""


def serve_http(port: int) -> None:
    """Accept connections whose request has arrived, respond, and close them if the client asks for that."""
    listener = socket.socket()
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 1)
    listener.bind(("0.0.0.0", port))
    listener.listen(BACKLOG)
    kept: deque[socket.socket] = deque()
    while True:
        client, _ = listener.accept()
        try:
            client.settimeout(0.2)
            stays_open = CLOSE not in client.recv(4096)
            client.sendall(KEPT_ANSWER if stays_open else ANSWER)
        except OSError:
            stays_open = False
        if not stays_open:
            client.close()
            continue
        kept.append(client)
        if len(kept) > KEPT_MAX:
            kept.popleft().close()


async def serve_https(port: int, certificate: str) -> None:
    """Complete the TLS handshake, respond, and close the connection if the client asks for that."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            if CLOSE in await reader.readuntil(b"\r\n\r\n"):
                writer.write(ANSWER)
            else:
                writer.write(KEPT_ANSWER)
                await reader.read()
        except OSError, asyncio.IncompleteReadError:
            pass
        writer.close()

    server = await asyncio.start_server(answer, "0.0.0.0", port, ssl=context, backlog=BACKLOG)
    await server.serve_forever()


if __name__ == "__main__":
    _, descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))
    if sys.argv[1] == "http":
        serve_http(int(sys.argv[2]))
    else:
        asyncio.run(serve_https(int(sys.argv[2]), sys.argv[3]))
