"""Change records in all zones."""

import json
from dataclasses import replace
from typing import Any

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Reply, Request
from node.api.http.request_body import read_model
from node.api.v1.bulk import propose_plan, try_plan
from node.api.v1.models import RecordsBody
from node.api.v1.records import plan_records
from node.dashboard.layout import form, page, render_page
from node.dashboard.preview import render_plan
from node.dashboard.record_fields import read_seconds
from node.dashboard.results import redirect_after
from node.util.text import pluralize

_TEXTS = ("data", "type", "zone", "name", "new_data", "plan")
_COMMAND = "qdns record replace TYPE OLD NEW"


@page("/records", accepts_zone_scopes=True)
def get_records(context: ApiContext, request: Request) -> Response:
    """Show the form to change records in all zones."""
    values = request.form if request.form_problem else request.query
    return render_page("records.html.j2", context, request, part="zones", command=_COMMAND, values=values)


@form("/records", "records:write", has_preview=True, accepts_zone_scopes=True)
def post_records(context: ApiContext, request: Request) -> Reply:
    """Preview the changes, or make them: ``step`` is preview or commit."""
    sent = request.form
    state = context.state()
    body: dict[str, Any] = {key: sent.get(key, "") for key in _TEXTS}
    body["new_ttl"] = read_seconds(sent, "new_ttl")
    api_request = replace(request, body=json.dumps(body).encode())
    model = read_model(RecordsBody, api_request)
    plan = plan_records(state, model)
    if sent.get("step") == "commit":
        reply = propose_plan(plan, model.plan, state, request.identity)
        left = sum(difference.change == "left" for difference in plan.differences)
        message = (
            f"Records changed, except for {pluralize(left, 'match', 'matches')}."
            if left
            else "Records changed."
        )
        return redirect_after(reply, "/activity", message) if isinstance(reply, Proposal) else reply
    tried = try_plan(plan, state, request, context)
    return render_plan(
        context,
        request,
        plan,
        tried,
        part="zones",
        command=_COMMAND,
        title="Change records",
        submit_label="Change records",
    )
