"""Try the settings of docs/reference/classes.md with a validating resolver that sends client subnets."""

import shutil
from pathlib import Path

import dns.flags
import dns.message
import dns.query
import pytest

from tests.live.dnssec.validators import Unbound
from tests.support.documents import ROOT, titled
from tests.support.ports import free_port
from tests.support.process import Process
from tests.support.shell import user_shell

pytestmark = [pytest.mark.live, pytest.mark.safety, pytest.mark.xdist_group("fixed ports")]

PAGE = ROOT / "docs" / "reference" / "classes.md"
CLIENTS = {"127.1.0.1": "10.0.0.5", "127.2.0.1": "127.0.0.53", "127.1.9.1": "10.0.0.5"}


class SubnetResolver(Unbound):
    def write(self) -> None:
        super().write()
        with (self.folder / "unbound.conf").open("a") as file:
            file.write(titled(PAGE, "unbound.conf").replace("192.0.2.53", "127.0.0.1"))
            file.write("  cache-max-ttl: 3600\n  do-ip6: no\n  outgoing-interface: 127.0.0.1\n")


def ask(port: int, client: str, *, tcp: bool = False) -> tuple[str, bool]:
    """Return the address, and whether it was validated."""
    query = dns.message.make_query("ns1.example.org", "A", want_dnssec=True)
    response = (dns.query.tcp if tcp else dns.query.udp)(query, "127.0.0.1", 20, port, source=client)
    return str(response.answer[0][0]), bool(response.flags & dns.flags.AD)


@pytest.mark.skipif(shutil.which("unbound") is None, reason="unbound is not installed")
@pytest.mark.parametrize("udp_workers", [1, 0])
def test_unbound_validates_and_caches_by_scope(tmp_path: Path, udp_workers: int) -> None:
    config = (
        titled(PAGE, "cluster.toml")
        + titled(PAGE, "classes").replace("10.0.0.0/8", "127.1.0.0/16")
        + '[encryption]\nsecret = "file:secret"'
    )
    config = config.replace("[dns]", f'[dns]\nlisten = "127.0.0.1:{{port}}"\nudp_workers = {udp_workers}')
    with Process(tmp_path, config, {"secret": "0123456789abcdef" * 4}) as node:

        def qdns(words: str) -> str:
            return user_shell(tmp_path)(f"QDNS_API=http://127.0.0.1:{node.api} qdns {words}")

        qdns("dnssec sign example.org")
        qdns("record set ns1.example.org A 10.0.0.5 --class office")
        assert "scope /16" in qdns("query ns1.example.org --from 127.1.2.3")
        for tcp in (False, True):
            assert {each: ask(node.port, each, tcp=tcp)[0] for each in CLIENTS} == CLIENTS
        ds = qdns("dnssec ds example.org").partition(" IN DS ")[2].splitlines()[0]
        resolver = SubnetResolver(
            tmp_path / "unbound", "127.0.0.1", free_port(), "example.org", ds, [f"127.0.0.1@{node.port}"]
        )
        try:
            resolver.start()
            assert [(each, True) for each in CLIENTS.values()] == [ask(resolver.port, each) for each in CLIENTS]
            qdns("class set office 127.2.0.0/16")
            assert [ask(node.port, each)[0] for each in ("127.1.0.1", "127.2.0.1")] == [
                "127.0.0.53",
                "10.0.0.5",
            ]
            assert ask(resolver.port, "127.1.200.1") == ("10.0.0.5", True), "the whole scope is cached"
        finally:
            resolver.stop()
