"""The harms ``keys_deleted`` and ``name_server_pruned``: ``apply --prune`` deletes what nobody has named."""

from collections.abc import Iterator

from node.api.review.outcome import Intent, Outcome
from node.api.review.records import has_address
from node.state.model.command import Command, DeleteService, DeleteZone
from node.state.name_servers import name_servers_at
from node.state.state import State
from node.zone.name import Name, format_name


def prunes_signed_zone(intent: Intent) -> bool:
    """Return whether a file deletes a zone whose keys the cluster has."""
    return bool(_find_signed_zones(intent))


def iter_deleted_key_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the signed zones that a file deletes."""
    for zone in _find_signed_zones(outcome.intent):
        yield f"--prune deletes the signed zone {format_name(zone)} with its DNSSEC keys, which no undo brings back"


def prunes_name_server(intent: Intent) -> bool:
    """Return whether a file deletes a service that is a name server of its own zone."""
    return any(_iter_name_servers(intent))


def iter_pruned_server_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the deleted services that stay name servers, and have no address any more."""
    after = outcome.after
    for apex, server in _iter_name_servers(outcome.intent):
        if _is_name_server(after, apex, server) and not has_address(after.zones[apex], server):
            yield (
                f"--prune deletes the service {format_name(server)}, which stays a name server of {format_name(apex)} "
                "without an address; add the service or its addresses to the file"
            )


def _steps_of_file(intent: Intent) -> list[Command]:
    """Return the steps of an ``apply``. Any other client names the zone or service that it deletes."""
    return intent.steps if intent.has_purpose("apply") else []


def _find_signed_zones(intent: Intent) -> list[Name]:
    deleted = (step.zone for step in _steps_of_file(intent) if isinstance(step, DeleteZone))
    return [zone for zone in deleted if zone in intent.before.signing]


def _iter_name_servers(intent: Intent) -> Iterator[tuple[Name, Name]]:
    """Yield zone and name of the deleted services that are name servers of their zones."""
    for step in _steps_of_file(intent):
        stored = intent.before.services.get(step.fqdn) if isinstance(step, DeleteService) else None
        if stored is not None and _is_name_server(intent.before, stored.zone, stored.service.fqdn):
            yield stored.zone, stored.service.fqdn


def _is_name_server(state: State, apex: Name, server: Name) -> bool:
    return apex in state.zones and server in name_servers_at(state.zones[apex], apex)
