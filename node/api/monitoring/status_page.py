"""What the public status page shows. None of it has the name of a service, an address or a node."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Literal

from node.probe.history import Bar, uptime_percent
from node.state.apply.health_evaluation import current_selection
from node.state.model.status_page_types import Incident, StatusPage
from node.state.state import State, is_service
from node.zone.name import Name

PAST_MS = 90 * 86_400_000
INCIDENTS_SHOWN = 10
"""Limit for each of the lists of current, planned and past incidents. All that the cluster keeps would take 3 MB."""
UPDATES_SHOWN = 5
"""Limit for the updates of an incident; the latest are shown."""

Condition = Literal["up", "maintenance", "unknown", "degraded", "outage"]
_BEST_FIRST: tuple[Condition, ...] = ("up", "maintenance", "unknown", "degraded", "outage")


@dataclass(slots=True)
class PageCache:
    """The last rendered page. Anybody may ask for it, so most requests must cost no more than a copy."""

    key: object = None
    body: bytes = b""
    headers: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class ServiceStatus:
    """A service as visitors see it. ``days`` has the condition and a caption for each day, oldest first."""

    title: str
    condition: Condition
    percent: float | None
    days: list[tuple[Condition, str]]


@dataclass(frozen=True, slots=True)
class PublicStatus:
    """The contents of the page. Each list of incidents starts with those that matter most."""

    condition: Condition
    services: list[ServiceStatus]
    current: list[Incident]
    planned: list[Incident]
    past: list[Incident]


def public_status(
    state: State, page: StatusPage, days_of: Callable[[Name], Sequence[Bar]], now_ms: int, *, is_current: bool
) -> PublicStatus:
    """Combine the health checks with the incidents that people have reported.

    Without ``is_current``, the node gets no new verdicts, and its old ones must not pass for the present.
    """
    current, planned, past = [], [], []
    for incident in sorted((row.spec for row in state.incidents.values()), key=lambda spec: -spec.began_ms):
        ended_ms = incident.ended_ms(now_ms)
        if ended_ms is None and incident.start_ms > now_ms:
            planned.append(incident)
        elif ended_ms is None:
            current.append(incident)
        elif ended_ms > now_ms - PAST_MS:
            past.append(incident)
    services = []
    for entry in page.services:
        reported = [incident.impact for incident in current if entry.service in incident.services]
        checked = _checked_condition(state, entry.service) if is_current else "unknown"
        condition = _worst([checked, *reported])
        bars = days_of(entry.service)
        services.append(
            ServiceStatus(entry.title, condition, uptime_percent(bars), [_day(bar) for bar in bars])
        )
    overall = _worst([*(service.condition for service in services), *(incident.impact for incident in current)])
    current.sort(key=lambda incident: -_BEST_FIRST.index(incident.impact))
    return PublicStatus(overall, services, current, planned[::-1], past)


def _worst(conditions: Sequence[Condition]) -> Condition:
    return max(conditions, key=_BEST_FIRST.index, default="up")


def _checked_condition(state: State, fqdn: Name) -> Condition:
    """Return what users notice: a failed endpoint does not count while another one serves them."""
    if not is_service(state, fqdn):
        return "unknown"
    stored = state.services[fqdn]
    if stored.maintenance is not None and stored.maintenance.active:
        return "maintenance"
    if stored.is_down:
        return "outage"
    has_verdict = any(endpoint.verdict != "undecided" for _, endpoint in stored.endpoints)
    if not has_verdict and not stored.overrides:
        return "unknown"
    # ``is_down`` leaves out the endpoints that an operator has drained or forced down, which may be all.
    return "up" if current_selection(stored).counted else "outage"


def _day(bar: Bar) -> tuple[Condition, str]:
    date = f"{datetime.fromtimestamp(bar.start_s, UTC):%-d %b %Y}"
    if bar.down_s:
        minutes = -(-bar.down_s // 60)
        return "outage" if minutes >= 60 else "degraded", f"{date}: down for {minutes} min"
    if bar.maintenance_s:
        return "maintenance", f"{date}: maintenance"
    if bar.up_s or bar.degraded_s:
        return "up", f"{date}: no downtime recorded"
    return "unknown", f"{date}: no data"
