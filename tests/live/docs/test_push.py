"""Run the examples of docs/reference/push.md: one node updates BIND, Knot DNS and PowerDNS."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.documents import ROOT, blocks, titled
from tests.support.process import Process
from tests.support.push.servers import SECRET, Knot, Named, NameServer, PowerDns
from tests.support.shell import user_shell
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]

PAGE = ROOT / "docs" / "reference" / "push.md"
SERVICE = """
[dns]
listen = []

[[services]]
fqdn        = "www.example.org"
zone        = "example.org"
healthcheck = "push://1h"
endpoints   = ["192.0.2.1", "192.0.2.2"]
"""
ADDRESSES = ["192.0.2.1", "192.0.2.2"]


def block(language: str) -> str:
    (text,) = blocks(PAGE, language)
    return text.replace("SECRET", SECRET)


class PagedNamed(Named):
    """BIND with the configuration of the page."""

    def write(self) -> None:
        super().write()
        own = (self.folder / "named.conf").read_text().partition("key push")[0]
        text = block("named").replace("example.org.zone", str(self.folder / "zone"))
        (self.folder / "named.conf").write_text(own + text)


class PagedKnot(Knot):
    """Knot DNS with the configuration of the page."""

    def write(self) -> None:
        super().write()
        own = (self.folder / "knot.conf").read_text().partition("key:\n")[0]
        text = block("knot").replace("example.org.zone", str(self.folder / "zones" / "example.org.zone"))
        (self.folder / "knot.conf").write_text(own + text)


class PagedPowerDns(PowerDns):
    """PowerDNS after the commands of the page."""

    def tool(self, *words: str) -> None:
        if words[0] == "load-zone":
            super().tool(*words)
            for line in blocks(PAGE, "sh", heading="Name servers")[0].replace("SECRET", SECRET).splitlines():
                super().tool(*line.split()[1:])


@pytest.fixture(name="servers")
def _servers(tmp_path: Path) -> Iterator[dict[str, NameServer]]:
    """Start the servers, by the names of their push targets."""
    servers = {
        "knot-eu": PagedKnot(tmp_path / "knot"),
        "bind": PagedNamed(tmp_path / "bind"),
        "pdns": PagedPowerDns(tmp_path / "pdns"),
    }
    for server in servers.values():
        server.start()
    yield servers
    for server in servers.values():
        server.stop()


def test_name_servers(servers: dict[str, NameServer], tmp_path: Path) -> None:
    """Every server gets the records; a paused target gets later changes when it is resumed."""
    target, _, key = blocks(PAGE, "toml", heading="Name servers")[0].partition("[[tsig]]")
    targets = [
        target.replace("knot-eu", name).replace("192.0.2.53:53", server.address)
        for name, server in servers.items()
    ]
    node = Process(tmp_path, "", {"push-key": SECRET})
    node.api = 7380
    node.write(SERVICE + "".join(targets) + "[[tsig]]" + key)
    with node:
        shell = user_shell(tmp_path)
        for name, server in servers.items():
            wait_until(
                lambda server=server: server.ask("www.example.org") == ADDRESSES, f"{name} has the records"
            )
            assert server.ask("_quorumdns.example.org", "TXT")
        (tmp_path / "push.key").write_text(block("named").splitlines()[0])
        for server in servers.values():
            serial = server.ask("example.org", "SOA")
            shell(titled(PAGE, "nsupdate").replace("192.0.2.53 53", server.address.replace(":", " ")))
            wait_until(
                lambda server=server, serial=serial: serial != server.ask("example.org", "SOA"), "updated"
            )
        commands = blocks(PAGE, "sh", heading="Commands")[0].splitlines()
        resume = next(number for number, line in enumerate(commands) if "resume" in line)
        shell("\n".join(commands[:resume]))
        assert json.loads(shell("qdns push show knot-eu --json"))["state"] == "paused"
        shell("qdns endpoint force www.example.org/192.0.2.2 down --reason test")
        assert json.loads(shell("qdns push diff knot-eu --json || test $? = 12"))[0]["after"]["records"] == [
            "192.0.2.1"
        ]
        assert servers["knot-eu"].ask("www.example.org") == ADDRESSES
        shell("\n".join(commands[resume:]))
        wait_until(lambda: servers["knot-eu"].ask("www.example.org") == ["192.0.2.1"], "it got the change")
