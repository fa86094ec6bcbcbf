"""The harm ``name_server_missing``: a zone gets a name server that has no address in the cluster's own zones."""

from collections.abc import Iterator

from node.api.review.outcome import Advice, Intent, Outcome
from node.state.event_values import format_some
from node.state.model.command import ChangeZone, PutZone, StageImport
from node.state.model.command_types import AddRdatas, PutRRset
from node.state.name_servers import name_servers_at, own_addresses
from node.state.publishers import has_publisher
from node.state.state import State, ZoneView
from node.state.zone_queries import find_apex
from node.util.cancellation import until_cancelled
from node.zone.name import Name, format_name, from_wire
from node.zone.rrset import NS


def changes_name_servers(intent: Intent) -> bool:
    """Return whether an existing zone gets another name server."""
    return any(apex in intent.before.zones for apex, _ in _iter_new_servers(intent))


def iter_missing_server_warnings(outcome: Outcome) -> Iterator[str]:
    """Yield one warning for each such name server. A new zone has no visitors to lose, so there it is advice."""
    zones_by_server: dict[tuple[Name, bool], list[str]] = {}
    for apex, server in find_missing_servers(outcome):
        zones_by_server.setdefault((server, apex in outcome.before.zones), []).append(format_name(apex))
    for (server, is_harm), zones in sorted(zones_by_server.items()):
        text = (
            f"{format_name(server)} becomes a name server of {format_some(sorted(zones))}, but has no address "
            "in the cluster's zones; correct the name, or first give it an address"
        )
        yield text if is_harm else Advice(text)


def find_missing_servers(outcome: Outcome) -> list[tuple[Name, Name]]:
    """Return zone and name of the new name servers that resolvers cannot find."""
    after = outcome.after
    missing = []
    for apex, server in dict.fromkeys(_iter_new_servers(outcome.intent)):
        if apex not in after.zones or server not in name_servers_at(after.zones[apex], apex):
            continue
        # Imports and the creation of a zone tell what to do about a name server inside the new zone.
        if apex not in outcome.before.zones and find_apex(after, server) == apex:
            continue
        state = _state_with(outcome, server)
        if own_addresses(state, server) == [] and not has_publisher(state, server):
            missing.append((apex, server))
    return missing


def _state_with(outcome: Outcome, name: Name) -> State:
    """Return a State that has the zone of a name. A customer's trial lacks those of others, which it cannot change."""
    after = outcome.after
    home = find_apex(outcome.before, name)
    is_hidden = isinstance(after, ZoneView) and home is not None and home not in after.readable
    return outcome.before if is_hidden and len(home or b"") > len(find_apex(after, name) or b"") else after


def _iter_new_servers(intent: Intent) -> Iterator[tuple[Name, Name]]:
    """Yield zone and name of the name servers that a write gives to zones which lack them so far."""
    for step in until_cancelled(intent.steps):
        if isinstance(step, PutZone | ChangeZone | StageImport):
            zone = intent.before.zones.get(step.zone)
            for server in _iter_written_servers(step):
                if zone is None or server not in name_servers_at(zone, zone.name):
                    yield step.zone, server


def _iter_written_servers(step: PutZone | ChangeZone | StageImport) -> Iterator[Name]:
    if isinstance(step, PutZone):
        yield from step.settings.nameservers
        return
    yield from step.create.nameservers if step.create else ()
    for change in until_cancelled(step.changes):
        if isinstance(change, PutRRset | AddRdatas) and (change.rrset.type, change.rrset.name) == (
            NS,
            step.zone,
        ):
            yield from map(from_wire, change.rrset.rdatas)
