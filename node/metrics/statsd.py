"""StatsD output with rrdnsd's names.

The UDP socket never blocks; packets that cannot be sent are lost. Only the leader sends ``status_change.cnt``, so that
the sum over all nodes is right.
"""

import asyncio
import contextlib
import math
import socket
import time
from collections.abc import Callable, Iterator

import structlog

from node.config.schema import StatsdTable
from node.metrics.counters import NodeCounters
from node.util.addresses import host_of, port_of
from node.util.faults import Fault, faults
from node.util.tasks import start_task
from node.util.threads import look_up_host

logger = structlog.get_logger()

PACKET_BYTES_MAX = 1_432
"""A packet of this size fits into an Ethernet frame with IPv6."""
PERIOD_S = 1.0
TIMES_MAX = 500
"""Maximum number of probe times per period. If there are more, a sample is sent with its rate."""
RESOLVE_EVERY_S = 60.0
_IPV4_LOOPBACK = (socket.AF_INET, "127.0.0.1")


class Statsd:
    """Sends the counters of one node every second."""

    def __init__(
        self,
        table: StatsdTable,
        counters: NodeCounters,
        load_factor: Callable[[], float],
        is_leader: Callable[[], bool],
        clock_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._table = table
        self._counters = counters
        self._load_factor = load_factor
        self._is_leader = is_leader
        self._clock_s = clock_s
        self._sent_probes = dict(counters.probes)
        self._sent_transitions = counters.transitions.total()
        self._sent_votes = counters.votes_received
        self._address: tuple[socket.AddressFamily, tuple[str, int]] | None = None
        self._resolved_s = float("-inf")
        self._is_resolved = True
        self._socket: socket.socket | None = None

    async def run(self) -> None:
        """Send until cancelled. While a lookup hangs, the packets go to the last address."""
        lookup = start_task(self._resolve(), "resolves the name of StatsD")
        try:
            while True:
                await asyncio.sleep(PERIOD_S)
                self.flush()
                if lookup.done() and self._clock_s() - self._resolved_s >= RESOLVE_EVERY_S:
                    lookup = start_task(self._resolve(), "resolves the name of StatsD")
        finally:
            lookup.cancel()
            self.close()

    def flush(self) -> None:
        """Send the changes since the last call; never waits or raises."""
        lines = list(self._lines())
        for packet in packed(lines):
            with contextlib.suppress(OSError):
                if self._socket is not None and self._address is not None:
                    self._socket.sendto(packet, self._address[1])

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _lines(self) -> Iterator[bytes]:
        yield from self._probe_lines()
        transitions = self._counters.transitions.total()
        votes = self._counters.votes_received
        if self._is_leader() and transitions > self._sent_transitions:
            yield self._line("status_change.cnt", f"{transitions - self._sent_transitions}|c")
        if votes > self._sent_votes:
            yield self._line("received_update.cnt", f"{votes - self._sent_votes}|c")
        self._sent_transitions = transitions
        self._sent_votes = votes
        yield self._line("probe.load_factor", f"{self._load_factor():.3f}|g")

    def _probe_lines(self) -> Iterator[bytes]:
        counted = dict(self._counters.probes)
        fetched = 0
        for (service, up), count in sorted(counted.items()):
            new = count - self._sent_probes.get((service, up), 0)
            if new:
                name = "probe.success.cnt" if up else "probe.failure.cnt"
                yield self._line(name, f"{new}|c", service)
                fetched += new
        self._sent_probes = counted
        if fetched:
            yield self._line("fetch.cnt", f"{fetched}|c")
        recent = self._counters.recent_probes()
        # With 1,200 times, every third one is sent with "@0.3333", and the server counts it three times.
        step = max(1, math.ceil(len(recent) / TIMES_MAX))
        rate = f"|@{1 / step:.4g}" if step > 1 else ""
        for service, _, took_s in recent[::step]:
            for name in ("probe_time_msec", "probe.duration"):
                yield self._line(name, f"{took_s * 1000:.3f}|ms{rate}", service)

    def _line(self, name: str, value: str, service: str = "") -> bytes:
        prefix = f"{self._table.prefix}." if self._table.prefix else ""
        tags = f"|#service:{service}" if service and self._table.tags == "datadog" else ""
        return f"{prefix}{name}:{value}{tags}".encode()

    async def _resolve(self) -> None:
        """Resolve the host name; nothing is sent while it is unknown."""
        self._resolved_s = self._clock_s()
        host = host_of(self._table.server)
        port = port_of(self._table.server)
        try:
            addresses = await look_up_host(host, socket.SOCK_DGRAM)
        except (OSError, UnicodeError) as error:
            if self._is_resolved:
                logger.warning("statsd.unknown_host", host=host, detail=str(error))
            text = f"StatsD may get no metrics: the name {host} does not resolve"
            faults.begin(Fault("statsd_unknown", "warning", text))
            self._is_resolved = False
            return
        faults.end("statsd_unknown")
        self._is_resolved = True
        # On Debian, localhost is ::1 first, but most StatsD servers listen only on IPv4. For other names, the resolver
        # knows best: this machine may have no IPv4 route.
        family, address = _IPV4_LOOPBACK if _IPV4_LOOPBACK in addresses else addresses[0]
        if self._address is None or self._address[0] != family:
            self.close()
            self._socket = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)
            self._socket.setblocking(False)
        self._address = family, (address, port)


def packed(lines: list[bytes]) -> Iterator[bytes]:
    """Pack whole lines into as few packets as possible."""
    packet = b""
    for line in lines:
        if packet and len(packet) + 1 + len(line) > PACKET_BYTES_MAX:
            yield packet
            packet = b""
        packet = packet + b"\n" + line if packet else line
    if packet:
        yield packet
