"""One line of the status for the problems of services that have one cause.

The groups are those of incidents, but they are found from the State alone. So they need neither a leader nor a format.
"""

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from node.api_types.problems import FailureGroup, StatusProblem
from node.state.incident_faults import Fault, FaultKey, find_faults
from node.state.incident_groups import group_faults
from node.state.incident_values import describe_faults
from node.state.name_health import assess_name
from node.state.publishers import find_publisher
from node.state.state import State
from node.state.texts.incidents import describe_incident
from node.util.cancellation import until_cancelled
from node.zone.name import from_text

_UNPLANNED_CODES = ("service_down", "fail_open", "endpoint_down")
_PLANNED_CODES = ("down_in_maintenance",)


def find_failure_groups(state: State, problems: Sequence[StatusProblem]) -> list[FailureGroup]:
    """Return the groups that say more than a single problem does. ``problems`` has the worst first."""
    unplanned = [problem for problem in problems if problem.code in _UNPLANNED_CODES]
    planned = [problem for problem in problems if problem.code in _PLANNED_CODES]
    if not unplanned and not planned:
        return []

    faults = find_faults(state)
    return [
        *_iter_groups(state, unplanned, [fault for fault in faults if not fault.is_expected]),
        *_iter_groups(
            state,
            planned,
            [fault for fault in faults if fault.is_expected],
            "; a maintenance prevents the failover",
        ),
    ]


def _iter_groups(
    state: State, problems: Sequence[StatusProblem], faults: Sequence[Fault], remark: str = ""
) -> Iterator[FailureGroup]:
    groups = group_faults(state, faults) if problems else []
    numbers = {fault.key: number for number, group in enumerate(groups) for fault in group}
    members: dict[int, list[StatusProblem]] = {}
    for problem in until_cancelled(problems):
        if (number := _find_group(state, problem.subject, numbers)) is not None:
            members.setdefault(number, []).append(problem)

    for number, replaced in until_cancelled(members.items()):
        group = groups[number]
        if len(replaced) == 1 and not _has_several_names(group):
            continue
        summary = replace(replaced[0], text=describe_incident(describe_faults(state, group)) + remark)
        subjects = list(dict.fromkeys(problem.subject for problem in replaced))
        if len(subjects) > 1:
            summary = replace(summary, subject="", next=["qdns", "service", "list"])
        yield FailureGroup(summary, sorted({problem.code for problem in replaced}), subjects)


def _find_group(state: State, subject: str, numbers: Mapping[FaultKey, int]) -> int | None:
    """Return the group that has the outage of a name, or else one of its failed servers."""
    fqdn = from_text(subject)
    if (fqdn, "") in numbers:
        return numbers[fqdn, ""]
    publisher = find_publisher(state, fqdn)
    causes = () if publisher is None else assess_name(state, publisher).causes
    keys = ((cause.service, cause.key) for cause in causes)
    return next((numbers[key] for key in keys if key in numbers), None)


def _has_several_names(group: Sequence[Fault]) -> bool:
    trees = {tree.top: tree for fault in group for tree in fault.trees}
    return sum(len(tree.names) for tree in trees.values()) > 1
