"""/v1/users.

Writes are by hand: they keep the keys that a request omits, and they keep the last administrator.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Annotated, Self

from msgspec import Meta

from node.api.context import ApiContext
from node.api.http.field_types import Timestamp
from node.api.http.http_types import Proposal, Request
from node.api.http.problem_details import Problem
from node.api.http.request_body import read_model
from node.api.http.routes import Route
from node.api.v1.kinds import Status, add_routes
from node.api.v1.models import UserBody
from node.api.v1.responses import propose_write
from node.api.v1.rows import format_time
from node.api.v1.tokens import has_no_other_way
from node.state.apply.users import USER
from node.state.model.command_types import PutUser, RevokeUserTokens
from node.state.state import State, UserState


class UserStatus(Status):
    """A user without the hash of the password."""

    name: str
    scopes: tuple[str, ...]
    password: Annotated[bool, Meta(description="whether the user has one")]
    sessions: int
    changed_at: Timestamp
    changed_by: str

    @classmethod
    def of(cls, context: ApiContext, _state: State, rows: Sequence[UserState]) -> Iterator[Self]:
        """Yield what administrators may see of each user."""
        now_ms = context.cluster.now_ms()
        for user in rows:
            # A session is a token without scopes of its own.
            sessions = [token.spec for token in user.tokens if not token.spec.scopes]
            yield cls(
                name=user.name,
                scopes=user.scopes,
                password=bool(user.password),
                sessions=sum(session.expires_ms > now_ms for session in sessions),
                changed_at=format_time(user.at_ms),
                changed_by=user.actor,
            )


USERS = add_routes(USER, status=UserStatus, only_reads=True)


@Route("PUT", "/v1/users/{name}", USER.write_scope, UserBody)
def put_user(context: ApiContext, request: Request) -> Proposal:
    """Create or change a user."""
    name, body = request.values["name"], read_model(UserBody, request)
    if any(each.name == name for each in context.file.tokens):
        raise Problem("conflict", f"{name} is a token of this node's configuration")
    scopes = None if body.scopes is None else tuple(" ".join(each.split()) for each in body.scopes)
    command = PutUser(name, scopes, body.password_hash, keeps_administrator=has_no_other_way(context, request))
    return propose_write(context, request, command, partial(USERS.show, context, name))


@Route("DELETE", "/v1/users/{name}", USER.write_scope)
def delete_user(context: ApiContext, request: Request) -> Proposal:
    """Delete a user with the sessions and tokens."""
    name = USERS.find_key(context.state(), request.values["name"])
    command = USER.delete(name, force=not has_no_other_way(context, request))
    return propose_write(context, request, command, partial(USERS.show, context, name))


@Route("DELETE", "/v1/users/{name}/sessions", USER.write_scope)
def delete_sessions(context: ApiContext, request: Request) -> Proposal:
    """Log a user out everywhere; tokens stay valid."""
    name = USERS.find_key(context.state(), request.values["name"])
    return propose_write(context, request, RevokeUserTokens(name), partial(USERS.show, context, name))
