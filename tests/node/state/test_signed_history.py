"""Random histories of signed zones.

Each version of a zone is valid, and nodes agree whether they started from the log or from a snapshot.
"""

import os
import random
from collections.abc import Callable

import msgspec
import pytest
from immutables import Map

from node.health.check import Check
from node.health.fail_open import FailOpen
from node.health.service import Endpoint, Service
from node.state import snapshot
from node.state.apply import signing
from node.state.apply.members import ClusterNode, change_members
from node.state.apply.signing import signing_work
from node.state.model.command import (
    BatchCommand,
    CastVotes,
    ChangeZone,
    Command,
    CommitImport,
    DeleteService,
    DeleteZone,
    ExpireLeases,
    HealthVote,
    LeasePeriod,
    Member,
    PutService,
    PutZone,
    Seed,
    StageImport,
    ZoneSettings,
)
from node.state.model.command_types import (
    AddRdatas,
    ApplySchedule,
    Change,
    DeleteRRset,
    EndpointKey,
    LeaseRequest,
    NoteDs,
    PutRRset,
    RollKey,
    SetOverrides,
    SignZone,
    UnsignZone,
)
from node.zone.dnssec.key_algorithms import ED25519
from node.zone.dnssec.keys import Keyring, ZoneKey
from node.zone.lease import SUBTREE, LeaseKey
from node.zone.name import Name, from_text
from node.zone.rrset import ANY
from node.zone.zone import Zone
from tests.support.state.machine import ZONE, MemoryCluster, rrset
from tests.support.state.signing import DAY_S, KEYRING, TIME_S, findings

SEEDS = int(os.environ.get("QDNS_DNSSEC_SEEDS", "2"))
STEPS = 60
NODES = ("ns1", "ns2", "ns3", "ns4")
CHILDREN = tuple(from_text(label, ZONE) for label in ("sub", "x.sub", "d.eep"))
SERVICES = tuple(from_text(label, ZONE) for label in ("web", "w.x", "srv.sub"))
LABELS = ("@", "a", "b", "*.b", "x.b", "x", "p.q.r", "r", "sub", "ns.sub", "x.sub", "eep", "d.eep", "web", "*")
TEXTS = {
    "A": "192.0.2.1",
    "TXT": "text",
    "NS": "ns.sub",
    "DNAME": "y.example.",
    "CNAME": "a",
    "MX": "10 Mail.B",
    "DS": f"1 13 2 {'00' * 32}",
    "DNSKEY": f"256 3 13 {'A' * 86}==",
    "CDS": f"1 13 2 {'00' * 32}",
}


