"""What the forms for drains, forced verdicts and maintenances have in common."""

from collections.abc import Mapping

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request
from node.api.http.problem_details import Problem, invalid_body
from node.api.http.query_params import read_duration_s
from node.api.v1 import overrides
from node.api.v1.selected_writes import all_skipped_problem
from node.api_types.field_types import Row
from node.api_types.times import parse_time
from node.state.changes.earlier_overrides import describe_skipped


def read_duration(sent: Mapping[str, str]) -> Row:
    """Return the key of a request for the field ``for``, unless it is empty. Raises ``Problem``."""
    try:
        return {"for_s": read_duration_s(sent["for"])} if sent.get("for") else {}
    except Problem:
        raise invalid_body([("/for", "enter a duration such as 30m or 4h")]) from None


def read_times(sent: Mapping[str, str]) -> Row:
    """Like ``read_duration``, and with the field ``from_at``, which is in UTC."""
    start = {"from_at": f"{sent['from_at']}Z"} if sent.get("from_at") else {}
    return read_duration(sent) | start


def describe_start(noun: str, context: ApiContext, sent: Mapping[str, str]) -> str:
    """Return the message after a form with a start. One that has passed begins at once."""
    is_later = (parse_time(sent.get("from_at")) or 0) > context.cluster.now_ms()
    return f"{noun} planned." if is_later else f"{noun} started."


def propose_for_selectors(context: ApiContext, request: Request) -> Proposal:
    """Return the proposal of ``POST /v1/overrides``, with a warning about what it skips. Raises ``Problem``."""
    try:
        proposal = overrides.plan_overrides(context, request)
    except overrides.AllSkipped as error:
        raise all_skipped_problem("all endpoints keep their earlier overrides", error.skipped) from None
    request.warnings += describe_skipped(proposal.preview_fields.get("skipped", {}))
    return proposal
