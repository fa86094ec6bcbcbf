"""Suspicions make all nodes probe at once, and harm no server. The time is virtual."""

import asyncio
from dataclasses import replace

import msgspec
import pytest

from node.health.flap_damping import Failback, FlapLimit
from node.health.service import Endpoint, FailOpen
from node.probe.prober import ProberLimits
from node.probe.result import LastRequest, ProbeResult
from node.probe.suspicions import SUSPICION_S
from node.probe.sweeps import REFUSED_AT_ONCE
from node.state.model.command import CastVotes
from node.zone.name import from_text
from tests.support.probe.probers import probe_times, run_probers
from tests.support.probe.virtual_time import REFUSED, SILENT, UP, World, service, until

NODES = ("ns1", "ns2", "ns3")
A = "192.0.2.1"
B = "192.0.2.2"
C = "192.0.2.3"
WWW = from_text("www.example.test")
KEEPABLE = replace(UP, connected=True, last_request=LastRequest(0, 80))
BAD_GATEWAY = ProbeResult(False, 3, "HTTP 502", True, connected=True)
RESET = ProbeResult(False, 0, "connection reset", True, connected=True, is_cut_off=True)
HOUR_MS = 3_600_000


def now_s():
    return asyncio.get_running_loop().time()


def verdict(world, address, fqdn=WWW):
    return dict(world.state.services[fqdn].endpoints)[address].verdict


def kinds_of_events(world):
    return {event.kind for event in world.state.events.values()}


def end_connection(world, address, node="ns2", fqdn=WWW):
    prober = world.probers[node]
    prober.suspicions.probe_early(prober._probed.find(fqdn, address))


def run(world, script, **options):
    """Run a script once all endpoints are up, and the log of probes is empty."""

    async def main(_prober):
        world.answers |= dict.fromkeys((A, B, C), KEEPABLE)
        await asyncio.sleep(30)
        world.probed.clear()
        return await script()

    return run_probers(world, main, *NODES, **options)


async def seconds_until_down(world, address, fqdn=WWW):
    began_s = now_s()
    await until(lambda: verdict(world, address, fqdn) == "down", 60, every_s=0.001)
    return now_s() - began_s


async def restart(world, *addresses, for_s, fqdn=WWW):
    for number, address in enumerate(addresses):
        world.answers[address] = REFUSED
        end_connection(world, address, NODES[number % len(NODES)], fqdn)
    await asyncio.sleep(for_s)
    world.answers |= dict.fromkeys(addresses, KEEPABLE)
    await asyncio.sleep(10)


def down_votes(world):
    casts = [command for command in world.log if isinstance(command, CastVotes)]
    return [vote for command in casts for vote in command.votes if not vote.up]


@pytest.mark.parametrize(("fall", "least_s", "most_s"), [(1, 0.0, 0.03), (2, 1.0, 1.03), (3, 2.0, 2.03)])
def test_crash_takes_only_the_rechecks(fall, least_s, most_s):
    world = World(service("www", A, B, interval_ms=HOUR_MS, fall=fall))

    async def script():
        world.answers[A] = REFUSED
        end_connection(world, A)
        return await seconds_until_down(world, A)

    assert least_s <= run(world, script) <= most_s


@pytest.mark.parametrize(("failure", "most_s"), [(BAD_GATEWAY, 1.03), (SILENT, 3.1)])
def test_first_failed_probe_starts_the_rechecks_of_all_nodes(failure, most_s):
    world = World(service("www", A, B, interval_ms=10_000))

    async def script():
        world.answers[A] = failure
        await seconds_until_down(world, A)
        return now_s() - probe_times(world, A)[0]

    assert run(world, script) <= most_s


def test_lost_message_costs_only_time():
    world = World(service("www", A, B, interval_ms=HOUR_MS))
    world.loses_hints = True

    async def script():
        world.answers[A] = REFUSED
        end_connection(world, A)
        return await seconds_until_down(world, A)

    assert 2.0 <= run(world, script) <= 2.1


