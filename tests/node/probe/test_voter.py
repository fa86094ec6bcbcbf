"""A node withdraws its vote if it cannot probe the endpoint any more."""

import asyncio
from unittest.mock import Mock

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from node.health.check import Check
from node.probe.endpoint_probe import EndpointProbe, config_of
from node.probe.isolation import IsolationDetector
from node.probe.result import ProbeResult
from node.probe.voter import Voter
from node.state.model.command import (
    AddressReport,
    CastVotes,
    ChangeZone,
    DeleteService,
    HealthVote,
    PutZone,
    ReportAddresses,
)
from node.state.model.command_types import EndpointKey, PutRRset, SetOverrides, WithdrawVotes
from node.state.service_explanation import explain_service
from node.state.state import Accepted
from node.zone.name import from_text
from node.zone.rdata_text import rdata_from_input
from node.zone.rrset import make_rrset
from raft.proposal import Committed
from tests.support.probe.probers import run_probers
from tests.support.probe.resolvers import StubResolver
from tests.support.probe.virtual_time import (
    ALONE,
    REFUSED,
    SILENT,
    UNTRIED,
    UP,
    ZONE,
    World,
    not_committed,
    service,
    until,
)
from tests.support.state.machine import SETTINGS
from tests.support.state.signing import with_slow_key

ONE = "192.0.2.1"
TWO = "192.0.2.2"
OPTIONS = {"interval_ms": 1_000, "timeout_ms": 900, "recheck_ms": 500}
VOTE_S = 4.0
"""Three intervals, and the second that a busy node may be late."""


def withdrawals(world):
    return [command for command in world.proposed if isinstance(command, WithdrawVotes)]


def now_s():
    return asyncio.get_running_loop().time()


async def until_voted_up(world, name="www", *nodes):
    await until(lambda: all(set(world.votes(name, node).values()) == {True} for node in nodes or ("ns1",)))


@pytest.mark.parametrize("before", [UP, REFUSED])
def test_vote_is_withdrawn_after_untried_probes(before):
    """Once for all endpoints."""
    world = World(service("www", ONE, TWO, **OPTIONS), service("api", ONE, **OPTIONS), nodes=ALONE)
    world.answers["ns1"] = before

    async def script(_):
        await until(lambda: len(world.votes("www")) == 2 and len(world.votes("api")) == 1)
        await asyncio.sleep(5)
        started_s = now_s()
        world.answers["ns1"] = UNTRIED
        await until(lambda: world.votes("www") == {} == world.votes("api"))
        took_s = now_s() - started_s
        await asyncio.sleep(60)
        assert len(withdrawals(world)) <= 2  # as the endpoints have their turns within a second
        count = len(world.proposed)
        world.answers["ns1"] = UP
        await until(lambda: world.votes("www") == {ONE: True, TWO: True})
        return took_s, count

    took_s, count = run_probers(world, script)
    assert VOTE_S - 1 < took_s < VOTE_S + 2.5
    assert {each.evidence for command in withdrawals(world) for each in command.votes} == {UNTRIED.evidence}
    assert len(world.proposed) - count <= 4


def test_automatic_hints_count_for_the_size_of_an_entry():
    """Each vote may rewrite and sign all hints that follow its service."""
    labels = [f"s{number}" for number in range(12)]
    world = World(*(service(label, ONE, **OPTIONS) for label in labels))
    world.do(PutZone(ZONE, SETTINGS))
    for label in labels:
        rdatas = [rdata_from_input(65, f"1 {label} ipv4hint=auto", ZONE)]
        names = [from_text(f"h{number}.{label}", ZONE) for number in range(100)]
        world.do(ChangeZone(ZONE, tuple(PutRRset(make_rrset(name, 65, 60, rdatas)) for name in names)))
    world.outcomes = [RuntimeError("no leader")] * 3  # meanwhile all votes become due

    async def script(_):
        await until(lambda: all(world.votes(label) for label in labels))

    run_probers(world, script)
    assert max(len(command.votes) for command in world.proposed if isinstance(command, CastVotes)) == 3


def test_slow_keys_count_for_the_size_of_an_entry():
    """250 signatures with this key take more than a second. The votes of another zone do not wait behind them."""
    other = replace(service("www", ONE, **OPTIONS), fqdn=from_text("www.other"), zone=from_text("other"))
    world = World(*(service(f"s{number}", ONE, **OPTIONS) for number in range(40)), other)
    world.state = with_slow_key(world.state, ZONE)
    world.outcomes = [RuntimeError("no leader")] * 7  # meanwhile all votes become due

    def applied():
        return [command.votes for command in world.log if isinstance(command, CastVotes)]

    async def script(_):
        await until(lambda: sum(map(len, applied())) == 41, 130)

    run_probers(world, script)
    assert max(map(len, applied())) == 5 + 1
    assert other.fqdn in [vote.fqdn for vote in applied()[0]]


