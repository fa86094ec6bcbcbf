"""The nodes take turns: how often an endpoint is probed, and how soon it leaves DNS. In virtual time."""

import asyncio
from itertools import pairwise

import pytest
from msgspec.structs import replace

from node.health.terms import RATE_LIMITED
from node.probe.result import ProbeResult
from node.state.model.command import Member
from node.zone.name import from_text
from tests.support.probe.probers import probe_times, run_probers, vote_commands
from tests.support.probe.virtual_time import REFUSED, SILENT, World, service, until

WWW = from_text("www.example.test")
ONE = "192.0.2.1"
TWO = "192.0.2.2"
NODES = ("ns1", "ns2", "ns3")
FIVE_NODES = (*NODES, "ns4", "ns5")
PASSED = ProbeResult(True, 3, "HTTP 200", True, connected=True)
BUSY = ProbeResult(False, 3, "HTTP 503", True, connected=True)
HANGING = ProbeResult(False, 5000, "no answer within 5000 ms", True, connected=True)


def now_s() -> float:
    return asyncio.get_running_loop().time()


def verdict(world: World, address: str = ONE) -> str:
    return dict(world.state.services[WWW].endpoints)[address].verdict


async def measure_gaps(world: World) -> set[float]:
    """Return the seconds between the probes of one minute, after the first ones."""
    await asyncio.sleep(30)
    world.probed.clear()
    await asyncio.sleep(60)
    return {round(later - sooner, 1) for sooner, later in pairwise(probe_times(world, ONE))}


@pytest.mark.parametrize(
    ("nodes", "probe_from"), [(NODES[:1], ()), (NODES, ()), (FIVE_NODES, ()), (FIVE_NODES, ("ns2", "ns5"))]
)
def test_endpoint_gets_one_probe_in_each_interval(nodes, probe_from):
    world = World(service("www", ONE, probe_from=probe_from), nodes=nodes)
    assert run_probers(world, lambda _: measure_gaps(world), *nodes, "replica") == {2.0}
    assert {node for _, node, _, _ in world.probed} == set(probe_from or nodes)


def test_turns_follow_the_voters():
    world = World(service("www", ONE))

    async def script(_):
        for nodes in (NODES, FIVE_NODES, FIVE_NODES[3:]):
            world.state = replace(world.state, members=tuple(map(Member, nodes)))
            assert await measure_gaps(world) == {2.0}
            assert {node for _, node, _, _ in world.probed} == set(nodes)

    run_probers(world, script, *FIVE_NODES)


@pytest.mark.parametrize("nodes", [NODES, FIVE_NODES])
def test_first_results_wait_for_no_turn(nodes):
    addresses = [f"192.0.2.{number}" for number in range(1, 21)]
    world = World(service("www", *addresses), nodes=nodes)

    async def script(_):
        await asyncio.sleep(2.05)
        assert len({(node, address) for _, node, _, address in world.probed}) == len(nodes) * len(addresses)
        await asyncio.sleep(1.2)
        assert {verdict(world, address) for address in addresses} == {"up"}

    run_probers(world, script, *nodes)


@pytest.mark.parametrize("nodes", [NODES, FIVE_NODES])
@pytest.mark.parametrize(
    ("failure", "delay_s", "limit_s"),
    [(REFUSED, 0, 4.3), (SILENT, 0, 6.3), (HANGING, 5, 16.3)],
    ids=["crash", "power", "hang"],
)
def test_time_until_a_verdict_at_each_moment_of_the_turns(nodes, failure, delay_s, limit_s):
    world = World(service("www", ONE, TWO), nodes=nodes)

    async def script(_):
        times_s = []
        for number in range(12):
            await until(lambda: verdict(world) == "up", every_s=0.1)
            await asyncio.sleep(20 + 0.37 * number)
            world.answers[ONE], world.delay_s[ONE], broken_s = failure, delay_s, now_s()
            await until(lambda: verdict(world) == "down", every_s=0.1)
            times_s.append(now_s() - broken_s)
            del world.answers[ONE], world.delay_s[ONE]
        return times_s

    assert max(run_probers(world, script, *nodes)) < limit_s


