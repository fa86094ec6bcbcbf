"""Problems with other servers: primaries, secondaries, push targets and receivers."""

from collections.abc import Iterator

from node.monitoring.context import NodeContext
from node.monitoring.problem_rows import problem_row
from node.responses.field_types import Row
from node.responses.node_status import NodeStatus
from node.responses.problems import StatusProblem
from node.responses.times import format_time
from node.state.state import State, entry_time_ms
from node.state.texts.problems import describe_transfer_problem
from node.util.text import pluralize
from node.util.times import is_in_future
from node.zone.name import plain

PUSH_DELAY_MS_MAX = 5_000


def find_transfer_problems(state: State, nodes: list[NodeStatus]) -> Iterator[StatusProblem]:
    """Yield the problems of secondary zones, and of the secondaries of our zones.

    One lost primary may have thousands of zones, so each kind of problem names only the first.
    """
    troubled = {name: zone for name, zone in state.secondary_zones.items() if zone.problem}
    expired = [name for name, zone in troubled.items() if zone.status == "expired"]
    failing = [name for name, zone in troubled.items() if zone.failures and zone.status != "expired"]
    incomplete = [name for name, zone in troubled.items() if not zone.failures]
    for code, what, names in (
        ("zone_expired", "expired", expired),
        ("refresh_failed", "not refreshed", failing),
        ("members_left_out", "only partly followed", incomplete),
    ):
        if names:
            first = min(names)
            more = f" and {len(names) - 1} more are" if len(names) > 1 else " is"
            text = f"the secondary zone {plain(first)}{more} {what}: {describe_transfer_problem(troubled[first].problem)}"
            command = f"qdns zone show {plain(first)}"
            yield problem_row(code, "critical" if what == "expired" else "warning", text, command)
    for row in nodes:
        for text in row.secondary_warnings:
            yield problem_row("secondary_behind", "warning", f"the secondary {text}", "qdns zone secondaries")


def find_push_problems(state: State, row: Row, now_ms: int) -> Iterator[StatusProblem]:
    """Yield the problem of a push target, if it has one."""
    name, since_ms = row["name"], entry_time_ms(state, row["desired_index"])
    show, since_at = ("qdns push show", name), format_time(since_ms)
    if row["state"] == "partial":
        text = f"push target {name}: {row['detail']}"
        yield problem_row("push_partial", "warning", text, *show, since_at=row["done_at"])
    elif row["state"] == "failing":
        text = f"push target {name} is failing: {row['detail']}"
        yield problem_row("push_failing", "warning", text, *show, since_at=since_at)
    elif row["state"] == "behind" and (now_ms - since_ms > PUSH_DELAY_MS_MAX or is_in_future(since_ms, now_ms)):
        text = f"push target {name} is behind: it has not received the latest changes"
        yield problem_row("push_behind", "warning", text, *show, since_at=since_at)


def find_receiver_problems(context: NodeContext) -> Iterator[StatusProblem]:
    """Yield a problem for each receiver whose last notification failed."""
    for receiver in context.receivers():
        progress = receiver.progress
        if progress is not None and progress.failures:
            tries = pluralize(progress.failures, "failed attempt")
            text = f"notifications to {receiver.name} are failing: {tries}, the last from {progress.node}: {progress.detail}"
            yield problem_row("receiver_failing", "warning", text, "qdns notify test", receiver.name)
