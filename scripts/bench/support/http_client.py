"""A minimal HTTP/1.1 client that can saturate a server: keep-alive connections with one request at a time."""

import asyncio


class RequestFailed(Exception):
    """The response had no 2xx status, or there was none."""


class HttpConnection:
    """One connection."""

    def __init__(self, host: str, port: int, token: str = "") -> None:
        self._authorization = f"Authorization: Bearer {token}\r\n" if token else ""
        self._host = host
        self._port = port
        self._reader: asyncio.StreamReader | None = None
        self._writer: asyncio.StreamWriter | None = None

    async def request(self, method: str, path: str, body: bytes, kind: str = "application/json") -> bytes:
        """Send a request and return the body of the response. Raises ``RequestFailed`` and ``OSError``."""
        if self._writer is None or self._reader is None:
            self._reader, self._writer = await asyncio.open_connection(self._host, self._port)
        head = f"{method} {path} HTTP/1.1\r\nHost: {self._host}:{self._port}\r\nContent-Type: {kind}\r\n"
        head += f"{self._authorization}Content-Length: {len(body)}\r\n\r\n"
        self._writer.write(head.encode() + body)
        try:
            answer = await self._reader.readuntil(b"\r\n\r\n")
        except asyncio.IncompleteReadError:
            raise RequestFailed("the connection ended") from None
        length = 0
        for line in answer.split(b"\r\n")[1:]:
            name, _, value = line.partition(b":")
            if name.lower() == b"content-length":
                length = int(value)
        content = await self._reader.readexactly(length)
        if not answer.startswith(b"HTTP/1.1 2"):
            raise RequestFailed((answer.partition(b"\r\n")[0] + b" " + content[:300]).decode(errors="replace"))
        return content

    def close(self) -> None:
        """Close the connection."""
        if self._writer is not None:
            self._writer.close()
