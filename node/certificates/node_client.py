"""The TLS context for requests to the API of another node, which also works while this machine's clock is wrong."""

import ssl
import time
from pathlib import Path
from typing import Any

from node.certificates.client import refused_certificate, trusting_context
from node.certificates.files import load_authorities
from raft.consensus.clocks import AGREEMENT_S
from raft.network.tls import NO_CHECK_TIME


def node_context(ca: Path | str | None, now_ms: int) -> ssl.SSLContext:
    """Like ``trusting_context``, but a server's certificate from ``ca`` must be valid at the cluster's time."""
    if ca is None or abs(now_ms / 1000 - time.time()) <= AGREEMENT_S:
        return trusting_context(ca)

    class DateCheckingSocket(ssl.SSLSocket):
        def do_handshake(self, block: bool = False) -> None:
            super().do_handshake(block)
            certificate: dict[str, Any] = self.getpeercert() or {}
            begins_s, ends_s = (ssl.cert_time_to_seconds(certificate[key]) for key in ("notBefore", "notAfter"))
            if not begins_s <= now_ms / 1000 <= ends_s:
                raise refused_certificate("certificate is not valid at the cluster's time")

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    load_authorities(context, Path(ca))
    context.verify_flags |= NO_CHECK_TIME
    context.sslsocket_class = DateCheckingSocket
    return context
