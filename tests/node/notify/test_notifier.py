"""Assignment of nodes to receivers, retries and reports, in virtual time."""

import asyncio
import itertools
from dataclasses import replace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from immutables import Map
from structlog.testing import capture_logs

from node.health.check import Check
from node.health.service import Endpoint, Service
from node.notify.muting import MutedEvents
from node.notify.notifier import Notifier, send
from node.notify.schedule import assignment_order
from node.notify.settings import Chat, NotifierSettings, Receiver, Script, Subscription, Webhook
from node.state.apply.notification_progress import RECEIVERS_MAX
from node.state.model.command import CastVotes, ChangeZone, Command, HealthVote, PutService, PutZone
from node.state.model.command_types import PutRRset, ReportNotification, SetMaintenance
from node.state.notification import (
    Notification,
    NotificationError,
    PartlyAcceptedError,
    has_lost_alert,
    local_event,
)
from node.state.state import State
from node.util.faults import faults
from node.zone.name import from_text
from raft.proposal import Committed, Outcome
from tests.node.notify.world import HOOK, MAIL, World
from tests.support.push.memory_target import NODES, WWW, run_virtually, until
from tests.support.state.machine import SETTINGS, rrset
from tests.support.wait import wait_until

FIRST, SECOND, _ = assignment_order(NODES, "ops", 0)


def run_notifiers(world: World, scenario: Any, *nodes: str) -> World:
    async def main() -> None:
        async with world.running(*nodes):
            await until(lambda: world.is_started, "begun")
            await scenario()

    run_virtually(main())
    return world


def test_only_assigned_node_notifies() -> None:
    world = World()

    async def scenario() -> None:
        world.log.vote("192.0.2.1", up=False)
        world.log.vote("192.0.2.1", up=True)
        await until(lambda: len(world.accepted) == 2, "told")
        world.log.do(CastVotes("ns3", (HealthVote(WWW, "192.0.2.2", up=True),)))
        await asyncio.sleep(100)

    run_notifiers(world, scenario)
    assert [(FIRST, key) for key in world.keys_of("verdict.changed")] == world.accepted
    assert [each.outcome for each in world.reports()] == ["started", "delivered", "delivered", "skipped"]
    progress = world.log.state.receivers["ops"]
    assert progress.delivered == 2
    assert progress.failures == 0
    assert progress.node == FIRST


def test_no_notification_for_old_events() -> None:
    """Neither for a new receiver nor after a restart."""
    world = World()
    world.log.vote("192.0.2.1", up=False)

    async def scenario() -> None:
        world.log.vote("192.0.2.2", up=False)
        await until(lambda: len(world.accepted) == 1, "told")

    run_notifiers(world, scenario)

    async def nothing() -> None:
        await asyncio.sleep(300)

    restarted = World(log=world.log)
    run_notifiers(restarted, nothing)
    assert len(world.accepted) == 1
    assert len(restarted.accepted) == 0


@pytest.mark.parametrize(("is_known", "min_s", "max_s"), [(True, 0, 1), (False, 15, 25)])
def test_next_node_after_failure(is_known: bool, min_s: float, max_s: float) -> None:
    """It waits for a node that only seems to be silent."""
    world = World()
    took: list[float] = []

    async def scenario() -> None:
        if not is_known:
            world.unreachable.discard(FIRST)
        world.log.vote("192.0.2.1", up=False)
        took.append(await until(lambda: bool(world.accepted), "told"))

    run_notifiers(world, scenario, *[each for each in NODES if each != FIRST])
    assert world.accepted[0][0] == SECOND
    assert min_s <= took[0] <= max_s


def test_failed_notification_is_repeated_by_all_nodes() -> None:
    world = World()
    world.error = NotificationError("HTTP 503")

    async def scenario() -> None:
        world.log.vote("192.0.2.1", up=False)
        await asyncio.sleep(3600)
        world.error = None
        await until(lambda: bool(world.accepted), "told", limit_s=400)

    run_notifiers(world, scenario)
    assert len(world.accepted) == 1
    assert {node for _, node in world.attempts} == set(NODES)
    pauses = [later - earlier for (earlier, _), (later, _) in itertools.pairwise(world.attempts)]
    assert max(pauses) > 250
    assert len(world.attempts) < 25
    assert len(world.reports()) <= len(world.attempts) + 3
    assert next(each.detail for each in world.reports() if each.outcome == "failed") == "HTTP 503"


