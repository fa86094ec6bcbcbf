"""Limits the time that expensive queries take from the main process.

A zone can have responses of 64 KiB that take nearly 100 times as long as a plain one. Without a limit, a hundred such
queries a second would delay the API, the probes and the queries for other zones.

An expensive query puts its zone into debt, which passes with time. For example, with one such zone, a query of 5 ms
adds 25 ms of debt. So about 100 are answered at once, and then 40 a second.

While the debt is too high, each query for the zone gets a small budget of work, and SERVFAIL if it needs more. Anybody
can put a zone into debt, so its usual queries must still be answered.
"""

import time
from collections.abc import Callable

from node.dns import message
from node.dns.lookup import zone_for
from node.dns.query import HEADER_BYTES, QUERY, parse
from node.dns.query_types import Outcome, Send, View
from node.dns.respond import sign_substitute
from node.dns.zone_steps import AXFR, IXFR
from node.util.faults import Fault, faults
from node.util.token_bucket import TokenBucket
from node.zone.budget import Budget, OverBudget
from node.zone.name import NAME_BYTES_MAX, ROOT, Name, format_name

EXPENSIVE_S = 0.002
"""A query that takes more processor time is expensive. A plain one takes about 0.1 ms."""
SHARE = 0.2
"""The part of the main process's time that the expensive queries of all zones get together."""
DEBT_S_MAX = 2.5
STEPS_IN_DEBT_MAX = 1_000
"""This budget is enough for a denial with 50 iterations of NSEC3, for 100 MX records, or for 1,000 addresses."""
_CHARGE_S_MAX = 0.2
"""Maximum charge for one query, so that a garbage collection or a paused machine does not penalize a zone."""
_READ_BYTES = HEADER_BYTES + NAME_BYTES_MAX + 4
"""Only the question is read: to parse all of a long message may be expensive, too."""
_PROBLEM_S = 60.0
_OTHER_ERROR = 0
"""Info code of an extended error (RFC 8914 section 4.1)."""


class TimeLimit:
    """The debts of all zones. Updates, NOTIFY and transfers are neither charged nor refused."""

    def __init__(self, clock_s: Callable[[], float] = time.monotonic) -> None:
        self._clock_s = clock_s
        self._buckets: dict[Name, TokenBucket] = {}
        """The seconds of work of each zone that is in debt; the zone that was charged last is last."""

    def run(self, packet: bytes, view: View, respond: Callable[[], Outcome]) -> Outcome:
        """Return the result of ``respond`` for a message, or SERVFAIL if that takes too much work now."""
        self._forget_paid()
        zone = _find_zone(packet, view) if self._buckets else None
        if zone is not None and zone in self._buckets and self._buckets[zone].left(self._clock_s()) <= 0:
            try:
                with Budget(STEPS_IN_DEBT_MAX):
                    return respond()
            except OverBudget:
                return _refuse(packet, zone, view)
        began_s = self._clock_s()
        processor_s = time.thread_time()
        outcome = respond()
        elapsed_s = self._clock_s() - began_s
        # The elapsed time comes first: only that clock needs no system call.
        is_expensive = elapsed_s > EXPENSIVE_S and time.thread_time() - processor_s > EXPENSIVE_S
        if is_expensive and (zone := zone or _find_zone(packet, view)):
            # Others wait for the elapsed time. On a busy machine the whole process may get less than the share.
            self._charge(zone, elapsed_s)
        return outcome

    def _charge(self, zone: Name, spent_s: float) -> None:
        bucket = self._buckets.pop(zone, None) or TokenBucket(SHARE, SHARE * DEBT_S_MAX)
        self._buckets[zone] = bucket
        # The zones that are in debt divide the share among themselves.
        bucket.spend(min(spent_s, _CHARGE_S_MAX) * len(self._buckets), self._clock_s())

    def _forget_paid(self) -> None:
        """Remove zones without debt, from the one that was charged longest ago."""
        while self._buckets:
            zone, bucket = next(iter(self._buckets.items()))
            if not bucket.is_full(self._clock_s()):
                return
            del self._buckets[zone]


def _find_zone(packet: bytes, view: View) -> Name | None:
    """Return the zone of a query for records, the root if it has none, and None for other messages."""
    query = parse(packet[:_READ_BYTES])
    if query is None or query.is_answer or query.opcode != QUERY or query.question is None:
        return None
    if query.question.type in (AXFR, IXFR):
        return None
    zone = zone_for(view.zones, query.question.name, query.question.type)
    return ROOT if zone is None else zone.name


def _refuse(packet: bytes, zone: Name, view: View) -> Send:
    """Return SERVFAIL, and report the zone as a problem."""
    query = parse(packet)
    subject = format_name(zone)
    assert query is not None
    assert query.question is not None
    text = f"queries for {subject} take too much processor time, so some get SERVFAIL"
    faults.begin(Fault("queries_too_expensive", "warning", text, subject), subject, for_s=_PROBLEM_S)
    error = message.ExtendedError(_OTHER_ERROR, "too many expensive queries for this zone")
    response = message.render(
        query,
        message.Response(message.SERVFAIL, error=error),
        message.PLAIN_UDP_BYTES_MAX,
        payload_bytes=view.settings.table.udp_payload,
    )
    response = sign_substitute(packet, response, view, int(time.time()))
    return Send(response, message.SERVFAIL, query.question.type, source=zone)
