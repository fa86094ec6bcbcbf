"""The harm ``internal_zone_public``: every node serves every zone, also at its public addresses."""

from collections.abc import Iterator
from ipaddress import ip_address

from node.api.context import ApiContext
from node.api.review.outcome import Intent, Outcome
from node.api.waiting.nodes import find_dns_addresses
from node.state.event_values import format_some
from node.state.name_servers import is_internal
from node.util.addresses import host_of, is_host_name
from node.util.cancellation import until_cancelled
from node.zone.name import Name, format_name, from_text, is_within

_NEW_ZONE_EVENTS = ("zone.created", "zone.primaries_changed")
"""A new secondary zone has only the second event."""
_PLACEHOLDER_DOMAINS = tuple(map(from_text, ("test", "invalid", "localhost")))
"""The zones below these are for trials and catalogs, and have no secrets."""


def creates_first_private_zone(intent: Intent) -> bool:
    """Return whether the cluster gets its first zone with private names. An operator who has one is not asked again."""
    is_private = any(map(_has_private_names, intent.new_zones))
    return is_private and not any(map(_has_private_names, until_cancelled(intent.before.zones)))


def _has_private_names(zone: Name) -> bool:
    return is_internal(zone) and not any(is_within(zone, domain) for domain in _PLACEHOLDER_DOMAINS)


def iter_internal_zone_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the internal zones that a write has created, if strangers can query them."""
    context = outcome.context
    if context.has_zone_view:  # it must not learn the addresses of the nodes, and cannot change them
        return
    zones = (from_text(event.subject) for event in outcome.events if event.kind in _NEW_ZONE_EVENTS)
    internal = sorted({format_name(zone) for zone in zones if is_internal(zone)})
    if internal and (addresses := _find_public_addresses(context)):
        yield (
            f"{format_some(internal)}: the name is internal, but the nodes answer at public addresses "
            f"({format_some(addresses)}); to keep the records private, "
            "remove those from [dns] listen, or use a firewall"
        )


def _find_public_addresses(context: ApiContext) -> list[str]:
    """Return the public DNS addresses of all nodes, because each node serves every zone."""
    status = context.cluster.status()
    peers = status.other_members

    hosts = {host_of(address) for address in context.dns.server.addresses}
    for addresses in find_dns_addresses(context, peers).values():
        hosts.update(address.host for address in addresses)

    return sorted(host for host in hosts if not is_host_name(host) and ip_address(host).is_global)
