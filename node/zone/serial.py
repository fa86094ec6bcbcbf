"""Serial number arithmetic (RFC 1982)."""

from datetime import UTC, datetime
from typing import Literal

Policy = Literal["increment", "unixtime", "date", "keep"]
"""How a zone's next serial is chosen; ``keep`` uses the one that came with the change."""

MODULUS = 2**32
_HALF = 2**31
_YEAR_10000_MS = 253_402_300_800_000
"""The first time that ``datetime`` cannot hold, in milliseconds since 1970 UTC."""


def add(serial: int, increment: int) -> int:
    """Return the serial ``increment`` steps later (section 3.1). Raises ``ValueError`` above 2^31 - 1."""
    if not 0 <= increment < _HALF:
        raise ValueError(f"a serial can advance by 0 to {_HALF - 1}, not {increment}")
    return (serial + increment) % MODULUS


def is_newer(serial: int, other: int) -> bool:
    """Return whether ``serial`` is greater than ``other`` (section 3.2); False where that is undefined."""
    return serial != other and 0 < (serial - other) % MODULUS < _HALF


def next_serial(serial: int, policy: Policy, at_ms: int, given: int | None = None) -> int:
    """Return the policy's serial if it is newer, else the next number.

    ``at_ms`` is the entry's time, in milliseconds since 1970 UTC. ``given`` is the serial that came with the
    change, which the policy ``keep`` uses.
    """
    preferred: int | None = None
    if policy == "unixtime":
        preferred = at_ms // 1000 % MODULUS
    elif policy == "date" and 0 <= at_ms < _YEAR_10000_MS:
        preferred = int(f"{datetime.fromtimestamp(at_ms // 1000, UTC):%Y%m%d}00") % MODULUS
    elif policy == "keep" and given is not None and 0 <= given < MODULUS:
        preferred = given
    if preferred is not None and is_newer(preferred, serial):
        return preferred
    return add(serial, 1)
