"""The TLS context for requests to the API of another node, which also works while this machine's clock is wrong."""

import ssl
import time
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.serialization import Encoding

from node.certificates.client import refused_certificate, trusting_context
from node.certificates.files import read_certificates
from node.util.paths import is_dir
from raft.consensus.clocks import AGREEMENT_S
from raft.network.tls import NO_CHECK_TIME


def node_context(ca: Path | str | None, now_ms: int) -> ssl.SSLContext:
    """Like ``trusting_context``, but a server's certificate and its CA must be valid at the cluster's time.

    The CAs of the system, or of a directory, are checked by the machine's clock.
    """
    now_s = now_ms / 1000
    if ca is None or abs(now_s - time.time()) <= AGREEMENT_S or is_dir(Path(ca)):
        return trusting_context(ca)

    class DateCheckingSocket(ssl.SSLSocket):
        def do_handshake(self, block: bool = False) -> None:
            super().do_handshake(block)
            certificate: dict[str, Any] = self.getpeercert() or {}
            begins_s, ends_s = (ssl.cert_time_to_seconds(certificate[key]) for key in ("notBefore", "notAfter"))
            if not begins_s <= now_s <= ends_s:
                raise refused_certificate("certificate is not valid at the cluster's time")

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for authority in read_certificates(Path(ca)):
        if authority.not_valid_before_utc.timestamp() <= now_s <= authority.not_valid_after_utc.timestamp():
            context.load_verify_locations(cadata=authority.public_bytes(Encoding.DER))
    context.verify_flags |= NO_CHECK_TIME
    context.sslsocket_class = DateCheckingSocket
    return context
