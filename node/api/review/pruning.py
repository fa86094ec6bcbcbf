"""The harms ``keys_deleted`` and ``name_server_pruned``: a file or an undo deletes what nobody has named."""

from collections.abc import Iterator

from node.api.review.outcome import Intent, Outcome
from node.api.review.rrsets import has_address
from node.state.model.command import DeleteService
from node.state.name_servers import name_servers_at
from node.state.state import State
from node.zone.name import Name, format_name


def prunes_signed_zone(intent: Intent) -> bool:
    """Return whether a file or an undo deletes a zone whose keys the cluster has."""
    return bool(_find_signed_zones(intent))


def iter_deleted_key_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the signed zones that a file or an undo deletes."""
    for zone in _find_signed_zones(outcome.intent):
        yield (
            f"{_culprit(outcome)} deletes the signed zone {format_name(zone)} with its DNSSEC keys, "
            "which no undo brings back"
        )


def prunes_name_server(intent: Intent) -> bool:
    """Return whether a file or an undo deletes a service that is a name server of its own zone."""
    return any(_iter_name_servers(intent))


def iter_pruned_server_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the deleted services that stay name servers, and have no address any more."""
    after = outcome.after
    for apex, server in _iter_name_servers(outcome.intent):
        if _is_name_server(after, apex, server) and not has_address(after.zones[apex], server):
            yield (
                f"{_culprit(outcome)} deletes the service {format_name(server)}, "
                f"which stays a name server of {format_name(apex)} without an address; "
                "keep the service, or give the name addresses"
            )


def _culprit(outcome: Outcome) -> str:
    return "--prune" if outcome.intent.has_purpose("apply") else "this change"


def _find_signed_zones(intent: Intent) -> list[Name]:
    deleted = intent.deleted_zones if intent.is_planned else ()
    return sorted(zone for zone in deleted if zone in intent.before.signing)


def _iter_name_servers(intent: Intent) -> Iterator[tuple[Name, Name]]:
    """Yield zone and name of the deleted services that are name servers of their zones."""
    for step in intent.steps if intent.is_planned else ():
        stored = intent.before.services.get(step.fqdn) if isinstance(step, DeleteService) else None
        if stored is not None and _is_name_server(intent.before, stored.zone, stored.service.fqdn):
            yield stored.zone, stored.service.fqdn


def _is_name_server(state: State, apex: Name, server: Name) -> bool:
    return apex in state.zones and server in name_servers_at(state.zones[apex], apex)
