"""The command ``qdns event``."""

import sys
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from datetime import datetime
from itertools import islice
from typing import TYPE_CHECKING

import click

from node.api_types.events import AuditEntryRow, EventPage, EventRow, LogEntry
from node.api_types.pages import Page
from node.cli import service_view, times
from node.cli.decoding import decode
from node.cli.errors import ExitCode, Failure, usage
from node.cli.main import Group
from node.cli.options import LogIndex, client_options, complete_services, complete_zones
from node.cli.output import Column, Printer, field_column, wrapped_column, write_stderr
from node.cli.period import read_period, since_option, until_option
from node.cli.session import Session
from node.cli.times import clock
from node.cli.writes import change_line
from node.util.text import pluralize
from node.util.times import parse_datetime

if TYPE_CHECKING:
    from node.cli.client import NodeReply


def show(entry: LogEntry, out: Printer) -> None:
    """Print a log entry with its events and the changes to zones."""
    out.heading("   ".join(_head(entry)))
    out.table(entry.events, _columns())
    for zone in entry.records:
        out.line()
        out.line(f"{zone.zone}   serial {zone.serial_from} -> {zone.serial_to}")
        for sign, texts in (("-", zone.removed), ("+", zone.added)):
            for text in texts:
                out.line(f"  {sign} {text}")
        if zone.more:
            out.line(f"  and {pluralize(zone.more, 'more record')}")
    for note in entry.notes:
        out.line()
        out.line(f"note: {note}")


def _head(entry: LogEntry) -> list[str]:
    parts = [f"change {entry.index}", clock(entry.at)]
    if entry.actor:
        parts.append(f"by {entry.actor}")
    if entry.reason:
        parts.append(f'"{entry.reason}"')
    return [*parts, f"({entry.node})"]


def _columns() -> tuple[Column[EventRow], ...]:
    return (
        field_column("KIND", lambda row: row.kind),
        wrapped_column("SUBJECT", lambda row: row.subject),
        wrapped_column("TEXT", lambda row: row.text),
    )


LIMIT_MAX = 1000
LIMIT = 50
FOLLOWED_LIMIT = 10
"""Number of past events shown first."""
RETRY_S = 1.0
"""Seconds between attempts while no node answers."""


_KIND = click.option("--kind", metavar="PATTERN", help="Event kinds, such as endpoint.down,push.* (all).")
_SERVICE = click.option(
    "--service", metavar="FQDN", shell_complete=complete_services, help="Only events of this service."
)
_ZONE = click.option(
    "--zone", metavar="ZONE", shell_complete=complete_zones, help="Only events of this zone and its services."
)


@click.group(cls=Group, example="qdns event list --since 10m --kind 'verdict.*'")
def event() -> None:
    """Show what changed in the cluster.

    All nodes list the same events in the same order.
    """


@event.command("list", example="qdns events --follow -o jsonl | jq 'select(.kind == \"verdict.changed\")'")
@click.option("--follow", is_flag=True, help="Keep showing new events.")
@since_option
@until_option
@_KIND
@_SERVICE
@_ZONE
@click.option("-n", "--limit", type=click.IntRange(0), help="Maximum number of events (50; with --since, all).")
@client_options
def list_events(
    session: Session,
    follow: bool,
    since: str | None,
    until: str | None,
    service: str | None,
    limit: int | None,
    **filters: str | None,
) -> None:
    """List recent events.

    The votes of individual nodes are listed only with -v or --kind.
    """
    if follow and until:
        raise usage("--follow cannot be combined with --until", "use only one of them")
    period = read_period(since, until, "qdns event list")
    earliest = period.since
    with_votes = bool(filters["kind"]) or session.settings.verbose or not session.out.is_for_people
    matches = _filter(earliest, service, with_votes=with_votes)
    if limit is None:
        limit = sys.maxsize if since else LIMIT

    # --follow continues after the last event of this response, so it needs those of other services, too.
    params = _params(
        limit=LIMIT_MAX, **filters, until=period.params.get("until"), service=None if follow else service
    )
    answer = session.client.request("GET", "/v1/events", params=params)
    newest = decode(EventPage, answer.value)
    matching = filter(matches, _iter_backwards(session, newest, params, earliest))
    _write(session, list(islice(matching, limit))[::-1], line_by_line=follow)

    if earliest and newest.complete_since and earliest < parse_datetime(newest.complete_since):
        write_stderr(f"note: some events before {clock(newest.complete_since)} are no longer kept")
    if follow:
        _follow(session, _last_position(newest.items) or str(answer.index), answer.index, filters, matches)
    elif next(matching, None) is not None:
        write_stderr("note: there are earlier events; raise --limit, or use --since without it")


