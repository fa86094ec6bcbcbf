"""Reports that the certificate of the API, or of DNS over TLS, expires."""

import datetime as dt
from collections.abc import Callable
from pathlib import Path

from node.certificates.files import BadCertificate, read_certificates
from node.certificates.server import Certificate
from node.util.faults import Fault, faults
from node.util.timers import next_period

_PERIOD_S = 5.0
_LAST_SHARE = 0.1
"""Warn in this last share of a certificate's life: 9 days of 90. ACME clients renew with a third left."""


async def watch_expiry(certificate: Certificate, now_ms: Callable[[], int]) -> None:
    """Report the fault of ``expiry_fault`` until cancelled. ``now_ms`` returns the cluster's time."""
    purpose = certificate.purpose
    while True:
        fault = expiry_fault(
            certificate.files.cert, purpose, dt.datetime.fromtimestamp(now_ms() / 1000, dt.UTC)
        )
        if fault is None:
            faults.end("server_certificate_ends", purpose)
        else:
            faults.begin(fault, purpose)
        await next_period(_PERIOD_S)


def expiry_fault(path: Path, purpose: str, now: dt.datetime) -> Fault | None:
    """Return a fault if the first certificate in the PEM file has expired, or soon will."""
    try:
        certificate = read_certificates(path)[0]
    except BadCertificate:
        return None  # ``Certificate.watch`` reports a file that cannot be loaded
    begins = certificate.not_valid_before_utc
    ends = certificate.not_valid_after_utc
    if now > ends:
        text = f"the certificate of {purpose} expired on {ends:%Y-%m-%d}, so clients refuse it; renew {path}"
        return Fault("server_certificate_ends", "critical", text)
    if ends - now < _LAST_SHARE * (ends - begins):
        text = f"the certificate of {purpose} expires on {ends:%Y-%m-%d}; renew {path}"
        return Fault("server_certificate_ends", "warning", text)
    return None
