"""Keeps the requests to a provider within its published rates, and waits when it asks for that.

1. A request waits until each rate has room for it, and until the time that the provider has named.
2. A first push and verifying leave half of each rate to changes.
3. A request to wait becomes a failure only if the provider refuses for more than about a minute.
4. After verifying, a node rests for ``spacing_s`` per request. So a quota lasts for its whole day, also if the node
   restarts and forgets what it has sent, or another one takes over.
"""

import asyncio
import math
from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Literal, NamedTuple

from node.push.errors import Kind, PushError
from node.util.text import format_duration
from node.zone.name import Name

WAIT_S_MAX = 65.0
"""The longest wait that is no failure. It covers a rate for one minute, which providers round up."""
SENDING_WAIT_S_MAX = 2.0
"""The longest wait within a message. After a longer one, its records and our majority must be checked again."""
VERIFYING_SHARE = 0.4
"""The share of each rate that verifying uses on average. A burst or a change of nodes adds less than a tenth."""
Work = Literal["change", "first push", "verifying"]
"""What requests are for. A refresh counts as a first push."""
_WHOLE_RATE_S_MAX = 300
"""Rule 1 ignores the quotas for longer spans. Only the provider knows exactly what is left of them."""
_HALVED_SPANS_S: dict[Work, tuple[float, float]] = {
    "change": (0, 0),
    "first push": (1, 3_600),
    "verifying": (0, 3_600),
}
"""Rule 2 applies to the rates whose span is above the first number of seconds, and at most the second.

A first push would stop for a day otherwise. It may fill a single second, for which a change can wait.
"""
_GUESSED_WAIT_S_MIN = 0.25
_GUESSED_WAIT_S_MAX = 15.0


class Rate(NamedTuple):
    """A provider takes at most so many ``requests`` in any span of ``seconds``."""

    requests: int
    seconds: float
    counts: Literal["all", "reads", "writes of a zone"] = "all"


class PacedRequest(NamedTuple):
    """What the rates need to know about a request."""

    zone: Name | None
    is_write: bool


class Pacer:
    """Says when one node may send to one target. Times are the event loop's, in seconds.

    A target without rates never waits. Its pacer only shows whether an attempt is sending, or stuck.
    """

    def __init__(self, rates: Sequence[Rate] = (), provider: str = "") -> None:
        self._rates = rates
        self._provider = provider
        self._has_zone_rates = any(rate.counts == "writes of a zone" for rate in rates)
        self._times: defaultdict[tuple[Rate, Name | None], deque[float]] = defaultdict(deque)
        """When the latest requests ended, for each rate and, if it has one, zone."""
        self._blocked_until: dict[Name | None, float] = {}
        """The times that the provider has named for a zone, or under None for the account."""
        self._refused_since: dict[PacedRequest, float] = {}
        self.work: Work = "change"
        self.is_sending = False
        self.request_count = 0
        self.active_until = -math.inf
        """When the target last responded, or when the present wait ends."""

    @property
    def spacing_s(self) -> float:
        """The seconds that each verifying request costs (rule 4)."""
        rates = self._rates_of(PacedRequest(None, is_write=False))
        return max((rate.seconds / rate.requests for rate in rates), default=0.0) / VERIFYING_SHARE

    async def wait(self, request: PacedRequest) -> None:
        """Wait until the request may be sent. Raises ``PushError`` if that takes too long."""
        # Only what the provider says can be a failure. Other nodes would take over, and exceed the account's rates.
        for zone in (None, request.zone):
            if (blocked_s := self._blocked_until.get(zone, -math.inf) - now()) > WAIT_S_MAX:
                raise self._wait_error("retryable", blocked_s, zone)

        account_wait_s = self._find_wait_s(request, None)
        if self.is_sending and account_wait_s > SENDING_WAIT_S_MAX:
            raise self._wait_error("wait", account_wait_s, None)
        # The other zones must not wait for this one.
        zone_wait_s = self._find_wait_s(request, request.zone) if request.zone else 0.0
        if zone_wait_s > SENDING_WAIT_S_MAX:
            raise self._wait_error("wait", zone_wait_s, request.zone)

        wait_s = max(account_wait_s, zone_wait_s)
        if not self.is_sending:
            wait_s = max(wait_s, self._find_background_wait_s(request))
        if wait_s > 0:
            self.active_until = now() + wait_s
        await asyncio.sleep(wait_s)

    def note_request(self, request: PacedRequest) -> None:
        """Count a request when it has ended, which is the latest time at which the provider may have counted it."""
        self.request_count += 1
        for rate in self._rates_of(request):
            times = self._times[rate, request.zone if rate.counts == "writes of a zone" else None]
            times.append(now())
            if len(times) > rate.requests:
                times.popleft()

    def note_response(self, request: PacedRequest) -> None:
        """Note a response that does not ask to wait."""
        self._refused_since.pop(request, None)
        self.note_progress()

    def note_progress(self) -> None:
        self.active_until = now()

    def note_refusal(self, request: PacedRequest, wait_s: float) -> None:
        """Note that the provider asks to wait; 0 if it does not say how long. Raises ``PushError`` (rule 3)."""
        refused_s = now() - self._refused_since.setdefault(request, now())
        wait_s = wait_s or min(max(refused_s, _GUESSED_WAIT_S_MIN), _GUESSED_WAIT_S_MAX)
        # A refused write may concern the whole account, too. Then the next reading is refused, and we learn it.
        zone = request.zone if request.is_write and self._has_zone_rates else None
        self._blocked_until[zone] = now() + wait_s
        if refused_s + wait_s > WAIT_S_MAX:
            del self._refused_since[request]
            raise self._wait_error("retryable", wait_s, zone)

    @contextmanager
    def sending(self) -> Iterator[None]:
        """Mark the requests of one message. They wait only briefly, and are not interrupted for a newer change."""
        self.is_sending = True
        try:
            yield
            self.note_progress()
        finally:
            self.is_sending = False

    def _find_wait_s(self, request: PacedRequest, zone: Name | None) -> float:
        """Return the seconds until the rates of a zone, or for None those of the account, have room."""
        waits_s = [
            self._find_rate_wait_s(rate, zone, rate.requests)
            for rate in self._rates_of(request)
            if rate.seconds <= _WHOLE_RATE_S_MAX
        ]
        return max(0.0, self._blocked_until.get(zone, -math.inf) - now(), *waits_s)

    def _find_background_wait_s(self, request: PacedRequest) -> float:
        above_s, up_to_s = _HALVED_SPANS_S[self.work]
        rates = [rate for rate in self._rates_of(request) if above_s < rate.seconds <= up_to_s]
        return max((self._find_rate_wait_s(rate, None, rate.requests // 2) for rate in rates), default=0.0)

    def _find_rate_wait_s(self, rate: Rate, zone: Name | None, requests_max: int) -> float:
        times = self._times.get((rate, zone), ())
        return times[-requests_max] + rate.seconds - now() if len(times) >= requests_max else 0.0

    def _rates_of(self, request: PacedRequest) -> list[Rate]:
        kind = "writes of a zone" if request.is_write else "reads"
        return [rate for rate in self._rates if rate.counts in ("all", kind)]

    def _wait_error(self, kind: Kind, wait_s: float, zone: Name | None) -> PushError:
        duration = format_duration(math.ceil(wait_s), in_words=True)
        text = f"there were too many requests for {self._provider}; it takes more in {duration}"
        return PushError(kind, "rate", text, wait_s, "target" if zone is None else "zone")


def now() -> float:
    return asyncio.get_running_loop().time()