def test_all_nodes_wait_as_long_as_the_receiver_asks() -> None:
    world = World()
    world.error = NotificationError("the receiver answered HTTP 429 (retry after 90 s)")

    async def scenario() -> None:
        world.log.vote("192.0.2.1", up=False)
        await until(lambda: len(world.attempts) > len(NODES), "a node tries again", limit_s=400)

    run_notifiers(world, scenario)
    *_, (refused_s, _), (repeated_s, _) = world.attempts
    assert repeated_s - refused_s == pytest.approx(91, abs=1)


def test_wait_for_one_node_does_not_hold_back_the_next() -> None:
    """A service may limit only the address of the first node, which is tried first for each alert."""
    world = World()
    world.error = NotificationError("the service answered HTTP 429 (retry after 300 s)")

    async def scenario() -> None:
        world.log.vote("192.0.2.1", up=False)
        await until(lambda: bool(world.attempts), "the first attempt")
        world.error = None
        assert await until(lambda: bool(world.accepted), "told", limit_s=400) < 5

    run_notifiers(world, scenario)


@pytest.mark.parametrize(("url", "attempts"), [("https://hooks.example.net/new", 1), ("", 0)])
def test_changed_receiver_is_tried_at_once(url: str, attempts: int) -> None:
    """If it still fails, or if a reload has not changed it, the back-off applies."""
    world = World()
    world.error = NotificationError("HTTP 404")
    receiver = Receiver("ops", Webhook(url)) if url else HOOK

    async def scenario() -> None:
        world.log.vote("192.0.2.1", up=False)
        await until(lambda: len(world.attempts) == 9, "the back-off is five minutes", limit_s=600)
        await asyncio.sleep(5)
        world.attempts.clear()
        for notifier in world.notifiers.values():
            notifier.reload(NotifierSettings("prod", {"ops": receiver}))
        await asyncio.sleep(1)
        assert len(world.attempts) == attempts
        await asyncio.sleep(200)
        assert len(world.attempts) == attempts

    run_notifiers(world, scenario)


def test_restarted_node_tries_at_once_when_it_has_caught_up() -> None:
    """The operator may have corrected the file. The node starts with an older State, and replays the failures."""
    world = World()
    world.error = NotificationError("HTTP 404")
    states = []

    async def fail() -> None:
        states.append(world.log.state)
        world.log.vote("192.0.2.1", up=False)
        await asyncio.sleep(600)

    run_notifiers(world, fail, FIRST)
    restarted = World(log=world.log)
    restarted.without_quorum.add(FIRST)
    restarted.notifiers[FIRST]._state = lambda: states[0] if restarted.without_quorum else world.log.state

    async def catch_up() -> None:
        await asyncio.sleep(10)
        restarted.without_quorum.clear()
        await asyncio.sleep(2)

    run_notifiers(restarted, catch_up, FIRST)
    assert len(restarted.accepted) == 1


def test_mail_that_some_recipients_got_is_not_repeated() -> None:
    world = World(MAIL)
    world.error = PartlyAcceptedError("the mail server rejected bob@example.net")

    async def scenario() -> None:
        world.log.vote("192.0.2.1", up=False)
        await asyncio.sleep(600)

    with capture_logs() as lines:
        run_notifiers(world, scenario)
    assert len(world.attempts) == 1
    assert world.log.state.receivers["mail"].failures == 0
    assert world.log.state.receivers["mail"].detail == f"an alert missed some recipients: {world.error}"
    assert [line["detail"] for line in lines if line["log_level"] == "warning"] == [str(world.error)]