def test_end_of_a_connection_alone_costs_one_probe():
    world = World(service("www", A, B, interval_ms=HOUR_MS))

    async def script():
        end_connection(world, A)
        await asyncio.sleep(10)

    run(world, script)
    assert len(probe_times(world, A)) == 1
    assert world.hints == []


def test_restart_shorter_than_the_recheck_gets_no_vote():
    world = World(service("www", A, B, interval_ms=HOUR_MS))
    run(world, lambda: restart(world, A, for_s=0.95))
    assert down_votes(world) == []


def test_two_short_restarts_get_no_vote():
    world = World(service("www", A, B, interval_ms=HOUR_MS))

    async def script():
        for _ in range(2):
            world.answers[A] = REFUSED
            end_connection(world, A)
            await asyncio.sleep(0.8)
            world.answers[A] = KEEPABLE
            await asyncio.sleep(1.1)
        await asyncio.sleep(10)

    run(world, script)
    assert down_votes(world) == []


def test_second_suspicion_brings_no_early_recheck():
    world = World(service("www", A, B, interval_ms=HOUR_MS))

    async def script():
        world.answers[A] = REFUSED
        for node in NODES:
            end_connection(world, A, node)
            await asyncio.sleep(0.3)
        world.answers[A] = KEEPABLE
        await asyncio.sleep(10)

    run(world, script)
    assert down_votes(world) == []


CAREFUL = {
    "manual failback": [service("www", A, B, failback=Failback("manual"))],
    "timed failback": [service("www", A, B, failback=Failback("after", 60_000))],
    "flap limit": [service("www", A, B, flap_limit=FlapLimit(3, 600_000))],
    "fail-open": [service("www", A, B, fail_open=FailOpen(2, "endpoints"))],
    "only endpoint": [service("www", A)],
    "last IPv4 endpoint": [service("www", A, "2001:db8::1")],
    "pool": [service("www", A, B), service("outer", "www.example.test", C, failback=Failback("manual"))],
    "pool at its minimum": [service("www", A, B, min_up=2), service("outer", "www.example.test", C)],
    "pool of a service with a minimum": [service("www", A, B), service("region", "www.example.test", min_up=2)],
    "pool of a pool": [
        service("www", A, B),
        service("region", "www.example.test"),
        service("outer", "region.example.test", C, failback=Failback("manual")),
    ],
}


@pytest.mark.parametrize("services", CAREFUL.values(), ids=CAREFUL)
def test_endpoint_is_not_probed_early_if_its_failure_would_last_or_page(services):
    world = World(*(msgspec.structs.replace(each, interval_ms=HOUR_MS) for each in services))
    run(world, lambda: restart(world, A, for_s=1.9))
    assert probe_times(world, A) == []


def test_endpoint_whose_substitute_only_others_probe_outlasts_a_restart():
    endpoints = Endpoint(A), Endpoint(B, probe_from=("ns3",))
    world = World(msgspec.structs.replace(service("www", interval_ms=HOUR_MS), endpoints=endpoints))
    run(world, lambda: restart(world, A, for_s=1.9))
    assert down_votes(world) == []


def test_last_endpoint_that_is_up_is_not_probed_early():
    world = World(service("www", A, B, interval_ms=HOUR_MS))

    async def script():
        world.answers[B] = REFUSED
        end_connection(world, B)
        await asyncio.sleep(60)
        await restart(world, A, for_s=1.9)

    run(world, script)
    assert verdict(world, B) == "down"
    assert probe_times(world, A) == []


@pytest.mark.parametrize("addresses", [(A, B), (A, B, C)])
@pytest.mark.parametrize("offset_s", [0.0, 0.7, 1.4, 2.1, 2.8, 3.5, 4.2, 4.9])
def test_restart_of_all_servers_under_two_seconds_is_no_outage(addresses, offset_s):
    world = World(service("www", *addresses))

    async def script():
        await asyncio.sleep(offset_s)
        await restart(world, *addresses, for_s=1.95)

    run(world, script)
    assert "service.down" not in kinds_of_events(world)


