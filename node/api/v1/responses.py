"""Responses that the handlers of /v1 share."""

from collections.abc import Callable

import msgspec
from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request, etag, index_headers, json_response
from node.api.http.json_encoding import as_dict
from node.api.http.problem_details import Problem, refusal_problem
from node.api.http.request_body import is_unchanged, read_condition
from node.api_types.field_types import Row
from node.api_types.writes import Written
from node.state.model.command import BatchCommand, Command
from node.state.state import Accepted, Refused, State
from node.util import format_rules


def propose_write(
    context: ApiContext,
    request: Request,
    command: Command,
    show: Callable[[State], Row | msgspec.Struct | None],
    *,
    index: int | None = None,
) -> Proposal:
    """Return the ``Proposal`` for a command, with the request's condition added.

    Nothing is written until the handler returns the proposal to the dispatcher. The response then has the log
    index of the write. Raises ``Problem``.

    ``show`` returns the object as it is in a State, None if it does not exist. If the condition (such as
    ``If-Match``) fails, the response contains the object as ``present``. With ``index``, the object's present
    index, ``show`` is called only for that response.
    """

    def present_index() -> int:
        if index is not None:
            return index
        present = show(context.state())
        return 0 if present is None else int(as_dict(present)["index"])

    def refuse(refused: Refused, state: State) -> Problem:
        problem = refusal_problem(refused)
        if problem.code == "precondition":
            problem.members["present"] = show(state)
        return problem

    condition = read_condition(request, present_index)
    if condition is not None and isinstance(command, BatchCommand):
        # The first step writes the object that the path names.
        first = msgspec.structs.replace(command.steps[0], if_index=condition)
        command = BatchCommand((first, *command.steps[1:]))
    elif condition is not None and hasattr(command, "if_index"):
        command = msgspec.structs.replace(command, if_index=condition)
    return Proposal(command, write_response, refuse)


def require_seen_version(request: Request, index: int) -> None:
    """Refuse a partial change whose ``If-Match`` is newer than ``index``, this node's version. Raises ``Problem``.

    The condition would hold in the log, but the kept keys would be the old ones, such as a secret that was replaced.
    The dispatcher lets the node catch up and tries again.
    """
    if (read_condition(request, lambda: index) or 0) > index:
        raise Problem("precondition", "If-Match failed: the object changed in the meantime")


def write_response(
    _state: State, accepted: Accepted, returns: type[Written] = Written, **more: object
) -> Response:
    """Answer a write. ``more`` has the fields that ``returns`` adds to ``Written``."""
    body = returns(accepted.index, accepted.serial, accepted.changed, **more)
    return json_response(body, headers={"Qdns-Index": str(accepted.index)})


def object_response(request: Request, value: object, index: int) -> Response:
    """Answer a read of one object that last changed at this log index."""
    if is_unchanged(request, index):
        return Response(status_code=304, headers=index_headers(index))
    return json_response(value, index)


def live_object_response(value: object, index: int, now: int) -> Response:
    """Answer a read of an object with a definition that last changed at ``index``, and a state that changes on its own.

    The ETag is for writes of the definition. So the answer is never "not modified", and a blocking query waits for any
    change after ``now``.
    """
    return json_response(value, now, headers={"ETag": etag(index)})


def accepts_loss_in_log(state: State, request: Request) -> bool:
    """Return ``accept_loss`` for the command of a deletion. An older format would refuse an entry with this field."""
    return request.accepts_loss and format_rules.protects_name_servers(state.format)
