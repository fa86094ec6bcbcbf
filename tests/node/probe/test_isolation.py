"""A node without network connection does not vote. An outage of the endpoints is voted down."""

import asyncio

import pytest
from msgspec.structs import replace

from node.config.schema import ChecksTable
from node.health.check import Check
from node.health.flap_damping import Failback, FlapLimit
from node.health.service import NO_CHECK, Endpoint, HostName
from node.probe.isolation import RECOVERY_S, IsolationDetector
from node.probe.probed_endpoints import ProbedEndpoints
from node.probe.result import ProbeResult
from node.state.model.command import ChangeZone, ClearVotes, PutZone
from node.state.model.command_types import PutRRset
from node.util.egress import is_own_address
from node.zone.name import from_text
from node.zone.rdata_text import rdata_from_input
from node.zone.rrset import A, make_rrset
from tests.support.ports import needs_ipv6
from tests.support.probe.probers import run_probers, vote_commands
from tests.support.probe.virtual_time import ALONE, REFUSED, SILENT, UNTRIED, ZONE, World, service, until
from tests.support.state.machine import SETTINGS


def two_services(**fields):
    return World(
        service("a", "192.0.2.1", "192.0.2.2", **fields), service("b", "198.51.100.1", "198.51.100.2", **fields)
    )


def clear_votes_commands(world):
    return [command for command in world.proposed if isinstance(command, ClearVotes)]


def down_votes(world):
    return [vote.address for command in vote_commands(world) for vote in command.votes if not vote.up]


def test_node_without_network_is_isolated():
    """It withdraws its votes once and casts none."""
    world = two_services()

    async def script(prober):
        await asyncio.sleep(20)
        world.answers["ns1"] = SILENT
        await asyncio.sleep(12)
        return prober.summary()

    summary = run_probers(world, script, "ns1", "ns2")
    assert summary.is_isolated
    assert down_votes(world) == []
    assert clear_votes_commands(world) == [ClearVotes("ns1")]
    assert world.votes("a") == {}
    assert world.votes("b") == {}
    assert set(world.votes("a", "ns2").values()) == {True}


def test_isolation_lasts_while_other_nodes_vote_up():
    world = two_services()

    async def script(prober):
        await asyncio.sleep(20)
        world.answers["ns1"] = SILENT
        await asyncio.sleep(600)
        return prober.summary()

    assert run_probers(world, script, "ns1", "ns2").is_isolated
    assert down_votes(world) == []
    assert len(clear_votes_commands(world)) == 1


def test_results_during_isolation_do_not_count():
    world = two_services(interval_ms=5_000)

    async def script(prober):
        await asyncio.sleep(30)
        world.answers["ns1"] = SILENT
        await until(lambda: prober.summary().is_isolated)
        await asyncio.sleep(8)
        del world.answers["ns1"]
        await until(lambda: not prober.summary().is_isolated)
        await asyncio.sleep(6)

    run_probers(world, script, "ns1", "ns2")
    assert down_votes(world) == []
    assert world.votes("a") == {"192.0.2.1": True, "192.0.2.2": True}
    assert world.votes("b") == {"198.51.100.1": True, "198.51.100.2": True}


def test_endpoint_down_after_isolation_is_voted_down():
    world = two_services()

    async def script(prober):
        await asyncio.sleep(20)
        world.answers["ns1"] = SILENT
        await until(lambda: prober.summary().is_isolated)
        world.answers["192.0.2.1"] = SILENT
        del world.answers["ns1"]
        await asyncio.sleep(15)

    run_probers(world, script)
    assert down_votes(world) == ["192.0.2.1"]
    assert world.votes("a") == {"192.0.2.1": False, "192.0.2.2": True}


def test_single_lost_probes_do_not_isolate():
    world = two_services()

    async def script(prober):
        await asyncio.sleep(20)
        before = len(world.proposed)
        world.answers["ns1"] = SILENT
        await asyncio.sleep(1.5)
        del world.answers["ns1"]
        await asyncio.sleep(20)
        return len(world.proposed) - before

    assert run_probers(world, script) == 0


def test_single_silent_endpoint_is_voted_down_at_once():
    world = two_services()

    async def script(_):
        await asyncio.sleep(20)
        world.answers["192.0.2.1"] = SILENT
        start = asyncio.get_running_loop().time()
        await until(lambda: not world.votes("a")["192.0.2.1"])
        return asyncio.get_running_loop().time() - start

    assert run_probers(world, script) < 6 + 2 * 1 + 0.2  # its turn, and two timeouts


