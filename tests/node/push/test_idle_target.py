"""A target that breaks while nothing is due is reported before the next failover; in virtual time."""

import asyncio
from collections import Counter

import pytest
from msgspec import structs

from node.api_types.builders.push import target_rows
from node.api_types.problems import StatusProblem
from node.health.check import Check
from node.health.service import HostName
from node.monitoring.delivery_problems import find_push_problems
from node.push.errors import PushError
from node.push.write_proofs import AT_ONCE
from node.state.apply.push_targets import TARGET, PushProgress
from node.state.changes.audit_log import find_entry
from node.state.changes.undo import plan_undo
from node.state.model.command import ChangeZone, DeleteService, PutService, PutZone
from node.state.model.command_types import EndpointKey, PutRRset, ReportPush, SetOverrides
from node.state.wildcard_fallthrough import describe_long_denial
from node.util.failures import Failures
from node.zone.name import Name, from_text
from tests.support.push.memory_target import (
    NODES,
    SETTINGS,
    WWW,
    ZONE,
    Log,
    MemoryClient,
    MemoryServer,
    rrset,
    run_virtually,
    service,
    state_and_reason,
    state_of,
    target,
    until,
    with_target,
)
from tests.support.push.nodes import FIRST, SECOND, THIRD, PusherNodes, run_pushers, watch_calls

SHOP = from_text("shop", ZONE)


def find_problems(nodes: PusherNodes) -> list[tuple[str, str]]:
    (row,) = target_rows(nodes.log.state, nodes.pushers[SECOND].progress(), Failures())
    return [(problem.code, problem.severity) for problem in find_push_problems(nodes.log.state, row, 0)]


async def stay_synced(nodes: PusherNodes, seconds: int) -> None:
    for _ in range(10 * seconds):
        assert nodes.is_synced(), state_and_reason(nodes.pushers[SECOND])
        await asyncio.sleep(0.1)


def test_dead_target_is_failing_and_critical_once_it_has_a_dead_address() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.log.vote("192.0.2.3", up=False)
        await until(lambda: len(nodes.server.rdatas()) == 2 and nodes.is_synced(), "withdrawn")

        nodes.server.unreachable_for = set(NODES)
        await until(lambda: find_problems(nodes), "reported")
        assert find_problems(nodes) == [("push_failing", "warning")]
        nodes.log.vote("192.0.2.1", up=False)
        assert find_problems(nodes) == [("push_failing", "critical")]

        nodes.server.unreachable_for = set()
        await until(nodes.is_synced, "repaired")
        await stay_synced(nodes, 120)

    run_pushers(scenario)


@pytest.mark.parametrize("destination", ["www", "alias", "shop"])
def test_dead_address_under_an_alias_is_critical(destination: str) -> None:
    """The target has only the zone of the ALIAS, which leads to www directly, or through an ALIAS or a service."""
    other = from_text("example.net")
    alias = structs.replace(rrset("alias", "ALIAS", f"{destination}.example.org."), name=other)
    log = Log(
        PutService(service("192.0.2.1", "192.0.2.2", "192.0.2.3")),
        PutService(structs.replace(service(HostName("www.example.org"), fqdn=SHOP), check=Check("none", 0))),
        ChangeZone(ZONE, (PutRRset(rrset("alias", "ALIAS", "www.example.org.")),)),
        PutZone(other, SETTINGS),
        ChangeZone(other, (PutRRset(alias),)),
        TARGET.put(target(zones=(other,))),
        zones=True,
    )
    for address in ("192.0.2.1", "192.0.2.2", "192.0.2.3"):
        log.vote(address, up=True)
    for is_ok in (True, False):
        log.do(ReportPush(target="far", node=FIRST, index=log.state.index, ok=is_ok, detail="refused"))

    def find_problem() -> StatusProblem:
        (row,) = target_rows(log.state, [PushProgress("far", log.state.index)], Failures())
        (problem,) = find_push_problems(log.state, row, 0)
        return problem

    log.do(SetOverrides((EndpointKey(WWW, "192.0.2.3"),), "drain"))
    assert log.state.aliases[other].host.addresses == ("192.0.2.1", "192.0.2.2")
    assert find_problem().severity == "warning"
    log.vote("192.0.2.1", up=False)
    assert find_problem().severity == "critical"
    assert "it still publishes example.net 192.0.2.1, which failed" in find_problem().text


def test_target_is_not_failing_while_one_node_gets_through() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.server.unreachable_for = {FIRST, SECOND}
        await stay_synced(nodes, 300)

    reports = run_pushers(scenario).reports()
    assert {(row.node, row.ok) for row in reports[1:]} == {(FIRST, False), (SECOND, False), (THIRD, True)}
    assert len(reports) < 10


