"""A public name above two regional pools, with a customer's ALIAS above it."""

from typing import Any

from msgspec.structs import replace

from node.health.terms import OverrideKind
from node.state.model.command import PutService
from node.state.model.command_types import EndpointKey, SetMaintenance, SetOverrides
from node.state.name_health import NameHealth, assess_name
from node.state.publishers import get_publisher
from node.state.state import ServiceState
from node.zone.name import from_text
from tests.support.state.hosts import HostCluster, alias, pool, unchecked

APP = "app.example.org"
EU = "eu.example.org"
US = "us.example.org"
CUSTOMER = "shop.example.com"
EU_1 = "192.0.2.1"
EU_2 = "192.0.2.2"
US_1 = "192.0.2.3"
US_2 = "192.0.2.4"
SERVERS = {EU_1: EU, EU_2: EU, US_1: US, US_2: US}


def at_site(command: PutService, site: str) -> PutService:
    endpoints = tuple(replace(endpoint, site=site) for endpoint in command.service.endpoints)
    return replace(command, service=replace(command.service, endpoints=endpoints))


class TwoRegions(HostCluster):
    """app has no check of its own, and uses eu before us. All servers are up, and both pools get ``pool_fields``."""

    def __init__(self, **pool_fields: Any) -> None:
        super().__init__()
        self.do(at_site(pool(EU, EU_1, EU_2, **pool_fields), "eu"))
        self.do(at_site(pool(US, US_1, US_2, **pool_fields), "us"))
        self.recover(*SERVERS)
        self.do(unchecked(APP, EU, US, mode="active-standby"))
        self.do(alias(CUSTOMER, APP))

    def fail(self, *servers: str) -> None:
        for server in servers:
            self.vote(SERVERS[server], server, up=False)

    def recover(self, *servers: str) -> None:
        for server in servers:
            self.vote(SERVERS[server], server, up=True)

    def override(self, kind: OverrideKind, name: str, *keys: str) -> None:
        self.do(SetOverrides(tuple(EndpointKey(from_text(name), key) for key in keys), kind), allow_empty=True)

    def begin_maintenance(self, name: str) -> None:
        self.do(SetMaintenance(from_text(name), True))

    def stored(self, name: str) -> ServiceState:
        return self.state.services[from_text(name)]

    def health(self, name: str) -> NameHealth:
        return assess_name(self.state, get_publisher(self.state, from_text(name)))
