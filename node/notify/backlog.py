"""Notices that the alerts of a receiver are late although every delivery succeeds.

Events are sent one at a time. If each takes 5 seconds, as with a silent first resolver, the last of 36 events waits for
three minutes, and no attempt fails. Every voter sees the receiver's progress in the log, so each can tell.
"""

from math import inf

from node.notify.schedule import NotificationStep

LATE_S = 60.0


class BacklogWatch:
    """Follows the deliveries to one receiver, by any node."""

    def __init__(self, pause_s: float) -> None:
        """More than ``pause_s`` seconds between two deliveries are a pause. It must be longer than an attempt."""
        self.is_late = False
        """Whether deliveries have gone on for ``LATE_S`` without a failure or pause, and the next event is even older.

        Age alone proves nothing: after a lost quorum, old events may go out in a few seconds. But once it is
        set, a failure, a pause or an election does not clear it. Otherwise, other receivers would hear "resolved" while
        the delay grows.
        """
        self._pause_s = pause_s
        self._delivered = 0
        self._accepted_at = -inf
        self._busy_since = inf
        """When the present series of deliveries began; infinite without one."""

    def update(self, step: NotificationStep, now: float, *, has_quorum: bool) -> None:
        """Take the next step of the receiver, and set ``is_late``. ``now`` is the event loop's time in seconds."""
        progress = step.progress
        if step.action != "send" or not has_quorum:
            self._busy_since = inf
            self.is_late = self.is_late and step.action in ("send", "report")
            return
        if progress.failures or now - self._accepted_at > self._pause_s:
            self._busy_since = inf
        if progress.delivered != self._delivered:
            self._delivered = progress.delivered
            self._accepted_at = now
            self._busy_since = min(self._busy_since, now)
        age_s = (progress.at_ms - step.oldest_ms) / 1000
        has_been_busy = self._accepted_at - self._busy_since >= LATE_S
        self.is_late = age_s > LATE_S and (self.is_late or has_been_busy)
