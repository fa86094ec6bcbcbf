"""The prober's schedule and its votes, in virtual time."""

import asyncio
from collections import Counter
from itertools import pairwise
from unittest.mock import Mock

import msgspec
import structlog

from node.config.schema import ChecksTable
from node.health.check import Check
from node.probe import voter
from node.probe.prober import STARTS_PER_TICK_MAX, Prober, ProberLimits
from node.probe.result import ProbeResult
from node.probe.trials import Trial
from node.state.model.command import CastVotes, ClearVotes, DeleteService, HealthVote
from node.state.model.command_types import ClearOverrides, EndpointKey, SetOverrides
from node.state.state import Refused
from node.zone.name import from_text
from raft.proposal import Committed, Unknown
from tests.support.probe.faulty_servers import descriptors, eventually, listening, responds
from tests.support.probe.probers import probe_times, run_probers, vote_commands
from tests.support.probe.virtual_time import (
    ALONE,
    REFUSED,
    SILENT,
    UNTRIED,
    UP,
    World,
    not_committed,
    run_virtually,
    service,
    until,
)


def test_probe_interval():
    world = World(service("www", "192.0.2.1", interval_ms=2000), nodes=ALONE)

    async def script(_):
        await asyncio.sleep(600)

    run_probers(world, script)
    times = probe_times(world, "192.0.2.1")[3:]
    assert 295 <= len(times) <= 300
    assert abs(times[-1] - times[0] - 2 * (len(times) - 1)) < 0.02


def test_no_vote_before_rise_or_fall():
    world = World(service("www", "192.0.2.1", "192.0.2.2", rise=3, fall=4))
    world.answers["192.0.2.2"] = REFUSED

    async def script(_):
        probes = {}
        for _ in range(600):
            for address in world.votes("www"):
                probes.setdefault(address, len(probe_times(world, address)))
            await asyncio.sleep(0.01)
        return probes

    assert run_probers(world, script) == {"192.0.2.1": 3, "192.0.2.2": 4}
    assert world.votes("www") == {"192.0.2.1": True, "192.0.2.2": False}


def test_recheck_interval_after_failure():
    world = World(service("www", "192.0.2.1", interval_ms=10_000, recheck_ms=500, fall=3))

    async def script(_):
        await asyncio.sleep(60)
        world.answers["192.0.2.1"] = REFUSED
        broken = asyncio.get_running_loop().time()
        await until(lambda: not world.votes("www")["192.0.2.1"])
        after = [at for at in probe_times(world, "192.0.2.1") if at >= broken]
        voted = asyncio.get_running_loop().time()
        await asyncio.sleep(60)
        return after, voted

    after, voted = run_probers(world, script)
    assert len(after) == 3
    assert [round(later - sooner, 2) for sooner, later in pairwise(after)] == [0.5, 0.5]
    assert voted - after[-1] < 0.1
    assert [command.votes[0].up for command in vote_commands(world)] == [True, False]


def test_one_probe_per_endpoint_at_a_time():
    world = World(service("www", "192.0.2.1", timeout_ms=1000, recheck_ms=500))
    world.answers["192.0.2.1"] = SILENT

    async def script(_):
        await asyncio.sleep(20)

    run_probers(world, script)
    times = probe_times(world, "192.0.2.1")
    assert [round(later - sooner, 1) for sooner, later in pairwise(times[:3])] == [1.0, 1.0]
    assert world.votes("www") == {"192.0.2.1": False}


def test_votes_have_evidence():
    world = World(service("www", "192.0.2.1", "192.0.2.2"))
    world.answers["192.0.2.2"] = REFUSED

    async def script(_):
        await asyncio.sleep(20)

    run_probers(world, script)
    by_address = {vote.address: vote for command in vote_commands(world) for vote in command.votes}
    assert by_address["192.0.2.1"].evidence == "HTTP 200"
    assert by_address["192.0.2.1"].latency_ms == 3
    assert by_address["192.0.2.2"].evidence == "connection refused"
    assert by_address["192.0.2.2"].latency_ms == 0