def test_silent_endpoint_triggers_probe_of_another():
    """The other endpoint's next regular probe is far away."""
    world = World(
        service("a", "192.0.2.1", interval_ms=1_000),
        service("b", "198.51.100.1", interval_ms=600_000),
        nodes=ALONE,
    )

    async def script(_):
        await asyncio.sleep(1_300)
        world.answers["192.0.2.1"] = SILENT
        start = asyncio.get_running_loop().time()
        await until(lambda: not world.votes("a")["192.0.2.1"])
        return asyncio.get_running_loop().time() - start

    assert run_probers(world, script) < 1 + 2 * 1 + 0.5


def test_isolation_with_rare_probes():
    world = World(
        service("a", "192.0.2.1", interval_ms=1_000), service("b", "198.51.100.1", interval_ms=600_000)
    )

    async def script(prober):
        await asyncio.sleep(1_300)
        world.answers["ns1"] = SILENT
        await asyncio.sleep(9)
        return prober.summary()

    assert run_probers(world, script, "ns1", "ns2").is_isolated
    assert down_votes(world) == []


def test_outage_of_only_service_is_voted_down():
    world = World(service("a", "192.0.2.1", "192.0.2.2", "192.0.2.3"))

    async def script(_):
        await asyncio.sleep(20)
        world.answers["ns1"] = SILENT
        await asyncio.sleep(10)

    run_probers(world, script)
    assert set(world.votes("a").values()) == {False}
    assert clear_votes_commands(world) == []


def test_outage_of_only_address_is_voted_down():
    world = World(service("a", "192.0.2.1"), service("b", "192.0.2.1"))

    async def script(_):
        await asyncio.sleep(20)
        world.answers["ns1"] = SILENT
        await asyncio.sleep(10)

    run_probers(world, script)
    assert world.votes("a") == {"192.0.2.1": False}
    assert world.votes("b") == {"192.0.2.1": False}


def test_refused_connections_do_not_isolate():
    world = two_services()

    async def script(prober):
        await asyncio.sleep(20)
        world.answers["ns1"] = REFUSED
        await asyncio.sleep(10)
        return prober.summary()

    assert not run_probers(world, script).is_isolated
    assert {*world.votes("a").values(), *world.votes("b").values()} == {False}


def test_isolation_of_all_nodes_ends():
    """If no node reaches anything, the endpoints are down."""
    world = two_services()
    nodes = ("ns1", "ns2", "ns3")

    async def script(prober):
        await asyncio.sleep(20)
        world.answers |= dict.fromkeys(nodes, SILENT)
        await until(lambda: prober.summary().is_isolated)
        await asyncio.sleep(13)
        assert down_votes(world) == []
        await asyncio.sleep(12)
        assert {
            known.verdict for name in world.state.services for _, known in world.state.services[name].endpoints
        } == {"down"}
        del world.answers["ns1"]
        await asyncio.sleep(10)
        return prober.summary()

    summary = run_probers(world, script, *nodes)
    assert not summary.is_isolated
    assert {*world.votes("a").values(), *world.votes("b").values()} == {True}
    assert {*world.votes("a", "ns2").values(), *world.votes("b", "ns2").values()} == {False}


def test_node_started_without_network_is_isolated():
    world = two_services()
    world.answers["ns1"] = SILENT

    async def script(prober):
        await asyncio.sleep(60)
        return prober.summary()

    assert run_probers(world, script, "ns1", "ns2").is_isolated
    assert down_votes(world) == []


def test_lost_clear_votes_is_proposed_again():
    world = two_services()

    async def script(prober):
        await asyncio.sleep(20)
        world.answers["ns1"] = SILENT
        world.outcomes = [RuntimeError("lost"), RuntimeError("lost")]
        await until(lambda: prober.summary().is_isolated)
        await asyncio.sleep(5)

    run_probers(world, script, "ns1")
    assert len(clear_votes_commands(world)) == 3
    assert world.votes("a") == {}
    assert world.votes("b") == {}


def test_local_addresses_do_not_count_for_isolation():
    world = World(
        service("a", "192.0.2.1"), service("b", "192.0.2.2"), service("c", "10.0.0.1"), service("d", "10.0.0.2")
    )

    async def script(prober):
        await asyncio.sleep(20)
        for address in ("192.0.2.1", "192.0.2.2", "10.0.0.1"):
            world.answers["ns1", address] = SILENT
        await until(lambda: prober.summary().is_isolated)

    run_probers(world, script, "ns1", "ns2", is_local=lambda address: address.startswith("10."))
    world = World(service("a", "10.0.0.1"), service("b", "10.0.0.2"))
    world.answers["ns1"] = SILENT

    async def wait(_):
        await asyncio.sleep(10)

    run_probers(world, wait, is_local=lambda address: address.startswith("10."))
    assert world.votes("a") == {"10.0.0.1": False}
    assert world.votes("b") == {"10.0.0.2": False}


