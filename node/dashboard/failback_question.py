"""Asks before a form without a preview gives a name to a primary that waits for its manual failback."""

from dataclasses import replace

from starlette.responses import Response

from node.api.auth.authorization import require_allowed
from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request
from node.api.review.manual_failback import find_waiting
from node.api.v1.bulk import review_trial, try_write
from node.api_types.plans import FAILBACK_SKIPPED
from node.dashboard.layout import render_page
from node.dashboard.sent_forms import fields_to_repeat
from node.util.cancellation import until_cancelled

_ANSWER = "skip_failback"


def ask_before_early_return(context: ApiContext, request: Request, proposal: Proposal) -> Proposal | Response:
    """Return the proposal, or the page with the question if it would skip a failback. Raises ``Problem``."""
    state = context.state()
    if _ANSWER in request.form or not any(map(find_waiting, until_cancelled(state.services.values()))):
        return proposal
    require_allowed(request.identity, proposal.command, state.whole)
    trial = replace(request, warnings=[], harms=[])  # the commit brings its own
    after = try_write(state, proposal.command, trial, context)
    findings = review_trial(after, [proposal.command], trial, context, proposal.purpose)
    reasons = [(finding.text, "") for finding in findings if finding.code == FAILBACK_SKIPPED]
    if not reasons:
        return proposal
    response = render_page(
        "apply_anyway.html.j2",
        context,
        request,
        part="services",
        command="qdns service list",
        path=request.path,
        reasons=reasons,
        sent={**fields_to_repeat(context, request), "reason": request.sent_reason, _ANSWER: "on"},
    )
    response.status_code = 409
    return response
