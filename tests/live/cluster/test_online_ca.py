"""A cluster with an online CA: renewal, wrong clocks, a public certificate, and a new CA after a theft."""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.certificates.files import read_certificates
from node.certificates.issuing import hosts_in, issue
from node.cli.errors import ExitCode
from raft.identity import NodeIdentity
from raft.network.certificates import is_issued_by
from tests.live.cluster.ca_machines import ROLES, ROOT, Machines, days_ago
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.safety]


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
    assert hosts_in(machines.served("ns1", "DNS.example.net")) == ("*.example.net",)
    for server_name in (None, "ns1.example.net", "a.b.example.net"):
        assert machines.served("ns1", server_name) == own
    machines.write_public_certificate("ns1", "ns1.example.net")
    wait_until(lambda: machines.problems("public_certificate_unused"), "no client can get this certificate")
    machines.write_public_certificate("ns1", "dns.example.org")
    wait_until(lambda: machines.served("ns1", "dns.example.org") != own, "the node loads the new files")

    machines.stop("ns1")
    (machines.folder / "ns1" / "public.key").write_text("damaged")
    machines.start("ns1")
    wait_until(
        lambda: "no public certificate" in machines.problems("certificate_refused"), "it starts and warns"
    )
    assert machines.served("ns1", "dns.example.org") == machines.certificates("ns1")[1]
    machines.stop("ns1")
    machines.write_public_certificate("ns1", "dns.example.org")
    machines.start("ns1")
    machines.wait_healthy("ns1")


def test_new_ca_after_a_stolen_voter(machines: Machines) -> None:
    page = (ROOT / "docs/reference/certificates.md").read_text()
    section = page.partition("## Replace the online CA\n")[2].partition("\n## ")[0]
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
    assert read_certificates(machines.tls("r1") / "ca.pem") == [ca]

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