@needs_ipv6
def test_is_own_address():
    assert [
        is_own_address(address) for address in ("127.0.0.1", "127.0.0.13", "::1", "192.0.2.1", "2001:db8::1")
    ] == [True, True, True, False, False]


def test_silent_references_isolate():
    world = World(service("a", "192.0.2.1"))

    async def script(prober):
        await asyncio.sleep(20)
        world.answers |= {("ns1", "203.0.113.1"): SILENT, ("ns1", "203.0.113.2"): SILENT}
        await asyncio.sleep(120)
        isolated = prober.summary().is_isolated
        world.answers["ns1", "203.0.113.2"] = REFUSED
        await asyncio.sleep(5)
        return isolated, prober.summary().is_isolated

    table = ChecksTable(references=["203.0.113.1:443", "203.0.113.2:53"])
    assert run_probers(world, script, table=table) == (True, False)
    assert [vote.up for command in vote_commands(world) for vote in command.votes] == [True, True]
    assert len(clear_votes_commands(world)) == 1


def test_answering_reference_prevents_isolation():
    world = two_services()

    async def script(prober):
        await asyncio.sleep(20)
        for address in ("192.0.2.1", "192.0.2.2", "198.51.100.1", "198.51.100.2"):
            world.answers[address] = SILENT
        await asyncio.sleep(10)
        return prober.summary()

    summary = run_probers(world, script, table=ChecksTable(references=["[2001:db8::1]:443"]))
    assert not summary.is_isolated
    assert {*world.votes("a").values(), *world.votes("b").values()} == {False}


@pytest.mark.parametrize("text", ["example.com:443", "192.0.2.1", "192.0.2.1:", ""])
def test_invalid_reference_is_rejected(text):
    with pytest.raises(ValueError, match=f"^{text} is not a reference target"):
        ProbedEndpoints("ns1", IsolationDetector(15), (text,), None)


def test_isolated_node_casts_no_votes():
    world = two_services(fall=10)

    async def script(prober):
        await asyncio.sleep(20)
        world.answers["ns1"] = SILENT
        await until(lambda: prober.summary().is_isolated)
        before = len([command for command in vote_commands(world) if command.node == "ns1"])
        world.do(ClearVotes("ns1"))
        await asyncio.sleep(30)
        return before, len([command for command in vote_commands(world) if command.node == "ns1"])

    before, after = run_probers(world, script, "ns1", "ns2")
    assert after == before
    assert before > 0


# --- holds after a fault of the nodes' network -----------------------------------------------------

NODES = ("ns1", "ns2", "ns3")
ACTIVE = "192.0.2.1"
STANDBY = "192.0.2.2"


MANUAL = Failback("manual")
TIMED = Failback("after", 3_600_000)
"""Unlike a manual failback, this ignores a blind outage even if the standby returns first."""


def with_standby(*others, failback=MANUAL, **fields):
    endpoints = Endpoint(ACTIVE, priority=1), Endpoint(STANDBY, priority=2)
    www = service("www", mode="active-standby", failback=failback, **fields)
    return World(replace(www, endpoints=endpoints), *others)


def published_and_holds(world, name="www"):
    stored = world.state.services[from_text(name, ZONE)]
    return stored.published, [address for address, endpoint in stored.endpoints if endpoint.hold]


async def lose_uplink(world, seconds, late=ACTIVE, late_s=8):
    """All nodes reach nothing. Then one endpoint stays unreachable for some more seconds."""
    world.answers |= dict.fromkeys(NODES, SILENT)
    await asyncio.sleep(seconds)
    world.answers = {late: SILENT}
    await asyncio.sleep(late_s)
    world.answers = {}
    await asyncio.sleep(20)


OTHER_SERVICES = pytest.mark.parametrize("others", [(), (service("b", "198.51.100.1"),)], ids=["one", "two"])


