"""Assignment of nodes to push targets, retries and reports, in virtual time."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from node.config.tsig import TsigSecret
from node.health.service import Endpoint
from node.push import delivery
from node.push.delivery import TTL_OPEN
from node.push.desired_rrsets import Key
from node.push.errors import PushError
from node.push.settings import PusherSettings
from node.state.apply.push_targets import TARGET
from node.state.exposure import find_exposure
from node.state.model.command import ChangeZone, Command, DeleteService, PutEndpoint, PutService, PutZone
from node.state.model.command_types import PushedOver, PutRRset, ReportPush, Target
from node.state.removed_records import REMOVED_RECORDS_MAX
from node.zone.name import from_text
from node.zone.rrset import RRset
from raft.proposal import NotCommitted, Outcome
from tests.support.push.memory_target import (
    NODES,
    SETTINGS,
    TXT,
    WWW,
    ZONE,
    A,
    Log,
    MemoryClient,
    MemoryServer,
    addresses,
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
from tests.support.state.restore import restore


def test_only_assigned_node_pushes() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        assert addresses("192.0.2.1", "192.0.2.2", "192.0.2.3") == nodes.server.rdatas()
        nodes.log.vote("192.0.2.1", up=False)
        took_s = await until(lambda: len(nodes.server.rdatas()) == 2, "withdrawn")
        assert took_s < 0.1
        await asyncio.sleep(20)

    nodes = run_pushers(scenario)
    assert nodes.server.updates == [(FIRST, 1), (FIRST, 1)]
    assert [(each.node, each.ok) for each in nodes.reports()] == [(FIRST, True), (FIRST, True)]


def test_next_node_pushes_after_failure() -> None:
    """It stays assigned."""

    async def scenario(nodes: PusherNodes) -> None:
        nodes.server.unreachable_for = {FIRST}
        assert await until(lambda: nodes.server.updates, "pushed by another") < 8
        nodes.log.vote("192.0.2.1", up=False)
        assert await until(lambda: len(nodes.server.updates) == 2, "pushed again") < 0.1

    nodes = run_pushers(scenario)
    assert [node for node, _ in nodes.server.updates] == [SECOND, SECOND]


def test_next_node_waits_for_silent_assigned_node() -> None:
    log = with_target("192.0.2.1")

    async def main() -> None:
        nodes = PusherNodes(log, MemoryServer())
        async with nodes.running(SECOND, THIRD):
            assert 2.5 < await until(lambda: nodes.server.updates, "taken over") < 4.5
        assert [node for node, _ in nodes.server.updates] == [SECOND]

    run_virtually(main())


def test_next_node_does_not_wait_for_unreachable_node() -> None:
    async def main() -> None:
        nodes = PusherNodes(with_target("192.0.2.1"), MemoryServer())
        nodes.reachable = {SECOND, THIRD}
        async with nodes.running(SECOND, THIRD):
            assert await until(lambda: nodes.server.updates, "taken over") < 0.5

    run_virtually(main())


def test_node_without_quorum_does_not_push() -> None:
    """It needs a read index before each push."""

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.without_quorum = {FIRST, SECOND, THIRD}
        nodes.log.vote("192.0.2.1", up=False)
        await asyncio.sleep(60)
        assert len(nodes.server.updates) == 1
        assert len(nodes.reports()) == 1
        nodes.without_quorum = {FIRST}
        nodes.reachable = {SECOND, THIRD}
        await until(lambda: len(nodes.server.updates) == 2, "pushed by the majority")
        assert nodes.server.updates[1][0] == SECOND

    run_pushers(scenario)


def test_target_converges_soon_after_outage() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        before = len(nodes.reports())
        nodes.server.unreachable_for = set(NODES)
        for number in range(30):
            nodes.log.vote("192.0.2.1", up=number % 2 == 1)
            await asyncio.sleep(100)
        assert state_of(nodes.pushers[THIRD]) == "failing"
        assert len(nodes.reports()) - before <= len(NODES)
        nodes.log.vote("192.0.2.2", up=False)
        nodes.server.unreachable_for = set()
        assert await until(nodes.is_synced, "synced again") <= 31
        assert addresses("192.0.2.1", "192.0.2.3") == nodes.server.rdatas()

    run_pushers(scenario)


def test_changes_by_others_are_repaired() -> None:
    """Their own records are kept."""

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.server.put(rrset("www", "A", "192.0.2.1", "198.51.100.7"))
        complete = addresses("192.0.2.1", "192.0.2.2", "192.0.2.3", "198.51.100.7")
        assert await until(lambda: nodes.server.rdatas() == complete, "repaired") < 12
        await asyncio.sleep(1)  # the repair is reported, as resolvers may have what was there before
        entries = len(nodes.log.entries)
        await asyncio.sleep(300)
        assert len(nodes.log.entries) == entries

    run_pushers(scenario)


@pytest.mark.parametrize(
    ("found_ttl", "minimum_ttl", "waited_ttl"), [(3600, 0, 3600), (300, 300, 300), (TTL_OPEN, 0, 77)]
)
def test_waits_use_the_ttl_that_the_target_gave(
    monkeypatch: pytest.MonkeyPatch, found_ttl: int, minimum_ttl: int, waited_ttl: int
) -> None:
    async def read_minimum(*_: object) -> int:
        return minimum_ttl

    monkeypatch.setattr(MemoryClient, "minimum_ttl", read_minimum)
    monkeypatch.setattr(MemoryClient, "open_ttl", 77)
    nodes = PusherNodes(with_target("192.0.2.1", "192.0.2.2"), MemoryServer())
    nodes.server.put(replace(rrset("www", "A", "192.0.2.1", "192.0.2.2"), ttl=found_ttl))

    async def main() -> None:
        async with nodes.running():
            await until(nodes.is_synced, "synced")
            nodes.log.vote("192.0.2.1", False)
            await until(nodes.is_synced, "synced")

    run_virtually(main())
    assert find_exposure(nodes.log.state, "192.0.2.1").former[0].ttl == waited_ttl


def test_min_interval_merges_changes() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        for number in range(50):
            nodes.log.do(PutEndpoint(WWW, Endpoint(f"192.0.2.{100 + number}")))
            await asyncio.sleep(0.1)
        await until(lambda: len(nodes.server.rdatas()) == 53, "all there")

    nodes = run_pushers(scenario, with_target("192.0.2.1", "192.0.2.2", "192.0.2.3", min_interval_ms=10_000))
    assert len(nodes.server.updates) <= 2


def test_target_is_never_empty() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        for number in range(60):
            nodes.log.vote(f"192.0.2.{1 + number % 3}", up=number % 2 == 0)
            await asyncio.sleep(0.003 * (number % 7))
        await until(nodes.is_synced, "synced")

    nodes = run_pushers(scenario)
    assert all(each[(WWW, A)].rdatas for each in nodes.server.history)


SHOP = from_text("shop.example.org")
FENCE = (delivery.sentinel_name(ZONE), TXT)


def with_two_services() -> Log:
    log = with_target("192.0.2.1", "192.0.2.2", "192.0.2.3")
    log.do(PutService(service("192.0.2.8", "192.0.2.9", fqdn=SHOP)))
    return log


def test_refused_name_does_not_stop_others() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        nodes.server.refused = {WWW}
        await until(lambda: state_of(nodes.pushers[THIRD]) == "partial", "reported")
        assert "www.example.org. A: may the key" in state_and_reason(nodes.pushers[THIRD])[1]
        ((_, change),) = (await nodes.pushers[THIRD].diff("far")).changes
        assert change.name == WWW
        assert [each.kind for each in nodes.log.state.events.values() if each.kind.startswith("push.")] == [
            "push.partially_failed"
        ]
        nodes.log.vote("192.0.2.8", up=False, fqdn=SHOP)
        assert await until(lambda: nodes.server.rdatas(SHOP) == addresses("192.0.2.9"), "the other one") < 0.1
        entries = len(nodes.log.entries)
        await asyncio.sleep(600)
        assert entries >= len(nodes.log.entries) - 1
        nodes.server.refused = set()
        assert await until(lambda: len(nodes.server.rdatas()) == 3, "accepted after all") < 61
        await until(nodes.is_synced, "synced")

    nodes = run_pushers(scenario, with_two_services())
    assert nodes.server.refusals < 40


def test_refused_deletion_is_repeated() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.server.refused = {WWW}
        nodes.log.do(DeleteService(WWW))
        nodes.log.vote("192.0.2.8", up=False, fqdn=SHOP)
        await until(lambda: nodes.server.rdatas(SHOP) == addresses("192.0.2.9"), "the other one")
        await asyncio.sleep(100)
        assert len(nodes.server.rdatas()) == 3
        nodes.server.refused = set()
        await until(lambda: not nodes.server.rdatas(), "taken away")
        await until(nodes.is_synced, "synced")

    run_pushers(scenario, with_two_services())


def test_missing_zone_does_not_stop_others() -> None:
    other = from_text("example.net")
    log = with_target("192.0.2.1", zones=(ZONE, other))
    moved = msgspec.structs.replace(service("192.0.2.9", fqdn=from_text("www.example.net")), zone=other)
    log.do(PutZone(other, SETTINGS), PutService(moved))

    async def scenario(nodes: PusherNodes) -> None:
        nodes.server.refused = {other}
        await until(lambda: nodes.server.rdatas() == addresses("192.0.2.1"), "the other zone")
        await until(lambda: state_of(nodes.pushers[THIRD]) == "partial", "reported")
        assert "zone example.net." in state_and_reason(nodes.pushers[THIRD])[1]
        assert nodes.server.rdatas(moved.fqdn) == ()
        nodes.server.refused = set()
        await until(lambda: nodes.server.rdatas(moved.fqdn) == addresses("192.0.2.9"), "created there")
        await until(nodes.is_synced, "synced")

    run_pushers(scenario, log)


def test_deleted_service_is_removed_from_target() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.server.put(rrset("www", "A", "192.0.2.1", "192.0.2.2", "192.0.2.3", "198.51.100.7"))
        nodes.log.do(DeleteService(WWW))
        await until(lambda: nodes.server.rdatas() == addresses("198.51.100.7"), "cleaned")

    run_pushers(scenario)


def test_lost_report_is_repeated() -> None:
    """Without another push."""

    async def main() -> None:
        nodes = PusherNodes(with_target("192.0.2.1"), MemoryServer())
        pusher = nodes.pushers[FIRST]
        real = pusher._propose
        failures = [True, True]

        async def propose(command: Command) -> Outcome:
            return (
                NotCommitted("no-leader", "no leader") if failures and failures.pop() else await real(command)
            )

        pusher._propose = propose
        async with nodes.running(FIRST):
            await until(lambda: nodes.log.delivered() > 0, "reported")
            assert len(nodes.server.updates) == 1

    run_virtually(main())


def test_lost_report_is_repeated_without_the_target() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        pusher = nodes.pushers[FIRST]
        propose = pusher._propose

        async def lose_report(command: Command) -> Outcome:
            pusher._propose = propose
            nodes.server.unreachable_for = set(NODES)
            return NotCommitted("refused", "lost")

        pusher._propose = lose_report
        await until(nodes.reports, "reported")
        assert nodes.reports()[0].detail == "delivered earlier"

    run_pushers(scenario)


def test_push_reads_only_the_changed_rrset() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.server.reads = 0
        nodes.log.do(PutService(service("192.0.2.9", fqdn=from_text("mail", ZONE))))
        await until(lambda: len(nodes.reports()) == 2, "pushed")
        assert nodes.server.reads == 2  # before and after the change

    run_pushers(scenario)


def test_new_and_deleted_targets() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.log.do(TARGET.put(target("second")))
        await until(lambda: nodes.log.delivered("second") > 0, "the second synced")
        nodes.log.do(TARGET.delete("far"), TARGET.delete("second"))
        nodes.log.vote("192.0.2.1", up=False)
        await asyncio.sleep(30)
        assert nodes.pushers[FIRST].progress() == ()
        assert len(nodes.server.updates) == 1

    run_pushers(scenario)


def test_new_server_of_target_gets_all_records() -> None:
    """Even if its zone has the serial that the old server would have."""
    other = MemoryServer()

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        other.number = nodes.server.number + 1
        for node, pusher in nodes.pushers.items():
            pusher._create_client = lambda each, _settings, node=node: (
                other if each.server == "192.0.2.54:53" else nodes.server
            ).client_for(node)
        nodes.log.vote("192.0.2.1", up=False)
        await asyncio.sleep(0.005)
        nodes.log.do(TARGET.put(target(server="192.0.2.54:53")))
        assert await until(lambda: other.rdatas() and other.rdatas(SHOP), "filled") < 1

    run_pushers(scenario, with_two_services())


@pytest.mark.parametrize(
    "fields", [{"zones": ()}, {"records": "all"}, {"ownership": "name"}, {"fence": True}], ids=str
)
def test_changed_target_gets_the_same_records_as_a_new_one(fields: dict[str, Any]) -> None:
    other_zone = from_text("example.net")
    other_service = replace(service("192.0.2.9", fqdn=from_text("www", other_zone)), zone=other_zone)

    def push_in_turn(*definitions: Target) -> dict[Key, RRset]:
        async def scenario(nodes: PusherNodes) -> None:
            nodes.server.put(rrset("www", "A", "198.51.100.7"))
            for definition in definitions:
                nodes.log.do(TARGET.put(definition))
                await until(nodes.is_synced, "synced")

        log = Log(PutService(service("192.0.2.1")), zones=True)
        log.do(ChangeZone(ZONE, (PutRRset(rrset("mail", "A", "192.0.2.25")),)))
        log.do(PutZone(other_zone, SETTINGS), PutService(other_service))
        rrsets = run_pushers(scenario, log).server.rrsets
        if FENCE in rrsets:  # the number of the plan depends on the length of the log
            rrsets[FENCE] = replace(rrsets[FENCE], rdatas=())
        return rrsets

    old = target()
    new = target(**fields)
    assert push_in_turn(old) != push_in_turn(new) == push_in_turn(old, new)


def test_restored_cluster_gets_past_its_own_fence() -> None:
    """Its log indexes start over, so they are lower than the plan that the target has."""

    async def fail_and_recover(nodes: PusherNodes) -> None:
        for is_up in (False, True) * 10:
            nodes.log.vote("192.0.2.1", up=is_up)
        await until(nodes.is_synced, "synced")

    nodes = run_pushers(fail_and_recover, with_target("192.0.2.1", "192.0.2.2", fence=True))
    log = Log()
    log.state = replace(restore(nodes.log.state).state, members=log.state.members)
    log.vote("192.0.2.1", up=False)
    assert log.state.index < delivery.plan_of(nodes.server.rrsets[FENCE])

    async def main() -> None:
        async with PusherNodes(log, nodes.server).running():
            await until(lambda: nodes.server.rdatas() == addresses("192.0.2.2"), "withdrawn")

    run_virtually(main())


@pytest.mark.parametrize("limited_call", ["serial", "read", "replace"])
def test_node_waits_as_long_as_the_provider_asks(monkeypatch: pytest.MonkeyPatch, limited_call: str) -> None:
    """New changes do not shorten the wait."""

    async def refuse(*_: object) -> None:
        monkeypatch.undo()
        raise PushError("retryable", "rate", "too many requests", retry_after_s=45)

    async def main() -> None:
        nodes = PusherNodes(with_target("192.0.2.1", "192.0.2.2"), MemoryServer())
        async with nodes.running(FIRST):
            await until(nodes.reports, "failed")
            nodes.log.vote("192.0.2.1", up=False)
            assert 44 < await until(nodes.is_synced, "synced") < 46
        assert nodes.attempts == [False, True]

    monkeypatch.setattr(MemoryClient, limited_call, refuse)
    run_virtually(main())


def test_node_without_key_is_replaced() -> None:
    async def main() -> None:
        nodes = PusherNodes(with_target("192.0.2.1"), MemoryServer())

        def without_key(_target: Any, _settings: Any) -> Any:
            raise PushError("permanent", "no-key", 'this node has no TSIG key "push"')

        nodes.pushers[FIRST]._create_client = without_key
        async with nodes.running():
            await until(lambda: nodes.server.updates, "taken over")
            assert [node for node, _ in nodes.server.updates] == [SECOND]
            attempts = dict(nodes.log.state.deliveries["far"].attempts)
            assert "TSIG key" in attempts[FIRST].detail

    run_virtually(main())


def test_reloaded_key_is_used_at_once() -> None:
    async def main() -> None:
        nodes = PusherNodes(with_target("192.0.2.1", tsig="push"), MemoryServer())
        pusher = nodes.pushers[FIRST]

        def with_key(_target: Any, settings: PusherSettings) -> Any:
            if "push" not in settings.tsig:
                raise PushError("permanent", "no-key", 'this node has no TSIG key "push"')
            return nodes.server.client_for(FIRST)

        pusher._create_client = with_key
        nodes.reachable = {FIRST}
        async with nodes.running(FIRST):
            await until(lambda: state_of(pusher) == "failing", "failing")
            pusher.reload(PusherSettings(tsig={"push": TsigSecret("hmac-sha256", "c2VjcmV0")}))
            assert await until(nodes.is_synced, "synced") < 0.1

    run_virtually(main())


def test_diff() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.server.put(rrset("www", "A", "192.0.2.1"))
        ((_, change),) = (await nodes.pushers[THIRD].diff("far")).changes
        assert change.after is not None
        assert addresses("192.0.2.1", "192.0.2.2", "192.0.2.3") == change.after.rdatas
        assert addresses("192.0.2.1") == nodes.server.rdatas()
        assert await nodes.pushers[THIRD].diff("nothing") == ([], [])

    run_pushers(scenario, serial_every_s=3600, verify_every_s=3600)


def test_diff_lists_other_addresses() -> None:
    """Also of a family that the service lacks, but not at other names."""

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.server.put(rrset("www", "A", "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.9"))
        nodes.server.put(rrset("www", "AAAA", "2001:db8::9"))
        nodes.server.put(rrset("mail", "A", "192.0.2.8"))
        comparison = await nodes.pushers[THIRD].diff("far")
        listed = [other.rdatas for _, other in comparison.other_addresses]
        assert listed == [addresses("192.0.2.9"), rrset("www", "AAAA", "2001:db8::9").rdatas]

    run_pushers(scenario, serial_every_s=3600, verify_every_s=3600)


def test_diff_without_records_contacts_the_target() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        assert await nodes.pushers[THIRD].diff("far") == ([], [])
        nodes.server.unreachable_for = {THIRD}
        with pytest.raises(PushError, match="does not answer"):
            await nodes.pushers[THIRD].diff("far")

    run_pushers(scenario, Log(TARGET.put(target(zones=(ZONE,)))))


def test_refresh() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.server.put(rrset("www", "A", "192.0.2.1"))
        assert nodes.pushers[THIRD].refresh("far")
        assert await until(lambda: len(nodes.server.rdatas()) == 3, "repaired") < 1
        assert not nodes.pushers[THIRD].refresh("nothing")

    run_pushers(scenario, serial_every_s=3600, verify_every_s=3600)


@pytest.mark.parametrize("error", [RuntimeError("a bug"), OSError("no sockets left")])
def test_push_is_repeated_after_exception(error: Exception) -> None:
    async def main() -> None:
        nodes = PusherNodes(with_target("192.0.2.1"), MemoryServer())
        errors = [error, error]
        make = nodes.pushers[FIRST]._create_client

        def crash(*arguments: Any) -> Any:
            if errors:
                raise errors.pop()
            return make(*arguments)

        nodes.pushers[FIRST]._create_client = crash
        async with nodes.running(FIRST):
            await until(lambda: nodes.log.delivered() > 0, "delivered after all")

    run_virtually(main())


def test_many_refused_names_do_not_delay_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(delivery, "REFUSED_MAX", 20)
    names = [from_text(f"a{number:03}", ZONE) for number in range(100)]
    log = with_two_services()
    log.do(*(PutService(service("192.0.2.1", fqdn=name)) for name in names))

    async def scenario(nodes: PusherNodes) -> None:
        nodes.server.refused = set(names)
        await until(lambda: nodes.server.rdatas(SHOP), "the other one")
        await until(lambda: state_of(nodes.pushers[THIRD]) == "partial", "reported")
        assert len(names) == nodes.log.state.deliveries["far"].failed
        nodes.log.vote("192.0.2.8", up=False, fqdn=SHOP)
        assert await until(lambda: nodes.server.rdatas(SHOP) == addresses("192.0.2.9"), "changed") < 1
        assert state_of(nodes.pushers[THIRD]) == "partial"
        nodes.server.refused = set()
        await until(nodes.is_synced, "synced", 120)

    run_pushers(scenario, log)


CHANGES = 60


def test_long_outage_of_target_writes_few_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.push.pusher._POLL_S", 60.0)

    async def scenario(team: PusherNodes) -> None:
        await until(team.is_synced, "synced")
        reports = len(team.reports())
        entries = len(team.log.entries)
        team.server.unreachable_for = set(NODES)
        expected = 0
        for number in range(CHANGES):
            name = from_text(f"s{number % 40}", ZONE)
            team.log.do(PutService(service("192.0.2.7", fqdn=name)), DeleteService(name))
            team.log.do(PutEndpoint(from_text("www", ZONE), Endpoint("192.0.2.1", weight=number % 7 + 1)))
            expected += 3
            await asyncio.sleep(300)
        delivery = team.log.state.deliveries["far"]
        assert len(team.reports()) - reports <= len(NODES)
        assert len(team.log.entries) - entries <= expected + len(NODES)
        assert len(delivery.removed_records) <= REMOVED_RECORDS_MAX
        assert len(msgspec.msgpack.encode(delivery)) < 100 * CHANGES
        team.server.unreachable_for = set()
        await until(team.is_synced, "synced again", limit_s=180)
        assert addresses("192.0.2.1", "192.0.2.2", "192.0.2.3") == team.server.rdatas()
        assert {name for name, type_ in team.server.rrsets if type_ == A} == {from_text("www", ZONE)}
        assert team.log.state.deliveries["far"].removed_records == ()

    run_pushers(scenario, retry_max_s=120.0)


def test_progress_can_be_read_in_a_thread() -> None:
    """The API shows the target when the condition of a large write fails, and builds that response in a thread."""

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.server.unreachable_for = set(NODES)
        nodes.log.vote("192.0.2.1", up=False)
        await asyncio.sleep(5)
        with ThreadPoolExecutor() as pool:
            (progress,) = pool.submit(nodes.pushers[FIRST].progress).result()
        assert pytest.approx(progress.behind_s, abs=1) == 5

    run_pushers(scenario)


@pytest.mark.parametrize("slow_call", ["read", "replace"])
def test_slow_node_does_not_undo_a_newer_push(monkeypatch: pytest.MonkeyPatch, slow_call: str) -> None:
    """It sends nothing after a slow read. After a slow message, which an API takes without conditions, it repairs."""
    original = getattr(MemoryClient, slow_call)
    slow_nodes = set()

    async def call(client: MemoryClient, zone: Any, items: Any) -> Any:
        if client.node in slow_nodes:
            slow_nodes.clear()
            await asyncio.sleep(20)
            if slow_call == "replace":
                items = [
                    msgspec.structs.replace(item, before=client.server.rrsets.get(item.key)) for item in items
                ]
        return await original(client, zone, items)

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        slow_nodes.add(FIRST)
        nodes.log.vote("192.0.2.1", up=False)
        await asyncio.sleep(1)
        nodes.log.vote("192.0.2.1", up=True)
        nodes.log.vote("192.0.2.2", up=False)
        await asyncio.sleep(21)
        assert addresses("192.0.2.1", "192.0.2.3") == nodes.server.rdatas()

    monkeypatch.setattr(MemoryClient, slow_call, call)
    nodes = run_pushers(scenario, serial_every_s=600.0, verify_every_s=600.0)
    assert len(nodes.server.updates) == {"read": 2, "replace": 4}[slow_call]


def test_node_that_was_cut_off_repairs_its_late_push(monkeypatch: pytest.MonkeyPatch) -> None:
    original = MemoryClient.replace
    slow_nodes = set()

    async def replace(client: MemoryClient, zone: Any, items: Any) -> Any:
        if client.node in slow_nodes:
            slow_nodes.clear()
            await asyncio.sleep(20)
            items = [msgspec.structs.replace(item, before=client.server.rrsets.get(item.key)) for item in items]
            await original(client, zone, items)
            raise PushError("retryable", "timeout", "the response is lost")
        return await original(client, zone, items)

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        slow_nodes.add(FIRST)
        nodes.log.vote("192.0.2.1", up=False)
        await asyncio.sleep(1)
        nodes.without_quorum.add(FIRST)
        nodes.log.vote("192.0.2.1", up=True)
        nodes.log.vote("192.0.2.2", up=False)
        await asyncio.sleep(30)
        nodes.without_quorum.clear()
        await asyncio.sleep(120)
        assert addresses("192.0.2.1", "192.0.2.3") == nodes.server.rdatas()

    monkeypatch.setattr(MemoryClient, "replace", replace)
    run_pushers(scenario, serial_every_s=600.0, verify_every_s=600.0)


def test_removal_of_most_addresses_is_pushed() -> None:
    all_addresses = [f"192.0.2.{number}" for number in range(1, 9)]

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.log.do(PutService(service("192.0.2.1")))
        await until(lambda: nodes.server.rdatas() == addresses("192.0.2.1"), "seven addresses are removed")

    run_pushers(scenario, with_target(*all_addresses))


def test_large_push_prolongs_only_the_waits_for_its_servers() -> None:
    former = tuple(
        PushedOver(ZONE, WWW, A, bytes((10, 0, *divmod(number, 256))), 3600) for number in range(400)
    )
    log = with_target("192.0.2.1")
    log.do(ReportPush("far", FIRST, log.state.index, ok=True, former=former))
    assert [row.ttl for row in find_exposure(log.state, "10.0.0.1").former] == [3600]
    assert find_exposure(log.state, "198.51.100.7").former == []


def test_reload_retries_a_failing_target_without_a_new_secret() -> None:
    async def main() -> None:
        nodes = PusherNodes(with_target("192.0.2.1"), MemoryServer(), retry_first_s=20)
        nodes.reachable = {FIRST}
        nodes.server.unreachable_for = {FIRST}
        async with nodes.running(FIRST):
            await until(nodes.reports, "failed")
            nodes.server.unreachable_for = set()
            nodes.pushers[FIRST].reload(PusherSettings())
            assert await until(nodes.is_synced, "synced") < 0.1
        assert nodes.attempts == [False, True]

    run_virtually(main())


def test_unrelated_reload_during_a_push_keeps_a_refused_name_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each change of a receiver, a TSIG key or another target reloads the settings."""
    app = from_text("app", ZONE)
    log = with_target("192.0.2.1", "192.0.2.2")
    log.do(PutService(service("192.0.2.9", fqdn=app)))

    async def scenario(nodes: PusherNodes) -> None:
        pusher = nodes.pushers[FIRST]
        nodes.server.refused = {app}
        await until(lambda: nodes.server.refusals >= 3, "refused again")
        updates = watch_calls(monkeypatch, "replace", delay_s=0.2)
        log.vote("192.0.2.1", up=False)
        await until(lambda: updates, "the failover is on its way")
        pusher.reload(PusherSettings())
        await asyncio.sleep(1)
        assert state_of(pusher) == "partial"

    run_pushers(scenario, log, retry_first_s=4)


