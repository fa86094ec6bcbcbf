"""Which addresses are remembered after a transfer, for how long, and how nodes share them."""

import json
from dataclasses import dataclass, field

import pytest

from node.dns.server.transfer_clients import ROWS_MAX, ZONES_MAX, TransferClients
from node.state.model.zone_settings import zone_settings
from node.zone.name import Name, from_text
from node.zone.zone import Zone
from tests.support.api.fake_cluster import Api, FakeCluster

KEY = from_text("xfr")
ADDRESS = "203.0.113.51"


@dataclass
class Node:
    keys: set[Name] = field(default_factory=lambda: {KEY})
    now_ms: int = 1_000_000
    merged: list[Name | None] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.clients = TransferClients(lambda: self.keys, lambda: self.now_ms)
        self.clients.on_merged = self.merged.append

    def find(self, zone: Zone, *, has_answered: bool = False) -> list[str]:
        return [target.host for target in self.clients.find(zone.name, has_answered=has_answered)]

    def learn_from(self, other: "Node") -> None:
        self.clients.merge(json.loads(json.dumps(other.clients.share())))


@pytest.fixture(name="zones", scope="module")
def _zones() -> list[Zone]:
    api = Api(FakeCluster())
    names = [f"zone{number}.example" for number in range(ZONES_MAX + 2)]
    for name in names:
        api.put(f"/v1/zones/{name}", json={"nameservers": ["ns.example.net."]}).raise_for_status()
    return [api.cluster.state.zones[from_text(name)] for name in names]


def test_address_is_remembered_for_its_zone_until_that_expires(zones: list[Zone]) -> None:
    node = Node()
    node.clients.note_transfer(zones[0], ADDRESS, KEY)
    assert node.find(zones[1]) == []
    node.now_ms += 1000 * (zone_settings(zones[0]).expire_s - 1)
    assert node.find(zones[0]) == [ADDRESS]
    node.now_ms += 1000
    assert node.find(zones[0]) == []
    assert node.clients.share() == []


def test_secondary_of_a_zone_without_changes_is_not_forgotten(zones: list[Zone]) -> None:
    node = Node()
    zone = zones[0]
    node.clients.note_transfer(zone, ADDRESS, KEY)
    for _ in range(5):
        node.now_ms += 500 * zone_settings(zone).expire_s
        node.clients.note_answer(zone, ADDRESS, zone.serial)
    assert node.find(zone, has_answered=True) == [ADDRESS]


def test_frequent_transfers_do_not_change_the_list(zones: list[Zone]) -> None:
    node = Node()
    node.clients.note_transfer(zones[0], ADDRESS, KEY)
    shared = node.clients.share()
    node.now_ms += 60_000
    node.clients.note_transfer(zones[0], ADDRESS, KEY)
    assert node.clients.share() == shared


def test_only_keys_that_may_transfer_count(zones: list[Zone]) -> None:
    node = Node()
    node.clients.note_transfer(zones[0], "203.0.113.9", from_text("router"))
    node.clients.note_transfer(zones[0], ADDRESS, KEY)
    assert node.find(zones[0]) == [ADDRESS]
    node.keys.clear()
    assert node.find(zones[0]) == []


def test_other_node_learns_an_address_once(zones: list[Zone]) -> None:
    follower = Node()
    leader = Node()
    follower.clients.note_transfer(zones[0], ADDRESS, KEY)
    leader.learn_from(follower)
    leader.clients.note_answer(zones[0], ADDRESS, zones[0].serial)
    leader.learn_from(follower)
    follower.learn_from(leader)
    assert leader.merged == [zones[0].name]
    assert follower.find(zones[0], has_answered=True) == [ADDRESS]


def test_address_with_many_zones_stands_for_all(zones: list[Zone]) -> None:
    follower = Node()
    leader = Node()
    for zone in zones[:-1]:
        follower.clients.note_transfer(zone, ADDRESS, KEY)
    leader.learn_from(follower)
    assert len(follower.clients.share()) == 1
    assert leader.find(zones[-1]) == [ADDRESS]
    assert leader.merged == [None]


def test_many_other_addresses_displace_no_secondary(zones: list[Zone]) -> None:
    node = Node()
    node.clients.note_transfer(zones[0], ADDRESS, KEY)
    node.clients.note_answer(zones[0], ADDRESS, zones[0].serial)
    node.now_ms += 60_000
    for number in range(ROWS_MAX + 1):
        node.clients.note_transfer(zones[0], f"2001:db8::{number + 1:x}", KEY)
    assert len(node.clients.share()) == ROWS_MAX
    assert node.find(zones[0])[0] == ADDRESS


@pytest.mark.parametrize(
    "shared", [None, "x", [[1]], [["a..b", ADDRESS, "xfr", 2**40, True]], [["a", "b", "xfr", 2**40, True]]]
)
def test_damaged_list_is_ignored(shared: object) -> None:
    node = Node()
    node.clients.merge(shared)
    assert node.clients.share() == []
