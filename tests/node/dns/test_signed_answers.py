"""Months of a signed zone: changes, outages and new keys, and no response that a resolver rejects."""

import asyncio
import os
import random
from collections import deque
from dataclasses import dataclass, field

import dns.dnssec
import dns.message
import dns.name
import dns.rdatatype
import dns.rrset
import msgspec
import pytest

from node.dns.classes import ClassViews
from node.dns.query_types import RespondSettings, Send, View
from node.dns.respond import respond
from node.health.check import Check
from node.health.fail_open import FailOpen
from node.health.service import Endpoint, Service
from node.state.apply import signing
from node.state.apply.signing import signing_work
from node.state.model.command import CastVotes, ChangeZone, Command, HealthVote, PutService
from node.state.model.command_types import (
    Change,
    DeleteRRset,
    KeepSignatures,
    LeaseRequest,
    NoteDs,
    PutRRset,
    RollKey,
    SignZone,
    UnsignZone,
)
from node.state.state import Accepted, ZoneSigning
from node.zone.dnssec.keys import Keyring
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from node.zone.rrset import CDS, A
from tests.support.cluster.leases import Node
from tests.support.dns.validator import Bogus, validate
from tests.support.dns.zones import TCP, exchange, query
from tests.support.state.machine import ZONE, rrset

SEEDS = int(os.environ.get("QDNS_DNSSEC_SEEDS", "2"))
STEPS = 50
KEYRING = Keyring(b"0123456789abcdef0123456789abcdef")
TIME_S = 1_900_000_000
HOUR_S = 3600
DAY_S = 86_400
OUTAGE_S_MAX = 9 * DAY_S
TTLS = (30, 300, 6 * HOUR_S)
LABELS = (
    "a",
    "b",
    "x.b",
    "y.x.b",
    "*.b",
    "*",
    "p.q.r",
    "_x._tcp.b",
    "b",
    "r",
    "sub",
    "ns.sub",
    "zz",
    "web",
    "app",
)
TEXTS = {
    "A": "192.0.2.1",
    "TXT": "x",
    "NS": "ns.sub",
    "DNAME": "b",
    "CNAME": "x.b",
    "MX": "10 Mail.B",
    "DS": f"1 13 2 {'00' * 32}",
}
SERVICES = ("web", "app", "deep.er")
ORIGIN = dns.name.from_text("example.org")


@dataclass
class Resolver:
    """A resolver that keeps DS and DNSKEY records for as long as their TTL allows."""

    ds: tuple[bytes, ...] = ()
    ds_end_s: int = 0
    keys: dns.rrset.RRset | None = None
    keys_end_s: int = 0