def test_wait_for_a_refused_name_doubles() -> None:
    async def main() -> None:
        nodes = PusherNodes(with_target("192.0.2.1"), MemoryServer())
        async with nodes.running(FIRST):
            await asyncio.sleep(2)  # nothing is verified or retried in the first moments after a start
            nodes.server.refused = {WWW}
            nodes.log.do(PutService(service("192.0.2.2")))
            waits_s = [
                await until(lambda count=count: nodes.server.refusals > count, "refused") for count in range(4)
            ]
        assert waits_s == pytest.approx([0, 0.5, 1, 2], abs=0.1)

    run_virtually(main())


def test_first_failure_after_a_success_waits_for_the_first_interval() -> None:
    async def main() -> None:
        nodes = PusherNodes(with_target("192.0.2.1", "192.0.2.2"), MemoryServer(), retry_first_s=4)
        async with nodes.running(FIRST):
            await until(nodes.is_synced, "synced")
            nodes.pushers[FIRST].refresh("far")
            await until(lambda: len(nodes.attempts) == 2, "a success that needs no report")

            nodes.server.unreachable_for = {FIRST}
            nodes.log.vote("192.0.2.1", up=False)
            await until(lambda: False in nodes.attempts, "failed")
            nodes.server.unreachable_for = set()
            assert 2.5 < await until(nodes.is_synced, "synced") < 4.5

    run_virtually(main())


