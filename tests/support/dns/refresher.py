"""A primary, and a node that transfers its zones."""

import asyncio
import ssl

import pytest
from msgspec.structs import replace

from node.dns.query_types import RespondSettings, View
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.server.refresher import Refresher
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.memory import MemoryUse
from node.state.model.command import Command, PutZone
from node.state.model.command_types import PutRRset
from node.state.model.secondary_types import SecondaryState, SecondaryZone
from node.zone.name import Name, from_text
from raft.proposal import Committed
from tests.support.dns.log import KEYS
from tests.support.ports import free_port
from tests.support.state.commands import SHOP, accept
from tests.support.state.machine import SETTINGS, MemoryCluster, rrset, seeded

KEY = KEYS[from_text("xfr")]


def view_of(cluster: MemoryCluster) -> View:
    return View(cluster.state.zones, True, "ns1", RespondSettings(keys=KEYS), state=cluster.state)


def put(name: str, text: str = "a", type_: str = "TXT") -> PutRRset:
    return PutRRset(rrset(f"{name}.shop.example.", type_, text))


class Pair:
    """A primary, and a secondary whose first primary never answers."""

    def __init__(self) -> None:
        self.primary = seeded()
        self.ours = seeded()
        self.address = f"127.0.0.1:{free_port()}"
        self.source = SecondaryZone(SHOP, ("127.0.0.1:1", self.address), "xfr")
        self.types: list[str] = []
        self.memory = MemoryUse()
        accept(self.primary, PutZone(SHOP, SETTINGS, tuple(put(f"n{each}").rrset for each in range(20))))

    def refresh(self, zone: Name = SHOP, now_s: int = 1, *, is_up: bool = True) -> SecondaryState:
        async def propose(command: Command, actor: str) -> Committed:
            result = self.ours.do(command, 1000 * now_s).result
            return Committed(result.index, result)

        async def run() -> None:
            server = DnsServer(DnsSettings((self.address,) if is_up else ()), lambda: view_of(self.primary))
            await server.start()
            refresher = Refresher(
                lambda: self.ours.state,
                propose,
                lambda: True,
                lambda: KEYS,
                ssl.create_default_context,
                lambda: 1000 * now_s,
                lambda: self.memory,
            )
            assert await refresher.refresh(self.ours.state, zone)
            self.types = [type_ for _, type_ in server.counters.queries]
            await server.stop()

        asyncio.run(run())
        return self.ours.state.secondary_zones[zone]

    def replace_primary(self, *commands: Command) -> None:
        """Put a new server in the primary's place. It does not know the serials of the old one."""
        self.primary = seeded()
        accept(self.primary, *commands)

    def follow(self, catalog: Name) -> SecondaryState:
        accept(self.ours, SECONDARY_ZONE.put(replace(self.source, name=catalog, is_catalog=True)))
        return self.refresh(catalog)

    def is_equal(self) -> bool:
        return self.primary.state.zones[SHOP].digest == self.ours.state.zones[SHOP].digest


@pytest.fixture(name="pair")
def _pair() -> Pair:
    pair = Pair()
    accept(pair.ours, SECONDARY_ZONE.put(pair.source))
    assert pair.refresh().status == "loaded"
    assert pair.is_equal() is True
    return pair
