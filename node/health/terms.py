"""Terms that the API shows. ``qdns`` imports them at its start, so this module imports nothing."""

from typing import Literal

OverrideKind = Literal["drain", "up", "down"]


Mode = Literal["active-active", "active-standby"]


HostStatus = Literal["resolved", "pending", "unresolved"]


Reason = Literal[
    "up",
    "undecided",
    "new",
    "down",
    "kept",
    "standby",
    "flapping",
    "waiting",
    "drained",
    "forced up",
    "forced down",
    "unresolved",
]


HealthVerdict = Literal["up", "down", "undecided"]