@pytest.mark.parametrize("interval_ms", [2_000, HOUR_MS])
@pytest.mark.parametrize("pause_s", [0.0, 0.01])
def test_crash_of_all_servers_is_found_at_any_interval(interval_ms, pause_s):
    world = World(service("www", A, B, interval_ms=interval_ms))

    async def script():
        began_s = now_s()
        world.answers |= dict.fromkeys((A, B), REFUSED)
        end_connection(world, A, "ns1")
        await asyncio.sleep(pause_s)
        end_connection(world, B, "ns2")
        await until(lambda: world.state.services[WWW].is_down)
        return now_s() - began_s

    assert run(world, script) < 4.2


def many_sites(count):
    sites = [service(f"site{number}", A, B, interval_ms=HOUR_MS) for number in range(count)]
    return World(service("www", A, B, interval_ms=HOUR_MS), *sites)


def test_crash_takes_a_server_out_of_all_its_services():
    world = many_sites(199)

    async def script():
        began_s = now_s()
        world.answers[A] = REFUSED
        end_connection(world, A)
        await until(lambda: all(A not in stored.published for stored in world.state.services.values()))
        return now_s() - began_s

    assert run(world, script) < 1.3
    assert len(world.hints) == 1


def test_sweep_overtakes_the_backlog_of_a_node_that_is_behind():
    world = many_sites(79)
    for number in range(100):
        world.put(service(f"slow{number}", C, interval_ms=1_000))

    async def script():
        world.delay_s[C] = 0.5
        await asyncio.sleep(10)
        world.answers[A] = REFUSED
        end_connection(world, A)
        await seconds_until_down(world, A)
        began_s = now_s()
        await until(lambda: all(A not in stored.published for stored in world.state.services.values()), 120)
        return now_s() - began_s

    assert run(world, script, limits=ProberLimits(probes_max=10)) < 2


def test_short_restart_concerns_only_one_service():
    world = many_sites(30)
    run(world, lambda: restart(world, A, for_s=0.9))
    assert {fqdn for _, _, fqdn, _ in world.probed} == {WWW}


@pytest.mark.parametrize("for_s", [1.1, 1.3, 2.5])
def test_restarted_server_gets_few_probes_at_once_and_returns_everywhere(for_s):
    world = many_sites(99)

    async def script():
        world.delay_s[A] = 0.03
        world.answers[A] = RESET
        end_connection(world, A)
        await asyncio.sleep(0.01)
        world.answers[A] = REFUSED
        await asyncio.sleep(for_s)
        world.delay_s[A] = 0.5
        world.answers[A] = KEEPABLE
        world.running_max = 0
        await asyncio.sleep(40)

    run(world, script)
    assert len({vote.fqdn for vote in down_votes(world)}) > REFUSED_AT_ONCE
    assert world.running_max <= len(NODES) * 3 * REFUSED_AT_ONCE  # with those that other votes have caused
    assert all(A in stored.published for stored in world.state.services.values())


RETURNS = {
    "second outage": [(REFUSED, 1.5), (KEEPABLE, 1.0), (REFUSED, 0.9)],
    "applications start later": [(REFUSED, 1.5), (BAD_GATEWAY, 3.0)],
    "first probe is reset": [(RESET, 0.01), (REFUSED, 1.5)],
}


@pytest.mark.parametrize("phases", RETURNS.values(), ids=RETURNS)
@pytest.mark.parametrize("deletes_first_service", [False, True])
def test_swept_endpoints_return(phases, deletes_first_service):
    world = many_sites(30)

    async def script():
        end_connection(world, A)
        for result, for_s in phases:
            world.answers[A] = result
            await asyncio.sleep(for_s)
        if deletes_first_service:
            world.put(service("www", B, C, interval_ms=HOUR_MS))
        world.answers[A] = KEEPABLE
        await asyncio.sleep(20)

    run(world, script)
    assert len({vote.fqdn for vote in down_votes(world)}) == 31
    assert all(A in stored.published for fqdn, stored in world.state.services.items() if fqdn != WWW)


