"""/v1/tokens.

The list has the tokens of the cluster, those of users as ``USER/NAME``, and those in the file of this node.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import date, timedelta
from typing import Annotated

from msgspec import Meta, structs

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request
from node.api.http.problem_details import Problem
from node.api.http.request_body import Body, read_model
from node.api.http.routes import Route
from node.api.http.sockets import UNIX
from node.api.v1.kinds import Status, add_routes
from node.api.v1.responses import require_seen_version
from node.api_types.access import TokenStatus
from node.api_types.times import format_time
from node.monitoring.context import Token as FileToken
from node.state.apply.tokens import DAY_MAX, TOKEN, find_token
from node.state.model.command_types import ApiToken, RevokeUserTokens
from node.state.model.token_scopes import SCOPES_MAX, Need, allows, normalize_scope
from node.state.state import State

EXPIRES_S_MAX = 10 * 365 * 86_400
_ADMIN = Need("cluster:admin")
Scopes = Annotated[
    list[str], Meta(min_length=1, max_length=SCOPES_MAX, examples=[["records:write zone=example.org"]])
]


class TokenBody(Body):
    """An API token: hash of a secret that the client has created, and scopes."""

    sha256: Annotated[
        str,
        Meta(
            pattern="^[0-9a-f]{64}$",
            description="SHA-256 of the whole secret in hexadecimal; the secret itself is never sent",
            examples=["9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"],
        ),
    ]
    scopes: Scopes
    expires_in_s: Annotated[
        Annotated[int, Meta(ge=1, le=EXPIRES_S_MAX)] | None,
        Meta(description="seconds until it expires; omitted: never"),
    ] = None


class TokenChange(Body):
    """A change of an API token. An omitted key keeps its value."""

    scopes: Scopes | None = None
    expires_in_s: Annotated[
        Annotated[int, Meta(ge=1, le=EXPIRES_S_MAX)] | None,
        Meta(description="seconds from now until it expires"),
    ] = None


def iter_token_statuses(
    context: ApiContext, state: State, keys: Sequence[str | FileToken]
) -> Iterator[TokenStatus]:
    """Yield what administrators may see of each token."""
    now_ms = context.cluster.now_ms()
    for key in keys:
        if isinstance(key, FileToken):
            yield TokenStatus(
                name=key.name,
                scopes=key.scopes,
                source="file",
                created_at=None,
                created_by="",
                expires_at=None,
                expired=False,
                last_used_on=None,
            )
            continue
        row = find_token(state, key)
        assert row is not None
        yield TokenStatus(
            name=key,
            scopes=row.spec.scopes,
            source="user" if "/" in key else "cluster",
            created_at=format_time(row.at_ms),
            created_by=row.actor,
            expires_at=format_time(row.spec.expires_ms),
            expired=0 < row.spec.expires_ms <= now_ms,
            last_used_on=format_day(row.used_day),
        )


def _list_tokens(context: ApiContext, state: State) -> dict[str | FileToken, int]:
    """Return the keys of all tokens, each with the log index of its last change."""
    indexes: dict[str | FileToken, int] = {name: state.tokens[name].index for name in sorted(state.tokens)}
    for user_name in sorted(state.users):
        for row in state.users[user_name].tokens:
            if row.spec.scopes:  # one without scopes is a session
                indexes[f"{user_name}/{row.spec.name}"] = row.index
    # A token in the file is its own key. The cluster can have one of the same name, and then both are valid.
    for token in context.file.tokens:
        indexes[token] = 0
    return indexes


TOKENS = add_routes(
    TOKEN, status=Status(TokenStatus, iter_token_statuses), verbs=("list", "get"), indexes=_list_tokens
)


@Route("PUT", "/v1/tokens/{name}", TOKEN.write_scope, TokenBody)
def put_token(context: ApiContext, request: Request) -> Proposal:
    """Create or replace a token.

    The body is not the spec: it has a lifetime, so that the cluster's clock decides the end and not the client's.
    """
    name = request.values["name"]
    body = read_model(TokenBody, request)
    require_not_file_token(context, name)
    expires_ms = 0
    if body.expires_in_s is not None:
        expires_ms = context.cluster.now_ms() + body.expires_in_s * 1000
    token = ApiToken(name, bytes.fromhex(body.sha256), normalize_scopes(body.scopes), expires_ms)
    command = TOKEN.put(token, force=not has_no_other_way(context, request))
    return TOKENS.propose(context, request, name, command)


@Route("PATCH", "/v1/tokens/{name}", TOKEN.write_scope, TokenChange)
def patch_token(context: ApiContext, request: Request) -> Proposal:
    """Change the scopes or expiry of a token, and keep its secret."""
    name = request.values["name"]
    body = read_model(TokenChange, request)
    require_not_file_token(context, name)
    if "/" in name:
        raise Problem("conflict", f"{name} is the token of a user, and cannot be changed", "create a new one")
    row = context.state().tokens.get(name)
    if row is None:
        raise Problem("not_found", f"there is no token {name}", TOKEN.list_command)
    require_seen_version(request, row.index)
    token = row.spec
    if body.scopes is not None:
        token = structs.replace(token, scopes=normalize_scopes(body.scopes))
    if body.expires_in_s is not None:
        token = structs.replace(token, expires_ms=context.cluster.now_ms() + body.expires_in_s * 1000)
    # Without the condition, this could bring back a token that was revoked in the meantime.
    command = structs.replace(
        TOKEN.put(token, force=not has_no_other_way(context, request)), if_index=row.index
    )
    return TOKENS.propose(context, request, name, command)


@Route("DELETE", "/v1/tokens/{name}", TOKEN.write_scope)
def delete_token(context: ApiContext, request: Request) -> Proposal:
    """Revoke a token.

    The usual handler does not fit: a token of a user is part of that user, and the node decides about ``force``.
    """
    name = request.values["name"]
    if find_token(context.state(), name) is None:
        raise Problem("not_found", f"there is no token {name}", TOKEN.list_command)
    user_name, slash, own_name = name.partition("/")
    if slash:
        return TOKENS.propose(context, request, name, RevokeUserTokens(user_name, (own_name,)))
    command = TOKEN.delete(name, force=not has_no_other_way(context, request))
    return TOKENS.propose(context, request, name, command)


def normalize_scopes(scopes: Iterable[str]) -> tuple[str, ...]:
    """Return the scopes as the log needs them."""
    return tuple(normalize_scope(scope) for scope in scopes)


def require_not_file_token(context: ApiContext, name: str) -> None:
    """Raise ``Problem`` if the file of this node has a token with this name."""
    if any(token.name == name for token in context.file.tokens):
        raise Problem("conflict", f"{name} is a token of this node's configuration")


def has_no_other_way(context: ApiContext, request: Request) -> bool:
    """Return whether only the cluster's users and tokens give administrator access.

    If so, the last administrator must not be removed.
    """
    in_file = any(allows(token.scopes, _ADMIN) for token in context.file.tokens)
    return not in_file and not request.client.startswith(UNIX)


def format_day(number: int) -> str | None:
    """Write a day, counted from 1970-01-01, as RFC 3339 does; 0 is no day."""
    return None if number <= 0 else f"{date(1970, 1, 1) + timedelta(days=min(number, DAY_MAX))}"
