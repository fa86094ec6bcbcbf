"""The API of a real node: TLS, Unix socket, tokens and reload."""

import getpass
from collections.abc import Iterator
from pathlib import Path

import pytest
import requests
import trustme

from node.certificates.files import CertificateFiles
from node.cli.client import Client
from node.cli.errors import ExitCode, Failure
from tests.support.dns.tls import issue
from tests.support.process import Process
from tests.support.wait import wait_until

pytestmark = pytest.mark.live

SECRET = "qdns_admin_of_the_file_0123456789"
API = """
[dns]
listen = ["127.0.0.1:{port}"]
[api]
socket = "api.sock"
tls    = { cert = "cert.pem", key = "file:key.pem", ca = "ca.pem" }
"""
TOKEN = """
[[api.tokens]]
name  = "admin"
token = "file:token"
"""


@pytest.fixture(name="node", scope="module")
def _node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Process, trustme.CA]]:
    folder = tmp_path_factory.mktemp("node")
    authority = trustme.CA()
    authority.cert_pem.write_to_path(str(folder / "ca.pem"))
    files = CertificateFiles(folder / "cert.pem", folder / "key.pem")
    issue(authority, "127.0.0.1", files)
    files.key.chmod(0o600)
    with Process(folder, API + TOKEN, {"token": SECRET}, scheme="https") as process:
        wait_until(lambda: is_ready(process), "the node is ready")
        yield process, authority


def is_ready(process: Process) -> bool:
    ca = str(process.folder / "ca.pem")
    return requests.get(f"https://127.0.0.1:{process.api}/readyz", verify=ca, timeout=30).ok


def client_of(process: Process, *urls: str, token: str | None = None) -> Client:
    return Client(urls, token=token, timeout_s=5, environ={}, ca=str(process.folder / "ca.pem"))


@pytest.mark.safety
@pytest.mark.filterwarnings("ignore:Unverified HTTPS")  # Process asks for /readyz without the CA
def test_tls(node: tuple[Process, trustme.CA]) -> None:
    process, _ = node
    url = f"https://127.0.0.1:{process.api}"
    assert [row["api"] for row in process.events("node.started")] == [url]
    assert client_of(process, url, token=SECRET).get("/v1/status")["node"] == "ns1"
    with pytest.raises(Failure, match="token is required"):
        client_of(process, url).get("/v1/status")
    with pytest.raises(requests.ConnectionError):
        requests.get(f"http://127.0.0.1:{process.api}/healthz", timeout=30)
    with pytest.raises(requests.exceptions.SSLError):
        requests.get(f"{url}/healthz", timeout=30)
    form = requests.post(
        f"{url}/login",
        {"token": SECRET},
        timeout=30,
        allow_redirects=False,
        verify=str(process.folder / "ca.pem"),
    )
    assert "; Secure" in form.headers["Set-Cookie"]


@pytest.mark.safety
def test_untrusted_certificate_is_an_error(node: tuple[Process, trustme.CA], tmp_path: Path) -> None:
    process, _ = node
    url = f"https://127.0.0.1:{process.api}"
    unknown = tmp_path / "unknown.pem"
    trustme.CA().cert_pem.write_to_path(str(unknown))
    (tmp_path / "none.pem").write_text("this is no certificate")
    failures = []
    for ca in (None, unknown, tmp_path / "none.pem", tmp_path / "gone.pem"):
        with pytest.raises(Failure) as failed:
            Client((url,), token=SECRET, timeout_s=5, environ={}, ca=str(ca) if ca is not None else None).write(
                "PUT", "/v1/zones/example.org/rrsets/x.example.org/A", {"rdatas": ["192.0.2.1"]}
            )
        failures.append(failed.value)
    assert {each.code for each in failures} == {ExitCode.UNREACHABLE}
    for each in failures[:2]:
        assert "unknown CA" in each.facts[0]
        assert "--ca FILE" in each.hint
    assert "certificate" in failures[2].facts[0], failures[2].facts
    assert "gone.pem" in failures[3].facts[0]
    with pytest.raises(Failure) as failed:
        client_of(process, url.replace("127.0.0.1", "localhost"), token=SECRET).get("/v1/status")
    assert "invalid certificate: " in failed.value.facts[0]


@pytest.mark.safety
def test_unix_socket_needs_no_token(node: tuple[Process, trustme.CA]) -> None:
    """The actor of its changes is the local user."""
    process, _ = node
    socket = process.folder / "api.sock"
    client = client_of(process, f"http+unix://{str(socket).replace('/', '%2F')}")
    wait_until(lambda: client.find("/v1/zones/example.org") is not None, "the cluster is seeded")
    client.write("PUT", "/v1/zones/example.org/rrsets/www.example.org/A", {"rdatas": ["192.0.2.1"]})
    assert client.get("/v1/events")["items"][-1]["actor"] == f"local:{getpass.getuser()}"
    assert socket.stat().st_mode & 0o777 == 0o660


@pytest.mark.filterwarnings("ignore:Unverified HTTPS")  # Process asks for /readyz without the CA
def test_missing_unix_socket(node: tuple[Process, trustme.CA], tmp_path: Path) -> None:
    process, _ = node
    gone = f"http+unix://{str(tmp_path / 'gone.sock').replace('/', '%2F')}"
    url = f"https://127.0.0.1:{process.api}"
    assert client_of(process, gone, url, token=SECRET).get("/v1/status")["node"] == "ns1"
    with pytest.raises(Failure) as failed:
        client_of(process, gone).get("/v1/status")
    assert f"unix:{tmp_path}/gone.sock  no such file or directory" in failed.value.render()


@pytest.mark.safety
def test_reload_of_tokens_and_certificate(node: tuple[Process, trustme.CA]) -> None:
    process, authority = node
    url = f"https://127.0.0.1:{process.api}"
    second = CertificateFiles(process.folder / "cert2.pem", process.folder / "key2.pem")
    issue(authority, "127.0.0.1", second)
    second.key.chmod(0o600)
    (process.folder / "token2").write_text("qdns_second_0123456789abcdef")
    (process.folder / "token2").chmod(0o600)
    process.reload((API + TOKEN).replace("cert.pem", "cert2.pem").replace("key.pem", "key2.pem") + "tokn = 1\n")
    assert "tokn" in process.events("config.invalid")[-1]["detail"]
    assert client_of(process, url, token=SECRET).get("/v1/status")["node"] == "ns1"
    fresh = (API + TOKEN).replace("cert.pem", "cert2.pem").replace("key.pem", "key2.pem")
    process.reload(fresh.replace("file:token", "file:token2"))
    assert process.events("config.reloaded")[-1]["keys"] == ["api.tls.cert", "api.tls.key", "api.tokens"]
    assert client_of(process, url, token="qdns_second_0123456789abcdef").get("/v1/status")["node"] == "ns1"
    with pytest.raises(Failure, match="expired token"):
        client_of(process, url, token=SECRET).get("/v1/status")
    wait_until(
        lambda: str(second.cert) in str(process.events("certificate.loaded")), "the second pair is loaded"
    )
