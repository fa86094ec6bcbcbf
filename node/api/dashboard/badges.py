"""The badges of zones and services: pairs of a text and a tone of ``components.html.j2``."""

from node.api.http.names import read_name
from node.state.state import ServiceState, State, is_service

Badge = tuple[str, str]


def zone_badges(state: State, zone_name: str) -> list[Badge]:
    """Return the badges in the header of a zone's pages."""
    zone = state.zones.get(read_name(zone_name))
    return [("Signed", "ok")] if zone is not None and zone.is_signed else []


def service_badges(state: State, fqdn: str) -> list[Badge]:
    """Return the badges in the header of a service's pages."""
    stored = state.services.get(read_name(fqdn))
    if stored is None:
        return []
    is_frozen = stored.maintenance is not None and stored.maintenance.active
    return [health_badge(stored), ("Maintenance", "info")] if is_frozen else [health_badge(stored)]


def health_badge(stored: ServiceState) -> Badge:
    """Return how many endpoints of a service are up, such as "2 of 3 up"."""
    verdicts = [endpoint.verdict for _, endpoint in stored.endpoints]
    if not verdicts:
        return "No endpoints", ""
    text = f"{verdicts.count('up')} of {len(verdicts)} up"
    if stored.is_down:
        return text, "bad"
    if "down" in verdicts:
        return text, "warn"
    return (text, "ok") if "up" in verdicts else ("Not checked yet", "")


def count_failing_services(state: State) -> int:
    """Return the number of services that are down or have an endpoint that is."""
    return sum(
        is_service(state, fqdn)
        for fqdn, stored in state.services.items()
        if stored.is_down or any(endpoint.verdict == "down" for _, endpoint in stored.endpoints)
    )
