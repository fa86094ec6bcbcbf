"""Warnings about records that are not served as a client wrote them."""

from collections.abc import Iterator

from node.state.auto_hints import iter_hint_omissions
from node.state.draft import KEY_TTL
from node.state.model.command import BatchCommand, ChangeZone, Command, StageImport
from node.state.model.command_types import AddRdatas, PutRRset
from node.state.state import State
from node.zone.address_hints import SVCB_TYPES
from node.zone.name import Name, plain
from node.zone.rrset import KEY_TYPES, RRset, type_to_text


def iter_write_warnings(state: State, command: Command) -> Iterator[str]:
    """Yield the warnings about the RRsets of an applied command."""
    for step in command.steps if isinstance(command, BatchCommand) else (command,):
        if not isinstance(step, ChangeZone | StageImport):
            continue
        for rrset in (change.rrset for change in step.changes if isinstance(change, PutRRset | AddRdatas)):
            for text in _iter_rrset_warnings(state, step.zone, rrset):
                yield f"{plain(rrset.name)} {type_to_text(rrset.type)}: {text}"


def _iter_rrset_warnings(state: State, zone: Name, rrset: RRset) -> Iterator[str]:
    if rrset.type in SVCB_TYPES and not rrset.disabled:
        yield from iter_hint_omissions(state, zone, rrset)
    if rrset.type in KEY_TYPES and rrset.name == zone and zone in state.signing and rrset.ttl != KEY_TTL:
        yield f"the TTL is {KEY_TTL}, not {rrset.ttl}: the key roll-overs of a signed zone depend on it"
