"""A critical event overtakes the warnings of other services, and none is lost or doubled."""

import asyncio
import dataclasses
import random
from collections import Counter

import pytest
from immutables import Map
from msgspec.structs import replace

from node.notify import pending
from node.notify.muting import MutedEvents
from node.notify.schedule import NotificationStep, ReceiverSchedule, assignment_order, next_step
from node.notify.settings import Chat, NotifierSettings, Receiver
from node.state.model.command import PutService
from node.state.model.command_types import ReportNotification
from node.state.state import Event, State
from node.zone.name import from_text
from tests.node.notify.world import HOOK, MAIL, World
from tests.support.push.memory_target import NODES, Log, run_virtually, service, until

SETTINGS = NotifierSettings("prod", batch_max=3)
PEOPLE = Receiver("ops", MAIL.channel)
CHAT = Receiver("ops", Chat("ntfy://chat.example.net/dns"))


class Backlog:
    """One receiver. A small letter is a warning about the service of that name, and a capital one its outage."""

    def __init__(self, letters: str, receiver: Receiver = HOOK) -> None:
        self.log = Log(ReportNotification("ops", "ns1", "started"))
        self.receiver = receiver
        self.restart()
        self.add(letters)

    def restart(self) -> None:
        """Go on as a node that has only the log."""
        self.schedule = ReceiverSchedule(self.receiver)
        self.muted = MutedEvents()

    def add(self, letters: str) -> None:
        state = self.log.state
        events = {}
        for number, letter in enumerate(letters, state.events_next):
            kind = "service.down" if letter.isupper() else "endpoint.unresolved"
            values = {"service": letter.lower(), "letter": letter}
            events[number] = Event(number, 0, 0, kind, f"{letter} {number}", values)
        next_ = state.events_next + len(letters)
        self.log.state = replace(state, events=state.events.update(events), events_next=next_)

    def find_step(self, age_s: int = 11) -> NotificationStep:
        sender = assignment_order(NODES, "ops", 0)[0]
        return next_step(self.schedule, self.log.state, sender, (), SETTINGS, self.muted, 100, 1000 * age_s)

    def send(self, age_s: int = 11) -> tuple[Event, ...]:
        step = self.find_step(age_s)
        if step.events:
            messages = len(step.events) if step.is_series else 1
            self.log.do(ReportNotification("ops", "ns1", "delivered", step.next, "", step.ahead, messages))
        return step.events

    def send_all(self, age_s: int = 11) -> str:
        messages = iter(lambda: self.send(age_s), ())
        return " ".join("".join(event.data["letter"] for event in message) for message in messages)


@pytest.mark.parametrize(
    ("receiver", "letters", "age_s", "messages"),
    [
        (HOOK, "abcD", 10, "a b c D"),
        (HOOK, "abcD", 11, "D a b c"),
        (HOOK, "adbDdc", 11, "d D a b d c"),
        (HOOK, "abEcD", 11, "E D a b c"),
        (HOOK, "abA", 11, "a A b"),
        (PEOPLE, "abD", 11, "abD"),
        (PEOPLE, "abcfdDE", 11, "dDE abc f"),
    ],
)
def test_order(receiver: Receiver, letters: str, age_s: int, messages: str) -> None:
    assert Backlog(letters, receiver).send_all(age_s) == messages


def test_order_stays_while_older_versions_may_be_members() -> None:
    backlog = Backlog("abD")
    backlog.log.state = replace(backlog.log.state, format=5)
    assert backlog.send_all() == "a b D"


def test_repeated_report_counts_once() -> None:
    backlog = Backlog("abD")
    step = backlog.find_step()
    report = ReportNotification("ops", "ns1", "delivered", step.next, ahead=step.ahead)
    backlog.log.do(report, report)
    assert backlog.log.state.receivers["ops"].delivered == 1
    assert backlog.send_all() == "a b"


@pytest.mark.parametrize("receiver", [HOOK, PEOPLE, CHAT])
def test_takeovers_lose_and_double_nothing(receiver: Receiver) -> None:
    for seed in range(30):
        chance = random.Random(seed)
        backlog = Backlog("", receiver)
        first = backlog.log.state.events_next
        sent: list[Event] = []
        for _ in range(20):
            backlog.add("".join(chance.choices("abcdeabcdeABC", k=chance.randrange(5))))
            if chance.random() < 0.3:
                backlog.restart()
            sent += backlog.send(chance.choice([6, 11]))
        while message := backlog.send():
            sent += message

        state = backlog.log.state
        assert sorted(event.index for event in sent) == list(range(first, state.events_next)), seed
        for name in "abcde":
            numbers = [event.index for event in sent if event.data["service"] == name]
            assert numbers == sorted(numbers), seed


def test_loss_is_reported_although_its_last_event_was_sent_early() -> None:
    backlog = Backlog("abdDe")
    first = backlog.log.state.events_next - 5
    backlog.send()
    backlog.send()
    state = backlog.log.state
    backlog.log.state = replace(state, events=Map({first + 4: state.events[first + 4]}))
    backlog.restart()
    (missed,) = backlog.send()
    assert missed.kind == "events.missed"
    assert backlog.send_all() == "e"


def test_work_for_each_event_does_not_grow_with_the_backlog(monkeypatch: pytest.MonkeyPatch) -> None:
    lookups = Counter[int]()

    def find_event(state: State, number: int) -> Event | None:
        lookups[number] += 1
        return state.events.get(number)

    monkeypatch.setattr(pending, "find_event", find_event)
    backlog = Backlog("abcdD" * 200)
    assert len(backlog.send_all().replace(" ", "")) == 1_000
    assert lookups.total() < 20 * 1_000
    assert backlog.log.state.receivers["ops"].delivered == 1_000


def test_outage_is_sent_at_once_and_only_once_although_the_sender_changes() -> None:
    sites = [from_text(f"s{number}.example.org") for number in range(20)]
    database = from_text("db.example.org")
    services = [service("192.0.2.1", "192.0.2.2", fqdn=name) for name in sites]
    world = World(log=Log(*map(PutService, [*services, service("192.0.2.9", fqdn=database)])))
    first = assignment_order(NODES, "ops", 0)[0]

    async def main() -> None:
        async with world.running():
            await until(lambda: world.is_started, "begun")
            for name in sites:
                world.log.vote("192.0.2.1", up=False, fqdn=name)
            world.log.vote("192.0.2.9", up=False, fqdn=database)
            world.wall_ms += 60_000
            has_overtaken = asyncio.Event()
            world.log.listeners.append(lambda: world.log.state.receivers["ops"].ahead and has_overtaken.set())
            await has_overtaken.wait()
            await world.notifiers[first].stop()
            await asyncio.sleep(200)

    run_virtually(main())
    (outage,) = world.keys_of("service.down")
    assert outage in world.keys()[:3]
    assert sorted(world.keys()) == sorted(
        world.keys_of("verdict.changed", "service.down", "service.fail_open_started")
    )
    assert len({node for node, _ in world.accepted}) == 2
    assert world.log.state.receivers["ops"].ahead == ()


def test_event_that_overtakes_does_not_inherit_the_failures_of_a_warning():
    backlog = Backlog("abD")
    step = backlog.find_step()
    assert step.ahead

    def attempts_after(failures):
        return backlog.schedule.count_attempts(
            dataclasses.replace(step, progress=replace(step.progress, failures=failures))
        )

    assert [attempts_after(failures) for failures in (5, 6, 7)] == [1, 2, 3]
