"""Terms that the API shows. ``qdns`` imports them at its start, so this module imports nothing."""

from typing import Literal

SigningStep = Literal[
    "signing",
    "signed",
    "add-signatures",
    "spread-signatures",
    "publish",
    "replace-ds",
    "withdraw-key",
    "resign",
    "retire",
    "withdraw-ds",
    "unsign",
]


DeliveryWord = Literal["idle", "synced", "partial", "behind", "failing", "paused"]


Alerts = Literal["incidents", "events"]
"""How a receiver hears of failed servers and services."""

QuotaKind = Literal["zone", "client"]

UNWRITABLE = "unwritable"
"""The code for records that are right on a push target, which would refuse to change them."""

CHANGES_ARE_PUSHED = "recent changes are pushed"
"""How a report begins if only the zones of a first push or a refresh are left. The log has no field for that."""

NODE_HALTED = "node halted"
"""The reason with which the leader clears the votes of a node that has halted, for example with a full disk."""

Severity = Literal["info", "warning", "critical"]
"""The severity of an event, from the lowest to the highest."""

SINGLE_KEY = "cluster"
"""The key of an object of which a cluster has only one, such as its settings."""
