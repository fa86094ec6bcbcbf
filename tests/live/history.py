"""Reads and writes of clients, checked for linearizability."""

import itertools
import random
import threading
import time
from collections import Counter
from typing import Literal
from urllib.parse import urlencode

from tests.sim.linearizable import FOREVER, Operation, find_unlinearizable_key
from tests.support.nodes import Nodes
from tests.support.write_log import NOTHING_CHANGED, ZONE
from tests.support.writers import Client, put_text

OPERATIONS_PER_REGISTER = 40
"""A long history of one register takes the checker too long."""
PAUSE_S = 0.15
ABSENT = "100"
"""The error code of the etcd API for a missing key."""
COMPARE_FAILED = "101"
"""The error code of the etcd API for a failed comparison."""
NO_LEADER = "301"
"""The error code of the etcd API for a cluster without a leader."""
FORM = {"Content-Type": "application/x-www-form-urlencoded"}

Kind = Literal["write", "read", "swap"]


class History:
    """The operations of all clients. Thread-safe."""

    def __init__(self, nodes: Nodes, pause_s: float = PAUSE_S, first_register: int = 0) -> None:
        self._nodes = nodes
        self._pause_s = pause_s
        self._lock = threading.Lock()
        self._operations: list[Operation] = []
        self._numbers = itertools.count(first_register * OPERATIONS_PER_REGISTER)
        self._values: dict[str, str] = {}
        """The last value that a client was told it had written, by key."""
        self.certain = Counter[tuple[str, Kind]]()
        """Operations with a known outcome, by register type and kind."""

    def use_names(self, node: int, over: threading.Event) -> None:
        """Write and read TXT records through one node until the event is set."""
        client = Client(self._nodes.lab.address(node))
        chance = random.Random(node)
        while not over.wait(self._pause_s):
            if chance.random() < 0.5:
                self._write_name(client)
            else:
                self.read_name(client)
        client.close()

    def use_keys(self, node: int, over: threading.Event) -> None:
        """Write, swap and read keys of the etcd API through one node until the event is set."""
        client = Client(self._nodes.lab.address(node))
        chance = random.Random(node)
        while not over.wait(self._pause_s):
            self._use_key(client, chance.choice(("write", "swap", "read")))
        client.close()

    def _write_name(self, client: Client) -> None:
        mine = self._begin("write", "name")
        code = put_text(client, mine.key, str(mine.value))
        self._end(mine, is_certain=code == "ok", has_no_effect=code in NOTHING_CHANGED)

    def read_name(self, client: Client) -> None:
        mine = self._begin("read", "name")
        code, answer = client.request(
            "GET", f"/v1/zones/{ZONE}/rrsets/{mine.key}.{ZONE}./TXT?consistency=leader"
        )
        mine.value = answer["rdatas"][0].strip('"') if code == "ok" else None
        self._end(mine, is_certain=code in ("ok", "not_found"), has_no_effect=code not in ("ok", "not_found"))

    def _use_key(self, client: Client, kind: Kind) -> None:
        mine = self._begin(kind, "key")
        path = f"/v2/keys/helix/{'/'.join(reversed(ZONE.split('.')))}/{mine.key}/TXT"
        if kind == "read":
            code, answer = client.request("GET", f"{path}?quorum=true")
            mine.value = answer["node"]["value"].strip('"') if code == "ok" else None
            self._end(mine, is_certain=code in ("ok", ABSENT), has_no_effect=code not in ("ok", ABSENT))
            return
        condition = {"prevValue": mine.expected} if mine.kind == "swap" else {}
        code, _ = client.request("PUT", path, urlencode({"value": mine.value, **condition}), FORM)
        is_refused = mine.kind == "swap" and code in (ABSENT, COMPARE_FAILED)
        if code == "ok":
            self._values[mine.key] = str(mine.value)
        if mine.kind == "swap" and (code == "ok" or is_refused):
            mine.swapped = code == "ok"
        self._end(mine, is_certain=code == "ok" or is_refused, has_no_effect=code in ("unsent", NO_LEADER))

    def _begin(self, kind: Kind, register: str) -> Operation:
        """Record a call. A swap expects the last written value."""
        with self._lock:
            number = next(self._numbers)
            key = f"{register}{number // OPERATIONS_PER_REGISTER}"
            expected = self._values.get(key) if kind == "swap" else None
            if kind == "swap" and expected is None:
                kind = "write"
            value = None if kind == "read" else f"v{number}"
            mine = Operation(kind, key, value, time.monotonic_ns(), expected=expected)
            self._operations.append(mine)
        return mine

    def _end(self, mine: Operation, *, is_certain: bool, has_no_effect: bool) -> None:
        with self._lock:
            if is_certain:
                mine.returned = time.monotonic_ns()
                self.certain[mine.key.rstrip("0123456789"), mine.kind] += 1
            elif has_no_effect:
                self._operations.remove(mine)

    def check(self) -> None:
        """Fail if the history is not linearizable."""
        assert all(each.called < each.returned <= FOREVER for each in self._operations)
        unexplained = find_unlinearizable_key(self._operations)
        shown = "\n".join(str(each) for each in self._operations if each.key == unexplained)
        assert unexplained is None, f"no order of the operations explains {unexplained}:\n{shown}"
        for what in (("name", "write"), ("name", "read"), ("key", "write"), ("key", "read"), ("key", "swap")):
            assert self.certain[what] > 0, f"no certain {what[1]} of a {what[0]}"
