"""/v1/nodes/{name}/renew-certificate."""

import time
from typing import Annotated

import structlog
from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.request_body import Body, read_model
from node.api.http.routes import Route
from node.api_types.field_types import doc
from node.api_types.nodes import RenewedCertificate
from node.certificates import replicas
from node.certificates.authority import CertificateError, load_authority
from node.certificates.rules import ClusterTime
from raft.errors import RaftError
from raft.identity import NodeIdentity
from raft.network.tls import read_revoked

logger = structlog.get_logger()

REQUESTS_PER_MINUTE_MAX = 60
"""For each client network. Anybody can send these requests, and each costs about a millisecond."""


class RenewalBody(Body, forbid_unknown_fields=False):
    """The request of a replica for a new certificate. A later version may send more fields."""

    certificate: Annotated[
        str, doc("the replica's current Raft or API certificate in PEM; it may have expired")
    ]
    request: Annotated[str, doc("certificate signing request for the same key, in PEM")]
    raft_certificate: Annotated[str, doc("the replica's Raft certificate in PEM, whose key the cluster knows")]
    raft_request: Annotated[str, doc("certificate signing request for that key, in PEM")]
    data_dir_id: Annotated[str, doc("the ID of the replica's data directory")]


@Route("POST", replicas.PATH, None, RenewalBody, returns=RenewedCertificate)
async def renew_certificate(context: ApiContext, request: Request) -> Response:
    """Renew a certificate of a replica.

    Replicas call this by themselves. It needs no token: the key of the present certificate signs the request.
    """
    _count_request(context, request)
    body = read_model(RenewalBody, request)
    name = request.values["name"]
    settings = context.renewal
    if settings is None or settings.identity.role != "voter":
        raise Problem(
            "conflict", "this node issues no certificates", "ask a voter of a cluster with an online CA"
        )
    try:
        authority = load_authority(settings.raft.authority, settings.ca_key)
        revoked = read_revoked(settings.raft.revoked) if settings.raft.revoked else frozenset()
    except CertificateError, RaftError:
        raise Problem("conflict", "this node cannot use the files of the CA", "qdns status") from None
    status = context.cluster.status()
    try:
        replica = NodeIdentity(context.cluster_name, name, "replica")
        present = replicas.proven_certificate(
            authority, replica, body.certificate.encode(), body.request.encode(), revoked
        )
        raft_certificate = replicas.proven_certificate(
            authority, replica, body.raft_certificate.encode(), body.raft_request.encode(), revoked
        )
        replicas.check_membership(status, name, body.data_dir_id, raft_certificate)
        certificate = replicas.renew_for_replica(
            authority, present, name, context.state(), ClusterTime.of(status)
        )
    except CertificateError as error:
        raise Problem("forbidden", str(error)) from None
    logger.info("certificate.issued", replica=name, client=request.client)
    return json_response(RenewedCertificate(certificate.decode()))


def _count_request(context: ApiContext, request: Request) -> None:
    """Raise ``Problem`` if the client has sent too many requests."""
    client = f"renewals from {request.network}"
    now_s = time.monotonic()
    if wait_s := context.login_attempts.wait_s(client, now_s, REQUESTS_PER_MINUTE_MAX):
        raise Problem("too_many", f"too many {client}", headers={"Retry-After": str(wait_s)})
    context.login_attempts.add(client, now_s)