@pytest.mark.parametrize(
    "error",
    [
        PartlyAcceptedError("rejected bob"),
        NotificationError("HTTP 400", is_permanent=True),
        NotificationError("HTTP 503"),
    ],
)
def test_lost_alert_is_remembered_until_the_next_delivery(error: NotificationError) -> None:
    world = World(MAIL)
    world.error = error

    async def scenario() -> None:
        world.log.vote("192.0.2.1", up=False)
        await asyncio.sleep(100)
        world.wall_ms += 25 * 3_600_000
        await asyncio.sleep(600)
        assert has_lost_alert(world.log.state.receivers["mail"])
        world.error = None
        world.log.vote("192.0.2.1", up=True)
        await asyncio.sleep(60)
        assert not has_lost_alert(world.log.state.receivers["mail"])

    run_notifiers(world, scenario)


@pytest.mark.parametrize(
    ("kind", "receiver", "minute", "reason"),
    [
        ("notification.failed", "ops", 159, "repeated"),
        ("notification.failed", "ops", 99, "repeated"),
        ("notification.failed", "ops", 160, None),
        ("notification.failed", "ops", 0, None),
        ("notification.failed", "mail", 101, None),
        ("notification.abandoned", "ops", 101, None),
    ],
)
def test_failure_is_muted_within_an_hour_of_the_same(
    kind: str, receiver: str, minute: int, reason: str | None
) -> None:
    first = local_event("notification.failed", 1, 100 * 60_000, "ops", "first")
    second = local_event(kind, 2, minute * 60_000, receiver, "second")
    state = State(events=Map({0: first, 1: second}), events_next=2)
    assert MutedEvents().find_reason(state, 0) is None
    assert MutedEvents().find_reason(state, 1) == reason


def test_test_fails_if_a_recipient_is_rejected() -> None:
    world = World(MAIL)
    world.error = PartlyAcceptedError("the mail server rejected bob@example.net")
    with pytest.raises(NotificationError, match="rejected bob"):
        run_virtually(world.notifiers[FIRST].test("mail", "a test"))


def test_unknown_receiver_gets_no_test() -> None:
    world = World()
    assert run_virtually(world.notifiers[FIRST].test("nobody", "a test")) is None
    assert world.attempts == []


@pytest.mark.parametrize(
    ("channel", "sender"),
    [
        (MAIL.channel, "send_mail"),
        (Chat("ntfy://chat.test/dns"), "send_chat"),
        (HOOK.channel, "send_webhook"),
        (Script(("/bin/page",)), "run_script"),
    ],
)
def test_each_type_of_receiver_has_its_protocol(
    monkeypatch: pytest.MonkeyPatch, channel: Any, sender: str
) -> None:
    for name in ("send_mail", "send_chat", "send_webhook", "run_script"):
        monkeypatch.setattr(f"node.notify.notifier.{name}", AsyncMock(return_value=name))
    notification = Notification("prod", local_event("quorum.lost", 1, 1, "cluster", "key"))
    assert run_virtually(send(Receiver("ops", channel), [notification], "ns1")) == sender


def test_old_notifications_are_abandoned() -> None:
    """A failure writes one log entry per attempt."""
    world = World(give_up_s=7200.0)
    world.error = NotificationError("HTTP 503")

    async def scenario() -> None:
        world.log.vote("192.0.2.1", up=False)
        for minute in range(125):
            world.wall_ms = 2_000 + minute * 60_000
            await asyncio.sleep(60)

    run_notifiers(world, scenario)
    assert world.log.state.receivers["ops"].abandoned == 1
    assert 24 < len(world.reports()) < 24 + 15
    assert world.accepted == []


def test_old_notification_is_sent_if_no_attempt_has_failed() -> None:
    """It may have waited for a quorum, or the clock may have jumped."""
    world = World(give_up_s=7200.0)

    async def scenario() -> None:
        world.wall_ms += 3 * 3_600_000
        world.log.vote("192.0.2.1", up=False)
        await until(lambda: bool(world.accepted), "sent")

    run_notifiers(world, scenario)
    assert world.keys() == world.keys_of("verdict.changed")


