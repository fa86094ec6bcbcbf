"""Cases that random settings seldom hit, or whose limits are stricter than the general ones."""

import asyncio
import itertools
from collections import Counter

import pytest

from node.health.service import Service
from node.probe.result import ProbeResult
from tests.failover.cluster import FailoverCluster, now_s
from tests.failover.settings import SERVERS, ClusterSettings
from tests.support.probe.probers import probe_times, run_probers, vote_commands
from tests.support.probe.virtual_time import REFUSED, SILENT, UNTRIED, UP, World, run_virtually, service, until

NODES = ("ns1", "ns2", "ns3")
ONE, TWO, THREE = SERVERS[:3]


async def start_cluster(*services: Service, nodes=NODES, is_limited=False) -> FailoverCluster:
    cluster = FailoverCluster(ClusterSettings(nodes, services, SERVERS, is_limited))
    for node in nodes:
        await cluster.start_node(node)
    await asyncio.sleep(15)
    return cluster


def verdicts(cluster: FailoverCluster, server: str) -> set[str]:
    return {row.state.verdict for row in cluster.rows(server)}


@pytest.mark.slow
def test_hanging_server_of_a_limited_client_leaves_and_delays_no_other_failover():
    async def main():
        services = [service(f"s{number}", ONE, TWO) for number in range(420)]
        cluster = await start_cluster(*services, service("shop", TWO, THREE), is_limited=True)
        cluster.may_be_down = {ONE, THREE}
        cluster.failures[ONE], hung_s = "hang", now_s()
        await asyncio.sleep(10)

        cluster.failures[THREE] = "error"
        await until(lambda: verdicts(cluster, THREE) == {"down"}, limit_s=15, every_s=1)
        await until(lambda: verdicts(cluster, ONE) == {"down"}, limit_s=hung_s + 90 - now_s(), every_s=2)

        await asyncio.sleep(30)  # until the third node has voted too
        entry_count = len(cluster.log)
        await asyncio.sleep(30)
        assert len(cluster.log) == entry_count
        assert cluster.broken == []

    run_virtually(main)


@pytest.mark.parametrize("symptom", ["timeout", "no route"])
@pytest.mark.parametrize("nodes", [NODES[:1], NODES])
def test_blackouts_of_every_short_length_withdraw_nothing(nodes, symptom):
    async def main():
        services = (service(name, ONE, TWO, interval_ms=5_000) for name in ("www", "api"))
        cluster = await start_cluster(*services, nodes=nodes)
        for number in range(1, 40):
            cluster.blackouts = dict.fromkeys(nodes, symptom)
            await asyncio.sleep(0.15 * number)
            cluster.blackouts = {}
            await asyncio.sleep(7)
        assert cluster.broken == []
        assert len(cluster.log) > 10, "no node was ever isolated"

    run_virtually(main)


def test_two_short_restarts_withdraw_nothing():
    """One node meets both and votes down. Another one has just met the second, and must not probe again at once."""

    async def main():
        cluster = await start_cluster(service("www", ONE, TWO, interval_ms=2_000, recheck_ms=1_000))
        entry_count = len(cluster.log)
        for pause_s in [1.2, 13.3] * 20:  # each pair begins 0.1 s later in the interval
            cluster.failures[ONE] = "refusal"
            await asyncio.sleep(0.8)
            cluster.failures.clear()
            await asyncio.sleep(pause_s)
        assert cluster.broken == []
        assert len(cluster.log) > entry_count, "no node ever voted down"

    run_virtually(main)


def test_fall_of_one_needs_no_second_probe():
    """A configuration of rrdnsd has these settings."""
    timing = {"interval_ms": 1_000, "timeout_ms": 500, "rise": 1, "fall": 1}

    async def main():
        cluster = await start_cluster(
            service("www", ONE, **timing), service("api", TWO, **timing), nodes=NODES[:1]
        )
        cluster.failures[ONE] = "power cut"
        await until(lambda: any(probe.is_silent for probe in cluster.slots()))
        await until(lambda: verdicts(cluster, ONE) == {"down"}, limit_s=0.2)

    run_virtually(main)


class Balancer(World):
    """The server ``ONE`` gives these results in turn, to whichever node asks."""

    results = itertools.repeat(UP)

    def answer(self, node, fqdn, address) -> ProbeResult:
        return next(self.results) if address == ONE else UP


@pytest.mark.parametrize("nodes", [NODES[:1], NODES])
def test_server_that_fails_every_second_request_leaves(nodes):
    world = Balancer(service("www", ONE, TWO), nodes=nodes)

    async def script(_):
        await asyncio.sleep(10)
        (fqdn,) = world.state.services
        assert world.state.services[fqdn].published == (ONE, TWO)
        world.results = itertools.cycle((REFUSED, UP))
        await until(lambda: world.state.services[fqdn].published == (TWO,), limit_s=20)

    run_probers(world, script, *nodes)


