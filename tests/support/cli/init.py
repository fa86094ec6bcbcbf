"""Arguments of ``qdns init``, and the files and certificates that it writes."""

import datetime as dt
from pathlib import Path

from cryptography import x509

from raft.identity import NodeIdentity
from raft.network.tls import check_files, fingerprint
from raft.settings import TlsFiles

THREE = ("--node", "ns1=192.0.2.1", "--node", "ns2=192.0.2.2:7400", "--node", "ns3=2001:db8::3")


def files_of(node: str) -> TlsFiles:
    return TlsFiles(Path("tls/ca.pem"), Path(f"tls/{node}.pem"), Path(f"tls/{node}.key"), Path("tls/revoked"))


def certificate_end(node: str, cluster: str = "prod") -> dt.datetime:
    """Return the end of a node's certificate. Fail if the node could not start with its files."""
    return check_files(files_of(node), NodeIdentity(cluster, node, "voter"))


def print_of(path: str) -> str:
    return fingerprint(x509.load_pem_x509_certificate(Path(path).read_bytes()))
