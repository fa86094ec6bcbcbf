import pytest
import trustme


@pytest.fixture(scope="session")
def authority(tmp_path_factory):
    """A CA; ``path`` is the file with its certificate."""
    authority = trustme.CA()
    authority.path = tmp_path_factory.mktemp("ca") / "ca.pem"
    authority.cert_pem.write_to_path(authority.path)
    return authority


@pytest.fixture(scope="session")
def small_trust_store(tmp_path_factory):
    """A file with one CA, which issues no certificates."""
    path = tmp_path_factory.mktemp("system") / "ca.pem"
    trustme.CA().cert_pem.write_to_path(path)
    return path


@pytest.fixture(autouse=True)
def _use_small_trust_store(monkeypatch, small_trust_store):
    """Use the small trust store, as loading the system's CAs takes longer than most of these tests."""
    monkeypatch.setenv("SSL_CERT_FILE", str(small_trust_store))
