"""Errors of certificate files."""

from pathlib import Path

import pytest

from node.certificates.files import BadCertificate, read_certificates


def test_error_says_what_is_wrong_with_the_file(tmp_path: Path) -> None:
    path = tmp_path / "ca.pem"
    with pytest.raises(BadCertificate, match=r"^cannot read .*ca\.pem: no such file"):
        read_certificates(path)
    path.write_text("not a certificate")
    with pytest.raises(BadCertificate, match=r"ca\.pem contains no PEM certificate$"):
        read_certificates(path)
