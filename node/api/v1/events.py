"""/v1/events, /v1/explain."""

from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice

import msgspec
from starlette.responses import Response

from node.api.auth.authentication import may_still_read
from node.api.context import ApiContext
from node.api.http.http_types import (
    Compute,
    EventStream,
    Parameter,
    Reply,
    Request,
    json_response,
)
from node.api.http.json_encoding import as_dict
from node.api.http.names import read_name, read_type
from node.api.http.problem_details import Problem
from node.api.http.query_params import TIME, read_limit, read_period
from node.api.http.routes import LIMIT, Route
from node.api.v1.classes import read_client
from node.api.v1.event_filters import SERVICE, ZONE, read_kinds, read_service, read_zone, require_service
from node.api.v1.event_rows import event_rows
from node.api.waiting.caches import seconds_of_longer_ttl
from node.api_types.builders.entry_details import UnknownEntry, entry_details
from node.api_types.events import EventPage, LogEntry
from node.api_types.explanations import ExplanationRow
from node.api_types.times import format_time
from node.dns.explain import explain
from node.health.service import canonical_address
from node.state.apply.classes import iter_class_rrsets
from node.state.changes.older_events import iter_kept_events
from node.state.event_queries import has_gap, iter_events_after, oldest_event_number
from node.state.explanation_types import Line
from node.state.notification import event_matches
from node.state.service_explanation import explain_address
from node.state.state import Event, State
from node.util.cancellation import until_cancelled
from node.util.text import format_further_wait, is_whole_number
from node.zone.name import Name
from node.zone.rrset import RRset


@Route(
    "GET",
    "/v1/explain",
    "read",
    returns=ExplanationRow,
    query=(
        Parameter(
            "name", {"type": "string", "examples": ["www.example.org"]}, "domain name or IP address; required"
        ),
        Parameter("type", {"type": "string", "default": "A"}, "record type"),
        Parameter("from", {"type": "string"}, "IP address of the client"),
    ),
    accepts_zone_scopes=True,
    shows_verdicts=True,
)
def get_explain(context: ApiContext, request: Request) -> Response:
    """Explain a DNS answer.

    An IP address is explained by the names and services that have it.
    """
    index = context.state().index
    # This needs a thread: it reads all services, and perhaps all records.
    return json_response(explanation_row(context, request), index)


def explanation_row(context: ApiContext, request: Request) -> ExplanationRow:
    """Explain the answer to ``name`` and ``type``. Raises ``Problem``."""
    state = context.state()
    address = _address(request)
    client = read_client(request.query["from"]) if request.query.get("from") else ""
    if address is not None:
        explanation = explain_address(state, address, _iter_all_rrsets(state))
    else:
        name, type_ = _read_question(request)
        explanation = explain(state, name, type_, client, node=context.node)
        if seconds := seconds_of_longer_ttl(context, name):
            text = f"earlier answers had a longer TTL, so resolvers may cache them for {format_further_wait(seconds)}"
            explanation = msgspec.structs.replace(explanation, lines=(*explanation.lines, Line(0, text)))
    shown = msgspec.structs.replace(explanation, name=explanation.name.removesuffix(".") or ".")
    return ExplanationRow(**as_dict(shown), node=context.node)


def _iter_all_rrsets(state: State) -> Iterator[RRset]:
    """Yield the RRsets of all zones, then those for classes of clients."""
    for zone in state.zones.values():
        for node in until_cancelled(zone.nodes.values()):
            yield from node.rrsets
    for stored in iter_class_rrsets(state):
        yield stored.rrset


def _address(request: Request) -> str | None:
    try:
        return canonical_address(request.query.get("name", "").strip())
    except ValueError:
        return None


def _read_question(request: Request) -> tuple[Name, int]:
    text = request.query.get("name")
    if not text:
        raise Problem("bad_request", "name is missing: /v1/explain?name=www.example.org&type=A")
    return read_name(text), read_type(request.query.get("type", "A"))


_CURSOR = {"type": "string", "pattern": "^[0-9]{1,18}(\\.[0-9]{1,18})?$"}


