"""A hoster with two regions, for tests of incidents."""

from typing import Any

from node.health.check import Check
from node.health.service import Endpoint, IpAddress, Service
from node.state.model.command import CastVotes, HealthVote, PutService
from node.zone.name import from_text
from tests.support.state.hosts import NODES, HostCluster, alias, unchecked, zone_of

APP = "app.example.org"
Server = tuple[str, str]
"""A service and one of its addresses."""


def sited(name: str, sites: dict[str, str], **fields: Any) -> PutService:
    """Return a service with these addresses, each at its site."""
    endpoints = tuple(Endpoint(IpAddress(address), site=site) for address, site in sites.items())
    return PutService(Service(from_text(name), zone_of(name), Check("tcp", 80), endpoints, **fields))


class Hoster(HostCluster):
    """The pools eu and us behind app, its customers in example.com, and shops with a server at each site."""

    def __init__(self, customers: int = 2, shops: int = 0) -> None:
        super().__init__()
        self.servers: dict[str, list[Server]] = {}
        for site, network in (("eu", "192.0.2"), ("us", "192.0.3")):
            pool = f"{site}.example.org"
            self.do(sited(pool, {f"{network}.1": site, f"{network}.2": site}, pool=True))
            self.servers[site] = [(pool, f"{network}.1"), (pool, f"{network}.2")]
            self.servers[site] += [
                (f"shop{shop}.example.org", f"{network}.{10 + shop}") for shop in range(shops)
            ]
        for shop in range(shops):
            self.do(
                sited(f"shop{shop}.example.org", {f"192.0.2.{10 + shop}": "eu", f"192.0.3.{10 + shop}": "us"})
            )
        self.do(unchecked(APP, "eu.example.org", "us.example.org", mode="active-standby"))
        for customer in range(customers):
            self.do(alias(f"c{customer}.example.com", APP))
        self.switch(*self.servers["eu"], *self.servers["us"], up=True)

    def switch(self, *servers: Server, up: bool) -> None:
        """Let all nodes vote on these servers together."""
        evidence = "" if up else "timeout"
        votes = tuple(HealthVote(from_text(name), address, up, evidence=evidence) for name, address in servers)
        for node in NODES:
            self.do(CastVotes(node, votes, self.state.vote_epochs.get(node, 0)))
