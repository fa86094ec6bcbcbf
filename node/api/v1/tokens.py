"""/v1/tokens.

``add_routes`` does not fit: the list includes the tokens of users and of this node's file.
"""

from functools import partial

from starlette.responses import Response

from node.api.context import ApiContext, Token
from node.api.http.http_types import Proposal, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.query_params import list_page
from node.api.http.request_body import read_model
from node.api.http.routes import Route
from node.api.http.sockets import UNIX
from node.api.v1 import schemas
from node.api.v1.models import TokenBody
from node.api.v1.responses import live_object_response, propose_write
from node.api.v1.rows import Row, format_day, format_time
from node.state.apply.tokens import TOKEN, find_token
from node.state.model.command_types import ApiToken, Delete, RevokeUserTokens
from node.state.model.token_scopes import Need, allows
from node.state.state import State, TokenState

_ADMIN = Need("cluster:admin")


@Route("GET", "/v1/tokens", TOKEN.read_scope, returns=list[schemas.Token])
def list_tokens(context: ApiContext, request: Request) -> Response:
    """List the tokens, without their secrets."""
    rows = list_page(request, token_rows(context), "name")
    return json_response(rows, context.state().index)


def token_rows(context: ApiContext) -> list[Row]:
    """Show the cluster's tokens, those of users, then those of this node's configuration."""
    state = context.state()
    of_users = (
        _row(context, f"{name}/{each.spec.name}", each)
        for name in sorted(state.users)
        for each in state.users[name].tokens
        if each.spec.scopes
    )
    return [
        *(_row(context, name, state.tokens[name]) for name in sorted(state.tokens)),
        *of_users,
        *map(_file_row, context.file.tokens),
    ]


@Route("GET", "/v1/tokens/{name}", TOKEN.read_scope, returns=schemas.Token)
def get_token(context: ApiContext, request: Request) -> Response:
    """Show a token."""
    state = context.state()
    name, known = _known(state, request)
    return live_object_response(_row(context, name, known), known.index, state.index)


@Route("PUT", "/v1/tokens/{name}", TOKEN.write_scope, TokenBody)
def put_token(context: ApiContext, request: Request) -> Proposal:
    """Create or replace a token."""
    name, body = request.values["name"], read_model(TokenBody, request)
    if any(each.name == name for each in context.file.tokens):
        raise Problem("conflict", f"{name} is a token of this node's configuration")
    expires_ms = context.cluster.now_ms() + body.expires_in_s * 1000 if body.expires_in_s is not None else 0
    token = ApiToken(
        name, bytes.fromhex(body.sha256), tuple(" ".join(each.split()) for each in body.scopes), expires_ms
    )
    command = TOKEN.put(token, force=not has_no_other_way(context, request))
    return propose_write(context, request, command, partial(_show, context, name))


@Route("DELETE", "/v1/tokens/{name}", TOKEN.write_scope)
def delete_token(context: ApiContext, request: Request) -> Proposal:
    """Revoke a token."""
    name, known = _known(context.state(), request)
    command: Delete | RevokeUserTokens = TOKEN.delete(name, force=not has_no_other_way(context, request))
    if "/" in name:
        command = RevokeUserTokens(name.partition("/")[0], (known.spec.name,))
    return propose_write(context, request, command, partial(_show, context, name))


def has_no_other_way(context: ApiContext, request: Request) -> bool:
    """Return whether only the cluster's users and tokens can be administrators; then the last one stays."""
    in_file = any(allows(each.scopes, _ADMIN) for each in context.file.tokens)
    return not in_file and not request.client.startswith(UNIX)


def _known(state: State, request: Request) -> tuple[str, TokenState]:
    name = request.values["name"]
    known = find_token(state, name)
    if known is None:
        raise Problem("not_found", f"there is no token {name}", "qdns token list")
    return name, known


def _show(context: ApiContext, name: str, state: State) -> Row | None:
    known = find_token(state, name)
    return None if known is None else _row(context, name, known)


def _row(context: ApiContext, name: str, known: TokenState) -> Row:
    token = known.spec
    return {
        "name": name,
        "scopes": list(token.scopes),
        "source": "user" if "/" in name else "cluster",
        "created_at": format_time(known.at_ms),
        "created_by": known.actor,
        "expires_at": format_time(token.expires_ms),
        "expired": bool(token.expires_ms) and token.expires_ms <= context.cluster.now_ms(),
        "last_used_on": format_day(known.used_day),
        "index": known.index,
    }


def _file_row(token: Token) -> Row:
    """Show a token of this node's configuration."""
    unknown = {"created_at": None, "created_by": "", "expires_at": None, "expired": False}
    return {
        "name": token.name, "scopes": list(token.scopes), "source": "file", **unknown, "last_used_on": None, "index": 0,
    }  # fmt: skip
