"""/v1/join-tokens."""

from collections.abc import Iterator, Sequence
from typing import Annotated, Literal

from msgspec import Meta

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request
from node.api.http.problem_details import Problem
from node.api.http.request_body import Body, read_model
from node.api.http.routes import Route
from node.api.v1.kinds import Status, add_routes
from node.api_types.access import JoinTokenStatus
from node.api_types.field_types import doc
from node.api_types.times import format_time
from node.state.apply.join_tokens import JOIN_TOKEN
from node.state.model.command_types import JoinToken
from node.state.state import State
from node.util.addresses import host_of, parse_node_address

LIFETIME_S = 86_400
LIFETIME_S_MAX = 30 * 86_400


class JoinTokenBody(Body):
    """A join token: the hash of a secret that the client has created, and what it permits."""

    sha256: Annotated[
        str,
        Meta(
            pattern="^[0-9a-f]{64}$",
            description="SHA-256 of the whole secret in hexadecimal",
            examples=["9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"],
        ),
    ]
    expires_in_s: Annotated[int, Meta(ge=1, le=LIFETIME_S_MAX, description="seconds until it expires")] = (
        LIFETIME_S
    )
    role: Annotated[Literal["voter", "replica"], doc("of a new node")] = "voter"
    replaces: Annotated[str | None, doc("the lost node whose name and role the machine gets")] = None
    address: Annotated[
        str | None,
        Meta(examples=["192.0.2.9"]),
        doc(
            "the IP address or host name of the machine; without it, a replica gets the address from which it joins"
        ),
    ] = None


def _iter_statuses(context: ApiContext, state: State, keys: Sequence[str]) -> Iterator[JoinTokenStatus]:
    """Yield what administrators may see of each token."""
    now_ms = context.cluster.now_ms()
    for name in keys:
        row = state.join_tokens[name]
        is_expired = row.spec.expires_ms <= now_ms
        yield JoinTokenStatus(
            name=name,
            role=row.spec.role,
            replaces=row.spec.replaces or None,
            state="used" if row.node else "expired" if is_expired else "unused",
            used_by=row.node or None,
            created_at=format_time(row.at_ms),
            created_by=row.actor,
            expires_at=format_time(row.spec.expires_ms),
        )


JOIN_TOKENS = add_routes(
    JOIN_TOKEN, status=Status(JoinTokenStatus, _iter_statuses), verbs=("list", "get", "delete")
)


@Route("PUT", "/v1/join-tokens/{name}", JOIN_TOKEN.write_scope, JoinTokenBody)
def put_join_token(context: ApiContext, request: Request) -> Proposal:
    """Create a join token."""
    name = request.values["name"]
    body = read_model(JoinTokenBody, request)
    role = body.role if body.replaces is None else _role_of(context.state(), body.replaces)
    expires_ms = context.cluster.now_ms() + body.expires_in_s * 1000
    host = "" if body.address is None else _read_host(body.address)
    token = JoinToken(name, bytes.fromhex(body.sha256), expires_ms, role, body.replaces or "", host)
    return JOIN_TOKENS.propose(context, request, name, JOIN_TOKEN.put(token))


def _read_host(address: str) -> str:
    try:
        return host_of(parse_node_address(address, default_port=1))  # only the host counts
    except ValueError as error:
        raise Problem("invalid", f"address: {error}") from None


def _role_of(state: State, node: str) -> Literal["voter", "replica"]:
    """Return the role of a member; a learner is a future voter. Raises ``Problem``."""
    roles = {member.name: "voter" for member in state.members}
    roles |= {learner.member.name: learner.role for learner in state.learners}
    if node not in roles:
        raise Problem("not_found", f"{node[:63]} is not a node of this cluster", "qdns node list")
    return "replica" if roles[node] == "replica" else "voter"
