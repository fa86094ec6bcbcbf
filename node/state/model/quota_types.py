"""Quotas of zones and clients: their limits and their defaults."""

from collections.abc import Mapping

import msgspec

from node.state.terms import QuotaKind

ALL = "*"
"""The name of the quota for all zones, or all clients, that have no limit of their own."""
LIMIT_MAX = 2**53
"""The highest limit: JSON has no larger exact numbers."""

DEFAULTS: Mapping[QuotaKind, Mapping[str, int]] = {
    "zone": {
        "records": 1_500_000,
        "bytes": 600_000_000,
        "services": 10_000,
        "endpoints": 20_000,
        "aliases": 500,  # one entry can add or delete them all, and must end well within an election timeout
        "leases": 5_000,
        "class_records": 5_000,
    },
    "client": {"writes_per_s": 200, "generated_records": 10_000},
}
"""The default limits. They decide which entries are accepted, so other values for zones need a new command format."""


class Quota(msgspec.Struct, frozen=True, omit_defaults=True):
    """The limits that an administrator has set for a zone or a client, which need not exist."""

    kind: QuotaKind
    name: str
    """A zone without the final dot; a token, a user, ``tsig:NAME`` or ``primary:ADDRESS``; or ``ALL``."""
    limits: tuple[tuple[str, int], ...] = ()
    """Some keys of ``DEFAULTS`` with their values, sorted."""

    @property
    def key(self) -> tuple[QuotaKind, str]:
        """Its key in the State."""
        return self.kind, self.name