def test_one_failed_reading_is_not_reported() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        schedule = nodes.pushers[FIRST]._schedules["far"]
        nodes.server.unreachable_for = {FIRST}
        await until(lambda: schedule.failures, "a reading fails")
        nodes.server.unreachable_for = set()
        await stay_synced(nodes, 60)

    assert all(row.ok for row in run_pushers(scenario).reports())


@pytest.mark.parametrize("has_failed_before", [False, True])
def test_success_of_a_dead_node_proves_nothing(has_failed_before: bool) -> None:
    async def main() -> None:
        nodes = PusherNodes(with_target("192.0.2.1"), MemoryServer())
        watcher = nodes.pushers[SECOND]
        async with nodes.running(SECOND, THIRD):
            async with nodes.running(FIRST):
                await until(nodes.is_synced, "synced")
                if has_failed_before:
                    nodes.server.unreachable_for = set(NODES)
                    await until(lambda: state_of(watcher) == "failing", "failing")
                    nodes.server.unreachable_for = {SECOND, THIRD}
                    await until(nodes.is_synced, "synced again")
                    await asyncio.sleep(60)
            nodes.reachable = {SECOND, THIRD}
            nodes.server.unreachable_for = set(NODES)
            await until(lambda: state_of(watcher) == "failing", "failing", 40)

    run_virtually(main())


def test_frozen_zone_is_failing_until_it_is_thawed() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        watcher = nodes.pushers[SECOND]
        await until(nodes.is_synced, "synced")
        for _ in range(2):
            nodes.server.is_frozen = True
            await until(lambda: state_of(watcher) == "failing", "failing", 70)
            for _ in range(200):
                assert state_and_reason(watcher) == ("failing", "is the zone frozen?")
                await asyncio.sleep(1)
            nodes.server.is_frozen = False
            await until(nodes.is_synced, "thawed", 35)

    assert len(run_pushers(scenario).server.updates) == 1


def test_failover_reaches_a_thawed_zone() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.server.is_frozen = True
        await until(lambda: not nodes.is_synced(), "failing", 70)
        nodes.log.vote("192.0.2.1", up=False)
        await asyncio.sleep(100)
        nodes.server.is_frozen = False
        await until(nodes.is_synced, "thawed", 35)

    assert len(run_pushers(scenario).server.rdatas()) == 2


def test_each_name_is_proved_once_and_then_one_with_each_full_reading() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        nodes.log.do(*(PutService(service("192.0.2.1", fqdn=from_text(f"s{n}", ZONE))) for n in range(39)))
        await until(nodes.is_synced, "synced")
        assert set(Counter(nodes.server.proofs).values()) == {1}
        assert len(nodes.server.proofs) == 40

        nodes.server.proofs.clear()
        await asyncio.sleep(605)
        assert len(nodes.server.proofs) == len(set(nodes.server.proofs)) == 10

    run_pushers(scenario)


@pytest.mark.parametrize("has_fence", [False, True])
def test_only_what_a_failover_changes_is_proved(has_fence: bool) -> None:
    """A key may be limited to these records, and must not cause a warning then."""
    disabled = [rrset("www", "TXT", "text"), rrset("mail", "A", "192.0.2.25")]
    log = Log(
        PutService(service("192.0.2.1")),
        ChangeZone(ZONE, tuple(PutRRset(structs.replace(record, disabled=True)) for record in disabled)),
        TARGET.put(target(records="all", ownership="name", fence=has_fence)),
        zones=True,
    )
    nodes = run_pushers(lambda nodes: until(nodes.is_synced, "synced"), log)
    assert nodes.server.proofs == ([WWW, from_text("_quorumdns", ZONE)] if has_fence else [WWW])


def test_warning_about_a_refused_failover_ends_with_its_service() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        nodes.server.put(rrset("shop", "A", "192.0.2.9", ttl=5))
        nodes.server.refused = {SHOP}
        nodes.log.do(PutService(service("192.0.2.9", fqdn=SHOP, ttl=5)))
        await until(lambda: state_of(nodes.pushers[SECOND]) == "partial", "reported")
        nodes.log.do(DeleteService(SHOP, keep_records=True))
        await asyncio.sleep(1)
        assert len(nodes.attempts) < 10  # the retries back off in the meantime
        await until(nodes.is_synced, "synced", 70, every_s=1)

    run_pushers(scenario)