def test_slow_keys_count_for_withdrawals():
    """A withdrawal can change a verdict, and then costs as many signatures as a vote."""
    world = World(*(service(f"s{number}", ONE, **OPTIONS) for number in range(40)))
    world.state = with_slow_key(world.state, ZONE)
    world.answers["ns1"] = UNTRIED
    world.outcomes = [RuntimeError("no leader")] * 7  # meanwhile all withdrawals become due

    def sizes():
        return [len(command.votes) for command in world.log if isinstance(command, WithdrawVotes)]

    async def script(_):
        await until(lambda: sum(sizes()) == 40, 130)

    run_probers(world, script)
    assert max(sizes()) == 5


def test_explain_has_reason_for_missing_vote():
    world = World(service("www", ONE, TWO, interval_ms=60_000))
    world.answers["ns1"] = UNTRIED

    async def script(prober):
        await until(lambda: sum(len(each.votes) for each in withdrawals(world)) == 2, 130)
        await asyncio.sleep(600)
        assert prober.summary().stale == 2
        assert prober.summary().why_stale == UNTRIED.evidence

    run_probers(world, script)
    (service_,) = world.state.services.values()
    for endpoint in explain_service(world.state, service_):
        assert f"· ns1  no vote: {UNTRIED.evidence}, since" in "\n".join(line.text for line in endpoint.lines)
    assert len(withdrawals(world)) <= 2


def test_explain_has_isolation_as_reason():
    world = World(service("www", ONE, **OPTIONS), service("api", TWO, **OPTIONS))

    async def script(prober):
        await until_voted_up(world, "www")
        await until_voted_up(world, "api")
        world.answers["ns1"] = SILENT
        await until(lambda: prober.summary().is_isolated and not world.votes("www"))

    run_probers(world, script)
    for service_ in world.state.services.values():
        (endpoint,) = explain_service(world.state, service_)
        assert "· ns1  no vote: no endpoint answers, since" in "\n".join(line.text for line in endpoint.lines)


def test_hanging_probe_withdraws_only_its_vote():
    world = World(service("www", ONE, TWO, **OPTIONS), nodes=ALONE)

    async def script(prober):
        await until_voted_up(world)
        assert prober.summary().stale == 0
        world.delay_s[TWO] = 1e9
        await until(lambda: world.votes("www") == {ONE: True})
        await asyncio.sleep(60)
        assert prober.summary().stale == 1

    run_probers(world, script)
    assert world.votes("www") == {ONE: True}
    (command,) = withdrawals(world)
    assert [(each.address, each.evidence) for each in command.votes] == [
        (TWO, f"no result for more than {VOTE_S:g} s")
    ]


def test_withdrawn_vote_does_not_count():
    world = World(service("www", ONE, **OPTIONS))

    async def script(_):
        await until_voted_up(world, "www", "ns1", "ns2")
        world.answers["ns1"] = UNTRIED
        await until(lambda: not world.votes("www", "ns1"))
        assert world.votes("www", "ns2") == {ONE: True}
        (service_,) = world.state.services.values()
        assert dict(service_.endpoints)[ONE].verdict == "up"  # silence is on no side

    run_probers(world, script, "ns1", "ns2")


@pytest.mark.parametrize(
    ("result", "options"),
    [(SILENT, OPTIONS), (SILENT, {"interval_ms": 1_000, "timeout_ms": 9_000}), (REFUSED, OPTIONS)],
)
def test_failed_probes_keep_down_vote(result, options):
    world = World(service("www", ONE, **options))

    async def script(_):
        await until_voted_up(world)
        world.answers[ONE] = result
        await until(lambda: world.votes("www") == {ONE: False})
        await asyncio.sleep(120)

    run_probers(world, script)
    assert world.votes("www") == {ONE: False}
    assert withdrawals(world) == []


def test_suspension_withdraws_no_votes():
    world = World(service("www", ONE, TWO, **OPTIONS))

    async def script(_):
        await until_voted_up(world)
        await asyncio.sleep(3)
        for _ in range(3):
            asyncio.get_running_loop()._now_s += 30
            await asyncio.sleep(5)

    run_probers(world, script)
    assert world.votes("www") == {ONE: True, TWO: True}
    assert withdrawals(world) == []
    assert len([each for each in world.proposed if isinstance(each, CastVotes)]) <= 2


def test_a_lost_withdrawal_is_proposed_again():
    world = World(service("www", ONE, **OPTIONS))

    async def script(_):
        await until_voted_up(world)
        world.outcomes = [RuntimeError("no"), RuntimeError("no")]
        world.answers[ONE] = UNTRIED
        await until(lambda: not world.votes("www"))

    run_probers(world, script)
    assert len(withdrawals(world)) == 3


