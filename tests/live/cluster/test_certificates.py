"""Node certificates made by ``qdns init``: renewal, revocation and errors."""

import itertools
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import dns.message
import dns.query
import pytest
import requests

from node.certificates.issuing import create_ca, issue
from raft.identity import NodeIdentity
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.safety]

ROOT = Path(__file__).parent.parent.parent.parent
NUMBERS = itertools.count()
NAMES = ("ns1", "ns2", "ns3")


class TlsCluster:
    """Nodes on their own loopback addresses, with the files of ``qdns init``."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.net = f"127.{20 + os.getpid() % 200}.{next(NUMBERS) % 250}"
        self._folders: dict[str, Path] = {}
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def run(self, *words: str, folder: Path | None = None) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [sys.executable, "-m", "node", *words],
            check=False,
            capture_output=True,
            text=True,
            cwd=folder or self.folder,
            env=os.environ | {"PYTHONPATH": str(ROOT)},
            timeout=30,
        )

    def qdns(self, *words: str, folder: Path | None = None) -> None:
        done = self.run(*words, folder=folder)
        assert done.returncode == 0, done.stdout + done.stderr

    def init(self, folder: Path) -> None:
        """Create the files of the cluster, with a new CA."""
        nodes = [
            word for number, name in enumerate(NAMES, 1) for word in ("--node", f"{name}={self.net}.{number}")
        ]
        self.qdns(
            "init", "--cluster", "lab", *nodes, "--zone", "example.org", "--out", str(folder), folder=ROOT
        )

    def start(self, *names: str, folder: Path | None = None) -> None:
        for name in names:
            self._folders[name] = folder or self.folder
            with self.log_path(name).open("ab") as log:
                self._processes[name] = subprocess.Popen(
                    [sys.executable, "-m", "node", "run", "-c", "cluster.toml", "--node", name],
                    stdout=log,
                    stderr=log,
                    cwd=folder or self.folder,
                    env={**os.environ, "PYTHONPATH": str(ROOT)},
                )

    def log_path(self, name: str) -> Path:
        return self.folder.parent / f"{name}.log"

    def log(self, name: str) -> str:
        return self.log_path(name).read_text()

    def exit_code(self, name: str) -> int:
        return self._processes[name].wait(60)

    def signal(self, name: str, which: signal.Signals) -> None:
        self._processes[name].send_signal(which)

    def stop(self) -> None:
        for process in self._processes.values():
            process.terminate()
        for process in self._processes.values():
            try:
                process.wait(60)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait(60)

    def address(self, name: str) -> str:
        return f"{self.net}.{NAMES.index(name) + 1}"

    def status(self, name: str) -> dict[str, Any]:
        """Return the cluster status of a node; empty without a response."""
        folder = self._folders[name]
        try:
            answer = requests.get(
                f"https://{self.address(name)}:7380/v1/status",
                headers={"Authorization": f"Bearer {(folder / 'admin-token').read_text().strip()}"},
                verify=str(folder / "tls/ca.pem"),
                timeout=5,
            )
        except requests.RequestException:
            return {}
        return answer.json() if answer.status_code == 200 else {}

    def is_healthy(self, *names: str) -> bool:
        return all(self.status(name).get("health") == "healthy" for name in names)

    def is_ready(self, name: str) -> bool:
        return any(
            row["name"] == name and row["state"] == "ready" for row in self.status(name).get("nodes", ())
        )

    def problems(self, name: str) -> list[str]:
        return [each["text"] for each in self.status(name).get("problems", ())]

    def has_problem(self, name: str, *words: str) -> bool:
        """Return whether one problem in the status contains all these words."""
        return any(all(word in text for word in words) for text in self.problems(name))

    def answers(self, name: str, owner: str) -> list[str]:
        query = dns.message.make_query(owner, "A")
        try:
            answer = dns.query.udp(query, self.address(name), timeout=1, port=9000)
        except OSError, dns.exception.DNSException:
            return []
        return sorted(rdata.to_text() for rrset in answer.answer for rdata in rrset)

    def write(self, through: str, owner: str, address: str) -> None:
        self.qdns("record", "set", owner, "A", address, "--api", f"unix:{self.folder}/data/{through}.sock")


@pytest.fixture(name="cluster")
def _cluster(tmp_path: Path) -> Iterator[TlsCluster]:
    cluster = TlsCluster(tmp_path / "cluster")
    cluster.init(cluster.folder)
    yield cluster
    cluster.stop()


def test_renew_and_revoke_while_the_cluster_runs(cluster: TlsCluster) -> None:
    cluster.start(*NAMES)
    wait_until(lambda: cluster.is_healthy(*NAMES), "all nodes are well")

    def have_new_certificates() -> bool:
        # The row of a node that has not answered in time has no certificate.
        certificates = [row.get("certificate") for row in cluster.status("ns2").get("nodes", ())]
        return len(certificates) == len(NAMES) and all(
            certificate and certificate["days_left"] > 800 for certificate in certificates
        )

    wait_until(have_new_certificates, "ns2 shows the certificates of all nodes")
    cluster.write("ns2", "a.example.org", "192.0.2.1")
    for name in NAMES:
        wait_until(lambda name=name: cluster.answers(name, "a.example.org") == ["192.0.2.1"], f"{name} answers")

    cluster.qdns("cert", "renew", "ns1")
    wait_until(lambda: "certificate.reloaded" in cluster.log("ns1"), "ns1 takes the new certificate by itself")

    assert "certificate.reloaded" not in cluster.log("ns2")
    cluster.signal("ns2", signal.SIGHUP)
    wait_until(lambda: "certificate.reloaded" in cluster.log("ns2"), "ns2 reloads its files after SIGHUP")

    cluster.qdns("cert", "revoke", "ns3")
    for name in ("ns1", "ns2"):
        cluster.signal(name, signal.SIGHUP)
    wait_until(lambda: cluster.has_problem("ns1", "ns1", "ns3", "a revoked certificate"), "ns1 reports ns3")
    wait_until(lambda: cluster.has_problem("ns3", "refuses this node: it"), "ns3 says why it is alone")
    # Until ns2 has reloaded too, it could send the next write to ns3.
    wait_until(
        lambda: all("a revoked certificate" in cluster.log(name) for name in ("ns1", "ns2")), "both refuse ns3"
    )
    cluster.write("ns1", "b.example.org", "192.0.2.2")
    wait_until(lambda: cluster.answers("ns2", "b.example.org") == ["192.0.2.2"], "the others go on")
    assert cluster.answers("ns3", "b.example.org") == []

    cluster.qdns("cert", "renew", "ns3")
    wait_until(lambda: cluster.is_healthy(*NAMES), "ns3 is back")
    wait_until(lambda: cluster.answers("ns3", "b.example.org") == ["192.0.2.2"], "ns3 has caught up")


def test_node_of_another_ca_is_refused(cluster: TlsCluster, tmp_path: Path) -> None:
    reason = "this cluster's CA did not issue"
    cluster.init(tmp_path / "foreign")
    cluster.start("ns1", "ns2")
    cluster.start("ns3", folder=tmp_path / "foreign")
    wait_until(lambda: cluster.has_problem("ns1", "waits for ns3", reason), "ns1 says why it waits")
    cluster.qdns("node", "bootstrap", "-c", "cluster.toml", "--node", "ns1", "--yes")
    wait_until(lambda: cluster.is_ready("ns1") and cluster.is_ready("ns2"), "two of three are enough")
    for name in ("ns1", "ns2"):
        wait_until(lambda name=name: cluster.has_problem(name, "ns3", reason), f"the status of {name} says why")
    wait_until(lambda: cluster.has_problem("ns3", reason), "the status of ns3 says why")
    wait_until(lambda: all(reason in cluster.log(name) for name in ("ns1", "ns3")), "both logs say why")

    def is_shown_as_warning() -> bool:
        done = cluster.run("status", "--api", f"unix:{cluster.folder}/data/ns2.sock")
        return done.returncode == 10 and "ns3" in done.stdout and reason in done.stdout

    # If one of the two nodes is slow, there is no leader for a moment, which is critical.
    wait_until(is_shown_as_warning, "qdns status says why", every_s=0.5)
    cluster.write("ns2", "a.example.org", "192.0.2.1")
    wait_until(lambda: cluster.answers("ns1", "a.example.org") == ["192.0.2.1"], "the cluster goes on")
    assert cluster.answers("ns3", "a.example.org") == []


def test_node_with_a_wrong_certificate_does_not_start(cluster: TlsCluster) -> None:
    pair = issue(create_ca("lab"), NodeIdentity("lab", "ns1", "voter"))
    (cluster.folder / "tls/ns1.pem").write_bytes(pair.certificate)
    (cluster.folder / "tls/ns1.key").write_bytes(pair.key)
    cluster.start("ns1")
    assert cluster.exit_code("ns1") == 3
    assert "was not issued by the CA" in cluster.log("ns1")
    assert "Traceback" not in cluster.log("ns1")
