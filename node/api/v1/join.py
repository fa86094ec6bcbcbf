"""/v1/join: how a machine with a join token becomes a node.

These routes need no API token. ``GET`` shows only the certificate of the CA, which the machine compares with the
hash in its join token before it sends that token. A token that this node does not accept costs no log entry.
"""

import base64
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated

from cryptography.hazmat.primitives.serialization import Encoding
from msgspec import Meta
from starlette.responses import Response

from node.api.auth.authentication import BadToken
from node.api.auth.token_sessions import hash_secret
from node.api.context import ApiContext
from node.api.http.http_types import Request, json_response
from node.api.http.problem_details import Problem, outcome_problem, refusal_problem
from node.api.http.request_body import Body, read_model
from node.api.http.routes import Route
from node.api.v1.nodes import check_node_name, read_raft_address, require_changed
from node.api_types.field_types import doc
from node.api_types.nodes import NO_JOIN_TOKENS, Admission, JoinInfo, NodesChanged
from node.certificates.authority import (
    CertificateError,
    NodeCertificates,
    issue_certificates,
    load_authority,
    requested_key,
)
from node.certificates.files import read_certificates
from node.config.machine import content_for_replica, shared_files
from node.config.model import Config
from node.config.nodes import DNS_PORT
from node.config.secret import SecretError
from node.state.apply.join_tokens import NEW_TOKEN_HINT, find_join_token, join_actor, token_refusal
from node.state.model.command import Member
from node.state.model.command_types import JoinToken, UseJoinToken
from node.state.state import JoinTokenState, Refused
from node.util.addresses import certified_hosts, host_of, is_loopback, node_hosts, parse_api_url, port_of
from node.util.shell import quote_word
from node.util.text import format_seconds, is_printable
from raft.identity import NodeIdentity
from raft.network.certificates import key_id
from raft.proposal import Committed

CLOCK_OFFSET_S_MAX = 60
JOINS_PER_MINUTE_MAX = 10
"""For each token. A request with a valid token costs up to two log entries."""
PROPOSAL_TIMEOUT_S = 15.0
FILE_BYTES_MAX = 1024 * 1024
"""Larger files, such as GeoIP databases, are not sent."""
_Text = Annotated[str, Meta(max_length=300)]


class JoinSecrets(Body, forbid_unknown_fields=False):
    """The secrets that prove that a machine may join. A later version may send more fields."""

    token: Annotated[_Text, doc("the secret of the join token")]
    attempt: Annotated[
        _Text, doc("a secret that the machine chooses; sending it again lets the machine retry its join")
    ]


class JoinBody(JoinSecrets):
    """A machine that wants to join."""

    name: _Text
    raft: Annotated[_Text, doc("HOST:PORT")]
    api: Annotated[_Text, doc("URL")]
    raft_request: Annotated[str, doc("certificate signing request in PEM")]
    api_request: Annotated[str, doc("certificate signing request in PEM")]
    oldest_format: int
    newest_format: int
    now_ms: Annotated[int, Meta(ge=0, lt=2**53), doc("the machine's time, in milliseconds since 1970 UTC")]
    site: Annotated[str, Meta(max_length=63)] = ""


@Route("GET", "/v1/join", None, returns=JoinInfo, answers_early=True)
def get_join_info(context: ApiContext, _request: Request) -> Response:
    """Show the CA that join tokens pin."""
    return json_response(join_info(context))


def join_info(context: ApiContext) -> JoinInfo:
    """Return what a machine needs before it joins. Raises ``Problem`` if this node cannot admit it."""
    config = _joinable_config(context)
    assert config.cluster.tls is not None
    dns_port = port_of(config.node.dns[0]) if config.node.dns else DNS_PORT
    # The file may have more than certificates, even a key.
    ca = b"".join(
        certificate.public_bytes(Encoding.PEM) for certificate in read_certificates(config.cluster.tls.ca)
    )
    return JoinInfo(ca=ca.decode(), dns_port=dns_port)


