"""One more node, which misses the log from time to time. The real ``Freshness`` decides whether it answers."""

import random
from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import msgspec
from structlog.testing import ReturnLogger

from node.cluster import freshness
from node.dns.query_types import QueryClient, View
from node.dns.respond import respond
from node.state.state import State
from raft.consensus.halt import Halt
from tests.support.cluster.fake_log import LEADER
from tests.visitors.messages import Response, make_query, read_response
from tests.visitors.nodes import RESOLVERS, Nodes
from tests.visitors.oracle import BrokenPromise
from tests.visitors.world import PUBLISHERS, World

PROMISED_MS = 10_000
_RESOLVER = RESOLVERS[-1]
_CURRENT = replace(LEADER, role="follower", hears_of_majority=True)
_FAULTS = {
    "has a full disk": replace(_CURRENT, has_quorum=False, halt=Halt(1, "The disk is full.")),
    "reaches only a follower": replace(_CURRENT, has_quorum=False, leader=None),
}


class LaggingNode:
    """A node that sometimes falls behind the log. Its faults begin and end between the steps."""

    def __init__(self, rng: random.Random, world: World, nodes: Nodes, log: Callable[[str], None]) -> None:
        self._rng = rng
        self._world = world
        self._nodes = nodes
        self._log = log
        self._status = _CURRENT
        self._old_view: View | None = None
        """What it had when its fault began; None while it follows the log."""
        self._known_since_ms = 0
        cluster: Any = SimpleNamespace(
            state=State(seeded=True), status=lambda: self._status, blocked_s=lambda: 0.0
        )
        self._freshness = freshness.Freshness(cluster, lambda: None, None)

    def check(self) -> None:
        """Ask the node, and then perhaps change its fault. Raises ``BrokenPromise``."""
        self._update()
        is_overdue = self._world.now_ms - self._known_since_ms >= PROMISED_MS
        if self._old_view is not None and is_overdue:
            self._check_answers(self._old_view)
        elif self._freshness.is_expired():
            raise BrokenPromise("node stops without need", "it is current, or was a moment ago")
        chance = self._rng.random()
        if self._old_view is None and chance < 0.2:
            self._fail()
        elif self._old_view is not None and chance < 0.1:
            self._log("the lagging node catches up")
            self._status = _CURRENT
            self._old_view = None
        elif self._old_view is not None and chance < 0.2:
            self._lose_majority(self._old_view)
        self._update()

    def _fail(self) -> None:
        fault = self._rng.choice(sorted(_FAULTS))
        self._log(f"the lagging node {fault}")
        view = self._nodes.view(_RESOLVER)
        self._old_view = msgspec.structs.replace(view, zones=dict(view.zones))
        self._status, self._known_since_ms = _FAULTS[fault], self._world.now_ms

    def _check_answers(self, old_view: View) -> None:
        for name in PUBLISHERS:
            given = self._ask_lagging(old_view, name)
            if given.rcode != "SERVFAIL" and given != _ask(self._nodes.view(_RESOLVER), name):
                raise BrokenPromise("node that is behind answers", f"{name}: {sorted(map(str, given.records))}")

    def _lose_majority(self, old_view: View) -> None:
        """Check that the node answers from its old data while the cluster has no majority.

        The majority is back before the next step.
        """
        self._log("the majority is lost for a moment")
        status = self._status
        self._status = replace(self._status, hears_of_majority=False)
        self._update()
        if self._ask_lagging(old_view, PUBLISHERS[0]) != _ask(old_view, PUBLISHERS[0]):
            raise BrokenPromise("lost majority ends DNS", "the lagging node does not answer from its old data")
        self._status, self._known_since_ms = status, self._world.now_ms

    def _ask_lagging(self, old_view: View, name: str) -> Response:
        return _ask(msgspec.structs.replace(old_view, is_stale=self._freshness.is_expired()), name)

    def _update(self) -> None:
        clock = SimpleNamespace(monotonic=lambda: self._world.now_ms / 1000)
        with patch.multiple(freshness, time=clock, logger=ReturnLogger()):
            self._freshness.update()


def _ask(view: View, name: str) -> Response:
    return read_response(respond(make_query(name, "A"), QueryClient(_RESOLVER.client(0), "udp"), view).packet)