@dataclass
class World:
    """One zone, the clock, the parent zone and some resolvers."""

    seed: int
    now_s: int = TIME_S
    views: deque[tuple[int, View]] = field(default_factory=deque)
    """When each one became current."""
    parent: tuple[bytes, ...] = ()
    parent_ttl: int = HOUR_S
    checked: int = 0
    steps: set[str] = field(default_factory=set)
    """Steps of the keys that were met."""

    def __post_init__(self) -> None:
        self.random = random.Random(self.seed)
        self.parent_ttl = self.random.choice((HOUR_S, DAY_S))
        self.resolvers = [Resolver() for _ in range(3)]
        self.cache: deque[tuple[int, dns.message.Message, str, str]] = deque(maxlen=30)
        self.node = Node(keyring=KEYRING)
        selections = self.random.sample(("weighted", "sticky", "all", "weighted"), len(SERVICES))
        for label, selection in zip(SERVICES, selections, strict=True):
            endpoints = tuple(Endpoint(f"192.0.2.{number}", weight=number) for number in (1, 2, 3))
            fqdn = from_text(label, ZONE)
            service = Service(
                fqdn, ZONE, Check("tcp", 80), endpoints, selection=selection, fail_open=FailOpen(0)
            )
            self.do(PutService(service))
        self.roll()
        self.show()

    @property
    def signing(self) -> ZoneSigning | None:
        return self.node.state.signing.get(ZONE)

    @property
    def step_name(self) -> str:
        return "unsigned" if self.signing is None else self.signing.step

    def do(self, command: Command) -> object:
        return self.node.do(command)

    def show(self) -> None:
        """Let DNS answer with the newest State; secondaries may be an hour behind."""
        state = self.node.state
        zones = self.node.served.zones
        view = View(zones, True, "ns1", RespondSettings(), classes=ClassViews("ns1", KEYRING).of(state))
        self.views.append((self.now_s, view))
        while len(self.views) > 1 and self.views[1][0] <= self.now_s - HOUR_S:
            self.views.popleft()

    # --- what happens ---------------------------------------------------------------------------------

    def step(self) -> None:
        """Change something, then ask."""
        actions = (self.change, self.vote, self.lease, self.wait, self.wait_long, self.roll)
        self.random.choices(actions, (20, 10, 5, 10, 6, 1))[0]()
        self.steps.add(self.step_name)
        self.show()
        for _ in range(6):
            self.ask()

    def change(self) -> None:
        changes: dict[tuple[Name, int], Change] = {}
        for _ in range(self.random.randint(1, 4)):
            type_ = self.random.choice(sorted(TEXTS))
            labels = LABELS if type_ not in ("NS", "DNAME", "DS") else LABELS[-6:]
            new = rrset(self.random.choice(labels), type_, TEXTS[type_], ttl=self.random.choice(TTLS))
            new = msgspec.structs.replace(new, disabled=self.random.random() < 0.1)
            is_put = self.random.random() < 0.6
            changes[new.name, new.type] = PutRRset(new) if is_put else DeleteRRset(new.name, new.type)
        self.do(ChangeZone(ZONE, tuple(changes.values())))

    def vote(self) -> None:
        fqdn = from_text(self.random.choice(SERVICES), ZONE)
        votes = tuple(
            HealthVote(fqdn, f"192.0.2.{number}", up=self.random.random() < 0.4) for number in (1, 2, 3)
        )
        for node in ("ns1", "ns2", "ns3"):
            self.do(CastVotes(node, votes))

    def lease(self) -> None:
        put = PutRRset(rrset(self.random.choice(("leased", "l.r", "a")), "A", "192.0.2.9"))
        self.do(ChangeZone(ZONE, (put,), leases=(LeaseRequest(LeaseKey(ZONE, put.rrset.name, A), 90),)))

    def wait(self) -> None:
        self.pass_time(self.random.choice((1, 40, 70, 600, HOUR_S)))

    def wait_long(self) -> None:
        """Let days pass, at times without a majority."""
        if self.random.random() < 0.3:
            self.now_s += self.random.randint(DAY_S, OUTAGE_S_MAX)
            self.node.clock.now_s += DAY_S
            self.show()
            for _ in range(6):
                self.ask()
            self.pass_time(1)
        else:
            self.pass_time(self.random.randint(HOUR_S, 4 * DAY_S))

    def roll(self) -> None:
        """Begin to replace the key, to remove the signatures, or to sign the zone again."""
        if self.signing is None:
            done = self.do(SignZone(ZONE, KEYRING.new_key(ZONE), self.now_s, nsec3=self.random.random() < 0.5))
            assert isinstance(done, Accepted)
        elif self.random.random() < 0.6:
            self.do(RollKey(ZONE, KEYRING.new_key(ZONE), self.now_s))
        else:
            self.do(UnsignZone(ZONE, self.now_s))

    def pass_time(self, seconds: int) -> None:
        """Let time pass while the leader works, every hour or a few times a day."""
        end_s = self.now_s + seconds
        while self.now_s < end_s:
            passed_s = min(HOUR_S if seconds < DAY_S else 7 * HOUR_S, end_s - self.now_s)
            self.now_s += passed_s
            self.node.clock.now_s += passed_s
            asyncio.run(self.node._step())
            self.work()
            self.show()

    def work(self) -> None:
        """Do the leader's work; the parent zone copies the CDS at times."""
        if self.signing is None:
            return
        for command in signing_work(self.node.state, ZONE, self.now_s):
            if isinstance(command, KeepSignatures) and not isinstance(self.do(command), Accepted):
                break  # the zone is in another step
            if self.random.random() < 0.1:
                break  # another node leads now
            if self.random.random() < 0.1:
                self.change()
                self.show()
                self.ask()
        signing = self.signing
        if signing is None:
            return
        keys = {key.ds(ZONE): key.tag for key in signing.keys}
        tags = tuple(keys[each] for each in self.parent if each in keys)
        is_old = signing.ds_s <= max(signing.since_s, self.now_s - DAY_S)
        if is_old or tags != signing.ds_tags:
            assert isinstance(self.do(NoteDs(ZONE, self.now_s, tags, self.parent_ttl if tags else 0)), Accepted)
        wanted = self.node.state.zones[ZONE].get(ZONE, CDS)  # the leader learns later that the DS has changed
        if wanted is not None and wanted.rdatas != self.parent and self.random.random() < 0.1:
            self.parent = () if wanted.rdatas == (bytes(5),) else wanted.rdatas

    # --- what resolvers find --------------------------------------------------------------------------

    def ask(self) -> None:
        """Let a resolver validate a response, or one that a cache before it still has."""
        label = self.random.choice(
            (*LABELS, *SERVICES, "no", "no.b", "n.o.r", "leased", "er", "deeper.er", "k.a")
        )
        name = f"{label}.example.org."
        type_ = self.random.choice(("A", "A", "A", "TXT", "MX", "DS", "AAAA", "CNAME", "NS"))
        view = self.random.choice(self.views)[1]
        response = exchange(
            query(f"{name} {type_}", use_edns=0, want_dnssec=True), view, TCP, self.random.randint(0, 9)
        )
        plain = respond(query(f"{name} {type_}"), TCP, view, 0)
        assert isinstance(plain, Send)
        assert response.rcode() == plain.packet[3] & 15
        assert bool(response.answer) == any(plain.packet[6:8])  # the number of answers; parsing takes long
        self.cache.append((self.now_s, response, name, type_))
        since_s, old, *asked = self.random.choice(self.cache)
        records = [*old.answer, *old.authority]
        if records and self.now_s - since_s < min(each.ttl for each in records):
            self.check(old, *asked)
        self.check(response, name, type_)

    def check(self, response: dns.message.Message, name: str, type_: str) -> None:
        resolver = self.random.choice(self.resolvers)
        if resolver.ds_end_s <= self.now_s:
            resolver.ds, resolver.ds_end_s = self.parent, self.now_s + self.parent_ttl
        if not resolver.ds:
            return
        if resolver.keys is None or resolver.keys_end_s <= self.now_s:
            resolver.keys = self.fetch_keys(resolver.ds)
            resolver.keys_end_s = self.now_s + resolver.keys.ttl
        type_number = dns.rdatatype.from_text(type_)
        try:
            validate(response, dns.name.from_text(name), type_number, ORIGIN, resolver.keys, self.now_s)
        except Bogus as error:
            raise AssertionError(
                f"seed {self.seed}, day {(self.now_s - TIME_S) / DAY_S:.2f}, {self.step_name}: "
                f"{name} {type_}: {error}\n{response}"
            ) from error
        self.checked += 1

    def fetch_keys(self, ds: tuple[bytes, ...]) -> dns.rrset.RRset:
        """Return the DNSKEY records, which a key of the DS signs."""
        view = self.random.choice(self.views)[1]
        response = exchange(query("example.org. DNSKEY", use_edns=0, want_dnssec=True), view, TCP)
        assert response.answer, f"seed {self.seed}, {self.step_name}: unsigned, and there is a DS"
        keys, signatures = response.answer
        trusted = [each for each in keys if dns.dnssec.make_ds(ORIGIN, each, "SHA256").to_wire() in ds]
        assert trusted, f"seed {self.seed}: {self.step_name}: no DNSKEY for the DS"
        anchor = dns.rrset.from_rdata_list(ORIGIN, keys.ttl, trusted)
        dns.dnssec.validate(keys, signatures, {ORIGIN: anchor}, now=self.now_s)
        return keys


@pytest.mark.parametrize("seed", range(SEEDS))
def test_no_response_is_bogus(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Resolvers may have old keys, old DS records and old answers; secondaries are an hour behind."""
    monkeypatch.setattr(signing, "SIGNED_NAMES_MAX", (100, 5)[seed % 2])  # 5: the zone is signed in parts
    world = World(seed)
    steps = 0
    while steps < STEPS or world.checked < STEPS:  # nothing is checked before the parent zone has a DS
        world.step()
        steps += 1
