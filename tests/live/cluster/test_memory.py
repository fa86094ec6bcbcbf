"""A cluster with a memory limit is filled with data.

Most containers cannot create a control group. So each node sees a made-up one in a mount namespace of its own, and the
test does the kernel's part: it measures what the node's processes use.
"""

import contextlib
import re
import threading
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest
import requests

from tests.live.cluster.faulty_endpoints import Endpoint
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import START_S, Nodes
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]

LIMIT_BYTES = 260_000_000
FIRST = Lab.extra(1)
SECOND = Lab.extra(2)


class LimitedLab(Lab):
    """Machines whose root control group has a limit. That of ns3 is the smallest."""

    def command(self, number: int, *words: str) -> list[str]:
        # "ip netns exec" makes the mount namespace, with a new /sys.
        limit = LIMIT_BYTES if number == 3 else LIMIT_BYTES + 1_000_000
        script = (
            "mount -t tmpfs none /sys/fs/cgroup && mkdir /sys/fs/cgroup/memory && "
            f"echo {limit} | tee /sys/fs/cgroup/memory.max >/sys/fs/cgroup/memory/memory.limit_in_bytes && "
            'exec "$@"'
        )
        return super().command(number, "sh", "-c", script, "sh", *words)


def used_bytes(pid: int) -> int:
    """Return the memory of a process and its children that the kernel cannot take back, including shared memory."""
    total = 0
    with contextlib.suppress(OSError):
        sizes = re.findall(r"Pss_(?:Anon|Shmem): +(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text())
        total += 1024 * sum(map(int, sizes))
        command = Path(f"/proc/{pid}/cmdline").read_bytes()
        for children in Path(f"/proc/{pid}/task").glob("*/children"):
            for child in children.read_text().split():
                # Between vfork and exec, a child shows all memory of its parent as its own.
                if Path(f"/proc/{child}/cmdline").read_bytes() != command:
                    total += used_bytes(int(child))
    return total


@contextlib.contextmanager
def measuring(nodes: Nodes) -> Iterator[dict[int, int]]:
    """Yield the greatest use of each node so far."""
    peaks = dict.fromkeys(nodes.numbers, 0)
    ended = threading.Event()

    def measure() -> None:
        while not ended.wait(0.1):
            for number in nodes.numbers:
                with contextlib.suppress(KeyError):  # the node is down
                    peaks[number] = max(peaks[number], used_bytes(nodes.pid(number)))

    thread = threading.Thread(target=measure)
    thread.start()
    try:
        yield peaks
    finally:
        ended.set()
        thread.join()


def import_zone(nodes: Nodes, zone: str, records: int) -> requests.Response:
    file = f"@ 60 NS ns1.example.org.\n$GENERATE 1-{records} host-$ 60 A 192.0.2.1\n"
    return nodes.api("PUT", 1, f"/v1/zones/{zone}/file", data=file, timeout_s=180)


def put_address(nodes: Nodes, name: str, address: str = "192.0.2.7") -> requests.Response:
    path = f"/v1/zones/example.org/rrsets/{name}.example.org/A"
    return nodes.api("PUT", 2, path, json={"rdatas": [address]}, timeout_s=30)


def problems(nodes: Nodes) -> set[str]:
    return {row["code"] for row in nodes.api("GET", 1, "/v1/status", timeout_s=30).json()["problems"]}


def fill(nodes: Nodes) -> None:
    """Add ever smaller zones, then single records, until nothing fits."""
    numbers = count()
    for records in (60_000, 6_000, 600, 60):
        while (response := import_zone(nodes, f"zone{next(numbers)}.test", records)).ok:
            pass
        assert "not enough memory" in response.text
    while (response := put_address(nodes, f"name{next(numbers)}")).ok:
        pass
    assert response.status_code == 409
    assert "the limit of ns3 is 260.0 MB" in response.json()["detail"]


def test_full_cluster(tmp_path: Path) -> None:
    tmp_path.chmod(0o755)
    lab = LimitedLab(3)
    nodes = Nodes(lab, tmp_path / "cluster", [FIRST, SECOND], {})
    first = Endpoint(FIRST, 8080)
    second = Endpoint(SECOND, 8080)
    with contextlib.ExitStack() as stack:
        stack.callback(lab.stop)
        lab.start()
        stack.enter_context(lab.entered())
        for endpoint in (first, second):
            endpoint.start()
            stack.callback(endpoint.stop)
        stack.callback(nodes.stop)
        nodes.start()
        peaks = stack.enter_context(measuring(nodes))
        nodes.wait_ready()
        wait_until(lambda: nodes.everywhere({FIRST, SECOND}), "both endpoints are published", START_S)
        assert "memory_low" not in problems(nodes)
        assert "not enough memory" in import_zone(nodes, "huge.test", 1_000_000).text

        fill(nodes)
        assert "memory_low" in problems(nodes)
        first.stop()
        wait_until(lambda: nodes.everywhere({SECOND}), "failover works", START_S)
        assert put_address(nodes, "ns1", "192.0.2.54").ok
        assert import_zone(nodes, "zone0.test", 60_000).ok  # it changes nothing

        # The smallest voter still counts while it is down. It returns with a zone that the others have replaced.
        nodes.kill(3)
        nodes.wait_ready(1, 2)
        assert "ns3" in import_zone(nodes, "late.test", 60).json()["detail"]
        wait_until(lambda: nodes.api("DELETE", 1, "/v1/zones/zone0.test").ok, "a zone is deleted", START_S)
        wait_until(lambda: import_zone(nodes, "late.test", 60).ok, "writes continue", START_S)
        assert "memory_low" not in problems(nodes)
        assert import_zone(nodes, "other.test", 59_000).ok
        nodes.start(3)
        wait_until(
            lambda: nodes.everywhere({"192.0.2.1"}, name="host-59000.other.test"), "ns3 catches up", 3 * START_S
        )

        assert not any(map(nodes.has_ended, nodes.numbers))
        print(f"greatest use in bytes: {peaks}")
        assert all(LIMIT_BYTES / 3 < peak < LIMIT_BYTES for peak in peaks.values()), peaks