def test_alternating_untried_probes_write_few_entries():
    world = World(service("www", ONE, rise=2, **OPTIONS))
    good = ProbeResult(True, 1, "HTTP 200", True)

    async def script(_):
        await until_voted_up(world)
        count = len(world.proposed)
        for _ in range(60):
            world.answers[ONE] = UNTRIED
            await asyncio.sleep(8)
            world.answers[ONE] = good
            await asyncio.sleep(1.2)
        return len(world.proposed) - count

    assert run_probers(world, script) <= 2 * 60


@pytest.mark.parametrize(
    ("doomed", "result"),
    [
        (service("old", TWO, **OPTIONS), UP),
        (service("old", TWO, **OPTIONS), UNTRIED),
        (service("old", TWO, check=Check("push", 0, lease_s=20)), UP),
        (service("old", "lb.example.net", answer="cname", **OPTIONS), UP),
        (service("old", TWO, **OPTIONS), SILENT),
    ],
    ids=["vote", "withdrawal", "heartbeat", "host name", "isolated"],
)
def test_service_that_is_deleted_with_a_pending_vote_holds_up_no_other(doomed, result):
    """The prober reads the changed services a moment after the State has changed. Here that moment is long."""
    world = World(service("www", ONE, **OPTIONS), doomed, nodes=ALONE)
    world.answers[TWO] = result
    world.answers[ONE] = SILENT if result is SILENT else UP
    resolver = StubResolver()
    resolver.put("lb.example.net", TWO)

    async def script(prober):
        for _ in range(4):
            await asyncio.sleep(1)
            prober.record_heartbeat(doomed.fqdn, TWO)
        world.outcomes = [not_committed()] * 3
        world.probers.clear()
        world.do(DeleteService(doomed.fqdn))
        prober.record_heartbeat(doomed.fqdn, TWO)
        await asyncio.sleep(20)
        prober.services_changed()
        world.answers[ONE] = REFUSED
        await until(lambda: world.votes("www") == {ONE: False}, 30, every_s=0.5)

    with capture_logs() as logs:
        run_probers(world, script, resolver=resolver)
    assert [log["event"] for log in logs if log["log_level"] == "error"] == []


@pytest.mark.parametrize("result", [REFUSED, SILENT], ids=["votes", "isolation"])
def test_entries_without_effect_do_not_flood_the_log(result):
    world = World(service("www", ONE, **OPTIONS), service("api", TWO, **OPTIONS), nodes=ALONE)

    async def script(_):
        await asyncio.sleep(5)
        world.proposed.clear()
        world.outcomes = [Committed(1, Accepted(1, changed=False))] * 100
        world.answers["ns1"] = result
        await asyncio.sleep(12)

    with capture_logs() as logs:
        run_probers(world, script)
    assert 1 < len(world.proposed) < 10
    assert "vote.failed" not in [log["event"] for log in logs]


def test_late_heartbeat_invents_no_down_vote():
    """The voter has waited for a leader for longer than the lease, and by now this node has no opinion."""
    jobs = service("jobs", ONE, check=Check("push", 0, lease_s=20))
    world = World(jobs)
    world.do(CastVotes("ns2", (HealthVote(jobs.fqdn, ONE, up=False),)))
    probe = EndpointProbe.of(jobs.fqdn, jobs.endpoints[0], config_of(jobs))
    probe.has_new_heartbeat = True
    voter = Voter("ns1", lambda: world.state, world.propose, IsolationDetector(60), 0, Mock(), Mock())
    voter.compare([probe])
    assert voter.next_command() is None


def test_vote_on_a_drained_address_that_has_left_its_host_name_is_no_failure():
    """A client that keeps changing the addresses must not make the voter back off for all services."""
    www = service("www", "lb.example.net", **OPTIONS)
    resolver = StubResolver()
    resolver.put("lb.example.net", ONE, TWO, ttl_s=300)
    late_votes = []

    class ChangingWorld(World):
        async def propose(self, command):
            if isinstance(command, CastVotes) and not command.votes[0].up:
                late_votes.append(command)
                resolver.put("lb.example.net", ONE)
                self.do(ReportAddresses("ns1", (AddressReport(www.fqdn, "lb.example.net", (ONE,)),)))
            return await super().propose(command)

    world = ChangingWorld(www, nodes=ALONE)

    async def script(_):
        await until(lambda: world.votes("www") == {ONE: True, TWO: True})
        world.do(SetOverrides((EndpointKey(www.fqdn, TWO),), "drain"))
        world.answers[TWO] = REFUSED
        await until(lambda: late_votes)
        await asyncio.sleep(0.05)

    with capture_logs() as logs:
        run_probers(world, script, resolver=resolver)
    assert "vote.outcome_unknown" not in [log["event"] for log in logs]
