"""The page of planned drains and maintenances."""

import json
from dataclasses import replace

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Reply, Request
from node.api.http.problem_details import Problem, invalid_body
from node.api.http.query_params import read_count
from node.api.v1.maintenances import post_maintenances
from node.api.v1.schedule import propose_cancellation
from node.api_types.builders.schedule import scheduled_row
from node.api_types.plans import AnswerChange
from node.dashboard.layout import form, page, render_page
from node.dashboard.override_forms import describe_start, propose_for_selectors, read_times
from node.dashboard.preview import call_api, propose_or_preview
from node.dashboard.results import redirect_after
from node.state.apply.schedule import SCHEDULE
from node.state.schedule import list_plans
from node.util.text import split_list

PATH = "/schedule"
PAGE_SIZE = 50


@page(PATH, accepts_zone_scopes=True)
def get_schedule(context: ApiContext, request: Request) -> Response:
    """Show the plans, in the order of their starts."""
    state = context.state()
    plans = list_plans(state)
    number = max(1, min(read_count(request, "page", 1), -(-len(plans) // PAGE_SIZE)))
    return render_page(
        "schedule.html.j2",
        context,
        request,
        part="services",
        command=SCHEDULE.list_command,
        plans=list(map(scheduled_row, plans[(number - 1) * PAGE_SIZE : number * PAGE_SIZE])),
        has_services=bool(state.services),
        total=len(plans),
        number=number,
        size=PAGE_SIZE,
    )


@form(PATH, SCHEDULE.write_scope, has_preview=True, accepts_zone_scopes=True)
def post_schedule(context: ApiContext, request: Request) -> Reply:
    """Cancel a plan, or preview and make one."""
    sent = request.form
    action = sent.get("action", "")
    if action == "cancel":
        state = context.state()
        proposal = propose_cancellation(state, list_plans(state), sent.get("plan", ""))
        return redirect_after(proposal, PATH, "Plan cancelled.")
    if action not in ("drain", "maintenance"):
        raise Problem("bad_request", "the action must be one of drain, maintenance, cancel")
    if not sent.get("from_at"):
        raise invalid_body([("/from_at", "enter when it begins")])

    if action == "drain":
        body = {"endpoints": split_list(sent.get("endpoints", "")), "action": "drain"} | read_times(sent)
        proposal = propose_for_selectors(context, replace(request, body=json.dumps(body).encode()))
    else:
        body = {"services": split_list(sent.get("services", "")), "action": "start"} | read_times(sent)
        proposal = call_api(post_maintenances, context, request, {}, body)
    return propose_or_preview(
        context,
        request,
        proposal,
        part="services",
        title=f"Plan a {action}",
        command=SCHEDULE.list_command,
        next_path=PATH,
        message=describe_start(action.capitalize(), context, sent),
        lines=list(map(_describe_answer, proposal.preview_fields.get("answers", ()))),
    )


def _describe_answer(answer: AnswerChange) -> str:
    """Return the line of a preview for an answer that the plan would change today."""
    clients = f" ({answer.clients})" if answer.clients else ""
    return f"~today, {answer.name} {answer.type}{clients} would become {', '.join(answer.after) or 'empty'}"