@OTHER_SERVICES
@pytest.mark.parametrize("seconds", [8, 30])
@pytest.mark.parametrize(("late_s", "failback"), [(0, MANUAL), (8, TIMED)], ids=["0", "8"])
def test_lost_uplink_starts_no_hold(others, seconds, late_s, failback):
    world = with_standby(*others, failback=failback, flap_limit=FlapLimit(2))

    async def script(_):
        await asyncio.sleep(20)
        await lose_uplink(world, seconds, late_s=late_s)

    run_probers(world, script, *NODES)
    assert published_and_holds(world) == ((ACTIVE,), [])


@OTHER_SERVICES
@pytest.mark.parametrize(("late", "expected"), [(ACTIVE, ((STANDBY,), [ACTIVE])), (STANDBY, ((ACTIVE,), []))])
def test_manual_failback_follows_a_power_cut_if_the_standby_is_back_first(others, late, expected):
    world = with_standby(*others)

    async def script(_):
        await asyncio.sleep(20)
        await lose_uplink(world, 30, late=late)

    run_probers(world, script, *NODES)
    assert published_and_holds(world) == expected


@OTHER_SERVICES
@pytest.mark.parametrize("seconds", [30, 31.3])  # after 31.3 s, the standby is probed first
def test_standby_is_not_published_when_the_uplink_returns(others, seconds):
    world = with_standby(*others)

    async def script(_):
        await asyncio.sleep(20)
        world.answers |= dict.fromkeys(NODES, SILENT)
        await asyncio.sleep(seconds)
        before = world.state.services[from_text("www", ZONE)]
        world.answers = {}
        await asyncio.sleep(10)
        return before

    before = run_probers(world, script, *NODES)
    after = world.state.services[from_text("www", ZONE)]
    assert before.is_down is True
    assert after.is_down is False
    assert after.published == (ACTIVE,)
    assert after.published_index == before.published_index


def test_standby_takes_over_from_a_primary_that_died_without_uplink():
    world = with_standby()

    async def script(_):
        await asyncio.sleep(20)
        world.answers |= dict.fromkeys(NODES, SILENT)
        await asyncio.sleep(30)
        world.answers = {ACTIVE: SILENT}
        await asyncio.sleep(6)

    run_probers(world, script, *NODES)
    assert published_and_holds(world) == ((STANDBY,), [])


@OTHER_SERVICES
@pytest.mark.parametrize("late", [ACTIVE, STANDBY])
@pytest.mark.parametrize("interval_ms", [2_000, 15_000])
def test_real_outage_starts_a_hold_that_outlasts_a_lost_uplink(others, late, interval_ms):
    world = with_standby(*others, interval_ms=interval_ms)

    async def script(_):
        await asyncio.sleep(40)
        world.answers[ACTIVE] = SILENT
        await until(lambda: published_and_holds(world)[0] == (STANDBY,))
        del world.answers[ACTIVE]
        await asyncio.sleep(40)
        assert published_and_holds(world) == ((STANDBY,), [ACTIVE])
        await lose_uplink(world, 40, late)

    run_probers(world, script, *NODES)
    assert published_and_holds(world) == ((STANDBY,), [ACTIVE])


@OTHER_SERVICES
def test_outage_that_outlasts_a_lost_uplink_starts_a_hold(others):
    world = with_standby(*others)

    async def script(_):
        await asyncio.sleep(20)
        await lose_uplink(world, 30, late_s=RECOVERY_S + 10)

    run_probers(world, script, *NODES)
    assert published_and_holds(world) == ((STANDBY,), [ACTIVE])


@pytest.mark.parametrize(("failback", "late_s"), [(MANUAL, 0), (TIMED, 8)])
def test_lost_uplink_starts_no_hold_in_a_service_of_services(failback, late_s):
    world = World(service("fra", ACTIVE), service("nyc", STANDBY))
    world.do(PutZone(ZONE, SETTINGS))
    pools = (
        Endpoint(HostName("fra.example.test"), priority=1),
        Endpoint(HostName("nyc.example.test"), priority=2),
    )
    www = service("www", check=NO_CHECK, mode="active-standby", failback=failback)
    world.put(replace(www, endpoints=pools))

    async def script(_):
        await asyncio.sleep(20)
        await lose_uplink(world, 30, late_s=late_s)
        assert published_and_holds(world) == (("fra.example.test", ACTIVE), [])
        await lose_uplink(world, 30, late_s=RECOVERY_S + 10)
        assert published_and_holds(world) == (("nyc.example.test", STANDBY), ["fra.example.test"])

    run_probers(world, script, *NODES)


