"""Three real nodes notice a failure an hour before their next regular probe."""

import contextlib
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import three_nodes
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]

FIRST = Lab.extra(2)
SECOND = Lab.extra(3)
SERVICE = {
    "healthcheck": "http://{}:8081/",
    "endpoints": [FIRST, SECOND],
    "interval": "1h",
    "timeout": "30s",
    "fall": 100,
}
"""No node votes down during the test, so only a message can make the others probe."""


class WebServer(ThreadingHTTPServer):
    def __init__(self, address):
        super().__init__((address, 8081), Handler)
        self.status = 200
        self.idle = set()
        self.failed = set()
        """The clients that got an error."""
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def handle_error(self, request, client_address):
        """Probes may close a connection early."""


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        if self.server.status != 200:
            self.server.failed.add(self.client_address[0])
        self.send_response(self.server.status)
        self.send_header("Content-Length", "0")
        self.end_headers()
        if not self.close_connection:
            self.server.idle.add(self.connection)

    def finish(self):
        self.server.idle.discard(self.connection)
        super().finish()

    def log_message(self, *_):
        """Write no log."""


def test_end_of_one_connection_makes_all_nodes_probe(tmp_path: Path) -> None:
    with three_nodes(tmp_path) as nodes, WebServer(FIRST) as server, WebServer(SECOND):

        def is_decided():
            endpoints = nodes.api("GET", 1, "/v1/services/shop.example.org").json()["endpoints"]
            return all(len(endpoint["votes"]) == 3 for endpoint in endpoints)

        nodes.api("PUT", 1, "/v1/services/shop.example.org", json=SERVICE).raise_for_status()
        wait_until(is_decided, "all nodes have voted")
        wait_until(lambda: len(server.idle) == 1, "one node keeps a connection")

        server.status = 503
        for connection in list(server.idle):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

        expected = {Lab.address(number) for number in nodes.numbers}
        wait_until(lambda: server.failed == expected, "all nodes have probed")
