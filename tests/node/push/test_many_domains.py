"""Three nodes push to many domains of one account, under each provider's rates; in virtual time."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest
from msgspec.structs import replace

from node.api_types.builders.push import target_rows
from node.monitoring.delivery_problems import find_push_problems
from node.push import pusher
from node.push.pacing import now
from node.push.settings import PusherSettings
from node.state.apply.push_targets import TARGET
from node.state.model.command import DeleteService, PutService
from node.state.model.command_types import ControlPush
from node.util.failures import Failures
from node.zone.name import from_text
from tests.support.push.memory_target import NODES, service, state_and_reason, state_of, until
from tests.support.push.nodes import FIRST, SECOND, THIRD, PusherNodes
from tests.support.push.provider_account import ADDRESSES, ProviderAccount, domain_text, www_of
from tests.support.push.providers import FAKES

DEAD, ALIVE = ADDRESSES
DAY_S = 86_400
LATE = ["push_failing", "push_behind"]


def run(
    account: ProviderAccount, count: int, scenario: Callable[[PusherNodes], Awaitable[None]]
) -> PusherNodes:
    nodes = account.add_domains(count)

    async def main() -> None:
        async with nodes.running():
            await scenario(nodes)

    account.run(main())
    return nodes


async def sync(nodes: PusherNodes) -> None:
    await until(nodes.is_synced, "synced", limit_s=3600, every_s=1)


async def fail_over(account: ProviderAccount, nodes: PusherNodes, number: int) -> float:
    """Return the seconds from the verdict until the provider has the change."""
    nodes.log.vote(DEAD, up=False, fqdn=www_of(number))
    return await until(lambda: account.www_texts(number) == [ALIVE], "withdrawn", limit_s=600)


def list_problems(nodes: PusherNodes, node: str = THIRD) -> list[str]:
    (row,) = target_rows(nodes.log.state, nodes.pushers[node].progress(), Failures())
    return [problem.code for problem in find_push_problems(nodes.log.state, row, 0)]


@pytest.fixture(name="slow_polls")
def _slow_polls(monkeypatch: pytest.MonkeyPatch) -> None:
    """A virtual day would take minutes otherwise."""
    monkeypatch.setattr(pusher, "_POLL_S", 300.0)


@pytest.mark.parametrize("kind", FAKES)
def test_first_push_and_failover_keep_the_rates(kind: str) -> None:
    account = ProviderAccount(kind)
    if kind == "route53":
        account.fake.has_older_rate = True

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        assert await fail_over(account, nodes, 29) < 1
        for number in range(29):
            nodes.log.vote(DEAD, up=False, fqdn=www_of(number))
        await sync(nodes)

    nodes = run(account, 30, scenario)
    assert [account.www_texts(number) for number in range(30)] == [[ALIVE]] * 30
    assert account.fake.throttled == 0
    assert all(nodes.attempts)
    assert {report.node for report in nodes.reports()} == {FIRST}


@pytest.mark.parametrize("kind", FAKES)
def test_failover_costs_the_same_requests_with_any_number_of_domains(kind: str) -> None:
    def count_requests(domain_count: int) -> int:
        account = ProviderAccount(kind)
        counts = []

        async def scenario(nodes: PusherNodes) -> None:
            await sync(nodes)
            counts.append(len(account.fake.log))
            await fail_over(account, nodes, domain_count - 1)
            counts.append(len(account.fake.log))

        run(account, domain_count, scenario)
        return counts[1] - counts[0]

    assert count_requests(20) == count_requests(1)


@pytest.mark.parametrize("kind", FAKES)
def test_no_failover_waits_for_the_end_of_another(kind: str) -> None:
    account = ProviderAccount(kind)

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        await asyncio.sleep(60)
        for number in range(5):
            assert await fail_over(account, nodes, number) < 1.5

    run(account, 5, scenario)


def test_hetzner_is_behind_until_its_action_has_ended() -> None:
    account = ProviderAccount("hetzner")

    async def scenario(nodes: PusherNodes) -> None:
        assert await until(nodes.is_synced, "synced", limit_s=30) > 20
        await fail_over(account, nodes, 0)
        await asyncio.sleep(19)
        assert state_of(nodes.pushers[THIRD]) == "behind"
        await until(nodes.is_synced, "synced", limit_s=4)

    nodes = run(account, 1, scenario)
    assert all(report.ok and not report.failed for report in nodes.reports())
    assert {report.node for report in nodes.reports()} == {FIRST}


def test_hetzner_keeps_up_with_changes_that_are_faster_than_its_actions() -> None:
    account = ProviderAccount("hetzner")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        for number in range(30):
            assert await fail_over(account, nodes, number) < 1
            await asyncio.sleep(5)
            assert state_of(nodes.pushers[THIRD]) == "behind"

    run(account, 30, scenario)


def test_failed_action_at_hetzner_is_reported_and_repeated() -> None:
    account = ProviderAccount("hetzner")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        account.fake.action_error = "the zone is broken"
        await fail_over(account, nodes, 0)
        for _ in range(90):
            await asyncio.sleep(1)
            assert not nodes.is_synced()
        assert "the zone is broken" in state_and_reason(nodes.pushers[THIRD])[1]
        account.fake.action_error = ""
        await sync(nodes)

    run(account, 1, scenario)
    assert account.www_texts(0) == [ALIVE]


def test_action_that_hetzner_does_not_show_delays_no_failover() -> None:
    account = ProviderAccount("hetzner")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        account.break_requests(lambda _method, path: path.startswith("/actions/"), 500)
        await fail_over(account, nodes, 0)
        await asyncio.sleep(30)
        assert await fail_over(account, nodes, 1) < 1
        assert await until(nodes.is_synced, "synced", limit_s=200) > 100

    nodes = run(account, 2, scenario)
    assert "unconfirmed" in {failure.code for report in nodes.reports() for failure in report.failures}


def test_min_interval_holds_while_an_action_runs() -> None:
    account = ProviderAccount("hetzner")
    account.target = replace(account.target, min_interval_ms=10_000)

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        await fail_over(account, nodes, 0)
        await asyncio.sleep(1)
        assert 8 < await fail_over(account, nodes, 1) < 11

    run(account, 2, scenario)


def test_failover_overtakes_the_first_push() -> None:
    account = ProviderAccount("desec")

    async def scenario(nodes: PusherNodes) -> None:
        await asyncio.sleep(30)
        assert account.www_texts(0) == []
        assert await fail_over(account, nodes, 0) < 1
        assert await fail_over(account, nodes, 59) < 1
        await sync(nodes)

    run(account, 60, scenario)
    # A list of domains, a reading, a write and a reading for each, and the two failovers.
    assert len(account.fake.log) <= 1 + 3 * 60 + 2 * 4


def test_failover_overtakes_a_change_of_all_domains() -> None:
    account = ProviderAccount("route53")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        for number in range(40):
            definition = nodes.log.state.services[www_of(number)].service
            nodes.log.do(PutService(replace(definition, ttl=77)))
        await asyncio.sleep(2)
        assert await fail_over(account, nodes, 20) < 3

    run(account, 40, scenario)


def test_node_that_takes_over_sends_the_failover_first() -> None:
    account = ProviderAccount("desec")
    nodes = account.add_domains(40)

    async def main() -> None:
        async with nodes.running(FIRST):
            await sync(nodes)
        await asyncio.sleep(60)
        nodes.reachable = {SECOND, THIRD}
        async with nodes.running(SECOND, THIRD):
            assert await fail_over(account, nodes, 39) < 1
            assert await until(nodes.is_synced, "reported") < 1

    account.run(main())


def test_node_that_takes_over_keeps_a_refused_name_reported() -> None:
    account = ProviderAccount("hetzner")
    nodes = account.add_domains(10)

    async def main() -> None:
        async with nodes.running(FIRST):
            await sync(nodes)
            account.fake.protected = {(f"www.{domain_text(5)}", "A")}
            nodes.log.vote(DEAD, up=False, fqdn=www_of(5))
            await until(lambda: state_of(nodes.pushers[THIRD]) == "partial", "reported")
        nodes.reachable = {SECOND, THIRD}
        reported = len(nodes.reports())
        async with nodes.running(SECOND, THIRD):
            await fail_over(account, nodes, 9)
            await asyncio.sleep(30)
            assert {report.failed for report in nodes.reports()[reported:]} == {1}
            account.fake.protected = set()
            await sync(nodes)

    account.run(main())
    assert account.www_texts(5) == [ALIVE]


def test_change_that_waits_for_a_minute_makes_the_target_failing() -> None:
    account = ProviderAccount("desec")

    async def scenario(nodes: PusherNodes) -> None:
        await asyncio.sleep(55)
        assert state_of(nodes.pushers[THIRD]) == "behind"
        await asyncio.sleep(10)
        assert [list_problems(nodes, node) for node in NODES] == [LATE] * 3
        assert (
            "of 40 zones left, at the rate that the provider allows"
            in state_and_reason(nodes.pushers[THIRD])[1]
        )
        await sync(nodes)

    run(account, 40, scenario)


@pytest.mark.usefixtures("slow_polls")
@pytest.mark.parametrize("count", [1, 7, 40])
def test_verifying_leaves_half_of_the_day_at_desec(count: int) -> None:
    account = ProviderAccount("desec")
    synced_at = []

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        synced_at.append(now())
        account.fake.put(f"www.{domain_text(count - 1)}", "A", 3600, [ALIVE])
        await asyncio.sleep(DAY_S / 4)

    run(account, count, scenario)
    assert account.count_most_requests(DAY_S, synced_at[0]) <= 2000 / 2 / 4
    assert account.count_most_requests(60, synced_at[0]) <= 50 / 2
    assert account.count_most_requests(1, synced_at[0]) <= 10 / 2 + 1  # and the write of the repair
    assert account.www_texts(count - 1) == list(ADDRESSES)


@pytest.mark.usefixtures("slow_polls")
@pytest.mark.parametrize("fault", ["missing zone", "refused record"])
def test_lasting_error_does_not_use_up_the_day_at_desec(fault: str) -> None:
    account = ProviderAccount("desec")

    async def scenario(_nodes: PusherNodes) -> None:
        if fault == "missing zone":
            account.fake.zones.clear()
        else:
            account.fake.refused_word = "www"
        await asyncio.sleep(DAY_S / 4)

    run(account, 5, scenario)
    assert len(account.fake.log) <= 2000 / 2 / 4


@pytest.mark.usefixtures("slow_polls")
def test_targets_at_one_provider_share_the_quota() -> None:
    account = ProviderAccount("desec")

    async def scenario(nodes: PusherNodes) -> None:
        definition = nodes.log.state.targets["far"].spec
        nodes.log.do(TARGET.put(replace(definition, zones=definition.zones[:7])))
        nodes.log.do(TARGET.put(replace(definition, name="near", zones=definition.zones[7:])))
        await sync(nodes)
        account.fake.log.clear()
        await asyncio.sleep(DAY_S / 4)

    run(account, 14, scenario)
    assert len(account.fake.log) <= 2000 / 2 / 4


def test_verifying_leaves_half_of_the_rate_at_route53() -> None:
    account = ProviderAccount("route53")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        account.fake.log.clear()
        await asyncio.sleep(700)

    run(account, 30, scenario)
    assert len(account.fake.log) >= 30
    assert account.count_most_requests(1) <= 5 / 2


def test_flapping_domain_does_not_hold_up_another_at_desec() -> None:
    """A domain has 15 writes in a minute."""
    account = ProviderAccount("desec")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        for number in range(17):
            nodes.log.vote(DEAD, up=number % 2 == 1, fqdn=www_of(0))
            await asyncio.sleep(1.5)
        nodes.log.vote(DEAD, up=True, fqdn=www_of(0))
        nodes.log.vote(ALIVE, up=False, fqdn=www_of(0))
        await asyncio.sleep(1)
        assert await fail_over(account, nodes, 1) < 1
        assert state_of(nodes.pushers[THIRD]) == "behind"
        await sync(nodes)

    nodes = run(account, 2, scenario)
    assert account.www_texts(0) == [DEAD]
    assert all(nodes.attempts)


def test_domain_without_writes_for_an_hour_fails_alone() -> None:
    account = ProviderAccount("desec")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        for number in range(101):
            nodes.log.vote(DEAD, up=number % 2 == 1, fqdn=www_of(0))
            await asyncio.sleep(6)
        state, reason = state_and_reason(nodes.pushers[THIRD])
        assert state == "partial"
        assert "too many requests for deSEC" in reason
        assert await fail_over(account, nodes, 1) < 1
        await sync(nodes)

    run(account, 2, scenario)
    assert account.www_texts(0) == [ALIVE]


def test_requests_of_another_program_only_delay_the_failover() -> None:
    account = ProviderAccount("desec")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        account.fake.next_answers = [account.fake.limited()] * 3
        assert 21 < await fail_over(account, nodes, 0) < 22

    nodes = run(account, 2, scenario)
    assert all(nodes.attempts)
    assert {report.node for report in nodes.reports()} == {FIRST}


def test_new_domain_of_a_target_costs_only_its_own_requests() -> None:
    account = ProviderAccount("route53")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        zone = from_text(domain_text(20))
        account.fake.add_zone(domain_text(20))
        account.fake.log.clear()
        definition = nodes.log.state.targets["far"].spec
        nodes.log.do(PutService(replace(service(*ADDRESSES, fqdn=www_of(20)), zone=zone)))
        nodes.log.do(TARGET.put(replace(definition, zones=(*definition.zones, zone))))
        await sync(nodes)

    run(account, 20, scenario)
    assert account.www_texts(20) == list(ADDRESSES)
    assert len(account.fake.log) < 10


def test_refresh_reads_all_domains_before_the_target_is_synced() -> None:
    account = ProviderAccount("desec")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        account.fake.rrsets.clear()
        nodes.log.do(ControlPush("far", "refresh"))
        await sync(nodes)

    run(account, 20, scenario)
    assert [account.www_texts(number) for number in range(20)] == [list(ADDRESSES)] * 20


@pytest.mark.parametrize("kind", ["cloudflare", "dynu", "route53"])
def test_zone_that_is_created_again_gets_its_failover(kind: str) -> None:
    """It has a new ID."""
    account = ProviderAccount(kind)

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        account.fake.add_zone(domain_text(0))
        assert await fail_over(account, nodes, 0) < 10

    run(account, 2, scenario)


def test_secondary_zone_at_hetzner_does_not_stop_the_others() -> None:
    account = ProviderAccount("hetzner")
    account.fake.secondary_zones = {domain_text(1)}

    async def scenario(nodes: PusherNodes) -> None:
        await until(lambda: state_of(nodes.pushers[THIRD]) == "partial", "reported")
        assert await fail_over(account, nodes, 0) < 1

    run(account, 3, scenario)


def test_diff_lists_the_domains_that_it_had_no_time_for() -> None:
    account = ProviderAccount("desec")
    nodes = account.add_domains(40)
    changes = account.run(nodes.pushers[FIRST].diff("far")).changes
    assert len(changes) == 40
    assert sum("within 60 s" in change.problem for _, change in changes) == 40 - 24


def test_node_that_takes_over_does_not_wait_for_its_own_report() -> None:
    account = ProviderAccount("route53")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        nodes.without_quorum = {FIRST}
        for number in range(20):
            nodes.log.vote(DEAD, up=False, fqdn=www_of(number))
        await until(nodes.is_synced, "synced", limit_s=30, every_s=1)

    run(account, 20, scenario)


def test_minute_counts_from_the_oldest_change_that_waits() -> None:
    """The verdicts trickle in, so some are delivered meanwhile."""
    account = ProviderAccount("desec")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        await asyncio.sleep(70)
        for number in range(70):
            nodes.log.vote(DEAD, up=False, fqdn=www_of(number))
            await asyncio.sleep(0.3)
        await asyncio.sleep(61)
        assert list_problems(nodes) == LATE

    run(account, 70, scenario)


def test_replica_shows_a_late_change() -> None:
    async def scenario(nodes: PusherNodes) -> None:
        nodes.pushers["replica"] = nodes._pusher("replica", PusherSettings())
        async with nodes.running("replica"):
            await asyncio.sleep(65)
            assert list_problems(nodes, "replica") == LATE

    run(ProviderAccount("desec"), 40, scenario)


@pytest.mark.parametrize("status", [400, 401, 403, 404, 409, 500, 503])
def test_failover_is_repeated_soon_after_one_error(status: int) -> None:
    account = ProviderAccount("desec")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        account.fake.log.clear()
        await until(lambda: account.fake.log, "verifying", limit_s=900, every_s=1)
        await asyncio.sleep(5)
        once = iter([True])
        account.break_requests(lambda method, _: method != "GET" and next(once, False), status)
        assert await fail_over(account, nodes, 3) < 5

    run(account, 5, scenario)


@pytest.mark.usefixtures("slow_polls")
@pytest.mark.parametrize("has_change", [False, True])
def test_zone_that_the_provider_cannot_read_stays_reported_and_cheap(has_change: bool) -> None:
    account = ProviderAccount("desec")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        account.break_requests(lambda _, path: domain_text(0) in path, 500)
        if has_change:
            nodes.log.vote(DEAD, up=False, fqdn=www_of(0))
        await asyncio.sleep(3600)
        account.fake.log.clear()
        for _ in range(60):
            assert state_of(nodes.pushers[THIRD]) == "partial"
            await asyncio.sleep(180)
        assert len(account.fake.log) <= 2000 / 2 / 8
        assert await fail_over(account, nodes, 1) < 1

    run(account, 4, scenario)


def test_long_wait_for_our_own_rate_brings_in_no_other_node() -> None:
    """Together they would exceed the rate, and Cloudflare would block the account for five minutes."""
    account = ProviderAccount("cloudflare")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        for number in range(70):
            for address in ADDRESSES:
                nodes.log.vote(address, up=(address == DEAD) == (number % 2 == 0), fqdn=www_of(0))
            for other in range(1, 6):
                nodes.log.vote(DEAD, up=number % 2 == 1, fqdn=www_of(other))
            await asyncio.sleep(2)
        await sync(nodes)

    nodes = run(account, 6, scenario)
    assert account.count_most_requests(300) == 1000
    assert account.fake.throttled == 0
    assert all(nodes.attempts)


def test_two_public_zones_with_one_name_fail_over_and_are_reported_at_route53() -> None:
    """The one that is listed first need not be the one that resolvers ask."""
    account = ProviderAccount("route53")
    account.fake.has_public_twins = True

    async def scenario(nodes: PusherNodes) -> None:
        await asyncio.sleep(DAY_S / 24)
        assert account.www_texts(0) == list(ADDRESSES)
        assert await fail_over(account, nodes, 0) < 1
        await asyncio.sleep(120)
        assert not nodes.is_synced()
        (failure,) = nodes.log.state.deliveries["far"].failures
        assert "UNUSED" in failure.detail
        assert list_problems(nodes) == ["push_partial"]

        account.fake.has_public_twins = False
        await sync(nodes)

    run(account, 1, scenario)


@pytest.mark.parametrize(("kind", "limit_s"), [("route53", 40), ("desec", 900)])
def test_failovers_follow_soon_after_an_outage_of_all_writes(kind: str, limit_s: int) -> None:
    """Readings still work, so the outage looks like a fault of each zone."""
    account = ProviderAccount(kind)
    ends_at = [0.0]
    account.break_requests(lambda method, _path: method != "GET" and now() < ends_at[0], 503)

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        ends_at[0] = now() + 1500
        for number in range(5):
            nodes.log.vote(DEAD, up=False, fqdn=www_of(number))
        await asyncio.sleep(1500)
        await until(nodes.is_synced, "synced", limit_s=limit_s, every_s=1)

    run(account, 6, scenario)


@pytest.mark.parametrize("is_delivered", [False, True])
def test_first_push_is_critical_only_while_a_failover_waits(is_delivered: bool) -> None:
    account = ProviderAccount("desec")

    async def scenario(nodes: PusherNodes) -> None:
        await asyncio.sleep(20)
        if not is_delivered:
            account.fake.refused_word = domain_text(39)
        nodes.log.vote(DEAD, up=False, fqdn=www_of(39))
        await asyncio.sleep(45)
        (row,) = target_rows(nodes.log.state, nodes.pushers[THIRD].progress(), Failures())
        problem = next(find_push_problems(nodes.log.state, row, 0))
        assert problem.severity == ("warning" if is_delivered else "critical")

    run(account, 40, scenario)


def test_protected_name_at_hetzner_is_reported_before_its_failover() -> None:
    account = ProviderAccount("hetzner")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        account.fake.protected = {(f"www.{domain_text(0)}", "A")}
        await until(lambda: not nodes.is_synced(), "reported", limit_s=700, every_s=1)
        assert state_and_reason(nodes.pushers[THIRD])[1].startswith("a failover would be refused: www.")
        account.fake.protected = set()
        await sync(nodes)

    run(account, 1, scenario)


@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.parametrize(("has_removal", "status"), [(False, 404), (True, 404), (True, 400)])
def test_refusing_zone_leaves_no_trace_after_it_has_left_the_target(
    count: int, has_removal: bool, status: int
) -> None:
    account = ProviderAccount("desec")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        account.break_requests(lambda _method, path: domain_text(0) in path, status)
        nodes.log.vote(DEAD, up=False, fqdn=www_of(0))
        if has_removal:
            nodes.log.do(DeleteService(www_of(0)))
        await until(lambda: list_problems(nodes) in (["push_partial"], ["push_failing"]), "refused", 600)
        nodes.log.do(
            TARGET.put(replace(nodes.log.state.targets["far"].spec, zones=(from_text(domain_text(1)),)))
        )
        await asyncio.sleep(600)
        assert list_problems(nodes) == []
        assert nodes.log.state.deliveries["far"].removed_records == ()
        assert count == 1 or nodes.log.state.deliveries["far"].failed == 0
        paths: list[str] = []
        account.break_requests(lambda _method, path: bool(paths.append(path)), 404)
        await asyncio.sleep(3600)
        assert not [path for path in paths if domain_text(0) in path]

    run(account, count, scenario)


def test_zone_that_leaves_the_target_still_loses_its_deleted_service() -> None:
    account = ProviderAccount("desec")

    async def scenario(nodes: PusherNodes) -> None:
        await sync(nodes)
        nodes.log.do(DeleteService(www_of(0)))
        definition = nodes.log.state.targets["far"].spec
        nodes.log.do(TARGET.put(replace(definition, zones=definition.zones[1:])))
        await sync(nodes)

    run(account, 2, scenario)
    assert account.www_texts(0) == []