@Route("POST", "/v1/join", None, JoinBody, returns=Admission, has_secrets=True)
async def join_cluster(context: ApiContext, request: Request) -> Response:
    """Make a machine a node with a join token."""
    body = read_model(JoinBody, request)
    config = _joinable_config(context)
    token = _accepted_token(context, body).spec
    # Whatever can fail comes before the token is used up.
    member = _new_member(context, body)
    _require_compatible(context, config, body, member)
    _require_granted_host(context, request, token, host_of(member.raft))
    if token.replaces and _is_running(context, token.replaces):
        raise Problem(
            "conflict", f"{token.replaces} is still running, so it cannot be replaced", "stop it first"
        )
    identity = NodeIdentity(config.cluster.name, member.name, token.role)
    certificates = _issue(config, body, identity, member, context.cluster.now_ms())
    files = _read_shared_files(config, token.role)

    actor = join_actor(token.name)
    command = UseJoinToken(token.sha256, hash_secret(body.attempt), member.name, member.raft)
    outcome = await context.main_loop.run(
        context.cluster.propose(
            command, actor=actor, reason=f"from {request.client}", timeout_s=PROPOSAL_TIMEOUT_S, request_id=None
        )
    )
    if not isinstance(outcome, Committed):
        raise outcome_problem(outcome)
    if isinstance(outcome.result, Refused):
        raise refusal_problem(outcome.result)
    # The machine has no data. So a member of this name, lost or from an earlier attempt, must lose its vote.
    outcome = await context.main_loop.run(
        context.cluster.change_nodes(
            "replace" if member.name in _members(context) else "add",
            member.name,
            raft=member.raft,
            role="replica" if token.role == "replica" else "learner",
            member=member,
            actor=actor,
            key_id=key_id(requested_key(body.raft_request.encode())),
        )
    )
    try:
        require_changed(outcome)
    except Problem as problem:
        problem.members["is_token_used"] = True
        raise

    replicas = context.cluster.status().replica_names
    admission = Admission(
        role=token.role,
        site=member.site,
        nodes=[
            {"name": name, "raft": other.raft} | ({"api": other.api} if other.api else {})
            for name, other in _members(context).items()
            if name != member.name and name not in replicas
        ],
        configuration=next(iter(config.sources.values())),
        files=files,
        raft_certificate=certificates.raft.decode(),
        api_certificate=certificates.api.decode(),
    )
    return json_response(admission, headers={"Cache-Control": "no-store"})


@Route("POST", "/v1/join/cancel", None, JoinSecrets, returns=NodesChanged, has_secrets=True)
async def cancel_join(context: ApiContext, request: Request) -> Response:
    """Remove a node whose join has failed.

    If it was meant to replace a lost node, it remains a member, as the lost node was.
    """
    row = _accepted_token(context, read_model(JoinSecrets, request))
    state = context.state()
    if any(member.name == row.node for member in state.members):
        raise Problem("conflict", f"{row.node} is already a voter", f"qdns node delete {row.node}")
    if row.spec.replaces or row.node not in _members(context):
        return json_response(NodesChanged(state.index, changed=False))
    outcome = await context.main_loop.run(
        context.cluster.change_nodes(
            "remove", row.node, actor=join_actor(row.spec.name), reason="the join has failed"
        )
    )
    return json_response(NodesChanged(require_changed(outcome), changed=True))


def _joinable_config(context: ApiContext) -> Config:
    """Return the configuration of this node. Raises ``Problem`` if it cannot admit machines."""
    config = context.file.config
    if config is None or config.cluster.node is None or not (config.cluster.tls and config.cluster.tls.ca_key):
        raise Problem("conflict", NO_JOIN_TOKENS, "add a node with qdns cert issue and qdns node create")
    if config.node.role == "replica":
        raise Problem("conflict", f"{context.node} is a replica, and only voters admit machines", "use a voter")
    return config


def _accepted_token(context: ApiContext, secrets: JoinSecrets) -> JoinTokenState:
    """Return the join token if this machine may use it. Raises ``Problem``."""
    status = context.cluster.status()
    if not status.ready or not status.has_quorum:  # it may not know the token yet
        raise Problem(
            "no_quorum", f"{context.node} has no contact with a majority of the voters", "run qdns status there"
        )
    row = find_join_token(context.state(), hash_secret(secrets.token))
    if reason := token_refusal(row, hash_secret(secrets.attempt), context.cluster.now_ms()):
        raise BadToken("forbidden", reason, NEW_TOKEN_HINT)
    assert row is not None
    _count_join(context, row.spec.name)
    return row


def _count_join(context: ApiContext, token_name: str) -> None:
    """Raise ``Problem`` if a token was used too often."""
    requests = f"requests with the join token {token_name}"
    now_s = time.monotonic()
    if wait_s := context.login_attempts.wait_s(requests, now_s, JOINS_PER_MINUTE_MAX):
        hint = f"try again in {format_seconds(wait_s)}"
        raise Problem("too_many", f"too many {requests}", hint, headers={"Retry-After": str(wait_s)})
    context.login_attempts.add(requests, now_s)


def _members(context: ApiContext) -> dict[str, Member]:
    state = context.state()
    return {member.name: member for member in state.all_members}


def _is_running(context: ApiContext, name: str) -> bool:
    status = context.cluster.status()
    return name == context.node or any(
        peer.name == name and peer.connected for peer in (*status.peers, *status.learners)
    )


def _new_member(context: ApiContext, body: JoinBody) -> Member:
    check_node_name(body.name)
    try:
        api = parse_api_url(body.api, None)
    except ValueError as error:
        raise Problem("invalid", f"api: {error}") from None
    raft = read_raft_address(body.raft)
    # The log reserves only the host of ``raft``, so the certificate must name no other one.
    if node_hosts("", raft, api) != node_hosts("", raft, ""):
        raise Problem("invalid", f"api: {api} must have the host of raft, {host_of(raft)}")
    if not is_printable(body.site):
        raise Problem("invalid", "site: use only printable characters")
    former = _members(context).get(body.name, Member(body.name))
    return Member(body.name, raft, api, body.site or former.site)


