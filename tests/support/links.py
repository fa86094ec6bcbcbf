"""Slow and lossy links between the machines of a lab.

``tc netem`` does the same, but many kernels lack it. Here, the router sends the packets between machines to a
process, which delays them and writes them back.
"""

import fcntl
import heapq
import json
import os
import random
import select
import struct
import subprocess
import sys
import time
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from ipaddress import IPv4Address
from typing import Final

from tests.support.netns import Lab, run_ip

_TABLE: Final = "99"
_DEVICE: Final = "links"
_TUNSETIFF = 0x400454CA
_IFF_TUN = 0x0001
_IFF_NO_PI = 0x1000
_PACKET_BYTES_MAX = 65_536


@dataclass(frozen=True)
class Link:
    """A link between two machines, the same in both directions."""

    round_trip_s: float
    jitter_s: float = 0.0
    """Maximum deviation of each direction's delay."""
    loss: float = 0.0
    """Probability that a packet is lost."""
    bits_s: float = 1e9
    queue_s: float = 0.2
    """Packets that would wait longer for a busy link are lost."""


class Links:
    """Applies links to a running lab until the end of the block; pairs of machines without a link are not delayed."""

    def __init__(self, lab: Lab, links: Mapping[tuple[int, int], Link]) -> None:
        self._lab = lab
        self._links = links

    def __enter__(self) -> None:
        if not self._links:
            return
        lab = self._lab
        directions = {
            f"{lab.address(source)} {lab.address(target)}": asdict(link)
            for pair, link in self._links.items()
            for source, target in (pair, pair[::-1])
        }
        command = ["ip", "netns", "exec", lab.router, sys.executable, "-m", "tests.support.links"]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(json.dumps(directions) + "\n")
        self._process.stdin.flush()
        assert self._process.stdout.readline() == "ready\n"
        run_ip("-n", lab.router, "link", "set", _DEVICE, "up")
        run_ip("-n", lab.router, "route", "add", "default", "dev", _DEVICE, "table", _TABLE)
        for direction in directions:
            source, target = direction.split()
            # Only packets from the machine itself: those written back come from the device.
            incoming = f"r{source.split('.')[2]}"
            run_ip(
                "-n", lab.router, "rule", "add", "from", source, "to", target, "iif", incoming, "table", _TABLE
            )

    def __exit__(self, *_: object) -> None:
        if self._links:
            self._process.kill()
            self._process.wait()


def _open_device() -> int:
    descriptor = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(descriptor, _TUNSETIFF, struct.pack("16sH", _DEVICE.encode(), _IFF_TUN | _IFF_NO_PI))
    return descriptor


class _Direction:
    """Packets from one machine to another: they stay in order."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._free_s = 0.0
        self._last_s = 0.0

    def arrival_s(self, size: int, now_s: float) -> float | None:
        """Return when a packet arrives, or None if it is lost."""
        link = self._link
        starts_s = max(now_s, self._free_s)
        if random.random() < link.loss or starts_s - now_s > link.queue_s:
            return None
        self._free_s = starts_s + 8 * size / link.bits_s
        delay_s = link.round_trip_s / 2 + random.uniform(-link.jitter_s, link.jitter_s)
        self._last_s = max(self._last_s, self._free_s + delay_s)
        return self._last_s


def _carry(device: int, directions: Mapping[bytes, _Direction]) -> None:
    waiting: list[tuple[float, int, bytes]] = []
    number = 0
    while True:
        timeout_s = max(0.0, waiting[0][0] - time.monotonic()) if waiting else None
        if select.select([device], [], [], timeout_s)[0]:
            packet = os.read(device, _PACKET_BYTES_MAX)
            direction = directions.get(packet[12:20])
            arrival_s = None if direction is None else direction.arrival_s(len(packet), time.monotonic())
            if arrival_s is not None:
                number += 1
                heapq.heappush(waiting, (arrival_s, number, packet))
        while waiting and waiting[0][0] <= time.monotonic():
            os.write(device, heapq.heappop(waiting)[2])


def _main() -> None:
    links = json.loads(sys.stdin.readline())
    directions = {
        b"".join(IPv4Address(each).packed for each in addresses.split()): _Direction(Link(**link))
        for addresses, link in links.items()
    }
    device = _open_device()
    print("ready", flush=True)
    _carry(device, directions)


if __name__ == "__main__":
    _main()
