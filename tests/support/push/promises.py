"""A push target that checks the promises of docs/reference/push.md at each request and log entry.

It takes the expected records from the zones that the nodes answer from, and uses no code of the pusher for that.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Sequence

from msgspec.structs import replace

from node.push.delivery import PushReplacement, plan_of
from node.push.desired_rrsets import Key
from node.push.errors import PushError
from node.state.apply.push_targets import TARGET
from node.state.model.command_types import Target
from node.state.state import Delivery
from node.zone.name import Name, from_text, to_text
from node.zone.rrset import NS, TXT, A, RRset
from tests.support.push.memory_target import NODES, ZONE, Log, MemoryClient, MemoryServer, state_of
from tests.support.push.nodes import PusherNodes

ZONES = (ZONE, from_text("example.net"))
SERVICE_LABELS = ("www", "shop")
PLAIN_LABELS = ("mail", "host")
ADDRESS_KEYS = {
    (from_text(label, zone), A): zone for zone in ZONES for label in (*SERVICE_LABELS, "alias", *PLAIN_LABELS)
}
ZONE_BY_KEY = ADDRESS_KEYS | {(zone, NS): zone for zone in ZONES}
PLAIN_KEYS = {(from_text(label, zone), A) for zone in ZONES for label in PLAIN_LABELS}
IN_FLIGHT_S = 0.01
"""A message that was sent before a pause or a partition arrives within this time."""
QUORUM_PROOF_S = 1.0
"""How long a node may rely on a linearizable read."""


def now() -> float:
    return asyncio.get_running_loop().time()


class WatchedTarget(MemoryServer):
    """The target "far". It collects broken promises, because the pusher would catch an ``AssertionError``."""

    def __init__(self, log: Log) -> None:
        super().__init__()
        self.log = log
        self.nodes = PusherNodes(log, self)
        self.broken: list[str] = []
        self.seen: Counter[str] = Counter()
        """How often each situation came up."""
        self.serials: Counter[Name] = Counter()
        self.foreign: defaultdict[Key, set[bytes]] = defaultdict(set)
        self.abandoned: defaultdict[Key, set[bytes]] = defaultdict(set)
        """Our records that may stay, as they were there while the target's definition left them out."""
        self.writable: set[Key] = set()
        """The RRsets that the definition has included since the target was last synced."""
        self.is_tampered = False
        """Another writer has made a change that the nodes cannot know of yet."""
        self.limited_until = 0.0
        self.retry_at: dict[str, float] = {}
        self.unpaused_at = 0.0
        self.quorum_lost_at: dict[str, float] = {}
        self._was_paused = False
        self._former_definition = self.definition
        log.listeners.append(self.check_state)

    def client_for(self, node: str) -> MemoryClient:
        return _WatchedClient(self, node)

    @property
    def definition(self) -> Target | None:
        return TARGET.find(self.log.state, "far")

    @property
    def delivery(self) -> Delivery:
        return self.log.state.deliveries.get("far", Delivery())

    @property
    def reported_state(self) -> str:
        return "deleted" if self.definition is None else state_of(self.nodes.pushers[NODES[0]])

    def require(self, is_kept: object, promise: str) -> None:
        if not is_kept:
            self.broken.append(f"at {now():.3f} s, index {self.log.state.index}: {promise}")

    def is_included(self, key: Key) -> bool:
        definition = self.definition
        if definition is None or (definition.zones and ZONE_BY_KEY[key] not in definition.zones):
            return False
        if key[1] == NS:
            return definition.records == "all" and definition.apex_ns
        return definition.records == "all" or key not in PLAIN_KEYS

    def answered(self, key: Key) -> RRset | None:
        """Return the RRset that the nodes answer with."""
        zone = self.log.state.zones.get(ZONE_BY_KEY[key])
        rrset = None if zone is None else zone.get(*key)
        return None if rrset is None or rrset.disabled else rrset

    def find_wrong_keys(self) -> set[Key]:
        return {key for key in ZONE_BY_KEY if self.is_included(key) and not self._is_right(key)}

    def _is_right(self, key: Key) -> bool:
        present = set(self.rdatas(*key))
        answered = self.answered(key)
        tolerated = self.foreign[key] | self.abandoned[key]
        if answered is None:
            # The ordinary records of a deleted zone stay on the target.
            is_ordinary = key in PLAIN_KEYS or key[1] == NS
            return present <= tolerated or (is_ordinary and ZONE_BY_KEY[key] not in self.log.state.zones)
        if self.definition is not None and self.definition.ownership == "name":
            tolerated = set()
        expected = set(answered.rdatas)
        return expected <= present <= expected | tolerated and self.rrsets[key].ttl == answered.ttl

    def check_state(self) -> None:
        """Check that the reported state is true."""
        if self.definition != self._former_definition:
            self._former_definition = self.definition
            self.retry_at.clear()  # the operator may have entered another server or token
        if not self._was_paused:
            self.unpaused_at = now()
        self._was_paused = self.delivery.paused
        self._note_abandoned()

        state = self.reported_state
        self.seen[state] += 1
        included = set(filter(self.is_included, ZONE_BY_KEY))
        self.writable |= included
        if state not in ("synced", "idle", "partial") or self.is_tampered:
            return
        listed = {(failure.name, failure.type) for failure in self.delivery.failures}
        wrong = [
            to_text(name) for name, _ in self.find_wrong_keys() - (listed if state == "partial" else set())
        ]
        self.require(not wrong, f"the target is {state}, but has wrong records at {wrong}")
        if state == "synced":
            self.writable = included
            for key in included:
                if (answered := self.answered(key)) is not None:
                    self.abandoned[key] -= set(answered.rdatas)

    def _note_abandoned(self) -> None:
        for key in ZONE_BY_KEY:
            if not self.is_included(key):
                self.abandoned[key] = set(self.rdatas(*key))

    def check_request(self, node: str) -> None:
        """Raise ``PushError`` during a rate limit."""
        self.require(now() >= self.retry_at.get(node, 0), f"{node} does not wait as long as it was told")
        if now() < self.limited_until:
            self.retry_at[node] = self.limited_until
            self.seen["rate limit"] += 1
            raise PushError("retryable", "rate", "too many requests", self.limited_until - now())

    def check_update(self, node: str, zone: Name, replacements: Sequence[PushReplacement]) -> None:
        definition = self.definition
        if definition is None:
            self.require(False, "a deleted target gets an update")
            return
        used_definition, _ = self.nodes.last_client_arguments[node]
        # A client knows nothing of the list of zones, which ``_check_replacement`` covers.
        is_current = replace(used_definition, zones=definition.zones) == definition
        self.require(is_current, f"{node} uses former settings of the target")
        is_paused = self.delivery.paused and now() > self.unpaused_at + IN_FLIGHT_S
        self.require(not is_paused, "a paused target gets an update")
        cut_off_s = now() - self.quorum_lost_at.get(node, now())
        self.require(cut_off_s <= QUORUM_PROOF_S + IN_FLIGHT_S, f"{node} writes without a quorum")

        fence_key = (from_text("_quorumdns", zone), TXT)
        fences = [change for change in replacements if change.key == fence_key]
        self.require(len(fences) == definition.fence, "the fence does not follow the definition")
        for fence in fences:
            self.seen["fence"] += 1
            self.require(plan_of(fence.after) >= plan_of(fence.before), "the fence goes back")

        for change in replacements:
            if change.key != fence_key:
                self._check_replacement(definition, zone, change)
        self.serials[zone] += 1
        self._note_abandoned()

    def _check_replacement(self, definition: Target, zone: Name, change: PushReplacement) -> None:
        name = to_text(change.name)
        self.require(ZONE_BY_KEY.get(change.key) == zone, f"{name} is sent to another zone")
        self.require(change.key in self.writable, f"{name} is changed although the definition leaves it out")
        lost = self.foreign[change.key] - set(self.rdatas(*change.key))
        self.require(not lost or definition.ownership == "name", f"a foreign record at {name} is deleted")
        self.seen["deleted foreign record"] += len(lost)
        self.foreign[change.key] -= lost


class _WatchedClient(MemoryClient):
    server: WatchedTarget

    async def _delay(self) -> None:
        await super()._delay()
        self.server.check_request(self.node)

    async def serial(self, zone: Name) -> int | None:
        """Each zone has its own serial. A shared one would cause full readings, which hide faults."""
        await super().serial(zone)
        return self.server.serials[zone]

    async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
        await super().replace(zone, replacements)
        self.server.check_update(self.node, zone, replacements)
