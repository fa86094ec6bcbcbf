"""Lets a request hold a part of a ``Capacity``, or refuses it."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager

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


@contextmanager
def hold(capacity: Capacity, holder: Holder, amount: int = 1) -> Iterator[None]:
    """Hold an amount. Raises ``Problem``."""
    take_or_refuse(capacity, holder, amount)
    try:
        yield
    finally:
        capacity.release(holder, amount)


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
