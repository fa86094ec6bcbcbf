"""Run single rules of the review on States that a test has made."""

from typing import cast
from unittest.mock import Mock

from node.api.context import ApiContext
from node.api.http.http_types import LOCAL, Identity, Request
from node.api.http.routes import find_route
from node.api.review.outcome import Intent, Outcome
from node.state.model.command import Command
from node.state.state import State


def make_outcome(
    before: State, after: State, *commands: Command, visible: State | None = None, identity: Identity = LOCAL
) -> Outcome:
    """Return the outcome of the last write in ``after``, for a client that reads ``visible``, or else everything."""
    context = Mock(state=lambda: visible or after, has_zone_view=visible is not None)
    route, _ = find_route("POST", "/v1/batch")
    intent = Intent(Request("POST", "/v1/batch", route, identity=identity), before, commands)
    return Outcome(cast(ApiContext, context), intent, after, after.index, is_preview=False)
