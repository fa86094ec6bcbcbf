"""The questions before a form of a service is saved, which ``qdns`` asks as well."""

from dataclasses import replace

from starlette.responses import Response

from node.api.auth.authorization import require_allowed
from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Reply, Request
from node.api.http.problem_details import Problem
from node.api.review.manual_failback import find_waiting
from node.api.v1.bulk import review_trial, try_write
from node.api.v1.service_tests import plan_trial, run_trial
from node.api_types.plans import FAILBACK_SKIPPED
from node.dashboard.layout import render_page
from node.dashboard.sent_forms import fields_to_repeat
from node.state.state import ServiceState
from node.util.cancellation import until_cancelled

_SKIP_FAILBACK = "skip_failback"
_SAVE_FAILING_CHECK = "save_failing_check"


def ask_before_early_return(context: ApiContext, request: Request, proposal: Proposal) -> Proposal | Response:
    """Return the proposal, or the page with the question if it would skip a failback. Raises ``Problem``."""
    state = context.state()
    if _SKIP_FAILBACK in request.form or not any(map(find_waiting, until_cancelled(state.services.values()))):
        return proposal
    require_allowed(request.identity, proposal.command, state.whole)
    trial = replace(request, warnings=[], harms=[])  # the commit brings its own
    after = try_write(state, proposal.command, trial, context)
    findings = review_trial(after, [proposal.command], trial, context, proposal.purpose)
    reasons = [(finding.text, "") for finding in findings if finding.code == FAILBACK_SKIPPED]
    return _ask(context, request, reasons, _SKIP_FAILBACK) if reasons else proposal


def ask_before_failing_check(
    context: ApiContext, request: Request, stored: ServiceState, proposal: Proposal
) -> Reply:
    """Test the new check of a proposal. Return the proposal, or the question if the check fails on all endpoints.

    Without an endpoint that is up, nothing can get worse, and the new check may be the repair.
    """
    if _SAVE_FAILING_CHECK in request.form or not any(row.verdict == "up" for _, row in stored.endpoints):
        return proposal
    try:
        trial = plan_trial(
            context, replace(request, warnings=[], harms=[]), stored.service.fqdn, proposal.command
        )
    except Problem:
        return (
            proposal  # a test that cannot run must not prevent a change; the write reports a wrong definition
        )

    async def test() -> Proposal | Response:
        try:
            failure = (await run_trial(context, request, trial)).describe_total_failure()
        except Problem:
            return proposal
        advice = "go back to correct the check, or all endpoints will count as down"
        return _ask(context, request, [(failure, advice)], _SAVE_FAILING_CHECK) if failure else proposal

    return test()


def _ask(context: ApiContext, request: Request, reasons: list[tuple[str, str]], answer: str) -> Response:
    """Show pairs of a reason and advice, and a button that sends the form again with the field ``answer``."""
    response = render_page(
        "apply_anyway.html.j2",
        context,
        request,
        part="services",
        command="qdns service list",
        path=request.path,
        reasons=reasons,
        sent={**fields_to_repeat(context, request), "reason": request.sent_reason, answer: "on"},
    )
    response.status_code = 409
    return response
