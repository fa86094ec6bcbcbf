"""The words for the problems of host names, secondary zones and push targets."""

from collections.abc import Collection

from node.health.hosts import LEVELS_MAX, NO_ADDRESS
from node.state.apply.hosts import TOO_DEEP
from node.state.apply.secondary_zones import OVERDUE
from node.state.host_targets import CNAME_LOOP, CNAMES_MAX, NOT_SERVED
from node.state.model.command_types import RecordFailure
from node.state.state import Delivery
from node.state.terms import UNWRITABLE, DeliveryWord
from node.zone.name import to_text
from node.zone.rrset import type_to_text

ISOLATED = "no endpoint answers"
"""The reason shown when a node clears its own votes.

A leader that clears another node's votes supplies its own reason.
"""
_HOST_PROBLEMS = {
    NO_ADDRESS: "it does not exist or has no address",
    NOT_SERVED: "its zone is not served",
    CNAME_LOOP: f"its CNAMEs form a loop or a chain of more than {CNAMES_MAX}",
    TOO_DEEP: f"it leads into a loop, or through more than {LEVELS_MAX} levels of services and ALIAS records",
}
_PUSH_LATE_S = 60
_RECORDS_FORGOTTEN = (
    "too many records were deleted while the target was unreachable, and it may still have some; "
    "create the zone there again, then: qdns push refresh"
)


def describe_host_problem(problem: str) -> str:
    """Return the words for ``HostState.problem``, which is a code or what a voter reported."""
    return _HOST_PROBLEMS.get(problem, problem)


def describe_transfer_problem(problem: str) -> str:
    """Return the words for ``SecondaryState.problem``, which is a code or what the leader reported."""
    return "no transfer finished in time" if problem == OVERDUE else problem


def describe_delivery(
    delivery: Delivery, desired_index: int, pushers: Collection[str] = (), late_s: float = 0.0
) -> tuple[DeliveryWord, str]:
    """Return a target's state in one word, with details.

    It is failing if the last attempt has failed, and none of the ``pushers`` is left to try. It also is if a change
    has been due for ``late_s``, and that is a minute or more.
    """
    if delivery.paused:
        return "paused", ""
    if not desired_index:
        return "idle", ""
    latest = delivery.latest_attempt
    detail = "" if latest is None else latest.detail
    if delivery.has_latest_failed and all(map(delivery.has_failed, pushers)):
        return "failing", detail
    if delivery.applied_index < desired_index:
        if late_s >= _PUSH_LATE_S:
            return (
                "failing",
                f"a change has waited for more than a minute; the last report says: {detail or 'nothing'}",
            )
        return "behind", detail
    if delivery.failed:
        return "partial", failures_text(delivery.failures[0], delivery.failed)
    if delivery.forgotten:
        return "partial", _RECORDS_FORGOTTEN
    return "synced", "" if delivery.has_latest_failed else detail


def failures_text(first: RecordFailure, failed: int) -> str:
    """Return a sentence about the records that a target refused."""
    what = "a failover would be refused" if first.code == UNWRITABLE else "not delivered"
    more = f"; {failed - 1} more" if failed > 1 else ""
    return f"{what}: {failure_text(first)}{more}"


def failure_text(failure: RecordFailure) -> str:
    """Return ``www.example.org A: the reason``."""
    if failure.type:
        what = f"{to_text(failure.name)} {type_to_text(failure.type)}"
    else:
        what = f"zone {to_text(failure.zone)}"
    return f"{what}: {failure.detail or failure.code}"