def test_down_vote_follows_the_reason_but_not_each_probe():
    world = World(service("www", "192.0.2.1", "192.0.2.2"), nodes=ALONE)
    world.answers["192.0.2.2"] = REFUSED

    def stored_evidence():
        (stored,) = world.state.services.values()
        return [vote.evidence for _, vote in dict(stored.endpoints)["192.0.2.2"].votes]

    async def script(_):
        await asyncio.sleep(20)
        assert stored_evidence() == ["connection refused"]
        world.answers["192.0.2.2"] = ProbeResult(False, 1, "HTTP 503")
        await asyncio.sleep(5)
        assert stored_evidence() == ["HTTP 503"]
        before = len(vote_commands(world))
        for second in range(100):
            world.answers["192.0.2.2"] = ProbeResult(False, 1, f"{second} " + "long " * 100)
            await asyncio.sleep(1)
        await asyncio.sleep(120)
        assert stored_evidence()[0].startswith("99 long")
        assert len(vote_commands(world)) - before == 3

    run_probers(world, script)


def test_changing_evidence_is_written_ever_more_rarely_until_the_next_outage():
    world = World(service("www", "192.0.2.1", "192.0.2.2"))

    async def script(_):
        for minute in range(60):
            world.answers["192.0.2.2"] = ProbeResult(False, 1, f"down for {minute} minutes")
            await asyncio.sleep(60)
        assert len(vote_commands(world)) < 12
        for result in (ProbeResult(True, 1, "HTTP 200"), REFUSED, ProbeResult(False, 1, "HTTP 503")):
            world.answers["192.0.2.2"] = result
            await asyncio.sleep(20)
        assert [vote.evidence for vote in vote_commands(world)[-1].votes] == ["HTTP 503"]

    run_probers(world, script)


def test_lost_proposal_is_repeated_with_backoff():
    world = World(service("www", "192.0.2.1"))
    world.outcomes = [not_committed(), Unknown("lost"), RuntimeError("no"), not_committed(), not_committed()]

    async def script(_):
        times = []
        while not world.votes("www"):
            if len(world.proposed) > len(times):
                times.append(asyncio.get_running_loop().time())
            await asyncio.sleep(0.001)
        await asyncio.sleep(30)
        return times

    times = run_probers(world, script)
    assert len(world.proposed) == 6
    pauses = [later - sooner for sooner, later in pairwise(times)]
    assert pauses == sorted(pauses)
    assert pauses[0] < 0.3
    assert pauses[-1] > 1.0


def test_cleared_vote_is_cast_again():
    """With the next epoch."""
    world = World(service("www", "192.0.2.1"))

    async def script(_):
        await asyncio.sleep(10)
        world.do(ClearVotes("ns1"))
        assert world.votes("www") == {}
        await asyncio.sleep(1)

    run_probers(world, script)
    assert world.votes("www") == {"192.0.2.1": True}
    assert [command.epoch for command in vote_commands(world)] == [0, 1]


def test_vote_of_old_epoch_is_cast_again():
    world = World(service("www", "192.0.2.1"))

    async def script(_):
        await asyncio.sleep(10)
        world.do(ClearVotes("ns1"))
        world.outcomes = [Committed(7, Refused(7, "precondition", "from before its lease ended"))]
        await asyncio.sleep(5)

    run_probers(world, script)
    assert world.votes("www") == {"192.0.2.1": True}
    assert len(vote_commands(world)) == 3


def test_votes_are_batched():
    """One command has all changes within 50 ms."""
    addresses = [f"192.0.2.{number}" for number in range(1, 101)]
    world = World(service("www", *addresses, recheck_ms=500), nodes=ALONE)

    async def script(_):
        await asyncio.sleep(60)
        before = len(world.proposed)
        world.answers["ns1"] = REFUSED
        await asyncio.sleep(30)
        return len(world.proposed) - before

    assert run_probers(world, script) <= 2.5 / 0.06  # they fail over an interval and its rechecks
    assert set(world.votes("www").values()) == {False}


def test_only_changed_votes_are_proposed():
    services = [
        service(f"s{number}", *(f"192.0.{number}.{host}" for host in range(1, 11)), interval_ms=120_000)
        for number in range(20)
    ]
    world = World(*services, nodes=ALONE)

    async def script(prober):
        await asyncio.sleep(100)
        start = sum(len(command.votes) for command in vote_commands(world))
        proposals = len(world.proposed)
        for number in range(10):
            world.answers[f"192.0.{number}.1"] = REFUSED
            await asyncio.sleep(150)
            del world.answers[f"192.0.{number}.1"]
            await asyncio.sleep(150)
        await asyncio.sleep(3600 - 3000)
        changes = sum(len(command.votes) for command in vote_commands(world)) - start
        return start, changes, len(world.proposed) - proposals, prober.summary()

    start, changes, proposals, summary = run_probers(world, script)
    assert start == 200
    assert changes == 20
    assert proposals == 20
    assert summary.probes >= 6_000
    assert summary.started_late == 0
    assert summary.overdue == 0


