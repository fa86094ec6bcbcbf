"""Limits on the bodies of requests: how long each may be, and how much memory all of them use together."""

import contextlib
from collections.abc import Callable, Iterator

from node.api.http.http_types import Identity, Operation
from node.api.http.problem_details import Problem

FREE_BYTES = 64 * 1024
"""Bytes of each body that do not count: the number of connections limits these."""


PUBLIC_BYTES_MAX = 4_096
"""The limit for requests that need no token; it is enough for a login form."""
FORM_BYTES_MAX = 64 * 1024
READER_BYTES_MAX = 1024 * 1024
"""The limit for clients that may only read, on routes that accept longer bodies."""


def body_bytes_max(route: Operation, identity: Identity) -> int | None:
    """Return how long the body of a request may be, None for the usual limit."""
    if route.scope is None:
        return PUBLIC_BYTES_MAX
    if route.is_form:
        return route.body_bytes_max or FORM_BYTES_MAX
    if route.body_bytes_max is None or identity.may_write:
        return route.body_bytes_max
    return min(route.body_bytes_max, READER_BYTES_MAX)


class BodyBudget:
    """Limits the memory of all request bodies together."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._bytes = 0

    @contextlib.contextmanager
    def reserve(self) -> Iterator[Callable[[int], None]]:
        """Yield a function that takes the length of the body read so far. It raises ``Problem`` at the limit."""
        reserved = 0

        def grow(size: int) -> None:
            nonlocal reserved
            more = max(0, size - FREE_BYTES) - reserved
            if more > self._bytes_max - self._bytes:
                raise Problem("busy", "too many large requests are in progress", "try again")
            self._bytes += more
            reserved += more

        try:
            yield grow
        finally:
            self._bytes -= reserved
