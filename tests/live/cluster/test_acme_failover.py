"""lego gets a wildcard certificate while the leader is killed."""

import json
import os
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import requests

from tests.support.netns import namespace_problem
from tests.support.nodes import API_TOKEN, DNS_PORT, Nodes, three_nodes
from tests.support.pebble import run_pebble
from tests.support.wait import wait_until

CHALLENGE = "_acme-challenge.example.org"
pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(namespace_problem() is not None, reason=namespace_problem() or ""),
    pytest.mark.skipif(
        not (shutil.which("lego") and shutil.which("pebble")), reason="lego or pebble is missing"
    ),
]


class AcmeProxy:
    """Forwards requests of lego to a running node, and kills the leader after the second challenge."""

    def __init__(self, nodes: Nodes, leader: int) -> None:
        self.nodes = nodes
        self.leader = leader
        self.presented: list[str] = []
        self.cleaned: list[str] = []
        self.statuses: list[int] = []

    def forward(self, path: str, authorization: str, body: bytes) -> int:
        """Retry until a node commits the request; return the status."""
        ends = time.monotonic() + 30
        while True:
            for number in self.nodes.numbers:
                status = self._ask(number, path, authorization, body)
                if status not in (0, 503) or time.monotonic() > ends:
                    self.statuses.append(status)
                    self._record(path, json.loads(body)["value"])
                    return status

    def _ask(self, number: int, path: str, authorization: str, body: bytes) -> int:
        url = f"http://{self.nodes.lab.address(number)}:7380{path}"
        headers = {"Authorization": authorization, "Content-Type": "application/json"}
        try:
            return requests.post(url, data=body, headers=headers, timeout=8).status_code
        except requests.RequestException:
            return 0

    def _record(self, path: str, value: str) -> None:
        if path.endswith("/cleanup"):
            self.cleaned.append(value)
            return
        self.presented.append(value)
        if len(set(self.presented)) == 2 and self.leader:
            self.nodes.kill(self.leader)
            self.leader = 0


@contextmanager
def serve_proxy(proxy: AcmeProxy) -> Iterator[str]:
    """Yields the URL."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            status = proxy.forward(self.path, self.headers["Authorization"], body)
            self.send_response(status)
            self.end_headers()

        def log_message(self, format: str, *args: object) -> None:  # noqa: A002
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    try:
        yield f"http://127.0.0.1:{server.server_port}/v1/acme"
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def test_certificate_is_issued_despite_a_killed_leader(tmp_path: Path) -> None:
    with three_nodes(tmp_path) as nodes:
        leader = nodes.leader()
        survivor = next(number for number in nodes.numbers if number != leader)
        resolver = f"{nodes.lab.address(survivor)}:{DNS_PORT}"
        proxy = AcmeProxy(nodes, leader)
        with run_pebble(tmp_path, resolver) as directory, serve_proxy(proxy) as endpoint:
            words = [
                *("lego", "--server", directory, "--accept-tos", "--email", "a@example.org"),
                *("--path", str(tmp_path / "lego"), "--dns", "httpreq", "--dns.resolvers", resolver),
                *("--dns.disable-cp", "-d", "example.org", "-d", "*.example.org", "run"),
            ]
            environ = os.environ | {
                "HTTPREQ_ENDPOINT": endpoint,
                "HTTPREQ_USERNAME": "lego",
                "HTTPREQ_PASSWORD": API_TOKEN,
                "HTTPREQ_HTTP_TIMEOUT": "60",
                "LEGO_CA_CERTIFICATES": str(tmp_path / "cert.pem"),
            }
            done = subprocess.run(words, env=environ, check=False, capture_output=True, text=True, timeout=150)
        assert done.returncode == 0, done.stderr[-3000:]
        assert proxy.leader == 0
        assert set(proxy.statuses) == {200}
        assert sorted(proxy.presented) == sorted(proxy.cleaned)
        assert (tmp_path / "lego" / "certificates" / "example.org.crt").exists()
        alive = [number for number in nodes.numbers if number != leader]
        wait_until(lambda: all(set() == nodes.answer(n, CHALLENGE, "TXT") for n in alive), "they are gone")
