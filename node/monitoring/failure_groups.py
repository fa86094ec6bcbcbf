"""One line of the status for the problems of services that have one cause.

The groups are those of incidents, but they are found from the State alone. So they need neither a leader nor a format.
"""

import weakref
from collections.abc import Iterator, Mapping, Sequence

from msgspec import UNSET
from msgspec.structs import replace

from node.api_types.problems import FailureGroup, StatusProblem
from node.api_types.times import format_time
from node.monitoring.service_problems import name_of_service
from node.state.incident_faults import Fault, FaultKey, find_faults
from node.state.incident_groups import group_faults
from node.state.incident_values import describe_faults
from node.state.name_health import assess_name
from node.state.publishers import find_publisher
from node.state.state import State, ZoneView
from node.state.texts.incidents import describe_incident
from node.util.cancellation import until_cancelled
from node.zone.name import Name, from_text

_PLANNED_CODE = "down_in_maintenance"
_CODES = frozenset(("service_down", "fail_open", "endpoint_down", _PLANNED_CODE))


class _LatestGroups:
    """The result for the latest State. If thousands of services fail, each status would take 0.1 seconds longer."""

    def __init__(self) -> None:
        self._kept: tuple[list[weakref.ref[object]], list[StatusProblem], list[FailureGroup]] | None = None

    def find(self, state: State, problems: list[StatusProblem]) -> list[FailureGroup]:
        """Any thread may call this. The references are weak, so that an earlier State can be freed."""
        tables = (state.services, state.aliases, state.stale_publishers)
        kept = self._kept
        if kept is not None:
            references, former_problems, groups = kept
            is_same = all(reference() is table for reference, table in zip(references, tables, strict=True))
            if is_same and former_problems == problems:
                return groups
        groups = _build_groups(state, problems)
        self._kept = [weakref.ref(table) for table in tables], problems, groups
        return groups


_LATEST = _LatestGroups()


def find_failure_groups(state: State, problems: Sequence[StatusProblem]) -> list[FailureGroup]:
    """Return the groups that say more than a single problem does. ``problems`` has the worst first."""
    failures = [problem for problem in problems if problem.code in _CODES]
    if not failures:
        return []
    return _build_groups(state, failures) if isinstance(state, ZoneView) else _LATEST.find(state, failures)


def _build_groups(state: State, problems: Sequence[StatusProblem]) -> list[FailureGroup]:
    unplanned = [problem for problem in problems if problem.code != _PLANNED_CODE]
    planned = [problem for problem in problems if problem.code == _PLANNED_CODE]
    faults = find_faults(state)
    expected = [fault for fault in faults if fault.is_expected]
    return [
        *_iter_groups(state, unplanned, [fault for fault in faults if not fault.is_expected]),
        *_iter_groups(state, planned, expected, "; a maintenance prevents the failover"),
    ]


def _iter_groups(
    state: State, problems: Sequence[StatusProblem], faults: Sequence[Fault], remark: str = ""
) -> Iterator[FailureGroup]:
    if not problems:
        return
    groups = group_faults(state, faults)
    # Reading thousands of subjects as names would be slow.
    fqdns = {name_of_service(stored): fqdn for fqdn, stored in state.services.items()}
    numbers = {fault.key: number for number, group in enumerate(groups) for fault in group}
    members: dict[int, list[StatusProblem]] = {}
    for problem in until_cancelled(problems):
        fqdn = fqdns.get(problem.subject) or from_text(problem.subject)
        if (number := _find_group(state, fqdn, numbers)) is not None:
            members.setdefault(number, []).append(problem)

    for number, replaced in until_cancelled(members.items()):
        group = groups[number]
        if len(replaced) == 1 and not _has_several_names(group):
            continue
        text = describe_incident(describe_faults(state, group)) + remark
        summary = replace(replaced[0], text=text, since_at=_find_start(state, group) or replaced[0].since_at)
        subjects = list(dict.fromkeys(problem.subject for problem in replaced))
        if len(subjects) > 1:
            public = {
                problem.subject for problem in replaced if problem.subject in fqdns and not problem.is_pool
            }
            command = ["show", *public] if len(public) == 1 else ["list"]
            summary = replace(summary, subject="", next=["qdns", "service", *command], is_pool=UNSET)
        yield FailureGroup(summary, sorted({problem.code for problem in replaced}), subjects)


def _find_start(state: State, group: Sequence[Fault]) -> str | None:
    """Return when the first of the servers that are down has failed. The worst problem often begins later."""
    keys = {fault.key for fault in group}
    times_ms = (
        row.at_ms
        for fqdn in {fault.name for fault in group if fault.server}
        for key, row in state.services[fqdn].endpoints
        if row.verdict == "down" and (fqdn, key) in keys
    )
    return format_time(min(times_ms, default=0))


def _find_group(state: State, fqdn: Name, numbers: Mapping[FaultKey, int]) -> int | None:
    """Return the group that has the outage of a name, or else one of its failed servers."""
    if (fqdn, "") in numbers:
        return numbers[fqdn, ""]
    publisher = find_publisher(state, fqdn)
    causes = () if publisher is None else assess_name(state, publisher).causes
    keys = ((cause.service, cause.key) for cause in causes)
    return next((numbers[key] for key in keys if key in numbers), None)


def _has_several_names(group: Sequence[Fault]) -> bool:
    trees = {tree.top: tree for fault in group for tree in fault.trees}
    return sum(len(tree.names) for tree in trees.values()) > 1
