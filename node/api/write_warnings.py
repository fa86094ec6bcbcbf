"""Warnings about records and endpoints that are not served as a client may expect."""

from collections.abc import Iterator
from itertools import takewhile

from node.state.apply.health_evaluation import format_some
from node.state.auto_hints import iter_hint_omissions
from node.state.draft import KEY_TTL
from node.state.model.command import BatchCommand, ChangeZone, Command, StageImport
from node.state.model.command_types import AddRdatas, PutRRset
from node.state.state import State, iter_events_after
from node.zone.address_hints import SVCB_TYPES
from node.zone.name import Name, plain, to_text
from node.zone.rrset import KEY_TYPES, RRset, type_to_text


def iter_write_warnings(state: State, command: Command) -> Iterator[str]:
    """Yield the warnings about the RRsets of an applied command."""
    for step in command.steps if isinstance(command, BatchCommand) else (command,):
        if not isinstance(step, ChangeZone | StageImport):
            continue
        for rrset in (change.rrset for change in step.changes if isinstance(change, PutRRset | AddRdatas)):
            for text in _iter_rrset_warnings(state, step.zone, rrset):
                yield f"{plain(rrset.name)} {type_to_text(rrset.type)}: {text}"


def iter_service_warnings(state: State, command: Command, index: int) -> Iterator[str]:
    """Yield the warnings about the services of a command that was applied at this log index."""
    services = set(map(to_text, command.own_services()))
    if not services:
        return
    unchecked, drained = [], []
    for event in takewhile(lambda event: event.index == index, iter_events_after(state, index - 1)):
        service = event.data.get("service", "")
        if service not in services:
            continue
        if event.kind == "service.records_changed":
            if "undecided" in event.data.get("published_reasons", "").split(","):
                unchecked.append(service.removesuffix("."))
        elif event.kind == "endpoint.drained" and "site" in event.data:
            drained.append(f"{service.removesuffix('.')}/{event.data['endpoint']}")
    if unchecked:
        yield f"{format_some(list(dict.fromkeys(unchecked)))}: endpoints are published unchecked until their first verdict"
    if drained:
        yield f"{format_some(drained)}: drained, because the site is drained"


def _iter_rrset_warnings(state: State, zone: Name, rrset: RRset) -> Iterator[str]:
    if rrset.type in SVCB_TYPES and not rrset.disabled:
        yield from iter_hint_omissions(state, zone, rrset)
    if rrset.type in KEY_TYPES and rrset.name == zone and zone in state.signing and rrset.ttl != KEY_TTL:
        yield f"the TTL is {KEY_TTL}, not {rrset.ttl}: the key roll-overs of a signed zone depend on it"
