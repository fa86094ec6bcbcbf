"""Push checks: endpoints send heartbeats to any node. After a lease without one they are down."""

import asyncio

from node.health.check import Check
from node.state.model.command import CastVotes, ClearVotes, HealthVote
from node.zone.name import from_text
from tests.support.probe.probers import run_probers
from tests.support.probe.virtual_time import REFUSED, World, not_committed, service, until

NODES = ("ns1", "ns2", "ns3")
JOBS = from_text("jobs.example.test")
ADDRESS = "192.0.2.1"


def world() -> World:
    return World(service("jobs", ADDRESS, check=Check("push", 0, lease_s=20)))


def verdict(world: World) -> str:
    return world.state.services[JOBS].endpoints[0][1].verdict


async def send_heartbeats(world: World, seconds: float, *nodes: str) -> None:
    """Send a heartbeat every five seconds, to each node in turn."""
    for number in range(int(seconds / 5)):
        assert world.probers[nodes[number % len(nodes)]].record_heartbeat(JOBS, ADDRESS)
        await asyncio.sleep(5)


def vote_commands(world: World) -> int:
    return sum(isinstance(each, CastVotes) for each in world.log)


def test_endpoint_without_heartbeat_is_down_after_lease() -> None:
    async def script(world: World) -> None:
        await asyncio.sleep(18)
        assert verdict(world) == "undecided"
        assert vote_commands(world) == 0
        await asyncio.sleep(4)
        assert verdict(world) == "down"

    run(script)


def test_heartbeats_write_no_log_entries() -> None:
    async def script(world: World) -> None:
        await send_heartbeats(world, 600, "ns2")
        assert verdict(world) == "up"
        assert vote_commands(world) == 1

    run(script)


def test_heartbeats_to_all_nodes() -> None:
    async def script(world: World) -> None:
        await send_heartbeats(world, 600, *NODES)
        assert verdict(world) == "up"
        assert vote_commands(world) == 3

    run(script)


def test_heartbeat_to_other_node_restores_endpoint() -> None:
    async def script(world: World) -> None:
        await send_heartbeats(world, 60, "ns1")
        await asyncio.sleep(13)
        assert verdict(world) == "up"
        await asyncio.sleep(4)
        assert verdict(world) == "down"
        world.probers["ns3"].record_heartbeat(JOBS, ADDRESS)
        await asyncio.sleep(1)
        assert verdict(world) == "up"
        assert world.votes("jobs", "ns3") == {ADDRESS: True}
        assert {} == world.votes("jobs", "ns1") == world.votes("jobs", "ns2")

    run(script)


def test_endpoint_can_change_node_within_lease() -> None:
    """Its node dies and its vote is removed."""

    async def script(world: World) -> None:
        await send_heartbeats(world, 60, "ns1")
        await world.probers.pop("ns1").stop()
        world.do(ClearVotes("ns1"))
        await asyncio.sleep(15)
        assert verdict(world) == "up"
        await send_heartbeats(world, 60, "ns2")
        assert verdict(world) == "up"
        await world.probers.pop("ns2").stop()
        world.do(ClearVotes("ns2"))
        await asyncio.sleep(15)
        assert verdict(world) == "up"
        await asyncio.sleep(10)
        assert verdict(world) == "up", "one of three cannot decide"

    run(script)


def test_endpoint_without_heartbeat_after_node_failure() -> None:
    async def script(world: World) -> None:
        await send_heartbeats(world, 60, "ns1")
        await world.probers.pop("ns1").stop()
        world.do(ClearVotes("ns1"))
        await asyncio.sleep(18)
        assert verdict(world) == "up"
        await asyncio.sleep(5)
        assert verdict(world) == "down"

    run(script)


async def restart(world: World, node: str) -> None:
    """Replace a node's prober. The cluster has not missed the node, so its votes stay."""
    await world.probers.pop(node).stop()
    await world.prober(node).start()


def test_node_that_keeps_restarting_does_not_keep_a_dead_endpoint_up() -> None:
    async def script(world: World) -> None:
        await send_heartbeats(world, 60, "ns1")
        for _ in range(3):
            await restart(world, "ns1")
            await asyncio.sleep(10)
        assert verdict(world) == "down"
        await world.probers["ns1"].stop()

    run(script)