def test_rejected_notification_does_not_block_others() -> None:
    world = World()
    world.error = NotificationError("HTTP 422", is_permanent=True)

    async def scenario() -> None:
        world.log.vote("192.0.2.1", up=False)
        await until(lambda: world.log.state.receivers["ops"].abandoned == 1, "given up")
        world.error = None
        world.log.vote("192.0.2.2", up=False)
        await until(lambda: bool(world.accepted), "told")

    run_notifiers(world, scenario)
    assert sum(1 for _ in world.attempts) - 1 == 3
    assert world.keys_of("verdict.changed")[1:] == world.keys()
    assert len(world.keys_of("notification.abandoned")) == 1


@pytest.mark.parametrize("refused", [0, 1, 2])
def test_refused_event_does_not_take_the_others_of_its_message_with_it(refused: int) -> None:
    world = World(replace(MAIL, subscription=Subscription(("endpoint.*",))))
    addresses = ["192.0.2.1", "192.0.2.2", "192.0.2.3"]
    world.refused_word = addresses[refused]
    world.wall_ms += 60_000  # the time to gather events has passed

    async def scenario() -> None:
        for address in addresses:
            world.log.vote(address, up=False)
        await asyncio.sleep(10)
        assert world.keys() == world.keys_of("verdict.changed")
        assert ["was refused" in title for (title,) in world.messages] == [each == refused for each in range(3)]
        assert len(world.keys_of("notification.abandoned")) == 1

        world.refused_word = "listed"
        for address in addresses:
            world.log.vote(address, up=True)
        await asyncio.sleep(10)
        assert world.mails[3:] == [3]

    run_notifiers(world, scenario)


def test_alerts_wait_for_a_receiver_that_refuses_everything() -> None:
    """Telegram answers 400 for a deleted chat, too. After the repair, the alerts share a message as usual."""
    world = World(MAIL)
    world.error = NotificationError("HTTP 400", is_permanent=True)

    async def scenario() -> None:
        world.log.vote("192.0.2.1", up=False)
        world.log.vote("192.0.2.2", up=False)
        await asyncio.sleep(3600)
        world.error = None
        await asyncio.sleep(400)

    run_notifiers(world, scenario)
    assert world.mails == [2]
    assert world.log.state.receivers["mail"].abandoned == 0


@pytest.mark.parametrize("is_removed", [False, True])
def test_alarm_that_missed_a_recipient_is_noted(is_removed: bool) -> None:
    """The note ends with the next alert that reaches everybody, or with the receiver."""
    world = World(MAIL)
    world.error = PartlyAcceptedError("the mail server rejected bob@example.net")
    notifier = world.notifiers[FIRST]
    alarm = Notification("prod", local_event("node.down", 1, 1, "ns3", "key"))

    async def scenario() -> None:
        await notifier.send(MAIL, [alarm], FIRST)
        (fault,) = faults.present()
        assert fault.severity == "note"
        assert "bob@example.net" in fault.text
        world.error = None
        if is_removed:
            notifier.reload(NotifierSettings("prod"))
        else:
            await notifier.send(MAIL, [alarm], FIRST)
        assert faults.present() == []

    run_notifiers(world, scenario)


def test_nobody_waits_for_a_node_that_cannot_read_the_secret() -> None:
    world = World()

    async def scenario() -> None:
        world.notifiers[FIRST].reload(NotifierSettings("prod"))
        for notifier in world.notifiers.values():
            notifier.unable_nodes = {"ops": {FIRST}}
        world.log.vote("192.0.2.1", up=False)
        await asyncio.sleep(1)
        assert [node for node, _ in world.accepted] == [SECOND]

    run_notifiers(world, scenario)


def test_node_without_quorum_does_not_notify() -> None:
    world = World()
    world.without_quorum = {FIRST}

    async def scenario() -> None:
        world.log.vote("192.0.2.1", up=False)
        await until(lambda: bool(world.accepted), "told", limit_s=60)
        await asyncio.sleep(60)

    run_notifiers(world, scenario)
    assert [node for node, _ in world.accepted] == [SECOND]


def test_lost_report_is_repeated_without_notification() -> None:
    world = World()

    async def scenario() -> None:
        world.without_log = set(NODES)
        world.log.vote("192.0.2.1", up=False)
        await until(lambda: bool(world.accepted), "told")
        await asyncio.sleep(10)
        world.without_log = set()
        await until(lambda: world.log.state.receivers["ops"].delivered == 1, "known")

    with capture_logs() as lines:
        run_notifiers(world, scenario)
    assert len(world.accepted) == 1
    assert [line for line in lines if line["log_level"] == "error"] == []


