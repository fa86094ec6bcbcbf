"""Run the examples of docs/reference/events.md."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.support.documents import ROOT, blocks
from tests.support.process import Process
from tests.support.shell import Shell, user_shell
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]

PAGE = ROOT / "docs" / "reference" / "events.md"


def test_events(shell: Shell) -> None:
    """The latest change of a service's addresses is explained by its index."""
    script, outages = blocks(PAGE, "sh", heading="Events")
    assert "start,end,duration,service" in shell(outages)
    assert "www.demo.test" in shell(script)
    shell("curl -sf -X POST http://127.0.0.11:8778/fail")
    published = "qdns event list --service www.demo.test --kind service.records_changed --json"
    wait_until(lambda: "127.0.0.11 withdrawn" in shell(published), "the endpoint is withdrawn")
    index = json.loads(shell(published))[-1]["index"]
    assert "verdict.changed" in shell(f"qdns event show {index}")


@pytest.mark.safety
def test_notifications(tmp_path: Path) -> None:
    """The webhook gets a signed test notification with the keys of the page's example."""
    requests: list[tuple[str, bytes]] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            requests.append((self.headers["Qdns-Signature"], body))
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/"
        secrets = {
            "hook-url": url,
            "hook-secret": "shared",
            "slack-url": "slack://a/b/c",
            "mail-password": "unused",
        }
        node = Process(tmp_path, "", secrets)
        node.write(blocks(PAGE, "toml", heading="Notifications")[0])
        with node:
            script = blocks(PAGE, "sh", heading="Notifications")[0]
            output = user_shell(tmp_path)(f"export QDNS_API=http://127.0.0.1:{node.api}\n{script}")
        server.shutdown()
    assert "ops" in output
    (sent, body), *_ = requests
    scope: dict[str, object] = {}
    exec(blocks(PAGE, "python")[0], scope)
    is_valid = scope["is_valid"]
    assert callable(is_valid)
    assert is_valid(b"shared", sent, body)
    assert json.loads(blocks(PAGE, "json")[0]).keys() == json.loads(body).keys()
