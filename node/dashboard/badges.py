"""The badges of zones and services: pairs of a text and a tone of ``components.html.j2``."""

from collections import Counter
from collections.abc import Sequence

from node.api.http.names import read_name
from node.api_types.zones import DelegationState, DelegationStatus, DsState
from node.cluster.delegation_checks import DelegationChecks
from node.monitoring.delegations import delegation_status
from node.state.endpoints import counted_states, drained_keys
from node.state.service_health import assess_service
from node.state.state import ServiceState, State, is_catalog
from node.zone.name import Name
from node.zone.zone import Zone

Badge = tuple[str, str]
DELEGATION_BADGES: dict[DelegationState, Badge] = {
    "delegated": ("Delegated", "ok"),
    "lame": ("Lame delegation", "bad"),
    "differs": ("Delegation differs", "warn"),
    "elsewhere": ("Delegated elsewhere", "info"),
    "missing": ("Not delegated", "info"),
    "internal": ("Internal", ""),
    "unknown": ("Delegation unknown", ""),
}
_DS_BADGES: dict[DsState, Badge] = {
    "matches": ("DS matches", "ok"),
    "missing": ("No DS at the parent", "warn"),
    "wrong": ("Wrong DS", "bad"),
}
_SERVICE_TONES = {"critical": "bad", "warning": "warn", "note": "info", "ok": "ok"}
_judged: dict[Name, tuple[ServiceState, bool]] = {}
"""The last judged state of each service, and whether it is failing. Every page counts them, some in the event loop."""


def zone_badges(checks: DelegationChecks, state: State, zone_name: str) -> list[Badge]:
    """Return the badges in the header of a zone's pages."""
    zone = state.zones.get(read_name(zone_name))
    if zone is None:
        return []
    return (
        source_badges(state, zone)
        + signing_badges(state, zone)
        + parent_badges(delegation_status(checks, state, zone))
    )


def source_badges(state: State, zone: Zone) -> list[Badge]:
    """Return where the records of a zone come from, unless they are edited here."""
    badges = [("Catalog", "")] if is_catalog(state, zone.name) else []
    secondary = state.secondary_zones.get(zone.name)
    if secondary is None:
        return badges
    badges.append(("Secondary", ""))
    if secondary.status == "expired":
        badges.append(("Expired", "bad"))
    elif secondary.status == "empty":
        badges.append(("Not transferred yet", "bad" if secondary.failures else "warn"))
    elif secondary.failures:
        badges.append(("Refresh failed", "warn"))
    return badges


def signing_badges(state: State, zone: Zone) -> list[Badge]:
    """Return the DNSSEC state of a zone; nothing if it is not signed."""
    signing = state.signing.get(zone.name)
    if signing is None:
        return [("Signed elsewhere", "")] if zone.is_signed else []
    if signing.step == "signing":
        return [("Signing in progress", "warn")]
    if signing.step in ("withdraw-ds", "unsign"):
        return [("Turning DNSSEC off", "warn")]
    badges = [("Signed", "ok")]
    if signing.step != "signed":
        badges.append(("Key rollover", ""))
    return badges


def parent_badges(status: DelegationStatus | None) -> list[Badge]:
    """Return the state of a zone's delegation, and of its DS if that is known and matters."""
    if status is None:
        return []
    badges = [DELEGATION_BADGES[status.state]]
    return [*badges, _DS_BADGES[status.ds]] if status.ds in _DS_BADGES else badges


def service_badges(state: State, fqdn: str, *, is_frozen: bool) -> list[Badge]:
    """Return the badges in the header of a service's pages."""
    stored = state.services.get(read_name(fqdn))
    if stored is None:
        return []
    badge = frozen_badge(stored) if is_frozen else health_badge(stored)
    return [badge, ("Maintenance", "info")] if stored.is_in_maintenance else [badge]


def frozen_badge(stored: ServiceState) -> Badge:
    """Like ``health_badge``, on a node that learns of no new verdicts. It is never green."""
    text, tone = health_badge(stored)
    return f"{text} (frozen)", "" if tone == "ok" else tone


def health_badge(stored: ServiceState) -> Badge:
    """Return how many endpoints of a service are up, such as "2 of 3 up" or "1 up, 1 drained"."""
    drained = drained_keys(stored)
    verdicts = ["drained" if key in drained else row.verdict for key, row in counted_states(stored).items()]
    if not verdicts:
        return "No endpoints", ""
    text = _count_verdicts(verdicts)
    health = assess_service(stored)
    if not health.has_address and "down" not in verdicts:
        text = f"No address, {text}" if drained else "No address"
    elif unresolved := sum(bool(host.unresolved_ms) for host in stored.hosts.values()):
        text += (
            f", {unresolved} unresolved"  # such a name keeps its last addresses for an hour, and they may be up
        )
    return ("Not checked yet", "") if health.state == "checking" else (text, _SERVICE_TONES[health.severity])


def _count_verdicts(verdicts: Sequence[str]) -> str:
    counts = Counter(sorted(verdicts, key=("up", "down", "undecided", "drained").index))
    if not counts["drained"]:
        return f"{counts['up']} of {len(verdicts)} up"
    return ", ".join(f"{count} {word}" for word, count in counts.items())


def count_failing_services(state: State) -> int:
    """Return the number of services whose health is a warning or worse."""
    if len(_judged) > 2 * len(state.whole.services):  # most of them have been deleted
        _judged.clear()
    count = 0
    for fqdn, stored in state.services.items():
        judged, is_failing = _judged.get(fqdn, (None, False))
        if judged is not stored:
            is_failing = assess_service(stored).severity in ("critical", "warning")
            _judged[fqdn] = stored, is_failing
        count += is_failing
    return count
