"""Finds out before a failover whether a push target would take it.

A proof is a change that changes nothing; see ``PushClient.prove_writes``. Servers log each one, so each RRset of a
service is proved once, and after that one RRset of each zone, in turn, with each full reading.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import islice

from node.push.delivery import PushClient, RecordKey, sentinel_name, whole_zone
from node.push.desired_rrsets import ZonePlan
from node.push.errors import PushError
from node.push.pacing import now
from node.state.model.command_types import Target
from node.state.publishers import has_publisher
from node.state.state import State
from node.zone.rrset import AAAA, CNAME, TXT, A

AT_ONCE = 16
SENDING_S_MAX = 2.0
"""An attempt begins no proof after this time, so that its report is not late. The next attempt continues."""


def iter_failover_keys(state: State, target: Target, zone_plan: ZonePlan) -> Iterator[RecordKey]:
    """Yield the RRsets of a plan that a failover may change."""
    zone = zone_plan.zone
    for desired in zone_plan.rrsets:
        if desired.owned and desired.type in (A, AAAA, CNAME) and has_publisher(state, desired.name):
            yield RecordKey(zone, *desired.key)
            if target.fence:
                yield RecordKey(zone, sentinel_name(zone), TXT)


class WriteProofs:
    """What one node knows about the RRsets that it may change in one zone of a target."""

    def __init__(self) -> None:
        # The first two are sets in the order of their age.
        self._due: dict[RecordKey, None] = {}
        self._proved: dict[RecordKey, None] = {}
        self._refused: dict[RecordKey, PushError] = {}

    @property
    def is_due(self) -> bool:
        return bool(self._due)

    def add(self, keys: Iterable[RecordKey]) -> None:
        """Queue a proof for those of these RRsets that lack one."""
        self._due |= dict.fromkeys(key for key in keys if key not in self._proved)

    def retry_refused(self) -> None:
        self.add(self._refused)

    def repeat_all(self) -> None:
        """Queue each proof again, as for a new key. A refusal stays until its proof has passed."""
        self._due |= self._proved
        self._proved = {}
        self.retry_refused()

    def begin_round(self, all_keys: Collection[RecordKey]) -> None:
        """Forget RRsets that are gone, and the oldest proof, unless there is a refusal to try again."""
        self._forget([key for key in (*self._due, *self._proved, *self._refused) if key not in all_keys])
        if self._proved and not self._due and not self._refused:
            del self._proved[next(iter(self._proved))]

    def forget_others(self, is_compared: Callable[[RecordKey], bool], keys: Collection[RecordKey]) -> None:
        """Forget the compared addresses and CNAMEs, except the ``keys`` that failovers still change."""
        known = (*self._due, *self._proved, *self._refused)
        self._forget([key for key in known if is_compared(key) and key.type != TXT and key not in keys])

    def list_refusals(self) -> dict[RecordKey, PushError]:
        """Return the errors of the proofs. That of the whole zone has the key ``whole_zone(zone)``."""
        return {
            key if error.scope == "records" else whole_zone(key.zone): error
            for key, error in self._refused.items()
        }

    async def send_some(self, client: PushClient) -> None:
        """Send the next queued proofs. It may be cancelled at any time, since a frozen zone may not answer."""
        keys = list(islice(self._due, AT_ONCE))
        errors = await client.prove_writes(keys)
        for key in keys:
            del self._due[key]
            if key in errors:
                self._refused[key] = errors[key]
            else:
                self._refused.pop(key, None)
                self._proved[key] = None

        # The other names of a frozen zone would only be refused, too.
        if any(error.scope != "records" for error in errors.values()):
            for key in self._due:
                self._refused.pop(key, None)
            self._due = {}

    def _forget(self, keys: Iterable[RecordKey]) -> None:
        for key in keys:
            self._due.pop(key, None)
            self._proved.pop(key, None)
            self._refused.pop(key, None)


async def send_proofs(client: PushClient, proofs_of_zones: Iterable[WriteProofs]) -> None:
    """Send queued proofs for about ``SENDING_S_MAX``."""
    ends_at = now() + SENDING_S_MAX
    for proofs in proofs_of_zones:
        while proofs.is_due and now() < ends_at:
            await proofs.send_some(client)
