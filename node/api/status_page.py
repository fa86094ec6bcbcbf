"""What the public status page shows of the services that the configuration names."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from node.state.state import ServiceState, State, events_since_ms, newest_events
from node.zone.name import Name, to_text

SPAN_MS = 30 * 86_400_000
CACHE_MS = 5_000
"""Anybody may read the page, so its content is made at most so often."""


@dataclass(frozen=True, slots=True)
class PublicStatus:
    """The state of a service, without names and addresses."""

    title: str
    word: str
    """up, degraded, down, maintenance or unknown"""
    percent: float | None
    """Share of the known time of the last 30 days in which an endpoint was up."""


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
    down_ms = _down_times(state, set(services.values()), since_ms, now_ms)
    rows = []
    for title, fqdn in services.items():
        known = state.services.get(fqdn)
        percent = None
        if known is not None and now_ms > since_ms:
            percent = 100 - 100 * down_ms[to_text(fqdn)] / (now_ms - since_ms)
        rows.append(PublicStatus(title, "unknown" if known is None else _word(known), percent))
    return rows


def _word(known: ServiceState) -> str:
    if known.maintenance is not None and known.maintenance.active:
        return "maintenance"
    if known.is_down:
        return "down"
    return "degraded" if any(each.verdict == "down" for _, each in known.endpoints) else "up"


def _down_times(state: State, fqdns: set[Name], since_ms: int, now_ms: int) -> dict[str, int]:
    """Return for how long each service was down, from the events back to ``since_ms``."""
    names = set(map(to_text, fqdns))
    down = {to_text(fqdn) for fqdn in fqdns if fqdn in state.services and state.services[fqdn].is_down}
    until_ms, found = dict.fromkeys(names, now_ms), dict.fromkeys(names, 0)
    for event in newest_events(state):
        if event.at_ms < since_ms:
            break
        if event.kind in ("service.down", "service.up") and event.subject in names:
            at_ms = min(event.at_ms, until_ms[event.subject])  # a clock may have been ahead
            if event.kind == "service.down":
                found[event.subject] += until_ms[event.subject] - at_ms
            until_ms[event.subject] = at_ms
            (down.discard if event.kind == "service.down" else down.add)(event.subject)
    for name in down:
        found[name] += until_ms[name] - since_ms
    return found
