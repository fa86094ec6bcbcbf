"""The ordinary commands with which a planned drain or maintenance begins."""

from collections.abc import Iterator

from msgspec.structs import replace

from node.health.service import split_maintenance
from node.state.changes.earlier_overrides import (
    describe_override,
    find_cut_overrides,
    label_endpoint,
    without_repetitions,
)
from node.state.endpoint_patterns import matching_keys, named_sites, without_covered
from node.state.model.command import Step
from node.state.model.command_types import EndpointKey, SetMaintenance, SetOverrides
from node.state.schedule import ScheduledPlan
from node.state.state import State
from node.util.cancellation import until_cancelled


class PlanBlocked(Exception):
    """A plan cannot begin now; the message says why."""


def find_steps(state: State, plan: ScheduledPlan) -> tuple[Step, ...]:
    """Return the steps that start a plan now. They shorten nothing that runs, so there may be none.

    Raises ``PlanBlocked``.
    """
    if plan.terms.action == "maintenance":
        return tuple(_iter_maintenances(state, plan))
    return _find_drain(state, plan)


def _iter_maintenances(state: State, plan: ScheduledPlan) -> Iterator[SetMaintenance]:
    for change in plan.changes:
        running, _ = split_maintenance(state.services[change.fqdn].maintenance)
        if running is None or _ends_earlier(running.until_ms, change.until_ms):
            yield SetMaintenance(change.fqdn, True, change.from_ms, change.until_ms)


def _ends_earlier(until_ms: int, other_until_ms: int) -> bool:
    """An end of 0 is never."""
    return until_ms != 0 and (other_until_ms == 0 or until_ms < other_until_ms)


def _find_drain(state: State, plan: ScheduledPlan) -> tuple[Step, ...]:
    matches = dict.fromkeys(
        EndpointKey(change.fqdn, key)
        for change in until_cancelled(plan.changes)
        for pattern in change.patterns
        for key in matching_keys(state.services[change.fqdn], pattern)
    )
    if not matches:
        raise PlanBlocked("no endpoint matches")
    keys = without_covered(state, list(matches))
    sites = named_sites(state, keys, (pattern for change in plan.changes for pattern in change.patterns))
    drain = SetOverrides(tuple(keys), "drain", plan.terms.until_ms, sites=sites)

    cut = find_cut_overrides(state, [drain])
    for key, override in cut.items():
        # Skipping it would leave a server in DNS that is about to be switched off, and nobody would be told.
        if override.kind == "up":
            raise PlanBlocked(f"{label_endpoint(key)} is {describe_override(override)}")
    remaining = tuple(key for key in keys if key not in cut)
    return (without_repetitions(state, replace(drain, endpoints=remaining)),) if remaining else ()