def test_new_key_during_a_push_keeps_a_refused_name_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    app = from_text("app", ZONE)
    log = with_target("192.0.2.1", "192.0.2.2", tsig="push")
    log.do(PutService(service("192.0.2.9", fqdn=app)))

    async def scenario(nodes: PusherNodes) -> None:
        nodes.server.refused = {app}
        await until(lambda: nodes.server.refusals >= 3, "refused again")
        updates = watch_calls(monkeypatch, "replace", delay_s=0.2)
        log.vote("192.0.2.1", up=False)
        await until(lambda: updates, "the failover is on its way")
        nodes.pushers[FIRST].reload(PusherSettings(tsig={"push": TsigSecret("hmac-sha256", "c2VjcmV0")}))
        await asyncio.sleep(5)

    assert {report.failed for report in run_pushers(scenario, log, retry_first_s=4).reports()} == {1}


def test_own_records_at_the_name_of_the_fence() -> None:
    """A TXT record would mix with the fence's own, so it is reported. Other types are pushed."""
    records = [rrset("_quorumdns", "TXT", "mine"), rrset("_quorumdns", "A", "192.0.2.9")]
    log = Log(
        ChangeZone(ZONE, tuple(map(PutRRset, records))),
        TARGET.put(target(records="all", fence=True)),
        zones=True,
    )
    nodes = run_pushers(lambda nodes: until(nodes.reports, "reported"), log)
    assert [(failure.name, failure.type) for failure in nodes.reports()[0].failures] == [FENCE]
    assert nodes.server.rdatas(FENCE[0]) == addresses("192.0.2.9")


