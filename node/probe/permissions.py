"""Decides where a health check may go."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from node.health.check import Check
from node.health.service import EndpointAddress, HostName
from node.util.addresses import Network, is_in
from node.util.egress import EgressPolicy


@dataclass(frozen=True, slots=True)
class CheckPermissions:
    """The egress policy, and the ``networks`` of this node's credentials and programs by name."""

    egress: EgressPolicy = field(default_factory=EgressPolicy)
    credentials: Mapping[str, Sequence[Network]] = field(default_factory=dict)
    programs: Mapping[str, Sequence[Network]] = field(default_factory=dict)

    def refusal(self, check: Check, address: EndpointAddress, *, is_limited: bool) -> str | None:
        """Return why a check may not probe an address, or None. ``is_limited``: a limited client defined it.

        For a host name, only the rules that hold for all addresses apply; ask again for each of its addresses.
        """
        for part in check.parts:
            if reason := self.refusal(part.check, address, is_limited=is_limited):
                return reason
        if check.kind in ("composite", "push", "none"):  # they send nothing themselves
            return None
        if (
            is_limited
            and not isinstance(address, HostName)
            and (reason := self.egress.refusal(address, check.port))
        ):
            return f"forbidden in checks of limited clients: {reason}"
        if check.kind == "exec" and check.command in self.programs:  # a program may hold secrets, too
            table, networks = f"[checks.exec.{check.command}]", self.programs[check.command]
        elif check.credentials in self.credentials:
            table, networks = f"[checks.credentials.{check.credentials}]", self.credentials[check.credentials]
        else:
            return None
        if networks and not isinstance(address, HostName) and not is_in(address, networks):
            return f"{address} is not in the networks of {table}; an administrator can add it"
        if is_limited and not networks:
            return f"forbidden in checks of limited clients: {table} has no networks; an administrator can add them"
        return None
