"""Warnings about records that are written to a zone although a subzone in the same cluster answers for their names."""

from collections.abc import Iterator
from itertools import chain, takewhile

from node.api.review.outcome import Outcome
from node.api.review.rrsets import iter_changed_rrsets
from node.state.event_values import format_some
from node.state.model.class_types import ChangeClassRRset
from node.state.model.command import Command, steps_of
from node.state.model.command_types import AddRdatas, PutRRset
from node.state.state import State, ZoneView
from node.util.cancellation import raise_if_cancelled, until_cancelled
from node.zone.check import SpotCheck
from node.zone.name import Name, format_name, iter_ancestors
from node.zone.rrset import DS, GENERATED_TYPES, NS
from node.zone.zone import Zone


def iter_hidden_name_warnings(outcome: Outcome) -> Iterator[str]:
    """Yield one warning for each subzone that hides records which a write has written.

    The warnings name only zones that the client may read.
    """
    zones = outcome.visible.zones
    names_by_cause: dict[str, list[str]] = {}
    check = SpotCheck(zones, raise_if_cancelled)
    for command in outcome.intent.commands:
        written_for_classes = dict.fromkeys(_iter_class_rrsets(command))
        for place in until_cancelled(chain(iter_changed_rrsets(zones, command), written_for_classes)):
            apex, name, type_ = place
            subzone = _find_subzone(outcome.after, apex, name, type_)
            if subzone is None or apex not in zones or check.is_glue(apex, name, type_, subzone):
                continue
            if place in written_for_classes or not _is_deletion(outcome.before, zones[apex], name, type_):
                hider = f"the zone {format_name(subzone)}" if subzone in zones else "another zone"
                cause = f"{hider} hides these records of {format_name(apex)}"
                names_by_cause.setdefault(cause, []).append(format_name(name))
    for cause, names in names_by_cause.items():
        yield f"{format_some(list(dict.fromkeys(names)))}: {cause}, and answers for their names itself"


def _iter_class_rrsets(command: Command) -> Iterator[tuple[Name, Name, int]]:
    """Yield zone, name and type of the RRsets to which a command writes records for a client class."""
    for step in steps_of(command):
        if isinstance(step, ChangeClassRRset):
            yield from (step.key[:3] for change in step.changes if isinstance(change, PutRRset | AddRdatas))


def _is_deletion(before: State, zone: Zone, name: Name, type_: int) -> bool:
    """Return whether a change has deleted or disabled records of an RRset, and has added none."""
    new = zone.get(name, type_)
    if new is None or new.disabled:
        return True
    old = before.zones[zone.name].get(name, type_) if zone.name in before.zones else None
    return old is not None and not old.disabled and set(new.rdatas) < set(old.rdatas)


def _find_subzone(state: State, apex: Name, name: Name, type_: int) -> Name | None:
    """Return the subzone that hides an RRset of the zone ``apex``, even if the client may not read it."""
    # The NS and DS records at the apex of a subzone are its delegation, which belongs to the zone above it.
    # So do the NSEC and RRSIG records that this zone has for the delegation.
    names = iter_ancestors(name)
    if type_ in (NS, DS, *GENERATED_TYPES):
        next(names)
    for ancestor in takewhile(lambda ancestor: len(ancestor) > len(apex), names):
        # After a dry run on a view, only the view has the zones that the client has created or deleted.
        is_in_view = isinstance(state, ZoneView) and ancestor in state.readable
        if ancestor in (state if is_in_view else state.whole).zones:
            return ancestor
    return None
