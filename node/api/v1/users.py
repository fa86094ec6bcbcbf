"""/v1/users."""

from collections.abc import Iterator, Sequence
from typing import Annotated

from msgspec import Meta

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request
from node.api.http.request_body import Body, read_model
from node.api.http.routes import Route
from node.api.v1.kinds import Status, add_routes
from node.api.v1.tokens import Scopes, has_no_other_way, normalize_scopes, require_not_file_token
from node.api_types.access import UserStatus
from node.api_types.times import format_time
from node.state.apply.users import USER
from node.state.model.command_types import PutUser, RevokeUserTokens
from node.state.state import State

_PasswordHash = Annotated[
    str, Meta(max_length=120, description="Argon2id, as qdns makes it; empty: no login with a password")
]


class UserBody(Body):
    """A change of a user. An omitted key keeps its value."""

    scopes: Scopes | None = None
    password_hash: _PasswordHash | None = None
    reset_totp: Annotated[bool, Meta(description="remove the second factor, which ends all sessions")] = False


def iter_user_statuses(context: ApiContext, state: State, keys: Sequence[str]) -> Iterator[UserStatus]:
    """Yield what administrators may see of each user."""
    now_ms = context.cluster.now_ms()
    for name in keys:
        user = state.users[name]
        # A session is a token without scopes of its own.
        sessions = [token.spec for token in user.tokens if not token.spec.scopes]
        yield UserStatus(
            name=user.name,
            scopes=user.scopes,
            password=bool(user.password),
            totp=user.totp is not None,
            sessions=sum(session.expires_ms > now_ms for session in sessions),
            changed_at=format_time(user.at_ms),
            changed_by=user.actor,
        )


USERS = add_routes(USER, status=Status(UserStatus, iter_user_statuses), verbs=("list", "get"))


@Route("PUT", "/v1/users/{name}", USER.write_scope, UserBody)
def put_user(context: ApiContext, request: Request) -> Proposal:
    """Create or change a user.

    The usual handler replaces the whole spec. Clients cannot read the hash of the password, so they could not keep it.
    """
    name = request.values["name"]
    body = read_model(UserBody, request)
    require_not_file_token(context, name)
    scopes = None if body.scopes is None else normalize_scopes(body.scopes)
    command = PutUser(
        name,
        scopes,
        body.password_hash,
        keeps_administrator=has_no_other_way(context, request),
        totp=b"" if body.reset_totp else None,
    )
    return USERS.propose(context, request, name, command)


@Route("DELETE", "/v1/users/{name}", USER.write_scope)
def delete_user(context: ApiContext, request: Request) -> Proposal:
    """Delete a user with the sessions and tokens.

    The usual handler lets the client choose ``force``. Here the node decides whether the last administrator may go.
    """
    name = USERS.find_key(context, context.state(), request.values["name"])
    command = USER.delete(name, force=not has_no_other_way(context, request))
    return USERS.propose(context, request, name, command)


@Route("DELETE", "/v1/users/{name}/sessions", USER.write_scope)
def delete_sessions(context: ApiContext, request: Request) -> Proposal:
    """Log a user out everywhere; tokens stay valid."""
    name = USERS.find_key(context, context.state(), request.values["name"])
    return USERS.propose(context, request, name, RevokeUserTokens(name))
