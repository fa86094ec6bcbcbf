"""The voters get and renew their certificates from Pebble, with the setting of docs/guides/dashboard-certificate.md."""

import re
import shutil
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.certificates.files import read_certificates
from node.certificates.issuing import hosts_in
from tests.live.cluster.ca_machines import ROLES, Machines
from tests.support.documents import ROOT, titled
from tests.support.pebble import run_pebble
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(not shutil.which("pebble"), reason="needs pebble"),
]

VOTERS = ("ns1", "ns2", "ns3")
SHARED = "dns.example.com"
TABLES = """
[dns]
listen = ["{address}:7353"]
udp_workers = 1
[encryption]
secret = "file:../secret"
[[zones]]
name = "example.com"
nameservers = ["ns1.example.com"]
records = "ns1 A ADDRESS"
"""


@pytest.fixture(name="machines")
def _machines(tmp_path: Path) -> Iterator[Machines]:
    machines = Machines(tmp_path)
    yield machines
    machines.stop()


def configure(machines: Machines, directory: str) -> None:
    setting = titled(ROOT / "docs" / "guides" / "dashboard-certificate.md", "acme").removeprefix("[api]")
    setting = setting.replace("] }", f'], directory = "{directory}", ca = "../cert.pem" }}')
    (machines.folder / "secret").touch(0o600)
    (machines.folder / "secret").write_text(bytes(range(32)).hex())
    for name in ROLES:
        path = machines.folder / name / "cluster.toml"
        tables = TABLES.replace("ADDRESS", machines.address("ns1")) + "dnssec = {}\n"
        path.write_text(re.sub("public_tls.*", setting, path.read_text()) + tables)


@pytest.mark.safety
def test_voters_get_and_renew_certificates(machines: Machines, tmp_path: Path) -> None:
    def wait_for_new(old: dict[str, object]) -> None:
        wait_until(
            lambda: all(machines.served(name, SHARED) != old[name] for name in VOTERS),
            "all voters have a new certificate",
            90,
            every_s=0.3,
        )

    with run_pebble(tmp_path, f"{machines.address('r1')}:7353", certificateValidityPeriod=36) as directory:
        configure(machines, directory)
        machines.start(*ROLES)
        machines.wait_healthy(*ROLES)
        wait_for_new({name: machines.certificates(name)[1] for name in VOTERS})
        first = {name: machines.served(name, SHARED) for name in VOTERS}
        wait_until(
            lambda: "_acme" not in machines.qdns("ns1", "record list example.com"), "no challenge is left"
        )
        assert "257 3" in machines.qdns("ns1", "query example.com DNSKEY"), "the zone is signed"
        wait_for_new(first)
    for name in VOTERS:
        renewed = machines.served(name, f"{name}.{SHARED}")
        assert set(hosts_in(renewed)) == {SHARED, f"{name}.{SHARED}"}
        assert (renewed.not_valid_before_utc - first[name].not_valid_before_utc).total_seconds() >= 23
        assert machines.certificates(name)[1] == machines.served(name)
    assert machines.certificates("r1")[1] == machines.served("r1", SHARED)
    assert machines.problems("acme_on_replica", "r1")

    # The stored certificate needs neither the CA nor a quorum.
    machines.stop()
    data_dir = tmp_path / "ns1/data/ns1"
    for file in ("acme-certificate.pem", "acme-account.key"):
        assert stat.S_IMODE((data_dir / file).stat().st_mode) == 0o600
    stored = read_certificates(data_dir / "acme-certificate.pem")[0]
    machines.start("ns1")
    wait_until(lambda: machines.status() and stored == machines.served("ns1", SHARED), "ns1 shows it again")


def test_failed_validation_is_a_problem(machines: Machines, tmp_path: Path) -> None:
    with run_pebble(tmp_path, "127.0.0.1:1") as directory:
        configure(machines, directory)
        machines.start(*ROLES)
        wait_until(
            lambda: machines.problems("acme_failed").count("could not validate") == 3,
            "all voters report it",
            90,
            every_s=0.3,
        )
        assert "the next attempt is at" in machines.problems("acme_failed")
        assert "_acme" not in machines.qdns("ns1", "record list example.com")
