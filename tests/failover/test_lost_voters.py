"""A node that cannot vote neither keeps a dead server in DNS, nor withdraws one that works."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import product
from typing import NamedTuple, get_args

import pytest

from node.health.check import Check
from node.health.service import parse_endpoint
from node.health.verdict import RULES, read_rule
from node.state.model.command import ClearVotes
from raft.formats import FORMAT
from tests.failover.lost_voters import HEARTBEAT_S, NODES, LosingCluster, Loss
from tests.support.probe.virtual_time import SILENT, UNTRIED, run_virtually, service

SERVER = "192.0.2.1"
NEIGHBOR = "192.0.2.2"
"""It always works. Its votes cause evaluations, which would bring wrong votes on the other server to light."""
BOTH = {SERVER, NEIGHBOR}
FALLBACK = (parse_endpoint("192.0.2.9"),)
"""Without it, fail-open would hide that both servers are voted down."""
LEASE_S = 3 * HEARTBEAT_S
PROBES = Check("http", 80)
HEARTBEATS = Check("push", 0, lease_s=LEASE_S)


class Setup(NamedTuple):
    check: Check
    rule: str
    election_age_s: int = 0
    """This long before the story, one heartbeat has met an election, and so has reached every node."""
    old_votes: tuple[bool, ...] = ()
    """The votes that ns2 still has from it."""


RULE_TEXTS = [{"count": "2", "fraction": "60%"}.get(kind, kind) for kind in RULES]
SETUPS = {
    **{f"probes, {rule}": Setup(PROBES, rule) for rule in RULE_TEXTS},
    **{f"heartbeats, {rule}": Setup(HEARTBEATS, rule) for rule in ("majority", "all")},
    "old up votes": Setup(HEARTBEATS, "majority", LEASE_S - 9, (True, True)),
    "old down votes": Setup(HEARTBEATS, "majority", LEASE_S + 3, (False, False)),
    "old down votes, any": Setup(HEARTBEATS, "any", LEASE_S + 3, (False, False)),
    "election long ago": Setup(HEARTBEATS, "majority", LEASE_S + HEARTBEAT_S),
}


async def settle(cluster: LosingCluster) -> None:
    """Wait until DNS must be right. This is a multiple of ``HEARTBEAT_S``, so the next heartbeat is 10 seconds away."""
    await asyncio.sleep(20 + cluster.service.check.lease_s)


async def lose_node(cluster: LosingCluster, loss: Loss) -> None:
    await cluster.nodes["ns1"].lose(loss)
    assert cluster.votes("www", "ns1")


async def node_then_server(cluster: LosingCluster, loss: Loss, *, is_together: bool = False) -> None:
    await lose_node(cluster, loss)
    if not is_together:
        await settle(cluster)
    cluster.stop_server(SERVER)


async def server_then_node(cluster: LosingCluster, loss: Loss) -> None:
    cluster.stop_server(SERVER)
    await settle(cluster)
    await lose_node(cluster, loss)


async def node_then_recovery(cluster: LosingCluster, loss: Loss, *, is_together: bool = False) -> None:
    await server_then_node(cluster, loss)
    if not is_together:
        await settle(cluster)
    cluster.start_server(SERVER)


async def recovery_then_node(cluster: LosingCluster, loss: Loss) -> None:
    cluster.stop_server(SERVER)
    await settle(cluster)
    cluster.start_server(SERVER)
    await settle(cluster)
    await lose_node(cluster, loss)


async def rolling_restart(cluster: LosingCluster, down_s: float) -> None:
    for node in cluster.nodes.values():
        await node.lose("dead")
        await asyncio.sleep(down_s)
        await node.start()
        await asyncio.sleep(10)


STAYS = [BOTH]
LEAVES = [BOTH, {NEIGHBOR}]
RETURNS = [BOTH, {NEIGHBOR}, BOTH]
ORDERS = {
    "alone": (lose_node, STAYS),
    "before the failure": (node_then_server, LEAVES),
    "with the failure": (partial(node_then_server, is_together=True), LEAVES),
    "after the failure": (server_then_node, LEAVES),
    "before the recovery": (node_then_recovery, RETURNS),
    "with the recovery": (partial(node_then_recovery, is_together=True), RETURNS),
    "after the recovery": (recovery_then_node, RETURNS),
}


class Story(NamedTuple):
    play: Callable[[LosingCluster], Awaitable[None]]
    answers: list[set[str]]
    """All answers that DNS gives, in their order."""
    format: int = FORMAT


STORIES = {
    **{
        f"{loss} {order}": Story(partial(play, loss=loss), answers)
        for loss, (order, (play, answers)) in product(get_args(Loss), ORDERS.items())
    },
    **{
        f"restarts of {down_s} s in format {format_}": Story(
            partial(rolling_restart, down_s=down_s), STAYS, format_
        )
        for down_s, format_ in product((5, 30), (1, FORMAT))
    },
    "halted alone in format 1": Story(partial(lose_node, loss="halted"), STAYS, 1),
}
QUICK_STORIES = ("cut off alone", "halted with the failure")


async def leave_old_votes(cluster: LosingCluster, setup: Setup) -> None:
    await asyncio.sleep(-setup.election_age_s % HEARTBEAT_S)  # every story begins 10 seconds before a heartbeat
    cluster.has_leader = False
    for node, server in product(cluster.nodes.values(), sorted(BOTH)):
        assert not await node.send_heartbeat(server)
    cluster.has_leader = True
    await asyncio.sleep(setup.election_age_s)
    assert tuple(cluster.votes("www", "ns2").values()) == setup.old_votes


@pytest.mark.parametrize("setup_name", SETUPS)
@pytest.mark.parametrize(
    "story_name",
    [pytest.param(name, marks=() if name in QUICK_STORIES else pytest.mark.slow) for name in STORIES],
)
def test_dns_follows_the_servers(setup_name: str, story_name: str) -> None:
    setup = SETUPS[setup_name]
    story = STORIES[story_name]
    expected = story.answers
    if False in setup.old_votes and story_name == "restarts of 30 s in format 1":
        # Format 1 keeps the old votes, as 1.0.0rc6 does. They withdraw a server until its next heartbeat.
        expected = [BOTH, {SERVER}, BOTH]
    definition = service(
        "www",
        SERVER,
        NEIGHBOR,
        check=setup.check,
        rule=read_rule(setup.rule),
        when_down="fallback",
        fallback=FALLBACK,
    )

    async def main() -> None:
        async with LosingCluster(definition, story.format) as cluster:
            await asyncio.sleep(HEARTBEAT_S)
            if setup.election_age_s:
                await leave_old_votes(cluster, setup)
            del cluster.answers_in_dns[:-1]

            await story.play(cluster)
            await settle(cluster)
            assert cluster.answers_in_dns == expected

            await cluster.nodes["ns1"].start()
            await settle(cluster)
            assert cluster.answers_in_dns == expected, "the return of the node has changed DNS"

    run_virtually(main)


SERVER_IPV6 = "2001:db8::1"
"""No node has a route to it."""
DUAL_FALLBACK = (*FALLBACK, parse_endpoint("2001:db8::9"))
REFERENCE = "198.51.100.1"


async def isolate_all(cluster: LosingCluster) -> None:
    cluster.answers[REFERENCE] = SILENT


LOSSES_OF_ALL_VOTERS = {
    "all nodes are isolated": ((), isolate_all),
    **{f"the only voter is {loss}": (("ns1",), partial(lose_node, loss=loss)) for loss in get_args(Loss)},
}
"""The ``probe_from`` of the endpoints, and what happens to those nodes."""


@pytest.mark.parametrize(("format_", "returns"), [(2, True), (FORMAT, False)])
@pytest.mark.parametrize("loss_name", LOSSES_OF_ALL_VOTERS)
def test_unchecked_address_of_a_dead_server_stays_out(loss_name: str, format_: int, returns: bool) -> None:
    """Format 2 publishes it again, as 1.0.0rc7 does."""
    probe_from, lose_voters = LOSSES_OF_ALL_VOTERS[loss_name]
    definition = service(
        "www", SERVER, SERVER_IPV6, probe_from=probe_from, when_down="fallback", fallback=DUAL_FALLBACK
    )

    async def main() -> None:
        async with LosingCluster(definition, format_, references=(f"{REFERENCE}:80",)) as cluster:
            cluster.answers[SERVER_IPV6] = UNTRIED
            await settle(cluster)
            cluster.stop_server(SERVER)
            await settle(cluster)
            del cluster.answers_in_dns[:-1]
            assert cluster.answers_in_dns == [set(DUAL_FALLBACK)]

            await lose_voters(cluster)
            await settle(cluster)
            cleared = [command.node for command in cluster.proposed if isinstance(command, ClearVotes)]
            assert sorted(cleared) == list(probe_from or NODES)
            assert any(SERVER_IPV6 in answer for answer in cluster.answers_in_dns) == returns

            cluster.answers.pop(REFERENCE, None)
            await cluster.nodes["ns1"].start()
            cluster.start_server(SERVER)
            await settle(cluster)
            assert cluster.answers_in_dns[-1] == {SERVER, SERVER_IPV6}

    run_virtually(main)
