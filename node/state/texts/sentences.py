"""Events and the requests of audit entries as whole sentences, such as "admin added a TXT record at example.org"."""

from collections.abc import Iterable
from contextlib import suppress

from node.health.endpoint_texts import endpoint_label
from node.state.all_kinds import KINDS
from node.state.changes.audit import RRSETS_MAX, RecordPair, read_changes
from node.state.endpoints import endpoint_names
from node.state.state import AuditEntry, Event, EventValues, State
from node.state.texts.events import (
    BAD_VALUES,
    STILL_DOWN,
    Template,
    Values,
    describe_lost_voter,
    describe_period,
    event_text,
    fill,
    name_problem,
    outage_end,
    unless_ipv4,
    unless_removed,
    with_subject,
)
from node.state.texts.titles import find_service
from node.state.zone_defaults import SETTING_LABELS
from node.util.text import pluralize
from node.zone.name import Name, format_name
from node.zone.rrset import RRset, split_records, type_to_text

CHANGES_BYTES_MAX = 16_384
"""The records of a larger change, such as an import, are not described: reading them would make a page slow."""


def _verdict(values: Values) -> str:
    has_recovered = (values["before"], values["after"]) == ("down", "up")
    change = "is up again" if has_recovered else f"is {values['after']}"
    statement = STILL_DOWN.get(values.get("cause", ""), change)
    return f"{values['owner']}: {values['label']} {statement}"


def _maintenance_ended(values: Values) -> str:
    what = "cancelled the planned" if values.get("before") == "scheduled" else "ended"
    return fill(f"{{actor}} {what} maintenance of {{name}}", values)


def _override_cleared(values: Values) -> str:
    templates = {
        "drain": "{actor} undrained {label} in {owner}",
        "up": "{actor} stopped forcing {label} up in {owner}",
        "down": "{actor} stopped forcing {label} down in {owner}",
    }
    return fill(templates[values["before"]], values)


def _import(values: Values) -> str:
    count = int(values.get("zones", 1))
    return f"{values['actor']} imported {values['name'] if count == 1 else pluralize(count, 'zone')}"


def _metadata_changed(values: Values) -> str:
    what = "settings" if values.get("keys") in SETTING_LABELS else "metadata"
    return fill(f"{{actor}} changed the {what} of {{name}}", values)


def _setting(values: Values) -> str:
    verb = "removed" if values.get("change") == "removed" else "changed"
    return f"{values['actor']} {verb} the {KINDS[values['name']].noun}"


_SENTENCES: dict[str, Template] = {
    "verdict.changed": _verdict,
    "cluster.seeded": "The cluster was created with {text}",
    "cluster.defaults_changed": "{actor} changed the health check defaults",
    "settings.changed": _setting,
    "dnssec.step_changed": "DNSSEC of {name}: {text}",
    "dnssec.ds_seen": "DNSSEC of {name}: {text}",
    "dnssec.ds_missing": "DNSSEC of {name}: {text}",
    "dnssec.unsigned": "{name} is no longer signed",
    "problem.ended": lambda values: (
        f"Resolved ({describe_period(values)}): {name_problem(values['code'], values['name'])}"
    ),
    "node.votes_cleared": describe_lost_voter,
    "node.added": "{text}",
    "node.role_changed": "{text}",
    "node.address_changed": "{text}",
    "service.down": unless_ipv4("{name} has no healthy endpoint", "{name} has no healthy IPv4 endpoint in DNS"),
    "service.up": outage_end("{name} has a healthy endpoint again", "{name}: "),
    "service.fail_open_started": "{name} has too few healthy endpoints, so failed ones stay in DNS",
    "service.fail_open_ended": unless_removed("{name} has enough healthy endpoints again", "{name}: {text}"),
    "push.failed": "The push to {name} failed: {text}",
    "notification.failed": "A notification to {name} failed: {text}",
    "zone.imported": _import,
    "zone.changed": "{actor} changed {name}",
    "zone.metadata_changed": _metadata_changed,
    "zone.serial_policy_changed": "{actor} changed the serial policy of {name}",
    "zone.primaries_changed": "{actor} set the primaries of {name} to {text}",
    "class.records_changed": "{actor} changed the {type} records of {name} for the class {client_class}",
    "class.map_loaded": "{actor} loaded the map {name}",
    "class.map_deleted": "{actor} deleted the map {name}",
    "push.paused": "{actor} paused the push target {name}",
    "push.resumed": "{actor} resumed the push target {name}",
    "quota.created": "{actor} set the quota of the {owner} {label}",
    "quota.changed": "{actor} changed the quota of the {owner} {label}",
    "quota.deleted": "{actor} deleted the quota of the {owner} {label}",
    "join-token.used": "{node} used the join token {name}",
    "endpoint.drained": "{actor} drained {label} in {owner}",
    "endpoint.forced_up": "{actor} forced {label} up in {owner}",
    "endpoint.forced_down": "{actor} forced {label} down in {owner}",
    "endpoint.override_cleared": _override_cleared,
    "maintenance.started": "{actor} started maintenance of {name}",
    "maintenance.scheduled": "{actor} scheduled maintenance of {name}",
    "maintenance.ended": _maintenance_ended,
    "drain.scheduled": "{actor} scheduled a drain in {name}",
    "drain.cancelled": "{actor} cancelled the planned drain in {name}",
    "schedule.started": "The {action} that {actor} planned began in {name}",
    "schedule.missed": "The planned {action} in {name} could not begin before its end",
    # Only requests have these kinds.
    "change.undone": "{actor} undid a change to {name}",
    "configuration.applied": "{actor} applied a configuration file",
    "zone.restored": "{actor} restored the zone {name} from a backup",
    "service.converted": "{actor} turned the records of {name} into a service",
    "dnssec.signing_started": "{actor} signed the zone {name}",
    "dnssec.roll_started": "{actor} started to replace the key of {name}",
    "dnssec.unsigning_started": "{actor} started to remove the signatures of {name}",
}
_PLAIN_VERBS = ("created", "changed", "deleted", "added", "removed", "revoked", "promoted")
_NOUNS = {
    "target": "push target",
    "tsig": "TSIG key",
    "join-token": "join token",
    "class": "client class",
    "receiver": "notification receiver",
}
_TYPES_AFTER_AN = "AEFHILMNORSX"
"""Letters whose names start with a vowel: "an MX record"."""


