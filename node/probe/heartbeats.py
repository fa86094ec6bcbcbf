"""Checks endpoints by their heartbeats (TTL checks).

An endpoint may send its heartbeats to any node. So the nodes vote by four rules:

1. A node that received a heartbeat within the lease votes up. One such vote is enough, whatever the service's rule.
2. Other nodes do not vote while there is an up vote, which also removes their earlier down votes
   (``node.state.apply.votes``). At the end of its lease, an up vote turns into a down vote. If the heartbeats have only
   moved to another node, that node removes it by repeating its own up vote after the next one.
3. Without an up vote, a node votes down: at once if the up vote was replaced by a down vote, else after a lease without
   a heartbeat. Then the service's rule decides, as for other checks.
4. If a node fails and its up vote is cleared, the down votes are cleared too, and all nodes wait for a whole lease. So
   the endpoint has time to use another node. The same holds if it restarts; see rule 5 of ``node.probe.voter``.

So most heartbeats need no log entry.
"""

from collections.abc import Callable

from node.probe.result import ProbeFailed
from node.state.state import State
from node.zone.name import Name

EndpointKey = tuple[Name, str]


class Heartbeats:
    """Remembers when this node last heard each endpoint."""

    def __init__(self, node: str, state: Callable[[], State], clock_s: Callable[[], float]) -> None:
        self._node = node
        self._state = state
        self._clock_s = clock_s
        self._last_heartbeat_s: dict[EndpointKey, float] = {}
        self._listening_since_s: dict[EndpointKey, float] = {}
        self._unheard_since_s: dict[EndpointKey, float] = {}
        self._last_up_index: dict[EndpointKey, int] = {}
        """The latest State index with an up vote of another node."""
        self._up_voters: dict[EndpointKey, tuple[str, ...]] = {}
        """The other nodes that voted up at the last check."""

    def record_heartbeat(self, fqdn: Name, address: str) -> None:
        """Store a heartbeat. Only call it for probed endpoints, which limits the memory."""
        self._last_heartbeat_s[fqdn, address] = self._clock_s()

    def forget(self, fqdn: Name, address: str) -> None:
        for table in (
            self._last_heartbeat_s,
            self._listening_since_s,
            self._unheard_since_s,
            self._last_up_index,
            self._up_voters,
        ):
            table.pop((fqdn, address), None)

    def check_lease(self, fqdn: Name, address: str, lease_s: int) -> str:
        """Return the evidence of a heartbeat. Raises ``ProbeFailed`` without one."""
        key = (fqdn, address)
        now_s = self._clock_s()
        self._listening_since_s.setdefault(key, now_s)
        self._unheard_since_s.setdefault(key, now_s)

        state = self._state()
        service = state.services.get(fqdn)
        endpoint = None if service is None else dict(service.endpoints).get(address)
        votes = {} if endpoint is None else dict(endpoint.votes)
        own_vote = votes.pop(self._node, None)

        # Rule 4: the failed node may have had a later heartbeat than this one, so listen as after a start.
        if any(name not in votes for name in self._up_voters.get(key, ())):
            self._listening_since_s[key] = now_s
            self._unheard_since_s[key] = now_s
        self._up_voters[key] = tuple(name for name, vote in votes.items() if vote.up)

        last_s = self._last_heartbeat_s.get(key)
        if last_s is not None and now_s - last_s < lease_s:
            return "heartbeat heard"

        is_up_here = own_vote is not None and own_vote.up
        is_up_elsewhere = bool(self._up_voters[key])
        if is_up_elsewhere:
            self._unheard_since_s[key] = now_s
            self._last_up_index[key] = state.index
        down_index = max((vote.index for vote in votes.values() if not vote.up), default=0)

        # Rule 3: if the node that heard the endpoint now votes down, a lease has passed already. Waiting for another
        # one would double the time to fail over.
        has_listener_given_up = down_index > self._last_up_index.get(key, 0)
        since_s = self._unheard_since_s[key]
        if is_up_here or has_listener_given_up:
            since_s = self._listening_since_s[key]
        if last_s is not None:
            since_s = max(since_s, last_s)

        if now_s - since_s < lease_s or (is_up_elsewhere and not is_up_here):
            where = "another node hears it" if is_up_elsewhere else "not listened long enough"
            raise ProbeFailed(f"no heartbeat here, {where}", answered=False, tried=False)
        raise ProbeFailed(f"no heartbeat within {lease_s} s", answered=False)
