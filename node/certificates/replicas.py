"""A voter renews the certificate of a replica.

As in the re-enrollment of EST (RFC 7030 section 4.2.2), the replica sends a signing request for the key of its present
certificate. That certificate may have expired. The voter takes name, role and hosts from the membership and from the
present certificate, never from the request. The result is useless without the replica's key.
"""

from cryptography import x509
from cryptography.x509.oid import NameOID

from node.certificates.authority import CertificateError, requested_key
from node.certificates.issuing import hosts_in
from node.certificates.rules import ClusterTime, identity_in, issue_successor, member_hosts, next_hosts
from node.state.state import State
from raft.identity import NodeIdentity
from raft.network.certificates import KeyPair, is_issued_by, key_id
from raft.network.tls import fingerprint
from raft.status import RaftStatus

PATH = "/v1/nodes/{name}/renew-certificate"


def proven_certificate(
    authority: KeyPair, replica: NodeIdentity, certificate: bytes, request: bytes, revoked: frozenset[str]
) -> x509.Certificate:
    """Return the certificate if it is this replica's, and its key signed the request. Raises ``CertificateError``."""
    try:
        present = x509.load_pem_x509_certificate(certificate)
    except ValueError, x509.InvalidVersion:
        raise CertificateError("the certificate is not valid PEM") from None
    # An old CA that the nodes still trust is not enough: with its stolen key, a thief could get into the new one.
    if not is_issued_by(present, x509.load_pem_x509_certificate(authority.certificate)):
        raise CertificateError(
            "the certificate is not from the present CA; "
            f"run on a voter: qdns cert issue {replica.node} --replica --api-host HOST"
        )
    names = [name.value for name in present.subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
    if names != [replica.node] or identity_in(present) not in (None, replica):
        raise CertificateError(f"the certificate does not belong to the replica {replica.node}")
    if fingerprint(present) in revoked:
        raise CertificateError("the certificate is revoked")
    if requested_key(request) != present.public_key():
        raise CertificateError("the certificate signing request is not for the key of the certificate")
    return present


def check_membership(
    status: RaftStatus, name: str, data_dir_id: str, raft_certificate: x509.Certificate
) -> None:
    """Raise ``CertificateError`` unless the machine with this proven certificate is a replica of the cluster."""
    member = next((member for member in status.members if member.name == name), None)
    if member is None or member.role != "replica":
        raise CertificateError(f"{name} is not a replica of this cluster")
    if identity_in(raft_certificate) is None:
        raise CertificateError(f"the request does not have the Raft certificate of {name}")
    is_removed = status.refuses_key(name, key_id(raft_certificate.public_key()))
    if is_removed or member.data_dir_id not in ("", data_dir_id):
        raise CertificateError(f"another machine has replaced {name}, or it has lost its data")


def renew_for_replica(
    authority: KeyPair, present: x509.Certificate, name: str, state: State, time: ClusterTime
) -> bytes:
    """Return the successor of a proven certificate, in PEM. Raises ``CertificateError``."""
    by_member = member_hosts(state)
    hosts = next_hosts(hosts_in(present), by_member.get(name, ()), by_member)
    return issue_successor(authority, present, name, "replica", hosts, time)
