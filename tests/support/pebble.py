"""Pebble, the ACME server that Let's Encrypt publishes for tests (github.com/letsencrypt/pebble).

It enforces RFC 8555, but has no rate limits; ``acme_server.py`` has those.
"""

import json
import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.ports import free_port
from tests.support.wait import wait_until


def is_open(port: int) -> bool:
    """Say whether somebody listens on the port."""
    with socket.socket() as trial:
        return trial.connect_ex(("127.0.0.1", port)) == 0


def pebble_config(directory: Path, port: int, **settings: object) -> Path:
    """Write pebble's configuration and a certificate for its own address."""
    key = directory / "key.pem"
    certificate = directory / "cert.pem"
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=localhost"
    names = ["-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1"]
    files = ["-keyout", str(key), "-out", str(certificate)]
    subprocess.run(["openssl", *request.split(), *files, *names], check=True, capture_output=True)
    values = {
        "listenAddress": f"127.0.0.1:{port}",
        "managementListenAddress": f"127.0.0.1:{free_port()}",
        "certificate": str(certificate),
        "privateKey": str(key),
        "httpPort": 5002,
        "tlsPort": 5001,
        "ocspResponderURL": "",
    }
    path = directory / "pebble.json"
    path.write_text(json.dumps({"pebble": values | settings}))
    return path


@contextmanager
def run_pebble(folder: Path, resolver: str, **settings: object) -> Iterator[str]:
    """Run an ACME server that queries one node; yields the URL of its directory."""
    port = free_port()
    words = ["pebble", "-config", str(pebble_config(folder, port, **settings)), "-dnsserver", resolver]
    # By default, Pebble rejects one nonce in twenty, and certbot gives up after two in a row.
    environ = {**os.environ, "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0"}
    with subprocess.Popen(words, env=environ, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as pebble:
        try:
            wait_until(lambda: is_open(port), "pebble listens")
            yield f"https://127.0.0.1:{port}/dir"
        finally:
            pebble.terminate()
