"""``qdns login`` and ``qdns logout``, against an API with HTTPS."""

import asyncio
import hashlib
import io
import ssl
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import httpx
import pytest

from node.api.server import ApiServer
from node.certificates.issuing import create_ca, issue_server_certificate
from node.cli.api_errors import UNTRUSTED
from node.cli.session import Session, Settings
from node.cli.stored_login import read_login, write_login
from node.monitoring.context import FileSettings, Token
from tests.support.api.fake_cluster import FakeCluster
from tests.support.api.server import SETTINGS, serve
from tests.support.cli.results import Qdns

SECRET = "qdns_admin_secret"
STORED = Path("config/quorumdns/login.json")
Https = Callable[[Callable[[str], None]], None]


@pytest.fixture(autouse=True)
def _use_empty_directory(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))


@pytest.fixture(name="https")
def fixture_https(cluster: FakeCluster) -> Https:
    """Call a function with the URL of a running API."""
    ca = create_ca("prod")
    pair = issue_server_certificate(ca, "ns1", ("127.0.0.1",))
    Path("ca.pem").write_bytes(ca.certificate)
    Path("api.pem").write_bytes(pair.certificate + pair.key)
    Path("token").write_text(SECRET)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("api.pem")
    token = Token("admin", hashlib.sha256(SECRET.encode()).hexdigest(), ("admin",))

    def run(check: Callable[[str], None]) -> None:
        async def work(server: ApiServer, _: httpx.AsyncClient) -> None:
            await asyncio.to_thread(check, f"https://{server.addresses[0]}")

        serve(cluster, work, replace(SETTINGS, tls=tls), 60, file=FileSettings((token,), ca=Path("ca.pem")))

    return run


def fingerprint() -> str:
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(Path("ca.pem").read_text())).digest().hex(":").upper()


def test_login_lasts_until_logout(qdns: Qdns, https: Https) -> None:
    def check(url: str) -> None:
        result = qdns("login", url, "--ca", "ca.pem", "--token-file", "token")
        assert result.code == 0
        assert SECRET not in result.out + result.err
        assert [path.stat().st_mode & 0o777 for path in STORED.parent.iterdir()] == [0o600, 0o600]
        Path("ca.pem").unlink()
        assert "example.org" in qdns("zone", "list").out
        assert "example.org" in qdns("zone", "list", "--api", url).out
        Path("token").write_text("wrong")
        assert qdns("zone", "list", "--token-file", "token").code == 5
        assert qdns("logout").code == 0
        assert list(STORED.parent.iterdir()) == []
        assert qdns("zone", "list", "--api", url).code == 4

    https(check)


def test_wrong_token_keeps_former_login(qdns: Qdns, https: Https, monkeypatch: pytest.MonkeyPatch) -> None:
    def check(url: str) -> None:
        for secret, code in ((SECRET, 0), ("wrong", 5)):
            monkeypatch.setattr("sys.stdin", io.StringIO(secret))
            assert qdns("login", url, "--ca", "ca.pem", "--token-file", "-").code == code
        assert SECRET in STORED.read_text()

    https(check)


def test_unknown_ca_needs_its_fingerprint(qdns: Qdns, https: Https) -> None:
    def check(url: str) -> None:
        words = ("login", url, "--token-file", "token")
        real = fingerprint()
        real_ca = Path("ca.pem").read_bytes()
        result = qdns(*words)
        assert result.code == 2
        assert real in result.err
        assert qdns(*words, "--fingerprint", "00" * 32).code == 5
        assert not STORED.exists()
        Path("ca.pem").write_bytes(real_ca + create_ca("attacker").certificate + Path("api.pem").read_bytes())
        assert "PRIVATE" not in httpx.get(f"{url}/ca.pem", verify=False).text
        assert qdns(*words, "--fingerprint", real).code == 0
        assert STORED.with_name("login-ca.pem").read_bytes() == real_ca

    https(check)


