"""The nodes of a cluster with an online CA."""

import contextlib
import datetime as dt
import os
import socket
import ssl
import subprocess
import sys
from pathlib import Path
from typing import Any

import requests
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from node.certificates.files import read_certificates
from node.certificates.issuing import create_ca, issue, issue_server_certificate, signing_request
from raft.identity import NodeIdentity, Role
from raft.network.certificates import KeyPair
from tests.live.loaded_cluster import Clocks
from tests.support.wait import wait_until

ROOT = Path(__file__).parents[3]
ROLES: dict[str, Role] = {"ns1": "voter", "ns2": "voter", "ns3": "voter", "r1": "replica"}
DAY_S = 86_400
CONFIG = """
[cluster]
name = "lab"
[cluster.tls]
ca = "tls/ca.pem"
ca_key = "tls/ca.key"
cert = "tls/{node}.pem"
key = "file:tls/{node}.key"
[raft]
data_dir = "data/{node}"
[api]
tls = { cert = "tls/api/{node}.pem", key = "file:tls/api/{node}.key", ca = "tls/ca.pem" }
public_tls = { cert = "public.pem", key = "file:public.key" }
"""


def days_ago(days: int) -> dt.datetime:
    return dt.datetime.now(dt.UTC) - dt.timedelta(days=days)


def write_pair(stem: Path, pair: KeyPair) -> None:
    stem.parent.mkdir(parents=True, exist_ok=True)
    stem.with_suffix(".key").touch(0o600)
    stem.with_suffix(".key").write_bytes(pair.key)
    stem.with_suffix(".pem").write_bytes(pair.certificate)


class Machines:
    """Three voters and a replica, each with a folder, an address and a clock of its own."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.ca = create_ca("lab", now=lambda: days_ago(400))
        self.public_ca = create_ca("public")
        self._clocks = Clocks(folder)
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        nodes = "".join(
            f'[[nodes]]\nname = "{name}"\nraft = "{self.address(name)}:7300"\nrole = "{role}"\n'
            for name, role in ROLES.items()
        )
        for name, role in ROLES.items():
            write_pair(self.tls(name) / "ca", self.ca)
            if role == "replica":
                (self.tls(name) / "ca.key").unlink()
            self.write_certificates(name, self.ca, age_days=0)
            self.write_public_certificate(name, "*.example.net")
            (folder / name / "cluster.toml").write_text(CONFIG + nodes)

    def address(self, name: str) -> str:
        return f"127.{20 + os.getpid() % 200}.251.{list(ROLES).index(name) + 1}"

    def tls(self, name: str) -> Path:
        return self.folder / name / "tls"

    def write_certificates(self, name: str, ca: KeyPair, age_days: int) -> None:
        dates: dict[str, Any] = {"days": 90, "now": lambda: days_ago(age_days)}
        write_pair(self.tls(name) / name, issue(ca, NodeIdentity("lab", name, ROLES[name]), **dates))
        hosts = [self.address(name), name, f"{name}.example.net"]
        write_pair(
            self.tls(name) / "api" / name, issue_server_certificate(ca, name, hosts, role=ROLES[name], **dates)
        )

    def write_public_certificate(self, name: str, host: str) -> None:
        write_pair(self.folder / name / "public", issue_server_certificate(self.public_ca, "public", [host]))

    def certificates(self, name: str) -> list[x509.Certificate]:
        """Return the Raft and the API certificate in the files of a node."""
        return [read_certificates(self.tls(name) / path)[0] for path in (f"{name}.pem", f"api/{name}.pem")]

    def served(self, name: str, server_name: str | None = None) -> x509.Certificate:
        """Return the certificate that the API shows to a client that asks for this name."""
        context = ssl.create_default_context()
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        with (
            socket.create_connection((self.address(name), 7380), 30) as plain,
            context.wrap_socket(plain, server_hostname=server_name) as connection,
        ):
            return x509.load_der_x509_certificate(connection.getpeercert(binary_form=True) or b"")

    def move_clock(self, name: str, days: int) -> None:
        self._clocks.move(list(ROLES).index(name), days * DAY_S)

    def start(self, *names: str) -> None:
        for name in names:
            prefix = self._clocks.command_prefix(list(ROLES).index(name))
            with (self.folder / f"{name}.log").open("ab") as log:
                self._processes[name] = subprocess.Popen(
                    [*prefix, sys.executable, "-m", "node", "run", "-c", "cluster.toml"],
                    stdout=log,
                    stderr=log,
                    cwd=self.folder / name,
                    env={**os.environ, "PYTHONPATH": str(ROOT), "LOCAL_NODE": name},
                )

    def stop(self, *names: str) -> None:
        processes = [self._processes.pop(name) for name in names or list(self._processes)]
        for process in processes:
            process.terminate()
        for process in processes:
            process.wait(60)

    def log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text()

    def qdns(self, name: str, line: str, code: int = 0) -> str:
        environ = os.environ | {
            "PYTHONPATH": str(ROOT),
            "QDNS_API": self.url(name),
            "QDNS_CA": "tls/ca.pem",
            "LOCAL_NODE": name,
        }
        command = [sys.executable, "-m", "node", *line.split()]
        done = subprocess.run(
            command,
            check=False,
            capture_output=True,
            text=True,
            cwd=self.folder / name,
            env=environ,
            timeout=60,
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def url(self, name: str) -> str:
        return f"https://{self.address(name)}:7380"

    def status(self, name: str = "ns1") -> dict[str, Any]:
        """Return the cluster status, verified by the node's CA file; empty without a response."""
        with contextlib.suppress(requests.RequestException):
            response = requests.get(
                f"{self.url(name)}/v1/status", verify=str(self.tls(name) / "ca.pem"), timeout=5
            )
            if response.status_code == 200:
                return dict(response.json())
        return {}

    def problems(self, code: str, name: str = "ns1") -> str:
        return "\n".join(row["text"] for row in self.status(name).get("problems", ()) if row["code"] == code)

    def wait_healthy(self, *names: str) -> None:
        for name in names:
            wait_until(lambda name=name: self.status(name).get("health") == "healthy", f"{name} is healthy")

    def ask_for_renewal(self, name: str, pair: KeyPair) -> requests.Response:
        key: Any = load_pem_private_key(pair.key, password=None)
        proof = {"certificate": pair.certificate.decode(), "request": signing_request(key, name).decode()}
        return requests.post(
            f"{self.url('ns1')}/v1/nodes/{name}/renew-certificate",
            json=proof | {f"raft_{key}": value for key, value in proof.items()} | {"data_dir_id": "another"},
            verify=str(self.tls("ns1") / "ca.pem"),
            timeout=30,
        )
