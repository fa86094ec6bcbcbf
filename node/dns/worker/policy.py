"""Settings that UDP workers get from the main process.

Workers import this module, so it imports only a few small ones.
"""

import ipaddress
from typing import Any, NamedTuple

from node.dns.cookie import RollingSecrets
from node.dns.rate_limit import LimiterSettings
from node.util.addresses import Network


class Policy(NamedTuple):
    """Rate limit, cookies and forwarding."""

    limiter: LimiterSettings | None = None
    cookie_secrets: tuple[bytes, ...] = ()
    """Fixed secrets, of which the first makes cookies. They are used if there is no ``cookie_master``."""
    cookie_master: bytes | None = None
    """Master secret of ``RollingSecrets``, which replace ``cookie_secrets``."""
    require_cookies: bool = False
    forward_for: tuple[Network, ...] = ()
    """Clients whose queries outside our zones are forwarded; the main process answers these queries."""
    client_subnet: bool = False
    nsid: str = ""
    """The server identifier (RFC 5001); without one, the main process answers queries for it."""

    def __repr__(self) -> str:
        """Leave out the secrets."""
        shown = {name: value for name, value in self._asdict().items() if not name.startswith("cookie_")}
        return f"Policy({shown})"

    def secrets_at(self, now_s: int, rolling: RollingSecrets | None) -> tuple[bytes, ...]:
        """Return the cookie secrets at a time; ``rolling`` comes from ``roll``."""
        return self.cookie_secrets if rolling is None else rolling.at(now_s)

    def roll(self) -> RollingSecrets | None:
        """Return the daily secrets, or None if the secrets are fixed."""
        return None if self.cookie_master is None else RollingSecrets(self.cookie_master)


def to_row(policy: Policy) -> dict[str, Any]:
    """Return a policy in a form that JSON can encode."""
    limiter = policy.limiter
    return {
        "limiter": None if limiter is None else limiter._asdict() | {"exempt": list(map(str, limiter.exempt))},
        "cookie_secrets": [secret.hex() for secret in policy.cookie_secrets],
        "cookie_master": None if policy.cookie_master is None else policy.cookie_master.hex(),
        "client_subnet": policy.client_subnet,
        "nsid": policy.nsid,
        "require_cookies": policy.require_cookies,
        "forward_for": list(map(str, policy.forward_for)),
    }


def from_row(row: dict[str, Any]) -> Policy:
    """Parse the result of ``to_row``. Raises ``ValueError``, ``KeyError`` or ``TypeError``."""
    limits = row["limiter"]
    master = row["cookie_master"]
    limiter = None if limits is None else LimiterSettings(**limits | {"exempt": _networks(limits["exempt"])})
    return Policy(
        limiter,
        tuple(map(bytes.fromhex, row["cookie_secrets"])),
        None if master is None else bytes.fromhex(master),
        bool(row["require_cookies"]),
        _networks(row["forward_for"]),
        bool(row["client_subnet"]),
        str(row["nsid"]),
    )


def _networks(texts: list[str]) -> tuple[Network, ...]:
    return tuple(ipaddress.ip_network(text) for text in texts)
