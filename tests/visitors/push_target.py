"""Another name server that gets the records of services and ALIAS records, as a pusher would send them."""

import random

import dns.rdata

from node.push import desired_rrsets
from node.state.model.command_types import Target
from node.state.state import State
from node.zone.name import format_name, from_text
from tests.visitors.messages import Record, iter_records
from tests.visitors.world import ZONES

SPEC = Target("far", "rfc2136", server="192.0.2.53:53", zones=tuple(map(from_text, ZONES)))


class PushTarget:
    """A simulated push target.

    Each push carries only the changes since the previous one, and removes only records that the cluster owns.
    """

    def __init__(self) -> None:
        self._rng = random.Random(0)
        self._index = 0
        self._rrsets: dict[tuple[str, int], tuple[int, set[bytes]]] = {}
        """TTL and data by name and type."""

    def receive(self, state: State) -> bool:
        """Take a push, and return True. Sometimes the target cannot be reached, so that changes pile up."""
        if self._rng.random() < 0.3:
            return False
        for plan in desired_rrsets.desired_rrsets(state, SPEC, self._index):
            for desired in plan.rrsets:
                key = format_name(desired.name), desired.type
                _, rdatas = self._rrsets.get(key, (0, set()))
                self._rrsets[key] = desired.ttl, rdatas.difference(desired.owned).union(desired.rdatas)
        self._index = desired_rrsets.latest_change_index(state, SPEC)
        return True

    def records_at(self, name: str) -> set[Record]:
        return {
            record
            for (owner, type_), (ttl, rdatas) in self._rrsets.items()
            if owner == name
            for data in rdatas
            for record in iter_records(name, ttl, dns.rdata.from_wire("IN", type_, data, 0, len(data)))
        }
