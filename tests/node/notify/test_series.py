"""A program with a long backlog gets several messages for each log entry."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest
from msgspec.structs import replace

from node.health.fail_open import FailOpen
from node.notify.schedule import SERIES_MAX, assignment_order
from node.state.model.command import PutService
from node.state.notification import NotificationError
from node.zone.name import from_text
from tests.node.notify.world import World
from tests.support.push.memory_target import NODES, Log, run_virtually, service, until

FIRST = assignment_order(NODES, "ops", 0)[0]
NAMES = [from_text(f"s{number}.example.org") for number in range(250)]


@pytest.fixture(name="world")
def _world() -> World:
    template = service("192.0.2.1", "192.0.2.2", fail_open=FailOpen(0))
    return World(log=Log(*(PutService(replace(template, fqdn=fqdn)) for fqdn in NAMES)))


def fail_server(world: World) -> None:
    for fqdn in NAMES:
        world.log.vote("192.0.2.1", up=False, fqdn=fqdn)


def run(world: World, scenario: Callable[[], Awaitable[None]]) -> None:
    """Run a scenario, and then the notifiers until all is sent."""

    async def main() -> None:
        async with world.running():
            await until(lambda: world.is_started, "begun")
            await scenario()
            await asyncio.sleep(100)

    run_virtually(main())


def count_entries(world: World) -> int:
    return sum(report.outcome == "delivered" for report in world.reports())


def test_long_backlog_costs_few_entries(world: World) -> None:
    async def scenario() -> None:
        fail_server(world)

    run(world, scenario)
    assert world.keys() == world.keys_of("verdict.changed")
    assert world.log.state.receivers["ops"].delivered == len(NAMES)
    assert count_entries(world) <= 2 + len(NAMES) % SERIES_MAX


def test_older_format_has_an_entry_for_each_message(world: World) -> None:
    async def scenario() -> None:
        fail_server(world)
        world.log.state = replace(world.log.state, format=5)

    run(world, scenario)
    assert count_entries(world) == len(NAMES)


def test_failure_within_a_series_loses_and_repeats_nothing(world: World) -> None:
    async def scenario() -> None:
        fail_server(world)
        await until(lambda: len(world.accepted) >= 10, "some sent")
        world.error = NotificationError("HTTP 503")
        await until(lambda: world.log.state.receivers["ops"].failures == 1, "reported")
        assert len(world.attempts) == len(world.accepted) + 1
        world.error = None

    run(world, scenario)
    assert world.keys() == world.keys_of("verdict.changed")


def test_takeover_repeats_only_the_last_series(world: World) -> None:
    async def scenario() -> None:
        fail_server(world)
        await until(lambda: len(world.accepted) >= 120, "a series and a part sent")
        await world.notifiers[FIRST].stop()
        world.unreachable.add(FIRST)

    run(world, scenario)
    assert list(dict.fromkeys(world.keys())) == world.keys_of("verdict.changed")
    assert 0 < len(world.keys()) - len(NAMES) < SERIES_MAX


def test_series_never_has_an_alert_and_its_end(world: World) -> None:
    async def scenario() -> None:
        world.log.vote("192.0.2.2", up=False, fqdn=NAMES[0])
        world.log.vote("192.0.2.2", up=True, fqdn=NAMES[0])
        fail_server(world)

    run(world, scenario)
    first, second, *_ = (report.messages for report in world.reports() if report.outcome == "delivered")
    assert first == 1
    assert second > 1


def test_critical_events_overtake_in_series(world: World) -> None:
    async def scenario() -> None:
        fail_server(world)
        for fqdn in NAMES[200:]:
            world.log.vote("192.0.2.2", up=False, fqdn=fqdn)
        world.wall_ms += 3_600_000

    run(world, scenario)
    assert sorted(world.keys()) == sorted(world.keys_of("verdict.changed", "service.down"))
    assert set(world.keys_of("service.down")) <= set(world.keys()[:150])
    assert max(len(report.ahead) for report in world.reports()) > 1
