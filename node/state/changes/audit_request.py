"""What the author of an audit entry asked for, as a kind and values.

A client's ``Purpose`` says it if the commands cannot: an undo is a batch like any other. Else each command has its own
event, which stands for the request. It need not be the first one: deleting a zone first changes the parent zone.

All subjects and values come from events of the entry. A command without an effect may name a zone that the readers of
the entry must not know.
"""

from collections.abc import Sequence

from node.state.draft import Draft
from node.state.model.command import (
    ChangeZone,
    CommitImport,
    DeleteEndpoint,
    DeleteService,
    DeleteZone,
    Purpose,
    PutEndpoint,
    PutService,
    PutZone,
    RestorePieces,
    Seed,
)
from node.state.model.command_base import BaseCommand, ZoneCommand
from node.state.model.command_types import (
    ClearOverrides,
    Delete,
    EndHolds,
    Put,
    RollKey,
    SetOverrides,
    SignZone,
    UnsignZone,
)
from node.state.model.schedule_types import ReportSchedule
from node.state.model.secondary_types import PromoteZone
from node.state.state import Event, EventValues
from node.zone.name import to_text

_SERVICE_DEFINED = ("service.created", "service.changed")
_OVERRIDDEN = ("endpoint.drained", "endpoint.forced_")
_OWN_KINDS: dict[type[BaseCommand], tuple[str, ...]] = {
    PutZone: ("zone.",),
    ChangeZone: ("zone.",),
    CommitImport: ("zone.",),
    DeleteZone: ("zone.deleted",),
    PutService: _SERVICE_DEFINED,
    PutEndpoint: _SERVICE_DEFINED,
    DeleteEndpoint: _SERVICE_DEFINED,
    DeleteService: ("service.deleted",),
    SetOverrides: _OVERRIDDEN,
    ClearOverrides: ("endpoint.override_cleared",),
    EndHolds: ("endpoint.hold_ended",),
    ReportSchedule: ("schedule.",),
    Seed: ("cluster.seeded", "node."),  # a change of the members has this command, too
    RestorePieces: ("restore.completed",),
}
"""For commands that cause several kinds of events, the prefixes of the events that stand for the request."""
_FIXED_KINDS: dict[type[BaseCommand], str] = {
    SignZone: "dnssec.signing_started",
    RollKey: "dnssec.roll_started",
    UnsignZone: "dnssec.unsigning_started",
    PromoteZone: "zone.promoted",
}
"""The request kinds of commands that cannot be recognized by their events.

A DNSSEC command only reports its next step, and a promoted catalog is reported as deleted.
"""


def find_request(draft: Draft, events: Sequence[Event]) -> EventValues:
    """Return the request of an entry. ``events`` are those that its command caused; there is at least one.

    A request that changed several objects is that of the first one, with the number of the others in ``more``.
    """
    entry = draft.entry
    by_subject: dict[str, EventValues] = {}
    steps = draft.step_events or [(entry.command, list(events))]
    if isinstance(steps[0][0], ReportSchedule):  # its author asked for the other steps long ago
        steps = steps[:1]
    for command, own_events in steps:
        for request in _requests_of(command, own_events):
            by_subject.setdefault(request.subject, request)
    if entry.purpose is not None:
        return _for_purpose(entry.purpose, list(by_subject.values()))
    first, *others = by_subject.values()
    return EventValues(first.kind, first.subject, first.data | {"more": str(len(others))}) if others else first


def _requests_of(command: BaseCommand, events: Sequence[Event]) -> list[EventValues]:
    """Return a request for each object that a command changed."""
    if isinstance(command, ZoneCommand):
        zone = to_text(command.zone)
        events = [event for event in events if event.zone == zone] or events
    if type(command) in _FIXED_KINDS:
        return [EventValues(_FIXED_KINDS[type(command)], events[0].subject, {})]
    kinds = _OWN_KINDS.get(type(command), ())
    if isinstance(command, Put | Delete):
        kinds = (f"{command.kind}.", "zone.primaries_changed", "zone.deleted")
    own = [event for event in events if event.kind.startswith(kinds)] or events[:1]
    if isinstance(command, Put | Delete):
        own = own[-1:]  # a catalog's zone is deleted before the catalog
    elif not isinstance(command, SetOverrides | ClearOverrides | EndHolds | ReportSchedule):
        own = own[:1]
    return [EventValues(event.kind, event.subject, event.data) for event in own]


def _for_purpose(purpose: Purpose, requests: list[EventValues]) -> EventValues:
    subject = requests[0].subject
    match purpose.kind:
        case "undo":
            return EventValues("change.undone", subject, {"undone": str(purpose.index)})
        case "apply":
            return EventValues("configuration.applied", subject, {})
        case "convert":
            return EventValues("service.converted", requests[-1].subject, {})
        case "restore":
            zones = [request.subject for request in requests if request.kind == "zone.created"]
            return EventValues("zone.restored", zones[0], {}) if zones else requests[0]
        case "import":
            zones = [request.subject for request in requests if request.kind.startswith(("zone.", "dnssec."))]
            return EventValues("zone.imported", zones[0], {"zones": str(len(zones))}) if zones else requests[0]
