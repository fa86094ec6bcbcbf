"""The events that a receiver gets next, and the time at which each node sends them."""

from itertools import product

import pytest
from immutables import Map
from msgspec.structs import replace

from node.notify.muting import MutedEvents
from node.notify.schedule import NotificationStep, ReceiverSchedule, assignment_order, back_off_s, next_step
from node.notify.settings import NotifierSettings, Receiver
from node.state.state import Event, ReceiverProgress, State
from node.state.texts.events import event_text
from tests.node.notify.world import HOOK, MAIL
from tests.support.push.memory_target import NODES, Log

SETTINGS = NotifierSettings("prod", batch_max=3)
FIRST, SECOND, THIRD = assignment_order(NODES, "ops", 0)
PEOPLE = Receiver("ops", MAIL.channel)
EMPTY = Log().state
EVENT_MS = 1_000_000
NOW_S = 100


def with_events(older: str, newest: str) -> State:
    """Each letter is an event: ``w`` a warning, ``i`` one that nobody asks for, and ``x`` one that was deleted."""
    kinds = {"w": "zone.refresh_failed", "i": "zone.changed"}

    def make_events(letters: str, start: int) -> "Map[int, Event]":
        kept = [(number, letter) for number, letter in enumerate(letters, start) if letter != "x"]
        return Map({number: Event(number, 0, EVENT_MS, kinds[letter], "") for number, letter in kept})

    state = replace(EMPTY, older_events=make_events(older, 0), events=make_events(newest, len(older)))
    return replace(state, events_next=len(older + newest))


def find_step(
    schedule: ReceiverSchedule,
    state: State,
    progress: ReceiverProgress | None,
    node: str = FIRST,
    age_s: int = 60,
) -> NotificationStep:
    state = replace(state, receivers=Map({"ops": progress} if progress else {}))
    return next_step(schedule, state, node, NODES, SETTINGS, MutedEvents(), NOW_S, EVENT_MS + 1000 * age_s)


@pytest.mark.parametrize(
    ("receiver", "events", "failures", "node", "age_s", "action", "wait_s"),
    [
        (HOOK, "w", None, FIRST, 0, "begin", 0),
        (HOOK, "w", None, SECOND, 0, "begin", 20),
        (HOOK, "", 0, FIRST, 0, "none", 0),
        (HOOK, "w", 0, "removed", 0, "none", 0),
        (HOOK, "i", 0, SECOND, 0, "skip", 20 + 60),
        (HOOK, "w", 0, FIRST, 0, "send", 0),
        (HOOK, "w", 1, SECOND, 0, "send", 2),
        (PEOPLE, "w", 0, FIRST, 2, "send", 5 - 2),
        (PEOPLE, "w", 0, FIRST, 60, "send", 0),
        (PEOPLE, "w", 0, FIRST, -60, "send", 5),  # a clock is wrong
    ],
)
def test_next_step(
    receiver: Receiver, events: str, failures: int | None, node: str, age_s: int, action: str, wait_s: int
) -> None:
    progress = None if failures is None else ReceiverProgress(0, 1, failures=failures)
    step = find_step(ReceiverSchedule(receiver), with_events("", events), progress, node, age_s)
    assert step.action == action
    assert step.at == NOW_S + wait_s


def find_order(format_: int, progress: ReceiverProgress) -> list[str]:
    """Return the nodes in the order in which they would send an event with the log index 5."""
    state = replace(with_events("", "iiiiiw"), format=format_)
    times_s = {node: find_step(ReceiverSchedule(HOOK), state, progress, node).at for node in NODES}
    assert len(set(times_s.values())) == len(NODES), "two nodes send at once"
    return sorted(NODES, key=times_s.__getitem__)


@pytest.mark.parametrize(
    ("progress", "order"),
    [
        (ReceiverProgress(0, 6, node=SECOND), [SECOND, THIRD, FIRST]),
        (ReceiverProgress(0, 6, node=THIRD), [THIRD, FIRST, SECOND]),
        (ReceiverProgress(0, 6, node=SECOND, failures=1), [THIRD, FIRST, SECOND]),
        (ReceiverProgress(0, 6, node=THIRD, failures=1), [FIRST, SECOND, THIRD]),
        (ReceiverProgress(0, 6, node="removed"), [FIRST, SECOND, THIRD]),
        (ReceiverProgress(0, 4, node=SECOND), [FIRST, SECOND, THIRD]),  # the event came after the last report
    ],
)
def test_last_sender_goes_on_with_events_that_have_piled_up(
    progress: ReceiverProgress, order: list[str]
) -> None:
    assert find_order(4, progress) == order


@pytest.mark.parametrize("failures", range(4))
@pytest.mark.parametrize("sender", NODES)
def test_order_is_that_of_older_versions_while_they_may_be_members(sender: str, failures: int) -> None:
    progress = ReceiverProgress(0, 6, node=sender, failures=failures)
    assert find_order(3, progress) == list(assignment_order(NODES, "ops", failures))


def test_wait_after_failures_doubles_up_to_five_minutes() -> None:
    waits_s = [back_off_s(failures, SETTINGS) for failures in (0, 1, 2, 3, 8, 9, 9999)]
    assert waits_s == [0, 2, 4, 8, 256, 300, 300]


@pytest.mark.parametrize(("receiver", "size_max"), [(HOOK, 1), (PEOPLE, SETTINGS.batch_max)])
def test_receiver_that_is_behind_gets_each_event_or_learns_of_its_loss(
    receiver: Receiver, size_max: int
) -> None:
    for older in map("".join, product("wix", repeat=5)):
        state = with_events(older, "wiww")
        schedule = ReceiverSchedule(receiver)
        progress = ReceiverProgress(0, 0)
        sent: list[Event] = []
        while (step := find_step(schedule, state, progress)).action == "send":
            assert find_step(schedule, state, progress) == step, "a retry has the same events"
            assert len(step.events) <= size_max, older
            assert step.next > progress.next, older
            sent += step.events
            progress = ReceiverProgress(step.next, 0)

        warnings = [number for number, letter in enumerate(older + "wiww") if letter == "w"]
        assert [event.index for event in sent if event.kind != "events.missed"] == warnings, older
        assert sum(int(event.data.get("dropped", 0)) for event in sent) == older.count("x"), older


@pytest.mark.parametrize(
    ("has_read", "text"), [(True, "2 events were dropped"), (False, "up to 5 events were dropped")]
)
def test_loss_counts_only_the_events_for_the_receiver(has_read: bool, text: str) -> None:
    schedule = ReceiverSchedule(HOOK)
    progress = ReceiverProgress(0, 0)
    if has_read:
        find_step(schedule, with_events("", "iwiwi"), progress)
    (missed,) = find_step(schedule, with_events("xxxxx", "iw"), progress).events
    assert event_text(missed).startswith(text)


def test_loss_is_counted_while_a_receiver_fails_for_long() -> None:
    schedule = ReceiverSchedule(HOOK)
    for count in range(50):
        step = find_step(schedule, with_events("xx" * count, "wi"), ReceiverProgress(0, 0))
    assert step.events[0].data["dropped"] == "49"