@Route(
    "GET",
    "/v1/events",
    "read",
    returns=EventPage,
    query=(
        Parameter(
            "kind",
            {"type": "string", "maxLength": 1000, "examples": ["verdict.*"]},
            "kinds or names of notifications, separated by commas, with * and ?",
        ),
        SERVICE,
        ZONE,
        Parameter("until", TIME, "time of the newest event"),
        LIMIT,
        Parameter(
            "after",
            _CURSOR,
            "a log index, or the value of `next` from the previous page",
        ),
        Parameter("before", _CURSOR, "the value of `previous`, for the events before that page"),
    ),
    accepts_zone_scopes=True,
)
def list_events(context: ApiContext, request: Request) -> Reply:
    """List events, or stream them as server-sent events."""
    state = context.state()
    limit = read_limit(request)
    patterns = read_kinds(request)
    service = read_service(request)
    zone = read_zone(state, request)
    _, until_ms = read_period(request)

    def is_wanted(event: Event) -> bool:
        is_in_scope = service in (None, event.data.get("service")) and zone in (None, event.zone)
        return is_in_scope and event.at_ms <= until_ms and event_matches(event, patterns)

    is_stream = "text/event-stream" in request.headers.get("accept", "")
    if "before" in request.query and (is_stream or "after" in request.query):
        raise Problem("bad_request", "before cannot be combined with after, or with a stream")
    if is_stream:
        # A browser that reconnects sends the same URL again, so the header has priority over ``after``.
        last = request.headers.get("last-event-id") or request.query.get("after")
        index, number = _read_cursor(last) if last else (state.index, None)
        may_read = partial(may_still_read, context, request)
        zones = request.identity.readable_zones
        return EventStream(index, number, may_read, context.state, is_wanted, request.holder, zones)
    if "after" in request.query:
        return _page_after(state, request.query["after"], is_wanted, limit)
    # A client that follows the events may wait for a service that does not exist yet, so only this form checks it.
    require_service(state, service)
    return _newest_page(state, request.query.get("before"), is_wanted, limit)


def _newest_page(state: State, before: str | None, is_wanted: Callable[[Event], bool], limit: int) -> Response:
    kept = until_cancelled(iter_kept_events(state))
    if before is not None:
        index, number = _read_cursor(before)
        kept = (event for event in kept if (event.index, event.number) < (index, number or 0))
    events = list(islice(filter(is_wanted, kept), limit + 1))

    page = EventPage(items=event_rows(reversed(events[:limit]), state), next=None)
    if len(events) > limit:
        page.previous = f"{page.items[0].index}.{page.items[0].number}"
    if has_gap(state, 0):
        page.complete_since = format_time(state.whole.events[oldest_event_number(state.whole)].at_ms)
    return json_response(page, state.index)


def _page_after(state: State, after: str, is_wanted: Callable[[Event], bool], limit: int) -> Response:
    index, number = _read_cursor(after)
    following = filter(is_wanted, until_cancelled(iter_events_after(state, index, number)))
    events = list(islice(following, limit + 1))
    page = events[:limit]
    cursor = f"{page[-1].index}.{page[-1].number}" if len(events) > limit else None
    items = event_rows(page, state)
    return json_response(EventPage(items=items, next=cursor, gap=has_gap(state, index)), state.index)


@Route("GET", "/v1/events/{index}", "read", returns=LogEntry, accepts_zone_scopes=True)
def get_entry(context: ApiContext, request: Request) -> Compute:
    """Show what a log entry changed."""
    index, _ = _read_cursor(request.values["index"])
    state = context.state()
    return Compute(lambda: json_response(entry_row(context, state, index), state.index), kind="past")


def entry_row(context: ApiContext, state: State, index: int) -> LogEntry:
    """Return what a log entry changed. Raises ``Problem``."""
    try:
        details = entry_details(state, index)
    except UnknownEntry as error:
        raise Problem("gone" if error.is_old else "not_found", str(error), "qdns event list") from None
    return LogEntry(
        index=details.index,
        node=context.node,
        at=format_time(details.at_ms),
        actor=details.actor,
        reason=details.reason,
        events=event_rows(details.events, state),
        records=details.records,
        notes=details.notes,
    )


def _read_cursor(text: str) -> tuple[int, int | None]:
    """Read ``INDEX`` (all of that entry's events were seen) or ``INDEX.NUMBER``. Raises ``Problem``."""
    index, dot, number = text.partition(".")
    parts = (index, number) if dot else (index,)
    if not all(is_whole_number(part) for part in parts):
        raise Problem("bad_request", f"{text} is not the number of a change")
    return int(index), int(number) if dot else None
