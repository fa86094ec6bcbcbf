"""The name by which browsers get the public certificate."""

from pathlib import Path

from node.certificates.api import ApiCertificate, choose_by_server_name
from node.certificates.files import CertificateFiles
from node.certificates.issuing import create_ca, issue_server_certificate


def load_certificate(stem: Path, *hosts: str) -> ApiCertificate:
    pair = issue_server_certificate(create_ca("prod"), "ns1", hosts)
    files = CertificateFiles(stem.with_suffix(".pem"), stem.with_suffix(".key"))
    files.cert.write_bytes(pair.certificate)
    files.key.touch(0o600)
    files.key.write_bytes(pair.key)
    return ApiCertificate(files, "the API")


def test_public_host_is_a_name_that_only_the_public_certificate_has(tmp_path: Path) -> None:
    own = load_certificate(tmp_path / "own", "a.example.net")
    assert own.find_public_host() == ""

    public = load_certificate(
        tmp_path / "public", "*.example.net", "192.0.2.1", "a.example.net", "b.example.net"
    )
    choose_by_server_name(own, public)
    assert own.find_public_host() == "b.example.net"