def describe_event(event: Event, state: State | None = None) -> str:
    """Return a sentence without a full stop. With a State, endpoints are called by their present names."""
    return _describe(event, event.actor, state)


def describe_request(entry: AuditEntry, state: State | None = None) -> str:
    """Return what the author of an audit entry asked for, as a sentence without a full stop."""
    request = entry.request
    sentence = _describe(request, entry.actor, state)
    more = request.data.get("more")

    if request.kind in ("zone.changed", "change.undone") and len(entry.changes) <= CHANGES_BYTES_MAX:
        changes = read_changes(entry)
        has_only_records = not (changes.zones or changes.objects)
        if changes.records and request.kind == "zone.changed" and (has_only_records or more is None):
            return f"{entry.actor} {_describe_records(changes.records)}"
        if changes.records and request.kind == "change.undone" and has_only_records:
            return f"{entry.actor} undid a change, and so {_describe_records(changes.records)}"

    if request.kind == "change.undone" and (effects := _describe_effects(entry, state)):
        return f"{entry.actor} undid a change, and so {effects}"
    if request.kind == "zone.changed" and entry.rrsets and more is None:
        # The records are too many, or no longer kept. The entry still names the first ones.
        if len(entry.rrsets) == RRSETS_MAX:
            return f"{sentence}, including records at {format_name(entry.rrsets[0][0])}"
        return f"{entry.actor} changed records at {_list_names(name for name, _ in entry.rrsets)}"

    if more is None:
        return sentence
    return f"{sentence}, and made {more} more {'change' if more == '1' else 'changes'}"


def _describe_effects(entry: AuditEntry, state: State | None) -> str:
    """Return what the author did by the first events of an entry, such as "deleted the zone example.org"."""
    # A zone also changes when one of its services or subzones does, which says less.
    events = [event for event in entry.events if event.kind != "zone.changed"]
    effects = _list_effects(events, entry.actor, state) or _list_effects(entry.events, entry.actor, state)
    return f"{', '.join(effects[:2])}, and more" if len(effects) > 2 else " and ".join(effects)


def _list_effects(events: Iterable[EventValues], actor: str, state: State | None) -> list[str]:
    sentences = dict.fromkeys(_describe(event, actor, state) for event in events)
    return [text.removeprefix(f"{actor} ") for text in sentences if text.startswith(f"{actor} ")]


def _describe(event: Event | EventValues, actor: str, state: State | None) -> str:
    owner, _, address = event.subject.partition(" ")
    owner = owner.removesuffix(".")
    label = endpoint_label(address, event.data.get("host", ""), endpoint_names([find_service(state, event)]))
    name = f"{label} in {owner}" if address else owner
    text = event_text(event)
    author = actor or "The cluster"
    if event.kind in _SENTENCES:
        values = {**event.data, "actor": author, "name": name, "owner": owner, "label": label, "text": text}
        with suppress(*BAD_VALUES):
            if sentence := fill(_SENTENCES[event.kind], values):
                return sentence
    noun, _, verb = event.kind.partition(".")
    if verb in _PLAIN_VERBS:
        return f"{author} {verb} the {_NOUNS.get(noun, noun)} {name}"
    detail = text or event.kind.replace(".", " ").replace("_", " ")
    return with_subject(name, detail) + (f" (by {actor})" if actor else "")


def _describe_records(pairs: tuple[RecordPair, ...]) -> str:
    added = 0
    removed = 0
    changed = 0
    types = set()
    for _, before, after in pairs:
        old = _records_of(before)
        new = _records_of(after)
        added = added + len(new - old)
        removed = removed + len(old - new)
        changed += len(new) if old == new else 0
        types |= {type_to_text(rrset.type) for rrset in (before, after) if rrset is not None}

    zones = {zone for zone, _, _ in pairs}
    place = _list_names(rrset.name for _, before, after in pairs if (rrset := before or after))
    if len(zones) > 1:
        place += f" in {len(zones)} zones"

    count = max(1, max(added, removed) + changed)
    noun = f"{min(types)} record" if len(types) == 1 else "record"
    article = "an" if noun[0] in _TYPES_AFTER_AN else "a"
    records = f"{article} {noun}" if count == 1 else pluralize(count, noun)

    if added and not removed and not changed:
        return f"added {records} at {place}"
    if removed and not added and not changed:
        return f"deleted {records} at {place}"
    return f"changed {records} at {place}"


def _records_of(rrset: RRset | None) -> set[tuple[int, bytes]]:
    """Return the records, each with 1 if it is disabled. So disabling a record changes it, and does not delete it."""
    parts = split_records(rrset) if rrset else ()
    return {(is_disabled, rdata) for is_disabled, rdatas in enumerate(parts) for rdata in rdatas}


def _list_names(names: Iterable[Name]) -> str:
    """Return one or two names, or the first one and the number of the others."""
    first, *others = dict.fromkeys(names)
    if len(others) > 1:
        return f"{format_name(first)} and {len(others)} other names"
    return " and ".join(map(format_name, (first, *others)))
