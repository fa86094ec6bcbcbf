"""Looks up host names with the C library, and remembers the results that were slow to get.

If the first resolver in ``resolv.conf`` is silent, each lookup waits 5 seconds for the second one. That happens when a
site loses power, which is just when alerts and pushes are due. While lookups are quick, nothing is remembered.
"""

import socket
import time
from typing import Any

SLOW_S = 0.9
"""Seconds from which a lookup is slow. ``resolv.conf`` cannot set a timeout below one second."""
REMEMBERED_S = 60.0

_remembered: dict[tuple[str, int | None, int], tuple[float, list[Any]]] = {}
"""The monotonic time until which each result is used, and the result."""


def find_addresses(host: str, port: int | None, kind: socket.SocketKind) -> list[Any]:
    """Return the rows of ``socket.getaddrinfo``. This blocks, and raises ``OSError`` and ``UnicodeError``."""
    key = host, port, kind
    began_s = time.monotonic()
    until_s, rows = _remembered.get(key, (0.0, []))
    if began_s < until_s:
        return rows

    _remembered.pop(key, None)
    rows = socket.getaddrinfo(host, port, socket.AF_UNSPEC, kind)
    now_s = time.monotonic()
    if now_s - began_s >= SLOW_S:
        _remembered[key] = now_s + REMEMBERED_S, rows
    return rows


def forget_addresses(host: str, port: int | None, kind: socket.SocketKind) -> None:
    """Make the next lookup a real one. Call it when no address works, because the host may have moved."""
    _remembered.pop((host, port, kind), None)
