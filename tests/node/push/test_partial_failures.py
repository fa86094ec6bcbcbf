"""Targets that fail in only one zone, for one name, or for one kind of request; in virtual time."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from node.push import write_proofs
from node.push.delivery import PushReplacement, ServerRRsets
from node.push.desired_rrsets import Key
from node.push.errors import PushError
from node.state.apply.push_targets import TARGET
from node.state.model.command import ChangeZone, Command, PutService, PutZone
from node.state.model.command_types import DeleteRRset, PutRRset
from node.zone.name import Name, from_text
from raft.proposal import NotCommitted, Outcome
from tests.support.push.memory_target import (
    NODES,
    SETTINGS,
    TXT,
    WWW,
    ZONE,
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
from tests.support.push.nodes import FIRST, SECOND, PusherNodes, run_pushers, watch_calls

OTHER_ZONE = from_text("example.net")
OTHER_WWW = from_text("www", OTHER_ZONE)
REFUSAL = PushError("permanent", "refused", "the zone is refused", scope="zone")


def with_two_zones() -> Log:
    log = with_target("192.0.2.1", zones=(ZONE, OTHER_ZONE))
    other = replace(service("192.0.2.8", "192.0.2.9", fqdn=OTHER_WWW), zone=OTHER_ZONE)
    log.do(PutZone(OTHER_ZONE, SETTINGS), PutService(other))
    return log


def refuse_other_zone(monkeypatch: pytest.MonkeyPatch, method: str) -> None:
    original = getattr(MemoryClient, method)

    async def call(client: MemoryClient, zone: Name, *arguments: Any) -> Any:
        if zone == OTHER_ZONE:
            raise REFUSAL
        return await original(client, zone, *arguments)

    monkeypatch.setattr(MemoryClient, method, call)


def hide_serials(monkeypatch: pytest.MonkeyPatch) -> None:
    """Most providers show none, so asking for one makes no request."""
    monkeypatch.setattr(MemoryClient, "serial", lambda *_: asyncio.sleep(0))


def run_alone(scenario: Callable[[PusherNodes], Awaitable[None]], log: Log, **settings: Any) -> None:
    """Run a scenario in which only the first node is running."""
    nodes = PusherNodes(log, MemoryServer(), **settings)
    nodes.reachable = {FIRST}

    async def main() -> None:
        async with nodes.running(FIRST):
            await scenario(nodes)

    run_virtually(main())


def test_failover_in_a_refused_zone_is_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        refuse_other_zone(monkeypatch, "replace")
        nodes.log.vote("192.0.2.8", up=False, fqdn=OTHER_WWW)
        await asyncio.sleep(1)
        assert state_of(nodes.pushers[FIRST]) == "partial"
        monkeypatch.undo()
        await until(nodes.is_synced, "synced", 2)
        assert nodes.server.rdatas(OTHER_WWW) == addresses("192.0.2.9")

    run_alone(scenario, with_two_zones())


def test_target_is_synced_as_soon_as_it_takes_a_refused_name() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.server.refused = {WWW}
        nodes.log.do(PutService(service("192.0.2.2")))
        await until(lambda: state_of(nodes.pushers[FIRST]) == "partial", "reported")
        nodes.server.refused = set()
        await until(nodes.is_synced, "synced", 2)

    run_alone(scenario, with_target("192.0.2.1"))


def test_rate_limit_stops_the_requests_for_all_zones(monkeypatch: pytest.MonkeyPatch) -> None:
    times = watch_calls(
        monkeypatch, "read", error=PushError("retryable", "rate", "slow down", retry_after_s=45)
    )
    run_alone(lambda _: asyncio.sleep(5), with_two_zones())
    assert len(times) == 1


def test_status_names_the_latest_cause_even_if_its_first_report_is_lost(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def scenario(nodes: PusherNodes) -> None:
        pusher = nodes.pushers[FIRST]
        propose = pusher._propose

        async def lose_report(_command: Command) -> Outcome:
            pusher._propose = propose
            return NotCommitted("no-leader", "no leader")

        for code in ("closed", "silent"):
            pusher._propose = lose_report
            watch_calls(monkeypatch, "serial", error=PushError("retryable", code, code))
            await until(lambda code=code: state_and_reason(pusher) == ("failing", code), "reported", 10, 0.1)

    run_alone(scenario, with_target("192.0.2.1"))


def test_failure_of_another_node_makes_the_assigned_one_read_a_provider(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        nodes.server.unreachable_for = set(NODES)
        nodes.pushers[SECOND].refresh("far")
        await until(lambda: state_of(nodes.pushers[SECOND]) == "failing", "failing", 50, 1)

    hide_serials(monkeypatch)
    run_pushers(scenario)


def test_failover_reaches_a_provider_that_fails_to_list_the_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    read = MemoryClient.read

    async def read_single_rrset(client: MemoryClient, zone: Name, keys: Collection[Key]) -> ServerRRsets:
        if len(keys) > 1:
            raise PushError("retryable", "silent", "the provider did not respond in time")
        return await read(client, zone, keys)

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        monkeypatch.setattr(MemoryClient, "read", read_single_rrset)
        await until(lambda: False in nodes.attempts, "a full reading fails", 70, every_s=1)
        nodes.log.vote("192.0.2.1", up=False)
        await until(lambda: nodes.server.rdatas() == addresses("192.0.2.2"), "withdrawn", 35, every_s=1)

    log = with_target("192.0.2.1", "192.0.2.2")
    log.do(PutService(service("192.0.2.9", fqdn=from_text("shop", ZONE))))
    run_alone(scenario, log)


def test_change_by_others_during_a_full_reading_is_found_by_its_serial(monkeypatch: pytest.MonkeyPatch) -> None:
    read = MemoryClient.read

    async def read_before_other_writer(client: MemoryClient, zone: Name, keys: Collection[Key]) -> ServerRRsets:
        monkeypatch.undo()
        present = await read(client, zone, keys)
        client.server.put(rrset("www", "A", "198.51.100.7"))
        return present

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        monkeypatch.setattr(MemoryClient, "read", read_before_other_writer)
        nodes.pushers[FIRST].refresh("far")
        await asyncio.sleep(12)
        assert nodes.server.rdatas() == addresses("192.0.2.1", "198.51.100.7")

    run_alone(scenario, with_target("192.0.2.1"))


def test_slow_server_is_tested_without_missing_the_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await asyncio.sleep(8)
        assert nodes.attempts == [True]
        assert len(nodes.server.proofs) == 1

    monkeypatch.setattr(write_proofs, "AT_ONCE", 1)
    watch_calls(monkeypatch, "prove_writes", delay_s=5)
    run_alone(scenario, with_two_zones(), attempt_s=7)


def test_stopped_node_pushes_nothing() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        await nodes.pushers[FIRST].stop()
        nodes.log.vote("192.0.2.1", up=False)
        await asyncio.sleep(2)
        assert nodes.server.updates == []

    run_alone(scenario, with_target("192.0.2.1"))


def compare(log: Log, server: MemoryServer) -> list[tuple[Name, str]]:
    """Return the names that ``qdns push diff`` lists, each with its problem."""
    comparison = run_virtually(PusherNodes(log, server).pushers[FIRST].diff("far"))
    assert comparison.other_addresses == []
    return [(change.name, change.problem) for _, change in comparison.changes]


def test_diff_lists_a_refused_zone_beside_the_changes_of_others(monkeypatch: pytest.MonkeyPatch) -> None:
    refuse_other_zone(monkeypatch, "read")
    server = MemoryServer()
    server.put(rrset("www", "A", "192.0.2.1", ttl=3600))
    assert compare(with_two_zones(), server) == [(WWW, ""), (OTHER_ZONE, str(REFUSAL))]


def test_diff_lists_a_record_that_is_blocked(monkeypatch: pytest.MonkeyPatch) -> None:
    cname = rrset("www", "CNAME", "example.net.")
    monkeypatch.setattr(MemoryClient, "read", lambda *_: asyncio.sleep(0, {(WWW, cname.type): cname}))
    ((_, problem),) = compare(with_target("192.0.2.1"), MemoryServer())
    assert "is a CNAME on the server" in problem


@pytest.mark.parametrize(
    ("zones", "error", "is_raised"),
    [((ZONE,), REFUSAL, True), ((), REFUSAL, False), ((), PushError("retryable", "silent", "silent"), True)],
)
def test_diff_without_records_finds_a_dead_provider(
    monkeypatch: pytest.MonkeyPatch, zones: tuple[Name, ...], error: PushError, is_raised: bool
) -> None:
    """A target without a list of zones need not have each of ours."""
    hide_serials(monkeypatch)
    watch_calls(monkeypatch, "read", error=error)
    log = Log(TARGET.put(target(zones=zones)), zones=True)
    with pytest.raises(PushError) if is_raised else contextlib.nullcontext():
        compare(log, MemoryServer())


def test_zone_that_makes_the_server_fail_does_not_stop_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    read = MemoryClient.read

    async def read_or_fail(client: MemoryClient, zone: Name, keys: Collection[Key]) -> ServerRRsets:
        if zone == OTHER_ZONE:
            raise PushError("retryable", "silent", "the provider did not respond in time")
        return await read(client, zone, keys)

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        monkeypatch.setattr(MemoryClient, "read", read_or_fail)
        nodes.log.do(PutService(service("192.0.2.1", "192.0.2.2")))
        nodes.log.vote("192.0.2.1", up=False)
        nodes.log.vote("192.0.2.2", up=True)
        nodes.log.vote("192.0.2.8", up=False, fqdn=OTHER_WWW)
        await until(lambda: nodes.server.rdatas() == addresses("192.0.2.2"), "pushed", 5)
        await asyncio.sleep(30)
        assert state_of(nodes.pushers[FIRST]) == "partial"

    run_alone(scenario, with_two_zones())


def test_change_of_another_type_does_not_hide_a_refused_removal(monkeypatch: pytest.MonkeyPatch) -> None:
    text = rrset("host", "TXT", "text")
    original = MemoryClient.replace

    async def refuse_texts(client: MemoryClient, zone: Name, changes: Sequence[PushReplacement]) -> None:
        if any(change.type == TXT for change in changes):
            raise PushError("permanent", "refused", "no texts", scope="records")
        await original(client, zone, changes)

    async def scenario(nodes: PusherNodes) -> None:
        nodes.log.do(ChangeZone(ZONE, (PutRRset(text),)))
        await until(nodes.is_synced, "synced")
        monkeypatch.setattr(MemoryClient, "replace", refuse_texts)
        nodes.log.do(ChangeZone(ZONE, (DeleteRRset(text.name, TXT),)))
        await asyncio.sleep(20)
        nodes.log.do(ChangeZone(ZONE, (PutRRset(rrset("host", "A", "192.0.2.7")),)))
        await asyncio.sleep(2)
        assert state_of(nodes.pushers[FIRST]) == "partial"
        monkeypatch.undo()
        await until(nodes.is_synced, "synced")
        assert nodes.server.rdatas(text.name, TXT) == ()

    run_alone(scenario, Log(TARGET.put(target(records="all")), zones=True))


def test_slow_round_of_serials_reaches_each_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    counts: Counter[Name] = Counter()

    async def read_slowly(_client: MemoryClient, zone: Name) -> int:
        counts[zone] += 1
        return await asyncio.sleep(1, 7)

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        counts.clear()
        await asyncio.sleep(120)
        assert min(counts[zone] for zone in zones) >= 4

    zones = [from_text(f"zone{number}.example") for number in range(20)]
    services = [replace(service("192.0.2.1", fqdn=from_text("www", zone)), zone=zone) for zone in zones]
    monkeypatch.setattr(MemoryClient, "serial", read_slowly)
    run_alone(scenario, Log(*map(PutService, services), TARGET.put(target(zones=()))), verify_every_s=600)


def test_failovers_do_not_wait_for_a_slow_full_reading(monkeypatch: pytest.MonkeyPatch) -> None:
    read = MemoryClient.read

    async def read_slowly(client: MemoryClient, zone: Name, keys: Collection[Key]) -> ServerRRsets:
        await asyncio.sleep(40 * (len(keys) - 1))
        return await read(client, zone, keys)

    async def scenario(nodes: PusherNodes) -> None:
        await until(nodes.is_synced, "synced")
        monkeypatch.setattr(MemoryClient, "read", read_slowly)
        for number in range(14):
            await asyncio.sleep(15)
            nodes.log.vote("192.0.2.1", up=number % 2 == 1)
            await until(nodes.is_synced, "pushed", 0.2)

    log = with_target("192.0.2.1", "192.0.2.2")
    log.do(PutService(service("192.0.2.9", fqdn=from_text("shop", ZONE))))
    run_alone(scenario, log)
