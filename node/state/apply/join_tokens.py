"""Apply changes of join tokens, each of which lets one machine join the cluster.

A join takes two entries: ``UseJoinToken``, and then the change of the Raft membership. The token reserves the name and
the address in between, so that two machines that join at the same time cannot both get them.
"""

import re

import msgspec

from node.state.draft import Draft
from node.state.kinds import Edit, Kind, store
from node.state.model.command_base import applies, length_problem
from node.state.model.command_types import JoinToken, UseJoinToken
from node.state.state import JoinTokenState, Refused, Result, State
from node.util.addresses import host_of, node_hosts

JOIN_TOKENS_MAX = 100
EXPIRED_KEPT_MS = 7 * 86_400_000
"""An expired token stays for this long, so that its user is told "expired" and not "unknown"."""
NEW_TOKEN_HINT = "create a new one on a node of the cluster: qdns node join-token"  # noqa: S105
_NAME = re.compile(r"[a-z0-9]{1,16}")
_DIGEST_BYTES = 32


def join_actor(name: str) -> str:
    """Return how events name the machine that joins with this token."""
    return f"join:{name}"


def _problem(token: JoinToken) -> str | None:
    if not _NAME.fullmatch(token.name):
        return f"{token.name[:20]!r} is not a valid name of a join token: use up to 16 small letters and digits"
    if len(token.sha256) != _DIGEST_BYTES:
        return f"a SHA-256 has {_DIGEST_BYTES} bytes, not {len(token.sha256)}"
    return None


def _describe(token: JoinToken) -> str:
    return f"to replace {token.replaces}" if token.replaces else f"for a new {token.role}"


def _apply(draft: Draft, edit: Edit[JoinToken]) -> Refused | None:
    """Store a token; a new one removes those that expired long ago, or all expired ones at the limit."""
    if edit.before is None:
        is_full = len(draft.state.join_tokens) >= JOIN_TOKENS_MAX
        kept_ms = 0 if is_full else EXPIRED_KEPT_MS
        for name, row in sorted(draft.state.join_tokens.items()):
            if row.spec.expires_ms + kept_ms <= draft.entry.at_ms:
                draft.put_row("join_tokens", name, None)
        if len(draft.state.join_tokens) >= JOIN_TOKENS_MAX:
            detail = f"there are {JOIN_TOKENS_MAX} join tokens, which is the limit"
            return draft.refused("conflict", detail, JOIN_TOKEN.list_command)
    store(draft, edit)
    return None


JOIN_TOKEN = Kind(
    name="join-token",
    noun="join token",
    spec=JoinToken,
    table="join_tokens",
    count_max=None,
    list_command="qdns node join-token --list",
    path="/v1/join-tokens",
    describe=_describe,
    event_values=lambda token: {"role": token.role, "replaces": token.replaces},
    problem=_problem,
    apply=_apply,
    read_scope="cluster:admin",
    write_scope="cluster:admin",
    needs_confirmation=("put",),
    in_batch=(),
    deletion_verb="revoked",
    has_secret=True,
    # An undo would bring a token back as unused.
    can_undo=lambda change, _before, _after: change.before is None,
)


def find_join_token(state: State, sha256: bytes) -> JoinTokenState | None:
    """Return the token with this hash, or None."""
    rows = (row for _, row in sorted(state.join_tokens.items()) if row.spec.sha256 == sha256)
    return next(rows, None)


def token_refusal(row: JoinTokenState | None, attempt_sha256: bytes, now_ms: int) -> str | None:
    """Return why a machine cannot use a token, or None."""
    if row is None:
        return "this cluster does not know the join token: it is mistyped or was revoked"
    if row.node and row.attempt_sha256 != attempt_sha256:
        return f"the join token was already used by {row.node}"
    if row.spec.expires_ms <= now_ms:
        return "the join token has expired"
    return None


@applies(UseJoinToken)
def use_join_token(draft: Draft, command: UseJoinToken) -> Result:
    """Bind a token to one machine, and reserve its name and address."""
    row = find_join_token(draft.state, command.sha256)
    if reason := token_refusal(row, command.attempt_sha256, draft.entry.at_ms):
        return draft.refused("conflict", reason, NEW_TOKEN_HINT)
    assert row is not None
    if not command.node or not command.raft or len(command.attempt_sha256) != _DIGEST_BYTES:
        return draft.refused("invalid", "a machine that joins needs a name, an address and a secret")
    if problem := length_problem(command):
        return draft.refused("invalid", problem)
    refusal = (
        _refuse_name(draft, row, command.node)
        or _refuse_taken(draft, row, command)
        or _refuse_second_identity(draft, row, command)
        or _refuse_shared_host(draft, row, command)
    )
    if refusal:
        return refusal
    used = msgspec.structs.replace(
        row, node=command.node, raft=command.raft, attempt_sha256=command.attempt_sha256
    )
    if used != row:
        draft.put_row("join_tokens", row.spec.name, used)
        draft.add_event("join-token.used", row.spec.name, node=command.node, address=command.raft)
    return draft.accepted()


