"""An API over a cluster of one thread: proposals are applied at once by the real state machine."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import httpx

from node.api.app import ApiApp
from node.api.context import ApiContext
from node.api.http.sockets import ApiSettings
from node.api.http.watchers import Watchers
from node.cluster.cluster import Listener
from node.cluster.peers import Peers
from node.health.check import Check
from node.health.service import Endpoint, Service, parse_endpoint
from node.state.apply.push_targets import TARGET, PushProgress
from node.state.machine import apply
from node.state.memory import NO_LIMIT, MemoryUse
from node.state.model.command import (
    CastVotes,
    Command,
    Entry,
    HealthVote,
    Member,
    Purpose,
    PutZone,
    RequestId,
    Seed,
    ZoneSettings,
    encode,
)
from node.state.model.command_types import Target
from node.state.snapshot import digest
from node.state.state import State
from node.zone.dnssec.keys import Keyring
from node.zone.name import Name, from_text
from raft.formats import FORMAT
from raft.proposal import Committed, NotCommitted, Outcome
from raft.status import CertificateStatus, PeerStatus, RaftStatus
from tests.support.api_context import make_context, returning

NOW_MS = 1_700_000_000_000
KEYRING = Keyring(bytes(32))
ZONE = from_text("example.org")
WWW = from_text("www.example.org")
SETTINGS = ZoneSettings(nameservers=(from_text("ns1.example.org"),), contact=from_text("host.example.org"))


@dataclass(frozen=True)
class Peer(PeerStatus):
    """The Raft status of another member, which is connected by default."""

    name: str
    address: str = "127.0.0.2:7300"
    connected: bool = True
    last_contact_s: float | None = 0.01
    match_index: int | None = None
    round_trip_s: float | None = 0.04
    tags: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Replica(RaftStatus):
    """The Raft status of this node; by default it is ns1, the leader of three healthy voters."""

    node: str = "ns1"
    role: str = "leader"
    leader: str | None = "ns1"
    term: int = 3
    commit_index: int = 0
    applied_index: int = 0
    last_index: int = 0
    snapshot_index: int = 0
    has_quorum: bool = True
    ready: bool = True
    voters: tuple[str, ...] = ("ns1", "ns2", "ns3")
    peers: tuple[Peer, ...] = (Peer("ns2"), Peer("ns3"))
    learners: tuple[Peer, ...] = ()
    stale_s: float | None = 0.0
    log_bytes: int = 4096
    elections: int = 1
    election_timeout_s: float = 0.33
    heartbeat_s: float = 0.05
    refusals: tuple[tuple[str, str], ...] = ()
    certificate: CertificateStatus | None = None


@dataclass
class FakeCluster:
    """A cluster without Raft that applies each command at once.

    ``entries`` records the commands. Set ``refusal`` to make proposals and linearizable reads fail.
    """

    state: State = field(default_factory=lambda: State(format=FORMAT))
    replica: Replica = field(default_factory=Replica)
    entries: list[Entry] = field(default_factory=list)
    refusal: Outcome | None = None
    listeners: list[Listener] = field(default_factory=list)
    now_ms: int = NOW_MS
    before: Callable[[], None] | None = None
    """Done right before the next proposal is applied: another writer, faster."""
    memory: MemoryUse = NO_LIMIT

    def do(
        self,
        command: Command,
        actor: str = "",
        reason: str = "",
        request_id: RequestId | None = None,
        writable_zones: tuple[Name, ...] | None = None,
        *,
        has_small_budget: bool = False,
        purpose: Purpose | None = None,
        allow_empty: bool = False,
    ) -> Any:
        """Apply a command as the next entry and return its result."""
        entry = Entry(
            command,
            self.now_ms,
            actor,
            reason,
            request_id,
            writable_zones,
            has_small_budget,
            purpose,
            allow_empty,
        )
        self.entries.append(entry)
        applied = apply(self.state, self.state.index + 1, encode(entry), keyring=KEYRING)
        self.state = applied.state
        self.replica = replace(self.replica, commit_index=self.state.index, applied_index=self.state.index)
        for listener in list(self.listeners):
            listener(self.state, applied.changed)
        return applied.result

    async def propose(
        self,
        command: Command,
        *,
        actor: str,
        reason: str,
        timeout_s: float,
        request_id: RequestId | None,
        writable_zones: tuple[Name, ...] | None = None,
        has_small_budget: bool = False,
        purpose: Purpose | None = None,
        allow_empty: bool = False,
        check_rights: Callable[[], None] = lambda: None,
    ) -> Outcome:
        """Apply the command at once, or return ``refusal`` if the test has set it."""
        check_rights()
        if self.refusal is not None:
            return self.refusal
        if self.before is not None:
            first = self.before
            self.before = None
            first()
        result = self.do(
            command,
            actor,
            reason,
            request_id,
            writable_zones,
            has_small_budget=has_small_budget,
            purpose=purpose,
            allow_empty=allow_empty,
        )
        return Committed(self.state.index, result)

    async def read_index(self, timeout_s: float) -> Outcome:
        """Return ``refusal`` if it is set, or else the current index without waiting."""
        return self.refusal or Committed(self.state.index, None)

    async def wait_applied(self, index: int, timeout_s: float) -> bool:
        """Return at once whether the index is applied; this fake never has pending entries."""
        return self.state.index >= index

    def subscribe(self, listener: Listener) -> Callable[[], None]:
        """Call the listener after each change."""
        self.listeners.append(listener)
        return lambda: self.listeners.remove(listener)

    def vote(self, address: str, up: bool, *nodes: str, fqdn: Name = WWW, evidence: str = "") -> None:
        """Cast a health vote on an endpoint for each of these nodes, by default for all three."""
        for node in nodes or ("ns1", "ns2", "ns3"):
            self.do(
                CastVotes(
                    node, (HealthVote(fqdn, address, up, 12, evidence),), self.state.vote_epochs.get(node, 0)
                )
            )

    def context(self, **fields: Any) -> ApiContext:
        """Return the context of an API over this cluster; ``make_context`` explains the fields."""
        usual = {
            "node": "ns1",
            "started_at_ms": NOW_MS - 3_600_000,
            "pusher__progress": lambda: [PushProgress("knot", self.state.index)],
            "dns__freshness__not_ready_reason": lambda: (
                "" if self.replica.ready else "catching up with the leader, 8 changes to go"
            ),
        }
        return make_context(_ClusterStub(self), **usual | fields)


class _ClusterStub:
    """A ``FakeCluster`` with the interface of ``Cluster``. Each context has its own, so a test can replace members."""

    def __init__(self, fake: FakeCluster) -> None:
        self._fake = fake
        self.propose = fake.propose
        self.read_index = fake.read_index
        self.wait_applied = fake.wait_applied
        self.subscribe = fake.subscribe
        self.status = lambda: fake.replica
        self.blocked_s = lambda: 0.0
        self.now_ms = self.latest_ms = lambda: fake.now_ms
        self.digest = lambda: (fake.state.index, digest(fake.state))
        self.keyring = KEYRING
        self.signing_problem = lambda **_: ""
        self.skipped_index = lambda: None
        self.change_nodes = returning(NotCommitted("refused", "the nodes of this cluster cannot change"))

    def memory_use(self) -> MemoryUse:
        return self._fake.memory

    @property
    def state(self) -> State:
        return self._fake.state


class Api:
    """A client of the API; each call is one request over ASGI."""

    def __init__(self, cluster: FakeCluster, **fields: Any) -> None:
        self.cluster = cluster
        self.context = cluster.context(**fields)
        self.client_address = "127.0.0.1"
        self.settings = ApiSettings()

    def overtake(self, command: Command) -> None:
        """Apply another writer's command between each write and its answer."""
        direct = self.context.cluster.propose

        async def propose(own: Command, **how: Any) -> Outcome:
            outcome = await direct(own, **how)
            self.cluster.do(command)
            return outcome

        self.context.cluster.propose = propose

    def call(self, method: str, path: str, **options: Any) -> httpx.Response:
        """Send one request."""
        return self.run(lambda client: client.request(method, path, **options))

    def get(self, path: str, **options: Any) -> httpx.Response:
        """Send a GET."""
        return self.call("GET", path, **options)

    def put(self, path: str, **options: Any) -> httpx.Response:
        """Send a PUT."""
        return self.call("PUT", path, **options)

    def run(self, work: Callable[[httpx.AsyncClient], Awaitable[Any]]) -> Any:
        """Run several requests in one event loop."""

        async def go() -> Any:
            # Closing the application closes these two, so each run gets new ones.
            directory = self.context.directory
            peers = Peers(directory.urls_to_ask, directory.tokens)
            watchers = Watchers(self.context.cluster)
            app = ApiApp(self.settings, replace(self.context, peers=peers, watchers=watchers))
            transport = httpx.ASGITransport(app, client=(self.client_address, 40000))
            try:
                async with httpx.AsyncClient(transport=transport, base_url="http://localhost:7380") as client:
                    return await work(client)
            finally:
                app.close()

        return asyncio.run(go())


def service(*addresses: str, fqdn: Name = WWW, **fields: Any) -> Service:
    """Build a service of example.org."""
    endpoints = tuple(Endpoint(parse_endpoint(address)) for address in addresses)
    return Service(fqdn=fqdn, zone=ZONE, check=Check("http", 80), endpoints=endpoints, **fields)


CLOSED_PORT = 380
"""The API really connects to the other members. On the default port, the user's running demo would answer."""
SITES = (("ns1", "fra"), ("ns2", "ams"), ("ns3", "lhr"))
SEED = Seed(
    tuple(
        Member(name, f"127.0.0.{number}:7300", f"http://127.0.0.{number}:{CLOSED_PORT}", site)
        for number, (name, site) in enumerate(SITES, 1)
    ),
    (PutZone(ZONE, SETTINGS),),
    (service("192.0.2.10", "192.0.2.11", "2001:db8::12"),),
    (TARGET.put(Target("knot", "rfc2136", "127.0.0.1:5300", (ZONE,))),),
)
"""Three nodes, one zone, one service, one push target."""
