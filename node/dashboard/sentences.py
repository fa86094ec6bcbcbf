"""Events and audit entries as plain sentences, such as "admin added a TXT record to example.org"."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby, islice
from operator import attrgetter

from node.responses.times import format_time
from node.state.changes.audit import RecordPair, read_changes
from node.state.changes.audit_log import find_entry
from node.state.state import AuditEntry, Event, State
from node.util.text import pluralize
from node.zone.name import plain
from node.zone.rrset import type_to_text

CHANGES_BYTES_MAX = 16_384
"""A larger change, such as an import, is described by its event: reading it would make a page slow."""
EVENTS_READ_MAX = 5000

_DETAIL_KINDS = (
    "vote.",
    "lease.",
    "push.succeeded",
    "user.logged_",
    "service.records_changed",
    "zone.refreshed",
)
"""Prefixes of kinds that are routine, or that only accompany another event."""
_SENTENCES = {
    "cluster.seeded": "The cluster was created with {text}",
    "dnssec.step_changed": "DNSSEC of {name}: {text}",
    "dnssec.ds_seen": "DNSSEC of {name}: {text}",
    "dnssec.ds_missing": "DNSSEC of {name}: {text}",
    "dnssec.unsigned": "{name} is no longer signed",
    "node.added": "{text}",
    "node.role_changed": "{text}",
    "node.address_changed": "{text}",
    "service.down": "{name} has no healthy endpoint",
    "service.up": "{name} has a healthy endpoint again",
    "service.fail_open_started": "{name} has too few healthy endpoints, so all stay in DNS",
    "service.fail_open_ended": "{name} has enough healthy endpoints again",
    "push.failed": "The push to {name} failed: {text}",
    "notification.failed": "A notification to {name} failed: {text}",
}
_ACTIONS = {
    "zone.imported": "imported {name}",
    "zone.changed": "changed {name}",
    "endpoint.drained": "drained {name}",
    "endpoint.forced_up": "forced {name} up",
    "endpoint.forced_down": "forced {name} down",
    "endpoint.override_cleared": "cleared the override of {name}",
    "cluster.defaults_changed": "changed the health check defaults",
    "maintenance.started": "started maintenance of {name}",
    "maintenance.scheduled": "scheduled maintenance of {name}",
    "maintenance.ended": "ended maintenance of {name}",
}
_PLAIN_VERBS = ("created", "changed", "deleted", "added", "removed", "revoked", "paused", "resumed")
_NOUNS = {
    "target": "push target",
    "tsig": "TSIG key",
    "class": "client class",
    "receiver": "notification receiver",
}
_TYPES_AFTER_AN = "AEFHILMNORSX"
"""Letters whose names start with a vowel: "an MX record"."""


@dataclass(frozen=True, slots=True)
class ActivityLine:
    """A change, failure or recovery."""

    index: int
    at: str | None
    text: str
    reason: str
    detail: str
    """In parentheses, such as why a check failed; may be empty."""
    tone: str
    """The tone "ok" for a recovery, "warn" or "bad" for a failure, else empty."""


def activity_lines(state: State, events: Iterable[Event]) -> Iterator[ActivityLine]:
    """Yield one line for each change or failure in the events, which are newest first. Votes and other routine get none."""
    for _, group in groupby(islice(events, EVENTS_READ_MAX), attrgetter("index")):
        yield from entry_lines(state, list(group))


def entry_lines(
    state: State, events: Sequence[Event], is_wanted: Callable[[Event], bool] = lambda _cause: True
) -> Iterator[ActivityLine]:
    """Yield the lines for the events of one log entry. ``is_wanted`` gets the event that a line would be about."""
    outages = {event.subject: event for event in events if event.kind == "service.down"}
    for cause in filter(is_wanted, _find_causes(events)):
        text = describe_event(cause)
        if cause.kind == "zone.changed":
            entry = find_entry(state.whole.audit, cause.index)
            if entry is None:
                continue  # a new serial after a failover, or new signatures
            # A client limited to zones may not read an entry that also changed other zones.
            if state is state.whole or entry.zones == (cause.zone,):
                text = describe_entry(entry)
        outage = outages.pop(cause.subject.partition(" ")[0], None)
        if outage is not None and outage is not cause:
            text += f". {describe_event(outage)}"
        at, tone = format_time(cause.at_ms), _tone_of(outage or cause)
        yield ActivityLine(cause.index, at, text, cause.reason, _detail_of(cause), tone)


def _find_causes(events: Sequence[Event]) -> list[Event]:
    """Return the events of a log entry that led to its others, newest first."""
    told = [event for event in events if not event.kind.startswith(_DETAIL_KINDS)]
    told.sort(key=attrgetter("number"), reverse=True)
    if not told or told[-1].kind != "verdict.changed":
        return told[-1:]
    # A node sends its votes in batches, so one entry can decide on many endpoints. The first check of a new one is routine.
    return [
        event
        for event in told
        if event.kind == "verdict.changed"
        and (event.data["before"], event.data["after"]) != ("undecided", "up")
    ]


def _detail_of(event: Event) -> str:
    if event.kind == "verdict.changed":  # its text is "up -> down (2 of 3 nodes: HTTP 503)"
        return event.text[event.text.find("(") :]
    return f"({event.text})" if event.kind == "service.changed" and event.text else ""


def _tone_of(event: Event) -> str:
    if event.kind == "verdict.changed":
        return {"up": "ok", "down": "warn"}.get(event.data["after"], "")
    if event.kind.endswith("failed"):
        return "warn"
    return {"service.down": "bad", "service.up": "ok", "zone.expired": "bad"}.get(event.kind, "")


def describe_event(event: Event) -> str:
    """Return a sentence without a full stop."""
    if event.kind == "verdict.changed":
        service, _, address = event.subject.partition(" ")
        verdict = (
            "up again" if (event.data["before"], event.data["after"]) == ("down", "up") else event.data["after"]
        )
        return f"{service.removesuffix('.')}: {address} is {verdict}"
    return _describe(event.kind, event.subject, event.text, event.actor)


def describe_entry(entry: AuditEntry) -> str:
    """Return a sentence without a full stop."""
    if not entry.events:
        return f"{entry.actor} made a change"
    kind, subject, text = entry.events[0]
    if kind == "zone.changed" and len(entry.changes) <= CHANGES_BYTES_MAX:
        pairs = read_changes(entry).records
        if pairs:
            return f"{entry.actor} {_describe_records(pairs)}"
    return _describe(kind, subject, text, entry.actor)


def _describe(kind: str, subject: str, text: str, actor: str) -> str:
    owner, _, address = subject.partition(" ")
    owner = owner.removesuffix(".")
    name = f"{address} of {owner}" if address else owner
    if kind in _SENTENCES:
        return _SENTENCES[kind].format(name=name, text=text)
    noun, _, verb = kind.partition(".")
    if kind in _ACTIONS:
        return f"{actor or 'The cluster'} {_ACTIONS[kind].format(name=name)}"
    if verb in _PLAIN_VERBS:
        return f"{actor or 'The cluster'} {verb} the {_NOUNS.get(noun, noun)} {name}"
    detail = text or kind.replace(".", " ").replace("_", " ")
    return f"{name}: {detail}" + (f" (by {actor})" if actor else "")


def _describe_records(pairs: tuple[RecordPair, ...]) -> str:
    added, removed, changed, types = 0, 0, 0, set()
    for _, before, after in pairs:
        old, new = set(before.rdatas if before else ()), set(after.rdatas if after else ())
        added, removed = added + len(new - old), removed + len(old - new)
        changed += len(new) if old == new else 0
        types |= {type_to_text(rrset.type) for rrset in (before, after) if rrset is not None}
    zones = {zone for zone, _, _ in pairs}
    place = plain(pairs[0][0]) if len(zones) == 1 else f"{len(zones)} zones"
    count = max(1, max(added, removed) + changed)
    noun = f"{min(types)} record" if len(types) == 1 else "record"
    article = "an" if noun[0] in _TYPES_AFTER_AN else "a"
    records = f"{article} {noun}" if count == 1 else pluralize(count, noun)
    if added and not removed and not changed:
        return f"added {records} to {place}"
    if removed and not added and not changed:
        return f"deleted {records} from {place}"
    return f"changed {records} in {place}"
