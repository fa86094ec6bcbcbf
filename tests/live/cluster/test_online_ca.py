"""A cluster with an online CA: renewal, wrong clocks, a public certificate, and a new CA after a theft."""

import contextlib
import datetime as dt
import os
import re
import shutil
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import requests
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from node.certificates.files import read_certificates
from node.certificates.issuing import create_ca, hosts_in, issue, issue_server_certificate, signing_request
from node.cli.errors import ExitCode
from raft.identity import NodeIdentity, Role
from raft.network.certificates import KeyPair, is_issued_by
from tests.live.loaded_cluster import Clocks
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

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
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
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
        environ = {key: value for key, value in os.environ.items() if not key.startswith(("QDNS_", "CONF"))}
        environ |= {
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
        assert code == done.returncode, done.stdout + done.stderr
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


@pytest.fixture(name="machines")
def _machines(tmp_path: Path) -> Iterator[Machines]:
    machines = Machines(tmp_path)
    yield machines
    machines.stop()


def test_certificates_renew_themselves(machines: Machines) -> None:
    for name in ("ns2", "r1"):
        machines.write_certificates(name, machines.ca, age_days=200)
    machines.qdns("ns2", "config check -c cluster.toml")  # systemd starts the node only after this
    machines.start(*ROLES)
    machines.wait_healthy(*ROLES)
    _check_public_certificate(machines)
    assert "certificate.renewed" not in machines.log("ns1")

    # By these clocks, the certificates of the others have expired, or are not valid yet.
    machines.stop("ns3", "r1")
    machines.move_clock("ns3", 95)
    machines.move_clock("r1", -95)
    machines.start("ns3", "r1")
    wait_until(lambda: _is_ready(machines, "ns3"), "ns3 rejoins", 60)
    wait_until(lambda: machines.problems("clock_off").count("the clock of") == 2, "the status shows both", 60)
    for name in ("ns3", "r1"):
        machines.move_clock(name, 0)
    machines.wait_healthy("ns3", "ns1")
    wait_until(
        lambda: machines.certificates("ns3")[0].not_valid_after_utc < days_ago(-91), "no date stays late"
    )

    # 45 days pass, and one voter has lost the CA key.
    (machines.tls("ns1") / "ca.key").rename(machines.folder / "ca.key")
    for name in ROLES:
        machines.move_clock(name, 45)
    wait_until(lambda: "ca.key" in machines.problems("renewal_failed", "ns2"), "the status shows the failure")
    (machines.folder / "ca.key").rename(machines.tls("ns1") / "ca.key")
    for name in ROLES:
        wait_until(lambda name=name: _is_renewed(machines, name), f"{name} uses new certificates", 60)
    wait_until(lambda: machines.status() and not machines.problems("renewal_failed"), "the problem ends")

    machines.qdns("ns1", "node set r1 --url https://moved.example.org:7380")
    wait_until(lambda: "moved.example.org" in hosts_in(machines.served("r1")), "r1 has its new name", 60)


def _is_renewed(machines: Machines, name: str) -> bool:
    rows = [row for row in machines.status(name).get("nodes", ()) if row["name"] == name]
    uses_new_raft_certificate = bool(rows) and rows[0]["certificate"]["days_left"] >= 89
    return uses_new_raft_certificate and machines.served(name).not_valid_after_utc > days_ago(-134)


def _check_public_certificate(machines: Machines) -> None:
    own = machines.certificates("ns1")[1]
    assert ("*.example.net",) == hosts_in(machines.served("ns1", "DNS.example.net"))
    for server_name in (None, "ns1.example.net", "a.b.example.net"):
        assert own == machines.served("ns1", server_name)
    machines.write_public_certificate("ns1", "ns1.example.net")
    wait_until(lambda: machines.problems("public_certificate_unused"), "no client can get this certificate")
    machines.write_public_certificate("ns1", "dns.example.org")
    wait_until(lambda: machines.served("ns1", "dns.example.org") != own, "the node loads the new files")


def test_new_ca_after_a_stolen_voter(machines: Machines) -> None:
    page = (ROOT / "docs/operations.md").read_text()
    section = page.partition("### Replace the online CA\n")[2].partition("\n### ")[0]
    remove, new_ca, issue_for_replica, drop_old_ca = re.findall(
        r"^\d\..*?`qdns ((?:cert|node) [^`]+)`", section, re.MULTILINE
    )
    remaining = ("ns1", "ns3", "r1")
    machines.start(*ROLES)
    machines.wait_healthy(*ROLES)
    forged = issue(machines.ca, NodeIdentity("lab", "r1", "replica"))
    assert "another machine has replaced r1" in machines.ask_for_renewal("r1", forged).text
    voter = issue(machines.ca, NodeIdentity("lab", "ns3", "replica"))
    assert "ns3 is not a replica" in machines.ask_for_renewal("ns3", voter).text

    machines.stop("ns2")
    wait_until(lambda: machines.status().get("leader") in ("ns1", "ns3"), "the others have a leader")
    machines.qdns("ns1", f"{remove} --yes")
    machines.qdns("ns1", new_ca)
    assert "still the key of the old CA" in machines.qdns("ns1", drop_old_ca, code=ExitCode.CONFLICT)
    _copy(machines, "ca.pem", "ns3", "r1")
    (machines.tls("ns1") / "new-ca.key").rename(machines.tls("ns1") / "ca.key")
    _copy(machines, "ca.key", "ns3")
    assert "not from the present CA" in machines.ask_for_renewal("r1", forged).text
    machines.qdns("ns1", issue_for_replica.replace("192.0.2.9", machines.address("r1")))
    for path in ("r1.pem", "r1.key", "api/r1.pem", "api/r1.key"):
        (machines.tls("ns1") / path).rename(machines.tls("r1") / path)
    ca = read_certificates(machines.tls("ns1") / "ca.pem")[0]
    for name in remaining:
        wait_until(lambda name=name: is_issued_by(machines.served(name), ca), f"{name} uses the new CA")
    machines.qdns("ns1", drop_old_ca)
    _copy(machines, "ca.pem", "ns3", "r1")
    assert [ca] == read_certificates(machines.tls("r1") / "ca.pem")

    # The stolen machine trusts the new CA, and has the old one's key. The others refuse it.
    with (machines.tls("ns2") / "ca.pem").open("ab") as file:
        file.write((machines.tls("ns1") / "ca.pem").read_bytes())
    logged = len(machines.log("ns1"))
    machines.start("ns2")
    wait_until(lambda: "CA did not issue" in machines.log("ns1")[logged:], "ns1 refuses the old CA")
    machines.stop("ns2", "r1")
    machines.start("r1")
    wait_until(lambda: _is_ready(machines, "r1"), "the replica connects with its new certificate", 60)
    machines.qdns("ns3", "zone create example.org --ns ns1.example.net")


def _is_ready(machines: Machines, name: str) -> bool:
    return any(
        row["name"] == name and row["state"] == "ready" for row in machines.status(name).get("nodes", ())
    )


def _copy(machines: Machines, file: str, *names: str) -> None:
    for name in names:
        shutil.copy(machines.tls("ns1") / file, machines.tls(name) / file)