def test_probes_are_distributed_over_interval():
    """The nodes probe an endpoint at different times."""
    addresses = [f"192.0.2.{number}" for number in range(1, 101)]
    world = World(service("www", *addresses, interval_ms=1000))

    async def script(_):
        await asyncio.sleep(1.1)

    run_probers(world, script, "ns1", "ns2", "ns3")
    firsts = {}
    for at, node, _, address in world.probed:
        firsts.setdefault((node, address), at)
    tenths = [int(at * 10) % 10 for at in firsts.values()]
    assert len(firsts) == 300
    assert all(10 <= tenths.count(tenth) <= 60 for tenth in range(10))
    for address in addresses:
        turns = sorted(firsts[node, address] % 1 for node in ("ns1", "ns2", "ns3"))
        assert all(abs(after - before - 1 / 3) < 0.02 for before, after in pairwise(turns))


def test_first_probe_of_long_interval():
    world = World(service("www", "192.0.2.1", interval_ms=3_600_000, rise=1), nodes=ALONE)

    async def script(_):
        begin_s = asyncio.get_running_loop().time()
        await asyncio.sleep(3 * 3600)
        return [at - begin_s for at in probe_times(world, "192.0.2.1")]

    first, second, *_, before, last = run_probers(world, script)
    assert first < 10 < second
    assert round(last - before) == 3600


def test_changed_service_is_probed_at_once():
    """Unchanged endpoints keep their votes."""
    world = World(service("www", "192.0.2.1", "192.0.2.2", interval_ms=1000), nodes=ALONE)

    async def script(_):
        await asyncio.sleep(5)
        world.put(service("www", "192.0.2.1", "192.0.2.3", interval_ms=2000))
        committed = asyncio.get_running_loop().time()
        await asyncio.sleep(10)
        world.do(DeleteService(from_text("www.example.test")))
        await asyncio.sleep(10)
        return committed

    committed = run_probers(world, script)
    assert max(probe_times(world, "192.0.2.2")) < committed + 0.1
    assert min(probe_times(world, "192.0.2.3")) < committed + 2.5
    assert max(at for at, *_ in world.probed) < committed + 10.1
    votes_of_unchanged = [
        command for command in vote_commands(world) for vote in command.votes if vote.address == "192.0.2.1"
    ]
    assert len(votes_of_unchanged) == 1
    slow = [at for at in probe_times(world, "192.0.2.1") if at > committed + 1.1]
    assert 4 <= len(slow) <= 5


def test_changed_check_discards_results():
    world = World(service("www", "192.0.2.1", interval_ms=1000))
    world.delay_s["192.0.2.1"] = 0.9

    async def script(_):
        await asyncio.sleep(10.3)
        assert world.slots()[0].streak.vote
        world.put(service("www", "192.0.2.1", interval_ms=1000, check=Check("http", 81)))
        await asyncio.sleep(0.2)
        return [slot.streak.vote for slot in world.slots()]

    assert run_probers(world, script) == [None]


def test_probes_from_before_an_undrain_do_not_count():
    world = World(service("www", "192.0.2.1", "192.0.2.2", interval_ms=10_000))
    fqdn = from_text("www.example.test")
    keys = (EndpointKey(fqdn, "192.0.2.1"),)

    async def script(_):
        await asyncio.sleep(30)
        world.do(SetOverrides(keys, "drain"))
        for node in ("ns1", "ns2", "ns3"):
            world.answers[node, fqdn, "192.0.2.1"] = REFUSED
        world.do(ClearOverrides(keys))
        for _ in range(100):
            await asyncio.sleep(0.05)
            assert world.state.services[fqdn].published == ("192.0.2.2",)
        return dict(world.state.services[fqdn].endpoints)["192.0.2.1"].verdict

    assert run_probers(world, script, "ns1", "ns2", "ns3") == "down"


