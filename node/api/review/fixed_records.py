"""The harm ``class_without_failover``: the fixed records of a class take the place of a service's answers."""

from collections.abc import Iterable, Iterator

from node.api.review.outcome import Advice, Intent, Outcome
from node.api.review.rrsets import iter_written_rrsets
from node.health.selection import SERVICE_TYPES
from node.state.apply.classes import find_class_rrset
from node.state.model.class_types import ChangeClassRRset, ClassRRset
from node.state.model.command import ChangeZone, PutService, StageImport
from node.state.publishers import find_publisher
from node.state.state import State
from node.state.tree import iter_services
from node.util.shell import quote_word
from node.zone.name import Name, format_name
from node.zone.rrset import ALIAS, type_to_text


def covers_fixed_records(intent: Intent) -> bool:
    """Return whether a write may put a service or ALIAS at a name at which a class has fixed addresses."""
    return any(_list_fixed(intent.before, name) for name in _iter_defined_names(intent))


def iter_covered_record_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the classes that keep their fixed records at a name that has got failover."""
    names = dict.fromkeys(_iter_defined_names(outcome.intent))
    rows = [
        row
        for name in names
        if _list_fixed(outcome.before, name) and not _has_failover(outcome.before, name)
        for row in _list_fixed(outcome.visible, name)
    ]
    # An undo or a restore brings back what the operator had chosen.
    is_return = outcome.intent.has_purpose("undo", "restore")
    for text in _iter_texts(outcome.visible, rows):
        yield Advice(text) if is_return else text


def iter_fixed_record_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the written addresses of a class at a name that has failover for all other clients."""
    keys = dict.fromkeys(step.key for step in outcome.intent.steps if isinstance(step, ChangeClassRRset))
    rows = filter(None, (find_class_rrset(outcome.visible, key) for key in keys))
    yield from _iter_texts(outcome.visible, (row for row in rows if row.rrset.type in SERVICE_TYPES))


def _iter_defined_names(intent: Intent) -> Iterator[Name]:
    """Yield the names of new services, and of written ALIAS records."""
    for step in intent.steps if intent.before.class_rrsets else ():
        if isinstance(step, PutService) and step.service.fqdn not in intent.before.services:
            yield step.service.fqdn
        elif isinstance(step, ChangeZone | StageImport):
            yield from (rrset.name for rrset in iter_written_rrsets(step) if rrset.type == ALIAS)


def _list_fixed(state: State, name: Name) -> list[ClassRRset]:
    return [row for row in state.class_rrsets.get(name, ()) if row.rrset.type in SERVICE_TYPES]


def _has_failover(state: State, name: Name) -> bool:
    """Return whether a name is a service, or an ALIAS that leads to one. Others have no endpoints for the cure."""
    publisher = find_publisher(state, name)
    return publisher is not None and any(iter_services(state, publisher))


def _iter_texts(state: State, rows: Iterable[ClassRRset]) -> Iterator[str]:
    for row in rows:
        if _has_failover(state, row.rrset.name):
            name = format_name(row.rrset.name)
            type_text = type_to_text(row.rrset.type)
            yield (
                f"the class {row.class_name} gets its fixed {name} {type_text}, also when that server is down; "
                f"for failover, run qdns record delete {quote_word(name)} {type_text} --class {row.class_name}, "
                f"and give each server its address: qdns endpoint set SERVICE/ADDRESS --class-address "
                f"{row.class_name}=ADDRESS"
            )
