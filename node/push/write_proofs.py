"""Finds out before a failover whether a push target would take it.

A proof is a change that changes nothing; see ``PushClient.prove_writes``. Servers log each one, so each RRset of a
service is proved once, and after that one RRset of each zone, in turn, with each full reading.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import islice

from node.push.delivery import PushClient, RecordKey, sentinel_name, whole_zone
from node.push.desired_rrsets import ZonePlan
from node.push.errors import PushError
from node.state.model.command_types import Target
from node.state.state import State, has_publisher
from node.zone.name import Name
from node.zone.rrset import AAAA, CNAME, TXT, A

AT_ONCE = 16
SENDING_S_MAX = 2.0
"""An attempt begins no proof after this time, so that it keeps its deadline. The next attempt continues."""
_POLL_S = 0.1


def iter_failover_keys(state: State, target: Target, zone_plan: ZonePlan) -> Iterator[RecordKey]:
    """Yield the RRsets of a plan that a failover may change."""
    zone = zone_plan.zone
    for desired in zone_plan.rrsets:
        if desired.owned and desired.type in (A, AAAA, CNAME) and has_publisher(state, desired.name):
            yield RecordKey(zone, *desired.key)
            if target.fence:
                yield RecordKey(zone, sentinel_name(zone), TXT)


class WriteProofs:
    """What one node knows about the RRsets that it may change on one target."""

    def __init__(self) -> None:
        # The first two are sets in the order of their age.
        self._due: dict[RecordKey, None] = {}
        self._proved: dict[RecordKey, None] = {}
        self._refused: dict[RecordKey, PushError] = {}

    def add(self, keys: Iterable[RecordKey]) -> None:
        """Queue a proof for those of these RRsets that lack one."""
        self._due |= dict.fromkeys(key for key in keys if key not in self._proved)

    def retry_refused(self) -> None:
        self.add(self._refused)

    def begin_round(self, all_keys: Collection[RecordKey]) -> None:
        """Forget RRsets that are gone, and the oldest proof of each zone that has no refusal to try again."""
        self._due = {key: None for key in self._due if key in all_keys}
        self._proved = {key: None for key in self._proved if key in all_keys}
        self._refused = {key: error for key, error in self._refused.items() if key in all_keys}
        busy_zones: set[Name] = {key.zone for key in (*self._due, *self._refused)}
        for key in list(self._proved):
            if key.zone not in busy_zones:
                busy_zones.add(key.zone)
                del self._proved[key]

    async def run(self, client: PushClient, is_change_due: Callable[[], bool]) -> dict[RecordKey, PushError]:
        """Send queued proofs until a change is due, and return all refusals.

        That of a whole zone has the key ``whole_zone(zone)``.
        """
        loop = asyncio.get_running_loop()
        ends_at = loop.time() + SENDING_S_MAX
        while self._due and loop.time() < ends_at:
            keys = list(islice(self._due, AT_ONCE))
            errors = await _prove_unless_due(client, keys, is_change_due)
            if errors is None:
                break
            for key in keys:
                del self._due[key]
                if key in errors:
                    self._refused[key] = errors[key]
                else:
                    self._refused.pop(key, None)
                    self._proved[key] = None
            # The other names of a frozen zone would only be refused, too.
            closed_zones = {key.zone for key, error in errors.items() if error.scope != "records"}
            for key in [key for key in self._due if key.zone in closed_zones]:
                del self._due[key]
                self._refused.pop(key, None)

        refusals = {}
        for key, error in self._refused.items():
            refusals[key if error.scope == "records" else whole_zone(key.zone)] = error
        return refusals


async def _prove_unless_due(
    client: PushClient, keys: Collection[RecordKey], is_change_due: Callable[[], bool]
) -> dict[RecordKey, PushError] | None:
    """Return the errors of the proofs, or None if a change cannot wait for them: a frozen zone may not answer."""
    proving = asyncio.ensure_future(client.prove_writes(keys))
    try:
        while True:
            await asyncio.wait([proving], timeout=_POLL_S)
            if proving.done():
                return proving.result()
            if is_change_due():
                return None
    finally:
        proving.cancel()
