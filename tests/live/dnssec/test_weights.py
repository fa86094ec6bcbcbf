"""Weighted and sticky answers of a signed zone, through a validating resolver."""

import shutil
from pathlib import Path

import dns.flags
import dns.message
import dns.query
import pytest

from tests.live.dnssec.validators import TIMEOUT_S, Unbound
from tests.support.ports import free_port
from tests.support.process import Process
from tests.support.shell import user_shell
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(shutil.which("unbound") is None, reason="unbound is not installed"),
]

HEAVY = "192.0.2.1"
LIGHT = "192.0.2.2"
SPARE = "192.0.2.3"
CONFIG = """
[dns]
listen = "127.0.0.1:{port}"
udp_workers = WORKERS
[encryption]
secret = "file:secret"
"""
SERVICE = """
[[services]]
fqdn = "%s.example.org"
healthcheck = "none"
selection = "%s"
endpoints = [
    { address = "192.0.2.1", weight = 3 }, { address = "192.0.2.2", weight = 1 }, { address = "192.0.2.3", weight = 0 },
]
"""


def resolve(port: int, label: str, count: int) -> set[str]:
    """Return the addresses in this many responses, each of which must be validated and have one."""
    addresses = set()
    for _ in range(count):
        query = dns.message.make_query(f"{label}.example.org", "A", want_dnssec=True)
        response = dns.query.udp(query, "127.0.0.1", TIMEOUT_S, port)
        assert response.flags & dns.flags.AD, response
        (address,) = response.resolve_chaining().answer or ()
        addresses.add(str(address))
    return addresses


@pytest.mark.parametrize("udp_workers", [1, 0])
def test_unbound_validates_each_variant(tmp_path: Path, udp_workers: int) -> None:
    services = (("www", "weighted"), ("*.app", "weighted"), ("shop", "sticky"))
    config = CONFIG.replace("WORKERS", str(udp_workers)) + "".join(SERVICE % service for service in services)
    with Process(tmp_path, config, {"secret": "0123456789abcdef" * 4}) as node:

        def qdns(words: str) -> str:
            return user_shell(tmp_path)(f"QDNS_API=http://127.0.0.1:{node.api} qdns {words}")

        qdns("record set alias.example.org CNAME www.example.org.")
        qdns("dnssec sign example.org")
        assert f"{HEAVY}: 75.0% (weight 3)" in qdns("explain www.example.org")
        transfer = dns.query.xfr("127.0.0.1", "example.org", port=node.port, timeout=TIMEOUT_S)
        transferred = "".join(map(str, transfer))
        assert LIGHT in transferred
        assert SPARE not in transferred
        ds = qdns("dnssec ds example.org").partition(" IN DS ")[2].splitlines()[0]
        resolver = Unbound(
            tmp_path / "unbound", "127.0.0.1", free_port(), "example.org", ds, [f"127.0.0.1@{node.port}"]
        )
        try:
            resolver.start()
            for label in ("www", "alias", "a.b.app"):
                # Without the light endpoint in 150 responses, a correct server fails once in 10 ** 18 runs.
                assert resolve(resolver.port, label, 150) == {HEAVY, LIGHT}
            assert len(resolve(resolver.port, "shop", 30)) == 1
            for address in (HEAVY, LIGHT):
                qdns(f"endpoint drain www.example.org/{address} --reason test")
            wait_until(lambda: {SPARE} == resolve(resolver.port, "alias", 10), "the spare is answered")
        finally:
            resolver.stop()