def test_constant_changes_do_not_starve_a_slow_first_push(monkeypatch: pytest.MonkeyPatch) -> None:
    watch_calls(monkeypatch, "read", delay_s=0.4)

    async def scenario(nodes: PusherNodes) -> None:
        for number in range(100):
            nodes.log.vote("192.0.2.1", up=number % 2 == 1)
            await asyncio.sleep(0.3)
        assert nodes.server.rdatas(SHOP)
        assert nodes.log.delivered() > 0

    run_pushers(scenario, with_two_services())


@pytest.mark.parametrize("is_seen", [False, True])
def test_zone_that_returns_to_a_target_gets_what_it_has_missed(is_seen: bool) -> None:
    """A node that catches up with the log sees only the last definition."""
    other_zone = from_text("example.net")
    other_service = replace(service("192.0.2.9", fqdn=from_text("www", other_zone)), zone=other_zone)
    log = with_target("192.0.2.1", "192.0.2.2", zones=(ZONE, other_zone))
    log.do(PutService(other_service))

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        listeners = log.listeners
        log.listeners = listeners if is_seen else []
        log.do(TARGET.put(target(zones=(other_zone,))))
        log.vote("192.0.2.1", up=False)
        log.do(ReportPush("far", SECOND, log.state.index, ok=True))
        log.listeners = listeners
        log.do(TARGET.put(target(zones=(ZONE, other_zone))))
        nodes.server.unreachable_for = {SECOND, THIRD}
        await until(nodes.is_synced, "synced")
        assert nodes.server.rdatas() == addresses("192.0.2.2")

    run_pushers(scenario, log)


def test_refused_name_stays_reported_if_its_node_fails_before_another_takes_over() -> None:
    """The failure replaces that node's report of a success in the log."""

    async def scenario(nodes: PusherNodes) -> None:
        nodes.server.refused = {WWW}
        await until(nodes.reports, "reported")
        nodes.server.unreachable_for = {FIRST}
        await until(lambda: not all(report.ok for report in nodes.reports()), "failed")
        nodes.log.vote("192.0.2.8", up=False, fqdn=SHOP)
        await asyncio.sleep(10)

    reports = run_pushers(scenario, with_two_services()).reports()
    assert {report.failed for report in reports if report.ok} == {1}
