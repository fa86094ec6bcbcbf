"""Which RRsets the commands of a write change. Several rules begin with these."""

from collections.abc import Iterator, Mapping

from node.state.model.command import (
    ChangeZone,
    Command,
    DeleteService,
    PutService,
    PutZone,
    StageImport,
    steps_of,
)
from node.state.model.command_types import AddRdatas, DeleteRRset, PutRRset
from node.zone.name import Name, iter_ancestors
from node.zone.rrset import AAAA, ALIAS, ANY, CNAME, A, RRset
from node.zone.zone import Zone


def has_address(zone: Zone, name: Name) -> bool:
    """Return whether a name has an A, AAAA or ALIAS record that is served."""
    rrsets = (zone.get(name, type_) for type_ in (A, AAAA, ALIAS))
    return any(rrset is not None and not rrset.disabled for rrset in rrsets)


def iter_changed_rrsets(zones: Mapping[Name, Zone], command: Command) -> Iterator[tuple[Name, Name, int]]:
    """Yield zone, name and type of the RRsets that a command writes or deletes."""
    for step in steps_of(command):
        if isinstance(step, ChangeZone | StageImport):
            for change in step.changes:
                place = change if isinstance(change, DeleteRRset) else change.rrset
                yield step.zone, place.name, place.type
        elif isinstance(step, PutZone):
            yield from ((step.zone, rrset.name, rrset.type) for rrset in step.rrsets)
        elif isinstance(step, PutService) and step.service.answer == "cname":
            yield step.service.zone, step.service.fqdn, CNAME
        elif isinstance(step, DeleteService):
            yield next((name for name in iter_ancestors(step.fqdn) if name in zones), step.fqdn), step.fqdn, ANY


def iter_written_rrsets(step: ChangeZone | StageImport) -> Iterator[RRset]:
    """Yield the RRsets that a step replaces or adds records to."""
    return (change.rrset for change in step.changes if isinstance(change, PutRRset | AddRdatas))