def test_notification_without_report_is_repeated_with_same_key() -> None:
    world = World()

    async def scenario() -> None:
        world.without_log = {FIRST}
        world.log.vote("192.0.2.1", up=False)
        await until(lambda: len(world.accepted) == 2, "told twice", limit_s=60)

    run_notifiers(world, scenario)
    assert [node for node, _ in world.accepted] == [FIRST, SECOND]
    assert len(set(world.keys())) == 1


def test_no_notifications_during_maintenance() -> None:
    """Its end has the endpoints that are down."""
    world = World(
        Receiver("ops", HOOK.channel, Subscription(severity="info", events=("endpoint.*", "maintenance.*")))
    )

    async def scenario() -> None:
        world.log.do(SetMaintenance(WWW, True))
        world.log.vote("192.0.2.1", up=True)
        world.log.vote("192.0.2.1", up=False)
        world.log.do(SetMaintenance(WWW, False))
        world.log.vote("192.0.2.2", up=False)
        await until(lambda: len(world.accepted) == 4, "told")
        await asyncio.sleep(30)

    run_notifiers(world, scenario)
    assert world.keys() == [
        *world.keys_of("maintenance.started", "maintenance.ended"),
        *world.keys_of("verdict.changed")[2:],
    ]
    ended = next(each for each in world.log.state.events.values() if each.kind == "maintenance.ended")
    assert ended.data["down"] == "192.0.2.1"


