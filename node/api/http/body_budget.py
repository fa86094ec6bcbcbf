"""Limits on the bodies of requests: how long each may be, and how much memory all of them use together."""

from node.api.http.holding import take_or_refuse
from node.api.http.http_types import Identity, Operation
from node.api.http.problem_details import Problem
from node.util.capacity import Capacity, Holder

FREE_BYTES = 64 * 1024
"""Bytes of each body that do not count against the budget, because the connection limit already bounds them."""


PUBLIC_BYTES_MAX = 4_096
"""The limit for requests that need no token; it is enough for a login form."""
FORM_BYTES_MAX = 64 * 1024
LIMITED_BYTES_MAX = 1024 * 1024
"""The limit for limited clients, on routes that accept longer bodies from administrators."""


def body_bytes_max(route: Operation, identity: Identity) -> int | None:
    """Return how long the body of a request may be, None for the usual limit."""
    if route.scope is None:
        return PUBLIC_BYTES_MAX
    if route.is_form:
        return route.body_bytes_max or FORM_BYTES_MAX
    if route.body_bytes_max is None or not identity.is_limited:
        return route.body_bytes_max
    return min(route.body_bytes_max, LIMITED_BYTES_MAX)


def long_body_problem(bytes_max: int) -> Problem:
    """Return the refusal of a body that exceeds this limit."""
    hint = "send less at once"
    if bytes_max == LIMITED_BYTES_MAX:
        hint += (
            "; to load a larger file, an administrator must run qdns import, or qdns apply for a configuration"
        )
    return Problem("too_large", f"the body is longer than {bytes_max} bytes", hint)


class BodyMemory:
    """The memory that the body of one request holds of a ``Capacity``."""

    def __init__(self, capacity: Capacity, holder: Holder) -> None:
        self._capacity = capacity
        self._holder = holder
        self._held = 0

    def grow(self, length: int) -> None:
        """Count the length of the body that was read so far. Raises ``Problem``."""
        more = length - FREE_BYTES - self._held
        if more > 0:
            take_or_refuse(self._capacity, self._holder, more)
            self._held += more

    def release(self) -> None:
        """Return the memory."""
        if self._held:
            self._capacity.release(self._holder, self._held)
