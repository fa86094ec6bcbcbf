"""Web servers that fail in different ways."""

import contextlib
import http.server
import socketserver
import ssl
import threading
from collections import Counter
from typing import Any, Literal

Mode = Literal["good", "error", "slow", "alternates"]

ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
SLOW_S = 0.2


class Endpoint:
    """A web server on one address. ``mode`` selects its responses; after ``stop`` its port refuses connections."""

    def __init__(self, address: str, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.address = address
        self.port = port
        self.mode: Mode = "good"
        self.asked: Counter[str] = Counter()
        """Requests since the start, by the address that they came from."""
        self.tls = tls
        self.ended = threading.Event()
        self._server: socketserver.ThreadingTCPServer | None = None

    def start(self) -> None:
        server = _Server((self.address, self.port), _Handler)
        server.endpoint = self
        self.ended.clear()
        self._server = server
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()

    def stop(self) -> None:
        self.ended.set()
        if self._server is not None:
            self._server.shutdown()
            self._server.server_close()
            self._server = None


class _Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    block_on_close = False
    request_queue_size = 128
    endpoint: Endpoint

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Probes may close a connection early."""


class _Handler(http.server.BaseHTTPRequestHandler):
    timeout = 5

    def setup(self) -> None:
        """Do the TLS handshake in the thread of the connection."""
        server = self.server
        assert isinstance(server, _Server)
        self.endpoint = server.endpoint
        if self.endpoint.tls is not None:
            self.request = self.endpoint.tls.wrap_socket(self.request, server_side=True)
        super().setup()

    def do_GET(self) -> None:
        client = self.client_address[0]
        self.endpoint.asked[client] += 1
        mode = self.endpoint.mode
        if mode == "slow":
            self._answer_slowly()
        elif mode == "error" or (mode == "alternates" and self.endpoint.asked[client] % 2):
            self.wfile.write(ANSWER.replace(b"200 OK", b"500 Sorry"))
        else:
            self.wfile.write(ANSWER)
        self.close_connection = True

    def _answer_slowly(self) -> None:
        with contextlib.suppress(OSError):
            for byte in ANSWER:
                self.wfile.write(bytes((byte,)))
                self.wfile.flush()
                if self.endpoint.ended.wait(SLOW_S) or self.endpoint.mode != "slow":
                    return

    def log_message(self, *_: object) -> None:
        """Suppress the request log."""
