"""What ``scripts.bench.failover`` watches during a failure: the answers of a name server, and the status of a node.

The pollers share the machine with the nodes, so they must cost little, also with thousands of names.
"""

import contextlib
import socket
import struct
import threading
import time
from collections import Counter, deque
from collections.abc import Sequence

import requests

from node.zone.name import from_text
from scripts.bench.support.failover_systems import NAME

ADDRESSES = ("127.0.1.1", "127.0.1.2", "127.0.1.3")
POLL_S = 0.005
MANY_NAMES_POLL_S = 0.02
UNCHANGED_MAX = 4
"""A round of queries ends after this many answers without news."""
STATUS_PAUSE_S = 1.0
_PACKED = [socket.inet_aton(address) for address in ADDRESSES]


class Poller:
    """Queries one server continuously, and notes when each address has left its answers for all names.

    All names have the same endpoints. So once the answer for one has changed, it asks only for those that still differ.
    """

    def __init__(self, server: tuple[str, int], names: Sequence[str] = (NAME,)) -> None:
        self._server = server
        header = struct.pack(">5H", 0, 1, 0, 0, 0)
        self._newest: frozenset[bytes] = frozenset()
        self._answers = {header + from_text(name) + struct.pack(">2H", 1, 1): self._newest for name in names}
        """The addresses by query; a query lacks its ID."""
        self._name_counts: Counter[bytes] = Counter()
        """How many names have each address."""
        self._waiting: deque[bytes] = deque()
        self._number = 0
        self._gone_s: dict[bytes, float] = {}
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    @property
    def present(self) -> set[bytes]:
        """The addresses that all names have."""
        return {address for address in _PACKED if self._name_counts[address] == len(self._answers)}

    def stop(self) -> None:
        """Stop querying."""
        self._ended.set()
        self._thread.join(10)

    def gone_since_s(self, address: bytes, after_s: float) -> float | None:
        """Return when the address was first missing after a time, on ``time.monotonic``; None while it is there."""
        gone_s = self._gone_s.get(address)
        return gone_s if gone_s is not None and gone_s > after_s else None

    def _run(self) -> None:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.connect(self._server)
            sock.settimeout(0.2)
            while not self._ended.wait(POLL_S if len(self._answers) == 1 else MANY_NAMES_POLL_S):
                with contextlib.suppress(OSError):
                    self._poll(sock)

    def _poll(self, sock: socket.socket) -> None:
        unchanged = 0
        while unchanged < min(UNCHANGED_MAX, len(self._answers)):
            if not self._waiting:
                self._waiting.extend(self._answers)
            query = self._waiting[0]
            addresses = self._ask(sock, query)
            if addresses is None or addresses == self._answers[query]:
                unchanged += 1
                self._waiting.rotate(-1)
                continue
            self._waiting.popleft()
            self._note(query, addresses)
            if addresses != self._newest:
                self._newest = addresses
                self._waiting = deque(other for other, answer in self._answers.items() if answer != addresses)

    def _ask(self, sock: socket.socket, query: bytes) -> frozenset[bytes] | None:
        """Return the addresses in the response, or None for an error. Raises ``OSError`` after a timeout."""
        self._number = (self._number + 1) % 65_536
        query_id = struct.pack(">H", self._number)
        sock.send(query_id + query)
        while (response := sock.recv(4096))[:2] != query_id:  # it belongs to an earlier query
            pass
        return None if response[3] & 15 else frozenset(address for address in _PACKED if address in response)

    def _note(self, query: bytes, addresses: frozenset[bytes]) -> None:
        before = self._answers[query]
        self._answers[query] = addresses
        for address in addresses - before:
            self._gone_s.pop(address, None)
            self._name_counts[address] += 1
        for address in before - addresses:
            self._name_counts[address] -= 1
            if not self._name_counts[address]:
                self._gone_s[address] = time.monotonic()


class StatusPoller:
    """Sends a node the request of ``qdns status`` again and again, and keeps the seconds that each one took."""

    def __init__(self, api: str) -> None:
        self._url = f"{api}/v1/status?brief=true"
        self.times_s: list[float] = []
        """Infinity stands for a request that has failed."""
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Stop asking, after the running request."""
        self._ended.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._ended.wait(STATUS_PAUSE_S):
            started_s = time.monotonic()
            try:
                requests.get(self._url, timeout=60).raise_for_status()
            except requests.RequestException:
                self.times_s.append(float("inf"))
            else:
                self.times_s.append(time.monotonic() - started_s)
