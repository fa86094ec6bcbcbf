"""A stand-in for a node: listens where the configuration says and tells that it is ready.

``python stub_node.py run -c FILE --node NAME``. A file ``NAME.refuses`` beside the configuration lets it
end at once, ``NAME.deaf`` lets it ignore SIGTERM.
"""

import json
import signal
import sys
import tomllib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


class Handler(BaseHTTPRequestHandler):
    """Reports that the node is ready and that ns1 is the leader."""

    def do_GET(self) -> None:
        body = json.dumps({"name": "stub", "leader": "ns1"}).encode()
        needs_token = self.path.startswith("/v1/") and Path(sys.argv[3]).with_name("needs-token").exists()
        if needs_token:
            body = json.dumps({"code": "unauthorized"}).encode()
        self.send_response(401 if needs_token else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Suppress the request log."""


def main() -> None:
    config = Path(sys.argv[3])
    name = sys.argv[5]
    if (config.parent / f"{name}.refuses").exists():
        print("node.start_failed detail='the journal is damaged'", flush=True)
        sys.exit(3)
    which = signal.SIG_IGN if (config.parent / f"{name}.deaf").exists() else signal.SIG_DFL
    signal.signal(signal.SIGTERM, which)
    nodes = tomllib.loads(config.read_text())["nodes"]
    host, _, port = next(each["api"] for each in nodes if each["name"] == name)[7:].rpartition(":")
    print(f"node.started node={name}", flush=True)
    ThreadingHTTPServer((host, int(port)), Handler).serve_forever()


main()
