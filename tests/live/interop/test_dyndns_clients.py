"""ddclient and inadyn update a node over HTTPS, with the configurations of the documentation."""

import base64
import hashlib
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest
import requests

from node.certificates.issuing import create_ca, issue_server_certificate
from node.util.token_secrets import new_token_secret
from tests.support.ports import free_port
from tests.support.repository import ROOT
from tests.support.single_node import Node

HOME = "home.example.com"
TOKEN = new_token_secret("router", is_short=True)
PIPELINE_TOKEN = new_token_secret("pipeline")
ADMIN_TOKEN = new_token_secret("admin")
KEY_SECRET = base64.b64encode(b"the secret of the DHCP server's key").decode()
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
[[api.tokens]]
name = "pipeline"
token = "file:pipeline.token"
scopes = ["write"]
[[api.tokens]]
name = "admin"
token = "file:admin.token"
scopes = ["admin"]
[[tsig]]
name = "dhcp"
secret = "file:dhcp.secret"
grant = ["*.lan.example.com A"]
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
    api = free_port()
    dns = free_port()
    digest = hashlib.sha256(TOKEN.encode()).hexdigest()
    write_private(tmp_path / "ca.pem", ca.certificate.decode())
    write_private(tmp_path / "api.pem", pair.certificate.decode())
    write_private(tmp_path / "api.key", pair.key.decode())
    write_private(tmp_path / "pipeline.token", PIPELINE_TOKEN)
    write_private(tmp_path / "admin.token", ADMIN_TOKEN)
    write_private(tmp_path / "dhcp.secret", KEY_SECRET)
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
        config = tmp_path / "ddclient.conf"
        cache = tmp_path / "cache"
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


@pytest.mark.skipif(not shutil.which("nsupdate"), reason="nsupdate is missing")
def test_dynamic_names_survive_an_export_and_two_applies(node: Node, tmp_path: Path) -> None:
    def report_address(address: str) -> None:
        config = tmp_path / "ddclient.conf"
        write_private(config, documented_config("ddclient", tmp_path, TOKEN))
        run("ddclient", "-daemon=0", "-file", config, "-cache", tmp_path / address, "-use=ip", f"-ip={address}")
        node.wait_answer(HOME, "A", {address})

    def register(host: str, address: str) -> None:
        script = tmp_path / "update"
        script.write_text(f"server 127.0.0.1 {node.dns}\nzone example.com\nadd {host} 60 A {address}\nsend\n")
        run("nsupdate", "-y", f"hmac-sha256:dhcp:{KEY_SECRET}", script)
        node.wait_answer(host, "A", {address})

    def qdns(*words: str) -> str:
        access = [
            "--api",
            node.url.replace("http:", "https:"),
            "--ca",
            "ca.pem",
            "--token-file",
            "pipeline.token",
        ]
        command = [sys.executable, "-m", "node", *words, *access]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def apply_with_record(exported: str, label: str) -> None:
        text = exported.replace("@ 3600 IN NS", f"{label} 60 IN A 192.0.2.9\n@ 3600 IN NS")
        (tmp_path / "dns.toml").write_text(text)
        qdns("apply", "-f", "dns.toml", "--yes")
        node.wait_answer(f"{label}.example.com", "A", {"192.0.2.9"})

    report_address("192.0.2.7")
    register("printer.lan.example.com", "10.0.0.7")
    exported = qdns("export")

    report_address("192.0.2.8")
    apply_with_record(exported, "first")
    register("laptop.lan.example.com", "10.0.0.8")
    apply_with_record(exported, "second")

    node.wait_answer(HOME, "A", {"192.0.2.8"})
    node.wait_answer("printer.lan.example.com", "A", {"10.0.0.7"})
    node.wait_answer("laptop.lan.example.com", "A", {"10.0.0.8"})
    node.wait_answer("first.example.com", "A", set())


def limit_records(node: Node, folder: Path, count: int) -> None:
    url = f"{node.url.replace('http:', 'https:')}/v1/quotas/zones/example.com"
    body = {"records": count}
    response = requests.put(
        url, json=body, auth=("any", ADMIN_TOKEN), verify=str(folder / "ca.pem"), timeout=30
    )
    response.raise_for_status()


def test_inadyn(node: Node, tmp_path: Path) -> None:
    def update(address: str, token: str = TOKEN) -> str:
        path = tmp_path / "inadyn.conf"
        config = documented_config("inadyn", tmp_path, token)
        config = config.replace("}", f'checkip-command = "echo {address}"\n}}')
        write_private(path, f"verify-address = false\nallow-ipv6 = true\n{config}")
        words = ["inadyn", "-1", "-n", "--force", "--no-pidfile", "-f", str(path), f"--cache-dir={tmp_path}"]
        output = ""
        with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as inadyn:
            for line in inadyn.stdout or ():
                output += line
                if "Will retry" in line:  # in ten minutes
                    inadyn.kill()
        return output

    assert "Updating cache" in update("192.0.2.7")
    node.wait_answer(HOME, "A", {"192.0.2.7"})
    assert "Updating cache" not in update("192.0.2.8", "wrong")
    limit_records(node, tmp_path, 1)
    assert "Will retry" in update("2001:db8::7")
    limit_records(node, tmp_path, 100)
    assert "Updating cache" in update("2001:db8::7")
    node.wait_answer(HOME, "AAAA", {"2001:db8::7"})
    node.wait_answer(HOME, "A", {"192.0.2.7"})
