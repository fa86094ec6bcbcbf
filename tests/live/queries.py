"""DNS queries to all nodes; running nodes must answer, unless a fault has left them behind."""

import contextlib
import threading
from collections import Counter
from collections.abc import Iterator

import dns.exception
import dns.message
import dns.query
import dns.rcode

from tests.support.nodes import DNS_PORT, Nodes
from tests.support.wait import wait_until
from tests.support.write_log import ZONE

PAUSE_S = 0.15
TIMEOUT_S = 5.0
"""Far longer than an answer takes: a busy machine is no reason to fail."""


class Queries:
    """Queries the nodes, and records which queries they answer or miss. Thread-safe."""

    def __init__(self, nodes: Nodes, pause_s: float = PAUSE_S) -> None:
        self._nodes = nodes
        self._pause_s = pause_s
        self._away = Counter[int]()
        self._times_away = Counter[int]()
        self._behind = Counter[int]()
        self.answered = Counter[int]()
        self.missed: list[str] = []

    @contextlib.contextmanager
    def away(self, node: int) -> Iterator[None]:
        """Allow missing responses of a stopped node during the block."""
        self._away[node] += 1
        self._times_away[node] += 1
        try:
            yield
        finally:
            self._away[node] -= 1

    @contextlib.contextmanager
    def behind(self, *nodes: int) -> Iterator[None]:
        """Allow SERVFAIL from nodes that the majority may work without; then wait until they answer again."""
        self._behind.update(nodes)
        try:
            yield
            for address in map(self._nodes.lab.address, nodes):
                wait_until(lambda a=address: not self._ask_once(a), f"{address} answers again", 120, 0.1)
        finally:
            self._behind.subtract(nodes)

    def ask(self, node: int, stopped: threading.Event) -> None:
        """Send queries to one node until the event is set."""
        while not stopped.wait(self._pause_s):
            was_away = self._away[node]
            times_away = self._times_away[node]
            was_behind = self._behind[node]
            problem = self._ask_once(self._nodes.lab.address(node))
            if not problem:
                self.answered[node] += 1
            elif problem == "SERVFAIL" and was_behind:
                continue
            elif not was_away and times_away == self._times_away[node]:
                self.missed.append(f"ns{node}: {problem}")

    @staticmethod
    def _ask_once(address: str) -> str:
        query = dns.message.make_query(f"ns1.{ZONE}", "A")
        try:
            answer = dns.query.udp(query, address, timeout=TIMEOUT_S, port=DNS_PORT)
        except (OSError, dns.exception.DNSException) as error:
            return f"{type(error).__name__} {error}"
        return (
            "" if answer.rcode() == dns.rcode.NOERROR and answer.answer else dns.rcode.to_text(answer.rcode())
        )

    def check(self) -> None:
        """Fail if a running node did not answer."""
        assert self.missed == []
        assert all(self.answered[node] > 0 for node in self._nodes.numbers)
