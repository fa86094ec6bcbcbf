"""A zone stays while it has the address of another zone's name server."""

import pytest
from msgspec.structs import replace

from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.machine import apply_entry
from node.state.model.command import DeleteZone, Entry, PutZone
from node.state.model.command_types import PutRRset
from node.state.model.secondary_types import FinishRefresh, FollowCatalog, SecondaryZone
from node.state.state import Refused
from node.zone.name import from_text
from tests.support.state.commands import SHOP, accept, refusal
from tests.support.state.machine import SETTINGS, ZONE, MemoryCluster, rrset

ADDRESSES = tuple(rrset(label, "A", "192.0.2.1") for label in ("@", "ns1"))


def with_servers(*servers: str) -> MemoryCluster:
    """Return a cluster with example.org, and with shop.example, which has these name servers."""
    cluster = MemoryCluster()
    accept(cluster, PutZone(ZONE, SETTINGS, ADDRESSES))
    accept(cluster, PutZone(SHOP, replace(SETTINGS, nameservers=tuple(map(from_text, servers)))))
    return cluster


@pytest.mark.parametrize(
    "servers",
    [
        ("ns1.example.org",),
        ("example.org",),
        ("a.provider.net", "ns1.example.org"),
        ("a.shop.example", "ns1.example.org"),
        ("a.example.org", "ns1.example.org"),
    ],
)
def test_zone_with_the_address_of_a_name_server_stays(servers: tuple[str, ...]) -> None:
    detail = refusal(with_servers(*servers), DeleteZone(ZONE))
    assert f"has the address of {servers[-1]}, a name server of shop.example" in detail


@pytest.mark.parametrize("server", ["ns.provider.net", "ns.shop.example", "missing.example.org"])
def test_zone_without_the_address_can_be_deleted(server: str) -> None:
    accept(with_servers(server), DeleteZone(ZONE))


def test_zone_that_uses_the_name_server_can_be_deleted() -> None:
    accept(with_servers("ns1.example.org"), DeleteZone(SHOP))


def test_secondary_zone_that_was_never_transferred_can_be_deleted() -> None:
    cluster = with_servers("ns.example.net")
    name = from_text("example.net")
    accept(cluster, SECONDARY_ZONE.put(SecondaryZone(name, ("192.0.2.53:53",))))
    accept(cluster, SECONDARY_ZONE.delete(name, force=True))
    assert name not in cluster.state.zones


def test_catalog_drops_a_member_with_the_address() -> None:
    """It follows its primary, and nobody would read a refusal."""
    cluster = with_servers("ns.example.net")
    catalog = from_text("catalog.invalid")
    member = from_text("example.net")
    accept(cluster, SECONDARY_ZONE.put(SecondaryZone(catalog, ("192.0.2.53:53",), is_catalog=True)))
    listing = FollowCatalog(
        catalog, cluster.state.index, cluster.state.zones[catalog].serial, (member,), (b"1",)
    )
    accept(cluster, listing)
    changes = (PutRRset(rrset("ns.example.net.", "A", "192.0.2.2")),)
    accept(cluster, FinishRefresh(member, cluster.state.index, cluster.state.zones[member].serial, 9, changes))

    accept(cluster, replace(listing, labels=(b"",)))
    assert member not in cluster.state.zones


def test_limited_client_does_not_learn_the_other_zones() -> None:
    state = with_servers("ns1.example.org").state
    entry = Entry(DeleteZone(ZONE), 0, writable_zones=(ZONE,), has_small_budget=True)
    result = apply_entry(state, state.index + 1, entry).result
    assert isinstance(result, Refused)
    assert result.detail.endswith("a name server of other zones")
