"""Limits the processor time that expensive queries take from the main process.

A zone can have responses of 64 KiB that take hundreds of times as long as a plain one. Without a limit, a few such
queries a second would delay the API, the probes and the queries for other zones.

An expensive query puts its zone into debt, which passes with time. While the debt is too high, the zone's queries are
refused, except those that have proved cheap. For example, with one such zone, a query of 20 ms adds 100 ms of debt.
So 25 are answered at once, and then 10 a second.
"""

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from node.dns import message
from node.dns.lookup import zone_for
from node.dns.query import HEADER_BYTES, QUERY, Query, parse
from node.dns.query_types import Client, Send, View
from node.dns.zone_steps import AXFR, IXFR
from node.faults import Fault, faults
from node.zone.name import NAME_BYTES_MAX, ROOT, Name, plain
from node.zone.zone import Zone

EXPENSIVE_S = 0.002
"""A query that takes more processor time is expensive. A plain one takes about 0.1 ms."""
SHARE = 0.2
"""The part of one processor that the expensive queries of all zones get together."""
DEBT_S_MAX = 2.5
_CHARGE_S_MAX = 0.25
"""Three times the most expensive query known. A long garbage collection during one must not block its zone."""
_USUAL_BYTES_MAX = 160
"""Longer queries have an account of their own: their sender can make them expensive, whatever the zone holds."""
_READ_BYTES = HEADER_BYTES + NAME_BYTES_MAX + 128
"""The question and a usual OPT record. To parse all of a long message may be expensive, too."""
_CHEAP_QUESTIONS_MAX = 1_000
_PROBLEM_S = 60.0
_OTHER_ERROR = 0
"""Info code of an extended error (RFC 8914 section 4.1)."""

_AccountKey = tuple[Name, bool]
"""The zone, and whether the query is longer than usual."""


@dataclass(slots=True)
class _Account:
    paid_at_s: float
    """When the debt has passed, on the monotonic clock."""
    cheap: set[tuple[object, ...]] = field(default_factory=set)
    """Results of ``_describe`` for queries that were not expensive."""


class TimeLimit:
    """The debts of all zones. Updates, NOTIFY and transfers are neither charged nor refused."""

    def __init__(self, clock_s: Callable[[], float] = time.monotonic) -> None:
        self._clock_s = clock_s
        self._accounts: dict[_AccountKey, _Account] = {}

    def refusal(self, packet: bytes, client: Client, view: View) -> Send | None:
        """Return SERVFAIL if the query must not be answered now, else None."""
        query = _read_query(packet) if self._accounts else None
        if query is None or query.question is None:
            return None
        key = _account_key(packet, query, view.zones)
        account = self._accounts.get(key)
        if account is None or account.paid_at_s - self._clock_s() < DEBT_S_MAX:
            return None
        if _describe(query, client) in account.cheap:
            return None
        zone = plain(key[0])
        text = f"queries for {zone} take too much processor time, so some get SERVFAIL"
        faults.begin(Fault("queries_too_expensive", "warning", text, zone), zone, for_s=_PROBLEM_S)
        error = message.ExtendedError(_OTHER_ERROR, "too many expensive queries for this zone")
        response = message.render(
            query,
            message.Response(message.SERVFAIL, error=error),
            message.PLAIN_UDP_BYTES_MAX,
            payload_bytes=view.settings.udp_payload_bytes,
        )
        return Send(response, message.SERVFAIL, query.question.type, source=key[0])

    def charge(self, packet: bytes, client: Client, view: View, spent_s: float) -> None:
        """Note the processor time that the response to a message took."""
        is_expensive = spent_s > EXPENSIVE_S
        query = _read_query(packet) if is_expensive or self._accounts else None
        if query is None:
            return
        key, now_s = _account_key(packet, query, view.zones), self._clock_s()
        self._forget_paid(now_s)
        if is_expensive:
            account = self._accounts.pop(key, None) or _Account(now_s)
            self._accounts[key] = account
            # The zones that are in debt divide the share among themselves.
            debt_s = min(spent_s, _CHARGE_S_MAX) * len(self._accounts) / SHARE
            account.paid_at_s = max(account.paid_at_s, now_s) + debt_s
            if _describe(query, client) in account.cheap:  # the zone may have changed
                account.cheap.clear()
        elif key in self._accounts and len(self._accounts[key].cheap) < _CHEAP_QUESTIONS_MAX:
            self._accounts[key].cheap.add(_describe(query, client))

    def _forget_paid(self, now_s: float) -> None:
        """Remove accounts without debt, from the one that was charged longest ago."""
        while self._accounts:
            key, account = next(iter(self._accounts.items()))
            if account.paid_at_s > now_s:
                return
            del self._accounts[key]


def _read_query(packet: bytes) -> Query | None:
    """Parse the start of a query for records; return None for other messages."""
    query = parse(packet[:_READ_BYTES])
    if query is None or query.is_answer or query.opcode != QUERY or query.question is None:
        return None
    return None if query.question.type in (AXFR, IXFR) else query


def _account_key(packet: bytes, query: Query, zones: Mapping[Name, Zone]) -> _AccountKey:
    assert query.question is not None
    zone = zone_for(zones, query.question.name, query.question.type)
    return ROOT if zone is None else zone.name, len(packet) > _USUAL_BYTES_MAX


def _describe(query: Query, client: Client) -> tuple[object, ...]:
    """Return what the cost of a query depends on."""
    assert query.question is not None
    return query.question.name, query.question.type, query.dnssec_ok, client.transport
