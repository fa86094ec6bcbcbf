"""certbot gets and renews a certificate for the dashboard, as docs/operations.md describes it."""

import getpass
import shutil
import ssl
from pathlib import Path

import pytest
import requests
import trustme

from tests.docs.commands import ROOT, titled
from tests.live.conftest import user_shell
from tests.support.pebble import run_pebble
from tests.support.process import Process
from tests.support.servers import TSIG_SECRET
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.timeout(300),
    pytest.mark.filterwarnings("ignore:Unverified HTTPS request"),
    pytest.mark.skipif(
        not (shutil.which("certbot") and shutil.which("pebble")), reason="needs certbot and pebble"
    ),
]

PAGE = ROOT / "docs" / "operations.md"
CONFIG = """
[dns]
listen      = ["127.0.0.1:{port}"]
udp_workers = 1

[[zones]]
name        = "example.com"
nameservers = ["ns1.example.org"]

[[tsig]]
name   = "certbot"
secret = "file:tsig"
grant  = ["_acme-challenge.dns.example.com TXT"]

"""
FOLDERS = "--config-dir c --work-dir w --logs-dir l --no-verify-ssl -n"


def write_own_certificate(tls: Path) -> None:
    authority = trustme.CA()
    certificate = authority.issue_cert("127.0.0.1")
    (tls / "api").mkdir(parents=True)
    authority.cert_pem.write_to_path(tls / "ca.pem")
    certificate.cert_chain_pems[0].write_to_path(tls / "api" / "ns1.pem")
    (tls / "api" / "ns1.key").touch(0o600)
    certificate.private_key_pem.write_to_path(tls / "api" / "ns1.key")


def test_certificate_is_served_and_renewed(tmp_path: Path) -> None:
    def block(title: str) -> str:
        text = titled(PAGE, title).replace("/etc/quorumdns", str(tmp_path))
        return text.replace("-o quorumdns", f"-o {getpass.getuser()}")

    def issued() -> bytes:
        return ssl.PEM_cert_to_DER_cert((tmp_path / "c/live/dns.example.com/cert.pem").read_text())

    def served() -> bytes:
        client = f"openssl s_client -connect 127.0.0.1:{node.api} -servername dns.example.com"
        return ssl.PEM_cert_to_DER_cert(shell(f"({client} || true) | openssl x509"))

    shell = user_shell(tmp_path)
    write_own_certificate(tmp_path / "tls")
    without_public_tls = block("public_tls").partition("public_tls")[0]
    node = Process(tmp_path, CONFIG + without_public_tls, {"tsig": TSIG_SECRET}, scheme="https")
    credentials = titled(ROOT / "docs" / "integrations.md", "rfc2136.ini").replace("198.51.100.1", "127.0.0.1")
    (tmp_path / "rfc2136.ini").touch(0o600)
    (tmp_path / "rfc2136.ini").write_text(credentials.replace("port = 53", f"port = {node.port}"))
    (tmp_path / "copy-certificate").write_text(block("copy-certificate"))
    with run_pebble(tmp_path, f"127.0.0.1:{node.port}") as directory:
        with node:
            options = f"--agree-tos -m a@example.org --dns-rfc2136-propagation-seconds 1 --server {directory}"
            shell(f"{block('public certificate').strip()} {FOLDERS} {options}")
        node.write(CONFIG + block("public_tls"))
        with node:
            first = issued()
            assert first == served()
            shell(f"certbot renew --force-renewal --no-random-sleep-on-renew {FOLDERS}")
            assert first != issued()
            wait_until(lambda: issued() == served(), "the node serves the new certificate", every_s=0.2)
            by_address = f"https://127.0.0.1:{node.api}/readyz"
            assert requests.get(by_address, verify=str(tmp_path / "tls" / "ca.pem"), timeout=30).ok
