"""The Activity pages: what happened in sentences, all events, and the details of one log entry."""

from collections.abc import Iterator
from itertools import dropwhile, groupby
from operator import attrgetter

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Compute, Reply, Request
from node.api.http.problem_details import Problem
from node.api.http.query_params import read_count
from node.api.v1.event_filters import read_patterns
from node.api.v1.event_rows import event_rows
from node.api.v1.events import entry_row
from node.dashboard.layout import page, render_page
from node.dashboard.record_values import has_record
from node.dashboard.sentences import ActivityLine, entry_lines, event_summaries, is_routine
from node.dashboard.undo_offers import offers_undo
from node.state.changes.older_events import iter_kept_events
from node.state.notification import OBSERVATIONS, event_matches
from node.state.state import Event, State
from node.state.texts.sentences import describe_event
from node.state.zone_view import find_readable_entry
from node.util.cancellation import until_cancelled
from node.util.shell import quote_word
from node.util.text import has_any
from node.zone.name import search_spellings

LINES_SHOWN = 50
EVENTS_SHOWN = 100
ENTRIES_READ_MAX = 5000
"""A page ends after this number of log entries, however few of them match."""
TOPICS = {
    "": "Everything",
    "health": "Failures and recoveries",
    "zones": "Zones and records",
    "services": "Service changes",
    "dnssec": "DNSSEC",
    "cluster": "Nodes and settings",
}
_TOPICS_OF_NOUNS = {
    "verdict": "health",
    "problem": "health",
    "zone": "zones",
    "catalog": "zones",
    "import": "zones",
    "service": "services",
    "endpoint": "services",
    "maintenance": "services",
    "drain": "services",
    "schedule": "services",
    "dnssec": "dnssec",
}
_HEALTH_ENDINGS = (".up", ".down", "failed", "resolved", ".expired", ".abandoned", "_started", "_ended")


@page("/activity", accepts_zone_scopes=True)
def get_activity(context: ApiContext, request: Request) -> Reply:
    """Show one sentence for each change or failure, newest first; with ``at`` what a log entry changed."""
    index = read_count(request, "at", 0)
    if index:
        return Compute(lambda: _entry_page(context, request, index), kind="past")
    return _activity_page(context, request)


def _activity_page(context: ApiContext, request: Request) -> Response:
    state = context.state()
    topic = request.query.get("topic", "")
    if topic not in TOPICS:
        raise Problem("bad_request", f"topic={topic} is none of {', '.join(filter(None, TOPICS))}")
    spellings = search_spellings(request.query.get("q", "").strip())

    def is_wanted(cause: Event) -> bool:
        # An undo or a configuration file can be about any topic.
        is_general = cause.kind in ("change.undone", "configuration.applied") and topic != "health"
        has_words = _mentions(cause, spellings) or _has_changed(state, cause.index, spellings)
        return has_words and (is_general or topic in ("", _topic_of(cause)))

    lines: list[ActivityLine] = []
    undoable = set()
    older = None
    for count, (index, events) in enumerate(_iter_entries(state, request)):
        if len(lines) >= LINES_SHOWN or count == ENTRIES_READ_MAX:
            older = index + 1
            break
        with request.failures.isolate(f"change {index}"):
            own_lines = list(entry_lines(state, events, is_wanted))
            lines += own_lines
            if own_lines and _can_undo(state, index, request):
                undoable.add(index)
    return render_page(
        "activity.html.j2",
        context,
        request,
        part="activity",
        tab="activity",
        command="qdns event list --follow",
        lines=lines,
        older=older,
        topics=TOPICS,
        undoable=undoable,
    )


def _iter_entries(state: State, request: Request) -> Iterator[tuple[int, list[Event]]]:
    """Yield the index and the events of each log entry before the parameter ``before``, newest first."""
    before = read_count(request, "before", 0) or state.index + 1
    events = dropwhile(lambda event: event.index >= before, iter_kept_events(state))
    for index, group in groupby(until_cancelled(events), attrgetter("index")):
        yield index, list(group)


def _topic_of(event: Event) -> str:
    if not event.actor and event.kind.endswith(_HEALTH_ENDINGS):
        return "health"
    return _TOPICS_OF_NOUNS.get(event.kind.partition(".")[0], "cluster")


def _mentions(event: Event, spellings: frozenset[str]) -> bool:
    return has_any(f"{event.subject} {event.actor} {event.reason}".lower(), spellings)


def _has_changed(state: State, index: int, spellings: frozenset[str]) -> bool:
    """Return whether a word is in the records or the endpoints that a log entry has changed."""
    entry = find_readable_entry(state, index)
    if entry is None:
        return False
    return has_record(entry, spellings) or has_any(" ".join(event_summaries(entry)).lower(), spellings)


def _can_undo(state: State, index: int, request: Request) -> bool:
    entry = find_readable_entry(state, index)
    return entry is not None and offers_undo(state, entry, request.identity)


@page("/activity/events", accepts_zone_scopes=True)
def get_events(context: ApiContext, request: Request) -> Response:
    """Show the events, newest first. Votes and serials appear only if ``kind`` selects them."""
    return _events_page(context, request)


def _events_page(context: ApiContext, request: Request) -> Response:
    state = context.state()
    kind = request.query.get("kind", "").strip()
    patterns = read_patterns(kind)
    spellings = search_spellings(request.query.get("q", "").strip())
    shown: list[Event] = []
    older = None
    # A page ends between two log entries, because the link to the next one names an entry.
    for count, (index, events) in enumerate(_iter_entries(state, request)):
        if len(shown) >= EVENTS_SHOWN or count == ENTRIES_READ_MAX:
            older = index + 1
            break
        matches = (event for event in events if _mentions(event, spellings) and event_matches(event, patterns))
        shown += (event for event in matches if kind or not is_routine(state, event))
    return render_page(
        "events.html.j2",
        context,
        request,
        part="activity",
        tab="events",
        command=f"qdns event list --kind {quote_word(kind)}" if kind else "qdns event list --follow",
        events=event_rows(shown[: 2 * EVENTS_SHOWN], state),
        observations=OBSERVATIONS,
        node_names=list(state.voter_names),
        older=older,
        left_out=max(0, len(shown) - 2 * EVENTS_SHOWN),
        kinds=sorted({event.kind for event in state.events.values()}),
    )


def _entry_page(context: ApiContext, request: Request, index: int) -> Response:
    state = context.state()
    entry = entry_row(context, state, index)
    events = [event for event in iter_kept_events(state) if event.index == index]
    events.reverse()
    texts = [line.text for line in entry_lines(state, events)] or [describe_event(events[0], state)]
    title = texts[0] if len(texts) == 1 else f"{texts[0]}, and {len(texts) - 1} more"
    return render_page(
        "event.html.j2",
        context,
        request,
        part="activity",
        command=f"qdns event show {index}",
        entry=entry,
        title=title,
        can_undo=_can_undo(state, index, request),
        events=entry.events[:EVENTS_SHOWN],
        event_count=len(events),
    )
