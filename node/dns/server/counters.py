"""DNS counters of the main process and the UDP workers."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from node.dns.query import NOTIFY, QUERY, UPDATE
from node.dns.query_types import Drop, Send, Stream, Transport
from node.dns.worker import stats
from node.zone.rrset import type_to_text

_RCODES = {
    0: "NOERROR",
    1: "FORMERR",
    2: "SERVFAIL",
    3: "NXDOMAIN",
    4: "NOTIMP",
    5: "REFUSED",
    6: "YXDOMAIN",
    7: "YXRRSET",
    8: "NXRRSET",
    9: "NOTAUTH",
    10: "NOTZONE",
    16: "BADVERS",
    23: "BADCOOKIE",
}
_OPCODES = {QUERY: "QUERY", NOTIFY: "NOTIFY", UPDATE: "UPDATE"}


class Counters:
    """Counts since the start. All keys come from fixed sets, so that clients cannot add new ones."""

    def __init__(self) -> None:
        self.queries: Counter[tuple[str, str]] = Counter()
        """Queries by transport and type (``A``, ``other``; ``NOTIFY`` and ``UPDATE`` for those)."""
        self.responses: Counter[str] = Counter()
        """Responses by rcode."""
        self.dropped: Counter[str] = Counter()
        """Messages without a response, by reason: short, answer, limited, repeated, unsent."""
        self.cut = 0
        """Responses that the rate limit truncated."""
        self.connections_opened = 0
        self.connections_closed = 0
        self.failures = 0
        """Messages answered with SERVFAIL because of an internal error."""

    def count(self, transport: Transport, outcome: Send | Drop | Stream) -> None:
        """Count one message and its result."""
        if isinstance(outcome, Drop):
            self.dropped[outcome.reason] += 1
            return
        if isinstance(outcome, Stream):
            self.queries[transport, _type_text(outcome.type)] += 1
            self.responses["NOERROR"] += 1
            return
        self.queries[transport, _kind(outcome)] += 1
        self.responses[_RCODES.get(outcome.rcode, "other")] += 1


def _kind(outcome: Send) -> str:
    if outcome.opcode != QUERY:
        return _OPCODES.get(outcome.opcode, "other")
    return "other" if outcome.type is None else _type_text(outcome.type)


def _type_text(type_: int) -> str:
    text = type_to_text(type_)
    return "other" if text.startswith("TYPE") else text


_DROPS = ("short", "answer", "oversized", "unsent", "limited")


def dns_metrics(
    counters: Counters,
    lines: Mapping[str, Sequence[int]],
    processes: int,
    shed: int = 0,
    dnstap_dropped: int = 0,
) -> dict[str, Any]:
    """Add the counters of this process and those of responses from the answer table, by transport.

    ``shed`` is the number of datagrams that this process has shed.
    ``batches_us`` has pairs of an upper bound in microseconds and the number of UDP responses sent within it.
    """
    queries: Counter[str] = Counter()
    types: Counter[str] = Counter()
    for (transport, type_), count in counters.queries.items():
        queries[transport] += count
        types[type_] += count
    rcodes = Counter(counters.responses)
    for transport, line in lines.items():
        for type_, rcode, count in stats.answers(line):
            queries[transport] += count
            types[type_] += count
            rcodes[rcode] += count
    sums = [sum(counts) for counts in zip(*lines.values(), strict=True)]
    events = stats.events(sums)
    dropped = Counter(counters.dropped)
    dropped.update({reason: events[reason] for reason in _DROPS if events[reason]})
    return {
        "udp_workers": processes,
        "queries": dict(sorted(queries.items())),
        "types": dict(sorted(types.items())),
        "rcodes": dict(sorted(rcodes.items())),
        "dropped": dict(sorted(dropped.items())),
        "rate_limited_truncated": counters.cut + events["cut"],
        "shed": shed + events["shed"],
        "dnstap_dropped": dnstap_dropped,
        "internal_errors": counters.failures,
        "worker_forwarded": events["handed_up"],
        "worker_refused": events["away"],
        "native_responses": events["native"],
        "batches_us": [[1 << bucket, count] for bucket, count in enumerate(stats.times(sums)) if count],
    }