def test_broken_sites_do_not_stop_the_return_of_the_others():
    world = many_sites(30)
    broken = {from_text(f"site{number}.example.test") for number in range(3)}

    async def script():
        world.answers |= {(node, fqdn, A): RESET for node in NODES for fqdn in broken}
        await restart(world, A, for_s=1.5)

    run(world, script)
    assert {fqdn for fqdn, stored in world.state.services.items() if A not in stored.published} == broken


def test_service_that_wants_a_longer_failure_is_not_swept():
    patient = service("patient", A, B, interval_ms=HOUR_MS, fall=3)
    world = World(service("www", A, B, interval_ms=HOUR_MS), patient)
    run(world, lambda: restart(world, A, for_s=1.5))
    assert {fqdn for _, _, fqdn, _ in world.probed} == {WWW}


def test_sweep_spares_a_service_whose_other_server_restarts_too():
    services = [
        service(name, *addresses, interval_ms=HOUR_MS)
        for name, *addresses in (("www", A, C), ("shop", A, B), ("blog", B, C))
    ]
    world = World(*services)

    async def script():
        world.answers |= dict.fromkeys((A, B), REFUSED)
        end_connection(world, A)
        end_connection(world, B, "ns3", from_text("blog.example.test"))
        await asyncio.sleep(1.9)
        world.answers |= dict.fromkeys((A, B), KEEPABLE)
        await asyncio.sleep(10)

    run(world, script)
    assert "service.down" not in kinds_of_events(world)


@pytest.mark.parametrize("for_s", [1.2, 6.0, 40.0])
def test_server_that_left_early_returns_early(for_s):
    world = World(service("www", A, B, interval_ms=HOUR_MS))

    async def script():
        world.answers[A] = REFUSED
        end_connection(world, A)
        await asyncio.sleep(for_s)
        world.answers[A] = KEEPABLE
        back_s = now_s()
        await until(lambda: verdict(world, A) == "up")
        return now_s() - back_s

    assert run(world, script) <= for_s + 1.2


def test_failure_of_one_site_is_no_suspicion_of_the_others():
    world = many_sites(20)

    async def script():
        world.answers |= {(node, WWW, A): BAD_GATEWAY for node in NODES}
        end_connection(world, A)
        await asyncio.sleep(10)

    run(world, script)
    assert verdict(world, A) == "down"
    assert len([fqdn for _, _, fqdn, _ in world.probed if fqdn != WWW]) == 0


def test_node_follows_few_suspicions_of_one_endpoint():
    world = World(service("www", A, B, interval_ms=HOUR_MS))

    async def script():
        for _ in range(200):
            world.probers["ns1"].suspicions.receive(msgspec.msgpack.encode([(WWW, A, True)]))
            await asyncio.sleep(0.1)

    run(world, script)
    assert len(probe_times(world, A)) == 20 / SUSPICION_S


@pytest.mark.parametrize(
    "message",
    [b"", b"\xc1", msgspec.msgpack.encode([(1, 2, 3)]), msgspec.msgpack.encode([(b"\0", "nowhere", True)])],
)
def test_message_that_names_no_endpoint_changes_nothing(message):
    world = World(service("www", A, B, interval_ms=HOUR_MS))

    async def script():
        world.probers["ns1"].suspicions.receive(message)
        await asyncio.sleep(1)

    run(world, script)
    assert world.probed == []


def test_votes_on_a_dead_server_share_entries():
    world = many_sites(199)

    async def script():
        entries_before = len(world.log)
        world.answers[A] = REFUSED
        end_connection(world, A)
        await asyncio.sleep(10)
        return len(world.log) - entries_before

    assert run(world, script) <= 3 * 12
