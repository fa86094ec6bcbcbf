"""Lets a request hold a part of a ``Capacity``, or refuses it."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from node.api.http.problem_details import Problem
from node.util.capacity import Capacity, Holder, Shortage

_RETRY_S = 0.05


def shortage_problem(shortage: Shortage) -> Problem:
    """Return status 429 if the client has reached its own limit, and 503 if the node has."""
    headers = {"Retry-After": "1"}
    if shortage.is_own:
        return Problem("too_many_at_once", shortage.text, "wait until one of them has ended", headers=headers)
    return Problem("busy", shortage.text, "try again, or ask another node", headers=headers)


def take_or_refuse(capacity: Capacity, holder: Holder, amount: int = 1) -> None:
    """Take an amount, which the caller releases. Raises ``Problem``."""
    if shortage := capacity.take(holder, amount):
        raise shortage_problem(shortage)


class hold:  # noqa: N801 - used like a function, as ``contextlib.suppress`` is
    """Holds an amount during a ``with`` block. Raises ``Problem``."""

    def __init__(self, capacity: Capacity, holder: Holder, amount: int = 1) -> None:
        self._capacity = capacity
        self._holder = holder
        self._amount = amount

    def __enter__(self) -> None:
        take_or_refuse(self._capacity, self._holder, self._amount)

    def __exit__(self, *_error: object) -> None:
        self._capacity.release(self._holder, self._amount)


@asynccontextmanager
async def hold_when_free(capacity: Capacity, holder: Holder, wait_s: float) -> AsyncIterator[None]:
    """Hold one unit. Raises ``Problem`` if none becomes free within ``wait_s``."""
    until_s = time.monotonic() + wait_s
    while shortage := capacity.take(holder):
        if time.monotonic() >= until_s:
            raise shortage_problem(shortage)
        await asyncio.sleep(_RETRY_S)
    try:
        yield
    finally:
        capacity.release(holder)
