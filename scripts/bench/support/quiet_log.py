"""Waits for the votes on thousands of services, which would disturb a measurement."""

import time

import requests

from scripts.bench.support.failover_systems import wait_until

QUIET_S = 3.0


def wait_until_quiet(api: str) -> None:
    """Wait until the node at this URL has got no log entry for ``QUIET_S``. Raises ``TimeoutError``."""
    index = None

    def is_quiet() -> bool:
        nonlocal index
        time.sleep(QUIET_S)
        before = index
        index = requests.get(f"{api}/v1/status?scope=monitor", timeout=60).json()["commit_index"]
        return bool(index == before)

    wait_until(is_quiet, "a log without new entries", 600)
