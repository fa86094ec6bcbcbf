"""The lines of the Activity lists: which events get one, and in which tone."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby, islice
from operator import attrgetter

from msgspec.structs import replace

from node.api_types.times import format_time
from node.dashboard.record_values import describe_values
from node.state.changes.audit_log import find_entry
from node.state.endpoints import endpoint_names
from node.state.state import AuditEntry, Event, State
from node.state.texts.events import event_text, verdict_evidence, with_subject
from node.state.texts.sentences import describe_event, describe_request
from node.state.texts.titles import find_service
from node.state.zone_view import find_readable_entry
from node.util.failures import Failures

EVENTS_READ_MAX = 5000

_DETAIL_KINDS = (
    "vote.",
    "incident.",
    "lease.",
    "push.succeeded",
    "user.logged_",
    "service.records_changed",
    "zone.refreshed",
)
"""Prefixes of kinds that are routine, or that only accompany another event."""
_VOTING_KINDS = ("verdict.changed", "node.votes_cleared")
"""Each of these gets a line of its own, even if they share a log entry."""
_TONES = {
    "service.down": "bad",
    "service.up": "ok",
    "zone.expired": "bad",
    "schedule.missed": "warn",
    "node.down": "warn",
    "node.up": "ok",
    "problem.ended": "ok",
}


@dataclass(frozen=True, slots=True)
class ActivityLine:
    """A change, failure or recovery."""

    index: int
    at: str | None
    text: str
    reason: str
    detail: str
    """In parentheses, such as why a check failed, or the data of records; may be empty."""
    tone: str
    """The tone "ok" for a recovery, "warn" or "bad" for a failure, else empty."""


def activity_lines(
    state: State, events: Iterable[Event], failures: Failures, *, service: str = ""
) -> Iterator[ActivityLine]:
    """Yield one line for each change or failure in the events.

    ``events`` must be ordered newest first. Votes and other routine events get no line. If these are only the
    events of a ``service``, requests about other objects are shown by their effect on it.
    """
    for index, group in groupby(islice(events, EVENTS_READ_MAX), attrgetter("index")):
        with failures.isolate(f"change {index}"):
            yield from entry_lines(state, list(group), service=service)


def entry_lines(
    state: State,
    events: Sequence[Event],
    is_wanted: Callable[[Event], bool] = lambda _cause: True,
    *,
    service: str = "",
) -> Iterator[ActivityLine]:
    """Yield the lines for the events of one log entry. ``is_wanted`` gets the event that a line would be about."""
    outages = {event.subject: event for event in events if event.kind == "service.down"}
    causes = _find_causes(events)
    # A client that is limited to zones may not read an entry that also changed other zones. It gets its events.
    entry = find_readable_entry(state, causes[0].index) if causes else None
    if entry is not None and service in ("", entry.request.subject.partition(" ")[0]):
        request = entry.request
        own = {"kind": request.kind, "subject": request.subject, "data": request.data}
        causes = [replace(causes[0], **own, actor=entry.actor, reason=entry.reason)]
    else:
        entry = None
    for cause in filter(is_wanted, causes):
        if is_routine(state, cause):
            continue
        text = describe_event(cause, state) if entry is None else describe_request(entry, state)
        outage = outages.pop(cause.subject.partition(" ")[0], None)
        if outage is not None and outage is not cause:
            text += f". {describe_event(outage)}"
        at = format_time(cause.at_ms)
        tone = _tone_of(outage or cause)
        reason = "" if cause.kind == "node.votes_cleared" else cause.reason  # its sentence has the reason
        detail = _detail_of(state, cause) or (describe_values(entry) if entry else "")
        yield ActivityLine(cause.index, at, text, reason, detail and f"({detail})", tone)


def is_routine(state: State, event: Event) -> bool:
    """Return whether an event is a vote, or only the new serial after a failover or new signatures."""
    is_serial = event.kind == "zone.changed" and not find_entry(state.whole.audit, event.index)
    return is_serial or event.kind == "vote.cast"


def event_summaries(entry: AuditEntry) -> list[str]:
    """Return the subject and text of each event of an audit entry that has a text."""
    texts = ((event.subject.removesuffix("."), event_text(event)) for event in entry.events)
    return [with_subject(subject, text) for subject, text in texts if text]


def _find_causes(events: Sequence[Event]) -> list[Event]:
    """Return the events of a log entry that led to its others, newest first."""
    told = [event for event in events if not event.kind.startswith(_DETAIL_KINDS)]
    told.sort(key=attrgetter("number"), reverse=True)
    if not told or told[-1].kind not in _VOTING_KINDS:
        return told[-1:]
    # A node sends its votes in batches, so one entry can decide on many endpoints. So can the loss of its votes.
    # The first check of a new endpoint is routine.
    return [
        event
        for event in told
        if event.kind in _VOTING_KINDS
        and (event.data.get("before"), event.data.get("after")) != ("undecided", "up")
    ]


def _detail_of(state: State, event: Event) -> str:
    if event.kind == "verdict.changed":
        return verdict_evidence(event.data)
    if event.kind == "service.changed":
        return event_text(event, endpoint_names([find_service(state, event)]))
    return ""


def _tone_of(event: Event) -> str:
    if event.kind == "verdict.changed":
        return {"up": "ok", "down": "warn"}.get(event.data.get("after", ""), "")
    if event.kind.endswith("failed"):
        return "warn"
    return _TONES.get(event.kind, "")
