"""Decides which events of services and of failed deliveries are not sent.

The end of a problem is muted only if its beginning was. If the beginning is no longer known, the end is sent.
A recovery during a hold for flapping ends nothing: the state machine reports it again when the hold is over.
Whether an incident replaces an event differs between receivers, so for that only the beginnings are noted here.
"""

from math import inf
from typing import Literal

from node.notify.grouping import OUTAGE_EVENTS
from node.state.notification import event_name, event_phase, incident_key
from node.state.state import Event, State

MuteReason = Literal["maintenance", "drained", "first_verdict", "service_down", "repeated", "flapping"]
ABOUT_RECEIVERS = ("notification.failed", "notification.abandoned")
REPLACED_BY_INCIDENTS = (*OUTAGE_EVENTS, "endpoint.left")
_MAY_BE_MUTED = (*REPLACED_BY_INCIDENTS, *ABOUT_RECEIVERS, "vote.cast", "vote.withdrawn")
_REPETITION_MS = 3_600_000


class MutedEvents:
    """Follows the problems of services through the events; each event is read once."""

    def __init__(self) -> None:
        self._next = 0
        self._reasons: dict[int, MuteReason] = {}
        """By the number of the event."""
        self._open: dict[tuple[str, str], MuteReason | None] = {}
        """Why each problem that has not ended is muted, by ``incident_key``; None if it was sent."""
        self._open_since: dict[tuple[str, str], tuple[int, ...]] = {}
        """The log indexes at which each problem in ``_open`` was sent, or sent again."""
        self._beginnings: dict[int, tuple[int, ...]] = {}
        """The same for the problems that have ended, by the number of the end."""
        self._flapping: set[tuple[str, str]] = set()
        """The problems in ``_open`` that a hold has kept from ending."""
        self._wholly_down: set[tuple[str, str]] = set()
        """The outages in ``_open`` that were sent as those of the whole service, not only of IPv4."""
        self._failed_at_ms: dict[tuple[str, str], int] = {}
        """The time of the latest event about a failed delivery, by its kind and receiver."""

    def find_reason(self, state: State, number: int) -> MuteReason | None:
        """Return why the event with this number is not sent, or None."""
        if self._next != state.events_next:
            self._read_events(state)
        return self._reasons.get(number)

    def find_beginnings(self, state: State, number: int, event: Event) -> tuple[int, ...]:
        """Return the log indexes at which the alert of an event began; 0 if that is no longer known."""
        if self._next != state.events_next:
            self._read_events(state)
        return self._beginnings.get(number, (0,)) if event_phase(event) == "resolved" else (event.index,)

    def _read_events(self, state: State) -> None:
        if self._next > state.events_next:  # the State was replaced by one with fewer events
            self._next = 0
            self._reasons.clear()
            self._open.clear()
            self._open_since.clear()
            self._beginnings.clear()
            self._flapping.clear()
            self._wholly_down.clear()
            self._failed_at_ms.clear()

        for number in list_numbers_since(state, self._next):
            event = find_event(state, number)
            if event and event_name(event) in _MAY_BE_MUTED and (reason := self._follow(state, number, event)):
                self._reasons[number] = reason
        self._next = state.events_next

        self._reasons = _without_dropped(state, self._reasons)
        self._beginnings = _without_dropped(state, self._beginnings)

    def _follow(self, state: State, number: int, event: Event) -> MuteReason | None:
        """Note the beginning or end of a problem; return why the event is muted."""
        if event.kind in ABOUT_RECEIVERS:
            return self._note_failed_delivery(event)

        phase = event_phase(event)
        key = incident_key(event)
        if phase == "resolved":
            return self._end(number, event)
        if (
            event.data.get("cause") == "maintenance_ended"
            and self._open.get(key, "maintenance") != "maintenance"
        ):
            return "repeated"  # the problem began before the maintenance

        if "widened" in event.data and key in self._wholly_down:
            return "repeated"  # receivers were not told that IPv6 worked meanwhile

        reason: MuteReason | None = None
        if "drained" in event.data:
            reason = "drained"
        elif "maintenance" in event.data:
            reason = "maintenance"
        elif event.kind == "service.fail_open_started" and self._is_down(state, number, event.subject):
            reason = "service_down"

        was_sent = key in self._open and self._open[key] is None
        if was_sent and key in self._flapping:
            return "flapping"
        if phase == "problem" and not was_sent:
            self._open[key] = reason
        if phase == "problem" and reason in (None, "service_down"):
            self._open_since[key] = (*self._open_since.get(key, ()), event.index)
        if event.kind == "service.down" and reason is None and "family" not in event.data:
            self._wholly_down.add(key)
        return reason

    def _note_failed_delivery(self, event: Event) -> MuteReason | None:
        """Mute the event if its receiver had one of the same kind within the preceding hour.

        The news that A has failed may fail at B, which is news for A again, and so on without end.
        """
        key = event.kind, event.subject
        previous_ms = self._failed_at_ms.get(key, -inf)
        self._failed_at_ms[key] = event.at_ms
        # The times come from different nodes, so the previous one may lie in the future.
        return "repeated" if abs(event.at_ms - previous_ms) < _REPETITION_MS else None

    def _end(self, number: int, event: Event) -> MuteReason | None:
        fail_open = ("service.fail_open_ended", event.subject)
        if event.kind == "service.up" and self._open.get(fail_open) == "service_down":
            self._open[fail_open] = None  # the title of this event says that fail-open continues

        key = incident_key(event)
        is_first_verdict = event.data.get("before") == "undecided"
        reason = self._open.pop(key, "first_verdict" if is_first_verdict else None)
        if event.data.get("hold") == "flapping":
            self._open[key] = reason
            self._flapping.add(key)
            return "flapping"

        if key in self._open_since:
            self._beginnings[number] = self._open_since.pop(key)
        self._flapping.discard(key)
        self._wholly_down.discard(key)
        return reason

    def _is_down(self, state: State, number: int, service: str) -> bool:
        """Return whether a service is down when its fail-open starts. If both begin together, fail-open comes first."""
        following = find_event(state, number + 1)
        goes_down = following is not None and (following.kind, following.subject) == ("service.down", service)
        return goes_down or ("service.up", service) in self._open


def _without_dropped[T](state: State, by_number: dict[int, T]) -> dict[int, T]:
    """Forget the events that the State has dropped, once they are many."""
    if len(by_number) <= 2 * (len(state.events) + len(state.older_events)):
        return by_number
    return {number: value for number, value in by_number.items() if find_event(state, number)}


def list_numbers_since(state: State, since: int) -> list[int]:
    """Return the numbers of the events that the State still has, from ``since`` on."""
    first = first_number(state)
    older = sorted(number for number in state.older_events if number >= since) if since < first else []
    return [*older, *range(max(since, first), state.events_next)]


def find_event(state: State, number: int) -> Event | None:
    """Return the event with this number, or None if the State has dropped it."""
    return state.events.get(number) or state.older_events.get(number)


def first_number(state: State) -> int:
    """Return the number of the oldest event that the State still has."""
    return max(0, state.events_next - len(state.events))
