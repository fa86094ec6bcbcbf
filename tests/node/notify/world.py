"""Three notifiers with one log, and receivers in memory."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence

from node.health.fail_open import FailOpen
from node.notify.notifier import Notifier
from node.notify.settings import Mail, NotifierSettings, Receiver, Webhook
from node.state.model.command import Command, PutService
from node.state.model.command_types import ReportNotification
from node.state.notification import Notification, NotificationError
from raft.proposal import Committed, NotCommitted, Outcome
from tests.support.push.memory_target import NODES, Log, service

HOOK = Receiver("ops", Webhook("https://hooks.example.net/secret"))
MAIL = Receiver("mail", Mail("mail.example.net", 25, "none", "dns@example.net", ("ops@example.net",)))


class World:
    """A cluster with one receiver."""

    def __init__(self, receiver: Receiver = HOOK, log: Log | None = None, **settings: float) -> None:
        self.log = log or Log(PutService(service("192.0.2.1", "192.0.2.2", "192.0.2.3", fail_open=FailOpen(0))))
        self.receiver = receiver
        self.settings = NotifierSettings("prod", {receiver.name: receiver}, **settings)
        self.accepted: list[tuple[str, str]] = []
        """Node and key of every notice that was taken."""
        self.mails: list[int] = []
        """The number of events in each message."""
        self.messages: list[list[str]] = []
        """The titles of the notifications in each message."""
        self.attempts: list[tuple[float, str]] = []
        self.last_receiver: Receiver | None = None
        """The settings with which the last message was sent."""
        self.error: NotificationError | None = None
        self.refused_word = "listed"
        """A message with this word in a title is refused for good."""
        self.unreachable: set[str] = set()
        self.without_quorum: set[str] = set()
        self.without_log: set[str] = set()
        """Nodes whose reports do not get into the log."""
        self.wall_ms = 1_000
        self.notifiers = {node: self.notifier(node) for node in NODES}

    def notifier(self, node: str) -> Notifier:
        async def propose(command: Command) -> Outcome:
            await asyncio.sleep(0.001)
            if node in self.without_log:
                return NotCommitted("no-leader", "there is no leader")
            return Committed(self.log.state.index + 1, self.log.do(command).result)

        async def is_current() -> bool:
            return node not in self.without_quorum

        async def send(receiver: Receiver, notifications: Sequence[Notification], by: str) -> str:
            await asyncio.sleep(0.01)
            self.attempts.append((asyncio.get_running_loop().time(), by))
            self.last_receiver = receiver
            if self.error is not None:
                raise self.error
            if any(self.refused_word in each.title for each in notifications):
                raise NotificationError("HTTP 400", is_permanent=True)
            self.accepted += [(by, each.key) for each in notifications]
            self.mails.append(sum(1 + len(each.others) for each in notifications))
            self.messages.append([each.title for each in notifications])
            return "HTTP 200"

        return Notifier(
            node,
            lambda: self.log.state,
            propose,
            is_current,
            lambda: [each for each in NODES if each not in self.unreachable],
            self.settings,
            send=send,
            wall_ms=lambda: self.wall_ms,
        )

    @contextlib.asynccontextmanager
    async def running(self, *nodes: str) -> AsyncIterator[None]:
        names = nodes or NODES
        notifiers = [self.notifiers[node] for node in names]
        self.unreachable |= set(NODES) - set(names)
        self.log.listeners = [each.state_changed for each in notifiers]
        for each in notifiers:
            await each.start()
        try:
            yield
        finally:
            for each in notifiers:
                await each.stop()

    @property
    def is_started(self) -> bool:
        return self.receiver.name in self.log.state.receivers

    def keys(self) -> list[str]:
        return [key for _, key in self.accepted]

    def keys_of(self, *names: str) -> list[str]:
        """Return the keys of the log's events of these kinds."""
        events = self.log.state.events
        return [Notification("prod", events[n]).key for n in sorted(events) if events[n].kind in names]

    def reports(self) -> list[ReportNotification]:
        return [each for each in self.log.entries if isinstance(each, ReportNotification)]
