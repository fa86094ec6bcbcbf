"""What a write did to services, for its response: other entries may be applied before the response is made."""

from collections.abc import Collection

from msgspec.structs import replace

from node.state.changes.audit import object_changes, read_changes
from node.state.changes.audit_log import find_entry
from node.state.changes.service_kinds import MAINTENANCE, OVERRIDE
from node.state.event_queries import iter_events_after
from node.state.state import ServiceState, State
from node.zone.name import Name, from_text


def services_after_write(state: State, index: int, fqdns: Collection[Name]) -> dict[Name, ServiceState]:
    """Return those of the services that still exist, as the entry at this log index left them.

    This holds for ``published``, and for the overrides and the maintenance that the entry changed. All else is current.
    """
    services = {fqdn: state.services[fqdn] for fqdn in fqdns if fqdn in state.services}
    if state.index == index:
        return services

    for event in reversed(list(iter_events_after(state, index))):
        if event.kind == "service.records_changed" and (fqdn := from_text(event.subject)) in services:
            added = event.data.get("published", "").split()
            removed = event.data.get("withdrawn", "").split()
            kept = [address for address in services[fqdn].published if address not in added]
            services[fqdn] = replace(services[fqdn], published=(*kept, *removed))

    entry = find_entry(state.whole.audit, index)
    for change in () if entry is None else object_changes(read_changes(entry)):
        if change.kind is MAINTENANCE and change.key in services:
            services[change.key] = replace(services[change.key], maintenance=change.after)
        elif change.kind is OVERRIDE and change.key[0] in services:
            fqdn, address = change.key
            others = [(other, override) for other, override in services[fqdn].overrides if other != address]
            own = [] if change.after is None else [(address, change.after)]
            services[fqdn] = replace(services[fqdn], overrides=(*others, *own))
    return services
