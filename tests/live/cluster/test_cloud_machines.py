"""The defaults of ``qdns init`` on machines as clouds have them: behind NAT, with two addresses, with IPv6."""

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.netns import Lab, namespace_problem, run_ip
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
    pytest.mark.skipif(not (shutil.which("nft") and shutil.which("dig")), reason="it needs nft and dig"),
]

MACHINE = 1
VISITOR = 2
# The code treats documentation addresses as private. The lab has no route to the real ones.
PRIVATE = Lab.address(MACHINE)
PUBLIC = "11.0.0.1"
IPV6 = "2a00:1::2"
POLL_S = 2.0
"""Each poll starts ``qdns``, so polls without a pause would take a whole processor."""


class Cloud:
    """A machine for the node, a router, and a visitor beyond the router. No parent zone answers."""

    def __init__(self, lab: Lab, folder: Path) -> None:
        self.lab = lab
        self.folder = folder

    def add_address(self, address: str) -> None:
        """Give the machine another address, which the router can reach."""
        options = ["nodad"] if ":" in address else []
        run_ip("-n", self.lab.namespace(MACHINE), "addr", "add", address, "dev", "v1", *options)
        run_ip("-n", self.lab.router, "route", "add", address, "dev", "r1")

    def add_nat(self, inside: str, target: str = PRIVATE) -> None:
        """Forward the public address. From inside, the router does so too ("hairpin"), or it "refuses" or "drops"."""
        run_ip("-n", self.lab.router, "addr", "replace", PUBLIC, "dev", "lo")
        only_outside = "" if inside == "hairpin" else "iifname r2"
        rules = f"""flush ruleset
            table ip nat {{
                chain to {{ type nat hook prerouting priority -100; {only_outside} ip daddr {PUBLIC} dnat to {target}; }}
                chain from {{ type nat hook postrouting priority 100; ip saddr {PRIVATE} snat to {PUBLIC}; }}
                chain own {{ type filter hook input priority 0; ip daddr {PUBLIC} {"drop" if inside == "drops" else "accept"}; }}
            }}
        """  # noqa: E501
        self.lab.inside(lambda: subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True))

    def qdns(self, line: str) -> subprocess.CompletedProcess[str]:
        option = (
            ["--out", str(self.folder)] if line.startswith("init") else ["-c", f"{self.folder}/cluster.toml"]
        )
        words = self.lab.command(MACHINE, sys.executable, "-m", "node", *line.split(), *option)
        return subprocess.run(words, check=False, capture_output=True, text=True, timeout=90)

    def set_up(self, options: str, *records: str) -> None:
        lines = [f"record set ns1.shop.com {record}" for record in records]
        for line in (f"init --name ns1 {options}", "zone create shop.com", *lines):
            done = self.qdns(line)
            assert done.returncode == 0, done.stderr

    def answers(self, address: str) -> bool:
        for transport in ("+notcp", "+tcp"):
            words = ["dig", "+short", transport, "shop.com", "SOA", f"@{address}"]
            with self.lab.entered(self.lab.router if ":" in address else self.lab.namespace(VISITOR)):
                if not subprocess.run(words, check=False, capture_output=True).stdout.startswith(
                    b"ns1.shop.com."
                ):
                    return False
        return True

    def delegation(self) -> dict[str, str]:
        (row,) = json.loads(self.qdns("zone list --json").stdout)
        return row["delegation"]

    def expect_healthy(self) -> None:
        wait_until(lambda: "checked" not in self.delegation()["detail"], "the zone is checked", 60, POLL_S)
        results = json.loads(self.qdns("doctor --json").stdout)
        warnings = [row["text"] for row in results if row["verdict"] in ("warning", "critical")]
        assert [text for text in warnings if "only one name server" not in text] == []
        assert self.delegation()["state"] != "lame"
        status = self.qdns("status")
        assert status.returncode == 0, status.stdout

    def expect_refusal(self, address: str) -> None:
        wait_until(lambda: self.delegation()["state"] == "lame", "the zone is lame", 60, POLL_S)
        for command in ("status", "doctor"):
            done = self.qdns(command)
            assert done.returncode == 10, done.stdout
            assert f"refuses queries at {address}" in done.stdout, done.stdout


@pytest.fixture(name="cloud")
def _cloud(tmp_path: Path) -> Iterator[Cloud]:
    cloud = Cloud(Lab(2), tmp_path)
    try:
        cloud.lab.start()
        run_ip("-n", cloud.lab.router, "addr", "add", "2a00:1::1/64", "dev", "r1", "nodad")
        run_ip("-n", cloud.lab.namespace(MACHINE), "route", "add", "2a00:1::/64", "dev", "v1")
        yield cloud
    finally:
        cloud.qdns("cluster down")
        cloud.lab.stop()


def test_private_and_public_addresses(cloud: Cloud) -> None:
    cloud.add_address(PUBLIC)
    cloud.add_address(IPV6)
    cloud.set_up(f"--address {PRIVATE}", f"A {PUBLIC}", f"AAAA {IPV6}")
    assert cloud.answers(PUBLIC)
    assert cloud.answers(IPV6)
    cloud.expect_healthy()
    for type_, later, first in (("A", "11.0.0.2", PUBLIC), ("AAAA", "2a00:1::3", IPV6)):
        cloud.add_address(later)
        cloud.qdns(f"record set ns1.shop.com {type_} {later}")
        cloud.expect_refusal(later)
        cloud.qdns(f"record set ns1.shop.com {type_} {first}")
        cloud.expect_healthy()


@pytest.mark.parametrize("options", [f"--address {PRIVATE}", f"--address {PUBLIC} --bind {PRIVATE}"])
def test_nat(cloud: Cloud, options: str) -> None:
    cloud.add_nat("refuses")
    cloud.add_address(IPV6)
    cloud.set_up(options, f"A {PUBLIC}", f"AAAA {IPV6}")
    assert cloud.answers(IPV6)
    for inside in ("refuses", "drops", "hairpin"):
        cloud.add_nat(inside)
        assert cloud.answers(PUBLIC)
        cloud.expect_healthy()
    cloud.add_address("10.99.1.3")
    cloud.add_nat("hairpin", target="10.99.1.3")
    cloud.qdns("doctor")
    cloud.expect_refusal(PUBLIC)
    cloud.add_nat("hairpin")
    cloud.expect_healthy()  # doctor has seen the correction
