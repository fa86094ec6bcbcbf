"""Free ports for tests."""

import os
import random
import socket
from collections.abc import Iterator

import pytest

from node.util.addresses import is_assigned

needs_ipv6 = pytest.mark.skipif(not is_assigned("::1"), reason="this machine has no ::1")

_FIRST = 10_000
_LAST = 32_000
_WORKERS_MAX = 11
_RANGE_PORTS = (_LAST - _FIRST) // _WORKERS_MAX


def _port_numbers() -> Iterator[int]:
    """Yield the ports of this test process, starting at a random one."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % _WORKERS_MAX
    start = random.SystemRandom().randrange(_RANGE_PORTS)
    while True:
        yield _FIRST + worker * _RANGE_PORTS + start
        start = (start + 1) % _RANGE_PORTS


_ports = _port_numbers()


def free_port() -> int:
    """Return a port that is free for UDP and TCP."""
    for _, port in zip(range(_RANGE_PORTS), _ports, strict=False):
        with socket.socket() as stream, socket.socket(type=socket.SOCK_DGRAM) as datagram:
            try:
                stream.bind(("", port))
                datagram.bind(("", port))
            except OSError:
                continue
        return port
    raise AssertionError("this machine has no free ports")


def free_ports(count: int) -> list[int]:
    """Return different ports."""
    return [free_port() for _ in range(count)]
