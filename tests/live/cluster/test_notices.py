"""Notifications of three nodes to one receiver."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import Nodes
from tests.support.servers import WebServer
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]
ONE = Lab.extra(1)
TWO = Lab.extra(2)
HOOK = Lab.extra(3)


class Receiver:
    """Accepts notifications, or answers with status 503."""

    def __init__(self) -> None:
        self.received_events: list[dict[str, Any]] = []
        self.by: list[str] = []
        self.refusals = 0
        self.is_available = True
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                if receiver.is_available:
                    receiver.by.append(self.headers["Qdns-Node"])  # first: the test waits for the event
                    receiver.received_events.append(body)
                else:
                    receiver.refusals += 1
                self.send_response(204 if receiver.is_available else 503)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        self.server = ThreadingHTTPServer((HOOK, 8000), Handler)
        self.thread = threading.Thread(target=self.server.serve_forever, args=(0.02,))
        self.thread.start()

    def stop(self) -> None:
        self.server.shutdown()
        self.thread.join()
        self.server.server_close()

    def events(self) -> list[tuple[str, str]]:
        return [(each["event"], each["data"].get("endpoint", "")) for each in self.received_events]


def test_events_are_delivered_in_order_despite_faults(tmp_path: Path) -> None:
    tmp_path.chmod(0o755)
    lab = Lab(3)
    lab.start()
    try:
        with lab.entered():
            _run(lab, tmp_path)
    finally:
        lab.stop()


def _run(lab: Lab, folder: Path) -> None:
    nodes = Nodes(lab, folder / "cluster", [ONE, TWO], {})
    path = nodes.folder / "cluster.toml"
    hook = f'\n[[notify]]\nname = "ops"\ntype = "webhook"\nurl = "http://{HOOK}:8000/"\nevents = "endpoint.*"\n'
    path.write_text(path.read_text() + hook)
    webs = {address: WebServer(address, 8080) for address in (ONE, TWO)}
    receiver = Receiver()
    try:
        nodes.start()
        nodes.wait_ready()
        wait_until(lambda: _row(nodes)["state"] != "new", "the receiver is known to the log")
        # An endpoint that is up from the start sends nothing.
        wait_until(lambda: nodes.api("GET", 1, "/v1/events?kind=service.down").json()["items"], "both are down")
        for web in webs.values():
            web.start()
        expected = {("endpoint.up", ONE), ("endpoint.up", TWO)}
        wait_until(lambda: expected <= set(receiver.events()), "both up events arrive")
        sender = receiver.by[-1]
        nodes.kill(int(sender[2:]))
        webs[ONE].stop()
        wait_until(lambda: receiver.events()[-1] == ("endpoint.down", ONE), "another node sends the event")
        assert receiver.by[-1] != sender
        nodes.start(int(sender[2:]))
        nodes.wait_ready()
        receiver.is_available = False
        webs[ONE].start()
        wait_until(lambda: receiver.refusals >= 3, "several tries fail")
        receiver.is_available = True
        wait_until(lambda: receiver.events()[-1] == ("endpoint.up", ONE), "the event arrives after retries")
        lab.cut(int(sender[2:]), HOOK)
        webs[TWO].stop()
        wait_until(
            lambda: receiver.events()[-1] == ("endpoint.down", TWO),
            "a node that reaches the receiver sends the event",
        )
        assert receiver.by[-1] != sender
        lab.mend(int(sender[2:]), HOOK)
        wait_until(lambda: _row(nodes)["state"] == "ok", "the log knows")
        count = len(receiver.received_events)
        nodes.kill()
        nodes.start()
        nodes.wait_ready()
        webs[TWO].start()
        wait_until(lambda: ("endpoint.up", TWO) in receiver.events()[count:], "the new event arrives", 120)
        # Delivered at least once: a receiver drops what has a known ID.
        received = list(dict.fromkeys((each["index"], each["number"]) for each in receiver.received_events))
        last_index = max(index for index, _ in received)
        wait_until(lambda: (nodes.status(1) or {}).get("applied_index", 0) >= last_index, "ns1 has the event")
        events = nodes.api("GET", 1, "/v1/events?kind=verdict.changed&limit=1000").json()["items"]
        changes = [(each["index"], each["number"]) for each in events]
        assert received == changes[changes.index(received[0]) :][: len(received)]
    finally:
        nodes.stop()
        receiver.stop()
        for web in webs.values():
            web.stop()


def _row(nodes: Nodes) -> dict[str, Any]:
    row: dict[str, Any] = nodes.api("GET", 1, "/v1/notify").json()["items"][0]
    return row
