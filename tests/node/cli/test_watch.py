"""``--watch`` gets changes immediately."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
import requests

from tests.support.ports import free_ports
from tests.support.single_node import Node
from tests.support.wait import wait_until

ROOT = Path(__file__).parents[3]


@pytest.mark.live
def test_change_is_shown_before_next_interval(tmp_path: Path) -> None:
    api, dns = free_ports(2)
    url = f"http://127.0.0.1:{api}"
    node = Node(tmp_path, "dev", ["dev", "--api-port", str(api), "--dns-port", str(dns)], api, dns)
    output = tmp_path / "shown"
    try:
        node.wait_ready()
        with output.open("wb") as file:
            watching = subprocess.Popen(
                [sys.executable, "-m", "node", "services", "-w", "1h"],
                stdout=file,
                cwd=ROOT,
                env={**os.environ, "QDNS_API": url, "NO_COLOR": "1"},
            )
        try:
            zone = {"nameservers": ["ns1.example.org"]}
            wait_until(lambda: requests.get(f"{url}/metrics", timeout=30).ok, "it answers")
            assert requests.put(f"{url}/v1/zones/example.org", json=zone, timeout=30).ok

            def has_new_service() -> bool:
                number = len(requests.get(f"{url}/v1/services", timeout=30).json()["items"])
                body = {"healthcheck": "tcp://{}:1", "endpoints": ["127.0.0.1"]}
                requests.put(f"{url}/v1/services/s{number}.example.org", json=body, timeout=30)
                return "s0.example.org" in output.read_text()

            wait_until(has_new_service, "the watch shows it", timeout_s=20, every_s=0.5)
        finally:
            watching.terminate()
            watching.wait(10)
    finally:
        node.stop()