def _iter_backwards(
    session: Session, page: EventPage, params: dict[str, str], earliest: datetime | None
) -> Iterator[EventRow]:
    """Yield the events of a page and of those before it, newest first."""
    while True:
        yield from reversed(page.items)
        # One old time proves nothing, as the clock of a node may have been wrong.
        if not page.previous or not any(_is_since(row, earliest) for row in page.items):
            return
        page = session.client.read(EventPage, "/v1/events", **params, before=page.previous)


def _is_since(row: EventRow, earliest: datetime | None) -> bool:
    return earliest is None or (row.at is not None and parse_datetime(row.at) >= earliest)


@event.command("follow", example="qdns event follow --service www.example.org")
@_KIND
@_SERVICE
@_ZONE
@client_options
@click.pass_context
def follow_events(ctx: click.Context, /, _session: Session, **filters: str | None) -> None:
    """Show new events as they happen."""
    ctx.invoke(list_events, follow=True, since=None, until=None, limit=FOLLOWED_LIMIT, **filters)


@event.command("show", example="qdns event show 48190")
@click.argument("index", metavar="CHANGE", type=LogIndex())
@client_options
def show_event(session: Session, index: int) -> None:
    """Show one change and its effects.

    Shows who changed what and why, and the DNS records before and after. CHANGE is the number in qdns event list.
    """
    entry = session.client.read(LogEntry, f"/v1/events/{index}")
    session.out.show(entry, show)


AUDIT_LIMIT = 20
_AUDIT_LINES_MAX = 10


@event.command(
    "audit", example="qdns event audit --name example.org\nqdns event audit --all -o csv > audit.csv"
)
@click.option("--name", metavar="NAME", help="Changes at or below this name, or of this push target or token.")
@click.option("--actor", metavar="NAME", help="Changes by this token or user.")
@_KIND
@since_option
@until_option
@click.option(
    "-n",
    "--limit",
    type=click.IntRange(1),
    help=f"Maximum number of changes ({AUDIT_LIMIT}; with --since, all).",
)
@click.option("--all", "is_all", is_flag=True, help="All changes, for an export.")
@client_options
def list_audit(
    session: Session,
    since: str | None,
    until: str | None,
    limit: int | None,
    is_all: bool,
    **filters: str | None,
) -> None:
    """List who changed what, when and why.

    Votes, pushes and other work of the nodes are not listed. qdns undo takes the number of a change.
    """
    if is_all and limit is not None:
        raise usage("--all cannot be combined with --limit", "use only one of them")
    if limit is None:
        limit = sys.maxsize if is_all or since else AUDIT_LIMIT
    params = _params(**filters, **read_period(since, until, "qdns event audit").params)

    entries: list[AuditEntryRow] = []
    after: str | None = None
    while len(entries) < limit:
        count = min(limit - len(entries), LIMIT_MAX)
        page = session.client.read(Page, "/v1/audit", **params, limit=count, **_params(after=after))
        entries += decode(list[AuditEntryRow], page.items)
        for note in page.notes:
            write_stderr(f"note: {note}")
        after = page.next
        if after is None:
            break

    _write_audit(session.out, entries[::-1])  # the API lists the newest first
    if after is not None:
        write_stderr("note: there are earlier changes; raise --limit, or use --all")


def _write_audit(out: Printer, entries: list[AuditEntryRow]) -> None:
    if not out.is_for_people:
        out.rows(entries, _audit_columns(), lambda row: str(row.index))
        return
    for entry in entries:
        why = f'"{entry.reason}"' if entry.reason else ""
        change = f"change {entry.index}{' (before the restore)' if entry.before_restore else ''}"
        out.heading("   ".join(filter(None, (clock(entry.at), change, entry.actor, why))))
        lines = _audit_lines(entry)
        for text in lines[:_AUDIT_LINES_MAX]:
            out.line(f"  {text}")
        if len(lines) > _AUDIT_LINES_MAX:
            out.line(f"  and {len(lines) - _AUDIT_LINES_MAX} more")
        if entry.is_partial:
            out.line("  (this also changed other names)")


