"""ddclient and inadyn update a node over HTTPS, with the configurations of the documentation."""

import hashlib
import re
import shutil
import subprocess
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.certificates.issuing import create_ca, issue_server_certificate
from node.util.token_secrets import new_token_secret
from tests.support.ports import free_port
from tests.support.repository import ROOT
from tests.support.single_node import Node

HOME = "home.example.com"
TOKEN = new_token_secret("router", is_short=True)
CONFIG = """
[[nodes]]
name = "ns1"
raft = "127.0.0.1:{raft}"
api = "https://127.0.0.1:{api}"
[raft]
data_dir = "data"
[dns]
listen = ["127.0.0.1:{dns}"]
[[zones]]
name = "example.com"
nameservers = ["ns.example.net"]
[api]
dyndns_listen = "{{address}}:{dyndns}"
public_tls = {{ cert = "public.pem", key = "file:public.key" }}
tls = {{ cert = "api.pem", key = "file:api.key", ca = "ca.pem" }}
[[api.tokens]]
name = "router"
sha256 = "{sha256}"
scopes = ["records:write zone=example.com name=home.example.com type=A,AAAA"]
"""
pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(
        not (shutil.which("ddclient") and shutil.which("inadyn")), reason="ddclient or inadyn is missing"
    ),
]


@pytest.fixture(name="node")
def fixture_node(tmp_path: Path) -> Iterator[Node]:
    ca = create_ca("test")
    pair = issue_server_certificate(ca, "ns1", ("127.0.0.1",))
    public = issue_server_certificate(ca, "public", ("localhost",))  # inadyn asks for this name
    write_private(tmp_path / "public.pem", public.certificate.decode())
    write_private(tmp_path / "public.key", public.key.decode())
    api, dns, digest = free_port(), free_port(), hashlib.sha256(TOKEN.encode()).hexdigest()
    write_private(tmp_path / "ca.pem", ca.certificate.decode())
    write_private(tmp_path / "api.pem", pair.certificate.decode())
    write_private(tmp_path / "api.key", pair.key.decode())
    write_private(
        tmp_path / "cluster.toml",
        CONFIG.format(raft=free_port(), dyndns=free_port(), api=api, dns=dns, sha256=digest),
    )
    node = Node(tmp_path, "ns1", ["run", "--node", "ns1"], api, dns)
    try:
        node.wait_answer("example.com", "NS", {"ns.example.net."})
        yield node
    finally:
        node.stop()
    assert TOKEN not in node.log()


def write_private(path: Path, text: str) -> None:
    path.write_text(text)
    path.chmod(0o600)


def documented_config(program: str, folder: Path, token: str) -> str:
    text = (ROOT / "docs/guides/home-router.md").read_text()
    config = re.findall(rf"For {program}, .*?```text\n(.*?)```", text, re.DOTALL)[0]
    listen = tomllib.loads((folder / "cluster.toml").read_text())["api"]["dyndns_listen"]
    config = config.replace("NODE:8245", listen.format(address="127.0.0.1"))
    return config.replace("TOKEN", token).replace("/etc/quorumdns/tls", str(folder))


def run(*words: str | Path) -> str:
    return subprocess.run(
        words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=60, check=False
    ).stdout


def test_ddclient(node: Node, tmp_path: Path) -> None:
    def update(address: str, token: str = TOKEN) -> str:
        config, cache = tmp_path / "ddclient.conf", tmp_path / "cache"
        write_private(config, documented_config("ddclient", tmp_path, token))
        cache.unlink(missing_ok=True)
        return run("ddclient", "-daemon=0", "-file", config, "-cache", cache, "-use=ip", f"-ip={address}")

    assert "good: IP address set to 192.0.2.7" in update("192.0.2.7")
    node.wait_answer(HOME, "A", {"192.0.2.7"})
    assert "nochg" in update("192.0.2.7")
    assert "authorization failed" in update("192.0.2.8", "wrong")
    assert "good" in update("2001:db8::7")
    node.wait_answer(HOME, "AAAA", {"2001:db8::7"})
    node.wait_answer(HOME, "A", {"192.0.2.7"})


def test_inadyn(node: Node, tmp_path: Path) -> None:
    def update(address: str, token: str = TOKEN) -> str:
        path = tmp_path / "inadyn.conf"
        config = documented_config("inadyn", tmp_path, token)
        config = config.replace("}", f'checkip-command = "echo {address}"\n}}')
        write_private(path, f"verify-address = false\nallow-ipv6 = true\n{config}")
        return run("inadyn", "-1", "-n", "--force", "--no-pidfile", "-f", path, f"--cache-dir={tmp_path}")

    assert "Updating cache" in update("192.0.2.7")
    node.wait_answer(HOME, "A", {"192.0.2.7"})
    assert "Updating cache" not in update("192.0.2.8", "wrong")
    assert "Updating cache" in update("2001:db8::7")
    node.wait_answer(HOME, "AAAA", {"2001:db8::7"})
    node.wait_answer(HOME, "A", {"192.0.2.7"})
