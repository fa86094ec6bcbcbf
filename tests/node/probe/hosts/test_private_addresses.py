"""Voters discard the private addresses that they look up for a public zone."""

import asyncio

import pytest

from node.health.check import NO_CHECK
from node.health.service import Endpoint, Service, parse_endpoint
from node.state.model.command import PutService, PutZone
from node.util.faults import faults
from node.zone.name import from_text
from tests.support.probe.probers import run_probers
from tests.support.probe.resolvers import StubResolver
from tests.support.probe.virtual_time import World
from tests.support.state.hosts import SETTINGS

SHOP = from_text("shop.zz")
WWW = from_text("www.shop.zz")
VM = "vm.cloud.zz"
PRIVATE = "172.31.0.5"
PUBLIC = "11.0.0.1"


@pytest.fixture(name="world")
def _world() -> World:
    world = World(nodes=("ns1",))
    world.do(PutZone(SHOP, SETTINGS))
    world.do(PutService(Service(WWW, SHOP, NO_CHECK, (Endpoint(parse_endpoint(VM)),))))
    return world


def addresses(world: World) -> tuple[str, ...]:
    return world.state.services[WWW].hosts[VM].addresses


def resolving(*found: str) -> StubResolver:
    resolver = StubResolver()
    resolver.put(VM, *found, ttl_s=300)
    return resolver


def look_up(world: World, *found: str) -> list[str]:
    """Let the node find these addresses for a while, and return the texts of its faults about private ones."""
    texts: list[str] = []

    async def wait(_probers: object) -> None:
        await asyncio.sleep(10)
        texts.extend(fault.text for fault in faults.present() if fault.code == "lookup_private")

    run_probers(world, wait, resolver=resolving(*found))
    return texts


def test_only_public_addresses_are_reported(world: World) -> None:
    assert look_up(world, PUBLIC, PRIVATE, "fd00::1") == []
    assert addresses(world) == (PUBLIC,)


@pytest.mark.parametrize("found", [(PRIVATE,), (PRIVATE, "2600::1"), ("fd00::1",)])
def test_name_keeps_its_public_address_and_the_node_warns(world: World, found: tuple[str, ...]) -> None:
    look_up(world, PUBLIC)
    (text,) = look_up(world, *found)
    assert addresses(world) == (PUBLIC,)
    assert f"the private address {found[0]} for {VM}" in text
    assert "qdns zone set shop.zz --allow-private" in text


def test_node_with_such_a_resolver_leaves_the_decision_to_the_others(world: World) -> None:
    look_up(world, PUBLIC)
    look_up(world, PRIVATE)
    assert world.state.services[WWW].hosts[VM].reports == ()


def test_name_that_has_a_private_address_follows_its_resolver(world: World) -> None:
    world.do(PutZone(SHOP, SETTINGS, allow_private=True))
    look_up(world, PRIVATE)
    world.do(PutZone(SHOP, SETTINGS, allow_private=False))
    assert look_up(world, "172.31.0.6") == []
    assert addresses(world) == ("172.31.0.6",)


def test_setting_takes_effect_before_the_next_lookup(world: World) -> None:
    async def allow_later(_probers: object) -> None:
        await asyncio.sleep(10)
        assert addresses(world) == ()
        world.do(PutZone(SHOP, SETTINGS, allow_private=True))
        await asyncio.sleep(5)
        assert "lookup_private" not in [fault.code for fault in faults.present()]

    run_probers(world, allow_later, resolver=resolving(PRIVATE))
    assert addresses(world) == (PRIVATE,)