@pytest.mark.parametrize(("failback", "late_s"), [(MANUAL, 0), (TIMED, 8)])
def test_lost_uplink_starts_no_hold_for_the_addresses_of_host_names(failback, late_s):
    world = World()
    world.do(PutZone(ZONE, SETTINGS))
    for label, address in (("fra", ACTIVE), ("nyc", STANDBY)):
        rrset = make_rrset(from_text(label, ZONE), A, 60, [rdata_from_input(A, address, ZONE)])
        world.do(ChangeZone(ZONE, (PutRRset(rrset),)))
    names = (
        Endpoint(HostName("fra.example.test"), priority=1),
        Endpoint(HostName("nyc.example.test"), priority=2),
    )
    world.put(replace(service("www", mode="active-standby", failback=failback), endpoints=names))

    async def script(_):
        await asyncio.sleep(20)
        await lose_uplink(world, 30, late_s=late_s)

    run_probers(world, script, *NODES)
    assert published_and_holds(world) == (("fra.example.test", ACTIVE), [])


async def fail_for_a_while(world, failure=SILENT):
    world.answers[ACTIVE] = failure
    await asyncio.sleep(15)
    del world.answers[ACTIVE]
    await asyncio.sleep(10)


def test_outage_soon_after_a_lost_uplink_starts_a_hold():
    world = with_standby()

    async def script(_):
        await asyncio.sleep(20)
        await lose_uplink(world, 30, late_s=0)
        await fail_for_a_while(world)

    run_probers(world, script, *NODES)
    assert published_and_holds(world) == ((STANDBY,), [ACTIVE])


@pytest.mark.parametrize("other", [SILENT, UNTRIED], ids=["dead", "uncheckable"])
@pytest.mark.parametrize("local", [(STANDBY,), (ACTIVE, STANDBY)])
def test_addresses_that_never_respond_do_not_prevent_a_hold(other, local):
    world = with_standby(service("b", "198.51.100.1", "198.51.100.2"))
    world.answers = {"198.51.100.1": other, "198.51.100.2": other}

    async def script(_):
        await asyncio.sleep(RECOVERY_S + 20)
        world.answers[ACTIVE] = SILENT
        await asyncio.sleep(40)
        await fail_for_a_while(world)

    run_probers(world, script, *NODES, is_local=local.__contains__)
    assert published_and_holds(world) == ((STANDBY,), [ACTIVE])


def test_standby_that_fails_its_exec_check_until_it_takes_over_does_not_prevent_a_hold():
    world = with_standby(check=Check("exec", 0, command="is-writable"))
    world.answers[STANDBY] = exit_1 = ProbeResult(False, 3, "exit 1")

    async def script(_):
        await asyncio.sleep(RECOVERY_S + 20)
        world.answers[ACTIVE] = exit_1
        await asyncio.sleep(10)
        del world.answers[STANDBY]
        await fail_for_a_while(world, exit_1)

    run_probers(world, script, *NODES)
    assert published_and_holds(world) == ((STANDBY,), [ACTIVE])


@pytest.mark.parametrize("is_uplink_lost", [True, False])
def test_missing_heartbeats_start_a_hold_unless_the_uplink_was_lost(is_uplink_lost):
    world = with_standby(
        service("b", "198.51.100.1", "198.51.100.2"), failback=TIMED, check=Check("push", 0, lease_s=20)
    )

    async def send_heartbeats(seconds, *addresses):
        for _ in range(seconds):
            for address in addresses:
                world.probers["ns1"].record_heartbeat(from_text("www", ZONE), address)
            await asyncio.sleep(1)

    async def script(_):
        await send_heartbeats(30, ACTIVE, STANDBY)
        world.answers = dict.fromkeys(NODES, SILENT) if is_uplink_lost else {}
        await send_heartbeats(50, *([] if is_uplink_lost else [STANDBY]))
        world.answers = {}
        await send_heartbeats(8, STANDBY)
        await send_heartbeats(10, ACTIVE, STANDBY)

    run_probers(world, script, *NODES)
    assert published_and_holds(world) == (((ACTIVE,), []) if is_uplink_lost else ((STANDBY,), [ACTIVE]))


def test_uplink_that_returns_for_a_moment_starts_no_hold():
    world = with_standby(failback=TIMED)

    async def script(_):
        await asyncio.sleep(20)
        world.answers = dict.fromkeys(NODES, SILENT)
        await asyncio.sleep(120)
        world.answers[STANDBY] = REFUSED
        await asyncio.sleep(3)
        del world.answers[STANDBY]
        await lose_uplink(world, 120)

    run_probers(world, script, *NODES)
    assert published_and_holds(world) == ((ACTIVE,), [])