def test_mail_has_several_events() -> None:
    world = World(MAIL)

    async def scenario() -> None:
        world.error = NotificationError("no")
        for number in range(40):
            world.log.vote(f"192.0.2.{number % 3 + 1}", up=number // 3 % 2 == 1)
        await asyncio.sleep(3)
        world.error = None
        await until(lambda: bool(world.mails), "told", limit_s=100)
        await asyncio.sleep(10)

    run_notifiers(world, scenario)
    assert [
        len(world.keys_of("verdict.changed", "service.fail_open_started", "service.down", "service.up"))
    ] == [sum(world.mails)]
    assert len(world.mails) <= 2


@pytest.mark.parametrize("receiver", [HOOK, MAIL])
@pytest.mark.parametrize("flood", ["records", "services"])
def test_a_busy_zone_leaves_the_notifications_of_others(
    monkeypatch: pytest.MonkeyPatch, receiver: Receiver, flood: str
) -> None:
    """The events that are gone were not for this receiver, so it does not hear of them."""
    monkeypatch.setattr("node.state.draft.EVENTS_MAX", 30)
    monkeypatch.setattr("node.state.changes.older_events.OLDER_EVENTS_MAX", 80)
    world = World(receiver)
    busy = from_text("busy.test")
    world.log.do(PutZone(busy, SETTINGS))
    pending: list[str] = []

    def write(number: int) -> Command:
        if flood == "records":
            return ChangeZone(busy, (PutRRset(rrset("a.busy.test.", "TXT", str(number))),))
        return PutService(Service(busy, busy, Check("http", 1 + number), (Endpoint("192.0.2.9"),)))

    async def scenario() -> None:
        world.error = NotificationError("no")
        world.log.vote("192.0.2.1", up=False)
        pending.extend(world.keys_of("verdict.changed"))
        for number in range(200):
            world.log.do(write(number))
            await asyncio.sleep(0.01)
        assert world.keys_of("verdict.changed") == []
        world.error = None
        state = world.log.state
        await until(lambda: world.log.state.receivers[receiver.name].next >= state.events_next, "told", 400)

    run_notifiers(world, scenario)
    assert [world.keys().count(key) for key in pending] == [1]
    assert not any(key.startswith("events.missed-") for _, key in world.accepted)


def test_number_of_receivers_is_limited() -> None:
    world = World()
    for number in range(RECEIVERS_MAX + 5):
        world.log.do(ReportNotification(f"r{number}", "ns1", "started"))
    receivers = world.log.state.receivers
    assert len(receivers) == RECEIVERS_MAX
    assert "r4" not in receivers
    assert "r5" in receivers


def test_older_report_is_ignored() -> None:
    world = World()
    world.log.do(ReportNotification("ops", "ns1", "started"))
    start = world.log.state.receivers["ops"].next
    world.log.vote("192.0.2.1", up=False)
    end = world.log.state.events_next
    world.log.do(ReportNotification("ops", "ns1", "delivered", end))
    for late in (
        ReportNotification("ops", "ns2", "failed", start, "x"),
        ReportNotification("ops", "ns2", "delivered", start),
    ):
        world.log.do(late)
    progress = world.log.state.receivers["ops"]
    assert progress.next == end
    assert progress.failures == 0
    assert progress.delivered == 1
    world.log.do(ReportNotification("ops", "ns2", "skipped", end + 100))
    assert world.log.state.receivers["ops"].next == end


def test_reload_of_receivers() -> None:
    world = World()

    async def scenario() -> None:
        for notifier in world.notifiers.values():
            notifier.reload(NotifierSettings("prod", {"ops": HOOK, "mail": MAIL}))
        await until(lambda: "mail" in world.log.state.receivers, "begun")
        world.log.vote("192.0.2.1", up=False)
        world.log.vote("192.0.2.1", up=True)
        await until(lambda: len(world.accepted) == 4, "both were told")
        for notifier in world.notifiers.values():
            notifier.reload(NotifierSettings("prod", {"ops": HOOK}))
        world.accepted.clear()
        world.log.vote("192.0.2.1", up=False)
        await asyncio.sleep(100)
        assert [each.name for each in world.notifiers[FIRST].status()] == ["ops"]

    run_notifiers(world, scenario)
    assert len(world.accepted) == 1


@pytest.mark.parametrize("channel", [Chat("ntfy://chat.test/ann/bob"), HOOK.channel, MAIL.channel])
@pytest.mark.parametrize(
    ("url", "text"),
    [
        ("opsgenie://0123456789abcdef", "does not belong to a supported service"),
        ("tgram://123456789:0123456789abcdef", "names no chat"),
    ],
)
def test_unusable_url_is_a_problem_until_it_is_corrected(channel: Any, url: str, text: str) -> None:
    world = World(Receiver("ops", Chat(url)))
    corrected = Receiver("ops", channel)

    async def main() -> None:
        async with world.running(FIRST):
            await asyncio.to_thread(wait_until, faults.present, "the receiver is reported")
            (fault,) = faults.present()
            assert fault.code == "receiver_failing"
            assert fault.subject == "ops"
            assert text in fault.text
            assert "0123456789abcdef" not in fault.text
            assert world.attempts == []

            notifier = world.notifiers[FIRST]
            notifier.reload(NotifierSettings("prod", {"ops": corrected}))
            await asyncio.wait_for(notifier._checks["ops"], 30)
            assert faults.present() == []

    asyncio.run(main())


def test_node_that_catches_up_does_not_send_what_others_have_sent() -> None:
    world = World()
    states = []

    async def scenario() -> None:
        world.log.vote("192.0.2.1", up=False)
        states.append(world.log.state)  # all that the node knows
        world.log.vote("192.0.2.1", up=True)
        await until(lambda: len(world.accepted) == 2, "down and up are sent")
        sent = []

        reads = itertools.count()

        async def catch_up() -> bool:
            if next(reads):  # the node has fallen behind since the read at its start
                states.append(world.log.state)
            return True

        async def propose(command: Command) -> Outcome:
            return Committed(world.log.state.index + 1, world.log.do(command).result)

        async def note_sent(_receiver: Receiver, notifications: Any, _node: str) -> str:
            sent.extend(notifications)
            return "HTTP 200"

        await asyncio.sleep(1)
        restarted = Notifier(
            FIRST, lambda: states[-1], propose, catch_up, lambda: NODES, world.settings, send=note_sent
        )
        await restarted.start()
        await asyncio.sleep(30)
        await restarted.stop()
        assert len(states) == 2
        assert sent == []

    run_notifiers(world, scenario, *[node for node in NODES if node != FIRST])