def test_short_restart_gets_no_vote_even_if_a_turn_follows_an_extra_probe():
    addresses = [f"192.0.2.{number}" for number in range(1, 101)]
    world = World(service("www", *addresses), nodes=("ns1",))

    async def script(prober):
        await asyncio.sleep(20)
        world.answers["ns1"] = REFUSED
        for probe in world.slots():
            prober._schedule.put(probe, now_s())
        prober._wake.set()
        await asyncio.sleep(0.9)
        world.answers.clear()
        await asyncio.sleep(10)

    run_probers(world, script)
    assert all(vote.up for command in vote_commands(world) for vote in command.votes)


def test_timeout_may_be_longer_than_the_interval():
    world = World(service("www", ONE, interval_ms=500, timeout_ms=20_000))
    world.delay_s[ONE] = 15

    async def script(prober):
        await asyncio.sleep(200)
        return prober.summary()

    summary = run_probers(world, script, *NODES)
    assert verdict(world) == "up"
    assert summary.started_late == 0
    assert summary.stale == 0
    assert len(world.proposed) == len(NODES)


def test_fail_open_follows_the_connections_after_fall_probes():
    world = World(service("www", ONE, TWO))
    world.answers = {ONE: PASSED, TWO: PASSED}

    def published():
        return world.state.services[WWW].published

    async def script(_):
        await asyncio.sleep(20)
        world.answers = {ONE: REFUSED, TWO: BUSY}
        await asyncio.sleep(20)
        assert published() == (TWO,)

        index = world.state.services[WWW].published_index
        for _ in range(10):
            world.answers[TWO] = REFUSED
            await asyncio.sleep(0.9)
            world.answers[TWO] = BUSY
            await asyncio.sleep(2.2)
        assert world.state.services[WWW].published_index == index

        world.answers = {ONE: BUSY, TWO: REFUSED}
        await until(lambda: published() == (ONE,), limit_s=5.5)

    run_probers(world, script, *NODES)


def test_up_vote_follows_rate_limits_and_warnings_but_no_other_evidence():
    world = World(service("www", ONE), nodes=("ns1",))

    async def vote_after(result):
        world.answers[ONE] = result
        await asyncio.sleep(300)
        ((_, vote),) = dict(world.state.services[WWW].endpoints)[ONE].votes
        return vote.evidence, vote.warning

    async def script(_):
        assert await vote_after(ProbeResult(True, 1, "load 1")) == ("load 1", "")
        assert await vote_after(ProbeResult(True, 1, "load 2")) == ("load 1", "")
        assert await vote_after(ProbeResult(True, 1, RATE_LIMITED)) == (RATE_LIMITED, "")
        assert await vote_after(ProbeResult(True, 1, "load 3")) == ("load 3", "")
        assert await vote_after(ProbeResult(True, 1, "load 4", warning="ends")) == ("load 4", "ends")
        assert await vote_after(ProbeResult(True, 1, "load 5")) == ("load 5", "")

    run_probers(world, script)
    assert len(world.proposed) == 5


def test_first_down_vote_knows_of_connections_before_rise_probes():
    world = World(service("www", ONE, rise=5), nodes=("ns1",))
    world.answers[ONE] = BUSY
    run_probers(world, lambda _: asyncio.sleep(20))
    assert [vote.accepts_connections for command in vote_commands(world) for vote in command.votes] == [True]


@pytest.mark.parametrize("up", [False, True])
def test_server_that_keeps_crashing_causes_few_log_entries(up):
    world = World(service("www", ONE), nodes=("ns1",))

    async def script(_):
        for number in range(180):
            world.answers[ONE] = ProbeResult(up, 1, "the same", True, connected=number % 2 == 0)
            await asyncio.sleep(10)

    run_probers(world, script)
    assert 1 <= len(world.proposed) <= (1 if up else 15)
