"""The badges of zones and services: pairs of a text and a tone of ``components.html.j2``."""

from collections import Counter
from itertools import starmap

from node.api.http.names import read_name
from node.api.record_index import natural_key
from node.api_types.builders.services import row_with_health
from node.api_types.services import EndpointRow
from node.api_types.zones import DelegationState, DelegationStatus, DsState
from node.cluster.delegation_checks import DelegationChecks
from node.health.endpoint_texts import OVERRIDE_TEXTS
from node.monitoring.delegations import delegation_status
from node.state.explanation_types import Condition, ServiceHealth
from node.state.health_report import health_of_service
from node.state.service_health import assess_level
from node.state.state import ServiceState, State
from node.state.zone_queries import is_catalog
from node.util.object_cache import cache_on_argument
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
_SEVERITY_RANKS = {severity: rank for rank, severity in enumerate(_SERVICE_TONES)}
_HEADLINES: dict[Condition, str] = {"down": "Down", "ipv4_down": "Down for IPv4", "failing": "Failing"}
_ENDPOINT_WORDS = (
    "up",
    "down",
    "undecided",
    "on hold",
    "not in DNS",
    "not in use",
    *OVERRIDE_TEXTS.values(),
    "unresolved",
)
"""In the order in which a badge counts them."""
_SIMPLER_WORDS = {
    "standby": "up",
    "new": "undecided",
    "waiting": "on hold",
    "flapping": "on hold",
    "short": "on hold",
}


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
    badge = frozen_badge(state, stored) if is_frozen else health_badge(state, stored)
    return [badge, ("Maintenance", "info")] if stored.is_in_maintenance else [badge]


def frozen_badge(state: State, stored: ServiceState) -> Badge:
    """Like ``health_badge``, on a node that learns of no new verdicts. It is never green."""
    text, tone = health_badge(state, stored)
    return f"{text} (frozen)", "" if tone == "ok" else tone


def health_badge(state: State, stored: ServiceState) -> Badge:
    """Return what DNS answers if that is not the usual, and how the endpoints are: "No address, 2 forced down"."""
    return _make_badge(stored, health_of_service(state, stored))


@cache_on_argument
def _make_badge(stored: ServiceState, health: ServiceHealth) -> Badge:
    if health.state == "checking":
        return "Not checked yet", ""
    if not stored.endpoints:
        return "No endpoints", ""
    if is_unchecked(health):
        return "Not checked", ""
    if health.state == "degraded" and assess_level(stored).state != "degraded":
        return "Pool degraded", "warn"  # its own rows would all count as up
    parts = [_find_headline(health), _count_endpoints(stored, health)]
    return ", ".join(filter(None, parts)), _SERVICE_TONES[health.severity]


def is_unchecked(health: ServiceHealth) -> bool:
    """Return whether a service is up only because nothing tests its answer: neither it, nor one of its pools."""
    return health.state == "up" and health.impact == "unknown"


def _find_headline(health: ServiceHealth) -> str:
    if health.fallback:
        return "Fallback answers"
    if not health.has_address:
        return "No address"
    return "No IPv4 address" if health.state == "no_address" else _HEADLINES.get(health.state, "")


def _count_endpoints(stored: ServiceState, health: ServiceHealth) -> str:
    """Return "2 of 3 up" if verdicts alone decide, or else a text such as "1 up, 1 drained"."""
    words = starmap(_endpoint_word, row_with_health(stored, health).shown_states)
    counts = Counter(sorted(words, key=_ENDPOINT_WORDS.index))
    if counts.keys() <= {"up", "down", "undecided"}:
        return f"{counts['up']} of {counts.total()} up"
    return ", ".join(f"{count} {word}" for word, count in counts.items())


def _endpoint_word(endpoint: EndpointRow, state: str) -> str:
    """Return how a badge counts an endpoint. It is up only if it is in DNS, or stands by to take over."""
    if state == "up" and not endpoint.published:
        return "not in DNS"
    return _SIMPLER_WORDS.get(state, state)


def count_failing_services(state: State) -> int:
    """Return the number of services whose health is a warning or worse."""
    return sum(
        health_of_service(state, stored).severity in ("critical", "warning")
        for stored in state.services.values()
    )


def rank_service(state: State, stored: ServiceState) -> tuple[int, bool, tuple[bytes, ...]]:
    """Return the key that sorts services: the worst first, those that are up last, and then by name."""
    health = health_of_service(state, stored)
    return _SEVERITY_RANKS[health.severity], health.state == "up", _name_key(stored)


@cache_on_argument
def _name_key(stored: ServiceState) -> tuple[bytes, ...]:
    return natural_key(stored.service.fqdn, from_left=True)
