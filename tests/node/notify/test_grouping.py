"""People get one message for a cause and one for its end; programs get every event."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from node.notify.grouping import group_events, message_size
from node.notify.schedule import assignment_order
from node.notify.settings import Chat, Receiver, Subscription
from node.state.model.command import ClearVotes, PutService
from node.state.notification import NotificationError
from node.state.state import Event
from node.zone.name import from_text
from tests.node.notify.world import HOOK, MAIL, World
from tests.support.push.memory_target import NODES, Log, run_virtually, service, until

CHAT = Receiver("team", Chat("ntfy://chat.example.net/dns"))
A = "192.0.2.1"
B = "192.0.2.2"
C = "192.0.2.3"
SERVICES = {"api": (A, B), "shop": (B, C), "www": (A, B, C)}
ALL_DOWN = "every endpoint is down"


def cluster(receiver: Receiver) -> World:
    """Return three services on three servers that are up."""
    log = Log(
        *(PutService(service(*own, fqdn=from_text(f"{name}.example.org"))) for name, own in SERVICES.items())
    )
    world = World(receiver, log)
    for address in (A, B, C):
        for name, own in SERVICES.items():
            if address in own:
                log.vote(address, up=True, fqdn=from_text(f"{name}.example.org"))
    return world


async def switch(world: World, *addresses: str, up: bool) -> None:
    """Let the services notice the change one by one."""
    for address in addresses:
        for name, own in SERVICES.items():
            if address in own:
                world.log.vote(address, up=up, fqdn=from_text(f"{name}.example.org"))
                await asyncio.sleep(0.4)


def run(world: World, scenario: Callable[[], Awaitable[None]]) -> None:
    async def main() -> None:
        async with world.running():
            await until(lambda: world.is_started, "begun")
            await scenario()
            await asyncio.sleep(100)

    run_virtually(main())


def run_outage(receiver: Receiver, *addresses: str, seconds: float = 30) -> World:
    world = cluster(receiver)

    async def scenario() -> None:
        await switch(world, *addresses, up=False)
        await asyncio.sleep(seconds)
        await switch(world, *addresses, up=True)

    run(world, scenario)
    return world


@pytest.mark.parametrize("receiver", [CHAT, MAIL])
def test_three_servers_fail_and_recover(receiver: Receiver) -> None:
    failure, recovery = run_outage(receiver, A, B, C).messages
    assert failure[0] == f"api.example.org: {ALL_DOWN}; {A} is down; {B} is down"
    assert [ALL_DOWN in line for line in failure] == [True] * 3
    assert ["an endpoint is up again" in line for line in recovery] == [True] * 3


@pytest.mark.parametrize("receiver", [HOOK, Receiver("pager", Chat("pagerduty://key@key"))])
def test_programs_get_every_event(receiver: Receiver) -> None:
    assert run_outage(receiver, A, B, C).mails == [1] * 26


@pytest.mark.parametrize("seconds", [30, 0])
def test_services_that_lose_the_same_server_share_a_line(seconds: float) -> None:
    """A short outage is reported, too."""
    names = "api.example.org, www.example.org"
    assert run_outage(CHAT, A, seconds=seconds).messages == [[f"{names}: {A} is down"], [f"{names}: {A} is up"]]


def test_each_service_that_is_down_has_its_own_line() -> None:
    events = [Event(7, 0, 0, "service.down", name, {"service": name}) for name in ("api.test.", "www.test.")]
    assert [notification.event for notification in group_events("prod", events)] == events


def test_each_change_has_its_own_chat_message() -> None:
    """A message names the author and the reason of only its first event."""
    events = [Event(7, 0, 0, "zone.changed", "example.org.", actor=actor) for actor in ("alice", "bob")]
    assert message_size(CHAT, events) == 1


def test_total_outage_is_one_critical_message() -> None:
    pager = Receiver("pager", CHAT.channel, Subscription(services=("www.*",), severity="critical"))
    failure, _ = run_outage(pager, A, B, C).messages
    assert failure == [f"www.example.org: {ALL_DOWN}"]


def test_messages_wait_once() -> None:
    """Further events do not put off the first message, and the waits of a backlog do not add up."""
    world = cluster(CHAT)

    async def scenario() -> None:
        loop = asyncio.get_running_loop()
        started = loop.time()
        for up in (False, True, False, True):
            await switch(world, A, up=up)
        world.wall_ms += 6_000
        await until(lambda: len(world.messages) == 4, "told")
        assert loop.time() - started < 2 * world.settings.gather_s

    run(world, scenario)


def test_another_node_sends_the_whole_message() -> None:
    world = cluster(CHAT)
    first, second, _ = assignment_order(NODES, CHAT.name, 0)

    async def scenario() -> None:
        await switch(world, A, B, C, up=False)
        await world.notifiers[first].stop()  # while it waits for more events
        world.unreachable.add(first)
        await until(lambda: bool(world.messages), "told", limit_s=world.settings.gather_s)

    run(world, scenario)
    assert world.mails == [10]
    assert {node for node, _ in world.accepted} == {second}


def test_failed_message_is_sent_again() -> None:
    world = cluster(CHAT)

    async def scenario() -> None:
        world.error = NotificationError("no")
        await switch(world, A, B, C, up=False)
        await until(lambda: bool(world.attempts), "tried")
        world.error = None

    run(world, scenario)
    assert world.mails == [10]


@pytest.mark.parametrize("receiver", [CHAT, MAIL])
def test_new_failure_is_not_abandoned_with_an_old_one(receiver: Receiver) -> None:
    world = cluster(receiver)

    async def scenario() -> None:
        world.error = NotificationError("no")
        await switch(world, A, up=False)
        await until(lambda: bool(world.attempts), "tried")
        world.log.at_ms += round(2_000 * world.settings.give_up_s)
        await switch(world, C, up=False)
        world.wall_ms = world.log.at_ms
        await asyncio.sleep(60)
        world.error = None

    run(world, scenario)
    assert any(f"{C} is down" in line for message in world.messages for line in message)


@pytest.mark.parametrize(
    ("receiver", "count"),
    [
        (CHAT, 0),
        (MAIL, 0),
        (Receiver("pager", Chat("pagerduty://key@key")), 0),
        (HOOK, 1),
        (Receiver("team", CHAT.channel, Subscription(events=("node.votes_cleared",))), 1),
        (Receiver("team", CHAT.channel, Subscription(events=("node.*",))), 1),
        (Receiver("team", CHAT.channel, Subscription(events=("node.*", "problem.started"))), 0),
        (Receiver("ops", HOOK.channel, Subscription(services=("?*",))), 0),
    ],
)
def test_dead_node_is_reported_to_people_only_by_its_alarm(receiver: Receiver, count: int) -> None:
    world = cluster(receiver)

    async def scenario() -> None:
        world.log.do(ClearVotes(NODES[0]))

    run(world, scenario)
    assert len(world.messages) == count