def test_vote_from_before_an_undrain_is_void():
    world = World(service("www", "192.0.2.1", "192.0.2.2"))
    fqdn = from_text("www.example.test")
    keys = (EndpointKey(fqdn, "192.0.2.1"),)

    async def script(_):
        await asyncio.sleep(10)
        world.do(SetOverrides(keys, "drain"))
        world.do(ClearOverrides(keys))
        prober = world.probers["ns1"]
        prober._voter.compare(prober._probed.endpoints())
        world.do(prober._voter.next_command())
        return dict(world.state.services[fqdn].endpoints)["192.0.2.1"].votes

    assert run_probers(world, script) == ()


def test_probe_from():
    world = World(service("www", "192.0.2.1", probe_from=("ns2", "ns3")), service("all", "192.0.2.2"))

    async def script(_):
        await asyncio.sleep(10)

    run_probers(world, script, "ns1", "ns2")
    assert {node for _, node, _, address in world.probed if address == "192.0.2.1"} == {"ns2"}
    assert {node for _, node, _, address in world.probed if address == "192.0.2.2"} == {"ns1", "ns2"}


def test_same_address_in_two_services():
    world = World(service("a", "192.0.2.1"), service("b", "192.0.2.1"))
    world.answers["ns1", from_text("b.example.test"), "192.0.2.1"] = REFUSED

    async def script(_):
        await asyncio.sleep(10)

    run_probers(world, script)
    assert world.votes("a") == {"192.0.2.1": True}
    assert world.votes("b") == {"192.0.2.1": False}


def test_non_member_neither_probes_nor_votes():
    world = World(service("www", "192.0.2.1"))

    async def script(prober):
        await asyncio.sleep(10)
        return prober.summary().probes

    assert run_probers(world, script, "ns9") == 0
    assert world.proposed == []


def test_concurrent_probes_are_limited():
    """Late probes are counted."""
    addresses = [f"192.0.2.{number}" for number in range(1, 101)]
    world = World(service("www", *addresses, interval_ms=1000, timeout_ms=1000), nodes=ALONE)
    world.delay_s = dict.fromkeys(addresses, 0.5)

    async def script(prober):
        await asyncio.sleep(60)
        return prober.summary()

    summary = run_probers(world, script, limits=ProberLimits(probes_max=10))
    assert world.running_max == 10
    assert summary.running == 10
    assert summary.started_late > 100
    assert summary.overdue > 0
    assert summary.late_percent > 90
    assert summary.schedule_delay_ms > 1000
    assert summary.load_factor > 0.95
    assert {len(probe_times(world, address)) for address in addresses} <= {10, 11, 12, 13}


def test_exception_in_probe_is_untried():
    world = World(service("www", "192.0.2.1"), nodes=ALONE)

    async def main():
        async def run(*_):
            raise RuntimeError("broken")

        prober = world.prober()
        prober._run = run
        await prober.start()
        await asyncio.sleep(10)
        await prober.stop()
        return prober.summary()

    summary = run_virtually(main)
    (slot,) = world.slots()
    assert summary.failures == summary.probes > 3
    assert slot.last.evidence == "internal error in the probe"
    assert slot.streak.vote is None


def test_untried_probe_keeps_vote():
    world = World(service("www", "192.0.2.1", interval_ms=2000), nodes=ALONE)

    async def script(_):
        await asyncio.sleep(20)
        world.answers["192.0.2.1"] = UNTRIED
        since = asyncio.get_running_loop().time()
        await asyncio.sleep(6)
        return since, *world.slots()

    since, slot = run_probers(world, script)
    assert world.votes("www") == {"192.0.2.1": True}
    assert slot.streak.vote is True
    assert slot.last.tried is False
    assert 2 <= len([at for at in probe_times(world, "192.0.2.1") if at > since]) <= 4


def test_probe_address():
    definition = service("www", "192.0.2.1")
    other = msgspec.structs.replace(definition.endpoints[0], probe_address="10.0.0.1")
    world = World(msgspec.structs.replace(definition, endpoints=(other,)))

    async def script(_):
        await asyncio.sleep(10)
        moved = msgspec.structs.replace(other, probe_address="10.0.0.2")
        world.answers["10.0.0.2"] = REFUSED
        world.put(msgspec.structs.replace(definition, endpoints=(moved,)))
        await asyncio.sleep(10)

    run_probers(world, script)
    assert {address for *_, address in world.probed} == {"10.0.0.1", "10.0.0.2"}
    assert world.votes("www") == {"192.0.2.1": False}