@pytest.mark.parametrize(("answer", "code"), [("y", 0), ("", 2)])
def test_question(qdns: Qdns, https: Https, monkeypatch: pytest.MonkeyPatch, answer: str, code: int) -> None:
    def check(url: str) -> None:
        monkeypatch.setattr("sys.stdin", io.StringIO(f"{answer}\n"))
        monkeypatch.setattr("sys.stdin.isatty", lambda: True)
        result = qdns("login", url, "--token-file", "token")
        assert result.code == code
        assert fingerprint() in result.err
        assert STORED.exists() == (not code)

    https(check)


def test_other_addresses_do_not_get_token(cluster: FakeCluster, tmp_path: Path) -> None:
    token = Token("admin", hashlib.sha256(SECRET.encode()).hexdigest(), ("admin",))

    def check(url: str) -> None:
        other = url.replace("127.0.0.1", "localhost")
        write_login(tmp_path / STORED, (url,), SECRET, None)
        client = Session().client
        assert client.get("/v1/zones") == client.at(url).get("/v1/zones")
        for stranger in (
            client.at(other),
            *(Session(Settings(api=api)).client for api in (other, f"{other},{url}")),
        ):
            with pytest.raises(Exception, match="a token is required"):
                stranger.get("/v1/zones")
        write_login(tmp_path / STORED, (url[:-1],), SECRET, None)  # port 1234 is not port 12345
        with pytest.raises(Exception, match="a token is required"):
            Session().client.at(url).get("/v1/zones")

    async def work(server: ApiServer, _: httpx.AsyncClient) -> None:
        await asyncio.to_thread(check, f"http://{server.addresses[0]}")

    serve(cluster, work, tokens=(token,))


def test_stored_ca_is_only_for_stored_addresses(qdns: Qdns, https: Https, tmp_path: Path) -> None:
    def check(url: str) -> None:
        stopped = "https://127.0.0.1:1"
        ca = Path("ca.pem").read_bytes()
        words = ("zone", "list", "--api", f"{stopped},{url}", "--token-file", "token")
        write_login(tmp_path / STORED, (stopped,), SECRET, ca)
        result = qdns(*words)
        assert result.code == 4
        assert UNTRUSTED in result.err
        assert "example.org" in qdns(*words, "--ca", "ca.pem").out
        write_login(tmp_path / STORED, (url,), SECRET, ca)
        assert "example.org" in qdns(*words).out

    https(check)


def test_empty_address_does_not_mean_login(qdns: Qdns, tmp_path: Path) -> None:
    """A script may have ``--api "$STAGING"`` without that variable."""
    write_login(tmp_path / STORED, ("http://127.0.0.1:1",), SECRET, None)
    result = qdns("zone", "delete", "example.org", "--yes", "--api", "")
    assert result.code == 2
    assert "--api is empty" in result.err


def test_file_of_other_cluster_has_priority(tmp_path: Path) -> None:
    write_login(tmp_path / STORED, ("http://192.0.2.2:7380",), SECRET, None)
    nodes = '[[nodes]]\nraft = "192.0.2.1:7300"\n'
    Path("cluster.toml").write_text(nodes)
    assert Session().client.urls == ("http://192.0.2.1:7380",)
    Path("cluster.toml").write_text(nodes + nodes.replace(".1:", ".2:"))
    assert Session().client.urls == ("http://192.0.2.2:7380",)


@pytest.mark.parametrize(
    "url", ["https://me:hunter2@ns1", "ns1:hunter2", "https://ns1/?hunter2", "ftp://ns1", ""]
)
def test_invalid_url(qdns: Qdns, url: str) -> None:
    result = qdns("login", url)
    assert result.code == 2
    assert "the URL" in result.err
    assert "hunter2" not in result.err


def test_damaged_file(qdns: Qdns) -> None:
    STORED.parent.mkdir(parents=True)
    STORED.write_text('{"urls": 1}')
    assert "is damaged" in qdns("zone", "list").err
    assert qdns("logout").code == 0
    assert not STORED.exists()
    assert read_login({}) is None
