"""Changes that a provider has accepted, but is still carrying out. At Hetzner, that takes about 20 seconds.

No other change waits for them. But the target is behind until they have ended, and one that fails counts as refused.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from node.push.delivery import RunningChange
from node.push.errors import PushError
from node.push.pacing import Pacer, Work, now
from node.push.zone_progress import ZoneProgress
from node.util.text import format_duration
from node.zone.name import Name

POLL_S = 2.0
RUNNING_S_MAX = 120


class AwaitedChange(NamedTuple):
    """A running change, and the step that sent it."""

    change: RunningChange
    delivered: int
    """The plan that the zone has without this change."""
    work: Work
    sent_at: float


class RunningChanges:
    """The running changes of one target, oldest first. They outlast attempts."""

    def __init__(self) -> None:
        self._awaited: deque[AwaitedChange] = deque()
        self.next_poll_at = 0.0

    def __iter__(self) -> Iterator[AwaitedChange]:
        return iter(self._awaited)

    def __bool__(self) -> bool:
        return bool(self._awaited)

    def add(self, changes: Iterable[RunningChange], delivered: int, work: Work) -> None:
        self._awaited += (AwaitedChange(change, delivered, work, now()) for change in changes)

    async def poll(self, pacer: Pacer, zones: Mapping[Name, ZoneProgress]) -> None:
        """Forget the changes that have ended, and store the errors of those that have failed in their zones.

        It stops at the first one that still runs, so that waiting costs the same requests for any number of changes.
        """
        while self._awaited and now() >= self.next_poll_at:
            oldest = self._awaited[0]
            pacer.work = oldest.work
            try:
                if not await _has_ended(oldest):
                    self.next_poll_at = now() + POLL_S
                    return
            except PushError as error:
                key = oldest.change.key
                if progress := zones.get(key.zone):
                    progress.count_try({key: error}, is_change=True, is_retry=False)
                    progress.failed[key] = error
            self._awaited.popleft()


async def _has_ended(awaited: AwaitedChange) -> bool:
    """Raises ``PushError`` if the change has failed, or is overdue."""
    if await awaited.change.has_ended():
        return True
    if now() > awaited.sent_at + RUNNING_S_MAX:
        text = (
            f"the provider has not confirmed the change within {format_duration(RUNNING_S_MAX, in_words=True)}"
        )
        raise PushError("retryable", "unconfirmed", text, scope="records")
    return False