def test_late_probes_are_logged_once():
    addresses = [f"192.0.2.{number}" for number in range(1, 21)]
    world = World(service("www", *addresses, interval_ms=1000, timeout_ms=1000))

    async def script(_):
        await asyncio.sleep(60)
        world.delay_s = dict.fromkeys(addresses, 0.5)
        await asyncio.sleep(60)
        world.delay_s = {}
        await asyncio.sleep(60)

    with structlog.testing.capture_logs() as lines:
        run_probers(world, script, limits=ProberLimits(probes_max=2))
    events = [line for line in lines if line["event"].startswith("probe.")]
    assert [line["event"] for line in events] == ["probe.behind", "probe.schedule_recovered"]
    assert events[0]["late_percent"] > 1
    assert events[0]["longest_delay_ms"] > 100


def test_contrary_vote_of_other_node_triggers_probe():
    """The regular schedule does not change."""
    world = World(service("www", "192.0.2.1", "192.0.2.2", interval_ms=20_000, fall=1, rise=1))

    def cast(node, address, up):
        world.do(CastVotes(node, (HealthVote(from_text("www.example.test"), address, up),)))

    async def script(_):
        await asyncio.sleep(120)
        world.answers["192.0.2.1"] = REFUSED
        before = len(world.probed)
        cast("ns2", "192.0.2.1", False)
        cast("ns2", "192.0.2.2", False)
        await asyncio.sleep(0.3)
        both = sorted(address for *_, address in world.probed[before:])
        await asyncio.sleep(0.7)
        cast("ns2", "192.0.2.1", True)
        cast("ns2", "192.0.2.1", False)
        await asyncio.sleep(100)
        return both, world.votes("www"), len(world.probed) - before

    both, votes, probes = run_probers(world, script)
    assert both == ["192.0.2.1", "192.0.2.2"]
    assert votes == {"192.0.2.1": False, "192.0.2.2": True}
    assert probes <= 8
    good = probe_times(world, "192.0.2.2")
    assert round(good[-1] - good[1]) % 60 == 0  # what came in between did not move the beat


def test_deleted_service_is_not_probed_again_if_its_cancelled_probe_ends_with_an_error():
    probed = []

    class BrokenCleanup(World):
        async def _probe(self, node, fqdn, address, timeout_s):
            probed.append(address)
            try:
                await asyncio.sleep(0.9)
            except asyncio.CancelledError:
                raise OSError("cannot close the connection") from None
            return UP

    definition = service("www", "192.0.2.1")
    world = BrokenCleanup(definition, nodes=ALONE)

    async def script(_):
        await until(lambda: probed)
        world.do(DeleteService(definition.fqdn))
        await asyncio.sleep(10)

    run_probers(world, script)
    assert probed == ["192.0.2.1"]


def test_stop_cancels_probes():
    world = World(service("www", "192.0.2.1", "192.0.2.2"))

    async def main():
        prober = world.prober()
        await prober.start()
        await asyncio.sleep(10)
        world.answers["ns1"] = SILENT
        await asyncio.sleep(1.5)
        proposed = len(world.proposed)
        await prober.stop()
        await asyncio.sleep(10)
        assert len(asyncio.all_tasks()) == 1
        return len(world.proposed) - proposed

    assert run_virtually(main) == 0
    assert world.answer("ns2", from_text("www.example.test"), "192.0.2.1") == UP


OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
BUSY = b"HTTP/1.1 503 Busy\r\n\r\n"


def test_votes_over_real_sockets():
    async def main():
        response = [OK]

        async def handler(reader, writer):
            await responds(response[0])(reader, writer)

        async with listening(handler) as server:
            definition = service(
                "www", "127.0.0.1", check=Check("http", server.port), interval_ms=100, recheck_ms=50, fall=2
            )
            world = World(definition, nodes=("ns1",))
            prober = Prober("ns1", lambda: world.state, world.propose, ChecksTable())
            before = descriptors()
            await prober.start()
            await eventually(lambda: world.votes("www") == {"127.0.0.1": True})
            response[0] = BUSY
            await eventually(lambda: world.votes("www") == {"127.0.0.1": False})
            response[0] = OK
            await eventually(lambda: world.votes("www") == {"127.0.0.1": True})
            summary = prober.summary()
            await prober.stop()
            await eventually(lambda: server.open == 0 and descriptors() <= before)
        return world, summary

    world, summary = asyncio.run(main())
    evidence = [vote.evidence for command in world.proposed for vote in command.votes]
    assert evidence == ["HTTP 200", "HTTP 503", "HTTP 200"]
    assert summary.probes >= 6
    assert summary.failures >= 2


