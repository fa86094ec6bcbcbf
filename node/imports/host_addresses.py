"""Finds the host names of imported zones that still lack addresses."""

from node.api_types.writes import MissingAddresses
from node.state.host_explanation import describe_host, host_status
from node.state.publishers import find_publisher, iter_publishers
from node.state.state import State
from node.zone.name import Name, format_name


def awaits_addresses(state: State, zones: set[Name]) -> bool:
    """Return whether a name of these zones lacks addresses that a later commit may give it."""
    for fqdn in state.whole.stale_publishers:
        stored = find_publisher(state, fqdn)
        if stored is None or stored.zone not in zones:
            continue
        if any(host.unresolved_ms or not host.addresses for host in stored.hosts.values()):
            return True
    return False


def list_missing_addresses(
    state: State, zones: set[Name], first_lookups: list[MissingAddresses]
) -> list[MissingAddresses]:
    """Return the host names of these zones that lack addresses.

    ``first_lookups`` tells why a name is pending, and whether only one of its families has failed.
    """
    rows = {(row.fqdn, row.host): row for row in first_lookups}
    for fqdn, stored in iter_publishers(state):
        # Clients look up the target of a CNAME themselves.
        if stored.definition.answer == "cname":
            for name, host in stored.hosts.items():
                rows.pop((format_name(fqdn), host.lookup or name), None)
        elif stored.zone in zones:
            for name, host in stored.hosts.items():
                status = host_status(host)
                if status != "resolved":
                    is_failure = status == "pending" or host.is_limited or fqdn in state.whole.stale_publishers
                    row = MissingAddresses(
                        format_name(fqdn), name, f"{name} {describe_host(name, host)}", is_failure
                    )
                    rows.setdefault((row.fqdn, host.lookup or name), row)
    return [rows[key] for key in sorted(rows)]
