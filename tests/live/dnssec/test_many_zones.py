"""One ``qdns apply`` signs more zones than fit into a log entry, and a validating resolver accepts them."""

import shutil
from pathlib import Path

import pytest
import requests

from node.state.apply.signing import SIGNED_ZONES_MAX
from tests.live.dnssec.validators import Unbound
from tests.support.ports import free_port
from tests.support.process import Process
from tests.support.shell import user_shell
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(shutil.which("unbound") is None, reason="unbound is not installed"),
]

CONFIG = '[dns]\nlisten = "127.0.0.1:{port}"\n[encryption]\nsecret = "file:secret"\n'
ZONE = '[[zones]]\nname = "%s"\nnameservers = ["ns1.example.org"]\nrecords = "www A 192.0.2.1"\ndnssec = %s\n'


def test_unbound_validates_queued_zones_after_a_restart(tmp_path: Path) -> None:
    zones = [f"z{number}.example" for number in range(SIGNED_ZONES_MAX + 1)]
    kinds = ("true", "{ nsec3 = true }")
    (tmp_path / "zones.toml").write_text(
        "".join(ZONE % (zone, kinds[number % 2]) for number, zone in enumerate(zones))
    )
    node = Process(tmp_path, CONFIG, {"secret": "0123456789abcdef" * 4})
    api = f"http://127.0.0.1:{node.api}"
    with node:
        user_shell(tmp_path)(f"QDNS_API={api} qdns apply -f zones.toml")

    def read_ds(zone: str) -> list[str]:
        return list(requests.get(f"{api}/v1/zones/{zone}/dnssec", timeout=30).json()["ds"])

    with node:
        wait_until(lambda: all(map(read_ds, zones)), "all zones are signed", timeout_s=120)
        requests.get(f"{api}/v1/confirmation", timeout=30).raise_for_status()
        for zone in (zones[0], zones[1], zones[-1]):
            servers = [f"127.0.0.1@{node.port}"]
            resolver = Unbound(tmp_path / zone, "127.0.0.1", free_port(), zone, read_ds(zone)[0], servers)
            try:
                resolver.start()
                assert resolver.ask(f"www.{zone}", "A") == "secure"
                assert resolver.ask(f"missing.{zone}", "A") == "secure"
            finally:
                resolver.stop()
