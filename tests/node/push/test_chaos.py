"""Random changes while servers, nodes and other writers fail."""

import asyncio
import random
from collections import Counter

import pytest

from node.health.service import Endpoint
from node.state.apply.push_targets import TARGET
from node.state.model.command import DeleteEndpoint, PutEndpoint, PutService
from node.state.model.command_types import ControlPush
from node.state.rendezvous import rendezvous_order
from node.zone.name import Name, from_text
from node.zone.rrset import make_rrset
from tests.support.push.memory_target import (
    NODES,
    ZONE,
    A,
    Log,
    MemoryServer,
    addresses,
    run_virtually,
    service,
    target,
    until,
)
from tests.support.push.nodes import PusherNodes
from tests.support.push.steps import Steps

NAMES = tuple(from_text(f"service{number}", ZONE) for number in range(5))
FOREIGN = addresses("198.51.100.7")[0]
SEEDS = 4


class World:
    """Five services, three nodes and one target; the seed decides what happens."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        texts = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
        self.log = Log(*(PutService(service(*texts, fqdn=name)) for name in NAMES), TARGET.put(target()))
        self.server = MemoryServer()
        self.nodes = PusherNodes(self.log, self.server)
        self.changes = 0
        self.foreign: set[Name] = set()

    def change(self) -> None:
        """Change an endpoint or its votes."""
        name = self.rng.choice(NAMES)
        address = f"192.0.2.{self.rng.randint(1, 4)}"
        action = self.rng.random()
        before = self.published()
        if action < 0.9:
            self.log.vote(address, up=self.rng.random() < 0.5, fqdn=name)
        elif action < 0.95 or len(self.log.state.services[name].endpoints) < 3:
            self.log.do(PutEndpoint(name, Endpoint(address)))
        else:
            self.log.do(DeleteEndpoint(name, address))
        self.changes += before != self.published()

    def change_failure(self) -> None:
        kind = self.rng.randrange(6)
        if kind == 0:
            self.server.unreachable_for = set(self.rng.sample(NODES, self.rng.randint(0, 3)))
        elif kind == 1:
            self.nodes.without_quorum = set(self.rng.sample(NODES, self.rng.randint(0, 1)))
        elif kind == 2:
            self.nodes.reachable = set(NODES) - self.nodes.without_quorum
        elif kind == 3 and self.server.history:
            self.server.rrsets = dict(self.rng.choice(self.server.history))
            self.server.number += 1
            self.foreign = {name for name in NAMES if FOREIGN in self.server.rdatas(name)}
        elif kind == 4:
            self.add_foreign_record()
        else:
            self.server.unreachable_for = set()

    def add_foreign_record(self) -> None:
        name = self.rng.choice(NAMES)
        self.server.put(make_rrset(name, A, 60, [*self.server.rdatas(name), FOREIGN]))
        self.foreign.add(name)

    def published(self) -> dict[Name, tuple[bytes, ...]]:
        services = self.log.state.services
        return {name: addresses(*services[name].published) for name in NAMES}

    def is_complete(self) -> bool:
        return all(
            set(self.server.rdatas(name)) == {*rdatas, *([FOREIGN] if name in self.foreign else [])}
            for name, rdatas in self.published().items()
        )


@pytest.mark.parametrize("seed", range(3))
def test_target_converges_after_failures(seed: int) -> None:
    """It never was empty."""

    async def main() -> World:
        world = World(seed)
        async with world.nodes.running():
            await until(world.is_complete, "first push")
            for number in range(300):
                world.change()
                await asyncio.sleep(world.rng.choice([0.0, 0.01, 0.5, 3.0]))
                if number % 5 == 0:
                    world.change_failure()
            world.server.unreachable_for, world.nodes.without_quorum = set(), set()
            world.nodes.reachable = set(NODES)
            await until(world.is_complete, "right in the end", limit_s=120)
            await until(world.nodes.is_synced, "known to be right", limit_s=120)
        return world

    world = run_virtually(main())
    assert all(rrsets[(name, A)].rdatas for rrsets in world.server.history for name in NAMES)
    assert len(world.server.updates) <= 2 * world.changes
    assert len(world.nodes.reports()) <= 3 * world.changes


def test_one_update_per_change_without_failures() -> None:
    async def main() -> World:
        world = World(7)
        async with world.nodes.running():
            await until(world.is_complete, "first push")
            for _ in range(300):
                world.change()
                await asyncio.sleep(1)
        return world

    world = run_virtually(main())
    assert world.is_complete()
    assert len(world.server.updates) <= world.changes + 1
    assert {node for node, _ in world.server.updates} == {rendezvous_order(NODES, "far")[0]}


async def run_round(steps: Steps) -> None:
    """Change everything while things fail, and then check the times of a healthy target."""
    weights = {
        steps.change_records: 30,
        steps.change_failure: 5,
        steps.control_target: 3,
        steps.change_definition: 2,
        steps.delete_zone: 0.5,
        steps.delete_target: 0.5,
    }
    for step in steps.rng.choices(list(weights), list(weights.values()), k=40):
        step()
        await asyncio.sleep(steps.rng.choice([0.0, 0.002, 0.004, 0.05, 0.5, 3.0]))
    await steps.recover()
    await steps.check_prompt_push()
    await steps.check_repair()
    await steps.rng.choice([steps.check_outage, steps.check_deleted_zone])()


async def run_history(seed: int) -> Counter[str]:
    """Run three clusters, each restored from the one before; return how often each situation came up."""
    steps = Steps(seed)
    for _ in range(3):
        async with steps.server.nodes.running():
            for _ in range(2):
                try:
                    await run_round(steps)
                finally:  # a broken promise says more than the timeout that follows from it
                    assert not steps.server.broken, f"seed {seed}"
            steps.log.do(ControlPush("far", "pause"))
            for _ in range(8):  # the backup has changes that the target lacks
                steps.change_records()
        steps.restore_backup()
        steps.log.do(ControlPush("far", "resume"))
    return steps.server.seen


def test_documented_promises_hold_while_everything_changes() -> None:
    seen: Counter[str] = Counter()
    for seed in range(SEEDS):
        seen += run_virtually(run_history(seed))
    states = {"synced", "behind", "partial", "failing", "paused", "idle", "deleted"}
    records = {"alias", "disable", "expire", "deleted zone", "deleted foreign record", "fence"}
    assert seen.keys() >= states | records | {"rate limit", "serial", "full reading", "refresh"}