def test_single_failure_costs_two_rechecks_and_is_then_forgotten():
    world = Balancer(service("www", ONE, TWO, interval_ms=10_000), nodes=NODES[:1])

    async def script(_):
        await asyncio.sleep(20)
        world.probed.clear()
        world.proposed.clear()
        world.results = itertools.cycle((REFUSED, UP, UP))
        await asyncio.sleep(60)

    run_probers(world, script)
    times_s = probe_times(world, ONE)
    assert [round(later - sooner) for sooner, later in itertools.pairwise(times_s[:7])] == [1, 1, 8] * 2
    assert world.proposed == []


def test_success_after_an_expired_vote_casts_no_down_vote():
    world = World(service("www", ONE), nodes=NODES[:1])

    async def script(_):
        for result in (REFUSED, UNTRIED):
            world.answers[ONE] = result
            await asyncio.sleep(30)
        assert world.votes("www") == {}
        world.proposed.clear()
        world.answers[ONE] = UP
        await asyncio.sleep(10)

    run_probers(world, script)
    assert [vote.up for command in vote_commands(world) for vote in command.votes] == [True]


def rarely_checked_services() -> list[Service]:
    return [service(f"s{number}", f"198.51.100.{number}", interval_ms=300_000) for number in range(20)]


def test_flaky_endpoint_burdens_no_other_server():
    world = Balancer(service("www", ONE), *rarely_checked_services(), nodes=NODES[:1])

    async def script(_):
        await asyncio.sleep(20)
        world.probed.clear()
        world.results = itertools.cycle((SILENT, UP))
        await asyncio.sleep(100)

    run_probers(world, script)
    counts = Counter(address for _, _, _, address in world.probed if address != ONE)
    assert 5 < max(counts.values()) < 25


def test_node_that_stays_isolated_sends_one_more_probe_a_second():
    world = World(*rarely_checked_services())
    world.answers["ns1"] = SILENT

    async def script(prober):
        await asyncio.sleep(60)
        assert prober.summary().is_isolated
        world.probed.clear()
        await asyncio.sleep(100)

    run_probers(world, script, *NODES)
    assert 80 < sum(node == "ns1" for _, node, _, _ in world.probed) < 110


def test_silent_server_does_not_hurry_the_recheck_of_a_restarting_one():
    world = Balancer(service("www", ONE), service("api", TWO), nodes=NODES[:1])

    async def script(prober):
        await asyncio.sleep(20)
        restarting, silent = sorted(world.slots(), key=lambda probe: probe.address)
        world.results = itertools.repeat(REFUSED)
        await until(lambda: restarting.has_failed)
        world.probed.clear()
        prober._probe_others(silent)
        await asyncio.sleep(0.9)
        assert probe_times(world, ONE) == []
        await asyncio.sleep(0.2)
        assert len(probe_times(world, ONE)) == 1

    run_probers(world, script)


def test_other_services_of_a_dead_server_do_not_delay_its_verdict():
    async def main():
        services = [service(f"s{number}", ONE, interval_ms=300_000) for number in range(40)]
        cluster = await start_cluster(*services, service("www", TWO, interval_ms=300_000), nodes=NODES[:1])
        cluster.failures[ONE] = "power cut"
        await until(lambda: any(probe.is_silent for probe in cluster.slots()), every_s=0.1)
        await until(lambda: "down" in verdicts(cluster, ONE), limit_s=1.3)

    run_virtually(main)


def test_broken_server_that_keeps_rebooting_does_not_isolate_the_node():
    world = World(service("www", ONE, TWO), service("api", ONE, TWO), nodes=NODES[:1])

    async def reboot(count: int) -> None:
        for result in (REFUSED, SILENT) * count:
            world.answers[ONE] = result
            await asyncio.sleep(10)

    async def script(_):
        await asyncio.sleep(10)
        world.answers[TWO] = SILENT
        await reboot(5)
        assert world.votes("www")[ONE] is False
        world.proposed.clear()
        await reboot(10)

    run_probers(world, script)
    assert world.proposed == vote_commands(world), "the node took itself for isolated"
    assert len(world.proposed) <= 5  # the evidence changes ever more rarely


@pytest.mark.parametrize("survivor", SERVERS[:4])
def test_fall_of_one_does_not_wait_for_other_dead_servers(survivor):
    timing = {"interval_ms": 60_000, "timeout_ms": 500, "rise": 1, "fall": 1}
    services = (service("www", *SERVERS[:8], **timing), service("api", *SERVERS[8:], **timing))
    world = World(*services, nodes=NODES[:1])

    async def script(_):
        await asyncio.sleep(15)
        world.answers = {server: SILENT for server in SERVERS if server != survivor}
        await until(lambda: any(probe.is_silent for probe in world.slots()))
        await until(lambda: False in (world.votes("www") | world.votes("api")).values(), limit_s=0.2)

    run_probers(world, script)