def test_restart_leaves_the_endpoint_its_whole_lease() -> None:
    async def script(world: World) -> None:
        await send_heartbeats(world, 60, "ns1")
        await restart(world, "ns1")
        await asyncio.sleep(18)
        assert verdict(world) == "up"
        await world.probers["ns1"].stop()

    run(script)


def test_endpoint_that_changes_node_stays_up() -> None:
    """The first node votes down when the lease ends, and the next heartbeat removes that vote."""

    async def script(world: World) -> None:
        await send_heartbeats(world, 60, "ns1")
        await send_heartbeats(world, 60, "ns2")
        assert verdict(world) == "up"
        assert world.votes("jobs", "ns1") == {}
        assert world.votes("jobs", "ns2") == {ADDRESS: True}
        before = vote_commands(world)
        await send_heartbeats(world, 600, "ns2")
        assert vote_commands(world) == before

    run(script)


def test_removed_down_vote_is_not_cast_again() -> None:
    async def script(world: World) -> None:
        for _ in range(3):
            world.probers["ns2"].record_heartbeat(JOBS, ADDRESS)
            for _ in range(500):
                world.probers["ns1"].record_heartbeat(JOBS, ADDRESS)
                await asyncio.sleep(0.05)
        commands = [command for command in world.log if isinstance(command, CastVotes)]
        assert [command.votes[0].up for command in commands if command.node == "ns2"] == [True, False] * 3

    run(script)


async def send_heartbeat_during_election(world: World) -> None:
    """Leave ns1 with a heartbeat that its voter has not seen, as it waits to repeat a vote on another service."""
    await send_heartbeats(world, 5, "ns1")
    world.outcomes = [not_committed()] * 1_000
    world.put(service("www", "192.0.2.2", probe_from=("ns1",)))
    await send_heartbeats(world, 15, "ns1")
    world.do(CastVotes("ns2", (HealthVote(JOBS, ADDRESS, up=False),)))
    proposals = len(world.proposed)
    await until(lambda: len(world.proposed) > proposals)
    world.probers["ns1"].record_heartbeat(JOBS, ADDRESS)
    world.outcomes.clear()


def test_heartbeat_does_not_count_for_the_check_that_replaces_heartbeats() -> None:
    world_ = world()
    world_.answers[ADDRESS] = REFUSED

    async def script(_) -> None:
        await asyncio.sleep(0.2)
        await send_heartbeat_during_election(world_)
        world_.put(service("jobs", ADDRESS))
        world_.do(CastVotes("ns2", (HealthVote(JOBS, ADDRESS, up=False),)))
        world_.log.clear()
        await asyncio.sleep(10)

    run_probers(world_, script)
    votes = [vote for command in world_.log if isinstance(command, CastVotes) for vote in command.votes]
    assert {vote.up for vote in votes if vote.fqdn == JOBS} == {False}


def test_heartbeats_missed_during_suspension_do_not_count() -> None:
    async def script(world: World) -> None:
        await send_heartbeats(world, 60, "ns1")
        asyncio.get_running_loop()._now_s += 3600  # type: ignore[attr-defined]
        await asyncio.sleep(4)
        await send_heartbeats(world, 60, "ns1")
        assert verdict(world) == "up"
        assert vote_commands(world) == 1

    run(script)


def test_heartbeat_for_other_checks_is_rejected() -> None:
    async def script(world: World) -> None:
        world.put(service("www", "192.0.2.2"))
        await asyncio.sleep(1)
        assert not world.probers["ns1"].record_heartbeat(from_text("www.example.test"), "192.0.2.2")
        assert not world.probers["ns1"].record_heartbeat(JOBS, "192.0.2.9")

    run(script)


def run(script) -> None:
    world_ = world()

    async def with_world(_) -> None:
        await asyncio.sleep(0.2)  # until the nodes know what there is to listen to
        await script(world_)

    run_probers(world_, with_world, *NODES)
