"""TLS between the nodes."""

from pathlib import Path

import pytest

from tests.node.config.helpers import MINIMAL, accepted, errors_of, warnings_of

TLS = '[cluster.tls]\nca = "tls/ca.pem"\ncert = "tls/{node}.pem"\nkey = "file:tls/{node}.key"\n'
THREE = "".join(f'[[nodes]]\nname = "ns{n}"\nraft = "10.0.0.{n}:7300"\n' for n in (1, 2, 3))
API = '[api]\nlisten = "127.0.0.1:7380"\n'


def test_each_node_has_its_own_files(tmp_path: Path) -> None:
    """``{node}`` is the node's name."""
    config = accepted(TLS + 'revoked = "tls/revoked"\n' + THREE + API, node="ns2", base=tmp_path)
    tls = config.cluster.tls
    assert tls is not None
    assert tls.ca == tmp_path / "tls/ca.pem"
    assert tls.cert == tmp_path / "tls/ns2.pem"
    assert tls.key.reference == f"file:{tmp_path}/tls/ns2.key"
    assert tls.revoked == tmp_path / "tls/revoked"


def test_tls_or_secret_is_required_off_loopback() -> None:
    assert errors_of(TLS + THREE + API, node="ns1") == []
    ((line, _, message),) = errors_of(THREE + API, node="ns1")
    assert line == 3
    assert "[cluster] tls or secret is required" in message


@pytest.mark.parametrize(
    ("key", "expected"),
    [
        ("tls/{node}.key", "secrets are not allowed in this file"),
        ("env:KEY", "TLS reads its key from a file"),
    ],
)
def test_key_must_be_a_file_reference(key: str, expected: str) -> None:
    ((line, _, message),) = errors_of(TLS.replace("file:tls/{node}.key", key) + MINIMAL)
    assert line == 4
    assert expected in message


def test_missing_certificate_is_an_error() -> None:
    ((_, _, message),) = errors_of('[cluster.tls]\nca = "ca.pem"\nkey = "file:k"\n' + MINIMAL)
    assert message == 'missing required key "cert" in cluster.tls'


def test_warning_for_shared_certificate() -> None:
    ((_, _, message),) = warnings_of(TLS.replace("tls/{node}.pem", "tls/all.pem") + THREE + API, node="ns1")
    assert message == "tls/all.pem is the same for every node, but each node needs its own"
