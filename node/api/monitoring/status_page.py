"""What the public status page shows of the services that the configuration names."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import takewhile

from node.state.state import Event, ServiceState, State, events_since_ms, is_service, newest_events
from node.zone.name import Name, to_text

SPAN_MS = 30 * 86_400_000
CACHE_MS = 5_000
"""Anybody may read the page, so its content is reused for this many milliseconds."""
_KINDS = ("service.created", "service.down", "service.up", "verdict.changed")


@dataclass(frozen=True, slots=True)
class PublicStatus:
    """The state of a service, without names and addresses."""

    title: str
    word: str
    """The state in a word: up, degraded, down, maintenance or unknown."""
    percent: float | None
    """Share of ``known_ms`` in which an endpoint was up."""
    known_ms: int
    """The part of the last 30 days in which the service existed and its state is known."""


@dataclass(slots=True)
class StatusPage:
    """The services by their public titles; without any there is no page."""

    services: Mapping[str, Name] = field(default_factory=dict)
    _rows: list[PublicStatus] = field(default_factory=list)
    _made_at_ms: int = 0

    def rows(self, state: State, now_ms: int) -> list[PublicStatus]:
        """Return the state of each service."""
        if not 0 <= now_ms - self._made_at_ms < CACHE_MS:
            self._rows, self._made_at_ms = _statuses(state, self.services, now_ms), now_ms
        return self._rows


def _statuses(state: State, services: Mapping[str, Name], now_ms: int) -> list[PublicStatus]:
    since_ms = max(now_ms - SPAN_MS, events_since_ms(state) or now_ms)
    events = _events_by_service(state, set(map(to_text, services.values())), since_ms)
    rows = []
    for title, fqdn in services.items():
        stored = state.services[fqdn] if is_service(state, fqdn) else None
        if stored is None or _is_undecided(stored):
            rows.append(PublicStatus(title, "unknown" if stored is None else _word(stored), None, 0))
            continue
        up_ms, known_ms = _up_and_known_ms(stored, events[to_text(fqdn)], since_ms, now_ms)
        rows.append(PublicStatus(title, _word(stored), 100 * up_ms / known_ms if known_ms else None, known_ms))
    return rows


def _is_undecided(stored: ServiceState) -> bool:
    """Return whether nothing is known yet: no endpoint has a verdict or an override."""
    has_verdict = any(endpoint.verdict != "undecided" for _, endpoint in stored.endpoints)
    return not (has_verdict or stored.overrides or stored.is_down)


def _word(stored: ServiceState) -> str:
    if stored.maintenance is not None and stored.maintenance.active:
        return "maintenance"
    if stored.is_down:
        return "down"
    if _is_undecided(stored):
        return "unknown"
    return "degraded" if any(endpoint.verdict == "down" for _, endpoint in stored.endpoints) else "up"


def _events_by_service(state: State, fqdns: set[str], since_ms: int) -> dict[str, list[Event]]:
    """Return the events of some services since a time, newest first."""
    events: dict[str, list[Event]] = {fqdn: [] for fqdn in fqdns}
    for event in newest_events(state):
        if event.at_ms < since_ms:
            break
        if event.kind in _KINDS and event.data["service"] in events:
            events[event.data["service"]].append(event)
    return events


def _up_and_known_ms(stored: ServiceState, events: list[Event], since_ms: int, now_ms: int) -> tuple[int, int]:
    """Return for how long a service was up, and for how long its state was known.

    The time before its creation does not count. Nor does the time after it, until an endpoint is up or all are down.
    """
    changes = list(takewhile(lambda event: event.kind != "service.created", events))
    if len(changes) < len(events):  # the service was created within the span
        decided = [
            event for event in changes if event.kind == "service.down" or event.data.get("after") == "up"
        ]
        since_ms = decided[-1].at_ms if decided else now_ms
    # Go back from now: before a "service.up" the service was down, and before a "service.down" it was up.
    up_ms, until_ms, is_down = 0, now_ms, stored.is_down
    for event in changes:
        if event.kind in ("service.down", "service.up"):
            at_ms = min(max(event.at_ms, since_ms), until_ms)  # the clocks of nodes differ
            up_ms += 0 if is_down else until_ms - at_ms
            until_ms, is_down = at_ms, event.kind == "service.up"
    up_ms += 0 if is_down else max(0, until_ms - since_ms)
    return up_ms, max(0, now_ms - since_ms)