def test_latest_latency_is_that_of_a_recent_probe_that_passed():
    passing, failing, hanging, passive, unknown = (f"192.0.2.{number}" for number in range(1, 6))
    www = service("www", passing, failing, hanging, interval_ms=1_000, timeout_ms=900)
    jobs = service("jobs", passive, check=Check("push", 0, lease_s=60))
    world = World(www, jobs, nodes=ALONE)

    async def script(prober):
        await asyncio.sleep(0)
        assert prober.latest_latency_ms(www.fqdn, passing) is None
        await asyncio.sleep(3)
        prober.record_heartbeat(jobs.fqdn, passive)
        world.answers[failing] = REFUSED
        world.delay_s[hanging] = 600
        await asyncio.sleep(10)
        assert prober.latest_latency_ms(jobs.fqdn, passive) is None
        return [prober.latest_latency_ms(www.fqdn, address) for address in (passing, failing, hanging, unknown)]

    assert run_probers(world, script) == [UP.latency_ms, None, None, None]


def test_prober_runs_only_while_all_its_tasks_do():
    """The node's liveness depends on this."""

    async def main():
        prober = World().prober()
        assert not prober.is_running
        await prober.start()
        assert prober.is_running
        prober._tasks[0].cancel()
        await asyncio.sleep(1)
        assert not prober.is_running
        await prober.stop()

    run_virtually(main)


def test_busy_node_keeps_its_limit_for_limited_checks_and_trials():
    """All servers hang, and one place is left when the two probes of the trial become due."""
    addresses = [f"192.0.2.{number}" for number in range(1, 18)]
    world = World(service("www", *addresses[:15], interval_ms=1_000, timeout_ms=900), nodes=ALONE)
    world.delay_s = dict.fromkeys(addresses, 600)
    tenant = service("tenant", *addresses[15:])

    async def script(prober):
        await asyncio.sleep(2)
        world.put(tenant, is_limited=True)
        return await prober.run_trial(Trial.of(world.state.services[tenant.fqdn]))

    results = run_probers(world, script, limits=ProberLimits(probes_max=16))
    assert world.running_max == 16
    assert {result.evidence for result in results.values()} == {"this node is too busy to check"}


def world_with_many_services(count):
    services = (service(f"s{number}", "192.0.2.1", interval_ms=30_000) for number in range(count))
    return World(*services, nodes=ALONE)


def test_overdue_probes_do_not_all_start_in_one_turn():
    world = world_with_many_services(3 * STARTS_PER_TICK_MAX)

    async def script(prober):
        await asyncio.sleep(20)
        world.probed.clear()
        for probe in prober._probed.endpoints():
            prober._schedule.put(probe, 0.0)
        await asyncio.sleep(2)

    run_probers(world, script)
    starts = Counter(probe_times(world, "192.0.2.1"))
    assert starts.total() >= 3 * STARTS_PER_TICK_MAX
    assert max(starts.values()) == STARTS_PER_TICK_MAX


def test_work_for_an_entry_does_not_grow_with_the_waiting_votes(monkeypatch):
    monkeypatch.setattr(voter, "VOTES_MAX", 5)
    world = world_with_many_services(200)
    reading = Mock(wraps=voter.replicated_votes)

    async def script(prober):
        await asyncio.sleep(20)
        world.proposed.clear()
        monkeypatch.setattr(voter, "replicated_votes", reading)
        world.do(ClearVotes("ns1"))
        prober._voter.compare(prober._probed.endpoints())
        await asyncio.sleep(8)

    run_probers(world, script)
    assert len(vote_commands(world)) >= 40
    assert reading.call_count < 5 * 200


def test_periodic_comparison_takes_a_part_at_a_time_and_reaches_all_votes(monkeypatch):
    monkeypatch.setattr("node.probe.prober.COMPARED_PER_S_MAX", 10)
    world = world_with_many_services(35)

    async def script(prober):
        await asyncio.sleep(20)
        comparing = prober._voter.compare = Mock(wraps=prober._voter.compare)
        await asyncio.sleep(20)
        return [list(call.args[0]) for call in comparing.call_args_list]

    parts = run_probers(world, script)
    assert max(map(len, parts)) == 10
    assert len({probe for part in parts for probe in part}) == 35