def _audit_lines(entry: AuditEntryRow) -> list[str]:
    """Return the changes of an entry, or its events if it has no changes."""
    lines = [change_line(change).strip() for change in entry.changes]
    return lines or [f"{row.kind} {row.subject}   {row.text}".rstrip() for row in entry.events]


def _audit_columns() -> tuple[Column[AuditEntryRow], ...]:
    return (
        field_column("TIME", lambda row: row.at),
        field_column("INDEX", lambda row: row.index),
        Column("WHO", lambda row: row.actor),
        Column("WHY", lambda row: row.reason),
        Column("KIND", _kinds_of),
        Column("CHANGE", lambda row: "; ".join(_audit_lines(row))),
        Column("NOTE", lambda row: "before the restore" if row.before_restore else ""),
    )


def _kinds_of(entry: AuditEntryRow) -> str:
    # An entry keeps only its first events, and --name may select none of them.
    return " ".join(dict.fromkeys(row.kind for row in entry.events)) or entry.request.kind


def _params(**params: str | int | None) -> dict[str, str]:
    return {key: str(value) for key, value in params.items() if value is not None}


def _filter(earliest: datetime | None, service: str | None, *, with_votes: bool) -> Callable[[EventRow], bool]:
    """Return a function that selects events."""

    def matches(row: EventRow) -> bool:
        if not _is_since(row, earliest):
            return False
        if not service_view.is_shown(row, with_votes=with_votes):
            return False
        return service is None or service_view.is_about(row, service)

    return matches


def _last_position(events: list[EventRow]) -> str | None:
    """Return the position of the last event."""
    return f"{events[-1].index}.{events[-1].number}" if events else None


def _follow(
    session: Session,
    cursor: str,
    index: int,
    filters: Mapping[str, str | None],
    matches: Callable[[EventRow], bool],
) -> None:
    """Print new events with long polling. Any node can continue after the last event."""
    # The node waits for half of our timeout, so that an empty response still arrives in time.
    wait_ms = int(session.timeout_s * 500)
    while True:
        session.out.flush()
        params = _params(after=cursor, limit=LIMIT_MAX, **filters, index=index, wait=f"{wait_ms}ms")
        answer = _request_until_answered(session, params)
        page = decode(EventPage, answer.value)
        if page.gap and session.out.is_for_people:
            session.out.line("(some events are missing because the nodes no longer have them)")
        events = page.items
        _write(session, [row for row in events if matches(row)], line_by_line=True)
        cursor = _last_position(events) or cursor
        # With a further page, index 0 makes the node answer at once. Otherwise it waits for a newer index.
        index = 0 if page.next else answer.index


def _request_until_answered(session: Session, params: dict[str, str]) -> "NodeReply":
    """Request events until a node answers. Raises ``Failure``."""
    has_printed = False
    while True:
        try:
            return session.client.request("GET", "/v1/events", params=params)
        except Failure as failure:
            if failure.code not in (ExitCode.UNREACHABLE, ExitCode.NO_QUORUM):
                raise
            if session.out.is_for_people and not has_printed:
                session.out.line(f"({failure.message}; waiting for a node)")
                session.out.flush()
            has_printed = True
            time.sleep(RETRY_S)


def _write(session: Session, events: list[EventRow], *, line_by_line: bool) -> None:
    """Print events, one per line with --follow."""
    out = session.out
    if line_by_line and out.format == "json":
        out = replace(out, format="jsonl")  # a stream cannot be one document
    if out.is_for_people and line_by_line:
        for row in events:
            out.line(line(row))
    else:
        out.rows(events, service_view.event_columns(), lambda row: f"{row.index}.{row.number}")


def line(event_: EventRow) -> str:
    """Return an event as one line."""
    when = times.clock(event_.at)
    index = event_.index
    return f"{when}  {index:>7}  {event_.kind:<16}  {event_.subject:<28}  {event_.text}"
