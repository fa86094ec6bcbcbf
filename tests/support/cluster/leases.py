"""A node that keeps the times of leases."""

import asyncio
from dataclasses import dataclass, field

from node.cluster.lease_ttl import PERIOD_S, LeaseAwareZones
from node.state.machine import apply_entry
from node.state.model.command import ChangeZone, Command, Entry, PutZone, Seed
from node.state.model.command_types import LeaseRequest, PutRRset
from node.state.state import Changed, State
from node.zone.dnssec.keys import NO_KEYRING, Keyring
from node.zone.dnssec.signer import Signer
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from node.zone.rrset import A
from raft.formats import FORMAT
from raft.proposal import Committed, Outcome
from raft.status import RaftStatus
from tests.support.cluster.fake_log import LEADER, SEED, Clock
from tests.support.state.machine import SETTINGS, ZONE, rrset, service

HOST = from_text("host.example.org")
KEY = LeaseKey(ZONE, HOST, A)


@dataclass
class Node:
    """A node of a cluster that applies commands at once, with a fake clock."""

    clock: Clock = field(default_factory=Clock)
    role: RaftStatus = LEADER
    state: State = field(default_factory=lambda: State(format=FORMAT))
    proposed: list[Command] = field(default_factory=list)
    told: list[Changed | None] = field(default_factory=list)
    keyring: Keyring = NO_KEYRING

    def __post_init__(self) -> None:
        self.served = LeaseAwareZones(self, self.clock)
        self.served.subscribe(lambda _zones, changed: self.told.append(changed))
        self.do(replace_seed())
        self.served.step()

    def signer(self, zone: Name) -> Signer | None:
        signing = self.state.signing.get(zone)
        return None if signing is None else signing.signer(zone, self.keyring)

    def status(self) -> RaftStatus:
        return self.role

    async def propose(self, command: Command, *, actor: str = "", reason: str = "") -> Outcome:
        self.proposed.append(command)
        return Committed(self.state.index + 1, self.do(command))

    def do(self, command: Command) -> object:
        applied = apply_entry(
            self.state, self.state.index + 1, Entry(command, 0, allow_empty=True), self.keyring
        )
        self.state = applied.state
        self.served.state_changed(self.state, applied.changed)
        return applied.result

    def put(self, lease_s: int, ttl: int = 60, key: LeaseKey = KEY) -> None:
        change = PutRRset(rrset("host", "A", "192.0.2.7", ttl=ttl))
        self.do(ChangeZone(ZONE, (change,), leases=(LeaseRequest(key, lease_s),)))

    def pass_time(self, seconds: float) -> None:
        """Advance the clock in steps of the real loop."""
        end_s = self.clock.now_s + seconds
        while self.clock.now_s < end_s:
            self.clock.now_s = min(end_s, self.clock.now_s + PERIOD_S)
            asyncio.run(self._step())

    async def _step(self) -> None:
        self.served.step()
        await asyncio.sleep(0)

    def ttl(self, name: bytes = HOST) -> int | None:
        rrset_ = self.served.zones[ZONE].get(name, A)  # type: ignore[arg-type]
        return None if rrset_ is None else rrset_.ttl


def replace_seed() -> Seed:
    return Seed(SEED.members, (PutZone(ZONE, SETTINGS),), (service("192.0.2.1"),))
