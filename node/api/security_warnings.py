"""Warnings about writes that let others see or change more than the operator may expect."""

from collections.abc import Iterator
from ipaddress import ip_address
from itertools import takewhile

from node.api.context import ApiContext
from node.api.waiting.nodes import find_dns_addresses
from node.state.apply.health_evaluation import format_some
from node.state.name_servers import is_internal
from node.state.state import Event, State, iter_events_after
from node.util.addresses import host_of, is_host_name
from node.zone.name import from_text, plain

_NEW_ZONE_EVENTS = ("zone.created", "zone.primaries_changed")
"""A new secondary zone has only the second event."""


def iter_security_warnings(context: ApiContext, state: State, index: int) -> Iterator[str]:
    """Yield the warnings about the write at a log index. ``context`` is that of the client."""
    if context.has_zone_view:  # it must not learn of other zones, and cannot change the nodes
        return

    events = list(takewhile(lambda event: event.index == index, iter_events_after(state, index - 1)))
    yield from _iter_internal_zone_warnings(context, events)


def _iter_internal_zone_warnings(context: ApiContext, events: list[Event]) -> Iterator[str]:
    zones = (from_text(event.subject) for event in events if event.kind in _NEW_ZONE_EVENTS)
    internal = sorted({plain(zone) for zone in zones if is_internal(zone)})
    if internal and (addresses := _find_public_addresses(context)):
        yield (
            f"{format_some(internal)}: the name is internal, but the nodes answer at public addresses "
            f"({format_some(addresses)}); to keep the records private, remove those from [dns] listen, or use a firewall"
        )


def _find_public_addresses(context: ApiContext) -> list[str]:
    """Return the public DNS addresses of all nodes, because each node serves every zone."""
    status = context.cluster.status()
    peers = {peer.name: peer for peer in (*status.peers, *status.learners)}

    hosts = {host_of(address) for address in context.dns.server.addresses}
    for addresses in find_dns_addresses(context, peers).values():
        hosts.update(address.host for address in addresses)

    return sorted(host for host in hosts if not is_host_name(host) and ip_address(host).is_global)
