"""Certificates and contexts for DNS over TLS."""

import asyncio
import ssl
from pathlib import Path

import trustme

from node.certificates.files import CertificateFiles
from node.certificates.server import Certificate
from tests.support.dns.zones import zones

ZONES = zones({"example.": "www A 192.0.2.1\n"})


def server_context(folder: Path, authority: trustme.CA, name: str) -> ssl.SSLContext:
    files = CertificateFiles(folder / "cert.pem", folder / "key.pem")
    issue(authority, name, files)
    return Certificate(files).context


def client_context(authority: trustme.CA) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.configure_trust(context)
    return context


async def certificate_name(port: int, authority: trustme.CA, expected: str) -> str:
    _, writer = await asyncio.open_connection(
        "127.0.0.1", port, ssl=client_context(authority), server_hostname=expected
    )
    certificate = writer.get_extra_info("peercert")
    writer.close()
    return str(certificate["subjectAltName"][0][1])


def issue(authority: trustme.CA, name: str, files: CertificateFiles) -> None:
    """Write a certificate as a renewal does: new files replace the old ones."""
    issued = authority.issue_cert(name)
    for path, pem in ((files.cert, issued.cert_chain_pems[0]), (files.key, issued.private_key_pem)):
        fresh = path.with_suffix(".new")
        pem.write_to_path(fresh)
        fresh.replace(path)
