"""The page "Safe to switch off?", with Unbound as a cache and BIND as a secondary."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import dns.message
import dns.query
import dns.rcode
import dns.tsigkeyring
import pytest
import requests

from tests.live.cluster.local_cluster import LocalCluster
from tests.live.cluster.secondaries import NamedSecondary
from tests.support.nodes import ask
from tests.support.ports import free_port
from tests.support.servers import TSIG_NAME, TSIG_SECRET, Daemon
from tests.support.wait import wait_until

ZONE = "example.org"
WWW = f"www.{ZONE}"
OLD = "192.0.2.10"
NEW = "192.0.2.11"
TTL_S = 4
YES = f"Yes, {OLD} is safe to switch off"


class Cache(Daemon):
    """A resolver that asks only one name server."""

    program = "unbound"

    def __init__(self, folder: Path, server: Daemon) -> None:
        self._server = server
        super().__init__(folder, "127.0.0.1", free_port(), ZONE)

    def write(self) -> None:
        (self.folder / "unbound.conf").write_text(
            f"""server:
  interface: {self.address}@{self.port}
  chroot: ""
  username: ""
  pidfile: ""
  use-syslog: no
  do-not-query-localhost: no
  module-config: "iterator"
stub-zone:
  name: {ZONE}
  stub-addr: {self._server.address}@{self._server.port}
"""
        )

    def command(self) -> list[str]:
        return ["unbound", "-d", "-c", str(self.folder / "unbound.conf")]


pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(NamedSecondary.missing() or Cache.missing(), reason="named and unbound are needed"),
]


class World:
    """One node, its secondary, and a cache that asks the secondary."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.cluster = LocalCluster(folder)
        primary = (self.cluster.address("ns1"), 5300)
        self.secondary = NamedSecondary(folder / "named", "127.0.0.1", free_port(), ZONE, [primary])
        self.cache = Cache(folder / "unbound", self.secondary)
        (folder / "tsig").write_text(TSIG_SECRET)
        (folder / "tsig").chmod(0o600)
        self.configure(allows_transfers=True)
        stack.callback(self.cluster.stop)
        self.cluster.start("ns1")
        self.cluster.wait_for("ns1", ns1="voter")
        self.cluster.qdns("service", "create", WWW, OLD, NEW, "--check", "none", "--ttl", str(TTL_S), by="ns1")
        for daemon in (self.secondary, self.cache):
            stack.callback(daemon.stop)
            daemon.start()
            wait_until(lambda daemon=daemon: addresses_at(daemon) == {OLD, NEW}, f"{daemon.program} answers")

    def configure(self, *, allows_transfers: bool) -> None:
        key = f'[[tsig]]\nname = "{TSIG_NAME}"\nsecret = "file:{self.cluster.folder}/tsig"\n'
        client = f"key:{TSIG_NAME}" if allows_transfers else "192.0.2.53"
        allowed = f'allow_transfer = ["{client}"]\n'
        settings = f'[settings]\nalso_notify = ["{self.secondary.address}:{self.secondary.port}"]\n'
        self.cluster.configure("ns1", "ns1", more=key, dns=allowed + settings)

    def reload(self, *, allows_transfers: bool) -> None:
        self.configure(allows_transfers=allows_transfers)
        self.cluster.reload("ns1")
        wait_until(lambda: self._may_transfer() == allows_transfers, "the node has reloaded")

    def _may_transfer(self) -> bool:
        query = dns.message.make_query(ZONE, "AXFR")
        query.use_tsig(dns.tsigkeyring.from_text({TSIG_NAME: TSIG_SECRET}))
        return dns.query.tcp(query, self.cluster.address("ns1"), 30, 5300).rcode() == dns.rcode.NOERROR

    def drain(self) -> None:
        self.cluster.qdns("endpoint", "drain", f"{WWW}/{OLD}", by="ns1")

    def read_page(self) -> str:
        """Return the page. It fails if the page says yes while visitors still get the server."""
        response = requests.get(f"{self.cluster.url('ns1')}/search?q={OLD}&switch_off=1", timeout=30)
        response.raise_for_status()
        # This also keeps the cache filled, as visitors would.
        cached = addresses_at(self.cache)
        if YES in response.text:
            assert cached == {NEW}
        return response.text

    def wait_for_page(self, text: str) -> None:
        wait_until(lambda: text in self.read_page(), f'the page says "{text}"', every_s=0.1)


def addresses_at(daemon: Daemon) -> set[str] | None:
    return ask(daemon.address, daemon.port, WWW)


@pytest.fixture(name="world")
def _world(tmp_path: Path) -> Iterator[World]:
    with ExitStack() as stack:
        yield World(tmp_path, stack)


def test_server_is_safe_only_when_secondary_and_cache_have_forgotten_it(world: World) -> None:
    assert "It is still published" in world.read_page()
    world.drain()
    world.wait_for_page(YES)

    world.cluster.qdns("endpoint", "undrain", f"{WWW}/{OLD}", "--wait", "all", by="ns1")
    world.reload(allows_transfers=False)
    world.drain()
    world.wait_for_page(f"Not confirmed by secondary {world.secondary.address}:{world.secondary.port}")
    assert addresses_at(world.cache) == {OLD, NEW}

    # The TTL has passed at the node, but it begins again when the secondary gets the change.
    world.reload(allows_transfers=True)
    world.cluster.qdns("record", "set", f"note.{ZONE}", "TXT", "this causes a NOTIFY", by="ns1")
    world.wait_for_page(YES)
