"""The README's steps for production, on three machines that have only private addresses, as in most clouds."""

import json
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.documents import README, blocks
from tests.support.netns import Lab, namespace_problem, run_ip
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
    pytest.mark.skipif(not all(map(shutil.which, ("nft", "dig", "curl"))), reason="it needs nft, dig and curl"),
]

NODES = (1, 2, 3)
VISITOR = 4
WORKING_SERVER = "203.0.113.10"


def public_address(machine: int) -> str:
    return f"192.0.2.{machine}"


class Regions:
    """Machines that reach each other only at their public addresses. None reaches its own public address."""

    def __init__(self, folder: Path) -> None:
        self.lab = Lab(VISITOR)
        self.folder = folder

    def start(self) -> None:
        self.lab.start()
        self.nft("add table nat")
        self.nft("add chain nat incoming { type nat hook prerouting priority -100; }")
        self.nft("add chain nat outgoing { type nat hook postrouting priority 100; }")
        self.nft("add chain nat firewall { type filter hook forward priority 0; }")
        self.nft("add rule nat firewall ct original ip daddr 10.0.0.0/8 drop")
        for machine in NODES:
            public = public_address(machine)
            private = Lab.address(machine)
            self.nft(f"add rule nat incoming ip daddr {public} dnat to {private}")
            self.nft(f"add rule nat outgoing ip saddr {private} snat to {public}")
            self.nft(f"add rule nat firewall iifname r{machine} oifname r{machine} drop")
        for server in (WORKING_SERVER, "203.0.113.11"):
            run_ip("-n", self.lab.router, "addr", "add", server, "dev", "lo")

    def nft(self, rule: str) -> None:
        subprocess.run(["ip", "netns", "exec", self.lab.router, "nft", rule], check=True)

    def run(self, machine: int, *words: str) -> subprocess.CompletedProcess[str]:
        command = self.lab.command(machine, *words)
        return subprocess.run(command, check=False, capture_output=True, text=True, timeout=100)

    def config(self, machine: int) -> Path:
        return self.folder / f"ns{machine}" / "cluster.toml"

    def qdns(self, machine: int, line: str) -> subprocess.CompletedProcess[str]:
        words = shlex.split(line)
        if words[0] in ("init", "join"):
            words += ["--name", f"ns{machine}", "--out", str(self.config(machine).parent)]
        else:
            words += ["-c", str(self.config(machine))]
        return self.run(machine, sys.executable, "-m", "node", *words)

    def succeed(self, machine: int, line: str) -> str:
        done = self.qdns(machine, line)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def doctor(self, machine: int) -> dict[str, dict[str, str]]:
        """Return the rows about the nodes, and all critical ones, by subject."""
        rows = json.loads(self.qdns(machine, "doctor --json").stdout)
        return {
            row["subject"]: row for row in rows if " of ns" in row["subject"] or row["verdict"] == "critical"
        }

    def visit(self, machine: int) -> list[str]:
        words = ("dig", "+short", "+time=1", "+tries=1", "www.example.com", f"@{public_address(machine)}")
        return self.run(VISITOR, *words).stdout.split()


@pytest.fixture(name="regions")
def _regions(tmp_path: Path) -> Iterator[Regions]:
    regions = Regions(tmp_path)
    try:
        regions.start()
        web_server = [sys.executable, "-m", "http.server", "--bind", WORKING_SERVER, "80"]
        with subprocess.Popen(
            ["ip", "netns", "exec", regions.lab.router, *web_server], cwd=tmp_path, stderr=subprocess.DEVNULL
        ) as process:
            try:
                yield regions
            finally:
                process.kill()
    finally:
        for machine in NODES:
            regions.qdns(machine, "cluster down")
        regions.lab.stop()


def follow_readme(regions: Regions) -> None:
    (script,) = blocks(README, "sh", heading="Production")
    init, join, *others = re.findall(r"^qdns ([^#\n]+)", script, re.MULTILINE)
    printed = regions.succeed(1, f"{init} --bind {Lab.address(1)}")
    for machine, token in zip(NODES[1:], re.findall(r"qdnsjoin_\w+", printed), strict=True):
        addresses = f"--address {public_address(machine)} --bind {Lab.address(machine)}"
        joined = regions.qdns(machine, f"{join.replace('TOKEN', token)} {addresses}")
        assert f"ns{machine} has joined" in joined.stdout, joined.stderr
    for line in others:
        regions.succeed(1, line)


def test_production_behind_nat(regions: Regions) -> None:
    follow_readme(regions)
    wait_until(
        lambda: all(regions.visit(machine) == [WORKING_SERVER] for machine in NODES),
        "the dead server leaves",
        60,
        1.0,
    )

    rows = regions.doctor(1)
    assert [row for row in rows.values() if row["verdict"] in ("warning", "critical")] == []
    assert rows["DNS of ns1"]["text"].startswith(f"{Lab.address(1)}:53 answers")
    assert rows["DNS of ns2"]["text"].startswith("192.0.2.2:53 answers")
    assert rows["ports of ns1"]["verdict"] == "skipped"

    answers = json.loads(regions.succeed(2, "query www.example.com --all --json"))
    assert [row["server"] for row in answers] == ["192.0.2.1:53", f"{Lab.address(2)}:53", "192.0.2.3:53"]
    assert [row["rcode"] for row in answers] == ["NOERROR"] * 3
    assert f"others reach {Lab.address(3)} at 192.0.2.3" in regions.succeed(1, "node show ns3")

    assert "Forward the address 192.0.2.33" in regions.qdns(1, "node move ns3 192.0.2.33").stdout

    regions.succeed(1, "catalog create catalog.invalid")
    secondary = regions.succeed(1, "catalog config catalog.invalid --software bind")
    assert set(re.findall(r"([\d.]+) port 53", secondary)) == set(map(public_address, NODES))

    regions.succeed(3, "cluster down")
    config = regions.config(3)
    config.write_text(config.read_text().replace("[api]\n", '[api]\ndyndns_listen = "{address}:8245"\n'))
    regions.succeed(3, "cluster up --detach")
    ca = config.parent / "tls" / "ca.pem"
    update = regions.run(
        VISITOR, "curl", "-sS", "--noproxy", "*", "--cacert", str(ca), "https://192.0.2.3:8245/nic/update"
    )
    assert "badauth" in update.stdout, update.stderr

    regions.nft("add rule nat firewall oifname r2 udp dport 53 drop")
    closed = regions.doctor(1)["DNS of ns2"]
    assert closed["verdict"] == "critical"
    assert closed["text"] == "192.0.2.2:53 over UDP: timed out"
