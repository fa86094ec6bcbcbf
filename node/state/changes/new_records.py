"""Apply ``node.zone.record_rules`` to a command before it is proposed.

The State cannot do that: entries in the log, snapshots and backups may have such records, and must apply as before.
"""

from collections.abc import Iterator
from itertools import filterfalse

from node.state.apply.classes import find_class_rrset
from node.state.model.class_types import ChangeClassRRset
from node.state.model.command import ChangeZone, Command, PutZone, StageImport, steps_of
from node.state.model.command_types import AddRdatas, PutRRset
from node.state.state import State
from node.util.cancellation import raise_if_cancelled
from node.zone.record_rules import describe_new_problem, is_ordinary
from node.zone.rrset import RRset
from node.zone.zone import Zone


def new_record_problem(state: State, command: Command) -> str | None:
    """Return why a record that the command adds or enables is refused, or None."""
    for step in steps_of(command):
        if isinstance(step, ChangeClassRRset):
            row = find_class_rrset(state, step.key)
            problems = (
                describe_new_problem(rrset, row.rrset if row else None) for rrset in _iter_written(step)
            )
            problem = next(filter(None, problems), None)
        elif isinstance(step, ChangeZone | StageImport | PutZone):
            problem = zone_step_problem(state.zones.get(step.zone), step)
        else:
            continue
        if problem:
            return problem
    return None


def zone_step_problem(zone: Zone | None, step: ChangeZone | StageImport | PutZone) -> str | None:
    """Like ``new_record_problem``, for a single step and its zone as it is now."""
    for rrset in filterfalse(is_ordinary, step.rrsets if isinstance(step, PutZone) else _iter_written(step)):
        raise_if_cancelled()
        if problem := describe_new_problem(rrset, None if zone is None else zone.get(rrset.name, rrset.type)):
            return problem
    return None


def _iter_written(step: ChangeZone | StageImport | ChangeClassRRset) -> Iterator[RRset]:
    return (change.rrset for change in step.changes if isinstance(change, PutRRset | AddRdatas))