def _member_addresses(state: State) -> dict[str, str]:
    return {member.name: member.raft for member in state.all_members}


def _replica_names(state: State) -> set[str]:
    return {learner.member.name for learner in state.learners if learner.role == "replica"}


def _joining_tokens(draft: Draft, own: JoinTokenState) -> list[JoinTokenState]:
    """Return the other tokens whose machines have begun to join, and are not members yet."""
    members = _member_addresses(draft.state)
    return [
        row
        for name, row in sorted(draft.state.join_tokens.items())
        if name != own.spec.name
        and row.node
        and row.node not in members
        and draft.entry.at_ms < row.spec.expires_ms
    ]


def _refuse_name(draft: Draft, row: JoinTokenState, name: str) -> Refused | None:
    """Refuse the name of a member, unless the token is for that member."""
    members = _member_addresses(draft.state)
    own_name = row.spec.replaces or row.node
    if own_name in members and name != own_name:
        return draft.refused("conflict", f"the join token is for the node {own_name}", f"use --name {own_name}")
    has_other_role = (name in _replica_names(draft.state)) != (row.spec.role == "replica")
    if name in members and (name != own_name or has_other_role):
        hint = f"choose another with --name; to replace that node, get a token with: qdns node replace {name}"
        return draft.refused("conflict", f"the cluster already has a node named {name}", hint)
    return None


def _refuse_taken(draft: Draft, row: JoinTokenState, command: UseJoinToken) -> Refused | None:
    """Refuse the address of another member, and the name or address of another machine that is joining."""
    members = _member_addresses(draft.state)
    for name, raft in members.items():
        if raft == command.raft and name != command.node:
            hint = f"choose another with --address; to replace that node, get a token with: qdns node replace {name}"
            return draft.refused("conflict", f"{raft} is the address of the node {name}", hint)
    for other in _joining_tokens(draft, row):
        if other.node == command.node or other.raft == command.raft:
            detail = f"another machine has begun to join as {other.node} at {other.raft}"
            hint = (
                "choose another --name and --address, "
                f"or end that join: qdns node join-token --revoke {other.spec.name}"
            )
            return draft.refused("conflict", detail, hint)
    return None


def _refuse_second_identity(draft: Draft, row: JoinTokenState, command: UseJoinToken) -> Refused | None:
    """Refuse a replica that repeats its join with another name or host.

    Otherwise it could collect certificates for the names and hosts of future voters.
    """
    if row.spec.role != "replica" or not row.node:
        return None
    if (command.node, host_of(command.raft)) == (row.node, host_of(row.raft)):
        return None
    detail = f"the join token was already used by {row.node} at {host_of(row.raft)}"
    return draft.refused("conflict", detail, NEW_TOKEN_HINT)


def _refuse_shared_host(draft: Draft, row: JoinTokenState, command: UseJoinToken) -> Refused | None:
    """Refuse a host that a replica would share with another node.

    Certificates name no ports. A replica at 192.0.2.1:7301 could pose as the API of the voter at 192.0.2.1, catch the
    token of the next voter, and get the key of the CA with it. Voters have that key anyway.
    """
    state = draft.state
    joining = _joining_tokens(draft, row)
    others = [(member.name, member.raft, member.api) for member in state.all_members]
    others += [(other.node, other.raft, "") for other in joining]
    replicas = _replica_names(state) | {other.node for other in joining if other.spec.role == "replica"}
    own_hosts = {host.lower() for host in node_hosts(command.node, command.raft, "")}
    for name, raft, api in others:
        if name == command.node or (row.spec.role != "replica" and name not in replicas):
            continue
        for host in node_hosts(name, raft, api):
            if host.lower() in own_hosts:
                detail = f"{host} belongs to the node {name}, and a replica cannot share a name or address"
                return draft.refused("conflict", detail, "choose another --name or --address")
    return None


def forget_tokens_of(draft: Draft, node: str, *, keeps_unused: bool = False) -> None:
    """Delete the tokens of a removed or replaced node, which could otherwise repeat its join.

    A machine that repeats or cancels its own join keeps its token.
    """
    for name, row in sorted(draft.state.join_tokens.items()):
        is_for_node = node == row.node or (node == row.spec.replaces and not keeps_unused)
        if is_for_node and draft.entry.actor != join_actor(name):
            draft.put_row("join_tokens", name, None)