def test_full_reading_drops_the_queued_proof_of_a_deleted_service(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        times = watch_calls(monkeypatch, "prove_writes", delay_s=1)
        nodes.log.do(PutService(service("192.0.2.9", fqdn=SHOP)))
        await until(lambda: times, "proving")
        nodes.server.put(rrset("mail", "A", "192.0.2.25"))  # the new serial causes a full reading
        nodes.log.do(DeleteService(SHOP))
        await until(nodes.is_synced, "deleted")

    assert SHOP not in run_pushers(scenario).server.proofs


def test_deleted_services_have_no_turn_among_the_proofs() -> None:
    """Otherwise a frozen zone would go unnoticed for one more full reading with each of them."""

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.log.do(PutService(service("192.0.2.9", fqdn=SHOP)), DeleteService(WWW))
        await until(nodes.is_synced, "replaced")
        nodes.server.is_frozen = True
        await until(lambda: not nodes.is_synced(), "failing", 70, every_s=1)

    run_pushers(scenario)


def test_refused_proofs_do_not_stop_those_of_other_names() -> None:
    names = {from_text(f"s{number}", ZONE) for number in range(AT_ONCE + 1)}

    async def scenario(nodes: PusherNodes) -> None:
        nodes.server.refused = names
        for name in names:
            nodes.server.put(structs.replace(rrset("www", "A", "192.0.2.9", ttl=5), name=name))
        await until(nodes.reports, "reported")

    services = [PutService(service("192.0.2.9", fqdn=name, ttl=5)) for name in sorted(names)]
    assert run_pushers(scenario, Log(*services, TARGET.put(target()))).reports()[0].failed == len(names)


def test_warning_stays_if_a_failover_interrupts_the_next_proof(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(nodes: PusherNodes) -> None:
        nodes.server.put(rrset("shop", "A", "192.0.2.9", ttl=5))
        nodes.server.refused = {SHOP}
        nodes.log.do(PutService(service("192.0.2.9", fqdn=SHOP, ttl=5)))
        await until(nodes.reports, "reported")
        nodes.server.put(rrset("mail", "A", "192.0.2.25"))  # the new serial causes a full reading
        times = watch_calls(monkeypatch, "prove_writes", delay_s=1)
        await until(lambda: times, "proving")
        nodes.log.vote("192.0.2.1", up=False)
        await asyncio.sleep(3)

    assert {report.failed for report in run_pushers(scenario).reports()} == {1}


@pytest.mark.parametrize("fqdn", [WWW, SHOP], ids=["www", "shop"])
def test_first_failover_after_a_thaw_succeeds_whichever_proof_was_refused(fqdn: Name) -> None:
    async def main() -> None:
        log = with_target("192.0.2.1", "192.0.2.2")
        log.do(PutService(service("192.0.2.1", "192.0.2.2", fqdn=SHOP)))
        nodes = PusherNodes(log, MemoryServer())
        async with nodes.running(FIRST):
            await until(nodes.is_synced, "synced")
            nodes.server.is_frozen = True
            await until(lambda: False in nodes.attempts, "a proof is refused", 70, every_s=1)
            nodes.server.is_frozen = False
            nodes.attempts.clear()
            log.vote("192.0.2.1", up=False, fqdn=fqdn)
            await until(lambda: nodes.attempts, "tried", every_s=1)
        assert all(nodes.attempts)

    run_virtually(main())


@pytest.mark.parametrize(("type_", "address"), [("A", "192.0.2.9"), ("AAAA", "2001:db8::9")])
def test_name_that_the_key_may_not_change_is_reported_although_it_is_right(type_: str, address: str) -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.server.put(rrset("shop", type_, address, ttl=5))
        nodes.server.refused = {SHOP}
        nodes.log.do(PutService(service(address, fqdn=SHOP, ttl=5)))
        await until(lambda: state_of(nodes.pushers[SECOND]) == "partial", "reported", 1)
        assert state_and_reason(nodes.pushers[SECOND])[1].startswith("a failover would be refused: shop.")
        assert find_problems(nodes) == [("push_partial", "warning")]

        nodes.server.refused = set()
        await until(nodes.is_synced, "allowed", 65)

    run_pushers(scenario)


@pytest.mark.parametrize("had_name", [False, True])
def test_undo_removes_only_a_name_that_the_push_created(had_name: bool) -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        if had_name:
            nodes.server.put(rrset("shop", "AAAA", "2001:db8::9", ttl=5))
        index = nodes.log.do(PutService(service("192.0.2.9", "2001:db8::9", fqdn=SHOP, ttl=5))).result.index
        await until(nodes.is_synced, "pushed")

        entry = find_entry(nodes.log.state.audit, index)
        assert entry is not None
        plan = plan_undo(nodes.log.state, entry, lambda: None)
        assert plan.steps == (() if had_name else (DeleteService(SHOP, index),))
        assert ("--keep-records" in str(plan.differences)) == had_name

    run_pushers(scenario)


@pytest.mark.parametrize("history", ["created", "replaced", "repaired"])
def test_undo_knows_whether_the_target_had_a_name_that_we_own(history: str) -> None:
    """It had one even if the push has deleted its only record, or if somebody deletes ours later."""

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        if history != "created":
            nodes.server.put(rrset("shop", "AAAA", "2001:db8::9"))
        index = nodes.log.do(PutService(service("192.0.2.9", fqdn=SHOP))).result.index
        await until(nodes.is_synced, "pushed")
        if history == "repaired":
            nodes.server.rrsets.clear()
            nodes.pushers[FIRST].refresh("far")
            await asyncio.sleep(1)

        entry = find_entry(nodes.log.state.audit, index)
        assert entry is not None
        assert bool(plan_undo(nodes.log.state, entry, lambda: None).steps) == (history == "created")

    run_pushers(scenario, with_target("192.0.2.1", ownership="name"))


def test_warning_about_the_negative_ttl_follows_the_soa_of_the_target() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        def warning() -> str:
            return describe_long_denial(nodes.log.state, nodes.log.state.services[WWW], lambda _zone: False)

        nodes.server.negative_ttl = 3600
        await until(warning, "warned")
        assert "the push target far lets resolvers cache that for 3600 s" in warning()
        nodes.server.negative_ttl = 5
        await until(lambda: not warning(), "cleared", 70)

    run_pushers(scenario)


def test_negative_ttl_stays_known_until_it_is_read_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """Neither a check of the serial nor a failed reading of the SOA may end the warning."""

    async def scenario(nodes: PusherNodes) -> None:
        nodes.server.negative_ttl = 3600
        await until(nodes.is_synced, "synced")
        times = watch_calls(monkeypatch, "negative_ttl", error=PushError("retryable", "silent", "no response"))
        await until(lambda: times, "read again", 70, every_s=1)
        await asyncio.sleep(1)

    assert {report.negative_ttls for report in run_pushers(scenario).reports()} == {((ZONE, 3600),)}


@pytest.mark.parametrize("had_name", [False, True])
def test_undo_of_a_plain_record_on_a_target_of_whole_zones(had_name: bool) -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        record = rrset("shop", "A", "192.0.2.9")
        if had_name:
            nodes.server.put(record)
        index = nodes.log.do(ChangeZone(ZONE, (PutRRset(record),))).result.index
        await until(nodes.is_synced, "pushed")

        entry = find_entry(nodes.log.state.audit, index)
        assert entry is not None
        assert bool(plan_undo(nodes.log.state, entry, lambda: None).steps) != had_name

    run_pushers(scenario, Log(TARGET.put(target(records="all")), zones=True))


def test_failover_does_not_wait_for_a_proof(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        proving = asyncio.Event()

        async def prove_slowly(*_: object) -> dict[object, object]:
            proving.set()
            return await asyncio.sleep(6, {})

        monkeypatch.setattr(MemoryClient, "prove_writes", prove_slowly)
        await proving.wait()
        nodes.log.vote("192.0.2.1", up=False)
        assert await until(lambda: len(nodes.server.rdatas()) == 2, "withdrawn") < 0.3

    run_pushers(scenario)


def test_refused_proof_does_not_make_the_pusher_delete_a_name_again() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        nodes.log.do(PutService(service("192.0.2.9", fqdn=SHOP)))
        await until(nodes.is_synced, "synced")
        nodes.server.refused = {WWW}
        await until(lambda: state_of(nodes.pushers[SECOND]) == "partial", "reported", 200)
        nodes.log.do(DeleteService(SHOP))
        await asyncio.sleep(10)
        nodes.server.put(rrset("shop", "A", "192.0.2.9"))
        await asyncio.sleep(200)

    assert run_pushers(scenario).server.rdatas(SHOP)


def test_nodes_that_do_not_see_each_other_report_rarely() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.pushers[SECOND]._reachable = lambda: {THIRD}
        nodes.server.unreachable_for = {SECOND, THIRD}
        nodes.pushers[THIRD]._reachable = lambda: {SECOND}
        await asyncio.sleep(600)

    assert len(run_pushers(scenario).reports()) <= 45


def test_warning_about_a_deleted_service_ends_at_once() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        nodes.server.put(rrset("shop", "A", "192.0.2.9", ttl=5))
        nodes.server.refused = {SHOP}
        nodes.log.do(PutService(service("192.0.2.9", fqdn=SHOP, ttl=5)))
        await asyncio.sleep(305)  # the retries are a minute apart by now
        assert state_of(nodes.pushers[SECOND]) == "partial"
        nodes.log.do(DeleteService(SHOP, keep_records=True))
        await until(nodes.is_synced, "synced", 0.5)

    run_pushers(scenario)
