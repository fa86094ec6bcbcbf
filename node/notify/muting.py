"""Decides which events of services and of failed deliveries are not sent.

The end of a problem is muted only if its beginning was. If the beginning is no longer known, the end is sent.
A recovery during a hold for flapping ends nothing: the state machine reports it again when the hold is over.
"""

from math import inf
from typing import Literal

from node.notify.grouping import OUTAGE_EVENTS
from node.state.notification import event_name, event_phase, incident_key
from node.state.state import Event, State

MuteReason = Literal["maintenance", "drained", "first_verdict", "service_down", "repeated", "flapping"]
ABOUT_RECEIVERS = ("notification.failed", "notification.abandoned")
_MAY_BE_MUTED = (*OUTAGE_EVENTS, *ABOUT_RECEIVERS, "endpoint.left", "vote.cast", "vote.withdrawn")
_REPETITION_MS = 3_600_000


class MutedEvents:
    """Follows the problems of services through the events; each event is read once."""

    def __init__(self) -> None:
        self._next = 0
        self._reasons: dict[int, MuteReason] = {}
        """By the number of the event."""
        self._open: dict[tuple[str, str], MuteReason | None] = {}
        """Why each problem that has not ended is muted, by ``incident_key``; None if it was sent."""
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

    def _read_events(self, state: State) -> None:
        if self._next > state.events_next:  # the State was replaced by one with fewer events
            self._next = 0
            self._reasons.clear()
            self._open.clear()
            self._flapping.clear()
            self._wholly_down.clear()
            self._failed_at_ms.clear()

        first = first_number(state)
        older = []
        if self._next < first:
            older = sorted(number for number in state.older_events if number >= self._next)
        for number in (*older, *range(max(self._next, first), state.events_next)):
            event = find_event(state, number)
            if event and event_name(event) in _MAY_BE_MUTED and (reason := self._follow(state, number, event)):
                self._reasons[number] = reason
        self._next = state.events_next

        if len(self._reasons) > 2 * (len(state.events) + len(state.older_events)):
            self._reasons = {number: why for number, why in self._reasons.items() if find_event(state, number)}

    def _follow(self, state: State, number: int, event: Event) -> MuteReason | None:
        """Note the beginning or end of a problem; return why the event is muted."""
        if event.kind in ABOUT_RECEIVERS:
            return self._note_failed_delivery(event)

        phase = event_phase(event)
        key = incident_key(event)
        if phase == "resolved":
            return self._end(event)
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

    def _end(self, event: Event) -> MuteReason | None:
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

        self._flapping.discard(key)
        self._wholly_down.discard(key)
        return reason

    def _is_down(self, state: State, number: int, service: str) -> bool:
        """Return whether a service is down when its fail-open starts. If both begin together, fail-open comes first."""
        following = find_event(state, number + 1)
        goes_down = following is not None and (following.kind, following.subject) == ("service.down", service)
        return goes_down or ("service.up", service) in self._open


def find_event(state: State, number: int) -> Event | None:
    """Return the event with this number, or None if the State has dropped it."""
    return state.events.get(number) or state.older_events.get(number)


def first_number(state: State) -> int:
    """Return the number of the oldest event that the State still has."""
    return max(0, state.events_next - len(state.events))
