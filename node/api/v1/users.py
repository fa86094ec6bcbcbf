"""/v1/users."""

from functools import partial

from starlette.responses import Response

from node.api import schemas
from node.api.context import ApiContext
from node.api.http_types import Proposal, Request, json_response
from node.api.models import UserBody
from node.api.problem_details import Problem
from node.api.query_params import list_page
from node.api.request_body import read_model
from node.api.routes import Route
from node.api.rows import Row, format_time
from node.api.v1.responses import live_object_response, propose_write
from node.api.v1.tokens import has_no_other_way
from node.state.command_types import PutUser, RevokeUserTokens
from node.state.state import State, UserState
from node.state.users import USER


@Route("GET", "/v1/users", "cluster:admin", returns=list[schemas.User])
def list_users(context: ApiContext, request: Request) -> Response:
    """List the users."""
    return json_response(list_page(request, user_rows(context), "name"), context.state().index)


def user_rows(context: ApiContext) -> list[Row]:
    """Show the users by name."""
    known = context.state().users
    return [_row(context, known[name]) for name in sorted(known)]


@Route("GET", "/v1/users/{name}", "cluster:admin", returns=schemas.User)
def get_user(context: ApiContext, request: Request) -> Response:
    """Show a user."""
    state = context.state()
    known = _known(state, request)
    return live_object_response(_row(context, known), known.index, state.index)


@Route("PUT", "/v1/users/{name}", "cluster:admin", UserBody)
def put_user(context: ApiContext, request: Request) -> Proposal:
    """Create or change a user."""
    name, body = request.values["name"], read_model(UserBody, request)
    if any(each.name == name for each in context.file.tokens):
        raise Problem("conflict", f"{name} is a token of this node's configuration")
    scopes = None if body.scopes is None else tuple(" ".join(each.split()) for each in body.scopes)
    command = PutUser(name, scopes, body.password_hash, keeps_administrator=has_no_other_way(context, request))
    return propose_write(context, request, command, partial(_show, context, name))


@Route("DELETE", "/v1/users/{name}", "cluster:admin")
def delete_user(context: ApiContext, request: Request) -> Proposal:
    """Delete a user with the sessions and tokens."""
    name = _known(context.state(), request).name
    command = USER.delete(name, force=not has_no_other_way(context, request))
    return propose_write(context, request, command, partial(_show, context, name))


@Route("DELETE", "/v1/users/{name}/sessions", "cluster:admin")
def delete_sessions(context: ApiContext, request: Request) -> Proposal:
    """Log a user out everywhere; tokens stay valid."""
    name = _known(context.state(), request).name
    return propose_write(context, request, RevokeUserTokens(name), partial(_show, context, name))


def _known(state: State, request: Request) -> UserState:
    known = state.users.get(request.values["name"])
    if known is None:
        raise Problem("not_found", f"there is no user {request.values['name']}", "qdns user list")
    return known


def _show(context: ApiContext, name: str, state: State) -> Row | None:
    known = state.users.get(name)
    return None if known is None else _row(context, known)


def _row(context: ApiContext, user: UserState) -> Row:
    now_ms = context.cluster.now_ms()
    return {
        "name": user.name,
        "scopes": list(user.scopes),
        "password": bool(user.password),
        "sessions": sum(not each.spec.scopes and each.spec.expires_ms > now_ms for each in user.tokens),
        "changed_at": format_time(user.at_ms),
        "changed_by": user.actor,
        "index": user.index,
    }
