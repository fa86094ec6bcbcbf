"""Requests to the API of another node, while this machine's clock is years ahead of the cluster's time."""

import contextlib
import datetime as dt
import socket
import ssl
import threading
from pathlib import Path

import pytest

from node.certificates.issuing import create_ca, issue_server_certificate
from node.certificates.node_client import node_context

ISSUED = dt.datetime(2001, 1, 1, tzinfo=dt.UTC)


@pytest.mark.parametrize(
    ("day", "ca_days", "host", "is_accepted"),
    [
        (50, 3650, "ns1.test", True),
        (91, 3650, "ns1.test", False),
        (-1, 3650, "ns1.test", False),
        (50, 49, "ns1.test", False),
        (50, 3650, "ns2.test", False),
    ],
    ids=["valid", "expired", "not yet valid", "expired CA", "other host"],
)
def test_dates_count_by_the_time_of_the_cluster(
    tmp_path: Path, day: int, ca_days: int, host: str, is_accepted: bool
) -> None:
    ca = create_ca("lab", days=ca_days, now=lambda: ISSUED - dt.timedelta(days=2))
    pair = issue_server_certificate(ca, "ns1", ["ns1.test"], days=90, now=lambda: ISSUED)
    (tmp_path / "ca.pem").write_bytes(ca.certificate)
    (tmp_path / "api.pem").write_bytes(pair.certificate + pair.key)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(tmp_path / "api.pem")
    client = node_context(tmp_path / "ca.pem", int(1000 * (ISSUED + dt.timedelta(days=day)).timestamp()))
    near, far = socket.socketpair()

    def serve() -> None:
        with contextlib.suppress(OSError), server.wrap_socket(far, server_side=True) as connection:
            connection.recv(1)

    thread = threading.Thread(target=serve)
    thread.start()
    with contextlib.nullcontext() if is_accepted else pytest.raises(ssl.SSLCertVerificationError):
        client.wrap_socket(near, server_hostname=host).close()
    thread.join()
