"""Certificates of the API and of DNS over TLS that expire."""

import asyncio
import datetime as dt
from pathlib import Path

import pytest

from node.certificates import expiry
from node.certificates.files import CertificateFiles
from node.certificates.issuing import create_ca, issue_server_certificate
from node.certificates.server import Certificate
from node.util.faults import Faults


@pytest.mark.parametrize(("age_days", "severities"), [(60, []), (85, ["warning"]), (91, ["critical"])])
def test_end_of_a_certificate_is_a_fault(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, age_days: int, severities: list[str]
) -> None:
    now = dt.datetime(2001, 1, 1, tzinfo=dt.UTC)  # the cluster's time, far from the machine's clock
    issued = now - dt.timedelta(days=age_days)
    pair = issue_server_certificate(create_ca("test"), "ns1", ["ns1.test"], days=90, now=lambda: issued)
    files = CertificateFiles(tmp_path / "cert.pem", tmp_path / "key.pem")
    files.cert.write_bytes(pair.certificate)
    files.key.write_bytes(pair.key)
    faults = Faults()
    monkeypatch.setattr(expiry, "faults", faults)

    async def look_once() -> None:
        task = asyncio.create_task(expiry.watch_expiry(Certificate(files), lambda: int(1000 * now.timestamp())))
        await asyncio.sleep(0)
        task.cancel()

    asyncio.run(look_once())
    assert [fault.severity for fault in faults.present()] == severities