class History:
    """The same entries applied by two nodes."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.node = MemoryCluster(KEYRING)
        self.other = MemoryCluster(KEYRING)
        self.now_s = TIME_S
        self.imports = 0
        self.do(Seed(tuple(map(Member, NODES[:3])), (PutZone(ZONE, self.settings()),)))
        self.do(SignZone(ZONE, self.key(ZONE), self.now_s, nsec3=seed % 4 > 1))

    def key(self, zone: Name) -> ZoneKey:
        return KEYRING.new_key(zone, ED25519)

    def do(self, command: Command) -> None:
        for each in (self.node, self.other):
            each.do(command, self.now_s * 1_000)

    def step(self) -> None:
        before = self.node.state.zones
        choices: tuple[tuple[int, Callable[[], Command | None]], ...] = (
            (30, self.change),
            (8, self.batch),
            (8, self.vote),
            (4, self.override),
            (4, self.service),
            (6, self.zone),
            (10, self.lease),
            (6, self.expire),
            (12, self.sign),
            (4, self.upload),
            (14, self.wait),
            (2, self.members),
            (2, self.restart),
        )
        weights, actions = zip(*choices, strict=True)
        command = self.random.choices(actions, weights)[0]()
        if command is not None:
            self.do(command)
        self.check(before)

    # --- what happens ---------------------------------------------------------------------------------

    def zone_name(self) -> Name:
        return self.random.choice(sorted(self.node.state.zones))

    def changes(self, zone: Name) -> tuple[Change, ...]:
        found: dict[tuple[Name, int], Change] = {}
        for _ in range(self.random.randint(1, 4)):
            type_ = self.random.choice(sorted(TEXTS))
            new = rrset(self.random.choice(LABELS), type_, TEXTS[type_], ttl=self.random.choice((30, 3600)))
            new = msgspec.structs.replace(new, disabled=self.random.random() < 0.1)
            options = (
                PutRRset(new),
                AddRdatas(new),
                DeleteRRset(new.name, new.type),
                DeleteRRset(new.name, ANY),
            )
            if new.name.endswith(zone):
                found[new.name, new.type] = self.random.choices(options, (5, 2, 3, 1))[0]
        return tuple(found.values())

    def change(self) -> Command:
        zone = self.zone_name()
        return ChangeZone(zone, self.changes(zone))

    def batch(self) -> Command:
        """Many changes in one entry; a refused one undoes all."""
        options = (self.change, self.vote, self.service, self.zone, self.sign)
        return BatchCommand(tuple(self.random.choice(options)() for _ in range(self.random.randint(1, 3))))  # type: ignore[arg-type]

    def vote(self) -> Command:
        addresses = [f"192.0.2.{number}" for number in (1, 2, 3)]
        votes = [
            HealthVote(fqdn, address, self.random.random() < 0.5) for fqdn in SERVICES for address in addresses
        ]
        return CastVotes(self.random.choice(NODES), tuple(votes))

    def override(self) -> Command:
        key = EndpointKey(self.random.choice(SERVICES), "192.0.2.1")
        until_ms = self.now_s * 1_000 + 5_000
        return SetOverrides((key,), self.random.choice(("drain", "up", "down")), until_ms)

    def service(self) -> Command:
        fqdn = self.random.choice(SERVICES)
        if self.random.random() < 0.3:
            return DeleteService(fqdn)
        zone = max((each for each in self.node.state.zones if fqdn.endswith(each)), key=len)
        endpoints = tuple(Endpoint(f"192.0.2.{number}") for number in range(1, self.random.randint(2, 4)))
        ttl_min = self.random.choice((0, 1))
        return PutService(
            Service(fqdn, zone, Check("tcp", 80), endpoints, ttl=60, ttl_min=ttl_min, fail_open=FailOpen(0))
        )

    def settings(self) -> ZoneSettings:
        servers = tuple(from_text(f"ns{number}.example.") for number in range(self.random.randint(1, 3)))
        negative_ttl = self.random.choice((60, 300))
        return ZoneSettings(servers, from_text("host.example."), negative_ttl=negative_ttl)

    def zone(self) -> Command:
        name = self.random.choice((ZONE, *CHILDREN))
        if name in self.node.state.zones and name != ZONE and self.random.random() < 0.5:
            return DeleteZone(name)
        return PutZone(name, self.settings())

    def lease(self) -> Command:
        zone = self.zone_name()
        change = PutRRset(rrset(self.random.choice(LABELS[1:]), "A", "192.0.2.9"))
        if self.random.random() < 0.3:
            change = PutRRset(rrset(self.random.choice(LABELS[1:]), "NS", "ns1"))
        type_ = self.random.choice((change.rrset.type, SUBTREE))
        return ChangeZone(zone, (change,), leases=(LeaseRequest(LeaseKey(zone, change.rrset.name, type_), 90),))

    def expire(self) -> Command:
        leases = sorted(self.node.state.leases.items(), key=lambda each: each[0])
        chosen = self.random.sample(leases, min(len(leases), 2))
        return ExpireLeases(tuple(LeasePeriod(key, lease.index) for key, lease in chosen))

    def sign(self) -> Command:
        zone = self.zone_name()
        present = self.node.state.signing.get(zone)
        if present is None or self.random.random() < 0.2:
            return SignZone(zone, self.key(zone), self.now_s, nsec3=self.random.random() < 0.5)
        tags = tuple(key.tag for key in present.keys if self.random.random() < 0.5)
        options = (
            RollKey(zone, self.key(zone), self.now_s, emergency=self.random.random() < 0.3),
            UnsignZone(zone, self.now_s, force=self.random.random() < 0.3),
            NoteDs(zone, self.now_s, tags, 3600),
        )
        return self.random.choices(options, (4, 1, 5))[0]

    def upload(self) -> Command:
        """An import in parts; other changes may come between them."""
        zone = self.zone_name()
        self.imports = self.imports + 1
        part = StageImport(str(self.imports), zone, 0, self.changes(zone), self.node.state.zones[zone].serial)
        self.do(part)
        if self.random.random() < 0.5:
            self.do(self.random.choice((self.vote, self.change))())
        return CommitImport(zone, part.id, 1)

    def wait(self) -> Command:
        """Let the leader work; at times another one takes over."""
        self.now_s += self.random.choice((1, 3_600, DAY_S, 3 * DAY_S))
        for zone in sorted(self.node.state.signing):
            for command in signing_work(self.node.state, zone, self.now_s):
                if command is not None:
                    self.do(command)
                if self.random.random() < 0.02 or zone not in self.node.state.signing:
                    break
        return ApplySchedule(self.now_s * 1_000)

    def members(self) -> None:
        names = self.random.sample(NODES, 3)
        nodes = tuple(ClusterNode(name, f"{name}:1", "voter") for name in names)
        for each in (self.node, self.other):
            each.state = change_members(
                each.state, each.state.index + 1, nodes, b"", self.now_s * 1_000, KEYRING
            ).state

    def restart(self) -> None:
        """The other node gets a snapshot, and has not used any key yet."""
        self.other.state = snapshot.load(list(snapshot.dump(self.node.state)))
        self.other.keyring = Keyring(b"0123456789abcdef0123456789abcdef")

    # --- what must hold -------------------------------------------------------------------------------

    def check(self, before: "Map[Name, Zone]") -> None:
        state = self.node.state
        assert state.zones == self.other.state.zones
        for name, zone in state.zones.items():
            old = before.get(name)
            if zone is old:
                continue
            present = state.signing.get(name)
            if present is None:
                assert not zone.is_signed
            elif present.step not in ("signing", "unsign"):
                assert findings(zone, self.now_s) == []
            if old is not None and zone.history and zone.history[-1].serial_from == old.serial:
                delta = zone.history[-1]
                assert {*zone.iter_rrsets()} == {*old.iter_rrsets()} - {*delta.removed} | {*delta.added}


@pytest.mark.parametrize("seed", range(SEEDS))
def test_nodes_agree_on_valid_zones(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whatever happens to a zone, one entry leaves it signed, and IXFR carries exactly the difference."""
    monkeypatch.setattr(signing, "SIGNED_NAMES_MAX", (100, 5)[seed % 2])  # 5: zones are signed in parts
    history = History(seed)
    for _ in range(STEPS):
        history.step()
    assert snapshot.digest(history.node.state) == snapshot.digest(history.other.state)