def _require_granted_host(context: ApiContext, request: Request, token: JoinToken, host: str) -> None:
    """Refuse a host that the machine merely claims, because it would get a certificate for it. Raises ``Problem``.

    A voter gets the key of the CA anyway.
    """
    if token.host:
        if host != token.host:
            raise Problem(
                "forbidden",
                f"the join token is for the address {token.host}",
                f"use --address {quote_word(token.host)}",
            )
        return
    replaced = _members(context).get(token.replaces)
    is_former_host = replaced is not None and host == host_of(replaced.raft)
    # On loopback, a connection to 127.0.0.1 comes from 127.0.0.1, whichever address its node has.
    is_own_host = host == request.client or (is_loopback(host) and is_loopback(request.client))
    if token.role == "replica" and not is_former_host and not is_own_host:
        command = f"replace {token.replaces} --raft" if token.replaces else "join-token --replica --address"
        raise Problem(
            "forbidden",
            f"this machine connects from {request.client}, and its join token does not permit the address {host}",
            f"if that is its address, get a token for it: qdns node {command} {quote_word(host)}",
        )


def _require_compatible(context: ApiContext, config: Config, body: JoinBody, member: Member) -> None:
    """Refuse a machine of another version, with a wrong clock, or that the nodes cannot reach. Raises ``Problem``."""
    format_ = context.state().format
    if not body.oldest_format <= format_ <= body.newest_format:
        raise Problem(
            "conflict",
            f"the cluster has format {format_}, and the new machine's version "
            f"works with formats {body.oldest_format} to {body.newest_format}",
            f"install version {context.version} on it, which {context.node} runs",
        )
    offset_s = (body.now_ms - context.cluster.now_ms()) / 1000
    if abs(offset_s) > CLOCK_OFFSET_S_MAX:
        direction = "ahead of" if offset_s > 0 else "behind"
        detail = (
            f"the clock of the new machine is {format_seconds(round(abs(offset_s)))} "
            f"{direction} that of the cluster"
        )
        raise Problem("conflict", detail, "synchronize the clocks with NTP")
    if is_loopback(host_of(member.raft)) != is_loopback(host_of(config.node.raft)):
        detail = f"{member.raft} and {config.node.raft} cannot be in one cluster, as only one is on loopback"
        raise Problem("conflict", detail, "choose another address with --address")


def _issue(
    config: Config, body: JoinBody, identity: NodeIdentity, member: Member, now_ms: int
) -> NodeCertificates:
    tls = config.cluster.tls
    assert tls is not None
    assert tls.ca_key is not None
    try:
        authority = load_authority(tls.ca, tls.ca_key)
    except CertificateError as error:
        raise Problem("conflict", f"{config.node.name} {error}", "join through another voter") from None
    try:
        keys = requested_key(body.raft_request.encode()), requested_key(body.api_request.encode())
        hosts = certified_hosts(member.name, identity.role, member.raft, member.api)
        return issue_certificates(authority, identity, hosts, *keys, now_ms)
    except CertificateError as error:
        raise Problem("invalid", str(error)) from None


def _read_shared_files(config: Config, role: str) -> dict[str, str]:
    try:
        contents = {
            path: path.read_bytes() if role == "voter" else content_for_replica(config, path)
            for path in shared_files(config, role)
            if path.stat().st_size <= FILE_BYTES_MAX
        }
        if role == "replica":
            _require_fit_for_replica(config, contents)
    except OSError as error:
        detail = f"{config.node.name} cannot read {error.filename}: {error.strerror}"
        raise Problem("conflict", detail, "correct its permissions, or join through another voter") from None
    except SecretError as error:
        raise Problem("conflict", f"{config.node.name}: {error}", "join through another voter") from None
    return {
        str(path.relative_to(config.base)): base64.b64encode(content).decode()
        for path, content in contents.items()
    }


def _require_fit_for_replica(config: Config, contents: Mapping[Path, bytes]) -> None:
    """Refuse files with which a replica could make itself a voter. Raises ``Problem`` and ``OSError``."""
    assert config.cluster.tls is not None
    assert config.cluster.tls.ca_key is not None
    ca_key = config.cluster.tls.ca_key.read_bytes().strip()
    token_references = {table.token.reference for table in config.api.tokens if table.token is not None}
    for path, content in contents.items():
        if ca_key in content:
            detail = f"{path} on {config.node.name} contains the key of the CA, which a replica must not get"
            raise Problem("conflict", detail, "remove the key from that file")
        if f"file:{path}" in token_references:
            detail = f"{path} on {config.node.name} is an API token, which a replica must not get"
            raise Problem("conflict", detail, "in [[api.tokens]], replace token with its sha256")
